//! Proposes the revocation of expired leases, and persists the remaining TTL of long ones.

use eyrie_state::{Command, RequestError, Term};
use tokio::sync::Notify;

use crate::errors::ServeError;
use crate::limits::{LEASE_CHECKPOINT_INTERVAL, LEASE_TICK, LEASES_PER_CHECKPOINT_MAX, LEASES_REVOKED_PER_TICK_MAX};
use crate::log_warn;
use crate::store::Store;

/// Concurrent revocations (etcd's figure).
const REVOCATIONS_AT_ONCE: usize = 16;

/// Revokes expired leases while this member is the leader.
pub(crate) async fn expiry_loop(store: Store) {
    // Apart, so that the clock also runs while revocations wait.
    let ticked = Notify::new();
    tokio::join!(tick_regularly(&store, &ticked), revoke_after_ticks(&store, &ticked));
}

async fn tick_regularly(store: &Store, ticked: &Notify) {
    let mut tick = tokio::time::interval(LEASE_TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        // Clients cannot renew their leases while their thread waits for the disk, or for the state during a long
        // command. The clock stops until its next tick.
        if store.io_thread_is_stalled() {
            continue;
        }
        // Nor can they while the only member holds back for another store.
        if store.shared().rival.is_seen() && store.shared().peers.links().is_empty() {
            continue;
        }
        store.read(|_| ());
        store.lessor().with(|clock, now| clock.tick(now));
        ticked.notify_one();
    }
}

async fn revoke_after_ticks(store: &Store, ticked: &Notify) {
    loop {
        ticked.notified().await;
        let Some(term) = store.own_term() else { continue };
        for _ in 0..LEASES_REVOKED_PER_TICK_MAX.div_ceil(REVOCATIONS_AT_ONCE) {
            if !revoke_some(store, term).await {
                break;
            }
        }
    }
}

/// Revokes the leases that have expired first. Returns whether to go on.
async fn revoke_some(store: &Store, term: Term) -> bool {
    // Decided and queued at once: a client may revoke a lease, and get a new one with the same ID.
    let revocations: Vec<_> = store.lessor().with(|clock, _| {
        let revoke = |id| (id, store.propose_in_term(term, &Command::LeaseRevoke { id }));
        clock.expired(term, REVOCATIONS_AT_ONCE).into_iter().map(revoke).collect()
    });

    let mut may_have_more = revocations.len() == REVOCATIONS_AT_ONCE;
    for (id, revoked) in revocations {
        match revoked.await {
            Ok(_) => store.metrics().server.lease_expired.inc(),
            Err(ServeError::Refused(RequestError::LeaseNotFound)) => {}
            Err(error) => {
                let id = format!("{:016x}", id.0);
                let error = error.to_string();
                log_warn!("failed to revoke an expired lease; will retry", "lease-id" = &id, "error" = &error);
                may_have_more = false;
            }
        }
    }
    may_have_more
}

/// Persists the remaining TTL of long leases, so that a restart does not reset it.
pub(crate) async fn checkpoint_loop(store: Store) {
    let mut tick = tokio::time::interval(LEASE_CHECKPOINT_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    tick.tick().await;
    loop {
        tick.tick().await;
        checkpoint(&store).await;
    }
}

async fn checkpoint(store: &Store) {
    let Some(term) = store.own_term() else { return };
    // Queued under the clock's lock, so that they precede what a renewal proposes to clear them.
    let proposals: Vec<_> = store.lessor().with(|clock, now| {
        let remaining = clock.checkpoints(term, LEASE_CHECKPOINT_INTERVAL, now);
        let propose = |some: &[_]| store.propose_in_term(term, &Command::LeaseCheckpoint { remaining: some.to_vec() });
        remaining.chunks(LEASES_PER_CHECKPOINT_MAX).map(propose).collect()
    });

    for proposal in proposals {
        if let Err(error) = proposal.await {
            let error = error.to_string();
            log_warn!("failed to checkpoint leases; will retry", "error" = &error);
            return;
        }
    }
}
