//! Proposes the alarms that are due, until the state shows them.

use std::time::Duration;

use eyrie_cluster::alarms;

use crate::log_warn;
use crate::store::Store;

/// How often a lost proposal is repeated, and obsolete alarms are looked for.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Raises the alarm CORRUPT for members that were found corrupt; as the leader, clears it for removed ones.
pub(super) async fn keep_alarms(store: &Store) {
    loop {
        let _ = tokio::time::timeout(CHECK_INTERVAL, store.shared().alarm_wanted.notified()).await;
        let (mut commands, obsolete) =
            store.read(|state| (store.shared().pending_alarms.lock().due(state), alarms::clear_obsolete(state)));
        commands.extend(obsolete.filter(|_| store.raft_status().is_leader));

        // All are queued first: a member that finds itself alone with the alarm has itself replaced.
        let proposals: Vec<_> = commands.into_iter().map(|command| store.propose_without_quota(command)).collect();
        for proposal in proposals {
            match proposal.await {
                // Forgotten at once, so that it is not raised again after an operator has cleared it.
                Ok(_) => drop(store.read(|state| store.shared().pending_alarms.lock().due(state))),
                Err(error) => {
                    let error = error.to_string();
                    log_warn!("cannot change the alarm CORRUPT; will retry", "error" = &error);
                }
            }
        }
    }
}
