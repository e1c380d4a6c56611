//! What the store, the bucket, the queue and the archive have now.

use async_recursion::async_recursion as boxed;
use eyrie_archive::rows::RowLog;
use eyrie_archive::{Catalog, Revision, SourceLoss, Timeline, TimelineId, UnixMillis};
use eyrie_message_queue::{Channel, Queue, QueueConfig};
use eyrie_milvus::wal::LogPositions;
use eyrie_milvus::{Description, Key, Layout};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use futures::TryStreamExt;

use super::Expected;
use crate::capture::rows::Probe;
use crate::config::Config;
use crate::heal::{self, HealReport, HealRequest};
use crate::limits::{RECOVERY_QUEUE_LOSS_MS, RECOVERY_STORE_LIMIT};
use crate::live::{self, BucketReport};
use crate::objects::milvus::MilvusBucket;
use crate::repository::archive_reader::KeySpace;
use crate::repository::catalog;
use crate::source::Source;
use crate::{Error, ErrorKind, Result};

/// The keys of the running store.
#[derive(Debug)]
pub struct LiveStore {
    keys: KeySpace,
    /// The root paths of all instances of Milvus.
    pub roots: Vec<String>,
    /// The instance that was asked for, if the store has it.
    layout: Option<Layout>,
}

/// Milvus's bucket.
#[derive(Debug)]
pub enum BucketState {
    /// It does not exist.
    Missing,
    /// It was compared with the metadata.
    Checked(BucketReport),
}

/// What the catalog says about losses.
#[derive(Debug)]
pub struct ArchiveState {
    /// The current timeline.
    pub current: TimelineId,
    /// The newest timeline that has had collections, or else the current one. Later ones are those of an emptied store.
    pub last_used: TimelineId,
    /// The number of collections at its end.
    pub collection_count: u64,
    /// Their lowest IDs.
    pub collection_ids: Vec<i64>,
    /// A large loss, unless the configuration accepts it.
    pub loss: Option<SourceLoss>,
    /// The end of a row log whose queue has recently lost messages, and the cause.
    pub queue_loss: Option<(UnixMillis, String)>,
}

impl LiveStore {
    /// Reads all keys.
    ///
    /// # Errors
    /// The store does not respond, or rejects the request.
    #[boxed]
    pub async fn read(config: &Config, root: &str) -> Result<Self> {
        let keys = KeySpace::of_source(&connect(config).await?).await?;
        let layouts = Layout::detect(keys.iter());
        let roots = layouts.iter().map(|layout| layout.roots.root.clone()).collect();
        let layout = layouts.into_iter().find(|layout| layout.roots.root == root);
        Ok(Self { keys, roots, layout })
    }

    /// The revision of the keys.
    pub fn revision(&self) -> Revision {
        self.keys.revision
    }

    /// Whether a process of Milvus has a session.
    pub fn is_milvus_running(&self) -> bool {
        self.layout.as_ref().is_some_and(|layout| layout.classes.contains_key(Key::Session(String::new()).class()))
    }

    /// The collections, with the rows that Milvus has flushed.
    pub fn collections(&self) -> Vec<Expected> {
        let Some(layout) = &self.layout else { return Vec::new() };
        let catalog = eyrie_milvus::Catalog::read(&layout.roots, self.keys.iter());
        Expected::all_of(&Description::of(layout, &catalog), &[])
    }

