//! Checks for other stores that share an address with this cluster, and reports them. `eyrie_cluster::rivals` decides
//! whether this member serves beside them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use eyrie_cluster::rivals::{Availability, Contact, OtherStore, RivalGuard};
use eyrie_state::ClusterId;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::other_store;
use crate::lifecycle::Phase;
use crate::node::MemberState;
use crate::{log_error, log_info, log_warn};

/// Pause between checks while a rival is likely.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// Pause between other checks.
const IDLE_CHECK_PAUSE: Duration = Duration::from_secs(5);
/// A caller is forgotten this long after its last call.
const CALLER_KEPT_FOR: Duration = Duration::from_secs(10);
const CALLER_URLS_MAX: usize = 16;

/// Whether this member holds back for another store.
#[derive(Debug, Default)]
pub(crate) struct Rival {
    is_seen: AtomicBool,
    /// A copy of `is_seen` that streams can wait for.
    changes: watch::Sender<bool>,
    /// When this member last held back, by its clock.
    last_seen_at: Mutex<Duration>,
    /// How long its cluster had served when this member's clock began. A restart of one member does not make it a new store.
    head_start: Mutex<Duration>,
    /// The peer URLs of rejected callers, with the time of the last call.
    callers: Mutex<BTreeMap<String, Instant>>,
    new_caller: Notify,
}

impl Rival {
    pub(crate) fn is_seen(&self) -> bool {
        self.is_seen.load(Ordering::Acquire)
    }

    /// Returns when this member holds back.
    pub(crate) fn wait_until_seen(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut changes = self.changes.subscribe();
        async move {
            // An error means that the member has ended.
            let _ = changes.wait_for(|is_seen| *is_seen).await;
        }
    }

    /// How long this member, and its cluster before it, has run without holding back.
    pub(crate) fn absent_for(&self, now: Duration) -> Duration {
        let last_seen_at = *self.last_seen_at.lock();
        if last_seen_at.is_zero() {
            now.saturating_add(*self.head_start.lock())
        } else {
            now.saturating_sub(last_seen_at)
        }
    }

    /// A peer with these URLs has called this member, and was rejected.
    pub(crate) fn note_rejected(&self, urls: &[String]) {
        let mut callers = self.callers.lock();
        for url in urls {
            let has_room = callers.len() < CALLER_URLS_MAX || callers.contains_key(url);
            if has_room && callers.insert(url.clone(), Instant::now()).is_none() {
                self.new_caller.notify_one();
            }
        }
    }

    /// Stores the result of a check, and returns that of the one before.
    fn replace(&self, is_seen: bool, now: Duration) -> bool {
        if is_seen {
            *self.last_seen_at.lock() = now;
        }
        self.changes.send_if_modified(|copy| std::mem::replace(copy, is_seen) != is_seen);
        self.is_seen.swap(is_seen, Ordering::AcqRel)
    }

    fn list_callers(&self) -> Vec<String> {
        let mut callers = self.callers.lock();
        callers.retain(|_, last_call| last_call.elapsed() < CALLER_KEPT_FOR);
        callers.keys().cloned().collect()
    }
}

/// The checks of one member. They move it to [`Phase::Serving`] once it has no rival.
pub(crate) struct RivalCheck<'a> {
    shared: &'a MemberState,
    guard: RivalGuard,
    /// The peer URLs at which the last check found another store.
    reported: BTreeSet<String>,
}

impl<'a> RivalCheck<'a> {
    pub(crate) fn new(shared: &'a MemberState, has_run_before: bool) -> Self {
        let guard = RivalGuard::new(has_run_before, shared.peers.roster.rival());
        Self { shared, guard, reported: BTreeSet::new() }
    }

    /// Checks while `start` waits for a quorum, which keeps clients away from the beginning, and once afterwards.
    pub(crate) async fn check_start(&mut self, start: impl Future<Output = ()>) {
        let started = Notify::new();
        let starting = async {
            start.await;
            started.notify_one();
        };
        let checking = async {
            self.check().await;
            while timeout(CHECK_PAUSE, started.notified()).await.is_err() {
                self.check().await;
            }
        };
        tokio::join!(starting, checking);

        self.check_and_serve().await;
    }

    /// Checks until dropped.
    pub(crate) async fn keep_checking(mut self) {
        // Of two stores that start at the same time, at least one now sees that the other serves.
        self.check_and_serve().await;
        self.guard.finish_start(list_addresses(self.shared).into_keys().collect(), self.shared.clock.now());

        let mut has_heard_peers = false;
        loop {
            has_heard_peers = has_heard_peers || self.learn_from_peers().await;
            let pause = if self.guard.is_active(self.shared.clock.now()) { CHECK_PAUSE } else { IDLE_CHECK_PAUSE };
            let _ = timeout(pause, self.shared.rival.new_caller.notified()).await;
            self.check_and_serve().await;
        }
    }

