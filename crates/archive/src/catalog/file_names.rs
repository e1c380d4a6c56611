//! Parses the names of full snapshots and change-log segments.

use crate::{
    ids::{Revision, StoredPath, TimelineId},
    names::{self, Encoding},
};

/// The timeline and the first and last revision in a name that [`names::tail`] produces.
pub fn parse_segment_name(path: &StoredPath) -> Option<(TimelineId, Revision, Revision)> {
    let (timeline, words) = split(path, names::TAIL)?;
    let [first, last, nonce] = words[..] else { return None };
    let (first, last) = (Revision(first.parse().ok()?), Revision(last.parse().ok()?));
    (names::tail(timeline, first, last, nonce, Encoding::of(path)).ok()? == *path).then_some((timeline, first, last))
}

/// The timeline, and the words between it and the suffixes.
fn split<'a>(path: &'a StoredPath, folder: &str) -> Option<(TimelineId, Vec<&'a str>)> {
    let (timeline, name) = path.as_str().strip_prefix(folder)?.split_once('/')?;
    Some((TimelineId(timeline.parse().ok()?), name.split('.').next()?.split('-').collect()))
}
