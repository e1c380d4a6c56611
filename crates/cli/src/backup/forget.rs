//! `forget`: deletes a point in time or a timeline in the archive and its replicas, whatever the retention policy says.

use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_capture::maintenance::expire::Deleted;
use eyrie_capture::maintenance::forget;
use eyrie_catalog::retention::ForgetPlan;
use eyrie_catalog::{Revision, TimelineId};
use eyrie_object_storage::crypto::Identities;
use eyrie_text::command;
use serde_json::{Value, json};

use super::confirmation::confirm;
use super::settings::{Settings, open_archive};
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
    /// Leave the replicas as they are
    #[arg(long)]
    skip_replicas: bool,
    /// Show what would be lost, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

/// What is deleted in one copy.
struct Deletion {
    archive: Archive,
    /// The name of the replica, unless it is the archive itself.
    replica: Option<String>,
    plan: ForgetPlan,
}

impl Forget {
    pub(super) async fn run(self) -> Result<i32> {
        let deletions = self.plan().await?;
        if self.dry_run || self.output == Output::Text {
            deletions.iter().for_each(|one| self.output.print(&one.to_event("plan", None), &one.describe_plan()));
        }
        if self.dry_run {
            self.output.print_text("Nothing was changed. This is a preview.\n");
            return Ok(DONE);
        }
        confirm(self.yes, self.output)?;

        let mut code = DONE;
        for deletion in &deletions {
            let deleted = forget::run(&deletion.archive, &deletion.plan).await?;
            let outcome = match (&deleted, deleted.as_ref().and_then(find_unfinished)) {
                (_, Some(why)) => {
                    code = FAILED;
                    format!("Not all files are deleted: {why}")
                }
                (Some(done), None) => format!("{} deleted.", plural(done.files, "file")),
                (None, None) => "The running backup has recorded the deletion; the files are not deleted yet.".into(),
            };
            let text = format!("Forgotten in {}. {outcome}\n", deletion.name_copy());
            self.output.print(&deletion.to_event("forgotten", deleted.as_ref()), &text);
        }
        self.output.print_text(&format!(
            "{} deletes the remaining files. It also deletes the objects that only these revisions need, once the \
             objects are older than `min-age`.\n",
            command!("expire").quote(self.settings.typed())
        ));
        Ok(code)
    }

    /// The deletions in the archive and in each of its replicas that has the selection.
    async fn plan(&self) -> Result<Vec<Deletion>> {
        let (config, archive) = self.settings.archive()?;
        let catalog = archive.read_catalog().await?.whole_but_checkpoints()?;
        // a deletion must not guess
        let timeline = match self.timeline {
            Some(timeline) => TimelineId(timeline),
            None if catalog.timelines().count() == 1 => catalog.current().id,
            None => return Err(invalid("the archive has several timelines").advise("add --timeline N")),
        };

        let mut deletions = Vec::new();
        let revision = self.at.map(Revision);
        let own = forget::prepare(&archive, &catalog, timeline, revision).await;
        let absence = match own {
            Err(error) if error.kind == ErrorKind::NotRestorable => Some(error),
            own => {
                deletions.push(Deletion { archive, replica: None, plan: own? });
                None
            }
        };
        for replica in config.replicas.iter().filter(|_| !self.skip_replicas && !self.settings.names_archive()) {
            let planned = async {
                let archive = open_archive(&config.of_replica(replica), &Identities::default())?;
                let catalog = archive.read_catalog().await?.whole_but_checkpoints()?;
                let plan = forget::prepare(&archive, &catalog, timeline, revision).await?;
                Ok::<_, Error>(Deletion { archive, replica: Some(replica.name.clone()), plan })
            };
            match planned.await {
                Ok(_) if replica.append_only => {
                    return Err(invalid(format!("the replica {} has this data too, and is append-only", replica.name))
                        .advise(format!(
                            "add --skip-replicas. Then repeat the command with --replica {}, and with credentials \
                             that may delete there",
                            replica.name
                        )));
                }
                Ok(deletion) => deletions.push(deletion),
                Err(error) if matches!(error.kind, ErrorKind::NotRestorable | ErrorKind::NoArchive) => {}
                Err(error) => {
                    let next = "bring that replica up to date and verify it, or add --skip-replicas to keep the data in the replicas";
                    return Err(invalid(error.what()).context(format!("the replica {}", replica.name)).advise(next));
                }
            }
        }
        absence.filter(|_| deletions.is_empty()).map_or(Ok(deletions), Err)
    }
}

impl Deletion {
    fn name_copy(&self) -> String {
        self.replica.as_ref().map_or_else(|| self.archive.to_string(), |name| format!("the replica {name}"))
    }

    fn describe_plan(&self) -> String {
        let snapshots = plural(self.plan.expired.fulls.len() as u64, "full snapshot");
        let mut page = format!("To forget in {}: {snapshots} with the change log\n", self.name_copy());
        for lost in &self.plan.lost {
            page += &format!("  revisions {} to {} of timeline {}\n", lost.from, lost.to, lost.timeline);
        }
        page
    }

    fn to_event(&self, name: &str, deleted: Option<&Deleted>) -> Value {
        json!({
            "event": name, "replica": self.replica, "plan": self.plan,
            "deleted": deleted.map(|done| done.files), "unfinished": deleted.and_then(find_unfinished),
        })
    }
}

fn find_unfinished(done: &Deleted) -> Option<String> {
    done.unfinished.clone().or_else(|| done.left.first().map(|left| format!("{}: {}", left.stored.path, left.why)))
}
