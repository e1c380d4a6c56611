//! Follows logs of Woodpecker through their files on Milvus's volume.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use async_trait::async_trait;

use super::Position;
use super::format::{Block, FileEnd};
use super::local_log::{LocalLog, SegmentFile};
use crate::batch::BatchBuilder;
use crate::files::run_blocking;
use crate::{Batch, Channel, Error, QueueReader, Result, limits};

pub(crate) struct LocalReader {
    folder: PathBuf,
    /// What the last read of each log has learned.
    cursors: HashMap<u64, Cursor>,
}

#[derive(Clone, Copy, Default)]
struct Cursor {
    /// The first position and the offset of the last block that was read. Blocks are found only from the ones before.
    block: Option<(Position, u64)>,
    /// A segment that has no footer although a later one exists, and since when.
    unfinished: Option<(i64, Instant)>,
}

/// One read of one log.
struct Scan {
    log: LocalLog,
    cursor: Cursor,
    batch: BatchBuilder,
    /// The first position that is not in the batch yet.
    next: Position,
}

impl LocalReader {
    pub(crate) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), cursors: HashMap::new() }
    }
}

#[async_trait]
impl QueueReader for LocalReader {
    async fn read(&mut self, channel: &Channel, from: &[u8], max_bytes: usize) -> Result<Batch> {
        let from = Position::from_id(from)?.max(Position::default());
        let batch = BatchBuilder::new(from.id(), max_bytes);
        let Some(id) = channel.log_id else { return Ok(batch.finish_at_end()) };
        if !channel.segments.is_empty() {
            let folder = self.folder.display();
            return Err(Error::config(format!("Woodpecker runs as a service, so its logs are not in {folder}")));
        }

        let cursor = self.cursors.get(&id).copied().unwrap_or_default();
        let mut scan = Scan { log: LocalLog::new(&self.folder, id), cursor, batch, next: from };
        let (scan, is_at_end) = run_blocking(move || scan.read().map(|is_at_end| (scan, is_at_end))).await?;

        self.cursors.insert(id, scan.cursor);
        Ok(if is_at_end { scan.batch.finish_at_end() } else { scan.batch.finish_early() })
    }
}

impl Scan {
    /// Returns whether it has reached the end of the log. One that was deleted meanwhile only seems to end.
    fn read(&mut self) -> Result<bool> {
        if !self.run()? {
            return Ok(false);
        }
        let Some(last) = self.batch.last() else { return Ok(true) };
        Ok(self.log.open(Position::from_id(&last.id)?.segment)?.is_some())
    }

    /// Returns whether it has found nothing after the batch.
    fn run(&mut self) -> Result<bool> {
        loop {
            let segment = self.next.segment;
            let Some(following) = segment.checked_add(1) else { return Ok(true) };
            let Some(file) = self.log.open(segment)? else {
                // Retention has deleted the segment, or it was never written.
                let Some(later) = self.log.first_segment_from(following)? else { return Ok(true) };
                if self.log.open(segment)?.is_none() {
                    if !self.batch.try_skip_gap() {
                        return Ok(false);
                    }
                    self.next = Position { segment: later, entry: 0 };
                }
                continue;
            };

            self.batch.warn(file.warning.clone());
            if !self.read_segment(&file)? {
                return Ok(false);
            }
            if file.end == FileEnd::Open {
                return self.is_last(&file, following);
            }
            self.check_complete(&file)?;
            self.next = Position { segment: following, entry: 0 };
        }
    }

    /// Returns whether the batch may continue.
    fn read_segment(&mut self, file: &SegmentFile) -> Result<bool> {
        let mut offset = self.first_offset(file)?;
        while let Some(index) = file.find_block(offset)? {
            if index.last_entry >= self.next.entry {
                let Some(block) = file.read_block(offset, index)? else { break };
                self.cursor.block = Some((Position { segment: self.next.segment, entry: index.first_entry }, offset));
                if !self.take(file, block)? {
                    return Ok(false);
                }
            }
            offset += u64::from(index.size);
        }

        // Only the last block can be half written.
        if file.end == FileEnd::Open && file.has_block_after(offset)? {
            return Err(file.damage(&format!("has a damaged block at entry {}", self.next.entry)));
        }
        Ok(true)
    }

    /// The offset of the cursor's block, if the file still has that, and it does not begin after the next entry.
    fn first_offset(&self, file: &SegmentFile) -> Result<u64> {
        let is_before = |(first, _): &(Position, u64)| first.segment == self.next.segment && *first <= self.next;
        let Some((first, offset)) = self.cursor.block.filter(is_before) else { return Ok(0) };
        let is_there = file.find_block(offset)?.is_some_and(|index| index.first_entry == first.entry);
        Ok(if is_there { offset } else { 0 })
    }

    /// Adds the block's entries from the next one on. Returns whether the batch may continue.
    fn take(&mut self, file: &SegmentFile, block: Block) -> Result<bool> {
        if block.index.first_entry > self.next.entry {
            if block.index.number > 0 {
                return Err(file.damage("has a block that does not continue the one before"));
            }
            if !self.batch.try_skip_gap() {
                return Ok(false);
            }
        }

        let Position { segment, entry: first } = self.next;
        for (entry, encoded) in (block.index.first_entry..).zip(block.entries).filter(|(entry, _)| *entry >= first) {
            let message = Position { segment, entry }.decode_entry(encoded);
            self.batch.push(message.ok_or_else(|| file.damage("has an invalid message"))?);
            self.next.entry = entry + 1;
            if self.batch.is_full() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fails if the footer has entries that were not found. After a crash, it may count those of a half-written block,
    /// which were never acknowledged.
    fn check_complete(&self, file: &SegmentFile) -> Result<()> {
        let FileEnd::Completed(Some(last)) = file.end else { return Ok(()) };
        let is_torn = last.first_entry == self.next.entry && self.log.is_fenced(self.next.segment)?;
        if last.last_entry < self.next.entry || is_torn {
            return Ok(());
        }
        Err(file.damage(&format!("has a damaged block at entry {}", self.next.entry)))
    }

    /// Whether a segment without a footer ends the log. If not, it may still grow, for a few seconds.
    fn is_last(&mut self, file: &SegmentFile, following: i64) -> Result<bool> {
        if self.log.first_segment_from(following)?.is_none() {
            return Ok(true);
        }

        let segment = self.next.segment;
        let known = self.cursor.unfinished.filter(|(known, _)| *known == segment);
        let (_, since) = *self.cursor.unfinished.insert(known.unwrap_or((segment, Instant::now())));
        if since.elapsed() > limits::WOODPECKER_FOOTER_TIMEOUT {
            return Err(file.damage("has no footer, although a later segment exists"));
        }
        Ok(false)
    }
}
