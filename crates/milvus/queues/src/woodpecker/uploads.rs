//! Uploads the blocks of rebuilt logs side by side.
//!
//! An interruption can then leave blocks behind a missing one. Woodpecker does not count those, and the next writer
//! keeps them if they are the ones that it would write.

use futures::{StreamExt, TryStreamExt};

use super::log::{Log, block_name};
use crate::Result;

/// The blocks that are encoded, and not in the bucket yet.
pub(super) struct Uploads {
    parallel: usize,
    blocks: Vec<NewBlock>,
}

struct NewBlock {
    log: Log,
    segment: i64,
    number: u32,
    object: Vec<u8>,
}

impl Uploads {
    /// With at most `parallel` requests at once.
    pub(super) fn new(parallel: usize) -> Self {
        Self { parallel, blocks: Vec::new() }
    }

    pub(super) fn add(&mut self, log: Log, segment: i64, number: u32, object: Vec<u8>) {
        self.blocks.push(NewBlock { log, segment, number, object });
    }

    /// Stores all blocks. Those that begin a segment come first: without one, a log looks as if it began later.
    pub(super) async fn flush(&mut self) -> Result<()> {
        let (first, later): (Vec<_>, Vec<_>) = self.blocks.drain(..).partition(|block| block.number == 0);
        for blocks in [first, later] {
            let writes: Vec<_> = blocks.into_iter().map(NewBlock::write).collect();
            futures::stream::iter(writes).buffer_unordered(self.parallel).try_collect::<()>().await?;
        }
        Ok(())
    }
}

impl NewBlock {
    async fn write(self) -> Result<()> {
        self.log.write(self.segment, &block_name(self.number), self.object).await
    }
}