    /// Whether a queue has the messages at Milvus's checkpoints. Those of the streaming service are not checked.
    ///
    /// # Errors
    /// The queue cannot be read.
    #[boxed(?Send)]
    pub async fn has_queue(&self, config: &QueueConfig) -> Result<bool> {
        let Some(layout) = &self.layout else { return Ok(true) };
        let positions = LogPositions::read(&layout.roots, self.keys.iter());
        if positions.is_streaming() {
            return Ok(true);
        }

        let kind = config.kind();
        let queue = Queue::new(config, None)?;
        let mut reader = queue.reader();
        for physical in positions.channels(kind) {
            let channel = Channel { name: physical.name, log_id: physical.log_id };
            // Milvus writes ticks all the time. A checkpoint at the start of the queue would fit an empty one, too.
            if queue.is_empty(std::slice::from_ref(&channel)).await? {
                return Ok(false);
            }

            let mut probe = Probe { reader: &mut *reader, kind, channel };
            for checkpoint in &physical.checkpoints {
                if !probe.has_checkpoint(checkpoint).await? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

impl BucketState {
    /// Compares Milvus's bucket with the running store.
    ///
    /// # Errors
    /// One of them cannot be read.
    #[boxed]
    pub async fn read(config: &Config) -> Result<Self> {
        if is_missing(&open_bucket(config)?).await? {
            return Ok(Self::Missing);
        }
        Ok(Self::Checked(live::check_configured(config).await?))
    }
}

impl ArchiveState {
    /// Reads the catalog.
    ///
    /// # Errors
    /// There is no archive, or it cannot be read.
    #[boxed]
    pub async fn read(config: &Config) -> Result<Self> {
        let catalog = read_catalog(config).await?;
        let at_end = |line: &Timeline| Some(line.summary_at(line.newest_revision()?)?.summary);
        let was_used = |line: &&Timeline| {
            at_end(line).is_some_and(|summary| summary.collections > 0)
                || line.peaks.iter().any(|peak| peak.collections > 0)
        };
        let last_used = catalog.timelines().rev().find(was_used).unwrap_or_else(|| catalog.current());
        let summary = at_end(last_used);

        let now = catalog::now();
        let lost_logs = catalog
            .current()
            .rows
            .logs
            .iter()
            .rev()
            .filter(|log| now.since(log.mark.until_ms) < RECOVERY_QUEUE_LOSS_MS);
        let mut ends = lost_logs.filter_map(|log| Some((end_of(log), log.lost.clone()?)));
        Ok(Self {
            current: catalog.current().id,
            last_used: last_used.id,
            collection_count: summary.as_ref().map_or(0, |summary| summary.collections),
            collection_ids: summary.map(|summary| summary.ids).unwrap_or_default(),
            loss: if config.retention.keep_before_loss { catalog.source_loss() } else { None },
            queue_loss: ends.next(),
        })
    }
}

/// Creates Milvus's bucket if it is missing, and copies the files that the running store needs.
///
/// # Errors
/// The store, the bucket or the archive has failed, or a private key is missing.
#[boxed]
pub async fn heal_bucket(config: &Config, identities: &Identities, reporter: &Reporter) -> Result<HealReport> {
    let milvus = open_bucket(config)?;
    if is_missing(&milvus).await? {
        milvus.bucket.create_bucket().await?;
    }
    heal::prepare(config, identities, HealRequest::default(), reporter).await?.run(reporter).await
}

/// The last time of which a row log has all writes.
fn end_of(log: &RowLog) -> UnixMillis {
    log.mark.until_ms.min(log.mark.complete_ms)
}

/// Connects to a store that serves linearizable reads.
pub(super) async fn connect(config: &Config) -> Result<Source> {
    let connect = async {
        let source = Source::connect(&config.source()?).await?;
        source.read_any().await?;
        Ok::<_, Error>(source)
    };
    tokio::time::timeout(RECOVERY_STORE_LIMIT, connect).await.unwrap_or_else(|_| {
        Err(Error::new(
            ErrorKind::SourceUnavailable,
            format!("no response within {} s", RECOVERY_STORE_LIMIT.as_secs()),
        ))
    })
}

pub(super) async fn read_catalog(config: &Config) -> Result<Catalog> {
    let archive = Bucket::open(&config.archive)?;
    Ok(catalog::read(&archive, config.pin(&archive).read().ok().flatten()).await?.catalog)
}

pub(super) fn open_bucket(config: &Config) -> Result<MilvusBucket> {
    let Some(section) = &config.milvus else {
        return Err(Error::new(ErrorKind::Config, "the agent's configuration does not name Milvus's bucket")
            .advise("add the section `milvus` to it"));
    };
    MilvusBucket::open(section)
}

async fn is_missing(milvus: &MilvusBucket) -> Result<bool> {
    match milvus.bucket.list(&milvus.objects_at.prefix()).try_next().await {
        Err(error) if error.is_missing_bucket() => Ok(true),
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(false),
    }
}
