//! Writes staged changes to redb.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use eyrie_state::{Position, TableFault};

use super::{
    buffer::{Buffer, Steps},
    build::drop_from,
    format::{self, ABOUT, HEADER_KEY, HISTORY, KEY_LEN, SMALL, TableHeader},
    panic_guard::damaged,
    store::ReadTransaction,
};

/// Commits all frozen buffers in one redb transaction, in order. The inner error is a record out of order.
#[allow(clippy::type_complexity)]
pub(super) fn write(
    base: &ReadTransaction,
    frozen: &[Arc<Buffer>],
) -> Result<Result<(TableHeader, Vec<Position>), TableFault>, redb::Error> {
    let mut header = *base.header();
    let mut all_drops = Vec::new();
    let mut w = base.store().db()?.begin_write()?;
    w.set_quick_repair(true);
    {
        let mut history = w.open_table(HISTORY)?;
        let mut small = w.open_table(SMALL)?;
        for buffer in frozen {
            let steps = buffer.steps();
            if !add_records(&mut history, &steps, &mut header)? {
                return Ok(Err(damaged(base.store().path(), "a record is out of order")));
            }
            let own = |at: &Position| steps.records.binary_search_by_key(at, |r| r.at).is_ok();
            let drops: Vec<Position> = steps.drops.keys().filter(|at| !own(at)).copied().collect();
            drop_from(&mut history, &drops, &mut header)?;
            all_drops.extend(drops);
            put_small(&mut small, &steps, &mut header)?;
            header.applied = steps.applied.unwrap_or(header.applied);
        }
        w.open_table(ABOUT)?.insert(HEADER_KEY, &header.encode()[..])?;
    }
    w.commit()?;
    Ok(Ok((header, all_drops)))
}

fn add_records(
    history: &mut redb::Table<'_, &'static [u8; KEY_LEN], &'static [u8]>,
    steps: &Steps,
    header: &mut TableHeader,
) -> Result<bool, redb::Error> {
    let mut scratch = Vec::new();
    let mut cursor = history.upper_bound_mut(Bound::<&[u8; KEY_LEN]>::Unbounded)?;
    for r in steps.records.iter().filter(|r| !steps.drops.contains_key(&r.at)) {
        let key = format::key(r.at);
        format::encode_record(&key, r.tombstone, &r.record, &mut scratch);
        match cursor.insert_before(&key, &scratch[..]) {
            Ok(()) => header.record_added(&scratch),
            Err(redb::CursorError::Storage(e)) => return Err(e.into()),
            Err(_) => return Ok(false),
        }
    }
    cursor.close()?;
    Ok(true)
}

fn put_small(
    small: &mut redb::Table<'_, &'static [u8], &'static [u8]>,
    steps: &Steps,
    header: &mut TableHeader,
) -> Result<(), redb::Error> {
    let mut scratch = Vec::new();
    let rows: &BTreeMap<_, _> = &steps.small;
    for ((bucket, key), values) in rows {
        let Some((_, value)) = values.last() else { continue };
        let key = format::small_key(*bucket, key);
        match value {
            Some(value) => {
                format::encode_small(&key, value, &mut scratch);
                if let Some(old) = small.insert(&key[..], &scratch[..])? {
                    header.small_dropped(&key, old.value());
                }
                header.small_added(&key, &scratch);
            }
            None => {
                if let Some(old) = small.remove(&key[..])? {
                    header.small_dropped(&key, old.value());
                }
            }
        }
    }
    Ok(())
}

/// The bytes of all pages in use. Those that a commit has dropped are freed by the commits after it.
pub(super) fn count_used_bytes(base: &ReadTransaction) -> Result<u64, redb::Error> {
    let db = base.store().db()?;
    for _ in 0..2 {
        let mut empty = db.begin_write()?;
        empty.set_quick_repair(true);
        empty.commit()?;
    }
    let unused = db.begin_write()?;
    let stats = unused.stats()?;
    unused.abort()?;
    Ok(stats.allocated_pages() * stats.page_size() as u64)
}
