//! The plan and the report, in sentences.

use std::collections::BTreeMap;
use std::fmt;

use eyrie_text::{ROW_RANGES_NOTE, byte_size, command_name, describe_lost_writes, plural, plural_range, printable};
use serde::Serialize;

use super::diagnosis::Case;
use super::task::{Collection, Preview, Restored, StoreFormat, StoredPointChoice, Verified};
use super::{Journal, Options, Part, QueueLayout, Step};
use crate::limits::{COLLECTIONS_SHOWN_MAX, SUMMARY_LINES_MAX};

/// The beginning of a plan's line about a collection.
const COLLECTION_LINE: &str = "  collection     ";

/// The result of a recovery that has started Milvus.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// Whether all checks have passed.
    pub ok: bool,
    /// The restored metadata; none if only objects were copied.
    pub restored: Option<Restored>,
    /// The objects that the last attempt has copied.
    pub objects_copied: u64,
    #[serde(flatten)]
    pub checks: Verified,
    /// What is not restored.
    pub lost: Vec<String>,
    /// What the user must know.
    pub warnings: Vec<String>,
    /// Where previous files are kept.
    pub moved: Vec<String>,
    /// How to undo the recovery; none if it has only added files.
    pub undo: Option<String>,
}

impl Report {
    pub(super) fn new(journal: Journal, checks: Verified, options: &Options) -> Self {
        let undo = match journal.undo_timeline {
            Some(timeline) => Some(options.command(&["--timeline", &timeline.to_string(), "--at", "latest"])),
            None if journal.choice.beside.is_some() => Some(format!("uninstall {}", journal.site)),
            None if journal.moved.is_empty() => None,
            None => Some(
                "stop Milvus, the agent and etcd, and put the previous files back in place of the new files. If \
                 there were several attempts, use the files whose names have no additional number"
                    .into(),
            ),
        };
        let (lost, warnings) = journal.losses_and_warnings();
        let Journal { restored, objects_copied, moved, .. } = journal;
        Self { ok: checks.failed.is_empty(), restored, objects_copied, checks, lost, warnings, moved, undo }
    }
}

impl Report {
    /// The report without revisions, and with only the first of the checks that have passed. It does not repeat the losses
    /// and warnings of a plan that the user has just read.
    pub fn summary(&self, shown: Option<&Journal>) -> impl fmt::Display + use<> {
        let (lost, warnings) = shown.map(Journal::losses_and_warnings).unwrap_or_default();
        let mut new = self.clone();
        new.lost.retain(|loss| !lost.contains(loss));
        new.warnings.retain(|warning| !warnings.contains(warning));
        fmt::from_fn(move |f| new.write(f, false))
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, has_details: bool) -> fmt::Result {
        f.write_str(if self.ok { "Recovered: " } else { "NOT VERIFIED. Milvus was started after this restore: " })?;
        // An interrupted attempt may have copied objects too, so their number is only in JSON.
        match &self.restored {
            Some(Restored { revision, time, rows_until, .. }) => {
                let point =
                    if has_details { format!("revision {revision} ({time})") } else { format!("Milvus as of {time}") };
                let rows = rows_until.as_ref().map(|until| format!(", and all writes up to {until}"));
                writeln!(f, "{point}{}.", rows.unwrap_or_default())?;
            }
            None => writeln!(f, "the missing objects.")?,
        }

        self.warnings.iter().try_for_each(|warning| writeln!(f, "WARNING: {}.", warning.trim_end_matches('.')))?;
        write_list(f, "Failed checks:", &self.checks.failed)?;
        write_list(f, "Checks not done:", &self.checks.not_done)?;
        let passed = self.checks.passed.clone();
        write_lines(f, "Checked:", &if has_details { passed } else { shorten_to(passed, SUMMARY_LINES_MAX) })?;
        write_lines(f, "Not restored:", &self.lost)?;
        write_lines(f, "Previous files, to be deleted when you no longer need them:", &self.moved)?;
        self.undo.iter().try_for_each(|undo| writeln!(f, "To undo: {undo}."))?;
        if !self.ok {
            writeln!(
                f,
                "\nNext: read the logs of Milvus and of the agent. To check Milvus again, run this command without \
                 --at."
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, true)
    }
}

impl Journal {
    /// The plan with only the first collections, and with only the steps that the user must know of.
    pub fn summary(&self) -> impl fmt::Display {
        fmt::from_fn(move |f| {
            if self.runs > 0 {
                return write!(f, "{self}");
            }
            let (lost, warnings) = self.losses_and_warnings();
            write_warnings(f, &warnings)?;

            let (collections, others): (Vec<String>, Vec<String>) =
                self.summary.iter().cloned().partition(|line| line.starts_with(COLLECTION_LINE));
            let (notes, mut lines): (Vec<String>, Vec<String>) =
                others.into_iter().partition(|line| line == ROW_RANGES_NOTE);
            lines.retain(|line| collections.is_empty() || !line.starts_with("  and "));
            let has_more = collections.len() > SUMMARY_LINES_MAX;
            lines.extend(collections.into_iter().take(SUMMARY_LINES_MAX));
            lines.extend(has_more.then(|| "  and more collections, which -v lists".to_owned()));
            lines.iter().chain(&notes).try_for_each(|line| writeln!(f, "{line}"))?;
            write_lines(f, "Not restored:", &lost)?;

            let is_notable = |step: &&Step| {
                matches!(step, Step::Stop(_) | Step::AwaitEmptyQueue(_) | Step::ClearQueue(_) | Step::AwaitOwnRestore)
            };
            let notable: Vec<String> = self.steps.iter().filter(is_notable).map(ToString::to_string).collect();
            if notable.is_empty() {
                return Ok(());
            }
            writeln!(f, "On the way, this command will {}. It then starts the services again.", notable.join(", "))
        })
    }

