//! Proposes the revocation of expired leases, and persists the remaining TTL of long ones.

use std::time::Duration;

use eyrie_state::Command;

use crate::limits::{LEASE_CHECKPOINT_INTERVAL, LEASE_TICK, LEASES_PER_CHECKPOINT_MAX, LEASES_REVOKED_PER_TICK_MAX};
use crate::log_warn;
use crate::store::Store;

/// Concurrent revocations (etcd's figure).
const REVOCATIONS_AT_ONCE: usize = 16;

/// Revokes expired leases while this member is the leader.
pub(crate) async fn expiry_loop(store: Store) {
    let mut tick = tokio::time::interval(LEASE_TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        if store.io_thread_is_stalled() {
            // Its clients cannot renew their leases. The lessor's clock stops until the next call.
            continue;
        }
        // Called on followers, too, so that the lessor's clock gets every tick.
        let expired = store.lessor().expired(LEASES_REVOKED_PER_TICK_MAX);
        if !store.raft_status().is_leader {
            continue;
        }
        for chunk in expired.chunks(REVOCATIONS_AT_ONCE) {
            let mut revocations = Vec::with_capacity(chunk.len());
            for id in chunk {
                let (store, id) = (store.clone(), *id);
                revocations.push(tokio::task::spawn_local(async move {
                    (id, store.propose_as_leader(Command::LeaseRevoke { id }).await)
                }));
            }
            for revoked in revocations {
                match revoked.await {
                    Ok((_, Ok(_))) => store.metrics().server.lease_expired.inc(),
                    Ok((id, Err(error))) => {
                        let (id, error) = (format!("{:016x}", id.0), error.to_string());
                        log_warn!("failed to revoke an expired lease; will retry", "lease-id" = &id, "error" = &error);
                    }
                    Err(_) => return,
                }
            }
        }
    }
}

/// Persists the remaining TTL of long leases, so that a restart does not reset it.
pub(crate) async fn checkpoint_loop(store: Store) {
    let mut tick = tokio::time::interval(LEASE_CHECKPOINT_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    tick.tick().await;
    loop {
        tick.tick().await;
        checkpoint(&store, LEASE_CHECKPOINT_INTERVAL).await;
    }
}

async fn checkpoint(store: &Store, min_remaining: Duration) {
    if !store.raft_status().is_leader {
        return;
    }
    for remaining in store.lessor().long_remaining(min_remaining).chunks(LEASES_PER_CHECKPOINT_MAX) {
        let command = Command::LeaseCheckpoint { remaining: remaining.to_vec() };
        if let Err(error) = store.propose_as_leader(command).await {
            let error = error.to_string();
            log_warn!("failed to checkpoint leases; will retry", "error" = &error);
            return;
        }
    }
}
