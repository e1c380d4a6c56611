//! When another store keeps a member from serving: clients of one name would get either data by chance.
//!
//! Of two stores, the one that starts later holds back, for as long as the other one has a quorum. That outlasts a restart of both.

use std::collections::BTreeSet;
use std::time::Duration;

use eyrie_state::ClusterId;

/// How long after its start a single member heeds callers. Members call their peers twice a second.
const CALLERS_COUNT_FOR: Duration = Duration::from_secs(10);
/// How long a rival must be absent at least: longer than its restart and an election.
const RELEASE_AFTER_MIN: Duration = Duration::from_secs(6);
/// How long it must be absent at most: longer than a reboot of its machine.
const RELEASE_AFTER_MAX: Duration = Duration::from_secs(600);
/// Between the two, it must be absent for this fraction of the time for which it has been a rival.
const RELEASE_DIVISOR: u32 = 10;
/// How long a known rival counts while it holds back itself: longer than it waits for this member to stop serving.
const RETURN_TAKES_MAX: Duration = Duration::from_secs(30);
/// How long a member holds back before it stores its rival: longer than a rival takes to notice that it has to yield itself.
const REMEMBER_AFTER: Duration = Duration::from_secs(10);
/// How long a member serves before it deletes the stored rival.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// A member of another cluster, or of another founding of this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherStore {
    /// Its peer URL.
    pub url: String,
    /// Its cluster ID.
    pub cluster: ClusterId,
    /// How it was found.
    pub contact: Contact,
    /// Whether it serves.
    pub availability: Availability,
    /// How long its cluster has run without holding back. Zero for etcd and earlier releases, which do not tell.
    pub unopposed_for: Duration,
    /// Whether it is an etcd, which never holds back.
    pub is_etcd: bool,
    /// Whether it has stored this cluster as its rival.
    pub yields: bool,
}

/// How another store shares an address with this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contact {
    /// It answers at the address of a present member.
    AtMemberAddress,
    /// It takes this member, the only one of its cluster, for one of its own.
    CallsSingleMember,
    /// It takes this member, which has peers, for one of its own.
    CallsCluster,
}

/// Whether another store serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Availability {
    /// It has no quorum.
    NoQuorum,
    /// It has a quorum, but is starting or has a rival itself.
    HoldsBack,
    /// It serves.
    Serves,
}

/// Decides whether this member holds back. Times are relative to any fixed point.
#[derive(Debug, Default)]
pub struct RivalGuard {
    has_run_before: bool,
    started_at: Option<Duration>,
    /// The peer URLs at which the start found no member of this cluster.
    vacant_urls: BTreeSet<String>,
    /// Clusters that have been rivals. They count again whenever they return.
    known: BTreeSet<ClusterId>,
    rival: Option<OtherStore>,
    /// Since when this member holds back.
    held_since: Option<Duration>,
    absent_since: Option<Duration>,
    /// Since when a known rival holds back itself.
    rival_held_since: Option<Duration>,
    remembered: Option<ClusterId>,
    /// Since when this member does not hold back.
    serving_since: Option<Duration>,
}

impl RivalGuard {
    /// The guard of a member that has, or has not, been started on its data before. `remembered` is from its last run.
    pub fn new(has_run_before: bool, remembered: Option<ClusterId>) -> Self {
        Self { has_run_before, known: remembered.into_iter().collect(), remembered, ..Self::default() }
    }

    /// The cluster to which this member must yield after a restart too, whichever of the two starts first.
    pub fn remembered(&self) -> Option<ClusterId> {
        self.remembered
    }

    /// Takes over the rival that another member of this cluster has stored.
    pub fn learn_of(&mut self, rival: ClusterId) {
        self.known.insert(rival);
    }

    /// Takes the result of one check. Returns the store for which this member holds back now.
    pub fn update(&mut self, stores: &[OtherStore], now: Duration) -> Option<&OtherStore> {
        let is_held = |store: &OtherStore| store.availability == Availability::HoldsBack;
        let has_held_rival = stores.iter().any(|store| is_held(store) && self.known.contains(&store.cluster));
        self.rival_held_since = has_held_rival.then(|| self.rival_held_since.unwrap_or(now));

        let rivals: Vec<&OtherStore> = stores.iter().filter(|store| self.is_rival(store, now)).collect();
        self.known.extend(rivals.iter().map(|rival| rival.cluster));

        if let Some(&rival) = rivals.first() {
            self.rival = Some(rival.clone());
            self.held_since.get_or_insert(now);
            self.absent_since = None;
        } else if let Some(held_since) = self.held_since {
            let absent_since = *self.absent_since.get_or_insert(now);
            let wait =
                (absent_since.saturating_sub(held_since) / RELEASE_DIVISOR).clamp(RELEASE_AFTER_MIN, RELEASE_AFTER_MAX);
            if now >= absent_since + wait {
                (self.rival, self.held_since) = (None, None);
            }
        }

        self.update_remembered(rivals.first().copied(), now);
        self.rival.as_ref()
    }

