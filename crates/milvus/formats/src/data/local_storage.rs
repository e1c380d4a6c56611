//! Where Milvus 3.0 has its files with local storage.
//!
//! Milvus 3.0.0 and 3.0.1 put `localStorage.path` twice before the files that they write with Arrow:
//!
//! ```text
//! /var/lib/milvus/data/stats_log/…
//! /var/lib/milvus/data/var/lib/milvus/data/insert_log/…      nested
//! ```
//! Later releases move these files up at their start. So the name of an object never has that subfolder.

use std::collections::BTreeSet;

use crate::data::object::is_safe_path;
use crate::ids::{SegmentId, canonical_number};
use crate::metadata::catalog::Catalog;
use crate::metadata::layout::Layout;
use crate::metadata::rebuild::is_packed_index;
use crate::release::{Release, ReleaseFault};

/// The subfolder for the default of `localStorage.path`, which a container has wherever its volume is on the host.
pub const DEFAULT_SUBFOLDER: &str = "var/lib/milvus/data/";
/// The releases that move nested files leave this file in `localStorage.path`.
pub const MIGRATION_LOCK: &str = ".milvus-local-layout.lock";
/// [`ReleaseFault::MissesLocalStatistics`] in words.
pub const STATISTICS_FAULT: &str =
    "Milvus 3.0.0 and 3.0.1 cannot load text indexes and JSON statistics from local storage";
/// What its user can do.
pub const STATISTICS_REMEDY: &str = "To prevent that, use Milvus 3.0.2 or later, or set `common.enabledJSONShredding: false` \
     in Milvus and do not use text match (docs/support.md)";

/// The folders of the files that may be nested.
const NESTED_FOLDERS: [&str; 5] = ["insert_log", "text_log", "json_stats", "index_files", "index_v1"];
/// Insert logs are written with Arrow from this storage version on.
const ARROW_STORAGE_VERSION: i64 = 2;

/// Where a Milvus reads the files that [may be nested](may_be_nested).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalLayout {
    /// Under their names.
    Plain,
    /// The [`NestedFiles`] in the subfolder, and the others under their names.
    Nested,
    /// The keys and the folder disagree, or the keys name no release.
    Unknown,
}

impl LocalLayout {
    /// The layout of the release that has last started on these keys. `is_migrated`: the folder has a [`MIGRATION_LOCK`].
    pub fn of(layout: &Layout, is_migrated: bool) -> Self {
        let started = layout.last_started.as_deref();
        let may_nest = started.is_some_and(|version| ReleaseFault::NestsLocalFiles.may_affect_version(version));
        match is_migrated {
            _ if layout.release() < Release::V3_0 => Self::Plain,
            false if may_nest => Self::Nested,
            true if !is_nesting(layout) => Self::Plain,
            _ => Self::Unknown,
        }
    }
}

/// The files that Milvus 3.0.0 and 3.0.1 find only in the subfolder.
#[derive(Clone, Debug)]
pub struct NestedFiles {
    /// The segments with one binlog for each field.
    older_segments: BTreeSet<SegmentId>,
}

impl NestedFiles {
    /// The nested files of the Milvus with these segments.
    pub fn of(catalog: &Catalog) -> Self {
        let segments = catalog.segments.iter();
        let older = segments.filter(|(_, one)| one.has_key && one.storage_version < ARROW_STORAGE_VERSION);
        Self { older_segments: older.map(|(path, _)| path.segment).collect() }
    }

    /// Whether the object with this name is among them.
    pub fn contains(&self, name: &str) -> bool {
        let mut parts = name.split('/');
        match parts.next() {
            Some("insert_log") => {
                let segment = parts.nth(2).and_then(canonical_number);
                segment.is_none_or(|id| !self.older_segments.contains(&SegmentId(id)))
            }
            Some("json_stats") => parts.any(|part| part == "shredding_data"),
            _ => may_be_nested(name) && is_packed_index(name),
        }
    }
}

/// Whether the release that has last started on these keys is known to nest files.
pub fn is_nesting(layout: &Layout) -> bool {
    layout.last_started.as_deref().is_some_and(|version| ReleaseFault::NestsLocalFiles.affects_version(version))
}

/// Whether any release may have the object with this name in a subfolder.
pub fn may_be_nested(name: &str) -> bool {
    name.split_once('/').is_some_and(|(folder, _)| NESTED_FOLDERS.contains(&folder))
}

/// The name of the object at this path, if the path is in the subfolder and the object [may be nested](may_be_nested).
pub fn strip_subfolder<'p>(path: &'p str, subfolder: &str) -> Option<&'p str> {
    path.strip_prefix(subfolder).filter(|name| may_be_nested(name))
}

/// The subfolder, with a final slash, of a Milvus that has this absolute `localStorage.path`.
pub fn subfolder_of(local_path: &str) -> Option<String> {
    let below_top = local_path.trim_matches('/');
    is_safe_path(below_top).then(|| format!("{below_top}/"))
}

/// Where to look for a file that [may be nested](may_be_nested), in the folder at this absolute path. The first
/// subfolder is the folder itself.
pub fn list_subfolders(local_path: &str) -> Vec<String> {
    let own = subfolder_of(local_path).filter(|own| own != DEFAULT_SUBFOLDER);
    [Some(String::new()), Some(DEFAULT_SUBFOLDER.to_owned()), own].into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_that_arrow_writes_are_nested() {
        let nested = NestedFiles { older_segments: BTreeSet::from([SegmentId(4)]) };
        for (name, is_nested) in [
            ("insert_log/1/2/3/0/9", true),
            ("insert_log/1/2/4/100/9", false),
            ("insert_log/1/2/lobs/102/_data/a.vx", true),
            ("delta_log/1/2/3/9", false),
            ("index_files/7/1/2/3/HNSW", false),
            ("index_files/7/1/2/3/milvus_packed_inverted_index.v3", true),
            ("json_stats/3/7/1/1/2/3/103/shredding_data/0/0", true),
            ("json_stats/3/7/1/1/2/3/103/meta.json", false),
            ("backup/one/binlogs/insert_log/1/2/3/0/9", false),
        ] {
            assert_eq!(nested.contains(name), is_nested, "{name}");
        }
    }

    #[test]
    fn the_default_subfolder_is_tried_once() {
        assert_eq!(list_subfolders("/srv/milvus/"), ["", DEFAULT_SUBFOLDER, "srv/milvus/"]);
        assert_eq!(list_subfolders("/var/lib/milvus/data"), ["", DEFAULT_SUBFOLDER]);
        assert_eq!(list_subfolders("/"), ["", DEFAULT_SUBFOLDER]);
    }
}
