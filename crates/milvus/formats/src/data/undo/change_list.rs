//! The writes of one key in little memory: there may be millions of keys.

use std::num::NonZeroU64;

use super::history::{ANY_PARTITION, Change, StoredRow};
use crate::ids::{HybridTs, PartitionId};

/// Most keys have an earlier row, the mistake, and its undo. Lists that grew one by one would fragment the heap.
const USUAL_LEN: usize = 3;
/// An offset has 56 bits.
const OFFSET_LEN: usize = 7;

/// Inserts and deletes. Inserts with the same time and partition keep their order.
#[derive(Clone, Debug, Default)]
pub(super) struct ChangeList(Vec<Entry>);

/// An insert, a delete, or both with the same time, in 32 bytes.
#[derive(Clone, Copy, Debug)]
struct Entry {
    time: HybridTs,
    partition: PartitionId,
    digest: Option<NonZeroU64>,
    offset: [u8; OFFSET_LEN],
    delete: Option<Scope>,
}

/// The partitions of a delete.
#[derive(Clone, Copy, Debug)]
enum Scope {
    Own,
    All,
}

impl ChangeList {
    /// Adds a write, unless it is a known delete.
    pub(super) fn add(&mut self, Change { time, partition, row }: Change) {
        match row {
            Some(row) => {
                let has_room =
                    |entry: &Entry| entry.digest.is_none() && [partition, ANY_PARTITION].contains(&entry.partition);
                let entry = self.find_or_push(time, partition, has_room);
                entry.partition = partition;
                entry.digest = Some(row.digest);
                entry.offset.copy_from_slice(&row.offset.to_le_bytes()[..OFFSET_LEN]);
            }
            None if partition.0 <= 0 => self.add_delete(time, ANY_PARTITION, Scope::All),
            None => self.add_delete(time, partition, Scope::Own),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Change> {
        self.0.iter().flat_map(|entry| entry.to_delete().into_iter().chain(entry.to_insert()))
    }

    fn add_delete(&mut self, time: HybridTs, partition: PartitionId, scope: Scope) {
        if self.iter().all(|known| known != Change { time, partition, row: None }) {
            let has_room =
                |entry: &Entry| entry.delete.is_none() && [entry.partition, ANY_PARTITION].contains(&partition);
            self.find_or_push(time, partition, has_room).delete = Some(scope);
        }
    }

    fn find_or_push(
        &mut self,
        time: HybridTs,
        partition: PartitionId,
        has_room: impl Fn(&Entry) -> bool,
    ) -> &mut Entry {
        let len = self.0.len();
        let position = self.0.iter().position(|entry| entry.time == time && has_room(entry)).unwrap_or(len);
        if position == len {
            if len == self.0.capacity() {
                self.0.reserve_exact(if len == 0 { USUAL_LEN } else { len.div_ceil(2) });
            }
            self.0.push(Entry { time, partition, digest: None, offset: [0; OFFSET_LEN], delete: None });
        }
        &mut self.0[position]
    }
}

impl Entry {
    fn to_delete(self) -> Option<Change> {
        let partition = match self.delete? {
            Scope::Own => self.partition,
            Scope::All => ANY_PARTITION,
        };
        Some(Change { time: self.time, partition, row: None })
    }

    fn to_insert(self) -> Option<Change> {
        let mut offset = [0; 8];
        offset[..OFFSET_LEN].copy_from_slice(&self.offset);
        let row = StoredRow { digest: self.digest?, offset: u64::from_le_bytes(offset) };
        Some(Change { time: self.time, partition: self.partition, row: Some(row) })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn make_change(time: u64, partition: i64, value: u64) -> Change {
        let row = NonZeroU64::new(value).map(|digest| StoredRow { digest, offset: value << 50 });
        let partition = if row.is_some() { partition.abs() } else { partition };
        Change { time: HybridTs(time), partition: PartitionId(partition), row }
    }

    #[test]
    fn a_row_that_was_overwritten_and_restored_takes_96_bytes() {
        let mut list = ChangeList::default();
        for (time, partition, value) in [(2, -1, 0), (2, 1, 8), (1, 1, 7), (3, 1, 7), (3, 1, 0)] {
            list.add(make_change(time, partition, value));
        }
        assert_eq!(list.0.capacity() * size_of::<Entry>(), 96);
    }

    proptest! {
        #[test]
        fn it_returns_what_was_added(writes in prop::collection::vec((1..3u64, 0..3usize, 0..3u64), 0..12)) {
            let mut list = ChangeList::default();
            let mut added = Vec::new();
            for (time, partition, value) in writes {
                let change = make_change(time, [-1, 1, 2][partition], value);
                list.add(change);
                if change.row.is_some() || !added.contains(&change) {
                    added.push(change);
                }
            }

            let mut listed: Vec<Change> = list.iter().collect();
            for changes in [&mut added, &mut listed] {
                changes.sort_by_key(|change| (change.time, change.partition, change.row.is_some()));
            }
            prop_assert_eq!(listed, added);
        }
    }
}
