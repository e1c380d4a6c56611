//! `acknowledge`: confirms that the source is meant to be without what it has lost.

use eyrie_agent::alarms::{Problem, WrongRows};
use eyrie_archive::record::{Acknowledged, CheckState};
use eyrie_archive::{Protection, RecordBody};
use eyrie_capture::maintenance::requests;
use eyrie_repository::Result;
use serde_json::json;

use super::settings::Settings;
use super::{DONE, Output, ended};
use crate::output::out;
use crate::progress;

#[derive(clap::Args)]
pub(super) struct Acknowledge {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    output: Output,
}

impl Acknowledge {
    pub(super) async fn run(self) -> i32 {
        match (self.record().await, self.output) {
            (Ok(Protection { loss, unnamed, segment_faults, mut write_checks, .. }), Output::Json) => {
                write_checks.retain(|check| check.state != CheckState::Waiting);
                let mut event = json!({"event": "acknowledged", "loss": loss, "unnamed": unnamed});
                event["segment_faults"] = json!(segment_faults);
                event["write_checks"] = json!(write_checks);
                progress::json(&event);
            }
            (Ok(protection), Output::Text) => out(&describe(protection)),
            (Err(error), _) => return ended(self.output, &error),
        }
        DONE
    }

    /// Returns the state that it has acknowledged.
    async fn record(&self) -> Result<Protection> {
        let (_, archive) = self.settings.archive()?;
        let protection = archive.read_catalog().await?.catalog.protection();
        if let Some(newest) = &protection.newest
            && (protection.loss.is_some() || !protection.unnamed.is_empty() || !list_wrong_rows(&protection).is_empty())
        {
            let seen = Acknowledged { timeline: newest.timeline, revision: newest.revision };
            requests::record(&archive, vec![RecordBody::Acknowledged(seen)]).await?;
        }
        Ok(protection)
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
        "Acknowledged: {}.\nThe alarm ends, and retention treats the earlier points in time like all others. A further \
         loss raises it again.\n",
        losses.join("; ")
    )
}
