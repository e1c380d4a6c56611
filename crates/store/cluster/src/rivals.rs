//! When another store keeps a member from serving: clients of one name would get the data of either store by chance.
//!
//! The data wins. A member with data and a quorum stops only for a store that was restored to replace its cluster. A store
//! that is empty, or has just been created at an address of a running store, yields. In every other case, both stores
//! serve, and raise an alarm.

use std::time::Duration;

use eyrie_state::{ClusterId, MemberId};

/// How long a store counts as new after its first start. Members call their peers twice a second.
const NEW_FOR: Duration = Duration::from_secs(10);
/// The age that is assumed for the quorum of an etcd, which does not tell it. An etcd calls its peers several times a second.
const ETCD_QUORUM_AGE: Duration = Duration::from_secs(3);
/// A quorum continues through a pause of this length, such as an election.
const QUORUM_PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long a rival must be absent at least: longer than its restart and an election.
const RELEASE_AFTER_MIN: Duration = Duration::from_secs(6);
/// Like `RELEASE_AFTER_MIN`, but after a restart of this member: the rival may be restarting too.
const RELEASE_AFTER_RESTART: Duration = Duration::from_secs(30);
/// How long a rival must be absent at most: longer than a reboot of its machine.
const RELEASE_AFTER_MAX: Duration = Duration::from_secs(600);
/// Between the two limits, a rival must be absent for this fraction of the time for which it has blocked this member.
const RELEASE_DIVISOR: u32 = 10;

/// How a member's data directory came to be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    /// When it was created or restored, in milliseconds since 1970; 0 if that is not known.
    pub created_ms: u64,
    /// How long before the member's start that was.
    pub age: Duration,
    /// Whether the data directory began without data.
    pub began_empty: bool,
    /// The members of the cluster from whose data it was restored.
    pub replaces: Vec<MemberId>,
}

/// Whether a store was created at an address of a running store. A member keeps this on disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Arrival {
    /// No other store was there.
    #[default]
    Alone,
    /// Another store was there, and this one yields to it.
    Late(ClusterId),
    /// Another store was there, but this one has data of its own now. It yields no longer, and replaces no store.
    Settled,
}

/// What a member sees of its own store.
#[derive(Debug, Clone, Default)]
pub struct OwnStore {
    /// Whether the store knows a leader.
    pub has_leader: bool,
    /// Whether the store has applied its whole log, and no key was ever written.
    pub is_empty: bool,
    /// The store's revision, once it has applied its whole log.
    pub revision: Option<i64>,
    /// The members of its cluster.
    pub members: Vec<MemberId>,
}

/// What a member tells other stores about its own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// How long it has had a quorum; `None` without one.
    pub quorum_age: Option<Duration>,
    /// The time since its first start, while that is recent.
    pub new_for: Option<Duration>,
    /// Whether no key was ever written.
    pub is_empty: bool,
    /// The store to which it yields, because that one was there first.
    pub yields_to: Option<ClusterId>,
    /// As in [`Origin`].
    pub created_ms: u64,
    /// The time since then, by its own clock; `None` if that is not known.
    pub age: Option<Duration>,
    /// As in [`Origin`]; empty for a store that came late.
    pub replaces: Vec<MemberId>,
}

/// A member of another cluster, or of another founding of this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherStore {
    /// The other store's peer URL.
    pub url: String,
    pub cluster: ClusterId,
    /// How it was found.
    pub contact: Contact,
    /// What it says about its store.
    pub credentials: Credentials,
}

/// How another store shares an address with this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contact {
    /// The other store responds at the address of a member of this cluster.
    AtMemberAddress,
    /// The other store takes this member for one of its own.
    Calls,
}

/// Why a member does not serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The other store was restored to replace this one.
    Replaced,
    /// The other store has data, and this one has none.
    Empty,
    /// This store was created at an address of the other store, while that one was running.
    Late,
    /// Like `Late`, for a single member that began empty. It never serves again: Milvus would delete its objects.
    LateAndEmpty,
}

/// The store that blocks a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    pub cluster: ClusterId,
    /// The other store's peer URL; `None` until it has responded in this run.
    pub url: Option<String>,
    /// Why it wins.
    pub reason: Reason,
    since: Duration,
    /// When the block ends, unless the store is found again.
    until: Duration,
}

/// Decides whether a member serves. Times count from the member's start.
#[derive(Debug)]
pub struct RivalGuard {
    origin: Origin,
    is_first_start: bool,
    arrival: Arrival,
    /// When the present quorum began, and when it was last seen.
    quorum: Option<(Duration, Duration)>,
    block: Option<Block>,
    /// The revision at which the last block has ended.
    released_revision: Option<i64>,
}

impl Credentials {
    /// The credentials of an etcd, which is assumed to have data.
    pub fn of_etcd(has_quorum: bool) -> Self {
        Self { quorum_age: has_quorum.then_some(ETCD_QUORUM_AGE), ..Self::default() }
    }

    /// Whether this store had its first start while `other` was running.
    fn came_after(&self, other: &Self) -> bool {
        self.new_for.zip(other.quorum_age).is_some_and(|(new_for, quorum_age)| new_for < quorum_age)
    }

    /// Whether `other` has had its quorum since before this store was created, so that nothing had to replace it.
    fn is_younger_than_quorum(&self, other: &Self) -> bool {
        self.age.zip(other.quorum_age).is_some_and(|(age, quorum_age)| age < quorum_age)
    }
}

