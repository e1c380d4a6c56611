//! Follows logs of a Woodpecker service. Its servers have the segments until they are completed and copied to the
//! bucket. The keys say which segments exist and which servers have each.
//!
//! A server returns only entries that Milvus has confirmed to it as acknowledged. It keeps that mark in memory, so
//! after its restart it *withholds* the entries of an active segment.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use eyrie_milvus_formats::wal::{WoodpeckerSegment, WoodpeckerState};
use eyrie_object_storage::bucket::Bucket;
use tokio::time::Instant;

use super::Position;
use super::log::Log;
use super::read_ahead::ReadAhead;
use super::scan::{Scan, SegmentEnd};
use super::servers::{Fetched, GrpcLogStore, LogStore, Servers, describe_withheld};
use crate::{Batch, Channel, Error, Result, limits};

type Segments = BTreeMap<i64, WoodpeckerSegment>;

pub(super) struct ServiceReader {
    bucket: Bucket,
    servers: Servers,
    /// All servers of the service, once a read with archived keys has needed them.
    members: Option<Vec<String>>,
    /// The highest segment that this reader has read to its end in each log.
    reached: BTreeMap<u64, i64>,
    withheld: Option<Withheld>,
    /// The last message of a log, if the last read has failed because the servers withhold that.
    withheld_end: Option<(u64, Position)>,
    /// The blocks that the last read has downloaded, for a read from this message of this log.
    ahead: Option<((u64, Position), ReadAhead)>,
}

/// An entry that a server has stored, and that none returns.
#[derive(Clone, Copy)]
struct Withheld {
    log_id: u64,
    position: Position,
    /// Whether the servers have shown that no entry follows it.
    is_last: bool,
    seen_at: Instant,
}

/// Where the read of a segment stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    BatchEnded,
    /// At the end of a segment to which nothing can be added.
    Closed,
    /// After the last entry so far of an active segment.
    Reached,
    /// At an entry that is stored nowhere.
    Absent,
    /// See [`Withheld`].
    Withheld {
        is_last: bool,
    },
}

impl ServiceReader {
    pub(super) fn new(bucket: &Bucket) -> Self {
        Self::with_store(bucket, Box::new(GrpcLogStore::default()))
    }

    fn with_store(bucket: &Bucket, store: Box<dyn LogStore>) -> Self {
        let servers = Servers::new(store, bucket);
        Self {
            bucket: bucket.clone(),
            servers,
            members: None,
            reached: BTreeMap::new(),
            withheld: None,
            withheld_end: None,
            ahead: None,
        }
    }

    /// See [`crate::QueueReader::read`].
    pub(super) async fn read(&mut self, id: u64, channel: &Channel, from: Position, max_bytes: usize) -> Result<Batch> {
        self.withheld_end = None;
        let mut scan = Scan::new(Log::new(&self.bucket, id)?, from, max_bytes);
        if let Some((_, ahead)) = self.ahead.take().filter(|(last, _)| *last == (id, from)) {
            scan.ahead = ahead;
        }
        let outcome = match &channel.later_servers {
            None => self.follow(&mut scan, id, &channel.segments).await,
            Some(known) => self.search(&mut scan, id, &channel.segments, known).await,
        };

        if matches!(outcome, Ok(false)) {
            self.ahead = scan.last_position().map(|last| ((id, last), std::mem::take(&mut scan.ahead)));
        }

        let has_advanced = scan.batch.last().is_some_and(|last| last.id != from.id());
        match outcome {
            Ok(true) => Ok(scan.batch.finish_at_end()),
            // the next read reports the failure
            Err(error) if !has_advanced => Err(error),
            Ok(false) | Err(_) => Ok(scan.batch.finish_early()),
        }
    }

    /// See [`crate::QueueReader::ends_with`].
    pub(super) fn ends_with(&self, id: u64, position: Position) -> bool {
        self.withheld_end == Some((id, position))
    }

    /// Whether the last two segments have a message. The last one may just have been begun.
    pub(super) async fn has_recent_messages(&mut self, id: u64, channel: &Channel) -> Result<bool> {
        let segment = channel.segments.keys().rev().take(2).min().copied().unwrap_or_default();
        Ok(!self.read(id, channel, Position { segment, entry: 0 }, 0).await?.messages.is_empty())
    }

