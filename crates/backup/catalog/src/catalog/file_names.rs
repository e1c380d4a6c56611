//! Parses the names of the files of a timeline.

use crate::{
    ids::{Revision, StoredPath, TimelineId},
    names::{self, Encoding},
};

/// The timeline and the revision in a name that [`names::full`] produces.
pub fn parse_full_name(path: &StoredPath) -> Option<(TimelineId, Revision)> {
    let (timeline, words) = split(path, names::FULL)?;
    let [revision, nonce] = words[..] else { return None };
    let revision = Revision(revision.parse().ok()?);
    (names::full(timeline, revision, nonce, Encoding::of(path)).ok()? == *path).then_some((timeline, revision))
}

/// The timeline and the first and last revision in a name that [`names::tail`] produces.
pub fn parse_segment_name(path: &StoredPath) -> Option<(TimelineId, Revision, Revision)> {
    let (timeline, words) = split(path, names::TAIL)?;
    let [first, last, nonce] = words[..] else { return None };
    let first = Revision(first.parse().ok()?);
    let last = Revision(last.parse().ok()?);
    (names::tail(timeline, first, last, nonce, Encoding::of(path)).ok()? == *path).then_some((timeline, first, last))
}

/// The timeline and the first and last part in the name of a file of a row log.
pub(super) fn parse_rows_name(path: &StoredPath) -> Option<(TimelineId, u64, u64)> {
    let (timeline, words) = split(path, names::ROWS)?;
    let [first, last, _] = words[..] else { return None };
    Some((timeline, first.parse().ok()?, last.parse().ok()?))
}

/// The timeline, and the words between it and the suffixes.
fn split<'a>(path: &'a StoredPath, folder: &str) -> Option<(TimelineId, Vec<&'a str>)> {
    let (timeline, name) = path.as_str().strip_prefix(folder)?.split_once('/')?;
    Some((TimelineId(timeline.parse().ok()?), name.split('.').next()?.split('-').collect()))
}
