//! Checks for other stores that share an address with this cluster, and reports them. `eyrie_cluster::rivals` decides
//! whether this member serves beside them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use eyrie_basics::UnixMillis;
use eyrie_cluster::rivals::{Arrival, Block, Contact, Credentials, Origin, OtherStore, OwnStore, Reason, RivalGuard};
use eyrie_disk::datadir::DirOrigin;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::other_store;
use crate::lifecycle::Phase;
use crate::node::MemberState;
use crate::types::DurableState;
use crate::{log_error, log_info, log_warn};

/// Pause between checks while a rival is likely.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// Pause between other checks.
const IDLE_CHECK_PAUSE: Duration = Duration::from_secs(5);
/// A caller is forgotten this long after its last call.
const CALLER_KEPT_FOR: Duration = Duration::from_secs(10);
const CALLER_URLS_MAX: usize = 16;

/// Whether this member holds back for another store.
#[derive(Debug)]
pub(crate) struct Rival {
    guard: Mutex<RivalGuard>,
    /// Whether the member has applied its whole log, so that its revision is current.
    has_started: AtomicBool,
    /// Whether `guard` has a block, for the path of each call.
    is_seen: AtomicBool,
    /// A copy of `is_seen` that streams can wait for.
    changes: watch::Sender<bool>,
    /// The peer URLs of rejected callers, with the time of the last call.
    callers: Mutex<BTreeMap<String, Instant>>,
    new_caller: Notify,
}

impl Rival {
    pub(crate) fn new(origin: &DirOrigin, arrival: Arrival, state: &DurableState) -> Self {
        let DirOrigin { created_ms, began_empty, replaces } = origin.clone();
        let age = Duration::from_millis(UnixMillis::now().0.unsigned_abs().saturating_sub(created_ms));
        let origin = Origin { created_ms, age, began_empty: began_empty == Some(true), replaces };
        // a member publishes its client URLs at its first start
        let is_first_start = state.members().all(|member| member.client_urls.is_empty());
        let own = OwnStore { members: state.members().map(|member| member.id).collect(), ..OwnStore::default() };

        let guard = RivalGuard::new(origin, is_first_start, arrival, &own);
        let is_seen = guard.block().is_some();
        Self {
            guard: Mutex::new(guard),
            has_started: AtomicBool::new(false),
            is_seen: AtomicBool::new(is_seen),
            changes: watch::Sender::new(is_seen),
            callers: Mutex::default(),
            new_caller: Notify::new(),
        }
    }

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

    fn set_seen(&self, is_seen: bool) {
        self.changes.send_if_modified(|copy| std::mem::replace(copy, is_seen) != is_seen);
        self.is_seen.store(is_seen, Ordering::Release);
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
    /// The reason of the block that the log has reported.
    logged: Option<Reason>,
    /// The peer URLs at which the last check found another store.
    reported: BTreeSet<String>,
}

impl<'a> RivalCheck<'a> {
    pub(crate) fn new(shared: &'a MemberState) -> Self {
        Self { shared, logged: None, reported: BTreeSet::new() }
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

        self.shared.rival.has_started.store(true, Ordering::Release);
        self.check_and_serve().await;
    }

    /// Checks until dropped.
    pub(crate) async fn keep_checking(mut self) {
        loop {
            let is_active = self.shared.rival.guard.lock().is_active(self.shared.clock.now());
            let pause = if is_active { CHECK_PAUSE } else { IDLE_CHECK_PAUSE };
            let _ = timeout(pause, self.shared.rival.new_caller.notified()).await;
            self.check_and_serve().await;
        }
    }

    async fn check_and_serve(&mut self) {
        self.check().await;
        if !self.shared.rival.is_seen() {
            self.shared.lifecycle.enter(Phase::Serving);
        }
    }

    async fn check(&mut self) {
        let shared = self.shared;
        let credentials = present_credentials(shared);
        let requests = list_addresses(shared).into_iter().map(|(url, contact)| other_store::find(shared, url, contact));
        let stores: Vec<OtherStore> = join_all(requests).await.into_iter().flatten().collect();

        let own = describe_own_store(shared);
        let mut guard = shared.rival.guard.lock();
        let earlier = guard.arrival();
        guard.update(&own, &credentials, &stores, shared.clock.now());
        let block = guard.block().cloned();
        let arrival = guard.arrival();
        drop(guard);

        shared.rival.set_seen(block.is_some());
        if arrival != earlier {
            store_arrival(shared, arrival);
        }
        self.report(block, &stores);
    }