    /// Reads with current keys. Returns whether it has reached the end of the log.
    async fn follow(&mut self, scan: &mut Scan, id: u64, segments: &Segments) -> Result<bool> {
        let Some((&newest, last)) = segments.last_key_value() else { return Ok(true) };
        // Such an ID is one of another log. A server that is asked for it would take that segment for the active one.
        let reached = self.reached.get(&id).map_or(newest, |reached| newest.max(*reached));
        if scan.next.segment > reached.saturating_add(1) {
            return Ok(true);
        }

        // Current keys show that no later segment exists, and the servers may not have been started yet.
        let may_be_over = last.state != WoodpeckerState::Active;
        let unknown = guess_segment(segments);

        loop {
            let number = scan.next.segment;
            let (known, segment) = segments.range(number..).next().unwrap_or((&number, &unknown));
            if *known > number {
                // Retention has deleted the segment.
                if !scan.batch.try_skip_gap() {
                    return Ok(false);
                }
                scan.enter_segment(*known);
                continue;
            }

            let stop = match self.read_segment(scan, id, segment).await {
                Err(_) if may_be_over && number > newest && !scan.ends_in_segment() => return Ok(true),
                stop => stop?,
            };
            let is_active = segment.state == WoodpeckerState::Active;
            match stop {
                Stop::BatchEnded => return Ok(false),
                Stop::Closed => {}
                Stop::Reached | Stop::Absent if is_active && number >= newest => return Ok(true),
                Stop::Reached | Stop::Absent if is_active => return Err(describe_unfinished(id, number)),
                Stop::Reached | Stop::Absent => {
                    if !scan.batch.try_skip_gap() {
                        return Ok(false);
                    }
                }
                Stop::Withheld { is_last } => {
                    self.withheld_end = (is_last && is_active && number >= newest).then_some((id, scan.next));
                    return Err(describe_withheld(id, number));
                }
            }

            let Some(following) = number.checked_add(1) else { return Ok(true) };
            scan.enter_segment(following);
            self.reached.insert(id, reached.max(number));
        }
    }

    /// Reads with archived keys, which may be missing any number of segments. Returns whether it has reached the end of
    /// the log.
    async fn search(&mut self, scan: &mut Scan, id: u64, segments: &Segments, known: &[String]) -> Result<bool> {
        loop {
            let number = scan.next.segment;
            let stop = match segments.range(number..).next() {
                Some((keyed, segment)) if *keyed == number => self.read_keyed_segment(scan, id, segment).await?,
                // Retention has deleted the segment.
                Some(_) => Stop::Absent,
                None => self.read_later_segment(scan, id, known).await?,
            };

            let Some(following) = number.checked_add(1) else { return Ok(true) };
            let later = match (stop, segments.range(following..).next()) {
                (Stop::BatchEnded, _) => return Ok(false),
                (Stop::Withheld { is_last: false }, _) => return Err(describe_withheld(id, number)),
                (Stop::Closed, _) => Some(following),
                (_, Some((keyed, _))) => Some(*keyed),
                (_, None) => self.find_later_segment(scan, id, following, known).await?,
            };
            if matches!(stop, Stop::Withheld { .. }) {
                self.withheld_end = later.is_none().then_some((id, scan.next));
                return Err(describe_withheld(id, number));
            }

            let Some(later) = later else { return Ok(true) };
            let has_gap = stop == Stop::Absent || later > following;
            if has_gap && !scan.batch.try_skip_gap() {
                return Ok(false);
            }
            scan.enter_segment(later);
        }
    }

    /// The servers may still have a sealed segment that was lost with the bucket.
    async fn read_keyed_segment(&mut self, scan: &mut Scan, id: u64, segment: &WoodpeckerSegment) -> Result<Stop> {
        let stop = self.read_segment(scan, id, segment).await?;
        if stop != Stop::Absent || segment.state != WoodpeckerState::Sealed || segment.servers.is_empty() {
            return Ok(stop);
        }

        // They need not have it, so the gap stands whatever their failure is.
        match self.read_servers(scan, id, segment).await {
            Ok(stop @ (Stop::BatchEnded | Stop::Closed)) => Ok(stop),
            Ok(_) | Err(_) => Ok(Stop::Absent),
        }
    }

