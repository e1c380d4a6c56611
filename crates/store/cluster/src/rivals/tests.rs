use super::Contact::{AtMemberAddress, Calls};
use super::*;

const OTHER: ClusterId = ClusterId(7);

/// A member with data and a leader.
struct Member {
    guard: RivalGuard,
    own: OwnStore,
}

impl Member {
    /// One of three members, which has run before.
    fn established() -> Self {
        let origin = Origin { created_ms: 1000, began_empty: true, ..Origin::default() };
        Self::start(origin, false, Arrival::Alone, 3)
    }

    /// A single member at its first start.
    fn new(began_empty: bool) -> Self {
        let replaces = if began_empty { Vec::new() } else { vec![MemberId(2)] };
        Self::start(Origin { created_ms: 2000, age: Duration::ZERO, began_empty, replaces }, true, Arrival::Alone, 1)
    }

    fn start(origin: Origin, is_first_start: bool, arrival: Arrival, size: u64) -> Self {
        let own = OwnStore {
            has_leader: true,
            is_empty: false,
            revision: Some(5),
            members: (1..=size).map(MemberId).collect(),
        };
        Self { guard: RivalGuard::new(origin, is_first_start, arrival, &own), own }
    }

    fn restart(self) -> Self {
        Self::start(self.guard.origin, false, self.guard.arrival, self.own.members.len() as u64)
    }

    fn check(&mut self, secs: u64, found: Option<(Contact, Credentials)>) -> Option<Reason> {
        let now = Duration::from_secs(secs);
        let store =
            found.map(|(contact, credentials)| OtherStore { url: "u".into(), cluster: OTHER, contact, credentials });
        let credentials = self.guard.observe(&self.own, now);
        self.guard.update(&self.own, &credentials, store.as_slice(), now);
        self.guard.block().map(|block| block.reason)
    }
}

fn running_for(secs: u64) -> Credentials {
    Credentials { quorum_age: Some(Duration::from_secs(secs)), created_ms: 1500, ..Credentials::default() }
}

fn successor() -> Credentials {
    Credentials { replaces: vec![MemberId(2), MemberId(9)], ..running_for(60) }
}

#[test]
fn a_member_with_data_stops_only_for_its_successor() {
    let without_proof = [
        running_for(1000),
        Credentials::of_etcd(true),
        Credentials { replaces: vec![MemberId(9)], ..successor() },
        Credentials { created_ms: 500, ..successor() },
        Credentials { quorum_age: None, ..successor() },
        Credentials { is_empty: true, ..successor() },
        Credentials { yields_to: Some(ClusterId(1)), ..successor() },
    ];
    for credentials in without_proof {
        for contact in [AtMemberAddress, Calls] {
            assert_eq!(Member::established().check(0, Some((contact, credentials.clone()))), None, "{credentials:?}");
        }
    }
    for secs in [0, 1000] {
        assert_eq!(Member::established().check(secs, Some((AtMemberAddress, successor()))), Some(Reason::Replaced));
    }
}

#[test]
fn a_store_that_is_restored_beside_a_running_one_yields_and_replaces_nothing() {
    let mut old = Member::established();
    let mut restored = Member::new(false);
    old.check(0, None);
    let new_successor = Credentials { new_for: Some(Duration::from_secs(1)), ..successor() };
    assert_eq!(old.check(5, Some((AtMemberAddress, new_successor))), None);

    assert_eq!(restored.check(1, Some((Calls, running_for(5)))), Some(Reason::Late));
    let mut restored = restored.restart();
    assert_eq!([29, 30].map(|secs| restored.check(secs, None)), [Some(Reason::Late), None]);
    assert_eq!(restored.check(600, Some((Calls, running_for(1)))), Some(Reason::Late));
    assert_eq!(restored.check(610, None), None);

    // from its first write on, it has data that the other store does not have
    restored.own.revision = Some(6);
    assert_eq!(restored.check(631, Some((Calls, running_for(1000)))), None);
    assert_eq!(restored.guard.observe(&restored.own, Duration::from_secs(631)).replaces, []);
}

#[test]
fn a_store_that_was_restored_while_this_one_had_its_quorum_never_replaces_it() {
    let mut old = Member::established();
    for secs in [0, 10] {
        old.check(secs, None);
    }
    let rehearsal = Credentials { age: Some(Duration::from_secs(15)), ..successor() };
    assert_eq!(old.check(20, Some((AtMemberAddress, rehearsal))), None);

    let mut rehearsal = Member::new(false).restart();
    assert_eq!(rehearsal.check(15, Some((Calls, running_for(20)))), None);
    assert_eq!(rehearsal.guard.arrival(), Arrival::Settled);
}

#[test]
fn a_new_store_with_data_does_not_yield_to_members_that_return_later() {
    for began_empty in [false, true] {
        assert_eq!(Member::new(began_empty).check(5, Some((Calls, running_for(4)))), None);
        assert_eq!(Member::new(began_empty).check(10, Some((Calls, running_for(1000)))), None);
    }
}

#[test]
fn a_member_that_has_founded_an_empty_store_by_mistake_never_serves_again() {
    // a client may write before the first call arrives
    for (is_empty, secs) in [(false, 1), (true, 1000)] {
        let mut member = Member::new(true);
        member.own.is_empty = is_empty;
        assert_eq!(member.check(secs, Some((Calls, running_for(5)))), Some(Reason::LateAndEmpty));

        let mut member = member.restart();
        assert!(member.guard.block().is_some());
        assert_eq!(member.check(100_000, None), Some(Reason::LateAndEmpty));
    }
}

#[test]
fn a_late_member_stays_blocked_while_the_other_store_calls_without_a_quorum() {
    let mut restored = Member::new(false);
    restored.check(1, Some((Calls, running_for(5))));
    assert_eq!(restored.check(100, Some((Calls, Credentials::default()))), Some(Reason::Late));
}

#[test]
fn a_rival_must_be_absent_for_a_tenth_of_the_block_within_limits() {
    for (blocked_secs, wait_secs) in [(0, 6), (1000, 100), (86_400, 600)] {
        let mut old = Member::established();
        for secs in [0, blocked_secs] {
            old.check(secs, Some((AtMemberAddress, successor())));
        }
        let end = blocked_secs + wait_secs;
        assert_eq!([end - 1, end].map(|secs| old.check(secs, None)), [Some(Reason::Replaced), None]);
    }
}
