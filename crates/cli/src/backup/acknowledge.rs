//! `acknowledge`: accepts the findings that no repair can close, or a standing risk.

use std::collections::BTreeSet;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use eyrie_agent::assessment::{AgentTrace, describe, describe_risk};
use eyrie_archive::{Archive, Result};
use eyrie_capture::maintenance::requests;
use eyrie_catalog::assessment::{Evidence, Finding, Limits, Risk, assess};
use eyrie_catalog::record::{Accepted, Acknowledged, CheckState};
use eyrie_catalog::{RecordBody, UnixMillis};
use serde_json::json;

use super::settings::Settings;
use super::{DONE, Output};

#[derive(clap::Args)]
pub(super) struct Acknowledge {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Accept only these standing risks, separated by commas. `status` names those that apply
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(Risk::names()).try_map(|name| name.parse::<Risk>().or(Err("no such risk"))))]
    risk: Vec<Risk>,
    /// The same as --risk shared-place
    #[arg(long)]
    shared_place: bool,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Acknowledge {
    pub(super) async fn run(self) -> Result<i32> {
        let (_, archive) = self.settings.archive()?;
        let risks: BTreeSet<Risk> =
            self.risk.iter().copied().chain(self.shared_place.then_some(Risk::SharedPlace)).collect();
        if !risks.is_empty() {
            return self.accept(&archive, risks).await;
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

        // nothing else would close the findings of an agent that `take` has replaced
        if reading.catalog.agent_report().is_some_and(|report| report.is_succeeded)
            && let left @ [_, ..] = &AgentTrace::of(&reading.catalog).list_stored(false)[..]
        {
            requests::record(
                &archive,
                vec![RecordBody::Accepted(Accepted { ends_report: true, ..Accepted::default() })],
            )
            .await?;
            findings.extend_from_slice(left);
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

    async fn accept(&self, archive: &Archive, risks: BTreeSet<Risk>) -> Result<i32> {
        let event =
            json!({"event": "acknowledged", "risks": risks, "shared_place": risks.contains(&Risk::SharedPlace)});
        let lines: String =
            risks.iter().map(|risk| format!("  {}: {}\n", risk.name(), describe_risk(*risk, ""))).collect();
        requests::record(archive, vec![RecordBody::Accepted(Accepted { risks, ends_report: false })]).await?;
        self.output.print(&event, &format!("You have accepted these risks. They no longer fail the verdict:\n{lines}"));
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
