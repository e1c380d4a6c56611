//! What the store, the bucket, the queue and the archive have now.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::findings::Warning;
use eyrie_archive::key_space::KeySpace;
use eyrie_archive::running_backup::is_backup_running;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::assessment::{Evidence, Finding, Judge};
use eyrie_catalog::record::MilvusSummary;
use eyrie_catalog::{Catalog, Reading, Revision, SourceLoss, Timeline, TimelineId, UnixMillis};
use eyrie_deployment::recover::task::Failure;
use eyrie_milvus_formats::census::{Census, WriteState};
use eyrie_milvus_formats::wal::LogPositions;
use eyrie_milvus_formats::{Description, Key, Layout};
use eyrie_milvus_queues::{Queue, QueueConfig};
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::heal::{self, HealReport, HealRequest, PreparedHeal};
use eyrie_restore::limits::BUMP_REVISION;
use eyrie_restore::live::{self, BucketReport};
use eyrie_restore::whole::{KeyOwners, Shard};
use eyrie_source::etcd::Source;
use eyrie_source::milvus_bucket::{MilvusBucket, ROOT_DEFAULT};
use eyrie_source::queue::{has_checkpoints, locate_queue};
use eyrie_text::ArchiveFlags;
use futures::TryStreamExt;

use super::replaced;
use super::verify::Expected;
use crate::assessment::{Advisor, assess_without_age, describe};
use crate::limits::{RECOVERY_LOSS_MS, RECOVERY_POLL, RECOVERY_STORE_LIMIT};

/// The keys of the running store.
#[derive(Debug)]
pub(super) struct LiveStore {
    keys: KeySpace,
    /// The root paths of the instance that was asked for, and of the others that are running.
    pub roots: Vec<String>,
    owners: KeyOwners,
    /// The instance that was asked for, if the store has it.
    layout: Option<Layout>,
}

/// What the catalog says about losses.
#[derive(Debug)]
pub(super) struct ArchiveState {
    /// The catalog, without the files of old revisions.
    pub reading: Reading,
    pub current: TimelineId,
    /// The newest timeline that has had collections, or else the current one. Later ones are those of an emptied store.
    pub last_used: TimelineId,
    /// The collections at its end.
    pub summary: MilvusSummary,
    /// A large loss, unless the configuration accepts it.
    pub loss: Option<SourceLoss>,
    /// The end of a row log whose queue has recently lost messages, and the cause.
    pub queue_loss: Option<(UnixMillis, String)>,
    /// The newest revision of the current timeline.
    pub newest_revision: Option<Revision>,
    /// The timeline before the current one, and the cause, if the store has recently gone back to a lower revision.
    pub replaced: Option<(TimelineId, String)>,
    /// Whether an agent has written within the last minute.
    pub was_just_written: bool,
}

impl LiveStore {
    /// Reads all keys.
    ///
    /// # Errors
    /// The store does not respond, or rejects the request.
    #[boxed]
    pub(super) async fn read(config: &Config, root: &str) -> Result<Self> {
        let keys = connect(config).await?.read_key_space().await?;
        let layouts = Layout::detect(keys.iter());
        let counts = |layout: &&Layout| layout.roots.root == root || has_session(layout);
        let roots = layouts.iter().filter(counts).map(|layout| layout.roots.root.clone()).collect();
        let layout = layouts.iter().find(|layout| layout.roots.root == root).cloned();
        Ok(Self { keys, roots, owners: KeyOwners::new(layouts, &[root]), layout })
    }

    /// The revision of the keys.
    pub(super) fn revision(&self) -> Revision {
        self.keys.revision
    }

