//! `expire`: deletes data according to the retention policy and shows the reasons. Extends the locks of what stays.

use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Error, ErrorKind};
use eyrie_capture::maintenance::expire::{self, ExpiryResult, Prepared};
use eyrie_capture::maintenance::locks;
use eyrie_catalog::retention::{Decision, PlannedItem, RetainedItem};
use eyrie_object_storage::bucket::ObjectLock;
use eyrie_object_storage::progress::Reporter;
use eyrie_text::byte_size;
use serde_json::json;

use super::settings::Settings;
use super::{DONE, Exit, FAILED, OrExit, Output, failed, refused};
use crate::output::out;
use crate::progress::{self, Progress};

#[derive(clap::Args)]
pub(super) struct Expire {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Show what would be deleted and why, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also show what is kept and why
    #[arg(long)]
    all: bool,
    /// Apply the configured policy to a promoted replica, although the replica's own policy keeps more
    #[arg(long)]
    shorten: bool,
    /// Stop a running backup and take over the archive, instead of letting that backup delete the data
    #[arg(long)]
    take_over: bool,
    #[command(flatten)]
    output: Output,
}

impl Expire {
    pub(super) async fn run(self) -> Exit {
        let (config, archive) = self.settings.archive().or_refuse(Output::Text)?;
        let archive = archive.taking_over(self.take_over);
        let reading = archive.read_catalog().await.or_refuse(Output::Text)?;
        let confirmed = config.retention.clone().filter(|_| self.shorten);
        if confirmed.is_none() && config.would_shorten(&reading.catalog) {
            eprintln!("Note: {}.", expire::describe_kept_policy().on(self.settings.typed()));
        }
        let policy = confirmed.unwrap_or_else(|| config.policy_for(&reading.catalog));
        if self.dry_run {
            let prepared = expire::prepare(&archive, &reading.catalog, &policy).await.or_refuse(Output::Text)?;
            self.print_plan(&prepared);
            return Ok(DONE);
        }
        drop(reading);

        let progress = Progress::status(self.output);
        let reporter = progress::backup::reporter(&progress);
        let outcome = expire::run(&archive, &policy, &reporter).await;
        progress.finish();
        let code = match outcome {
            Ok(outcome) => self.done(&outcome),
            Err(error) if has_done_nothing(&error) => refused(error).print(self.settings.typed()),
            Err(error) => failed(error).print(self.settings.typed()),
        };

        // after the deletions, so that expired files are not locked again
        if let Some(lock) = config.archive.object_lock {
            self.extend_locks(&archive, lock)
                .await
                .map_err(|failure| failure.print(self.settings.typed()).max(code))?;
        }
        Ok(code)
    }

    async fn extend_locks(&self, archive: &Archive, lock: ObjectLock) -> Exit<()> {
        let extended = locks::extend(archive, lock, &Reporter::none()).await.or_fail(Output::Text)?;
        let files = plural(extended.files, "file");
        let text = format!("Extended the locks of {files}. No lock ends before {}.\n", extended.locked_until_ms);
        self.output.print(&json!({"event": "locks_extended", "outcome": extended}), &text);
        Ok(())
    }

    fn print_plan(&self, prepared: &Prepared) {
        match self.output {
            Output::Json => {
                let mut value = serde_json::to_value(prepared).unwrap_or_default();
                value["event"] = "plan".into();
                value["orphan_names"] = prepared.list_orphans().map(|name| name.to_string()).collect();
                out(&format!("{value}\n"));
            }
            Output::Text => out(&format!("Nothing was changed. This is a preview.\n{}", self.text(prepared))),
        }
    }

