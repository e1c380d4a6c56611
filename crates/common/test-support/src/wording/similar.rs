//! Finds the passage of a text that has replaced a snapshot.

use std::ops::Range;

use super::PLACEHOLDER;

/// With less in common, a passage is more likely another sentence than a rewording.
const SIMILARITY_MIN: f64 = 0.5;
/// What a passage loses for new digits or paths, which may differ in the next run.
const UNSTABLE_PENALTY: f64 = 0.2;

/// The run of words that is most similar to `old` and has all values in order, with placeholders for them.
pub(super) fn find_passage(text: &str, old: &str, values: &[String]) -> Option<String> {
    // The wording is the same, so a value is wrong. A neighbouring sentence must not hide that.
    if has_in_order(text, old.split(PLACEHOLDER)) {
        return None;
    }

    let words = split_words(text);
    let value_words: usize = values.iter().map(|value| split_words(value).len()).sum();
    let words_max = 2 * split_words(old).len() + value_words + 2;
    let runs = words
        .iter()
        .enumerate()
        .flat_map(|(at, first)| words[at..].iter().take(words_max).map(move |last| &text[first.start..last.end]));

    let rated = runs.filter_map(|run| replace_values(run, values)).map(|new| (rate(old, &new), new));
    let similar = rated.filter(|(rating, _)| *rating >= SIMILARITY_MIN);
    similar.max_by(|one, other| one.0.total_cmp(&other.0)).map(|(_, new)| new)
}

fn has_in_order<'a>(text: &str, mut parts: impl Iterator<Item = &'a str>) -> bool {
    parts.try_fold(text, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

/// Quotation marks end a word too, so that a sentence in JSON is found without its key.
fn split_words(text: &str) -> Vec<Range<usize>> {
    let mut start = 0;
    let mut words = Vec::new();
    for (end, separator) in text.match_indices([' ', '\t', '\r', '\n', '"']).chain([(text.len(), "")]) {
        if start < end {
            words.push(start..end);
        }
        start = end + separator.len();
    }
    words
}

/// The run with a placeholder for each value, if it has them all.
fn replace_values(run: &str, values: &[String]) -> Option<String> {
    let mut passage = String::new();
    let mut rest = run;
    for value in values {
        let mut parts = rest.match_indices(value.as_str()).map(move |(at, _)| (&rest[..at], &rest[at + value.len()..]));
        let (before, after) = parts.find(|(before, after)| {
            !is_continued(value.chars().next(), before.chars().rev())
                && !is_continued(value.chars().next_back(), after.chars())
        })?;
        passage.extend([before, PLACEHOLDER]);
        rest = after;
    }
    passage.push_str(rest);

    // A passage cannot express braces of the text itself.
    (passage.matches(PLACEHOLDER).count() == values.len()).then_some(passage)
}

/// Whether a value that ends in `edge` is only a part of a longer number or name: 30 is not in 130 or in 30,000.
fn is_continued(edge: Option<char>, mut beyond: impl Iterator<Item = char>) -> bool {
    let (Some(edge), Some(next)) = (edge, beyond.next()) else { return false };
    if edge.is_ascii_digit() {
        next.is_ascii_digit() || (matches!(next, ',' | '.') && beyond.next().is_some_and(|c| c.is_ascii_digit()))
    } else {
        edge.is_alphanumeric() && (next.is_alphanumeric() || next == '_')
    }
}

fn rate(old: &str, new: &str) -> f64 {
    let count_unstable = |passage: &str| passage.chars().filter(|c| c.is_ascii_digit() || *c == '/').count();
    let penalty = if count_unstable(new) > count_unstable(old) { UNSTABLE_PENALTY } else { 0.0 };
    strsim::normalized_levenshtein(old, new) - penalty
}
