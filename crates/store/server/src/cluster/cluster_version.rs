//! The cluster version: the lowest minor release that a member reports. The leader sets it.
//!
//! Members of earlier releases of Eyrie report 3.5 and set that version when they start. It is only information for
//! clients: everything that members write to the log or send to each other can be read by all of them.

use eyrie_disk::storage_version::{SUPPORTED, StorageVersion};
use eyrie_state::Command;

use crate::errors::ServeError;
use crate::log_info;
use crate::store::Store;

impl Store {
    /// Sets the cluster version, if this member leads and the version is unknown or has to change.
    ///
    /// # Errors
    /// The command was not applied; try again later.
    pub(crate) async fn update_cluster_version(&self) -> Result<(), ServeError> {
        let (from, to) = match self.next_cluster_version() {
            Some(change) => change,
            None => return Ok(()),
        };
        let term = self.own_term().ok_or(ServeError::NoLeader)?;
        self.propose_in_term(term, &Command::ClusterVersion(to.stored())).await?;
        let from = from.map_or("unknown".into(), |from| from.to_string());
        let to = to.to_string();
        log_info!("updated cluster version", "from" = &from, "to" = &to);
        Ok(())
    }

    fn next_cluster_version(&self) -> Option<(Option<StorageVersion>, StorageVersion)> {
        if !self.raft_status().is_leader {
            return None;
        }
        let own = self.identity().member;
        let peers = &self.shared().peers;
        self.read(|state| {
            let reported = state.members().map(|member| {
                if member.id == own {
                    Some(self.release().minor())
                } else {
                    peers.link(member.id.0)?.reported_release()
                }
            });
            let current = state.cluster_version().and_then(|version| version.parse().ok());
            let next = next(current, state.downgrade_target().is_some(), reported)?;
            Some((current, next))
        })
    }
}

/// The version to set now, given what each member reports, if that is known. `None`: no change.
///
/// During a downgrade, the version stays as it is until all members report it.
fn next(
    current: Option<StorageVersion>,
    is_downgrade: bool,
    reported: impl Iterator<Item = Option<StorageVersion>>,
) -> Option<StorageVersion> {
    let reported: Option<Vec<StorageVersion>> = reported.collect();
    let range = reported.as_ref().and_then(|all| Some((*all.iter().min()?, *all.iter().max()?)));
    match (current, range) {
        (None, Some((lowest, _))) => Some(lowest),
        (None, None) => Some(SUPPORTED[0]),
        (Some(current), Some((lowest, highest))) if is_downgrade => (highest <= current).then_some(lowest),
        (Some(current), Some((lowest, _))) => (lowest != current).then_some(lowest),
        (Some(_), None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decided(current: &str, is_downgrade: bool, reported: &[&str]) -> Option<String> {
        let known = |text: &str| text.parse::<StorageVersion>().ok();
        next(known(current), is_downgrade, reported.iter().map(|text| known(text))).map(|version| version.to_string())
    }

    #[test]
    fn the_version_is_the_lowest_once_all_members_are_known() {
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(decided("?", false, &["3.7"]), some("3.7"));
        assert_eq!(decided("?", false, &["3.7", "?"]), some("3.5"), "all releases support it");
        assert_eq!(decided("3.5", false, &["3.7", "?"]), None);
        assert_eq!(decided("3.5", false, &["3.7", "3.5", "3.7"]), None, "during a rolling upgrade");
        assert_eq!(decided("3.5", false, &["3.7", "3.7", "3.7"]), some("3.7"));
        assert_eq!(decided("3.7", false, &["3.7", "3.5", "3.7"]), some("3.5"), "a member went back");
    }

    #[test]
    fn a_downgrade_ends_when_no_member_reports_a_later_release() {
        assert_eq!(decided("3.6", true, &["3.7", "3.7"]), None);
        assert_eq!(decided("3.6", true, &["3.6", "3.7"]), None);
        assert_eq!(decided("3.6", true, &["3.6", "?"]), None);
        assert_eq!(decided("3.6", true, &["3.6", "3.6"]), Some("3.6".into()));
    }
}
