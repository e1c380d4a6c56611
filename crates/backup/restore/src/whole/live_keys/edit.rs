//! Changes of keys, so that Milvus can start with them.

use std::collections::HashSet;

use bytes::Bytes;
use eyrie_archive::Result;

use super::LiveKeys;

/// One change of a key: deletion, or a new value under the same or another name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Edit {
    pub(crate) key: Bytes,
    pub(crate) to: Option<(Bytes, Bytes)>,
}

/// Keys that several edits write, or that would be overwritten by one.
pub(crate) fn collisions(keys: &LiveKeys, edits: &[Edit]) -> Result<Vec<Bytes>> {
    let from: HashSet<&Bytes> = edits.iter().map(|edit| &edit.key).collect();
    let names = || edits.iter().filter_map(|edit| Some(&edit.to.as_ref()?.0));
    let new: HashSet<&[u8]> = names().filter(|name| !from.contains(name)).map(Bytes::as_ref).collect();
    let taken = if new.is_empty() { HashSet::new() } else { keys.existing(&new)? };
    let mut seen = HashSet::new();
    Ok(names().filter(|name| taken.contains(name.as_ref()) || !seen.insert(*name)).cloned().collect())
}
