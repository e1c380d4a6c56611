//! `status`: are we safe?

use std::io::IsTerminal;

use eyrie_agent::assessment::{Examination, Situation, Summary};
use eyrie_archive::wording::duration;
use eyrie_catalog::assessment::{Judge, assess};
use eyrie_catalog::audit::{Audit, DrillResult, PossibleLoss};
use eyrie_catalog::{Period, UnixMillis};
use eyrie_text::plural;
use serde_json::json;

use super::check::AgeFlags;
use super::settings::Settings;
use super::{Exit, OrExit, Output, protection};

#[derive(clap::Args)]
#[command(after_help = "Exit code: 0 all answers are yes, 1 an answer is no, 2 an answer is not known.")]
pub(super) struct Status {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    ages: AgeFlags,
    /// For an audit: also list each drill of this period, such as 90d, and the most that a restore would have lost
    #[arg(long, value_name = "PERIOD")]
    since: Option<Period>,
    #[command(flatten)]
    output: Output,
    /// For `init`, which is no monitor
    #[arg(long, hide = true)]
    for_init: bool,
}

impl Status {
    pub(super) async fn run(self) -> Exit {
        let (config, archive) = self.settings.archive().or_refuse(self.output)?;
        let examined = Examination::of_archive(&archive).await;
        let mut examination = examined.unwrap_or_else(|error| Examination::of_failure(&error));
        let now = UnixMillis::now();
        examination.complete(&config, &archive, !self.for_init && may_be_monitor()).await;
        let assessment = assess(&examination.evidence, &self.ages.limits(&config), now);

        let catalog = examination.catalog();
        let verdict = match catalog {
            Some(catalog) => Some(protection::read(&archive, catalog).await),
            None => None,
        };
        let summary = Summary::of(&Situation {
            now,
            config: &config,
            catalog,
            protection: verdict.as_ref(),
            assessment: &assessment,
            replicas: examination.replicas.clone(),
            agent: examination.agent_state(),
            obstacles: examination.obstacles.clone(),
            releases: examination.releases.clone(),
            advisor: self.settings.advisor(catalog),
        });

        let mut value = json!(summary);
        let mut page = summary.to_string();
        if let (Some(period), Some(catalog)) = (self.since, catalog) {
            let since_ms = UnixMillis(now.0.saturating_sub_unsigned(period.millis()));
            let audit = catalog.audit().since(since_ms);
            // a backup that is down records nothing
            let present_ms = summary.rows_rpo_ms.or(summary.metadata_rpo_ms);
            let present = present_ms.map(|ms| PossibleLoss { at_ms: now, secs: ms.div_ceil(1000) });
            let worst = audit.losses.iter().copied().chain(present).max_by_key(|loss| loss.secs);
            let known_since_ms = audit.began_ms.unwrap_or(now);

            page += &describe_audit(&audit, worst, [since_ms, known_since_ms]);
            value["audit"] = json!({
                "since_ms": since_ms, "losses_known_since_ms": known_since_ms, "worst_loss": worst,
                "losses": audit.losses, "drills": audit.drills,
            });
        }
        self.output.print(&value, &page);
        Ok(assessment.answer_for(Judge::Status).exit_code())
    }
}

/// Whether a script may have run this command. The agent takes regular runs for a monitor.
pub(super) fn may_be_monitor() -> bool {
    !std::io::stdin().is_terminal()
}

fn describe_audit(audit: &Audit, worst: Option<PossibleLoss>, [since_ms, known_since_ms]: [UnixMillis; 2]) -> String {
    let mut page = format!("\nSince {}:\n", since_ms.to_readable());
    page += &match worst {
        Some(PossibleLoss { at_ms, secs }) => {
            format!(
                "  At worst, a restore would have lost {} of writes ({}).\n",
                duration(secs * 1000),
                at_ms.to_readable()
            )
        }
        None => "  What a restore would have lost is not known.\n".into(),
    };
    if known_since_ms > since_ms {
        page += &format!("  The archive has such figures only since {}.\n", known_since_ms.to_readable());
    }

    page += &format!(
        "  {}{}\n",
        plural(audit.drills.len() as u64, "drill"),
        if audit.drills.is_empty() { "." } else { ":" }
    );
    for drill in &audit.drills {
        let result = match drill.result {
            DrillResult::Succeeded => "succeeded",
            DrillResult::Unknown => "restored the files; the rows stayed UNKNOWN",
            DrillResult::Failed => "FAILED",
        };
        let time =
            drill.restore_ms.map(|ms| format!("; a restore would take about {}", duration(ms))).unwrap_or_default();
        page += &format!("    {}  revision {}  {result}{time}\n", drill.at_ms.to_readable(), drill.revision);
    }
    page
}