impl RivalGuard {
    /// The guard of a member at its start. `is_first_start`: no member of its cluster has served yet.
    pub fn new(origin: Origin, is_first_start: bool, arrival: Arrival, own: &OwnStore) -> Self {
        let mut guard = Self { origin, is_first_start, arrival, quorum: None, block: None, released_revision: None };
        if let Arrival::Late(cluster) = arrival {
            let reason = guard.explain_lateness(own);
            guard.block =
                Some(Block { cluster, url: None, reason, since: Duration::ZERO, until: RELEASE_AFTER_RESTART });
        }
        guard
    }

    /// Why the member does not serve now.
    pub fn block(&self) -> Option<&Block> {
        self.block.as_ref()
    }

    /// What the member must keep on disk.
    pub fn arrival(&self) -> Arrival {
        self.arrival
    }

    /// Whether a rival is likely enough for frequent checks.
    pub fn is_active(&self, now: Duration) -> bool {
        now < NEW_FOR || self.block.is_some() || self.released_revision.is_some()
    }

    /// Notes whether the member has a quorum, and returns what it tells other stores.
    pub fn observe(&mut self, own: &OwnStore, now: Duration) -> Credentials {
        if own.has_leader {
            let continued = self.quorum.filter(|(_, seen_at)| now <= *seen_at + QUORUM_PAUSE_MAX);
            self.quorum = Some((continued.map_or(now, |(since, _)| since), now));
        }
        Credentials {
            quorum_age: self.quorum.filter(|_| own.has_leader).map(|(since, _)| now.saturating_sub(since)),
            new_for: (self.is_first_start && now < NEW_FOR).then_some(now),
            is_empty: own.is_empty,
            yields_to: if let Arrival::Late(cluster) = self.arrival { Some(cluster) } else { None },
            created_ms: self.origin.created_ms,
            age: (self.origin.created_ms > 0).then(|| self.origin.age + now),
            replaces: if self.arrival == Arrival::Alone { self.origin.replaces.clone() } else { Vec::new() },
        }
    }

    /// Takes the result of one check. `credentials` are this member's, from the beginning of that check.
    pub fn update(&mut self, own: &OwnStore, credentials: &Credentials, stores: &[OtherStore], now: Duration) {
        let is_final = self.block.as_ref().is_some_and(|block| block.reason == Reason::LateAndEmpty);
        let has_new_data =
            self.block.is_none() && self.released_revision.is_some() && own.revision > self.released_revision;
        if has_new_data && self.arrival != Arrival::Alone {
            self.arrival = Arrival::Settled;
        }
        let rival = stores.iter().find_map(|store| Some((store, self.judge(own, credentials, store)?)));

        if let Some((store, reason)) = rival {
            let reason = if is_final { Reason::LateAndEmpty } else { reason };
            if matches!(reason, Reason::Late | Reason::LateAndEmpty) {
                self.arrival = Arrival::Late(store.cluster);
            }
            let since = self.block.as_ref().map_or(now, |block| block.since);
            let wait = (now.saturating_sub(since) / RELEASE_DIVISOR).clamp(RELEASE_AFTER_MIN, RELEASE_AFTER_MAX);
            let url = Some(store.url.clone());
            self.block = Some(Block { cluster: store.cluster, url, reason, since, until: now + wait });
        } else if !is_final && self.block.take_if(|block| now >= block.until).is_some() {
            self.released_revision = own.revision.or(Some(0));
        }

        let has_outlived = |store: &OtherStore| {
            store.contact == Contact::Calls
                && !store.credentials.is_empty
                && credentials.is_younger_than_quorum(&store.credentials)
        };
        if self.arrival == Arrival::Alone && !self.origin.replaces.is_empty() && stores.iter().any(has_outlived) {
            self.arrival = Arrival::Settled;
        }
    }

    /// Why this member must yield to `store`, if it must.
    fn judge(&self, own: &OwnStore, credentials: &Credentials, store: &OtherStore) -> Option<Reason> {
        let other = &store.credentials;
        if other.is_empty || other.yields_to.is_some() {
            return None;
        }
        // a cluster that has lost a member to this one loses its quorum with the restart of any other member
        let was_there_first = self.arrival == Arrival::Late(store.cluster);
        if was_there_first && (other.quorum_age.is_some() || self.block.is_some()) {
            return Some(self.explain_lateness(own));
        }
        other.quorum_age?;

        if store.contact == Contact::Calls
            && (own.is_empty || self.arrival == Arrival::Alone && credentials.came_after(other))
        {
            return Some(self.explain_lateness(own));
        }
        if own.is_empty {
            return Some(Reason::Empty);
        }
        let is_successor =
            other.created_ms > self.origin.created_ms && own.members.iter().any(|id| other.replaces.contains(id));
        let has_taken_address = store.contact == Contact::AtMemberAddress;
        let has_kept_running = other.came_after(credentials) || other.is_younger_than_quorum(credentials);
        (is_successor && has_taken_address && !has_kept_running).then_some(Reason::Replaced)
    }

    fn explain_lateness(&self, own: &OwnStore) -> Reason {
        if self.origin.began_empty && own.members.len() == 1 { Reason::LateAndEmpty } else { Reason::Late }
    }
}

#[cfg(test)]
mod tests;