    fn report(&mut self, block: Option<Block>, stores: &[OtherStore]) {
        let logged = std::mem::replace(&mut self.logged, block.as_ref().map(|block| block.reason));
        match &block {
            Some(block) if logged != Some(block.reason) => log_block(self.shared, block),
            Some(_) => {}
            None if logged.is_some() => {
                log_info!("the other store no longer serves at an address of this cluster; this member serves now")
            }
            None => stores.iter().filter(|store| !self.reported.contains(&store.url)).for_each(log_other_store),
        }

        let urls: BTreeSet<String> =
            stores.iter().map(|store| store.url.clone()).chain(block.and_then(|block| block.url)).collect();
        if urls != self.reported {
            self.shared.metrics.network.set_other_stores(urls.iter().map(String::as_str));
            self.reported = urls;
        }
    }
}

/// What this member tells other stores about its own.
pub(crate) fn present_credentials(shared: &MemberState) -> Credentials {
    let own = describe_own_store(shared);
    shared.rival.guard.lock().observe(&own, shared.clock.now())
}

fn describe_own_store(shared: &MemberState) -> OwnStore {
    let has_started = shared.rival.has_started.load(Ordering::Acquire);
    let state = shared.state.read();
    OwnStore {
        has_leader: shared.progress.raft_status().leader != 0,
        is_empty: has_started && state.revision().0 <= other_store::FIRST_REVISION,
        revision: has_started.then(|| state.revision().0),
        members: state.members().map(|member| member.id).collect(),
    }
}

/// Writes in the background, so that a disk that hangs does not stop the checks.
fn store_arrival(shared: &MemberState, arrival: Arrival) {
    let roster = shared.peers.roster.clone();
    tokio::task::spawn_blocking(move || {
        if let Err(error) = roster.set_arrival(arrival) {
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
    let mut addresses: BTreeMap<_, _> =
        shared.rival.list_callers().into_iter().map(|url| (url, Contact::Calls)).collect();
    for link in shared.peers.links().iter().filter(|link| link.connected_for().is_none()) {
        addresses.extend(link.urls().into_iter().map(|url| (url, Contact::AtMemberAddress)));
    }
    addresses
}

fn log_block(shared: &MemberState, block: &Block) {
    let (why, next) = match block.reason {
        Reason::Replaced => (
            "the other store was restored to replace this cluster",
            "stop the members of this cluster, and move their data directories away. If the restore was a mistake, stop \
             the other store instead: this member then serves within ten minutes, or when you restart it",
        ),
        Reason::Empty => (
            "the other store has data, and this store is empty",
            "check --initial-cluster. If the address no longer belongs to this cluster, run etcdctl member remove or \
             etcdctl member update",
        ),
        Reason::Late => (
            "this store was created while the other store was running, at the address of one of its members",
            "to repair that member, stop this one, move its data directory away, and add it to the other store (etcdctl \
             member add). To replace the other store, stop all its members: this member then serves within ten minutes",
        ),
        Reason::LateAndEmpty => (
            "this store was created empty, at the address of a member of a store with data. It never serves again, since \
             Milvus deletes its objects on an empty store",
            "stop this member, and move its data directory away. Then add it to the other store \
             (docs/clusters.md#replace-a-member). If you do want an empty store, stop the other store before the \
             next start",
        ),
    };
    log_error!(
        "another store runs at an address of this cluster, so this member does not serve; no data was changed",
        "why" = why,
        "next" = next,
        "peer-url" = block.url.as_deref().unwrap_or("not known since the restart"),
        "its-cluster-id" = &format!("{:x}", block.cluster.0),
        "cluster-id" = &format!("{:x}", shared.identity.cluster.0)
    );
}

fn log_other_store(store: &OtherStore) {
    log_warn!(
        "a member of another store shares an address with this cluster. This member continues to serve, and no data \
         was changed. Clients may reach either store. Check which one has your data: etcdctl --endpoints=ONE_MEMBER get \
         --prefix --keys-only --consistency=s \"\". Stop the members of the wrong store, and move their data directories away",
        "peer-url" = &store.url,
        "its-cluster-id" = &format!("{:x}", store.cluster.0),
        "has-quorum" = &store.credentials.quorum_age.is_some().to_string()
    );
}
