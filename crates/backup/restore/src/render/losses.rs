//! The words for what a restore leaves out.

use eyrie_archive::findings::Loss;
use eyrie_archive::wording::{duration, plural};
use eyrie_catalog::UnixMillis;

use super::changes::name_change;
use super::{Finding, KEEP_QUEUE_CONDITION, Renderer};

impl Finding for Loss {
    fn describe(&self, renderer: &Renderer) -> String {
        match self {
            Self::OfCatalog(description) => description.clone(),
            Self::LaterWrites(until_ms) => {
                format!(
                    "inserts and deletes after {until_ms} that Milvus had not flushed (the row log ends at that time)"
                )
            }
            Self::AfterChange(change, count) => {
                format!("inserts and deletes after {}: {}", name_change(change), plural(*count, "row"))
            }
            Self::Objects(collection) => collection.to_string(),
            Self::Instance { root, key_count, has_objects: true } => format!(
                "Milvus `{root}` ({key_count} keys): not selected. To restore this Milvus too, omit --milvus-root"
            ),
            Self::Instance { root, key_count, has_objects: false } => format!(
                "Milvus `{root}` ({key_count} keys): this archive has its keys, but none of its objects. Do not \
                 start this Milvus on the restored etcd: it would start empty, and its garbage collection would \
                 delete the objects in its bucket. To restore its keys too, pass --all-milvus to `restore`. That \
                 Milvus then loads what its bucket still has"
            ),
            Self::Unflushed { window, behind_ms } => format!("{window} ({})", duration(*behind_ms)),
            Self::Deletes { window, may_keep_queue } => {
                let until = UnixMillis(window.after_ms.0.saturating_add_unsigned(window.length_ms));
                let remedy = if *may_keep_queue && renderer.is_restore() {
                    format!(
                        ". With --keep-queue, Milvus replays these deletes. Pass that flag if {KEEP_QUEUE_CONDITION}"
                    )
                } else {
                    String::new()
                };
                format!(
                    "any collection: {window} (up to {until}); if there were such deletes, the deleted rows \
                     reappear{remedy}"
                )
            }
        }
    }
}
