//! Online defragmentation: copies the tables without unused space while reads and writes continue.
//!
//! ```text
//! copy a snapshot -> copy records added since, drop records dropped since -> ... -> last small step: swap
//! ```
//! The last step runs between two commits; changes are staged in memory meanwhile. After a crash at any point, one
//! complete file has the tables' name. The other has the temporary name and is deleted at the next start.

use std::{
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use eyrie_state::{Position, TableFault};

use super::{
    build::{TablesBuilder, copy_small},
    panic_guard::{damaged, io as io_fault},
    store::{POSITION_MAX, ReadTransaction},
    temporary_of,
    writer::{Shared, Writer},
};
use crate::{atomic, reclaim::HeldFile};

/// If a round copied fewer records than this, the last step follows.
const LAST_STEP_RECORDS: u64 = 1_000;
/// After this many rounds writes are faster than the copy; the last step then copies the rest.
const ROUNDS_MAX: u32 = 12;
const BATCH: usize = 512;
const BATCH_BYTES: usize = 128 * 1024;
/// Minimum pause after each chunk. The pause is half as long as the chunk took to read, copy and sync.
const REST_MIN: Duration = Duration::from_millis(2);

/// Rewrites the tables without unused space.
pub(super) fn defragment(shared: &Shared) -> Result<(), TableFault> {
    shared.check()?;
    let temporary = temporary_of(&shared.path);
    // Drops that aren't committed yet would be copied and leave unused space in the copy: right after a compaction,
    // most of it.
    shared.flush()?;
    check_room(shared)?;
    let first = shared.on_writer(|writer| {
        writer.drop_log = Some(Vec::new());
        writer.base()
    })?;
    let result = copy_and_swap(shared, first, temporary.clone());
    if result.is_err() {
        let _ = shared.on_writer(|writer| writer.drop_log = None);
        let _ = fs::remove_file(&temporary);
    }
    result
}

fn check_room(shared: &Shared) -> Result<(), TableFault> {
    let need = shared.base().header().bytes + shared.base().header().bytes / 8 + (8 << 20);
    let room = shared.disk_space.room_for_cure();
    if need <= room {
        return Ok(());
    }
    let what = format!(
        "not enough space to defragment: the copy needs {need} bytes, but there is room for {room}. Nothing was \
         changed. Even without defragmentation, writes reuse the free space inside the file. To shrink the file, \
         delete and compact more, or enlarge the disk"
    );
    Err(io_fault(&shared.path, what))
}

fn copy_and_swap(
    shared: &Shared,
    first: std::sync::Arc<ReadTransaction>,
    temporary: PathBuf,
) -> Result<(), TableFault> {
    let mut copy = TablesBuilder::create_throttled(&temporary, shared.options.cache_bytes, shared.disk_space.clone())?;
    let mut base = first;
    for _ in 0..ROUNDS_MAX {
        let copied = copy_records(&base, &mut copy, true)?;
        if copied < LAST_STEP_RECORDS {
            break;
        }
        let drops;
        (base, drops) =
            shared.on_writer(|writer| (writer.base(), writer.drop_log.replace(Vec::new()).unwrap_or_default()))?;
        copy.drop_records(&drops)?;
    }
    drop(base);
    let path = shared.path.clone();
    shared.on_writer(move |writer| swap(writer, copy, &temporary, path))?
}

/// Copies the records after the last copied one and returns their number.
fn copy_records(base: &ReadTransaction, copy: &mut TablesBuilder, throttled: bool) -> Result<u64, TableFault> {
    let from = copy.last().map_or(Position::default(), next_position);
    let mut reader = base.reader(from, POSITION_MAX)?;
    let mut copied = 0;
    let mut since = Instant::now();
    loop {
        let batch = reader.batch(BATCH, BATCH_BYTES)?;
        if batch.is_empty() {
            return Ok(copied);
        }
        copied += batch.len() as u64;
        let before = copy.chunks();
        for (at, tombstone, record) in &batch {
            copy.push_record(*at, *tombstone, record)?;
        }
        if throttled && copy.chunks() > before {
            thread::sleep((since.elapsed() / 2).max(REST_MIN));
            since = Instant::now();
        }
    }
}

/// The last step. Runs on the writer thread, so nothing is committed meanwhile.
fn swap(
    writer: &mut Writer,
    mut copy: TablesBuilder,
    temporary: &std::path::Path,
    path: PathBuf,
) -> Result<(), TableFault> {
    let base = writer.base();
    copy.drop_records(&writer.drop_log.take().unwrap_or_default())?;
    copy_records(&base, &mut copy, false)?;
    copy_small(&base, &mut copy)?;
    copy.finish_tables(base.header().applied)?;
    if copy.header() != base.header() {
        return Err(damaged(&path, "the defragmented copy differs from the tables; the copy was deleted"));
    }
    let store = copy.into_store();
    let old = HeldFile::open(&path);
    atomic::rename(temporary, &path).map_err(|e| io_fault(&path, e))?;
    writer.replace_store(store.renamed(&path), old)
}

fn next_position(at: Position) -> Position {
    match at.sub.checked_add(1) {
        Some(sub) => Position { main: at.main, sub },
        None => Position { main: at.main.saturating_add(1), sub: 0 },
    }
}
