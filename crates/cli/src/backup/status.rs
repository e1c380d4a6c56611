//! `status`: are we safe?

use eyrie_agent::assessment::{Examination, MilvusReleases, SharedPlace, Situation, Summary, find_silent_milvus};
use eyrie_catalog::UnixMillis;
use eyrie_catalog::assessment::{Finding, Judge, StoreFault, assess};
use serde_json::json;

use super::check::AgeFlags;
use super::settings::Settings;
use super::{Exit, OrExit, Output, protection};

#[derive(clap::Args)]
#[command(after_help = "Exit code: 0 all three answers are yes, 1 an answer is no, 2 an answer is not known.")]
pub(super) struct Status {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    ages: AgeFlags,
    #[command(flatten)]
    output: Output,
}

impl Status {
    pub(super) async fn run(self) -> Exit {
        let (config, archive) = self.settings.archive().or_refuse(self.output)?;
        let examined = Examination::of_archive(&archive).await;
        let mut examination = examined.unwrap_or_else(|error| Examination::of_failure(&error));
        let now = UnixMillis::now();

        examination.add_store(&config, &archive).await;
        examination.add_lock(&config, &archive).await;
        examination.add_replicas(&config).await;
        let mut obstacles = Vec::new();
        if config.source.endpoints.is_empty() {
            examination.evidence.findings.push(Finding::Store(StoreFault::NotConfigured));
        } else {
            obstacles = examination.add_obstacles(&config).await;
            examination.add_agent(&config).await;
        }
        let assessment = assess(&examination.evidence, &self.ages.limits(&config), now);
        let assessment = assessment.with(find_silent_milvus(&config).await);

        let catalog = examination.catalog();
        let verdict = match catalog {
            Some(catalog) => Some(protection::read(&archive, catalog).await),
            None => None,
        };
        let is_store_read = !assessment.findings.iter().any(|finding| matches!(finding, Finding::Store(_)));
        let releases = match catalog.filter(|_| is_store_read) {
            Some(catalog) => MilvusReleases::read(&config, catalog).await,
            None => MilvusReleases::default(),
        };
        let summary = Summary::of(&Situation {
            now,
            config: &config,
            catalog,
            protection: verdict.as_ref(),
            assessment: &assessment,
            replicas: examination.replicas.clone(),
            agent: examination.agent_state(),
            agent_warnings: examination.agent_warnings.clone(),
            obstacles,
            shared_place: SharedPlace::of_all_copies(&config),
            releases,
            advisor: self.settings.advisor(catalog),
        });
        self.output.print(&json!(summary), &summary.to_string());
        Ok(assessment.answer_for(Judge::Status).exit_code())
    }
}
