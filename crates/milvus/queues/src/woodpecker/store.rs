//! What a writer does with a log, in a bucket or on a volume.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use eyrie_milvus_formats::wal::WoodpeckerFormat;
use eyrie_object_storage::bucket::Bucket;
use tokio::sync::Mutex;

use super::format::{BlockIndex, FileEnd, Footer, Placement, encode_header};
use super::local_log::LocalLog;
use super::log::{FOOTER_NAME, Log, Slot, block_name, find_missing_block};
use super::uploads::Uploads;
use crate::Result;
use crate::files::run_blocking;

/// Where the logs are.
#[derive(Clone, Debug)]
pub(crate) enum Store {
    Bucket(Bucket),
    Folder(PathBuf),
}

/// One log.
#[derive(Clone)]
pub(super) enum StoredLog {
    Objects(Log),
    Files(LocalLog),
    Dry(DryLog),
}

/// A log that keeps no messages, but only the sizes of the blocks of its completed segments.
pub(super) type DryLog = Arc<Mutex<BTreeMap<i64, Vec<BlockIndex>>>>;

/// What an earlier writer left in a segment without a footer.
#[derive(Default)]
pub(super) struct OpenSegment {
    /// The blocks up to the first missing one.
    pub(super) blocks: Vec<BlockIndex>,
    /// The names of all other objects.
    pub(super) strays: BTreeSet<String>,
}

impl Store {
    /// How many blocks are stored at once.
    pub(super) fn parallel_writes(&self) -> usize {
        match self {
            Self::Bucket(bucket) => bucket.parallel(),
            Self::Folder(_) => 1,
        }
    }

    pub(super) fn open(&self, id: u64) -> Result<StoredLog> {
        Ok(match self {
            Self::Bucket(bucket) => StoredLog::Objects(Log::new(bucket, id)?),
            Self::Folder(folder) => StoredLog::Files(LocalLog::new(folder, id)),
        })
    }
}

impl StoredLog {
    /// The lowest segment from `first` on that exists.
    pub(super) async fn first_segment_from(&self, first: i64) -> Result<Option<i64>> {
        match self.clone() {
            Self::Objects(log) => log.first_segment_from(first).await,
            Self::Files(log) => run_blocking(move || log.first_segment_from(first)).await,
            Self::Dry(_) => Ok(None),
        }
    }

    /// The footer of a segment, if it is completed.
    pub(super) async fn read_footer(&self, segment: i64) -> Result<Option<Footer>> {
        let log = match self.clone() {
            Self::Objects(log) => return log.read_footer(segment).await,
            Self::Files(log) => log,
            Self::Dry(log) => {
                let blocks = log.lock().await.get(&segment).cloned();
                return Ok(blocks.map(|blocks| Footer { is_compacted: false, blocks }));
            }
        };
        run_blocking(move || {
            let Some(file) = log.open(segment)?.filter(|file| file.end != FileEnd::Open) else { return Ok(None) };
            Ok(Some(Footer { is_compacted: false, blocks: file.list_blocks()? }))
        })
        .await
    }

    /// What an earlier writer left in a segment. `None` if it cannot be continued.
    pub(super) async fn read_open_segment(&self, segment: i64) -> Result<Option<OpenSegment>> {
        match self.clone() {
            Self::Objects(log) => read_open_objects(&log, segment).await,
            Self::Files(log) => {
                let blocks = run_blocking(move || read_open_file(&log, segment)).await?;
                Ok(blocks.map(|blocks| OpenSegment { blocks, strays: BTreeSet::new() }))
            }
            Self::Dry(_) => Ok(Some(OpenSegment::default())),
        }
    }

    /// Whether the bucket has this block, with these entries.
    pub(super) async fn has_block(&self, segment: i64, index: BlockIndex, entries: &[Vec<u8>]) -> Result<bool> {
        let Self::Objects(log) = self else { return Ok(false) };
        let Slot::Block(block) = log.read_block(segment, &block_name(index.number)).await? else { return Ok(false) };
        Ok(block.index == index && block.entries == entries)
    }

    /// Adds a block after the `earlier` ones. A bucket has it once `uploads` is flushed.
    pub(super) async fn append(
        &self,
        segment: i64,
        earlier: &[BlockIndex],
        block: Vec<u8>,
        uploads: &mut Uploads,
    ) -> Result<()> {
        let number = next_number(earlier);
        let offset = len_of(earlier);
        match self.clone() {
            Self::Objects(log) => {
                uploads.add(log, segment, number, block);
                Ok(())
            }
            Self::Files(log) => run_blocking(move || log.write_at(segment, offset, &block)).await,
            Self::Dry(_) => Ok(()),
        }
    }

    /// Writes the footer of a segment with these blocks.
    pub(super) async fn complete(&self, segment: i64, blocks: Vec<BlockIndex>, format: WoodpeckerFormat) -> Result<()> {
        let offset = len_of(&blocks);
        let footer = Footer { is_compacted: false, blocks };
        match self.clone() {
            Self::Objects(log) => log.write(segment, FOOTER_NAME, footer.encode(format, Placement::Objects)?).await,
            Self::Files(log) => {
                let mut end = if offset == 0 { encode_header(format, 0)? } else { Vec::new() };
                end.extend(footer.encode(format, Placement::File)?);
                run_blocking(move || log.write_at(segment, offset, &end)).await
            }
            Self::Dry(log) => {
                log.lock().await.insert(segment, footer.blocks);
                Ok(())
            }
        }
    }
}

/// The number of the block after these.
pub(super) fn next_number(blocks: &[BlockIndex]) -> u32 {
    blocks.last().map_or(0, |block| block.number + 1)
}

fn len_of(blocks: &[BlockIndex]) -> u64 {
    blocks.iter().map(|block| u64::from(block.size)).sum()
}

async fn read_open_objects(log: &Log, segment: i64) -> Result<Option<OpenSegment>> {
    let mut strays = log.list(segment).await?;
    let mut blocks = Vec::new();
    for number in 0..find_missing_block(&strays, 0) {
        let name = block_name(number);
        let Slot::Block(block) = log.read_block(segment, &name).await? else { return Ok(None) };
        blocks.push(block.index);
        strays.remove(&name);
    }
    Ok(Some(OpenSegment { blocks, strays }))
}

fn read_open_file(log: &LocalLog, segment: i64) -> Result<Option<Vec<BlockIndex>>> {
    match log.open(segment)? {
        _ if log.is_fenced(segment)? => Ok(None),
        None => Ok(Some(Vec::new())),
        Some(file) if file.end == FileEnd::Open => file.list_blocks().map(Some),
        Some(_) => Ok(None),
    }
}
