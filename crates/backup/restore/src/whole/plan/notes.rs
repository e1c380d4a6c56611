//! The notes of a plan on root paths, users, leases, clocks and the message queue.

use eyrie_archive::findings::{QueueWarning, Warning};
use eyrie_catalog::{PointNote, UnixMillis};
use eyrie_milvus_formats::TransformReport;
use eyrie_text::plural;

use super::ObjectsPlan;
use super::inputs::PlanInputs;
use super::objects::ObjectTarget;
use crate::render::{KEEP_QUEUE_CONDITION, Operation};
use crate::whole::next_steps::StepContext;
use crate::whole::request::Request;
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

/// What a step of the plan has to tell the user.
#[derive(Debug, Clone, Default)]
#[must_use]
pub(super) struct Remarks {
    /// What the user must know before using the result.
    pub(super) warnings: Vec<Warning>,
    /// What is unusual about this restore. Always printed.
    pub(super) notes: Vec<String>,
    /// What nearly every restore does. Printed with `-v`.
    pub(super) details: Vec<String>,
}

impl Remarks {
    pub(super) fn add(&mut self, later: Remarks) {
        self.warnings.extend(later.warnings);
        self.notes.extend(later.notes);
        self.details.extend(later.details);
    }

    /// Adds the remarks of a step, and returns the step's result.
    pub(super) fn keep<T>(&mut self, (result, later): (T, Remarks)) -> T {
        self.add(later);
        result
    }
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

pub(super) fn note_new_root(request: &Request, target: &ObjectTarget) -> Option<String> {
    let is_moved = request.restores_objects() && target.from.prefix() != target.at.prefix();
    is_moved.then(|| {
        format!(
            "the objects move from `{}` to `{}`: set Milvus's minio.rootPath to the new path",
            target.from.prefix(),
            target.at.prefix()
        )
    })
}

pub(super) fn note_adjustment(inputs: &PlanInputs<'_>, adjustment: &Adjustment) -> Remarks {
    let mut remarks = Remarks::default();
    let full = inputs.point.full.taken.revision;
    let at = inputs.point.full.taken.taken_at_ms;
    if inputs.request.metadata.is_none() {
        return remarks;
    }
    if !inputs.request.disable_auth {
        if adjustment.auth {
            let note = "etcd's authentication is enabled: clients must authenticate again, because earlier tokens \
                are invalid";
            remarks.notes.push(note.into());
        } else {
            // the original had none either
            let note = "etcd's authentication is disabled: any client can connect without credentials";
            remarks.details.push(note.into());
        }
    }
    if !inputs.point.tail.is_empty() {
        remarks
            .details
            .push(format!("users, roles and the TTLs of leases come from the full snapshot of revision {full} ({at})"));
    }
    if adjustment.unknown_leases > 0 {
        remarks.details.push(format!(
            "leases that were created after that full snapshot get a TTL of one hour when etcd starts: {} with {}",
            plural(adjustment.unknown_leases, "lease"),
            plural(adjustment.on_unknown_leases, "key")
        ));
    }
    if adjustment.alarms_dropped > 0 {
        remarks.notes.push("etcd's alarm about a full disk (NOSPACE) is not restored".into());
    }
    if adjustment.corrupt {
        remarks.notes.push("etcd's alarm about corrupt data (CORRUPT) is restored too".into());
    }
    remarks
}

pub(super) fn note_clocks(changes: &[TransformReport], now: UnixMillis) -> Option<String> {
    let clock_ms = changes.iter().filter_map(|change| change.clock_ms).max()?;
    let clock = UnixMillis(i64::try_from(clock_ms).ok()?);
    (clock > now).then(|| {
        format!(
            "this machine's clock ({now}) is behind Milvus's clock ({clock}). Do not start Milvus before that time, \
             or it may assign duplicate IDs"
        )
    })
}

/// Warns if the objects go to the archive's server only because no other one was named.
pub(super) fn warn_of_shared_server(inputs: &PlanInputs<'_>, objects: Option<&ObjectsPlan>) -> Option<Warning> {
    let ObjectsPlan { to, server, .. } = objects?;
    let is_shared =
        inputs.request.invocation.borrows_server && !server.is_empty() && *server == inputs.archive.server();
    is_shared.then(|| Warning::SharedServer { bucket: to.clone(), server: server.clone() })
}

/// Explains `--keep-queue` before the restore, and warns where it loses rows.
pub(super) fn note_queue(request: &Request, context: &StepContext) -> Remarks {
    let mut remarks = Remarks::default();
    let Some(changes) = request.key_changes() else { return remarks };
    if context.queue_steps.is_empty() || request.operation() != Operation::Restore {
        return remarks;
    }
    match (context.keeps_queue, context.may_keep_queue) {
        (false, true) => remarks.notes.push(format!(
            "the metadata is prepared for an empty message queue. With --keep-queue, Milvus replays the \
             unflushed inserts and deletes from its old queue instead. Pass that flag if {KEEP_QUEUE_CONDITION}"
        )),
        (true, false) => remarks.warnings.push(Warning::Queue(QueueWarning::KeptButNewer)),
        _ => {}
    }
    if context.keeps_queue && changes.queue == QueueTarget::Unspecified {
        remarks.notes.push(
            "the kept queue is not checked, because `milvus.queue` is not set. If the queue was emptied or moved \
             aside, put it back before you start Milvus. Otherwise the unflushed writes are lost. Rows that were \
             inserted or upserted after this point in time can disappear at Milvus's next restart. If \
             `milvus.queue` is set, the restore prevents that"
                .into(),
        );
    }
    remarks
}
