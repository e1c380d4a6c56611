//! Lists and messages in the sentences of alarms and of the console.

use eyrie_archive::wording::duration;
use eyrie_catalog::record::Unflushed;

/// Collections that a sentence names; the others are counted.
const COLLECTIONS_NAMED: usize = 3;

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
