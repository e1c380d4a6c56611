//! Whether the configured backup can be restored.

use crate::assessment::{Advisor, AgentState, Examination, assess_without_age, describe};
use eyrie_archive::config::Config;
use eyrie_archive::{Archive, ErrorKind};
use eyrie_catalog::assessment::{Answer, Judge};
use eyrie_object_storage::crypto::Identities;

use super::rules::{Finding, Severity};

/// The findings about the newest point in time. There are none before the first backup, when `doctor` checks its settings.
pub(super) async fn examine(config: &Config) -> Vec<Finding> {
    let examined = async { Examination::of_archive(&Archive::open(config, &Identities::default())?).await };
    let examination = match examined.await {
        Err(error) if error.kind == ErrorKind::NoArchive => return Vec::new(),
        examined => examined.unwrap_or_else(|error| Examination::of_failure(&error)),
    };
    let advisor = Advisor {
        flags: &config.caller.flags,
        has_source: true,
        is_backup_running: examination.agent_state() == AgentState::Running,
        is_replica: examination.catalog().is_some_and(|catalog| catalog.replica().is_some()),
    };

    let assessment = assess_without_age(config, &examination.evidence);
    let findings = assessment.findings_for(Judge::Backup).map(|finding| Finding {
        severity: if finding.main_effect().1 == Answer::No { Severity::Critical } else { Severity::Warning },
        kind: "backup",
        about: "backup".into(),
        what: describe(finding),
        then: advisor.advise(finding),
    });
    findings.collect()
}