    /// The keys of other programs, counted by the first part of their names. On an emptied store, only the
    /// configured `own_root` tells Milvus's first keys from those of others.
    pub(super) fn count_other_keys(&self, own_root: &str) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for (key, _) in self.keys.iter().filter(|(key, _)| self.owners.is_of_neighbor(key)) {
            let key = String::from_utf8_lossy(key);
            if self.layout.is_some() || !key.strip_prefix(own_root).is_some_and(|rest| rest.starts_with('/')) {
                let end = key.match_indices('/').find(|(at, _)| *at > 0).map_or(key.len(), |(at, _)| at + 1);
                *counts.entry(key[..end].to_owned()).or_default() += 1;
            }
        }
        counts
    }

    /// Whether a process of Milvus has a session.
    pub(super) fn is_milvus_running(&self) -> bool {
        self.layout.as_ref().is_some_and(has_session)
    }

    /// The time that Milvus has saved last, as it is stored.
    pub(super) fn into_clock(self) -> Option<Vec<u8>> {
        let clock_key = LogPositions::clock_key(&self.layout.as_ref()?.roots);
        self.keys.iter().find(|(key, _)| *key == clock_key.as_bytes()).map(|(_, value)| value.to_vec())
    }

    /// The collections, with the rows that Milvus has flushed.
    pub(super) fn collections(&self) -> Vec<Expected> {
        self.collections_and_doubts().0
    }

    /// Like `collections`, with warnings about those whose rows no count can verify.
    pub(super) fn collections_and_doubts(&self) -> (Vec<Expected>, Vec<Warning>) {
        let Some(layout) = &self.layout else { return Default::default() };
        let catalog = eyrie_milvus_formats::Catalog::read(&layout.roots, self.keys.iter());
        let mut all = Expected::all_of(&Description::of(layout, &catalog), &[]);
        all.iter_mut().for_each(|collection| collection.lacks_deletes = true);
        (all, Warning::of_doubts(&catalog.doubts_of_existing(), &catalog))
    }

    /// What a flush needs to know of each collection.
    pub(super) fn write_states(&self) -> Vec<WriteState> {
        let mut census = Census::default();
        self.keys.iter().for_each(|(key, value)| census.put(key, value));
        self.layout.iter().flat_map(|layout| census.write_states(&layout.roots)).collect()
    }

    /// Whether a queue has the messages at Milvus's checkpoints.
    ///
    /// # Errors
    /// The queue cannot be read.
    #[boxed(?Send)]
    pub(super) async fn has_queue(&self, settings: &Config, config: &QueueConfig) -> Result<bool> {
        let Some(layout) = &self.layout else { return Ok(true) };
        let positions = LogPositions::read(&layout.roots, self.keys.iter());
        let config = match (positions.newest_kind(), &settings.milvus) {
            (Some(kind), Some(section)) if kind != config.kind() => &locate_queue(section, kind)?,
            _ => config,
        };

        let queue = Queue::new(config, Some(open_bucket(settings)?.with_root()))?;
        Ok(has_checkpoints(&queue, config.kind(), &positions).await?)
    }
}

impl ArchiveState {
    /// Reads the catalog.
    ///
    /// # Errors
    /// There is no archive, or it cannot be read.
    #[boxed]
    pub(super) async fn read(config: &Config) -> Result<Self> {
        let reading = Archive::open(config, &Identities::default())?.read_recent_catalog().await?;
        let catalog = &reading.catalog;
        let last_used = find_last_used(catalog);
        let findings = list_findings(config, catalog);

        // a restore by Eyrie raises the revision above all archived ones
        let current = catalog.current();
        let first = current.fulls.values().next().map(|full| full.taken.revision);
        let is_recent = UnixMillis::now().since(current.began_at_ms) < RECOVERY_LOSS_MS;
        let earlier = catalog.timelines().rev().skip(1).find(|line| was_used(line));
        let earlier = earlier.filter(|line| is_recent && first < line.newest_revision());
        Ok(Self {
            newest_revision: current.newest_revision(),
            replaced: earlier.map(|line| (line.id, current.why.clone())),
            current: catalog.current().id,
            last_used: last_used.id,
            summary: summarize_end(last_used).unwrap_or_default(),
            loss: findings.iter().find_map(|finding| match finding {
                Finding::SourceLost { loss, .. } => Some(loss.clone()),
                _ => None,
            }),
            queue_loss: findings.iter().find_map(|finding| match finding {
                Finding::QueueGap { after_ms, cause, .. } => Some((*after_ms, cause.clone())),
                _ => None,
            }),
            was_just_written: is_backup_running(catalog),
            reading,
        })
    }

    /// The root path of the Milvus to recover.
    pub(super) fn choose_root<'a>(&'a self, config: &'a Config) -> &'a str {
        let archived = find_last_used(&self.reading.catalog).source.milvus_roots.first();
        config.milvus_root().or(archived.map(String::as_str)).unwrap_or(ROOT_DEFAULT)
    }

    /// Whether a store is the archived one. A restored copy has the same collections, but a raised revision.
    pub(super) fn is_archive_of(&self, store: &LiveStore) -> bool {
        let is_copy =
            self.newest_revision.is_some_and(|newest| newest.0.abs_diff(store.revision().0) > BUMP_REVISION / 2);
        self.is_served_by(store) && !is_copy
    }

    /// Whether a store has one of the archived collections, or there are none.
    pub(super) fn is_served_by(&self, store: &LiveStore) -> bool {
        self.summary.ids.is_empty() || store.collections().iter().any(|one| self.summary.ids.contains(&one.id))
    }
}

/// Compares Milvus's bucket with the running store; `None` if the bucket does not exist.
///
/// # Errors
/// One of them cannot be read.
#[boxed]
pub(super) async fn check_bucket(config: &Config) -> Result<Option<BucketReport>> {
    if is_missing(&open_bucket(config)?).await? {
        return Ok(None);
    }
    Ok(Some(live::check_configured(config).await?))
}

/// See [`ArchiveState::last_used`].
pub(super) fn find_last_used(catalog: &Catalog) -> &Timeline {
    catalog.timelines().rev().find(|line| was_used(line)).unwrap_or_else(|| catalog.current())
}