    /// Reads a segment that is newer than the keys.
    async fn read_later_segment(&mut self, scan: &mut Scan, id: u64, known: &[String]) -> Result<Stop> {
        let segment = match self.describe_later_segment(known).await {
            Ok(segment) => segment,
            Err(error) => return read_bucket(scan).await?.ok_or(error),
        };

        let stop = self.read_segment(scan, id, &segment).await?;
        let number = scan.next.segment;
        if stop == Stop::Absent && !scan.log.list(number).await?.is_empty() {
            let cause = format!(
                "segment {number} of Woodpecker's log {id} is not on any server, and is unfinished in the bucket"
            );
            return Err(Error::unavailable(cause));
        }
        Ok(stop)
    }

    /// The lowest segment from `first` on that the bucket or a server has.
    async fn find_later_segment(
        &mut self,
        scan: &mut Scan,
        id: u64,
        first: i64,
        known: &[String],
    ) -> Result<Option<i64>> {
        let in_bucket = scan.log.first_segment_from(first).await?;
        let segment = self.describe_later_segment(known).await?;
        for number in first..first.saturating_add(limits::WOODPECKER_LATER_SEGMENTS) {
            if in_bucket == Some(number) || self.servers.has_segment(id, number, &segment).await? {
                return Ok(Some(number));
            }
        }
        Ok(in_bucket)
    }

    /// Milvus chooses the servers of each segment again, so any member may have one that is newer than the keys.
    async fn describe_later_segment(&mut self, known: &[String]) -> Result<WoodpeckerSegment> {
        if self.members.is_none() {
            self.members = Some(self.servers.list_members(known).await?);
        }

        let servers = self.members.clone().unwrap_or_default();
        let read_quorum = servers.len().saturating_sub(limits::WOODPECKER_SILENT_SERVERS_MAX).max(1);
        Ok(WoodpeckerSegment { state: WoodpeckerState::Active, last_entry: -1, servers, read_quorum })
    }

    async fn read_segment(&mut self, scan: &mut Scan, id: u64, segment: &WoodpeckerSegment) -> Result<Stop> {
        if segment.state == WoodpeckerState::Active {
            let stop = self.read_servers(scan, id, segment).await;
            if matches!(stop, Ok(Stop::BatchEnded | Stop::Closed | Stop::Reached)) {
                return stop;
            }
            // the keys may be those of an archive
            return read_bucket(scan).await?.map_or(stop, Ok);
        }

        if segment.last_entry < 0 && scan.next.entry == 0 {
            return Ok(Stop::Closed);
        }
        if let Some(stop) = read_bucket(scan).await? {
            return Ok(stop);
        }
        // The servers may still have a sealed segment, but Milvus does not look there.
        if segment.state == WoodpeckerState::Sealed || segment.servers.is_empty() {
            return Ok(Stop::Absent);
        }
        self.read_servers(scan, id, segment).await
    }

    async fn read_servers(&mut self, scan: &mut Scan, id: u64, segment: &WoodpeckerSegment) -> Result<Stop> {
        let is_active = segment.state == WoodpeckerState::Active;
        let mut has_waited = false;
        while is_active || scan.next.entry <= segment.last_entry {
            let is_at_tail = is_active && scan.ends_in_segment();
            let fetched = if is_at_tail {
                self.servers.fetch_at_tail(id, scan.next, segment).await?
            } else {
                self.servers.fetch(id, scan.next, segment).await?
            };

            match fetched {
                Fetched::Entries(entries) => {
                    take(scan, id, entries)?;
                    if scan.batch.is_full() {
                        return Ok(Stop::BatchEnded);
                    }
                }
                Fetched::End if is_active => break,
                Fetched::Nothing if is_at_tail => return Ok(Stop::Reached),
                Fetched::End | Fetched::Nothing => {
                    if let Some(known) = self.withheld.filter(|known| known.is_current(id, scan.next)) {
                        return Ok(Stop::Withheld { is_last: known.is_last });
                    }
                    let stop = self.look_for_entry(id, scan.next, segment).await?;
                    let Stop::Withheld { is_last } = stop else { return Ok(stop) };
                    if has_waited || scan.next.entry > 0 {
                        let seen_at = Instant::now();
                        self.withheld = Some(Withheld { log_id: id, position: scan.next, is_last, seen_at });
                        return Ok(stop);
                    }

                    has_waited = true;
                    tokio::time::sleep(limits::WOODPECKER_CONFIRMATION_TIME).await;
                }
            }
        }
        Ok(Stop::Closed)
    }

