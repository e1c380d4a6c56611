//! A compaction of a full store frees the space on every member. Guides for etcd often run `defrag` on one member only, and
//! the other members would then raise the alarm NOSPACE again.

use crate::node::background::run_background;
use crate::store::Store;
use crate::{log_info, log_warn};

/// Defragments after each such compaction, until dropped.
pub(super) async fn reclaim_space(store: &Store) {
    let reclaim = &store.shared().reclaim;
    loop {
        let compactions = reclaim.wait().await;
        store.compaction_finished().await;
        let member = store.clone();
        match run_background("defragment", move || member.defragment()).await {
            Ok(Ok(())) => log_info!("defragmented after the compaction of a full store"),
            Ok(Err(fault)) => log_warn!("failed to defragment", "error" = &fault.to_string()),
            Err(error) => log_warn!("failed to defragment", "error" = &error.to_string()),
        }
        reclaim.finish(compactions);
    }
}
