//! A migration in place that is not complete: some members of one cluster run Eyrie, and others etcd.

use super::quorum::identify;
use super::{Finding, Severity};
use crate::doctor::model::{Observations, ObservedMember};

/// The advice of the findings that such a migration causes.
pub(super) const COMPLETE_IT: &str = "Complete the migration: adopt the members that still run etcd";

/// The finding, if the members' metrics show both programs.
pub(super) fn finding(seen: &Observations) -> Option<Finding> {
    let eyrie = members_with(seen, "eyrie_build_info");
    let etcd = members_with(seen, "etcd_server_go_version");
    let serves =
        |side: &[&ObservedMember]| side.iter().any(|one| one.status.as_ref().is_ok_and(|status| status.leader != 0));
    let sees_other_store = seen.members.iter().any(|member| super::other_store::finding(member).is_some());
    // Two separate stores must not be taken for one cluster.
    if eyrie.is_empty() || etcd.is_empty() || sees_other_store || (serves(&eyrie) && serves(&etcd)) {
        return None;
    }

    let (severity, state) = if serves(&eyrie) {
        (Severity::Warning, "Only the Eyrie members accept writes")
    } else if serves(&etcd) {
        (Severity::Warning, "Only the etcd members accept writes")
    } else {
        (Severity::Critical, "No checked member accepts writes")
    };
    let adopted = names(seen, &eyrie);
    let remaining = names(seen, &etcd);
    let what = format!("A migration is not complete: Eyrie runs on {adopted}, and etcd on {remaining}. {state}");
    let mut then = format!(
        "Adopt {remaining} now, without waiting for a member to become ready: stop etcd, and start Eyrie with the same \
         flags and --adopt-data (docs/migrate.md, \"In place\"). Writes pause while neither program has a majority"
    );
    if eyrie.len() + etcd.len() < seen.listed.len() {
        then += ". The program of the other members is not known: all of them must run Eyrie too";
    }
    Some(Finding { severity, kind: "migration", about: "cluster".into(), what, then })
}

/// The responding members of the member list that have this metric.
fn members_with<'a>(seen: &'a Observations, metric: &str) -> Vec<&'a ObservedMember> {
    let listed = seen.members.iter().filter(|member| member.status.is_ok() && identify(seen, member).is_some());
    listed.filter(|member| member.has_metric(metric)).collect()
}

/// The members' names. The endpoint stands for a member that the list shows without a name.
fn names(seen: &Observations, members: &[&ObservedMember]) -> String {
    let name = |member: &&ObservedMember| match identify(seen, member) {
        Some(listed) if listed.name != format!("{:x}", listed.member) => listed.name.clone(),
        _ => member.endpoint.clone(),
    };
    members.iter().map(name).collect::<Vec<_>>().join(" and ")
}
