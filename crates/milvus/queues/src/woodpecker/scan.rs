//! One read of one log in the bucket.

use super::Position;
use super::format::{Block, BlockHead, Footer};
use super::log::{FOOTER_NAME, Log, Slot, block_name, find_lowest_block, find_missing_block};
use super::read_ahead::ReadAhead;
use crate::batch::BatchBuilder;
use crate::{Error, Message, Result, limits};

/// One read of one log.
pub(super) struct Scan {
    pub(super) log: Log,
    pub(super) batch: BatchBuilder,
    /// The first position that is not in the batch yet.
    pub(super) next: Position,
    /// Where that position is.
    pub(super) place: Place,
    pub(super) ahead: ReadAhead,
    /// The block of the last message that was taken from the bucket.
    pub(super) last_block: Option<KnownBlock>,
    /// Whether a footer has ended a segment before the position at which the scan entered it.
    pub(super) is_cut_short: bool,
    /// The block with which the segment begins.
    first_block: u32,
    /// The bytes that may be downloaded at once.
    budget: u64,
    /// Whether the first message is all that is wanted.
    is_lookup: bool,
}

/// What is known of where an entry is in its segment.
pub(super) enum Place {
    Unknown,
    /// In the block with this number, unless the segment has been compacted or ends before it.
    Block(u32),
    /// Where this footer says.
    Completed(Footer),
}

/// A block that was read.
pub(super) struct KnownBlock {
    pub(super) segment: i64,
    pub(super) name: String,
    pub(super) head: BlockHead,
}

/// Where the read of a segment stopped.
pub(super) enum SegmentEnd {
    BatchEnded,
    /// Nothing can be added to the segment.
    Closed,
    /// The segment is active, or does not exist.
    Open,
}

/// Where the read of a log stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LogEnd {
    BatchEnded,
    Reached,
    /// At a segment that may still grow, although a later one exists.
    UnfinishedSegment,
}

/// How to find out whether an open segment is the last one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Search {
    Listing,
    /// A listing has shown the end seconds ago, so a later segment would be the next one, and not compacted yet.
    NextSegment,
}

/// The message at a position, or else the oldest later one. Downloads no other block than that of this message.
pub(super) async fn look_up(log: &Log, position: Position) -> Result<Option<Message>> {
    let mut scan = Scan { is_lookup: true, ..Scan::new(log.clone(), position, 0) };
    scan.run(Search::Listing).await?;
    Ok(scan.batch.finish_early().messages.pop())
}

impl Scan {
    pub(super) fn new(log: Log, from: Position, max_bytes: usize) -> Self {
        Self {
            log,
            batch: BatchBuilder::new(from.id(), max_bytes),
            next: from,
            place: Place::Unknown,
            ahead: ReadAhead::default(),
            last_block: None,
            is_cut_short: false,
            first_block: 0,
            budget: max_bytes.saturating_mul(2).min(limits::WOODPECKER_READ_AHEAD_BYTES) as u64,
            is_lookup: false,
        }
    }

    pub(super) async fn run(&mut self, search: Search) -> Result<LogEnd> {
        loop {
            let segment = self.next.segment;
            let end = self.read_segment().await?;
            let Some(following) = segment.checked_add(1) else { return Ok(LogEnd::Reached) };
            match end {
                SegmentEnd::BatchEnded => return Ok(LogEnd::BatchEnded),
                SegmentEnd::Closed => {
                    self.enter_segment(following);
                    continue;
                }
                SegmentEnd::Open => {}
            }

            if search == Search::NextSegment && self.log.find_size(following, &block_name(0)).await?.is_none() {
                return Ok(LogEnd::Reached);
            }
            let Some(later) = self.log.first_segment_from(following).await? else { return Ok(LogEnd::Reached) };

            let names = self.log.list(segment).await?;
            if names.is_empty() {
                // Retention has deleted the segment.
                if !self.batch.try_skip_gap() {
                    return Ok(LogEnd::BatchEnded);
                }
                self.enter_segment(later);
                self.place = Place::Unknown;
            } else if !names.contains(FOOTER_NAME) && names.iter().any(|name| name.starts_with("m_")) {
                return Err(self.missing_footer());
            } else {
                return Ok(LogEnd::UnfinishedSegment);
            }
        }
    }

    pub(super) fn enter_segment(&mut self, segment: i64) {
        self.next = Position { segment, entry: 0 };
        self.place = Place::Block(0);
        self.first_block = 0;
    }