    /// The first line of the plan, which says what is restored and why.
    pub fn headline(&self) -> &str {
        self.summary.first().map_or("", String::as_str)
    }

    fn losses_and_warnings(&self) -> (Vec<String>, Vec<String>) {
        ([&self.lost[..], &self.undone].concat(), [&self.restore_warnings[..], &self.warnings].concat())
    }
}

/// Formats as the plan.
impl fmt::Display for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (lost, warnings) = self.losses_and_warnings();
        write_warnings(f, &warnings)?;
        if self.runs > 0 {
            writeln!(f, "This recovery is unfinished.")?;
        }
        self.summary.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        write_list(f, "Not restored:", &lost)?;

        let line = |(at, step)| format!("{}. {step}{}", at + 1, if at < self.done { " (done)" } else { "" });
        write_list(f, "Steps:", &self.steps.iter().enumerate().map(line).collect::<Vec<_>>())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |part: &Part| match part {
            Part::Milvus => "Milvus",
            Part::Agent => "the backup agent",
            Part::Store => "etcd",
        };
        match self {
            Self::ArchiveRows => f.write_str("flush Milvus and archive its rows, so that the recovery can be undone"),
            Self::Stop(part) => write!(f, "stop {}", name(part)),
            Self::Start(part) => write!(f, "start {}", name(part)),
            Self::AwaitEmptyQueue(instruction) => write!(f, "wait for you to {instruction}"),
            Self::ClearQueue(_) => {
                f.write_str("delete Milvus's topics if the archive has all their writes, or else wait for you")
            }
            Self::SaveSnapshot => f.write_str("save the metadata as an etcd snapshot in the current folder"),
            Self::AwaitOwnRestore => f.write_str("wait for you to restore that snapshot into etcd"),
            Self::CopyShares { workers, .. } => write!(f, "copy objects with {workers} workers"),
            Self::Heal => f.write_str("copy the missing objects from the archive"),
            Self::RestoreData => f.write_str("restore missing objects, and prepare the message queue"),
            Self::RestoreMember(name) => write!(f, "restore the member {name}, and move its current data aside"),
            Self::AwaitStore => f.write_str("check that etcd serves the restored data"),
            Self::Verify => f.write_str("count the rows, search, and check the backup if its agent was started"),
        }
    }
}

/// The part of a recovery to which a step belongs.
pub(super) fn describe_phase(step: &Step) -> &'static str {
    match step {
        Step::ArchiveRows => "archiving the current rows",
        Step::Stop(_) => "stopping the services",
        Step::AwaitEmptyQueue(_)
        | Step::ClearQueue(_)
        | Step::CopyShares { .. }
        | Step::Heal
        | Step::RestoreData
        | Step::RestoreMember(_)
        | Step::SaveSnapshot
        | Step::AwaitOwnRestore => "restoring the data",
        Step::Start(_) | Step::AwaitStore => "starting the services",
        Step::Verify => "checking the result",
    }
}

