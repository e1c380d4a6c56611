//! Makes an import that loses the order of rows serve the newest row of each primary key, as Milvus did.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::findings::CollectionWarning;
use eyrie_archive::{Archive, Result};
use eyrie_milvus_formats::logical::{Deletes, RepeatedKeys};
use eyrie_paged::Sorter;

use super::contents::Contents;
use super::copy::Binlog;
use super::log_files::undecodable;
use super::point::Reader;
use super::temporary_log::{TemporaryFile, TemporaryLog};

/// The hashes that occur more than once in a sorted sequence.
struct RepeatedHashes(BTreeSet<u64>);

impl Reader<'_> {
    /// Counts the live rows, and gives the collection deletes for those that a newer row hides.
    pub(super) async fn count_newest_rows(&mut self, contents: &mut Contents) -> Result<()> {
        let mut hashes = Sorter::default();
        contents.count_live_rows(self.archive, |key| hashes.push(key.spread(), ())).await;
        let RepeatedHashes(hashes) = hashes.finish();
        if hashes.is_empty() || contents.live_rows.is_none() {
            return Ok(());
        }

        let mut repeated = RepeatedKeys::default();
        let rows = contents.count_rows(self.archive, None, |segment, key, time| {
            if hashes.contains(&key.spread()) {
                repeated.add(segment, key, time);
            }
        });
        let rows = rows.await?;
        let (deletes, older) = repeated.delete_older();
        contents.live_rows = Some(rows - older);

        contents.add_deletes(self.archive, &deletes)?;

        let name = contents.at_point.archived.name();
        if older > 0 {
            self.warn(&name, CollectionWarning::OlderRowsLeftOut(older));
        }
        if let count @ 1.. = repeated.count_in_several_partitions() {
            self.warn(&name, CollectionWarning::KeysInSeveralPartitions(count));
        }
        Ok(())
    }
}

impl Contents {
    /// Gives segments further deletes, by their IDs.
    pub(super) fn add_deletes(&mut self, archive: &Archive, deletes: &BTreeMap<i64, Deletes>) -> Result<()> {
        let file = TemporaryFile::create(&archive.scratch)?;
        let partitions = &mut self.at_point.archived.backup.partition_backups;
        for segment in partitions.iter_mut().flat_map(|partition| &mut partition.segment_backups) {
            let Some(deletes) = deletes.get(&segment.segment_id) else { continue };
            for (path, bytes) in segment.add_deletes(deletes).map_err(undecodable)? {
                self.binlogs.insert(path, Binlog::Replayed(TemporaryLog::write(&file, &bytes)?));
            }
        }
        Ok(())
    }
}

impl FromIterator<(u64, ())> for RepeatedHashes {
    fn from_iter<I: IntoIterator<Item = (u64, ())>>(sorted: I) -> Self {
        let mut last = None;
        Self(sorted.into_iter().map(|(hash, ())| hash).filter(|hash| last.replace(*hash) == Some(*hash)).collect())
    }
}
