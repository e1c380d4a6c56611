//! Downloads several blocks of a segment at once, and keeps them until they are read.

use std::collections::VecDeque;

use futures::future::join_all;

use super::format::{Block, Footer};
use super::log::{Log, Slot, block_name};
use crate::{Result, limits};

/// The block that is being read, and the following ones. Together they exceed a read's `budget` by one block at most.
#[derive(Default)]
pub(super) struct ReadAhead {
    segment: i64,
    /// Each with its name.
    blocks: VecDeque<(String, Block)>,
    /// How many blocks of an active segment the next download looks for. It grows while they exist.
    window: u32,
}

impl ReadAhead {
    /// Reads a block of a segment that may be active.
    pub(super) async fn read_active(&mut self, log: &Log, segment: i64, number: u32, budget: u64) -> Result<Slot> {
        let name = block_name(number);
        if let Some(block) = self.advance_to(segment, &name) {
            return Ok(Slot::Block(block));
        }

        let names = match self.window {
            0 => vec![name],
            window => limit_size(find_sizes(log, segment, number, window).await?, budget),
        };
        let slot = self.download(log, segment, &names).await?;

        let has_room = matches!(&slot, Slot::Block(first) if u64::from(first.index.size) < budget);
        let count = u32::try_from(self.blocks.len()).unwrap_or(0);
        self.window = if has_room { (2 * count + 2).min(limits::WOODPECKER_BLOCKS_AT_ONCE) } else { 0 };
        Ok(slot)
    }

    /// Reads the block at this place in the footer of a segment.
    pub(super) async fn read_completed(
        &mut self,
        log: &Log,
        segment: i64,
        footer: &Footer,
        place: usize,
        budget: u64,
    ) -> Result<Slot> {
        if let Some(block) = self.advance_to(segment, &footer.name_block(place)) {
            return Ok(Slot::Block(block));
        }

        let end = footer.blocks.len().min(place + limits::WOODPECKER_BLOCKS_AT_ONCE as usize);
        let sizes = (place..end).map(|at| (footer.name_block(at), u64::from(footer.blocks[at].size))).collect();
        self.download(log, segment, &limit_size(sizes, budget)).await
    }

    /// Forgets the blocks before this one, or all if it is not among them.
    fn advance_to(&mut self, segment: i64, name: &str) -> Option<Block> {
        if self.segment != segment {
            *self = Self { segment, ..Self::default() };
        }
        while self.blocks.front().is_some_and(|(first, _)| first != name) {
            self.blocks.pop_front();
        }
        self.blocks.front().map(|(_, block)| block.clone())
    }

    /// Returns the first of these blocks. A later one that cannot be read is requested again when its turn comes.
    async fn download(&mut self, log: &Log, segment: i64, names: &[String]) -> Result<Slot> {
        let mut reads = Vec::new();
        for name in names {
            reads.push(log.read_block(segment, name));
        }
        let slots = join_all(reads).await;

        for (name, slot) in names.iter().zip(slots) {
            match slot {
                Ok(Slot::Block(block)) => self.blocks.push_back((name.clone(), block)),
                other if self.blocks.is_empty() => return other,
                _ => break,
            }
        }
        Ok(self.blocks.front().map_or(Slot::Missing, |(_, block)| Slot::Block(block.clone())))
    }
}

/// The names and sizes of up to `count` blocks from `first` on, as far as none is missing.
async fn find_sizes(log: &Log, segment: i64, first: u32, count: u32) -> Result<Vec<(String, u64)>> {
    let names: Vec<String> = (first..first.saturating_add(count)).map(block_name).collect();
    let mut requests = Vec::new();
    for name in &names {
        requests.push(log.find_size(segment, name));
    }
    let sizes = futures::future::try_join_all(requests).await?;
    Ok(names.into_iter().zip(sizes).map_while(|(name, size)| Some((name, size?))).collect())
}

/// The names of the first block, and of those that begin within the budget.
fn limit_size(sizes: Vec<(String, u64)>, budget: u64) -> Vec<String> {
    let mut names = Vec::new();
    let mut total = 0u64;
    for (name, size) in sizes {
        names.push(name);
        total = total.saturating_add(size);
        if total >= budget {
            break;
        }
    }
    names
}