    /// Finds out whether an entry that no server returns is absent or withheld.
    async fn look_for_entry(&mut self, id: u64, next: Position, segment: &WoodpeckerSegment) -> Result<Stop> {
        let mut last_entries = Vec::new();
        let mut failure = None;
        for server in &segment.servers {
            match self.servers.read_last_entry(server, id, next.segment).await {
                Ok(last) => last_entries.push(last),
                Err(error) => failure = Some(error),
            }
        }

        let highest = last_entries.iter().copied().max().unwrap_or(-1);
        let has_quorum = last_entries.len() >= segment.read_quorum;
        if highest >= next.entry {
            return Ok(Stop::Withheld { is_last: has_quorum && highest == next.entry });
        }

        // A quorum shows that an entry was not written. Only all servers show that one is lost.
        let may_be_unwritten = segment.state == WoodpeckerState::Active && next.entry == 0;
        match failure {
            Some(error) if !(may_be_unwritten && has_quorum) => Err(error),
            _ => Ok(Stop::Absent),
        }
    }
}

impl Withheld {
    fn is_current(&self, id: u64, position: Position) -> bool {
        self.log_id == id
            && self.position == position
            && self.seen_at.elapsed() < limits::WOODPECKER_LAST_ENTRY_LIFETIME
    }
}

/// `None` if the bucket does not have the segment.
async fn read_bucket(scan: &mut Scan) -> Result<Option<Stop>> {
    let Some(footer) = scan.log.read_footer(scan.next.segment).await? else { return Ok(None) };
    Ok(match scan.read_completed(footer).await? {
        SegmentEnd::BatchEnded => Some(Stop::BatchEnded),
        SegmentEnd::Closed => Some(Stop::Closed),
        SegmentEnd::Open => None,
    })
}

/// Adds all entries of a response, so that the next read begins at the server's bookmark.
fn take(scan: &mut Scan, id: u64, entries: Vec<Bytes>) -> Result<()> {
    for encoded in entries {
        let Some(message) = scan.next.decode_entry(encoded) else {
            let segment = scan.next.segment;
            return Err(Error::damaged(format!("segment {segment} of Woodpecker's log {id} has an invalid message")));
        };
        scan.batch.push(message);
        scan.next.entry += 1;
    }
    Ok(())
}

/// A segment that was begun since current keys were read is likely to be on the servers of the last ones. The next
/// read has its key.
fn guess_segment(segments: &Segments) -> WoodpeckerSegment {
    let recent = segments.values().rev().take(limits::WOODPECKER_RECENT_SEGMENTS);
    let servers: BTreeSet<&String> = recent.flat_map(|segment| &segment.servers).collect();
    let servers: Vec<String> = servers.into_iter().cloned().collect();

    // Any of them may have it, so no more may be silent than for a known segment.
    let silent_max =
        segments.values().next_back().map_or(0, |last| last.servers.len().saturating_sub(last.read_quorum));
    let read_quorum = servers.len().saturating_sub(silent_max).max(1);
    WoodpeckerSegment { state: WoodpeckerState::Active, last_entry: -1, servers, read_quorum }
}

fn describe_unfinished(id: u64, segment: i64) -> Error {
    Error::unavailable(format!(
        "Milvus has not completed segment {segment} of Woodpecker's log {id}, but has begun a later segment"
    ))
}

#[cfg(test)]
mod tests;