    fn done(&self, outcome: &ExpiryResult) -> i32 {
        match self.output {
            Output::Json => {
                let mut value = json!({"event": "expired"});
                value["outcome"] = serde_json::to_value(outcome).unwrap_or_default();
                out(&format!("{value}\n"));
            }
            Output::Text => {
                let mut page = format!("{} deleted.\n", plural(outcome.deleted, "file"));
                for left in &outcome.left {
                    page += &format!("  not deleted, will retry in the next run: {}: {}\n", left.stored.path, left.why);
                }
                if let Some(why) = &outcome.unfinished {
                    page += &format!("Not finished: {why}\nThe next run deletes the remaining files.\n");
                }
                out(&(page + &self.text(&outcome.prepared)));
            }
        }
        if outcome.unfinished.is_some() { FAILED } else { DONE }
    }

    fn text(&self, prepared: &Prepared) -> String {
        let plan = &prepared.plan;
        let mut page = format!("Policy: {}\n", plan.policy);
        if plan.has_no_policy() {
            page += &format!("To free space, {}.\n", expire::CHOOSE_POLICY);
        }
        if plan.is_all_held {
            page += "No point in time is deleted, because another command is reading across the archive. Try again after \
                     that command has ended, or 15 minutes after it was interrupted.\n";
        }
        if let Some(until) = plan.ages_until_ms {
            page += &format!(
                "Ages are counted up to {until}: after that time, the backup paused for days or the clock jumped.\n"
            );
        }
        for item in plan.items.iter().filter(|item| self.all || item.decision.goes()) {
            let command = if let Decision::Kept(why) = item.decision { why.command() } else { None };
            let next = command.map(|command| format!("; run: {}", command.on(self.settings.typed())));
            page += &format!("  {}{}\n", line(item), next.unwrap_or_default());
        }
        let goes = plan.items.iter().filter(|item| item.decision.goes()).count();
        let items = plural(plan.items.len() as u64, "item");
        page += &format!("Snapshots, logs and records: delete {goes} of {items} ({})\n", byte_size(plan.bytes()));
        let objects = &prepared.objects;
        page +=
            &format!("Objects: delete {} ({}) that no kept revision needs", objects.count, byte_size(objects.bytes));
        page += &format!("; keep {}\n", prepared.objects_needed + prepared.objects_later);
        if let Some(why) = &prepared.objects_unknown {
            page += &format!("No objects are deleted: {why}\n");
        }
        if prepared.orphans > 0 {
            page += &format!("{} from interrupted runs\n", plural(prepared.orphans, "orphaned file"));
            for name in prepared.list_orphans() {
                page += &format!("  {}\n", eyrie_text::printable(name.as_str()));
            }
        }
        if prepared.repacked.packs > 0 {
            let packs = plural(prepared.repacked.packs, "mostly unused pack");
            page += &format!(
                "Packs: move {} out of {packs}; a later run deletes these packs\n",
                plural(prepared.repacked.objects, "object")
            );
        }
        for seq in &prepared.unswept {
            page += &format!("Leftovers: delete the files that an earlier expiry did not delete (record {seq})\n");
        }
        page
    }
}

fn has_done_nothing(error: &Error) -> bool {
    use ErrorKind::{ArchiveNewer, ArchiveVanished, CatalogDamaged, Config, NoArchive, WriterActive};
    matches!(error.kind, Config | NoArchive | ArchiveVanished | ArchiveNewer | CatalogDamaged | WriterActive)
}

fn line(item: &PlannedItem) -> String {
    let subject = match &item.subject {
        RetainedItem::Full { revision, taken_at_ms, timeline, .. } => {
            format!("full snapshot at revision {revision} of timeline {timeline}, taken {taken_at_ms}")
        }
        RetainedItem::Tail { timeline, first, last, .. } => {
            format!("change log {first} to {last} of timeline {timeline}")
        }
        RetainedItem::Rows { range, from_ms, to_ms } => {
            format!("row log from {from_ms} to {to_ms} of timeline {}", range.timeline)
        }
        RetainedItem::Superseded { by, files } => format!("{} replaced by record {by}", plural(*files as u64, "file")),
        RetainedItem::Records { before } => format!("records before {before}"),
    };
    match &item.decision {
        Decision::Kept(why) => format!("keep    {subject}: {why}"),
        Decision::Removed(why) => format!("delete  {subject} ({}): {why}", byte_size(item.bytes)),
    }
}
