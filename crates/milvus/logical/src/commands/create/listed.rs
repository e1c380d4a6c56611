//! The binlogs of each segment according to Milvus (2.5.8 and newer). A segment's folder may contain more: files that a
//! data node uploaded but never reported. A backup that included them could not be restored.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_api::milvus::PersistentSegmentInfo;
use eyrie_milvus_client::Version;
use eyrie_milvus_client::limits::MILVUS_CALL_LIMIT;
use eyrie_milvus_client::reason::Reason;
use eyrie_milvus_client::rest::number;
use eyrie_milvus_formats::logical::CollectionName;
use serde_json::{Value, json};

use super::Run;
use crate::limits::SEGMENTS_ASKED;
use crate::{Error, ErrorKind, Result};

/// First version that returns the binlogs of a segment.
const DESCRIBES_SEGMENTS: Version = Version(2, 5, 8);

/// The binlogs of one segment, by id.
#[derive(Debug, Default)]
pub(super) struct Named {
    /// Insert logs, by field or column group.
    rows: BTreeSet<(i64, i64)>,
    /// Delta logs; their folder has no field level.
    deletes: BTreeSet<i64>,
    /// The virtual channel of the segment.
    pub(super) channel: String,
}

/// Binlogs in a folder by field and id, each with its name and length.
pub(super) type Logs = BTreeMap<(i64, i64), (String, u64)>;

impl Run<'_> {
    /// The binlogs of these segments according to Milvus; empty if it can't return them.
    pub(super) async fn named(
        &self,
        name: &CollectionName,
        infos: &[PersistentSegmentInfo],
    ) -> Result<BTreeMap<i64, Named>> {
        let mut all = BTreeMap::new();
        if self.milvus.version() < DESCRIBES_SEGMENTS {
            return Ok(all);
        }
        for some in infos.chunks(SEGMENTS_ASKED) {
            let ids: Vec<i64> = some.iter().map(|info| info.segment_id).collect();
            let body = json!({
                "dbName": name.database, "collectionId": some[0].collection_id, "segmentIds": ids,
            });
            let data = match self.rest.post("/v2/vectordb/segments/describe", &body, MILVUS_CALL_LIMIT).await {
                Ok(data) => data,
                // Compaction removed a segment: the caller lists the segments again.
                Err(failure) if failure.details.reason == Some(Reason::NoSegment) => {
                    return Err(failure.with_kind(ErrorKind::NotFound));
                }
                Err(failure) => {
                    self.unlisted.call_once(|| {
                        self.reporter.warn(format!(
                            "{}; cannot determine which binlogs belong to each segment, so all binlogs under the \
                             segment's prefix are copied. If a restore fails later, set milvus.rest.endpoint and take \
                             the backup again",
                            failure.line()
                        ));
                    });
                    return Ok(BTreeMap::new());
                }
            };
            let described = data["segmentInfos"].as_array().into_iter().flatten();
            all.extend(described.filter_map(|segment| Some((number(&segment["segmentID"])?, Named::read(segment)))));
        }
        Ok(all)
    }
}

impl Named {
    fn read(segment: &Value) -> Named {
        let logs = |kind: &str| {
            let fields = segment[kind].as_array().into_iter().flatten();
            let logs = fields.flat_map(|field| {
                let id = number(&field["fieldID"]).unwrap_or_default();
                let logs = field["logIDs"].as_array().into_iter().flatten().filter_map(number);
                logs.map(move |log| (id, log))
            });
            logs.collect::<BTreeSet<(i64, i64)>>()
        };
        let deletes = logs("deltaLogs").into_iter().map(|(_, log)| log).collect();
        let channel = segment["vChannel"].as_str().unwrap_or_default().to_owned();
        Named { rows: logs("insertLogs"), deletes, channel }
    }

    /// Removes binlogs that do not belong to the segment; returns how many.
    ///
    /// # Errors
    /// A binlog of the segment is missing: it was garbage-collected and the segment has been replaced.
    pub(super) fn keep(&self, place: &str, inserts: &mut Logs, deltas: &mut Logs) -> Result<usize> {
        let before = inserts.len() + deltas.len();
        let lacks_rows = self.rows.iter().find(|log| !inserts.contains_key(log)).map(|(_, log)| *log);
        let lacks_deletes = self.deletes.iter().find(|log| !deltas.keys().any(|(_, id)| id == *log)).copied();
        if let Some(log) = lacks_rows.or(lacks_deletes) {
            let what = format!("binlog {log} of {place} is not in Milvus's storage");
            let next = "run again; if the error persists, check that milvus.storage (v1: minio) has Milvus's \
                        bucket and rootPath";
            return Err(Error::new(ErrorKind::NotFound, what).advise(next));
        }
        inserts.retain(|log, _| self.rows.contains(log));
        deltas.retain(|(_, log), _| self.deletes.contains(log));
        Ok(before - inserts.len() - deltas.len())
    }
}
