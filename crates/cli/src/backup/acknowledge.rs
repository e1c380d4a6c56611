//! `acknowledge`: confirms that the source is meant to be without what it has lost.

use eyrie_agent::alarms::{Problem, WrongRows};
use eyrie_archive::record::{Acknowledged, CheckState};
use eyrie_archive::{Protection, RecordBody};
use eyrie_capture::maintenance::requests;
use eyrie_repository::Result;
use serde_json::json;

use super::settings::Settings;
use super::{DONE, Output};

#[derive(clap::Args)]
pub(super) struct Acknowledge {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Acknowledge {
    pub(super) async fn run(self) -> Result<i32> {
        let (_, archive) = self.settings.archive()?;
        let protection = archive.read_catalog().await?.catalog.protection();
        if let Some(newest) = &protection.newest
            && (protection.loss.is_some() || !protection.unnamed.is_empty() || !list_wrong_rows(&protection).is_empty())
        {
            let seen = Acknowledged { timeline: newest.timeline, revision: newest.revision };
            requests::record(&archive, vec![RecordBody::Acknowledged(seen)]).await?;
        }

        let checks: Vec<_> =
            protection.write_checks.iter().filter(|check| check.state != CheckState::Waiting).collect();
        let event = json!({
            "event": "acknowledged", "loss": protection.loss, "unnamed": protection.unnamed,
            "segment_faults": protection.segment_faults, "write_checks": checks,
        });
        self.output.print(&event, &describe(protection));
        Ok(DONE)
    }
}

/// A check that still waits for Milvus cannot be acknowledged.
fn list_wrong_rows(protection: &Protection) -> Vec<String> {
    WrongRows::list(protection).iter().filter(|wrong| !wrong.is_waiting()).map(ToString::to_string).collect()
}

fn describe(protection: Protection) -> String {
    let wrong = list_wrong_rows(&protection);
    let Protection { loss, unnamed, .. } = protection;
    let unnamed = (!unnamed.is_empty()).then(|| Problem::Unnamed(unnamed).to_string());
    let losses: Vec<String> = loss.iter().map(ToString::to_string).chain(unnamed).chain(wrong).collect();
    if losses.is_empty() {
        return "The source has lost nothing that needs to be acknowledged.\n".into();
    }
    format!(
        "Acknowledged: {}.\nThe alarm is cleared, and the points in time before the loss can now expire as usual. A \
         new loss raises the alarm again.\n",
        losses.join("; ")
    )
}
