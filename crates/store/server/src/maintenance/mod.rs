//! Background jobs of a member: publishes its name and URLs, expires leases, compacts history, checks data and disk
//! space.

mod alarms;
mod lease_expiry;
mod reclaim;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use eyrie_state::{Command, RequestError, Revision};

use crate::config::{AutoCompaction, Config};
use crate::errors::ServeError;
use crate::limits::REVISION_COMPACTION_INTERVAL;
use crate::node::background::run_background;
use crate::store::Store;
use crate::{log_info, log_warn};

/// How often a member without a leader tries to publish itself.
const PUBLISH_RETRY: Duration = Duration::from_millis(20);
/// How often the leader compares the cluster version with the versions of the members.
const VERSION_INTERVAL: Duration = Duration::from_millis(500);
/// How often free disk space and request timeouts are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Periodic compaction compacts at least this often (etcd's figure).
const PERIODIC_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// Samples of the revision in one interval of periodic compaction (etcd's figure).
const SAMPLES_PER_INTERVAL: u32 = 10;

/// Publishes this member's name and client URLs. Returns once that is applied and the cluster version is known.
pub(crate) async fn publish(store: &Store, config: &Config) {
    let id = store.identity().member;
    let urls = config.advertise_client_urls.clone();
    let publish = async || -> Result<bool, ServeError> {
        if store.read(|state| state.member(id).is_some_and(|m| m.name == config.name && m.client_urls == urls)) {
            store.linearize().await?;
        } else {
            let name = config.name.clone();
            let client_urls = urls.clone();
            store.propose_without_quota(Command::MemberPublish { id, name, client_urls }).await?;
        }
        // If that fails, for example on a full disk, a known version stays until the next check.
        let _ = store.update_cluster_version().await;
        Ok(store.read(|state| state.cluster_version().is_some()))
    };
    while !publish().await.unwrap_or(false) {
        tokio::time::sleep(PUBLISH_RETRY).await;
    }
    let name = &config.name;
    let member = format!("{:x}", id.0);
    let cluster = format!("{:x}", store.identity().cluster.0);
    log_info!(
        "published local member to cluster through raft",
        "local-member-id" = &member,
        "name" = name,
        "cluster-id" = &cluster
    );
}

/// Runs all background jobs until dropped. Requires a `LocalSet`.
pub(crate) async fn run_maintenance(store: Store, config: Config) {
    let compaction = async {
        match config.auto_compaction {
            AutoCompaction::Off => std::future::pending().await,
            AutoCompaction::Revision(keep) => compact_by_revision(&store, keep).await,
            AutoCompaction::Periodic(period) => compact_by_time(&store, period).await,
        }
    };
    let checks = check_tables_regularly(&store, config.corrupt_check_time);
    let digests = compare_members_regularly(&store, config.digest_time);
    let repair = store.monitor_own_data(config.may_self_repair());
    tokio::join!(
        lease_expiry::expiry_loop(store.clone()),
        alarms::keep_alarms(&store),
        lease_expiry::checkpoint_loop(store.clone()),
        compaction,
        reclaim::reclaim_space(&store),
        checks,
        digests,
        update_cluster_version_regularly(&store),
        repair,
        store.follow_member_list(&config)
    );
}

async fn update_cluster_version_regularly(store: &Store) {
    loop {
        tokio::time::sleep(VERSION_INTERVAL).await;
        // An error means that there is no leader or quorum now; the next round tries again.
        let _ = store.update_cluster_version().await;
    }
}

async fn compare_members_regularly(store: &Store, pause: Duration) {
    if pause.is_zero() {
        return;
    }
    loop {
        tokio::time::sleep(pause).await;
        store.compare_digests().await;
    }
}

async fn check_tables_regularly(store: &Store, pause: Duration) {
    if pause.is_zero() {
        return;
    }
    loop {
        tokio::time::sleep(pause).await;
        let store = store.clone();
        // The panic hook reports a panic of the check; the next round tries again.
        let _ = run_background("check", move || store.check_everything()).await;
    }
}

/// Fails overdue requests and measures the disk, until dropped. Needs no leader.
pub(crate) async fn check_regularly(store: &Store) {
    let mut tick = tokio::time::interval(CHECK_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        store.fail_overdue();
        if let Err(error) = store.check_disk_space() {
            let error = error.to_string();
            log_warn!("cannot read free disk space; will retry", "error" = &error);
        }
    }
}

async fn compact_by_revision(store: &Store, keep: i64) {
    let mut tick = tokio::time::interval(REVISION_COMPACTION_INTERVAL);
    tick.tick().await;
    let mut last = 0;
    loop {
        tick.tick().await;
        let target = store.revision().0 - keep;
        if target > last && compact(store, target).await {
            last = target;
        }
    }
}

async fn compact_by_time(store: &Store, period: Duration) {
    let interval = period.min(PERIODIC_INTERVAL_MAX);
    let pause = (interval / SAMPLES_PER_INTERVAL).max(Duration::from_millis(1));
    let samples_kept = usize::try_from(period.as_nanos() / pause.as_nanos()).unwrap_or(usize::MAX) + 1;
    let mut samples = VecDeque::new();
    let mut last_success = Instant::now();
    let mut wait = period;
    loop {
        samples.push_back(store.revision().0);
        if samples.len() > samples_kept {
            samples.pop_front();
        }
        tokio::time::sleep(pause).await;
        if last_success.elapsed() < wait {
            continue;
        }
        wait = interval;
        let target = samples.front().copied().unwrap_or(0);
        if compact(store, target).await {
            last_success = Instant::now();
        }
    }
}

/// Compacts up to `target`. Returns whether that is done, also when there was nothing to do.
async fn compact(store: &Store, target: i64) -> bool {
    let compacted = store.read(|state| state.compacted().map_or(0, |revision| revision.0));
    if !store.raft_status().is_leader || target <= compacted {
        return true;
    }
    match store.propose_without_quota(Command::Compact { revision: Revision(target) }).await {
        Ok(_) => {
            log_info!("completed auto compaction", "revision" = &target);
            true
        }
        Err(ServeError::Refused(RequestError::Compacted)) => true,
        Err(error) => {
            let error = error.to_string();
            log_warn!("failed auto compaction; will retry", "revision" = &target, "error" = &error);
            false
        }
    }
}
