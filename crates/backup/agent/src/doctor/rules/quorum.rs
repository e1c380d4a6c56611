//! Whether the cluster would survive the next failure of a member.

use eyrie_api::client::Address;

use super::commands::Commands;
use super::migration::COMPLETE_IT;
use super::{Finding, Severity};
use crate::doctor::model::{Listed, Observations, ObservedMember};

/// The finding, if exactly a majority of the voting members works. With fewer, `no-leader` reports the outage.
pub(super) fn finding(seen: &Observations, is_migrating: bool) -> Option<Finding> {
    let voters: Vec<&Listed> = seen.listed.iter().filter(|listed| !listed.learner).collect();
    let failed: Vec<&str> =
        voters.iter().filter(|voter| has_failed(seen, voter)).map(|voter| voter.name.as_str()).collect();
    let failures = failed.len().max(disconnected_voters(seen));
    let working = voters.len().saturating_sub(failures);
    if working != majority(voters.len()) {
        return None;
    }

    let commands = Commands(seen);
    let (severity, state, then) = match (voters.len(), failures) {
        (1, _) => (
            Severity::Note,
            "it has only one voting member".to_owned(),
            "To survive a failure, run three members on three machines (docs/clusters.md)".to_owned(),
        ),
        // The finding `learner` reports this, with the command that ends it.
        (all, 0) if all < seen.listed.len() => return None,
        (all, 0) => {
            (Severity::Warning, format!("it needs all of its {all} voting members"), "Add a third member".to_owned())
        }
        (all, _) => {
            let repair = if failed.len() == failures {
                format!("Start or repair {} first", failed.join(" and "))
            } else {
                format!(
                    "Find the members that are not connected: {}, and start or repair them first",
                    commands.check_all()
                )
            };
            let save = commands.save_snapshot(None);
            let then = if is_migrating {
                format!("{COMPLETE_IT}. If you have no snapshot, save one first: {save}")
            } else {
                format!(
                    "{repair}. Until then, do not restart, upgrade or defragment another member. Save a snapshot now: \
                     {save}"
                )
            };
            (
                Severity::Warning,
                format!("only {working} of its {all} voting members work, and it needs {working}"),
                then,
            )
        }
    };
    let what = format!("The next failure of a member would stop the cluster: {state}");
    Some(Finding { severity, kind: "no-redundancy", about: "cluster".into(), what, then })
}

/// The number of voting members that a cluster needs.
pub(super) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The entry of the member list for an endpoint.
pub(super) fn identify<'a>(seen: &'a Observations, member: &ObservedMember) -> Option<&'a Listed> {
    if let Ok(status) = &member.status {
        return Commands(seen).listed(status.member);
    }
    let endpoint = Address::new(member.endpoint.as_str());
    let is_same = |url: &String| {
        endpoint.host_port().is_ok_and(|own| Address::new(url.as_str()).host_port().is_ok_and(|other| other == own))
    };
    seen.listed.iter().find(|listed| listed.client_urls.iter().any(is_same))
}

/// Whether a member is known not to take part in writes. One that was not checked is not.
fn has_failed(seen: &Observations, voter: &Listed) -> bool {
    let is_voter = |member: &&ObservedMember| identify(seen, member).is_some_and(|one| one.member == voter.member);
    let mut checked = seen.members.iter().filter(is_voter).peekable();
    let fails = |member: &ObservedMember| match &member.status {
        Ok(status) => status.leader == 0 || member.write_trouble.is_some(),
        Err(_) => !member.refuses_login(),
    };
    let is_corrupt = seen.alarms.iter().any(|(member, kind)| *member == voter.member && kind == "CORRUPT");
    !voter.has_started || is_corrupt || (checked.peek().is_some() && checked.all(fails))
}

/// The least number of voters that the best connected member cannot reach. It includes members that were not checked.
/// A connected learner counts as a peer, so it can hide a failed voter unless all members are checked.
fn disconnected_voters(seen: &Observations) -> usize {
    let peers = seen.members.iter().filter_map(|member| member.metrics.as_ref().ok()?.get("etcd_network_active_peers"));
    let Some(connected) = peers.reduce(f64::max) else { return 0 };
    let voters = seen.listed.iter().filter(|listed| !listed.learner).count();
    voters.saturating_sub(1 + connected as usize)
}
