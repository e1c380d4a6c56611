//! `check`: the verdict of `status` without the standing risks and the test, as an exit code for monitoring.

use eyrie_agent::assessment::{Advisor, Examination, describe, limits_with_age};
use eyrie_archive::Archive;
use eyrie_archive::config::Config;
use eyrie_catalog::assessment::{Answer, Assessment, Finding, Judge, Limits, StoreFault, assess};
use eyrie_catalog::{Catalog, Period, Protection, UnixMillis};
use eyrie_object_storage::crypto::Identities;
use eyrie_restore::live::names::CollectionNames;
use serde_json::{Value, json};

use super::settings::Settings;
use super::status::may_be_monitor;
use super::{Exit, OrExit, Output, protection};
use crate::output::out;

#[derive(clap::Args)]
pub(super) struct Check {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    ages: AgeFlags,
    /// Read neither the configured store nor Milvus, for a monitor that cannot reach them. The agent's findings still count
    #[arg(long)]
    archive_only: bool,
    #[command(flatten)]
    output: Output,
}

/// The allowed loss.
#[derive(clap::Args)]
pub(super) struct AgeFlags {
    /// Fail if the newest restorable point in time is older than this period, such as 90s or 26h [default:
    /// agent.healthy-lag-secs]
    // The archive of an idle Milvus is up to 30 s old, so a limit below 35 s needs a lower `tail.idle-age-ms`.
    #[arg(long, value_name = "PERIOD")]
    max_age: Option<Period>,
    /// Also fail if a restore may lose inserts or deletes that are older than this period. On an idle Milvus,
    /// confirming that they are safe takes 80s
    // A useful limit is above 110 s without a row log, and above 40 s with one. A stopped Milvus exceeds any limit.
    #[arg(long, value_name = "PERIOD")]
    max_row_age: Option<Period>,
}

impl AgeFlags {
    /// The limits of the configuration, with these flags.
    pub(super) fn limits(&self, config: &Config) -> Limits {
        let configured = limits_with_age(config);
        let max_age_ms = self.max_age.map(Period::millis).or(configured.max_age_ms);
        Limits { max_age_ms, max_row_age: self.max_row_age, ..configured }
    }
}

impl Check {
    pub(super) async fn run(self) -> Exit {
        let (mut config, archive) = self.settings.archive().or_refuse(self.output)?;
        if self.archive_only {
            config.source.endpoints.clear();
        }
        let mut examination = Examination::of_archive(&archive).await.or_refuse(self.output)?;
        let now = UnixMillis::now();
        examination.complete(&config, &archive, may_be_monitor()).await;
        // the headline says that
        examination.evidence.findings.retain(|finding| *finding != Finding::Store(StoreFault::NotConfigured));
        let assessment = assess(&examination.evidence, &self.ages.limits(&config), now);

        let catalog = examination.catalog().expect("the archive was read");
        let advisor = self.settings.advisor(Some(catalog));
        let verdict = protection::read(&archive, catalog).await;
        let is_archive_only = self.archive_only || catalog.replica().is_some();

        let mut page = String::new();
        // the verdict is only that of the catalog
        if !assessment.findings.iter().any(protection::is_unrecorded_damage) {
            page += &protection::text(&verdict, catalog, now, advisor);
        }
        page.extend(explain_delay(&config, &assessment, now));
        page += &list_next_steps(&assessment, advisor);
        page = format!("{}\n{page}", write_headline(&assessment, is_archive_only));

        let names = read_names(&config, catalog, &page).await.unwrap_or_default();
        match self.output {
            Output::Json => {
                let mut value = to_json(&assessment, &verdict, now);
                if is_archive_only {
                    value["archive_only"] = true.into();
                }
                let judge = if config.source.endpoints.is_empty() { Judge::Backup } else { Judge::Check };
                protection::add_assessment(&mut value, &assessment, judge, advisor);
                names.fill_in_json(&mut value);
                out(&format!("{value}\n"));
            }
            Output::Text => out(&fill_in_names(&page, &verdict, &names)),
        }

        Ok(assessment.answer_for(Judge::Check).exit_code())
    }
}

fn write_headline(assessment: &Assessment, is_archive_only: bool) -> String {
    let problems = list_problems(assessment).join("; ");
    match assessment.answer_for(Judge::Check) {
        Answer::Yes if is_archive_only => "OK for the archive only: the metadata store was not read".to_owned(),
        Answer::Yes => "OK".to_owned(),
        Answer::Unknown => format!("UNKNOWN: {problems}"),
        Answer::No if assessment.findings_for(Judge::Check).all(Finding::is_waiting) => format!("WAITING: {problems}"),
        Answer::No => format!("FAILED: {problems}"),
    }
}

fn list_problems(assessment: &Assessment) -> Vec<String> {
    assessment.findings_for(Judge::Check).map(describe).collect()
}

/// The steps that the verdict does not have, and the findings on which the exit code does not depend.
fn list_next_steps(assessment: &Assessment, advisor: Advisor<'_>) -> String {
    let mut lines: Vec<String> = Vec::new();
    for finding in assessment.findings.iter().filter(|finding| !protection::is_in_text(finding)) {
        let next = advisor.advise(finding);
        let line = if finding.concerns(Judge::Check) {
            format!("Next: {next}.\n")
        } else {
            format!("Warning: {}.\n  Next: {next}.\n", describe(finding))
        };
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines.concat()
}

fn to_json(assessment: &Assessment, verdict: &Protection, now: UnixMillis) -> Value {
    let mut value = protection::machine(verdict, now);
    value["ok"] = (assessment.answer_for(Judge::Check) == Answer::Yes).into();
    value["problems"] = json!(list_problems(assessment));
    let is_store_unread = |finding: &Finding| matches!(finding, Finding::Store(StoreFault::Unreadable(_)));
    value["archive_only"] = assessment.findings.iter().any(is_store_unread).into();
    value
}

/// A line on the agent's progress, if a long copy is why the archive is not current.
fn explain_delay(config: &Config, assessment: &Assessment, now: UnixMillis) -> Option<String> {
    assessment.findings.iter().find(|finding| matches!(finding, Finding::NeverBackedUp | Finding::Behind { .. }))?;
    eyrie_agent::describe_backlog(config, now).map(|sentence| format!("{sentence}\n"))
}

/// Keeps the note on encrypted names only if an ID remains.
fn fill_in_names(page: &str, verdict: &Protection, names: &CollectionNames) -> String {
    let page = names.fill_in(page);
    let has_ids = verdict.unflushed.iter().any(|one| one.collection.name.is_none() && !names.has(one.collection.id));
    if has_ids { page } else { page.replace(protection::ENCRYPTED_NAMES, "") }
}

/// The names for the IDs in a text. They are as secret as the archive, so only a user who can read the agent's key gets them.
async fn read_names(config: &Config, catalog: &Catalog, text: &str) -> Option<CollectionNames> {
    let key = config.console.identity.as_ref().or(config.agent.drill_identity.as_ref());
    let key = key?;
    if !CollectionNames::are_wanted_in(text) {
        return None;
    }
    let archive = Archive::open(config, &Identities::load([key]).ok()?).ok()?;
    Some(CollectionNames::read(config, &archive, catalog).await)
}
