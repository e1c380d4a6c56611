//! The findings of `status`.

use eyrie_archive::config::Config;
use eyrie_archive::{Archive, ErrorKind};
use eyrie_catalog::UnixMillis;
use eyrie_catalog::assessment::{AlarmKind, Answer, Level, assess};
use eyrie_object_storage::crypto::Identities;

use super::rules::{Finding, Severity};
use crate::assessment::{Advisor, AgentState, Examination, ShownFinding, limits_with_age};

/// There are none before the first backup, when `doctor` checks its settings. `doctor` has just examined the store itself.
pub(super) async fn examine(config: &Config) -> Vec<Finding> {
    let examined = async {
        let archive = Archive::open(config, &Identities::default())?;
        let mut examination = Examination::of_archive(&archive).await?;
        examination.complete(config, &archive, false).await;
        Ok::<_, eyrie_archive::Error>(examination)
    };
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

    let assessment = assess(&examination.evidence, &limits_with_age(config), UnixMillis::now());
    let mut findings = ShownFinding::list(&assessment, advisor);
    findings.retain(|finding| !matches!(finding.kind, AlarmKind::SourceUnreachable | AlarmKind::ClusterCritical));
    let show = |finding: ShownFinding| Finding {
        severity: match (finding.level, finding.answer) {
            (Level::Critical, Answer::No) => Severity::Critical,
            _ => Severity::Warning,
        },
        kind: "backup",
        about: "backup".into(),
        what: finding.sentence,
        then: finding.next,
    };
    findings.into_iter().map(show).collect()
}
