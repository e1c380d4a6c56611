//! Another store that shares an address with the cluster.

use super::{Finding, Severity};
use crate::doctor::model::ObservedMember;

/// The finding, if this member has seen such a store.
pub(super) fn finding(member: &ObservedMember) -> Option<Finding> {
    let urls = member.metrics.as_ref().map(|metrics| metrics.other_stores.join(", ")).unwrap_or_default();
    let (kind, what) = if member.status.as_ref().ok()?.has_rival {
        let address = if urls.is_empty() { "an address shown in the member's log" } else { &urls };
        let what = format!("The member does not serve, because another store runs at {address}. No data was changed");
        ("rival-store", what)
    } else if urls.is_empty() {
        return None;
    } else {
        let what = format!("Another store at {urls} shares an address with this cluster, so clients may get its data");
        ("other-store", what)
    };

    let then = "Check which store has your data: etcdctl --endpoints=HOST:2379 get --prefix --keys-only \
                --consistency=s \"\". Stop the members of the wrong store, move their data directories away, \
                and add their machines as new members (docs/clusters.md, \"Two stores under one name\")";
    Some(Finding { severity: Severity::Critical, kind, about: member.endpoint.clone(), what, then: then.into() })
}
