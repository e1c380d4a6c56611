//! A compaction of a full store frees the space on every member. Guides for etcd often run `defrag` on one member only, and
//! the other members would then raise the alarm NOSPACE again.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

use crate::node::background::run_background;
use crate::store::Store;
use crate::{log_info, log_warn};

/// The compactions that were applied under the alarm NOSPACE, and whose space is still in the file.
#[derive(Debug, Default)]
pub(crate) struct Reclaim {
    compactions: AtomicU64,
    requested: Notify,
}

impl Reclaim {
    /// Notes one such compaction.
    pub(crate) fn request(&self) {
        self.compactions.fetch_add(1, Ordering::AcqRel);
        self.requested.notify_one();
    }

    /// Whether the file is about to shrink, so that its size does not tell whether the store is full.
    pub(crate) fn is_pending(&self) -> bool {
        self.compactions.load(Ordering::Acquire) > 0
    }
}

/// Defragments after each such compaction, until dropped.
pub(super) async fn reclaim_space(store: &Store) {
    let reclaim = &store.shared().reclaim;
    loop {
        reclaim.requested.notified().await;
        let compactions = reclaim.compactions.load(Ordering::Acquire);
        if compactions == 0 {
            continue;
        }

        store.compaction_finished().await;
        let member = store.clone();
        match run_background("defragment", move || member.defragment()).await {
            Ok(Ok(())) => log_info!("defragmented after the compaction of a full store"),
            Ok(Err(fault)) => log_warn!("failed to defragment", "error" = &fault.to_string()),
            Err(error) => log_warn!("failed to defragment", "error" = &error.to_string()),
        }
        reclaim.compactions.fetch_sub(compactions, Ordering::AcqRel);
    }
}
