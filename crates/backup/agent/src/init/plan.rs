//! Decides whether the agent is installed and started.

use eyrie_deployment::Result;
use eyrie_deployment::init::AgentState;

use super::{Findings, invalid};

/// The installed agent, and what the user has asked for.
#[derive(Debug)]
pub struct Situation {
    pub state: AgentState,
    /// The agent's configuration exists, and is not to be replaced.
    pub keeps_files: bool,
    /// The existing configuration names the requested archive.
    pub is_same_archive: bool,
    /// The user says that the archive belongs to this Milvus.
    pub is_confirmed: bool,
}

/// What `init` does with the agent.
#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    pub installs: bool,
    pub starts: bool,
    /// The archive has what Milvus has lost, so the agent stays stopped.
    pub awaits_recovery: bool,
}

/// An agent that starts on the backups of another Milvus would let them expire, so that takes a confirmation.
///
/// # Errors
/// The archive has another writer, or backups that the user has not confirmed.
pub fn decide(situation: &Situation, findings: &Findings) -> Result<Plan> {
    let is_active = !matches!(situation.state, AgentState::Absent | AgentState::Stopped);
    let installs = situation.state == AgentState::Absent || !situation.keeps_files;
    // its cause may be gone, since the checks have passed
    let was_failing = matches!(situation.state, AgentState::Failing(_)) || findings.is_created;
    let plan = Plan { installs, starts: installs || !is_active || was_failing, awaits_recovery: false };
    if is_active && situation.is_same_archive {
        return Ok(plan);
    }

    if findings.has_backups && findings.collections == 0 && !is_active && !situation.is_confirmed {
        return Ok(Plan { starts: false, awaits_recovery: true, ..plan });
    }
    if findings.is_being_written {
        return Err(invalid(
            format!("another backup has written to {} within the last minute", findings.archive),
            "pass another --archive. If the other backup belongs to this Milvus, stop that backup, wait a minute, and \
             add --continue-archive",
        ));
    }
    if findings.collections > 0 && !findings.archived_ids.is_empty() && !findings.has_archived_collection {
        return Err(invalid(
            format!("{} has the backups of another Milvus: this one has none of their collections", findings.archive),
            "pass another --archive, so that those backups do not expire",
        ));
    }
    if findings.has_backups && !situation.is_confirmed {
        return Err(invalid(
            format!("{} already has backups, and no agent of this Milvus is writing to it", findings.archive),
            "if the backups belong to this Milvus, and no recovery is in progress, add --continue-archive. Otherwise \
             pass another --archive",
        ));
    }
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    fn situation(state: AgentState) -> Situation {
        let is_installed = state != AgentState::Absent;
        Situation { state, keeps_files: is_installed, is_same_archive: is_installed, is_confirmed: false }
    }

    fn backups(collections: u64, is_being_written: bool) -> Findings {
        Findings { has_backups: true, collections, is_being_written, ..Findings::default() }
    }

    #[test]
    fn no_confirmation_continues_the_archive_of_another_milvus() {
        let confirmed = Situation { is_confirmed: true, ..situation(AgentState::Absent) };
        for has_archived_collection in [false, true] {
            let findings = Findings { archived_ids: vec![7], has_archived_collection, ..backups(1, false) };
            assert_eq!(decide(&confirmed, &findings).is_ok(), has_archived_collection);
        }
    }

    #[test]
    fn a_running_agent_is_left_alone() {
        for collections in [0, 1] {
            let plan = decide(&situation(AgentState::Running), &backups(collections, true)).unwrap();
            assert_eq!(plan, Plan { installs: false, starts: false, awaits_recovery: false });
        }
    }

    #[test]
    fn an_empty_milvus_beside_backups_gets_a_stopped_agent() {
        let plan = decide(&situation(AgentState::Absent), &backups(0, true)).unwrap();
        assert_eq!(plan, Plan { installs: true, starts: false, awaits_recovery: true });
    }

    #[test]
    fn existing_backups_are_continued_only_on_request_and_never_beside_their_writer() {
        let moved = Situation { keeps_files: false, is_same_archive: false, ..situation(AgentState::Running) };
        for mut situation in [situation(AgentState::Absent), situation(AgentState::Stopped), moved] {
            assert!(decide(&situation, &backups(1, false)).unwrap_err().to_string().contains("--continue-archive"));
            situation.is_confirmed = true;
            assert!(decide(&situation, &backups(1, false)).is_ok());
            assert_says!(decide(&situation, &backups(1, true)).unwrap_err(), "archive_has_a_writer");
        }
    }
}
