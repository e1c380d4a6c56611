//! Plans a mirror run, with a reason for each step. Pure.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::bucket::{Entry, Stat};
use crate::{Error, ErrorKind, Result};

/// Why an object is copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SkipReason {
    /// The target does not have the object.
    Missing,
    /// The lengths differ.
    Length {
        /// Length at the source in bytes.
        source: u64,
        /// Length at the target in bytes.
        target: u64,
    },
    /// The source changed after the target was written, or a store does not report times.
    Newer,
    /// The contents differ, although lengths and times match.
    Content,
}

impl fmt::Display for SkipReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("missing at the target"),
            Self::Length { source, target } => write!(f, "{target} bytes at the target, {source} at the source"),
            Self::Newer => f.write_str("changed at the source since it was copied"),
            Self::Content => f.write_str("same size, different content"),
        }
    }
}

/// An object to copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CopyStep {
    /// Name on both sides.
    pub key: String,
    /// Length at the source in bytes.
    pub len: u64,
    /// Why it is copied.
    pub why: SkipReason,
}

/// An object to delete from the target because the source does not have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Removal {
    /// The object's name.
    pub key: String,
    /// Length in bytes.
    pub len: u64,
}

/// A side of the mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Side {
    /// The side that is copied from.
    Source,
    /// The side that is copied to.
    Target,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "SRC",
            Self::Target => "DST",
        })
    }
}

/// A skipped item: it is not an object, or the target does not support its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The side that contains it.
    pub side: Side,
    /// The object's name, with unprintable parts replaced.
    pub name: String,
    /// Why it is skipped.
    pub why: String,
}

/// The steps of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MirrorPlan {
    /// Objects to copy, sorted by name.
    pub copies: Vec<CopyStep>,
    /// Objects to delete after all copies have succeeded, sorted by name.
    pub removals: Vec<Removal>,
    /// Number of objects that are already equal.
    pub same: u64,
    /// The total size of the equal objects in bytes.
    pub same_bytes: u64,
    /// Number of objects that only the target has and that are kept because deletion was not requested.
    pub extra: u64,
    /// Skipped items.
    pub gaps: Vec<Gap>,
    /// Number of folder markers (empty objects with a trailing slash) that a target folder does not need.
    pub folder_markers: u64,
}

impl MirrorPlan {
    /// Total size of all copies in bytes.
    pub fn copy_bytes(&self) -> u64 {
        self.copies.iter().map(|step| step.len).sum()
    }

    /// Total size of all deletions in bytes.
    pub fn removal_bytes(&self) -> u64 {
        self.removals.iter().map(|removal| removal.len).sum()
    }

    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.copies.is_empty() && self.removals.is_empty()
    }
}

/// Returns why an object must be copied, or `None` if it is unchanged according to its metadata.
///
/// Equal `ETag`s of the same kind mean equal content. Otherwise an object is unchanged if the lengths are equal and the
/// target was written after the last change of the source. In doubt, it is copied.
///
/// If the clocks differ, or others write to the target, this can miss a change. Only `--checksum` finds it then.
pub fn differs(source: &Stat, target: Option<&Stat>) -> Option<SkipReason> {
    let Some(target) = target else { return Some(SkipReason::Missing) };
    if source.len != target.len {
        return Some(SkipReason::Length { source: source.len, target: target.len });
    }
    if source.etag.is_some() && source.etag == target.etag {
        return None;
    }
    match (source.modified, target.modified) {
        (Some(changed), Some(written)) if written >= changed => None,
        _ => Some(SkipReason::Newer),
    }
}

/// Compares two listings.
///
/// # Errors
/// [`ErrorKind::EmptySource`] if `remove` is set and the source is empty, probably because of an unmounted disk or a
/// wrong name, unless `even_if_empty` is set.
pub fn plan(source: Vec<Entry>, target: Vec<Entry>, remove: bool, even_if_empty: bool) -> Result<MirrorPlan> {
    // An empty bucket may still contain folder markers.
    if remove && source.iter().all(Entry::is_folder_marker) && !target.is_empty() && !even_if_empty {
        let cause = format!(
            "the source is empty: nothing removed. All objects of the target ({}) would be deleted",
            target.len()
        );
        return Err(Error::new(ErrorKind::EmptySource, cause));
    }
    let mut target: BTreeMap<String, Stat> = target.into_iter().map(|entry| (entry.key, entry.stat)).collect();
    // Listings may repeat a name: the last entry is used.
    let source: BTreeMap<String, Stat> = source.into_iter().map(|entry| (entry.key, entry.stat)).collect();
    let mut plan = MirrorPlan::default();
    for (key, stat) in source {
        match differs(&stat, target.remove(&key).as_ref()) {
            Some(why) => plan.copies.push(CopyStep { key, len: stat.len, why }),
            None => {
                plan.same += 1;
                plan.same_bytes += stat.len;
            }
        }
    }
    if remove {
        plan.removals = target.into_iter().map(|(key, stat)| Removal { key, len: stat.len }).collect();
    } else {
        plan.extra = target.len() as u64;
    }
    Ok(plan)
}