pub(super) fn summarize_damage(lines: &[String]) -> Vec<String> {
    let mut summary = vec![
        "Objects in Milvus's bucket are lost. Only these objects will be restored; the metadata and the message \
         queue stay unchanged."
            .to_owned(),
    ];
    summary.extend(shorten(lines.iter().map(|line| format!("  {line}")).collect()));
    summary
}

pub(super) fn summarize_restore(
    case: &Case<'_>,
    reason: &str,
    preview: &Preview,
    format: Option<StoreFormat>,
) -> Vec<String> {
    let needed = format!("{} ({})", plural(preview.object_count, "object"), byte_size(preview.object_bytes));
    let objects = if preview.is_in_bucket {
        "the bucket has all objects; some are not in the archive yet, and will be archived afterwards".to_owned()
    } else if preview.has_objects {
        format!("the bucket has all {needed}")
    } else {
        format!("the bucket is missing some or all of {needed}; they will be copied from the archive")
    };
    let queue = match (&case.layout.queue, &preview.rows_until) {
        _ if case.keeps_queue(preview) => "kept; Milvus replays it".to_owned(),
        (QueueLayout::Rocksmq(_), Some(until)) => format!("moved aside, and rebuilt with all writes up to {until}"),
        (_, Some(until)) => format!("rebuilt with all writes up to {until}"),
        (QueueLayout::Rocksmq(_), None) => "moved aside; Milvus gets an empty queue".to_owned(),
        (_, None) => "Milvus gets an empty queue".to_owned(),
    };
    let store = match &case.layout.store {
        Ok(store) => {
            format!("{} of {}", plural(store.members.len() as u64, "member"), format.unwrap_or(StoreFormat::Etcd))
        }
        Err(obstacle) => format!("you restore etcd from a snapshot yourself, because {}", obstacle.what()),
    };

    let mut summary = vec![
        format!("The Milvus `{}` will be restored, because {reason}.", case.layout.name),
        format!("  point in time  {}", preview.time),
        format!("  metadata       {store}"),
        format!("  objects        {objects}"),
        format!("  message queue  {queue}"),
    ];
    let line =
        |collection: &Collection| format!("{COLLECTION_LINE}{}: {}", printable(&collection.name), rows(collection));
    summary.extend(shorten(preview.collections.iter().map(line).collect()));
    if preview.collections.iter().map(bound_rows).any(|rows| rows.start() < rows.end()) {
        summary.push(ROW_RANGES_NOTE.to_owned());
    }
    summary
}

/// What a Milvus lacks that is restored to these times of its metadata and its rows, with what the archive says.
pub(super) fn list_losses(
    point: &StoredPointChoice,
    time: &str,
    rows_until: Option<&str>,
    is_rows_end_open: bool,
    lost: &[String],
) -> Vec<String> {
    let later = match rows_until {
        Some(until) => describe_lost_writes(until, is_rows_end_open),
        None if point.keeps_queue => format!("changes of collections after {time}"),
        None => format!("all changes after {time}, and earlier writes that Milvus had not flushed"),
    };
    [&[later], lost].concat()
}

/// What the restored Milvus lacks, compared with the running one.
pub(super) fn list_undone(case: &Case<'_>, preview: &Preview) -> Vec<String> {
    let restored: BTreeMap<_, _> = preview.collections.iter().map(|then| (then.id, then)).collect();
    let compare = |now: &Collection| match restored.get(&now.id).copied() {
        Some(then) if then.rows.saturating_sub(then.deletes) >= now.rows.saturating_sub(now.deletes) => None,
        Some(then) => Some(format!("{} has {} now, and goes back to {}", printable(&now.name), rows(now), rows(then))),
        None => Some(format!("{} with its {} did not exist at this point in time", printable(&now.name), rows(now))),
    };
    // a kept queue brings the later writes back
    let live = case.findings.live.iter().filter(|_| !case.keeps_queue(preview)).flat_map(|live| &live.collections);
    shorten(live.filter_map(compare).collect())
}

pub(super) fn describe_other_keys(live: &super::task::Live) -> String {
    let describe = |(prefix, count): (&String, &u64)| format!("{} ({})", printable(prefix), plural(*count, "key"));
    shorten(live.other_keys.iter().map(describe).collect()).join(", ")
}

