//! `forget`: deletes a point in time or a timeline, whatever the retention policy says.

use eyrie_archive::Result;
use eyrie_archive::wording::plural;
use eyrie_capture::maintenance::expire::Deleted;
use eyrie_capture::maintenance::forget;
use eyrie_catalog::retention::ForgetPlan;
use eyrie_catalog::{Revision, TimelineId};
use eyrie_text::command;
use serde_json::json;

use super::settings::Settings;
use super::{DONE, FAILED, Output, invalid};

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks:
  See what would be lost:   eyrie backup forget --at 4711 --dry-run
  Delete a timeline:        eyrie backup forget --timeline 1

Exit code: 0 forgotten, 1 failed or files are left, 2 nothing was done.")]
#[command(group = clap::ArgGroup::new("what").args(["at", "timeline"]).multiple(true).required(true))]
pub(super) struct Forget {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Delete this revision, and all other revisions between the same two full snapshots
    #[arg(long, value_name = "REVISION")]
    at: Option<i64>,
    /// The timeline of that revision; without --at, delete the entire timeline
    #[arg(long, value_name = "N")]
    timeline: Option<u32>,
    /// Show what would be lost, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Forget {
    pub(super) async fn run(self) -> Result<i32> {
        let (_, archive) = self.settings.archive()?;
        let catalog = archive.read_catalog().await?.whole_but_checkpoints()?;

        // a deletion must not guess
        let timeline = match self.timeline {
            Some(timeline) => TimelineId(timeline),
            None if catalog.timelines().count() == 1 => catalog.current().id,
            None => return Err(invalid("the archive has several timelines").advise("add --timeline N")),
        };
        let plan = forget::prepare(&archive, &catalog, timeline, self.at.map(Revision)).await?;
        let deleted = if self.dry_run { None } else { forget::run(&archive, &plan).await? };

        let locked = |done: &Deleted| done.left.first().map(|left| format!("{}: {}", left.stored.path, left.why));
        let unfinished = deleted.as_ref().and_then(|done| done.unfinished.clone().or_else(|| locked(done)));
        let event = json!({
            "event": if self.dry_run { "plan" } else { "forgotten" }, "plan": plan,
            "deleted": deleted.as_ref().map(|done| done.files), "unfinished": unfinished,
        });
        self.output.print(&event, &self.text(&plan, deleted.as_ref(), unfinished.as_deref()));
        Ok(if unfinished.is_some() { FAILED } else { DONE })
    }

    fn text(&self, plan: &ForgetPlan, deleted: Option<&Deleted>, unfinished: Option<&str>) -> String {
        let snapshots = plural(plan.expired.fulls.len() as u64, "full snapshot");
        let mut page =
            format!("{}: {snapshots} with the change log\n", if self.dry_run { "To forget" } else { "Forgotten" });
        for lost in &plan.lost {
            page += &format!("  revisions {} to {} of timeline {}\n", lost.from, lost.to, lost.timeline);
        }
        if self.dry_run {
            return page + "Nothing was changed. This is a preview.\n";
        }

        let expire = command!("expire").quote(self.settings.typed());
        page += &match (deleted, unfinished) {
            (_, Some(why)) => format!("Not all files are deleted: {why}\n"),
            (Some(done), None) => format!("{} deleted.\n", plural(done.files, "file")),
            (None, None) => "The running backup has recorded the deletion; the files are not deleted yet.\n".into(),
        };
        page + &format!(
            "{expire} deletes the remaining files. It also deletes the objects that only these revisions need, once \
             the objects are older than `min-age`. Replicas keep their copies.\n"
        )
    }
}
