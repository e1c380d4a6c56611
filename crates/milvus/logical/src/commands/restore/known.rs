//! Known problems of specific Milvus versions, reported before anything is changed.

use eyrie_milvus_client::{Milvus, Version};
use eyrie_milvus_formats::ReleaseFault;
use eyrie_milvus_formats::logical::layout;
use eyrie_milvus_formats::logical::meta::SegmentBackup;
use eyrie_milvus_formats::row_bounds::TTL;

use super::import::COMMITS_IMPORTS;
use super::plan::{Action, Item};
use crate::config::{Provider, Settings};
use crate::{Error, ErrorKind, Result};

/// First version that reads binlogs with column groups.
const COLUMN_GROUPS: Version = Version(2, 6, 0);
/// Before this version, an import may fail while deletes are compacted.
const IMPORTS_BESIDE_COMPACTION: Version = Version(2, 6, 12);

/// Checks whether this Milvus can import the segments; returns warnings about known problems.
///
/// # Errors
/// It can't. Nothing was changed.
pub(super) fn check(milvus: &Milvus, items: &[Item]) -> Result<Vec<String>> {
    let version = milvus.version();
    let mut segments = items.iter().flat_map(|item| item.collection.segments().map(move |segment| (item, segment)));
    let unread = |segment: &SegmentBackup| {
        // Where the backup says what a manifest lists, the segment is converted.
        segment.storage_version > 2 && segment.folder.is_none()
            || segment.storage_version == 2 && !segment.is_l0 && version < COLUMN_GROUPS
    };
    if let Some((item, segment)) = segments.find(|(_, segment)| unread(segment)) {
        let id = segment.segment_id;
        let source = &item.source;
        let form = segment.storage_version;
        let what = format!(
            "segment {id} of {source} has storage version {form}, which Milvus {} cannot import; nothing was changed",
            milvus.version_text()
        );
        let next = match form {
            2 => "restore into Milvus 2.6 or newer, or restore only the other collections",
            _ => {
                "take the backup again with --format snapshot (Milvus 3.0.1 or newer), or restore only the other \
                 collections"
            }
        };
        return Err(Error::new(ErrorKind::Unsupported, what).advise(next));
    }
    let mut known = Vec::new();
    // Only applications delete during an import, and only in an existing collection.
    let imports = items.iter().any(|item| item.action == Action::Fill && item.segments().next().is_some());
    if imports && (COLUMN_GROUPS..IMPORTS_BESIDE_COMPACTION).contains(&version) {
        known.push(format!(
            "Milvus {} has a bug: an import fails with \"parsing \\\"meta\\\"\" or \"too many input paths\" if \
             deletes are compacted meanwhile. If that happens, run the same restore again, or upgrade Milvus to \
             {IMPORTS_BESIDE_COMPACTION}",
            milvus.version_text()
        ));
    }
    if version >= COMMITS_IMPORTS {
        known.extend(items.iter().filter(|item| restarts_ttl(item)).map(|item| {
            format!(
                "Milvus {} counts the TTL of imported rows from their import, so the TTL restarts for the rows of {}",
                milvus.version_text(),
                item.source
            )
        }));
    }
    Ok(known)
}

/// Whether Milvus's import is known not to find the files of column groups. It lists them at their path, but then opens
/// them in the subfolder.
fn misses_column_groups(milvus: &Milvus, settings: &Settings) -> bool {
    let is_nesting = ReleaseFault::NestsLocalFiles.affects_version(&milvus.version().to_string());
    settings.storage.provider == Provider::Local && is_nesting
}

/// Like `misses_column_groups`, for a build whose version does not tell. Every Milvus imports converted files.
pub(super) fn may_miss_column_groups(milvus: &Milvus, settings: &Settings) -> bool {
    let may_nest = ReleaseFault::NestsLocalFiles.may_affect_version(milvus.version_text());
    settings.storage.provider == Provider::Local && may_nest
}

/// Applies [`check_unconverted`] to the collections that Milvus has encrypted.
pub(super) fn check_encrypted(milvus: &Milvus, settings: &Settings, items: &[Item]) -> Result<()> {
    let encrypted = items.iter().filter(|item| item.key.is_some());
    check_unconverted(milvus, settings, encrypted, "Eyrie cannot convert what Milvus has encrypted")
}

/// Checks that Milvus finds the files of collections that are not converted, for the reason `why`.
///
/// # Errors
/// It would not. Nothing was changed.
pub(crate) fn check_unconverted<'i>(
    milvus: &Milvus,
    settings: &Settings,
    mut items: impl Iterator<Item = &'i Item>,
    why: &str,
) -> Result<()> {
    let grouped = items.find(|item| item.segments().any(|(_, one)| one.storage_version == layout::COLUMN_GROUPS));
    let Some(item) = grouped else { return Ok(()) };
    if !misses_column_groups(milvus, settings) {
        return Ok(());
    }
    let what = format!(
        "Milvus {} with local storage cannot import the segments of {}, which have storage version 2, and {why}; \
         nothing was changed",
        milvus.version_text(),
        item.source
    );
    let next = "restore into a Milvus with object storage";
    Err(Error::new(ErrorKind::Unsupported, what).advise(next))
}

/// Whether rows go into a new collection with a TTL. Those for an existing one have a warning of their own.
fn restarts_ttl(item: &Item) -> bool {
    let has_ttl = item.collection.properties.iter().any(|pair| pair.key == TTL && pair.value != "0");
    has_ttl && item.action != Action::Fill && item.segments().next().is_some()
}
