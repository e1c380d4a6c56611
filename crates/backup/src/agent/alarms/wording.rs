//! Durations, counts and lists in the sentences of alarms and of the console.

use eyrie_archive::record::Unflushed;

/// Collections that a sentence names; the others are counted.
const COLLECTIONS_NAMED: usize = 3;

/// A duration in its largest useful unit, at least one second.
pub fn duration(millis: u64) -> String {
    match millis.div_ceil(1000).max(1) {
        secs @ ..120 => plural(secs, "second"),
        secs @ 120..7200 => plural(secs / 60, "minute"),
        secs @ 7200..172_800 => plural(secs / 3600, "hour"),
        secs => plural(secs / 86_400, "day"),
    }
}

/// A count with its unit.
pub fn plural(count: u64, unit: &str) -> String {
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

/// The first collections, each with the period of its writes that are only in Milvus's message queue.
pub fn unflushed_collections(unflushed: &[Unflushed]) -> String {
    let describe = |one: &Unflushed| format!("{} ({})", one.collection, duration(one.behind_ms));
    let named: Vec<String> = unflushed.iter().take(COLLECTIONS_NAMED).map(describe).collect();
    let others = if unflushed.len() > COLLECTIONS_NAMED { " and others" } else { "" };
    format!("{}{others}", named.join(", "))
}

/// Joins the lines of a message, hides its secrets and escapes its control characters.
pub(super) fn one_line(text: &str) -> String {
    eyrie_text::safe_text(&text.lines().map(str::trim).collect::<Vec<_>>().join(" "))
}
