//! The notes of a plan on root paths, users, leases, clocks and the message queue.

use eyrie_archive::UnixMillis;
use eyrie_milvus::TransformReport;

use super::ObjectsPlan;
use super::objects::ObjectTarget;
use super::planner::Planner;
use crate::restore::Rpo;
use crate::restore::next_steps::{KEEP_QUEUE_CONDITION, StepContext};
use crate::restore::request::ObjectMode;
use crate::restore::rows::QueueTarget;
use crate::restore::system_buckets::Adjustment;

/// What else a plan or a report says. In JSON, one list.
#[derive(Debug, Clone, Default)]
pub struct Notes {
    /// What the summary shows.
    pub important: Vec<String>,
    /// What nearly every restore has.
    pub routine: Vec<String>,
}

impl Notes {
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
    pub(super) fn note_new_root(&mut self, target: &ObjectTarget<'_>) {
        if matches!(self.request.objects, ObjectMode::Restore(_)) && target.from.prefix() != target.at.prefix() {
            self.notes.push(format!(
                "the objects move from `{}` to `{}`: Milvus's minio.rootPath must be the new path",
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
            self.notes.push(match adjustment.auth {
                true => "authentication is enabled: clients must log in again, and earlier tokens are invalid".into(),
                false => "authentication is disabled: the store serves every client without a login".into(),
            });
        }
        if !self.point.tail.is_empty() {
            self.details.push(format!(
                "users, roles and the TTLs of leases come from the full snapshot of revision {full} ({at})"
            ));
        }
        if adjustment.unknown_leases > 0 {
            self.details.push(format!(
                "{} keys are attached to {} leases that were created after that full snapshot: these leases get one \
                 hour from the start of the store",
                adjustment.on_unknown_leases, adjustment.unknown_leases
            ));
        }
        if adjustment.alarms_dropped > 0 {
            self.notes.push("the source's alarm about a full disk (NOSPACE) is not restored".into());
        }
        if adjustment.corrupt {
            self.notes.push("the source's alarm about corrupt data (CORRUPT) is restored, too".into());
        }
    }

    pub(super) fn note_clocks(&mut self, changes: &[TransformReport]) {
        let clock = changes.iter().filter_map(|change| change.clock_ms).max().and_then(|ms| i64::try_from(ms).ok());
        let now = UnixMillis::now();
        if let Some(clock) = clock.filter(|clock| *clock > now.0) {
            self.notes.push(format!(
                "this machine's clock ({now}) is behind Milvus's ({}): Milvus may assign duplicate ids if it runs \
                 before that time, so wait until then",
                UnixMillis(clock)
            ));
        }
    }

    /// The line on the deletes that no checkpoint proves to be in the archive. A kept queue loses none.
    pub(super) fn describe_queue_window(&self, rpo: &Rpo, context: &StepContext) -> Option<String> {
        let window = rpo.queue_window.filter(|_| rpo.rows_ms.is_some())?;
        let until = UnixMillis(window.after_ms.0.saturating_add_unsigned(window.length_ms));
        let remedy = if context.may_keep_queue && self.request.invocation.command_line.is_restore() {
            format!(". With --keep-queue, Milvus replays them; use it if {KEEP_QUEUE_CONDITION}")
        } else {
            String::new()
        };
        Some(format!("any collection: {window} (up to {until}); if there were any, their rows come back{remedy}"))
    }

    /// Warns if the objects go to the archive's server only because no other one was named.
    pub(super) fn warn_of_shared_server(&mut self, objects: Option<&ObjectsPlan>) {
        let invocation = &self.request.invocation;
        let is_named = invocation.has_bucket || invocation.command_line.has("--to-bucket-config");
        let Some(objects) = objects.filter(|objects| !objects.server.is_empty()) else { return };
        if !is_named && invocation.command_line.has("--to-bucket") && objects.server == self.archive.bucket.server() {
            self.warnings.push(format!(
                "{} is taken to be on {}, the server of the archive. If Milvus uses another server, it will not find its \
                 objects: name that one in a file for --to-bucket-config (docs/buckets.md)",
                objects.to, objects.server
            ));
        }
    }

    /// Explains `--keep-queue` before the restore, and warns where it loses rows.
    pub(super) fn note_queue(&mut self, context: &StepContext) {
        let Some(changes) = self.request.changes.as_ref().filter(|_| self.request.metadata.is_some()) else { return };
        if context.queue_steps.is_empty() || !self.request.invocation.command_line.is_restore() {
            return;
        }
        match (context.keeps_queue, context.may_keep_queue) {
            (false, true) => self.notes.push(format!(
                "the keys are prepared for an empty message queue. With --keep-queue, Milvus replays its unflushed \
                 inserts and deletes instead; use it if {KEEP_QUEUE_CONDITION}"
            )),
            (true, false) => self.warnings.push(
                "--keep-queue is given, but the source went on after this point in time. Unless the queue is a copy \
                 from that time, Milvus replays later rows and loses them again at its next restart"
                    .into(),
            ),
            _ => {}
        }
        if context.keeps_queue && changes.queue == QueueTarget::Unspecified {
            self.notes.push(
                "the kept queue is not checked, because `milvus.queue` is not set. If it was emptied or moved aside, put \
                 it back before you start Milvus; otherwise the unflushed writes are lost. Rows that were written or upserted \
                 after this point in time can vanish at Milvus's next restart; with that setting, the restore prevents it"
                    .into(),
            );
        }
    }
}
