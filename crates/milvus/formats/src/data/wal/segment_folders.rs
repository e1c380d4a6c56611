//! Chooses the folder of a segment with storage version 3 that Milvus began after the revision.
//!
//! It must be below the root of the other segments: long texts are found relative to it, also after a compaction.

use crate::data::object::ObjectRoot;
use crate::ids::{SegmentId, SegmentPath};
use crate::metadata::references::named::Manifest;

/// What the keys of one revision say about the folders of segments.
#[derive(Clone, Debug, Default)]
pub(super) struct SegmentFolders {
    /// The newest segment with a folder, and the root in that path.
    newest: Option<(SegmentId, String)>,
}

impl SegmentFolders {
    /// Takes the `manifest_path` of any segment.
    pub(super) fn add(&mut self, path: SegmentPath, manifest_path: &str) {
        if manifest_path.is_empty() || self.newest.as_ref().is_some_and(|(newest, _)| *newest > path.segment) {
            return;
        }
        if let Ok(Manifest { base_path, .. }) = serde_json::from_str::<Manifest>(manifest_path)
            && let Some(root) = base_path.strip_suffix(&folder_below("", path))
        {
            self.newest = Some((path.segment, root.to_owned()));
        }
    }

    /// The beginning of the folders in the restored Milvus: empty, or with a final slash. `objects` are the old and the
    /// new location of its objects.
    pub(super) fn find_root(&self, objects: Option<(&ObjectRoot, &ObjectRoot)>) -> Option<String> {
        let of_target = objects.map(|(_, to)| to.written(""));
        let of_keys = self.newest.as_ref().map(|(_, root)| root.clone());

        // Milvus may see a local folder that stays where it is under another path.
        let is_same_folder = objects.is_some_and(|(from, to)| from == to && to.is_folder());
        if is_same_folder { of_keys.or(of_target) } else { of_target.or(of_keys) }
    }
}

/// The `manifest_path` of a segment that has no files yet.
pub(super) fn describe_empty_folder(root: &str, path: SegmentPath) -> Option<String> {
    serde_json::to_string(&Manifest { ver: 0, base_path: folder_below(root, path) }).ok()
}

fn folder_below(root: &str, path: SegmentPath) -> String {
    format!("{root}insert_log/{path}")
}
