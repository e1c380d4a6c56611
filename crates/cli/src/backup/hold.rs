//! `hold` and `release`: keep a point in time under a label, whatever the retention policy says.

use eyrie_archive::config::Config;
use eyrie_archive::progress::Reporter;
use eyrie_archive::running_backup::is_backup_running;
use eyrie_archive::{Archive, Error, ErrorKind, RequestedPoint, Result};
use eyrie_capture::maintenance::{hold_files, requests};
use eyrie_capture::snapshot::BackupJob;
use eyrie_capture::take::{await_present, take_or_wait};
use eyrie_catalog::holds::{Held, Label, Released};
use eyrie_catalog::rows::RowVerdict;
use eyrie_catalog::{Catalog, PointInTime, RecordBody, Verdict};
use eyrie_text::command;
use serde_json::{Value, json};

use super::settings::{PointFlags, Settings};
use super::{DONE, FAILED, Output, invalid};

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks:
  Keep the current state:  eyrie backup hold before-upgrade
  Restore that state:      eyrie restore --at before-upgrade --data-dir NEW
  Let that state expire:   eyrie backup release before-upgrade

Releases of eyrie without this command cannot use an archive that has had a hold.

Exit code: 0 held, 1 failed, or the point in time is held but incomplete, 2 nothing was done.")]
pub(super) struct Hold {
    /// Name of the hold; you can pass this name to --at later
    #[arg(value_name = "LABEL")]
    label: Label,
    #[command(flatten)]
    pub(super) point: PointFlags,
}

#[derive(clap::Args)]
pub(super) struct Release {
    /// Name of the hold
    #[arg(value_name = "LABEL")]
    label: Label,
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Hold {
    pub(super) async fn run(self) -> Result<i32> {
        let PointFlags { settings, moment, output } = &self.point;
        let (config, archive) = settings.archive_with(&moment.identity)?;
        let means_now = moment.requested(moment.at()) == RequestedPoint::default();
        if means_now && !config.source.endpoints.is_empty() && !settings.is_replica() {
            refuse_taken(&archive.read_recent_catalog().await?.catalog, self.label)?;
            catch_up(&config, &archive).await.map_err(|error| {
                invalid(error.what())
                    .context("the archive may lack the newest writes")
                    .advise("correct that, or add --at latest to hold the archive's newest point in time")
            })?;
        }
        let catalog = archive.read_catalog().await?.catalog;
        if let Some(loss) = catalog.source_loss().filter(|loss| means_now && loss.is_lost_store()) {
            return Err(invalid(format!("etcd has lost its data: {loss}")).advise(format!(
                "to hold the point before that, add --timeline {} --at {}. To hold the present, add --at latest",
                loss.timeline, loss.revision
            )));
        }
        let verdict = archive.verdict_at(&catalog, moment.at(), moment.timeline()).await?;

        let until = catalog.required_timeline(verdict.timeline)?.current_until(verdict.revision);
        let until_ms = match moment.at() {
            PointInTime::Latest => until,
            PointInTime::Time(at_ms) => Some(at_ms),
            PointInTime::Revision(_) => None,
            PointInTime::Held(label) => catalog.required_hold(label)?.until_ms,
        };
        let held = Held { label: self.label, timeline: verdict.timeline, revision: verdict.revision, until_ms };
        if catalog.check_hold(held)? {
            requests::record(&archive, vec![RecordBody::Held(held)]).await?;
        } else if verdict.rows.is_some() && catalog.required_hold(self.label)?.until_ms != until_ms {
            let cause = format!("the label {} already holds the rows of another time", self.label);
            return Err(Error::new(ErrorKind::Request, cause).advise("choose another label, or release that hold"));
        }

        hold_files::update(&archive).await?;

        let Verdict { timeline, revision, .. } = verdict;
        let mut text =
            format!("Revision {revision} of timeline {timeline} is held as {}. The revision {verdict}.\n", self.label);
        text.extend(until.map(|until| format!("The hold contains the source's metadata as of {until}.\n")));
        output.print(&json!({"event": "held", "label": self.label, "verdict": verdict}), &text);
        let is_complete = verdict.is_restorable() && !matches!(verdict.rows, Some(RowVerdict::Gap { .. }));
        Ok(if is_complete { DONE } else { FAILED })
    }
}

impl Release {
    pub(super) async fn run(self) -> Result<i32> {
        let (_, archive) = self.settings.archive()?;
        let catalog = archive.read_catalog().await?.catalog;

        let label = self.label;
        let Some(hold) = catalog.holds().find(|hold| hold.held.label == label) else {
            let list = command!("list").quote(self.settings.typed());
            return Err(
                invalid(format!("no hold has the label {label}")).advise(format!("run {list} to see the holds"))
            );
        };
        if hold.is_copied && catalog.replica().is_some() {
            let cause = format!("the hold {label} was copied to this replica from the original archive");
            return Err(invalid(cause).advise("release the hold in the original archive"));
        }
        requests::record(&archive, vec![RecordBody::Released(Released { label })]).await?;
        hold_files::update(&archive).await?;

        let Held { timeline, revision, .. } = hold.held;
        self.output.print(
            &json!({"event": "released", "label": label, "timeline": timeline, "revision": revision}),
            &format!(
                "The hold {label} is released. Retention may now delete revision {revision} of timeline {timeline}.\n"
            ),
        );
        Ok(DONE)
    }
}

/// The present is never the point that a label already holds.
fn refuse_taken(catalog: &Catalog, label: Label) -> Result<()> {
    let Ok(Held { timeline, revision, .. }) = catalog.required_hold(label) else { return Ok(()) };
    let cause = format!("the label {label} already holds revision {revision} of timeline {timeline}");
    Err(invalid(cause).advise("choose another label, or release that hold"))
}

/// Archives the present, or waits until the running backup has.
async fn catch_up(config: &Config, archive: &Archive) -> Result<()> {
    let catalog = archive.read_recent_catalog().await?.catalog;
    if catalog.replica().is_some() {
        return Ok(());
    }
    if is_backup_running(&catalog) {
        return await_present(config, archive).await;
    }
    let backup = BackupJob::open(config.clone(), Reporter::none()).await?;
    take_or_wait(&backup, &backup.archive.writer_options(), false, Box::pin(std::future::pending())).await.map(drop)
}

/// The holds for `list`, as JSON.
pub(super) fn machine(catalog: &Catalog) -> Value {
    let holds = with_verdicts(catalog);
    holds
        .map(|(hold, verdict)| json!({"label": hold.held.label, "since_ms": hold.since_ms, "verdict": verdict}))
        .collect()
}

/// The holds for `list`, as a paragraph; empty without any.
pub(super) fn text(catalog: &Catalog) -> String {
    let lines = with_verdicts(catalog).map(|(hold, verdict)| {
        let Held { label, timeline, revision, .. } = hold.held;
        format!("  {label}, since {}: revision {revision} of timeline {timeline} {verdict}\n", hold.since_ms)
    });
    let lines: String = lines.collect();
    if lines.is_empty() { lines } else { format!("\nHolds\n{lines}") }
}

fn with_verdicts(catalog: &Catalog) -> impl Iterator<Item = (&eyrie_catalog::holds::Hold, Verdict)> {
    catalog.holds().filter_map(|hold| {
        let line = catalog.timeline(hold.held.timeline)?;
        Some((hold, catalog.verdict(line, hold.held.revision)))
    })
}