fn has_session(layout: &Layout) -> bool {
    layout.classes.contains_key(Key::Session(String::new()).class())
}

fn was_used(line: &Timeline) -> bool {
    summarize_end(line).is_some_and(|summary| summary.collections > 0)
        || line.peaks.iter().any(|peak| peak.collections > 0)
}

fn summarize_end(line: &Timeline) -> Option<MilvusSummary> {
    Some(line.summary_at(line.newest_revision()?)?.summary)
}

/// The open findings about Milvus.
pub(super) fn list_findings(config: &Config, catalog: &Catalog) -> Vec<Finding> {
    let assessment = assess_without_age(config, &Evidence::of_catalog(catalog, &[]));
    assessment.findings_for(Judge::Recover).cloned().collect()
}

/// The first finding about Milvus that no other field of a diagnosis has, with what to do about it.
pub(super) fn find_wrong_rows(config: &Config, catalog: &Catalog) -> Option<Failure> {
    let is_other = |finding: &Finding| !matches!(finding, Finding::SourceLost { .. } | Finding::QueueGap { .. });
    let finding = list_findings(config, catalog).into_iter().find(is_other)?;
    let advisor = Advisor {
        flags: ArchiveFlags::NONE,
        has_source: true,
        is_backup_running: is_backup_running(catalog),
        is_replica: false,
    };
    Some(Failure { what: describe(&finding), next: advisor.advise(&finding) })
}

/// Watches the archive until an agent writes to it, and returns that agent; or until the last one counts as stopped.
///
/// # Errors
/// The archive cannot be read.
#[boxed]
pub(super) async fn find_writer(config: &Config) -> Result<Option<String>> {
    let first = read_catalog(config).await?.head();
    loop {
        tokio::time::sleep(RECOVERY_POLL).await;
        let catalog = read_catalog(config).await?;
        if !is_backup_running(&catalog) {
            return Ok(None);
        }
        if catalog.head() != first {
            return Ok(Some(catalog.writer().to_string()));
        }
    }
}

/// Whether Milvus's bucket has a file with rows below its root path.
///
/// # Errors
/// It cannot be read.
#[boxed]
pub(super) async fn has_rows(config: &Config) -> Result<bool> {
    let milvus = open_bucket(config)?;
    has_any(&milvus, &format!("{}insert_log/", milvus.objects_at.prefix())).await
}

/// Creates Milvus's bucket if it is missing, and copies the files that the running store needs. Also returns the folder
/// with the previous content of replaced files, if there are any.
///
/// # Errors
/// The store, the bucket or the archive has failed, or a private key is missing.
#[boxed]
pub async fn heal_bucket(
    config: &Config,
    identities: &Identities,
    label: &str,
    reporter: &Reporter,
) -> Result<(HealReport, Option<String>)> {
    let report = prepare_heal(config, identities, label, None, reporter).await?.run(reporter).await?;
    Ok((report, replaced::find(&open_bucket(config)?, label).await?))
}

/// Plans the copies, and keeps the content of the files of this share that they replace.
#[boxed]
pub(super) async fn prepare_heal(
    config: &Config,
    identities: &Identities,
    label: &str,
    share: Option<Shard>,
    reporter: &Reporter,
) -> Result<PreparedHeal> {
    let milvus = open_bucket(config)?;
    if is_missing(&milvus).await? {
        milvus.bucket.create_bucket().await?;
    }
    let prepared = heal::prepare(config, identities, HealRequest::default(), reporter).await?;

    let own =
        prepared.plan().copies.iter().filter(|copy| share.is_none_or(|share| share.has_key(copy.path.as_bytes())));
    let names: Vec<String> = own.filter(|copy| copy.replaces).map(|copy| copy.path.clone()).collect();
    replaced::keep(&milvus, label, names.into_iter()).await?;
    Ok(prepared)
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
    Ok(Archive::open(config, &Identities::default())?.read_catalog().await?.catalog)
}

pub(super) fn open_bucket(config: &Config) -> Result<MilvusBucket> {
    let Some(section) = &config.milvus else {
        return Err(Error::new(ErrorKind::Config, "Milvus's bucket is not set in the agent's configuration")
            .advise("add the section `milvus` to the configuration"));
    };
    MilvusBucket::open(section)
}

/// Whether the bucket exists, and has an object whose name begins with `prefix`.
pub(super) async fn has_any(milvus: &MilvusBucket, prefix: &str) -> Result<bool> {
    match milvus.bucket.list(prefix).try_next().await {
        Err(error) if error.is_missing_bucket() || error.is_not_found() => Ok(false),
        first => Ok(first?.is_some()),
    }
}

/// Whether the server says that there is no such bucket. One that cannot be asked is an error.
pub(super) async fn is_missing(milvus: &MilvusBucket) -> Result<bool> {
    match milvus.bucket.list(&milvus.objects_at.prefix()).try_next().await {
        Err(error) if error.is_missing_bucket() => Ok(true),
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(false),
    }
}
