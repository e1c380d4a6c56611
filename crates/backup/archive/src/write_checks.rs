//! Words the checks whether Milvus has unflushed writes.

use eyrie_catalog::limits::COLLECTIONS_NAMED_MAX;
use eyrie_catalog::record::{CheckState, MissingWrites, NamedPoint, WriteCheck};
use eyrie_text::{ArchiveFlags, ProposedCommand, command, shell_word};

use crate::wording::plural;

/// What a check has found, as a sentence without a full stop.
pub fn describe_write_check(check: &WriteCheck) -> String {
    let mut writes = check.missing.iter().map(describe_writes).collect::<Vec<_>>().join("; ");
    if check.missing.len() >= COLLECTIONS_NAMED_MAX {
        writes += "; and perhaps writes to other collections";
    }

    let restored = "writes that the restore has put into its message queue";
    match check.state {
        _ if !check.is_of_restore() => {
            format!("Milvus's message queue has lost writes that were not flushed: at least {writes}")
        }
        CheckState::Waiting => format!("it is not yet confirmed that Milvus has the {restored}"),
        CheckState::Unknown => format!("it can no longer be checked whether Milvus has received the {restored}"),
        CheckState::Missing => format!("Milvus is missing {restored}, such as {writes}"),
        CheckState::Closed => format!("Milvus has the {restored}"),
    }
}

/// What to do about a check, without a full stop.
pub fn advise_on_write_check(check: &WriteCheck, flags: &ArchiveFlags) -> String {
    let command = |command: ProposedCommand| command.quote(flags);
    let acknowledge = command(command!("acknowledge"));
    if !check.is_of_restore() {
        let cure = match &check.point {
            Some(point) => format!(
                "The archive has these writes. To restore a copy of a collection as it was before the loss, run {}. To \
                 restore all of Milvus, without later writes, run {}",
                command(add_point(command!("restore --collection NAME --as NEW_NAME"), point)),
                command(add_point(command!("recover"), point))
            ),
            None => format!("{} shows the points in time that you can restore", command(command!("history"))),
        };
        return format!(
            "If Milvus has not restarted since, flush these collections now. Otherwise Milvus has lost these writes. {cure}. \
             To end this alarm, run {acknowledge}"
        );
    }

    let cure = match &check.point {
        Some(point) => {
            format!("run {}, which undoes all later writes", command(add_point(command!("recover"), point)))
        }
        None => "repeat the restore from the archive that the restore has used".to_owned(),
    };
    match check.state {
        CheckState::Waiting | CheckState::Closed => format!(
            "Start Milvus on the rebuilt queue, keep the backup running, and keep clients from writing until {} \
             passes. If Milvus has just started, check again in some seconds. If the rebuilt queue is lost, {cure}",
            command(command!("check"))
        ),
        CheckState::Unknown => format!(
            "Compare Milvus's rows with the report of the restore. If the rows are correct, run {acknowledge}. If not, \
             stop Milvus and {cure}"
        ),
        CheckState::Missing => format!(
            "Stop Milvus and {cure}. If the restore has moved an old queue aside, keep that queue: it may have the \
             only copy of the newest writes. Milvus must then start on the rebuilt queue: check that the queue's \
             volume is mounted, and do not empty the queue. To accept the loss of these writes, run {acknowledge}"
        ),
    }
}

/// The warning for a restore of a timeline whose Milvus may have been missing writes.
pub fn warn_of_missing_writes(check: &WriteCheck) -> String {
    let other = check.point.as_ref().map(|point| {
        format!(". The point in time --timeline {} --at {} has these writes", point.timeline, shell_word(&point.at))
    });
    let what = match check.is_of_restore() {
        true => {
            "this timeline began with a restore, and may be missing the writes that the restore had replayed".into()
        }
        false => format!("before this point in time, {}", describe_write_check(check)),
    };
    what + &other.unwrap_or_default()
}

fn add_point(command: ProposedCommand, point: &NamedPoint) -> ProposedCommand {
    command.and(["--timeline", &point.timeline.to_string(), "--at", &point.at])
}

fn describe_writes(writes: &MissingWrites) -> String {
    let counts = [(writes.inserts, "insert"), (writes.deletes, "delete")].into_iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = counts.map(|(count, noun)| plural(count, noun)).collect();
    let since = writes.from_ms.map(|from_ms| format!(" from {from_ms} on")).unwrap_or_default();
    format!("{} in the collection {}{since}", counts.join(" and "), writes.collection)
}