pub(super) fn list_warnings(case: &Case<'_>, preview: &Preview) -> Vec<String> {
    let mut warnings = Vec::new();
    if case.findings.live.as_ref().is_ok_and(|live| !live.is_archived && !live.collections.is_empty()) {
        warnings.push(
            "the archive does not have the current state of Milvus. That state is kept only in the files that are \
             moved aside, and only until Milvus deletes the objects that its metadata no longer references"
                .to_owned(),
        );
    }
    if let Some(loss) = case.findings.archive.setback.as_ref().filter(|loss| loss.timeline < preview.timeline) {
        warnings.push(format!(
            "this point in time is after etcd received older or different data ({}). To restore the previous data, \
             pass --timeline {}",
            loss.what, loss.timeline
        ));
    }
    if let Some(live) = case.findings.live.as_ref().ok().filter(|live| !live.other_keys.is_empty()) {
        warnings.push(format!(
            "other programs use this etcd too: {}. They keep their keys, but cannot use etcd during the recovery",
            describe_other_keys(live)
        ));
    }
    // the topics of a broker that the workers reach are deleted only if nothing is lost by that
    if case.may_offer_queue(preview) && !preview.has_broker {
        warnings.push(format!("this plan empties the message queue. {}", offer_queue(case.options, &[])));
    }
    if let Some(dir) = case.findings.signs_of_life.data_dir.as_ref().map(printable) {
        warnings.push(format!(
            "etcd's data directory {dir} still has data, so you may need no restore. Try to start etcd. This plan \
             runs only after you have moved that directory aside"
        ));
    }
    if case.members_with_data > 0 {
        warnings.push(
            "a member still has data, which may be newer than the archive. The recovery moves that data aside"
                .to_owned(),
        );
    }

    let (Some(old), name) = (&case.options.choice.beside, &case.layout.name) else { return warnings };
    warnings.push(format!(
        "{name} has NO BACKUP: the archive still belongs to {old}, so the agent of {name} stays stopped. To protect \
         {name}, run `{}` for it with another --archive and --replace. Or stop the agent of {old} permanently, and \
         run `init` with this archive and --continue-archive",
        command_name!("init")
    ));
    if matches!(case.layout.queue, QueueLayout::External(_)) {
        warnings.push(format!(
            "the queues of {name} and {old} were compared only by their addresses. Before you empty a queue, make \
             sure that {old} does not use it"
        ));
    }
    warnings
}

/// Why and how to keep a queue that the archive does not have.
pub(super) fn offer_queue(options: &Options, flags: &[&str]) -> String {
    let timeline = options.choice.timeline.map(|timeline| timeline.to_string());
    let at = options.choice.at.iter().flat_map(|at| ["--at", at.as_str()]);
    let timeline = timeline.iter().flat_map(|timeline| ["--timeline", timeline.as_str()]);
    let flags: Vec<&str> = flags.iter().copied().chain(timeline).chain(at).chain(["--keep-queue"]).collect();
    format!(
        "The queue may have the only copy of the last ten minutes of writes. If the queue is intact and the backup \
         ran until etcd was lost, keep it: {}",
        options.command(&flags)
    )
}

fn rows(collection: &Collection) -> String {
    plural_range(&bound_rows(collection), "row")
}

fn bound_rows(collection: &Collection) -> std::ops::RangeInclusive<u64> {
    collection.counted.clone().unwrap_or(collection.rows.saturating_sub(collection.deletes)..=collection.rows)
}

fn shorten(lines: Vec<String>) -> Vec<String> {
    shorten_to(lines, COLLECTIONS_SHOWN_MAX)
}

fn shorten_to(mut lines: Vec<String>, limit: usize) -> Vec<String> {
    if lines.len() > limit {
        let more = lines.split_off(limit).len();
        lines.push(format!("  and {more} more"));
    }
    lines
}

fn write_warnings(f: &mut fmt::Formatter<'_>, warnings: &[String]) -> fmt::Result {
    warnings.iter().try_for_each(|warning| writeln!(f, "WARNING: {}.\n", warning.trim_end_matches('.')))
}

/// Writes a titled list as a paragraph, or nothing if the list is empty.
fn write_list(f: &mut fmt::Formatter<'_>, title: &str, lines: &[String]) -> fmt::Result {
    write_lines(f, &format!("\n{title}"), lines)
}

fn write_lines(f: &mut fmt::Formatter<'_>, title: &str, lines: &[String]) -> fmt::Result {
    if lines.is_empty() {
        return Ok(());
    }
    writeln!(f, "{title}")?;
    lines.iter().try_for_each(|line| writeln!(f, "  {line}"))
}