    /// Ends the start: a store that comes later has to hold back itself.
    pub fn finish_start(&mut self, vacant_urls: BTreeSet<String>, now: Duration) {
        self.vacant_urls = vacant_urls;
        self.started_at = Some(now);
    }

    /// Whether a rival is likely enough for frequent checks.
    pub fn is_active(&self, now: Duration) -> bool {
        self.has_just_started(now) || !self.known.is_empty()
    }

    fn update_remembered(&mut self, present: Option<&OtherStore>, now: Duration) {
        let Some(held_since) = self.held_since else {
            if now >= *self.serving_since.get_or_insert(now) + FORGET_AFTER {
                self.remembered = None;
            }
            return;
        };

        self.serving_since = None;
        // an etcd that only calls may be one that this member has replaced
        if let Some(rival) = present
            && !(rival.is_etcd && rival.contact == Contact::CallsSingleMember)
            && rival.availability == Availability::Serves
            && !rival.yields
            && now >= held_since + REMEMBER_AFTER
        {
            self.remembered = Some(rival.cluster);
        }
    }

    fn is_rival(&self, store: &OtherStore, now: Duration) -> bool {
        let is_known = self.known.contains(&store.cluster);
        match (store.contact, store.availability) {
            (Contact::AtMemberAddress, Availability::Serves) => is_known || self.came_first(store, now),
            // A restored store that restarts must not lose its place to the old volumes that have waited for it.
            (Contact::AtMemberAddress, Availability::HoldsBack) => {
                is_known && !store.yields && self.rival_held_since.is_some_and(|since| now < since + RETURN_TAKES_MAX)
            }
            // Forgotten etcds must not stop the store that has replaced them, once that has served or was restarted.
            (Contact::CallsSingleMember, Availability::Serves) if store.is_etcd => {
                is_known && self.held_since.is_some() || self.has_just_started(now) && !self.has_run_before
            }
            (Contact::CallsSingleMember, Availability::Serves) => is_known || self.has_just_started(now),
            (Contact::CallsSingleMember | Contact::CallsCluster, _) | (_, Availability::NoQuorum) => false,
        }
    }

    /// Whether the store ran during this member's start, even if it was unreachable or electing a leader then.
    fn came_first(&self, store: &OtherStore, now: Duration) -> bool {
        let Some(started_at) = self.started_at else { return true };
        self.vacant_urls.contains(&store.url) && started_at + store.unopposed_for > now
    }