    /// Returns whether a member of this cluster has answered.
    async fn learn_from_peers(&mut self) -> bool {
        let Some(own) = other_store::ask_own_cluster(self.shared).await else { return false };
        *self.shared.rival.head_start.lock() = own.unopposed_for.saturating_sub(self.shared.clock.now());
        if let Some(rival) = own.rival {
            self.guard.learn_of(rival);
        }
        true
    }

    async fn check_and_serve(&mut self) {
        self.check().await;
        if !self.shared.rival.is_seen() {
            self.shared.lifecycle.enter(Phase::Serving);
        }
    }

    async fn check(&mut self) {
        let shared = self.shared;
        let requests = list_addresses(shared).into_iter().map(|(url, contact)| other_store::find(shared, url, contact));
        let stores: Vec<OtherStore> = join_all(requests).await.into_iter().flatten().collect();

        let remembered = self.guard.remembered();
        let rival = self.guard.update(&stores, shared.clock.now());
        let was_seen = shared.rival.replace(rival.is_some(), shared.clock.now());
        match rival {
            Some(rival) if !was_seen => log_rival(shared, rival),
            None if was_seen => {
                log_info!("the other store no longer serves at an address of this cluster; this member serves now")
            }
            _ => {}
        }
        if rival.is_none() {
            stores.iter().filter(|store| !self.reported.contains(&store.url)).for_each(log_other_store);
        }

        let urls: BTreeSet<String> = stores.iter().chain(rival).map(|store| store.url.clone()).collect();
        if urls != self.reported {
            shared.metrics.network.set_other_stores(urls.iter().map(String::as_str));
            self.reported = urls;
        }

        if self.guard.remembered() != remembered {
            store_rival(shared, self.guard.remembered());
        }
    }
}

/// Writes in the background, so that a disk that hangs does not stop the checks.
fn store_rival(shared: &MemberState, rival: Option<ClusterId>) {
    let roster = shared.peers.roster.clone();
    tokio::task::spawn_blocking(move || {
        if let Err(error) = roster.set_rival(rival) {
            log_warn!(
                "cannot record on disk which other store blocks this member. Before you restart this member, stop the \
                 wrong store",
                "error" = &error.to_string()
            );
        }
    });
}

/// The peer URLs at which another store may run: those of rejected callers, and of members that are not connected.
fn list_addresses(shared: &MemberState) -> BTreeMap<String, Contact> {
    let links = shared.peers.links();
    let contact = if links.is_empty() { Contact::CallsSingleMember } else { Contact::CallsCluster };
    let mut addresses: BTreeMap<_, _> = shared.rival.list_callers().into_iter().map(|url| (url, contact)).collect();

    for link in links.iter().filter(|link| link.connected_for().is_none()) {
        addresses.extend(link.urls().into_iter().map(|url| (url, Contact::AtMemberAddress)));
    }
    addresses
}

fn log_rival(shared: &MemberState, rival: &OtherStore) {
    log_error!(
        "another store runs at an address of this cluster, so this member does not serve; no data was changed. Check \
         which store has your data: etcdctl --endpoints=ONE_MEMBER get --prefix --keys-only --consistency=s \"\". Stop \
         the members of the wrong store, and move their data directories away. This member serves within ten minutes \
         after the other store has stopped, or when you restart this member. If the address no longer belongs to this \
         cluster, run etcdctl member remove or etcdctl member update",
        "peer-url" = &rival.url,
        "its-cluster-id" = &format!("{:x}", rival.cluster.0),
        "cluster-id" = &format!("{:x}", shared.identity.cluster.0)
    );
}

fn log_other_store(store: &OtherStore) {
    log_warn!(
        "a member of another store shares an address with this cluster. This member continues to serve, and no data \
         was changed. If the other member is no longer needed, stop it, and move its data directory away",
        "peer-url" = &store.url,
        "its-cluster-id" = &format!("{:x}", store.cluster.0),
        "has-quorum" = &(store.availability != Availability::NoQuorum).to_string()
    );
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_rival_ends_the_wait_of_streams_and_the_time_without_one() {
        let rival = Rival::default();
        let mut waiting = Box::pin(rival.wait_until_seen());
        for (is_seen, absent_secs) in [(false, 9), (true, 4)] {
            rival.replace(is_seen, Duration::from_secs(5));
            assert_eq!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready(), is_seen);
            assert_eq!(rival.absent_for(Duration::from_secs(9)).as_secs(), absent_secs);
        }
    }
}
