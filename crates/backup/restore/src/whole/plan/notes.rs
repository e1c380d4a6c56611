//! The notes of a plan on root paths, users, leases, clocks and the message queue.

use eyrie_archive::findings::{QueueWarning, Warning};
use eyrie_catalog::{PointNote, UnixMillis};
use eyrie_milvus_formats::TransformReport;
use eyrie_text::plural;

use super::ObjectsPlan;
use super::objects::ObjectTarget;
use super::planner::Planner;
use crate::render::{KEEP_QUEUE_CONDITION, Operation};
use crate::whole::next_steps::StepContext;
use crate::whole::rows::QueueTarget;
use crate::whole::system_buckets::Adjustment;

/// What else a plan or a report says. In JSON, one list.
#[derive(Debug, Clone, Default)]
pub struct Notes {
    /// What the summary shows.
    pub important: Vec<String>,
    /// What nearly every restore has.
    pub routine: Vec<String>,
}

impl Notes {
    pub(super) fn new(of_point: &[PointNote], important: Vec<String>, routine: Vec<String>) -> Self {
        // A restore verifies what it uses, and the list of losses has the end of a timeline.
        let (usual, unusual): (Vec<PointNote>, _) = of_point
            .iter()
            .copied()
            .partition(|note| matches!(note, PointNote::Unverified | PointNote::TimelineEnded(_)));
        let join = |first: Vec<PointNote>, others: Vec<String>| -> Vec<String> {
            first.iter().map(ToString::to_string).chain(others).collect()
        };
        Self { important: join(unusual, important), routine: join(usual, routine) }
    }

    /// All of them.
    pub fn to_vec(&self) -> Vec<String> {
        [&self.important[..], &self.routine].concat()
    }
}

impl serde::Serialize for Notes {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_vec().serialize(serializer)
    }
}

impl Planner<'_> {
    pub(super) fn note_new_root(&mut self, target: &ObjectTarget) {
        if self.request.restores_objects() && target.from.prefix() != target.at.prefix() {
            self.notes.push(format!(
                "the objects move from `{}` to `{}`: set Milvus's minio.rootPath to the new path",
                target.from.prefix(),
                target.at.prefix()
            ));
        }
    }

    pub(super) fn note_adjustment(&mut self, adjustment: &Adjustment) {
        let full = self.point.full.taken.revision;
        let at = self.point.full.taken.taken_at_ms;
        if self.request.metadata.is_none() {
            return;
        }
        if !self.request.disable_auth {
            if adjustment.auth {
                let note = "etcd's authentication is enabled: clients must authenticate again, because earlier tokens \
                    are invalid";
                self.notes.push(note.into());
            } else {
                // the original had none either
                let note = "etcd's authentication is disabled: any client can connect without credentials";
                self.details.push(note.into());
            }
        }
        if !self.point.tail.is_empty() {
            self.details.push(format!(
                "users, roles and the TTLs of leases come from the full snapshot of revision {full} ({at})"
            ));
        }
        if adjustment.unknown_leases > 0 {
            self.details.push(format!(
                "leases that were created after that full snapshot get a TTL of one hour when etcd starts: {} with {}",
                plural(adjustment.unknown_leases, "lease"),
                plural(adjustment.on_unknown_leases, "key")
            ));
        }
        if adjustment.alarms_dropped > 0 {
            self.notes.push("etcd's alarm about a full disk (NOSPACE) is not restored".into());
        }
        if adjustment.corrupt {
            self.notes.push("etcd's alarm about corrupt data (CORRUPT) is restored too".into());
        }
    }

    pub(super) fn note_clocks(&mut self, changes: &[TransformReport]) {
        let clock = changes.iter().filter_map(|change| change.clock_ms).max().and_then(|ms| i64::try_from(ms).ok());
        let now = UnixMillis::now();
        if let Some(clock) = clock.filter(|clock| *clock > now.0) {
            self.notes.push(format!(
                "this machine's clock ({now}) is behind Milvus's clock ({}). Do not start Milvus before that time, \
                 or it may assign duplicate IDs",
                UnixMillis(clock)
            ));
        }
    }

    /// Warns if the objects go to the archive's server only because no other one was named.
    pub(super) fn warn_of_shared_server(&mut self, objects: Option<&ObjectsPlan>) {
        let Some(ObjectsPlan { to, server, .. }) = objects else { return };
        if self.request.invocation.borrows_server && !server.is_empty() && *server == self.archive.server() {
            self.warnings.push(Warning::SharedServer { bucket: to.clone(), server: server.clone() });
        }
    }

    /// Explains `--keep-queue` before the restore, and warns where it loses rows.
    pub(super) fn note_queue(&mut self, context: &StepContext) {
        let Some(changes) = self.request.key_changes() else { return };
        if context.queue_steps.is_empty() || self.request.operation() != Operation::Restore {
            return;
        }
        match (context.keeps_queue, context.may_keep_queue) {
            (false, true) => self.notes.push(format!(
                "the metadata is prepared for an empty message queue. With --keep-queue, Milvus replays the \
                 unflushed inserts and deletes from its old queue instead. Pass that flag if {KEEP_QUEUE_CONDITION}"
            )),
            (true, false) => self.warnings.push(Warning::Queue(QueueWarning::KeptButNewer)),
            _ => {}
        }
        if context.keeps_queue && changes.queue == QueueTarget::Unspecified {
            self.notes.push(
                "the kept queue is not checked, because `milvus.queue` is not set. If the queue was emptied or moved \
                 aside, put it back before you start Milvus. Otherwise the unflushed writes are lost. Rows that were \
                 inserted or upserted after this point in time can disappear at Milvus's next restart. If \
                 `milvus.queue` is set, the restore prevents that"
                    .into(),
            );
        }
    }
}
