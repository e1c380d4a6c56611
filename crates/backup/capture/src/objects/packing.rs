//! Collects small objects in packs while many are waiting.
//!
//! For the tracker, such an object is still being copied until its pack is stored. A running Milvus writes a few
//! objects at a time; these get files of their own, so that no revision waits for a pack to fill.

use std::collections::BTreeSet;

use bytes::Bytes;
use eyrie_archive::Result;
use eyrie_archive::unguarded::pack::PackWriter;
use eyrie_catalog::Entry;
use eyrie_catalog::names::PackId;
use tokio::time::Instant;

use super::copy::{CopyFault, CopyResult, SmallObjects, of_upload};
use super::{Finished, Mirror};
use crate::limits::{PACKS_AT_ONCE, PIECE_AGE};

/// The packs of a mirror that are not stored yet.
#[derive(Debug, Default)]
pub(super) struct Packing {
    /// The number of waiting objects from which they are packed; `None` for never.
    from: Option<usize>,
    is_on: bool,
    pub(super) filling: Option<OpenPack>,
    pub(super) storing: BTreeSet<PackId>,
}

#[derive(Debug)]
pub(super) struct OpenPack {
    writer: PackWriter,
    objects: Vec<Entry>,
    since: Instant,
}

impl Packing {
    /// Forgets all packs, whose jobs were cancelled.
    pub(super) fn reset(&mut self) {
        *self = Self { from: self.from, ..Self::default() };
    }

    /// What the next jobs do with small objects. Once packing has begun, it goes on until none is waiting.
    pub(super) fn choose(&mut self, waiting: usize) -> SmallObjects {
        self.is_on = self.from.is_some_and(|from| waiting >= from || self.is_on && waiting > 0);
        if self.is_on { SmallObjects::LeaveForPack } else { SmallObjects::Store }
    }

    /// Whether the archive's bucket is too slow for further objects.
    pub(super) fn is_congested(&self) -> bool {
        self.storing.len() >= PACKS_AT_ONCE
    }
}

impl Mirror {
    /// Packs small objects whenever at least this many objects are waiting; 0 for never.
    pub fn pack_from(&mut self, waiting: usize) {
        self.packing.from = (waiting > 0).then_some(waiting);
    }

    /// Adds an object that a job has left for a pack.
    pub(super) fn add_to_pack(&mut self, copied: Entry, file: &Bytes) -> Result<()> {
        let new = || OpenPack { writer: PackWriter::default(), objects: Vec::new(), since: Instant::now() };
        let pack = self.packing.filling.get_or_insert_with(new);
        let stored = pack.writer.add(&copied, file)?.stored;
        pack.objects.push(Entry { stored, ..copied });
        if pack.writer.is_full() {
            self.store_pack();
        }
        Ok(())
    }

    /// Stores a pack that is not full if nothing more is coming, or if it has delayed its revisions long enough.
    pub(super) fn store_pack_if_due(&mut self) {
        let is_last = self.jobs.len() == self.packing.storing.len() && self.tracker.waiting() == 0;
        let is_aged = self.packing.filling.as_ref().is_some_and(|pack| pack.since.elapsed() >= PIECE_AGE);
        if (is_last || is_aged) && !self.packing.is_congested() {
            self.store_pack();
        }
    }

    fn store_pack(&mut self) {
        let Some(OpenPack { writer, objects, .. }) = self.packing.filling.take() else { return };
        let id = writer.id();
        let bucket = self.copier.to.clone();
        self.packing.storing.insert(id);
        self.jobs.spawn(async move { Finished::Pack(id, objects, writer.store(&bucket).await.map_err(of_upload)) });
    }

    /// Ends the copies of the objects in a pack.
    ///
    /// # Errors
    /// The pack can't be stored, and another attempt would not help.
    pub(super) fn take_in_pack(
        &mut self,
        id: PackId,
        objects: Vec<Entry>,
        outcome: Result<(), CopyFault>,
    ) -> Result<()> {
        self.packing.storing.remove(&id);
        match outcome {
            Ok(()) => {
                for one in objects {
                    let path = one.source.to_string();
                    self.take_in_copy(path, CopyResult { copied: vec![one], ..CopyResult::default() });
                }
            }
            Err(CopyFault::Permanent(error)) => return Err(error),
            Err(fault) => {
                if let CopyFault::Transient(error) = fault {
                    self.note_failure(error);
                }
                objects.into_iter().for_each(|one| self.later(one.source.into()));
            }
        }
        Ok(())
    }
}
