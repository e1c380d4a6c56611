//! The imports of Milvus 3.0, whose rows belong to a collection only from their commit on.
//!
//! Milvus lists the segments of an import like all others. Its management API tells which of them it still hides, and
//! only its keys tell when the others were committed.

use eyrie_api::milvus::PersistentSegmentInfo;
use eyrie_milvus_client::limits::MILVUS_CALL_LIMIT;
use eyrie_milvus_client::management::list_hidden_segments;
use eyrie_milvus_client::rest::number;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::logical::meta::CollectionBackup;
use serde_json::json;

use super::Run;
use crate::Result;
use crate::commands::restore::COMMITS_IMPORTS;

/// States of an import.
const COMMITTING: &str = "Committing";
const COMPLETED: &str = "Completed";
const FAILED: &str = "Failed";

impl Run<'_> {
    /// Waits until all shards show the imports whose commit Milvus has acknowledged.
    pub(super) async fn await_commits(&self, name: &CollectionName) -> Result<()> {
        let are_shown = || async { Ok(self.list_imports(name).await.iter().all(|(_, state)| state != COMMITTING)) };
        self.until_flushed(&format!("a committed import into {name}"), are_shown).await
    }

    /// Removes the segments of imports that are not committed from a list that was just read.
    pub(super) async fn leave_out_uncommitted(&self, name: &CollectionName, segments: &mut Vec<PersistentSegmentInfo>) {
        let Some(collection_id) = segments.first().map(|segment| segment.collection_id) else { return };
        let mut imports = self.list_imports(name).await;
        imports.retain(|(_, state)| state != COMPLETED);
        if imports.is_empty() {
            return;
        }

        let hidden = list_hidden_segments(&self.settings.milvus, collection_id).await;
        for (job, _) in imports.iter().filter(|(_, state)| state != FAILED) {
            self.reporter.warn(match &hidden {
                Ok(_) => format!(
                    "import {job} into {name} is not committed, so the backup leaves out its hidden rows. If you need \
                     these rows, take another backup after the import is committed"
                ),
                Err(error) => format!(
                    "import {job} into {name} is not committed, but the backup may have its rows, and a restore makes \
                     them visible. Only Milvus's management API can identify these rows, and the request to it failed: \
                     {}. Set backup.gcPause.address (v2: milvus.management.endpoint), and take the backup again",
                    error.what()
                ),
            });
        }
        if let Ok(hidden) = hidden {
            segments.retain(|segment| !hidden.contains(&segment.segment_id));
        }
    }

    /// Says so if a restore may apply deletes to rows that were committed after them.
    pub(super) async fn report_unknown_commits(&self, name: &CollectionName, backup: &CollectionBackup) {
        let has_deletes = backup.segments().any(|segment| !segment.deltalogs.is_empty());
        if self.milvus.version() < COMMITS_IMPORTS || self.reads_keys || !has_deletes {
            return;
        }

        let text = format!(
            "{name}: if keys were deleted or upserted while an import of the same keys was running, those imported \
             rows may be missing after a restore. To prevent that, back up with --backup_index_extra, which reads the \
             times of commits from etcd"
        );
        // Milvus forgets an import after some hours, so there may have been one in any case.
        if self.list_imports(name).await.iter().any(|(_, state)| state == COMPLETED) {
            self.reporter.warn(text);
        } else {
            self.reporter.info(text);
        }
    }

    /// The IDs and states of the imports that Milvus remembers.
    async fn list_imports(&self, name: &CollectionName) -> Vec<(i64, String)> {
        if self.milvus.version() < COMMITS_IMPORTS {
            return Vec::new();
        }
        let body = json!({ "dbName": name.database, "collectionName": name.name });
        let data = match self.rest.post("/v2/vectordb/jobs/import/list", &body, MILVUS_CALL_LIMIT).await {
            Ok(data) => data,
            Err(failure) => {
                self.imports_unlisted.call_once(|| {
                    self.reporter.warn(format!(
                        "cannot list Milvus's imports: {}; if an import is not committed, the backup may have its rows",
                        failure.line()
                    ));
                });
                return Vec::new();
            }
        };
        let jobs = data["records"].as_array().into_iter().flatten();
        jobs.filter_map(|job| Some((number(&job["jobId"])?, job["state"].as_str()?.to_owned()))).collect()
    }
}
