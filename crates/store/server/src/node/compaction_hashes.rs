//! The hash of each of the last compacted revisions, from before its compaction. etcd answers `HashKV` with it, so that
//! a revision keeps its hash. As there, a restart forgets them.

use std::collections::VecDeque;

use eyrie_disk::lower_thread_priority;
use eyrie_state::{HashOutput, HashPlan, Records, Revision};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::RevisionPin;
use crate::limits::{COMPACTION_HASHES_MAX, COMPACTION_HASHES_RUNNING_MAX};

/// Has no value while the hash is computed, and none after it has failed.
type FutureHash = watch::Receiver<Option<HashOutput>>;

#[derive(Debug, Default)]
pub(crate) struct CompactionHashes(Mutex<VecDeque<(Revision, FutureHash)>>);

impl CompactionHashes {
    /// Whether another hash may be computed. A log that is applied again can have thousands of compactions.
    pub(super) fn has_room(&self) -> bool {
        let is_running = |hash: &FutureHash| hash.has_changed().is_ok();
        self.0.lock().iter().filter(|(_, hash)| is_running(hash)).count() < COMPACTION_HASHES_RUNNING_MAX
    }

    /// Computes the hash on another thread. The pin delays the compaction meanwhile, which could not reuse any page.
    pub(super) fn remember(&self, revision: Revision, plan: HashPlan<impl Records>, pin: RevisionPin) {
        let (sender, hash) = watch::channel(None);
        let mut hashes = self.0.lock();
        if hashes.len() == COMPACTION_HASHES_MAX {
            hashes.pop_front();
        }
        hashes.push_back((revision, hash));

        // Without the thread or after damage, the hash is computed when it is asked for, and reports that.
        let _ = std::thread::Builder::new().name("hash".into()).spawn(move || {
            lower_thread_priority();
            sender.send_replace(plan.run().ok());
            drop(pin);
        });
    }

    /// The remembered hash, once it is computed.
    pub(crate) async fn find(&self, revision: Revision) -> Option<HashOutput> {
        let mut hash = self.0.lock().iter().find(|(of, _)| *of == revision)?.1.clone();
        *hash.wait_for(Option::is_some).await.ok()?
    }
}