    pub(super) async fn read_completed(&mut self, mut footer: Footer) -> Result<SegmentEnd> {
        let segment = self.next.segment;
        self.place = Place::Unknown;
        self.is_cut_short |= footer.last_entry() + 1 < self.next.entry;

        while let Some(place) = footer.find_block(self.next.entry) {
            let index = footer.blocks[place];
            let name = footer.name_block(place);
            match self.ahead.read_completed(&self.log, segment, &footer, place, self.budget).await? {
                Slot::Block(block)
                    if (block.index.first_entry, block.index.last_entry) == (index.first_entry, index.last_entry) =>
                {
                    if !self.take(block, &name)? {
                        self.place = Place::Completed(footer);
                        return Ok(SegmentEnd::BatchEnded);
                    }
                }
                Slot::Block(_) | Slot::Fence => {
                    return Err(self.log.damage(segment, &name, "does not match its footer"));
                }
                Slot::Missing => match self.log.read_footer(segment).await? {
                    Some(current) if current.is_compacted && !footer.is_compacted => footer = current,
                    Some(_) => return Err(self.log.damage(segment, &name, "is missing")),
                    None => return Ok(SegmentEnd::Open),
                },
            }
        }
        Ok(SegmentEnd::Closed)
    }

    /// Whether the batch's last message is in the segment that is being read.
    pub(super) fn ends_in_segment(&self) -> bool {
        self.last_position().is_some_and(|last| last.segment == self.next.segment)
    }

    /// The position of the batch's last message.
    pub(super) fn last_position(&self) -> Option<Position> {
        Position::from_id(&self.batch.last()?.id).ok()
    }

    pub(super) fn missing_footer(&self) -> Error {
        self.log.damage(self.next.segment, FOOTER_NAME, "is missing, although a later segment exists")
    }

    async fn read_segment(&mut self) -> Result<SegmentEnd> {
        let segment = self.next.segment;
        let mut number = match std::mem::replace(&mut self.place, Place::Unknown) {
            Place::Block(number) => number,
            Place::Completed(footer) => return self.read_completed(footer).await,
            Place::Unknown => match self.log.read_footer(segment).await? {
                Some(footer) => return self.read_completed(footer).await,
                None => self.find_block().await?,
            },
        };
        self.place = Place::Block(number);

        loop {
            match self.ahead.read_active(&self.log, segment, number, self.budget).await? {
                Slot::Block(block) => {
                    let last_entry = block.index.last_entry;
                    let may_continue = self.take(block, &block_name(number))?;
                    if self.next.entry > last_entry {
                        number += 1;
                        self.place = Place::Block(number);
                    }
                    if !may_continue {
                        return Ok(SegmentEnd::BatchEnded);
                    }
                }
                Slot::Fence => return Ok(SegmentEnd::Closed),
                Slot::Missing => break,
            }
        }

        // The block may be missing because compaction has deleted it, which it does after writing the footer.
        match self.log.read_footer(segment).await? {
            Some(footer) => self.read_completed(footer).await,
            None => Ok(SegmentEnd::Open),
        }
    }

    /// Finds a block of an active segment that does not begin after the next entry, as late as possible. Reads only the
    /// heads of blocks, several at once.
    async fn find_block(&mut self) -> Result<u32> {
        let Position { segment, entry } = self.next;
        let names = self.log.list(segment).await?;

        // A Milvus whose log was emptied goes on in the middle of its segment. In a later one, block 0 is on its way.
        if let Some(lowest @ 1..) = find_lowest_block(&names)
            && !names.contains(FOOTER_NAME)
            && self.log.first_segment_from(0).await? == Some(segment)
        {
            self.first_block = lowest;
        }

        let mut low = self.first_block;
        let mut high = find_missing_block(&names, low).saturating_sub(1);
        while low < high && entry > 0 {
            let step = (high - low).div_ceil(limits::WOODPECKER_SEARCH_PROBES) as usize;
            let numbers: Vec<u32> = (low + 1..=high).rev().step_by(step).collect();
            let mut reads = Vec::new();
            for number in &numbers {
                reads.push(self.log.read_head(segment, block_name(*number)));
            }
            let heads = futures::future::try_join_all(reads).await?;

            for (number, head) in numbers.into_iter().zip(heads) {
                match head {
                    Some(head) if head.index.first_entry <= entry => {
                        low = number;
                        if head.index.last_entry >= entry {
                            high = number;
                        }
                        break;
                    }
                    _ => high = number - 1,
                }
            }
        }
        Ok(low)
    }

    /// Adds the block's entries from the next one on. Returns whether the batch may continue.
    fn take(&mut self, block: Block, name: &str) -> Result<bool> {
        let segment = self.next.segment;
        if block.index.first_entry > self.next.entry {
            // Only a restored or emptied log begins in the middle of a segment.
            if block.index.number > self.first_block {
                return Err(self.log.damage(segment, name, "does not continue the block before"));
            }
            if !self.batch.try_skip_gap() {
                return Ok(false);
            }
        }
        if block.index.last_entry >= self.next.entry {
            self.last_block = Some(KnownBlock { segment, name: name.to_owned(), head: block.head() });
        }

        self.batch.warn(block.warning);
        for (entry, encoded) in (block.index.first_entry..).zip(block.entries) {
            if entry < self.next.entry {
                continue;
            }
            let message = Position { segment, entry }.decode_entry(encoded);
            self.batch.push(message.ok_or_else(|| self.log.damage(segment, name, "has an invalid message"))?);
            self.next.entry = entry + 1;
            if self.is_lookup || self.batch.is_full() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
