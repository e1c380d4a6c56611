//! Compares Milvus with the receipt of its restore.

use std::collections::BTreeMap;

use eyrie_archive::{ErrorKind, Result};
use eyrie_catalog::Revision;
use eyrie_catalog::record::{CheckState, Collection, MissingWrites};
use eyrie_milvus_formats::Roots;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{LogPositions, Presence, ReplayScan, ReplayedShard, StoredSegments};
use eyrie_source::receipt::{ReplaySummary, RestoreReceipt};

use super::{CheckResult, WriteChecker};

impl WriteChecker {
    /// Checks the writes of the restore whose store began at this revision.
    pub(crate) async fn check_replay(&self, first_revision: Revision) -> Result<CheckResult> {
        let receipt = RestoreReceipt::read(&self.backup.source).await?;
        let receipt = receipt.filter(|receipt| receipt.first_revision == first_revision);
        let Some(replay) = receipt.and_then(|receipt| receipt.replay) else {
            return Ok((CheckState::Unknown, Vec::new()));
        };

        let mut worst = Presence::Present;
        let mut missing = Vec::new();
        for roots in &self.instances {
            for (shard, presence) in self.judge_shards(roots, &replay, first_revision).await? {
                worst = worst.max(presence);
                if presence == Presence::Missing {
                    let collection = Collection { id: shard.collection.0, name: None };
                    MissingWrites { collection, inserts: shard.inserts, deletes: shard.deletes, from_ms: None }
                        .add_to(&mut missing);
                }
            }
        }

        let state = match worst {
            Presence::Present => CheckState::Closed,
            Presence::Unknown => CheckState::Unknown,
            Presence::Waiting => CheckState::Waiting,
            Presence::Missing => CheckState::Missing,
        };
        Ok((state, missing))
    }

    /// The verdict on each replayed shard that this Milvus still has.
    async fn judge_shards(
        &self,
        roots: &Roots,
        replay: &ReplaySummary,
        first_revision: Revision,
    ) -> Result<Vec<(ReplayedShard, Presence)>> {
        let has_started = self.has_started(roots, first_revision).await?;
        let scanned = if has_started { self.scan_queue(roots, replay).await } else { Ok(Vec::new()) };
        let scans = match scanned {
            // A Woodpecker that was emptied while it ran has a footer without its blocks. Then the segments decide.
            Err(error) if error.kind == ErrorKind::SourceUnusable => Vec::new(),
            scanned => scanned?,
        };
        let positions = self.read_positions(roots).await?;
        let unread = ReplayScan::new(replay.end_ms);

        let mut verdicts = Vec::new();
        for (index, (channel, shards)) in replay.channels.iter().enumerate() {
            let shards = pair_with_checkpoints(channel, shards, &positions);
            let presences = if has_started {
                let prefixes = list_prefixes(roots, &shards);
                let stored = self.read_segments(roots, prefixes).await?;
                scans.get(index).unwrap_or(&unread).judge(&shards, &stored)
            } else {
                vec![Presence::Waiting; shards.len()]
            };
            verdicts.extend(shards.into_iter().map(|(shard, _)| shard.clone()).zip(presences));
        }
        Ok(verdicts)
    }

    /// Milvus saves its clock at its start.
    async fn has_started(&self, roots: &Roots, first_revision: Revision) -> Result<bool> {
        let key = LogPositions::clock_key(roots);
        let mut has_started = false;
        self.backup
            .source
            .pairs_now(key.as_bytes(), |pair| has_started |= pair.mod_revision > first_revision.0)
            .await?;
        Ok(has_started)
    }

    /// One scan for each channel of the replay; none without a queue.
    async fn scan_queue(&self, roots: &Roots, replay: &ReplaySummary) -> Result<Vec<ReplayScan>> {
        let positions = self.read_positions(roots).await?;
        let Some(mut queue) = self.open_queue(&positions)? else { return Ok(Vec::new()) };

        let kind = queue.kind;
        let mut scans = Vec::new();
        for name in replay.channels.keys() {
            let mut probe = queue.probe(name);
            let mut scan = ReplayScan::new(replay.end_ms);
            // Pulsar may drop what Milvus has read, before any flush.
            if !probe.reader.read(&probe.channel, kind.start(), 1).await?.lacks_beginning {
                probe.search(kind.start(), |message| scan.push(message)).await?;
            }
            scans.push(scan);
        }
        Ok(scans)
    }
}

/// Leaves out the shards of dropped collections.
fn pair_with_checkpoints<'s>(
    channel: &str,
    shards: &'s [ReplayedShard],
    positions: &LogPositions,
) -> Vec<(&'s ReplayedShard, HybridTs)> {
    // of two shards of a collection, the first counts
    let live = positions.shards.iter().rev().filter(|live| live.physical == channel);
    let checkpoints: BTreeMap<_, _> = live.map(|live| (live.collection, live.checkpoint)).collect();
    shards.iter().filter_map(|shard| Some((shard, *checkpoints.get(&shard.collection)?))).collect()
}

fn list_prefixes(roots: &Roots, shards: &[(&ReplayedShard, HybridTs)]) -> Vec<String> {
    let segments = shards.iter().flat_map(|(shard, _)| &shard.segments);
    segments.flat_map(|segment| StoredSegments::prefixes_of_segment(roots, segment.path)).collect()
}
