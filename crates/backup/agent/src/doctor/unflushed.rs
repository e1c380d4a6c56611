//! The note on writes that are only in Milvus's message queue, with the ways to protect them.

use eyrie_archive::wording::{duration, plural};
use eyrie_text::command_name;

use super::model::Metadata;
use super::rules::{Finding, Severity};

pub(super) const KIND: &str = "milvus-unflushed";
const ADVICE: &str = concat!(
    "Back up the queue. A backup that was set up with `",
    command_name!("init"),
    "` does this already; otherwise set `milvus.queue` (docs/rows.md). If you cannot back up the queue, limit the loss \
     instead. The cheaper way is `dataNode.segment.syncPeriod: 30` in milvus.yaml (since 2.6, also lower \
     `streaming.flush.l0.maxLifetime`): it needs a restart of Milvus, and makes more small files and a segment every \
     16 minutes. Or set `milvus.max-unflushed: 60s` and `milvus.address` for `eyrie agent`: that needs no restart of \
     Milvus, but makes a segment every minute. Both numbers apply to each shard and partition that receives writes; \
     see docs/backup.md"
);

/// The note, if a collection may have such writes.
pub(super) fn finding(milvus: &Metadata) -> Option<Finding> {
    let oldest = duration(*milvus.unflushed_ms.first()?);
    let what = format!(
        "Milvus at `{}` may have up to {oldest} of inserts and deletes that are only in its message queue, in {}. Only \
         a backup of the queue contains these writes. By default, Milvus flushes them within ten minutes",
        milvus.root,
        plural(milvus.unflushed_ms.len() as u64, "collection")
    );
    Some(Finding { severity: Severity::Note, kind: KIND, about: "cluster".into(), what, then: ADVICE.into() })
}