    fn has_just_started(&self, now: Duration) -> bool {
        self.started_at.is_none_or(|started_at| now < started_at + CALLERS_COUNT_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::Availability::{HoldsBack, NoQuorum, Serves};
    use super::Contact::{AtMemberAddress, CallsCluster, CallsSingleMember};
    use super::*;

    const URL: &str = "http://other:2380";

    fn store(contact: Contact, availability: Availability, unopposed_secs: u64) -> OtherStore {
        let unopposed_for = Duration::from_secs(unopposed_secs);
        OtherStore {
            url: URL.into(),
            cluster: ClusterId(7),
            contact,
            availability,
            unopposed_for,
            is_etcd: false,
            yields: false,
        }
    }

    fn check(guard: &mut RivalGuard, contact: Contact, availability: Availability, secs: u64) -> bool {
        guard.update(&[store(contact, availability, 0)], Duration::from_secs(secs)).is_some()
    }

    #[test]
    fn a_store_that_the_start_has_missed_counts_later_unless_its_address_was_added_since() {
        for (vacant_url, unopposed_secs, holds_back) in
            [(URL, 61, true), (URL, 59, false), ("http://third:2380", 61, false)]
        {
            let mut guard = RivalGuard::default();
            guard.finish_start([vacant_url.to_owned()].into(), Duration::ZERO);
            let stores = [store(AtMemberAddress, Serves, unopposed_secs)];
            assert_eq!(guard.update(&stores, Duration::from_secs(60)).is_some(), holds_back);
        }
    }

    #[test]
    fn only_a_serving_store_stops_a_member_and_only_at_its_start() {
        for contact in [AtMemberAddress, CallsSingleMember, CallsCluster] {
            for availability in [NoQuorum, HoldsBack, Serves] {
                let holds_back = check(&mut RivalGuard::default(), contact, availability, 0);
                assert_eq!(
                    holds_back,
                    availability == Serves && contact != CallsCluster,
                    "{contact:?} {availability:?}"
                );

                let mut running = RivalGuard::default();
                running.finish_start([URL.to_owned()].into(), Duration::ZERO);
                assert!(!check(&mut running, contact, availability, 60), "{contact:?} {availability:?}");
            }
        }
    }

    #[test]
    fn a_member_serves_while_its_rival_is_gone_and_holds_back_when_it_returns() {
        let mut guard = RivalGuard::default();
        assert!(check(&mut guard, AtMemberAddress, Serves, 0));
        guard.finish_start(BTreeSet::new(), Duration::ZERO);

        assert!(check(&mut guard, AtMemberAddress, NoQuorum, 20), "the rival may only be electing a leader");
        assert!(guard.update(&[], Duration::from_secs(25)).is_some());
        assert!(guard.update(&[], Duration::from_secs(26)).is_none());
        assert!(check(&mut guard, AtMemberAddress, HoldsBack, 1000));
    }

    #[test]
    fn a_rival_of_a_day_may_reboot() {
        let mut guard = RivalGuard::default();
        assert!(check(&mut guard, AtMemberAddress, Serves, 0));

        for (absent_secs, holds_back) in [(0, true), (599, true), (600, false)] {
            assert_eq!(guard.update(&[], Duration::from_secs(86_400 + absent_secs)).is_some(), holds_back);
        }
    }

    #[test]
    fn a_rival_that_holds_back_for_good_stops_no_member_for_good() {
        let mut guard = RivalGuard::default();
        assert!(check(&mut guard, AtMemberAddress, Serves, 0));

        for (secs, holds_back) in [(1, true), (30, true), (31, true), (37, false), (1000, false)] {
            assert_eq!(check(&mut guard, AtMemberAddress, HoldsBack, secs), holds_back, "{secs}");
        }
        assert!(check(&mut guard, AtMemberAddress, Serves, 1001));
    }

    #[test]
    fn an_etcd_that_only_calls_stops_a_single_member_only_at_its_first_start() {
        let etcd = [OtherStore { is_etcd: true, ..store(CallsSingleMember, Serves, 0) }];
        for has_run_before in [false, true] {
            assert_eq!(RivalGuard::new(has_run_before, None).update(&etcd, Duration::ZERO).is_none(), has_run_before);
        }
    }

    #[test]
    fn a_member_that_has_held_back_yields_again_although_it_restarts_first() {
        let mut guard = RivalGuard::default();
        for (secs, is_remembered) in [(0, false), (9, false), (10, true)] {
            assert!(check(&mut guard, AtMemberAddress, Serves, secs));
            assert_eq!(guard.remembered().is_some(), is_remembered, "{secs}");
        }

        let mut restarted = RivalGuard::new(true, guard.remembered());
        assert!(restarted.update(&[], Duration::ZERO).is_none());
        restarted.finish_start([URL.to_owned()].into(), Duration::ZERO);
        assert!(check(&mut restarted, AtMemberAddress, HoldsBack, 60));
    }

    #[test]
    fn of_two_stores_that_hold_back_for_each_other_the_one_that_has_stored_its_rival_yields() {
        let yielding = |availability| [OtherStore { yields: true, ..store(AtMemberAddress, availability, 0) }];
        let mut guard = RivalGuard::default();
        assert!(guard.update(&yielding(Serves), Duration::ZERO).is_some());

        for (secs, holds_back) in [(1, true), (7, false), (60, false)] {
            assert_eq!(guard.update(&yielding(HoldsBack), Duration::from_secs(secs)).is_some(), holds_back, "{secs}");
        }
    }

    #[test]
    fn etcds_that_only_call_are_neither_stored_nor_heeded_once_the_member_has_served() {
        let etcd = [OtherStore { is_etcd: true, ..store(CallsSingleMember, Serves, 0) }];
        let mut guard = RivalGuard::default();
        guard.finish_start(BTreeSet::new(), Duration::ZERO);

        let checks: [(u64, &[OtherStore], bool); 5] =
            [(0, &etcd, true), (20, &etcd, true), (21, &[], true), (27, &[], false), (60, &etcd, false)];
        for (secs, stores, holds_back) in checks {
            assert_eq!(guard.update(stores, Duration::from_secs(secs)).is_some(), holds_back, "{secs}");
            assert_eq!(guard.remembered(), None);
        }
    }

    #[test]
    fn a_rival_that_stays_away_is_forgotten() {
        let mut guard = RivalGuard::new(true, Some(ClusterId(7)));
        for (secs, is_remembered) in [(5, true), (604, true), (605, false)] {
            guard.update(&[], Duration::from_secs(secs));
            assert_eq!(guard.remembered().is_some(), is_remembered, "{secs}");
        }
    }
}
