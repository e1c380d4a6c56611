//! Replaces the tables by a snapshot from the leader, while readers continue on the old ones.

use std::path::Path;
use std::sync::atomic::Ordering;

use eyrie_disk::tables::{Options, RedbTables};
use eyrie_disk::transfer;
use eyrie_raft::SnapshotMark;
use eyrie_state::State;

use crate::errors::Fatal;
use crate::log_info;
use crate::node::MemberState;

/// Installs the snapshot. The log already begins at `mark`, so the next start completes an installation that was
/// interrupted.
///
/// # Errors
/// The new tables cannot be used: the member must stop.
pub(super) fn install(shared: &MemberState, whole: &Path, mark: &SnapshotMark, options: Options) -> Result<(), Fatal> {
    let place = shared.data_dir.join("tables.redb");
    // From here on no commit and no defragmentation may change the file.
    shared.replacing_tables.store(true, Ordering::Release);
    shared.state.write().tables_mut().retire();
    transfer::install(whole, &place).map_err(|fault| Fatal::Other(fault.to_string()))?;
    let tables = RedbTables::open(&place, options).map_err(Fatal::tables)?;
    let handle = tables.handle();
    let state = State::open(tables).map_err(Fatal::halt)?;
    let (applied, term) = state.applied();
    if applied.0 != mark.index {
        return Err(Fatal::Other(format!(
            "the snapshot from the leader ends at entry {}, not {}: stop this member and start it with an empty --data-dir",
            applied.0, mark.index
        )));
    }
    let revision = state.revision();
    let keys = state.key_count();
    if let Ok(sizes) = handle.sizes() {
        shared.table_bytes.store(sizes.file_bytes, Ordering::Relaxed);
    }
    shared.lessor.with(|clock, now| clock.restart(term, state.leases(), now));
    let old = {
        let mut current = shared.state.write();
        shared.pinned_revisions.release_all();
        std::mem::replace(&mut *current, state)
    };
    *shared.tables.write() = handle;
    shared.replacing_tables.store(false, Ordering::Release);
    drop(old);
    shared.authenticator.follow(shared.state.read().auth());
    shared.update_peers();
    shared.progress.set_revision(revision);
    shared.progress.applied_up_to(applied.0, term.0);
    shared.pending.skip_to(applied.0);
    shared.watch_hub.skip_to(revision);
    shared.applied_changed.notify_waiters();
    shared.compaction_done.notify_waiters();
    shared.inbox.wake();
    log_info!("installed the snapshot from the leader", "index" = &applied.0, "revision" = &revision.0, "keys" = &keys);
    Ok(())
}
