//! `acknowledge`: accepts the findings that no repair can close, or a standing risk.

use eyrie_agent::assessment::describe;
use eyrie_archive::Result;
use eyrie_capture::maintenance::requests;
use eyrie_catalog::assessment::{Evidence, Finding, Limits, assess};
use eyrie_catalog::record::{Acknowledged, CheckState};
use eyrie_catalog::{RecordBody, UnixMillis};
use serde_json::json;

use super::settings::Settings;
use super::{DONE, Output};

#[derive(clap::Args)]
pub(super) struct Acknowledge {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Accept only that the archive would be lost together with Milvus's disk or server
    #[arg(long)]
    shared_place: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Acknowledge {
    pub(super) async fn run(self) -> Result<i32> {
        let (_, archive) = self.settings.archive()?;
        if self.shared_place {
            requests::record(&archive, vec![RecordBody::Acknowledged(Acknowledged::SHARED_PLACE)]).await?;
            let text = "Acknowledged: the archive may be lost together with Milvus. This warning is no longer shown.\n";
            self.output.print(&json!({"event": "acknowledged", "shared_place": true}), text);
            return Ok(DONE);
        }

        let reading = archive.read_catalog().await?;
        let mut findings = assess(&Evidence::of(&reading), &Limits::default(), UnixMillis::now()).findings;
        findings.retain(Finding::can_be_acknowledged);
        let protection = reading.catalog.protection();
        if let Some(newest) = &protection.newest
            && !findings.is_empty()
        {
            let seen =
                Acknowledged { timeline: newest.timeline, revision: newest.revision, accepts_shared_place: false };
            requests::record(&archive, vec![RecordBody::Acknowledged(seen)]).await?;
        }

        let checks: Vec<_> =
            protection.write_checks.iter().filter(|check| check.state != CheckState::Waiting).collect();
        let codes: Vec<&str> = findings.iter().map(Finding::code).collect();
        let event = json!({
            "event": "acknowledged", "loss": protection.loss, "unnamed": protection.unnamed,
            "segment_faults": protection.segment_faults, "write_checks": checks, "findings": codes,
        });
        self.output.print(&event, &describe_all(&findings));
        Ok(DONE)
    }
}

fn describe_all(findings: &[Finding]) -> String {
    if findings.is_empty() {
        return "The source has lost nothing that needs to be acknowledged.\n".into();
    }
    let sentences = findings.iter().map(|finding| match finding {
        Finding::SourceLost { loss, .. } => loss.to_string(),
        _ => describe(finding),
    });
    format!(
        "Acknowledged: {}.\nThe alarm is cleared, and the points in time before the loss can now expire as usual. A \
         new loss raises the alarm again.\n",
        sentences.collect::<Vec<_>>().join("; ")
    )
}
