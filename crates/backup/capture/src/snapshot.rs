//! Takes a full snapshot: downloads it from a suitable member, verifies and compares it, and uploads it. Its record is
//! written last.
//!
//! ```text
//! members ─▶ snapshot (temporary file, verified) ─▶ compare members ─▶ find Milvus ─▶ upload ─▶ FullTaken
//! ```

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::setup::Setup;
use eyrie_archive::unguarded::{self, upload};
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::limits::COLLECTIONS_NAMED_MAX;
use eyrie_catalog::record::{
    self, AuthState, Collection, FullTaken, MemberDigest, MilvusSummary, StoredSetup, Unflushed,
};
use eyrie_catalog::{Revision, Sha256, TimelineId, UnixMillis, names};
use eyrie_milvus_formats::census::Census;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::ids;
use eyrie_source::etcd::{DownloadedSnapshot, MemberComparison, Source};
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_source::queue::queue_window;

use crate::limits::SNAPSHOT_ATTEMPTS_MAX;
use crate::objects::milvus::{self, MilvusInstances};
use crate::watch::{self, BatchSettings, ChangeStream, ResumePoint};

/// The resources of a backup.
#[derive(Debug, Clone)]
pub struct BackupJob {
    /// The etcd.
    pub source: Source,
    /// The archive, without private keys.
    pub archive: Archive,
    /// Milvus's bucket, whose objects are copied.
    pub milvus: Option<MilvusBucket>,
    /// Public keys to encrypt to.
    pub seal_to: Recipients,
    /// The configuration.
    pub config: Config,
    /// Receives events.
    pub reporter: Reporter,
}

/// A verified full snapshot in a temporary file.
#[derive(Debug)]
pub(crate) struct FullSnapshot {
    /// The file.
    pub downloaded: DownloadedSnapshot,
    pub comparison: MemberComparison,
    /// When it was taken.
    pub taken_at: UnixMillis,
    /// Digest of its last revision's changes, if it has any.
    pub end: Option<[u8; 32]>,
    /// The Milvus instances, with object references of those that are backed up.
    pub milvus: MilvusInstances,
    /// The state of the authentication just before it was taken, if the source reports that.
    pub auth: Option<AuthState>,
}

impl BackupJob {
    /// Opens the source and the buckets.
    ///
    /// # Errors
    /// Invalid settings, unreadable secrets, or a failed login.
    #[boxed]
    pub async fn open(config: Config, reporter: Reporter) -> Result<Self> {
        config.check()?;
        let seal_to = Recipients::parse(config.recipients.iter().map(String::as_str))?;
        let archive = Bucket::open(&config.archive)?;
        let milvus = config.milvus.as_ref().map(MilvusBucket::open).transpose()?;
        let milvus = milvus.map(|milvus| milvus.copied_to(&archive));
        let source = Source::connect(&config.source()?).await?;
        let archive = unguarded::open_with_pin(&config, archive);
        let reporter = reporter.with_flags(&config.caller.flags);
        Ok(Self { source, archive, milvus, seal_to, config, reporter })
    }

    /// The address of the archive.
    pub fn address(&self) -> String {
        self.bucket().to_string()
    }

    pub(crate) fn bucket(&self) -> &Bucket {
        self.archive.unguarded().bucket()
    }

    /// Watches the source, with batched history reads if they are enabled and it is busy.
    pub(crate) fn follow(&self, anchor: ResumePoint) -> ChangeStream {
        ChangeStream::follow(&self.source, anchor, self.config.tail.batch_reads.then(BatchSettings::default))
    }

    /// The catalog's description of the source.
    pub(crate) fn described(&self, full: &FullSnapshot) -> record::Source {
        record::Source {
            cluster: format!("{:016x}", full.downloaded.member.cluster.0),
            milvus_roots: full.milvus.kept.iter().map(|references| references.roots().root.clone()).collect(),
            objects: self.milvus.is_some(),
        }
    }

    /// The catalog's description of the collections. Records are in clear, so an encrypted archive gets no names.
    pub(crate) fn summarize(&self, census: &Census) -> MilvusSummary {
        let unflushed = census.unflushed().into_iter().take(COLLECTIONS_NAMED_MAX).map(|(id, behind_ms)| {
            let name = if self.seal_to.is_empty() { census.name(id).map(str::to_owned) } else { None };
            Unflushed { collection: Collection { id: id.0, name }, behind_ms }
        });
        let ids = census.collections().take(COLLECTIONS_NAMED_MAX).map(|(id, _)| id.0).collect();
        MilvusSummary {
            collections: census.count_in_service(),
            ids,
            unflushed: unflushed.collect(),
            queue_window: queue_window(census),
        }
    }

    /// Downloads a full snapshot from the most suitable member, verifies it, and compares the members.
    ///
    /// # Errors
    /// The source failed, or its data can't be backed up; nothing was written.
    #[boxed]
    pub(crate) async fn read_full(&self) -> Result<FullSnapshot> {
        let mut attempt = 1;
        let mut renewed = false;
        loop {
            match self.read_full_once().await {
                // the server may have lost the auth token
                Err(error) if error.kind == ErrorKind::SourceDenied && !std::mem::replace(&mut renewed, true) => {
                    self.source.log_in_again().await?;
                }
                Err(error) if error.kind == ErrorKind::SourceUnavailable && attempt < SNAPSHOT_ATTEMPTS_MAX => {
                    self.reporter.warn(format!("the full snapshot failed; retrying: {}", error.what()));
                    tokio::time::sleep(std::time::Duration::from_secs(u64::from(attempt))).await;
                    attempt += 1;
                }
                other => return other,
            }
        }
    }

    async fn read_full_once(&self) -> Result<FullSnapshot> {
        let members = self.source.fit_members().await?;
        // a change between this request and the snapshot only causes one more snapshot
        let auth = self.source.auth_state().await.ok().flatten();
        let taken_at = UnixMillis::now();
        let downloaded = self
            .source
            .snapshot(&members[0], &mut |bytes, of| self.reporter.report(Event::FullReading { bytes, of }))
            .await?;
        let comparison = self.source.agree(&downloaded, &members).await?;
        let end = downloaded.last.as_ref().filter(|revised| !revised.events.is_empty()).map(watch::digest);
        let milvus = milvus::find(&downloaded, self.milvus.as_ref())?;
        Ok(FullSnapshot { downloaded, comparison, taken_at, end, milvus, auth })
    }

    /// Uploads a full snapshot and returns its record.
    ///
    /// # Errors
    /// The bucket failed; no record references a partial upload.
    pub(crate) async fn store_full(&self, full: &FullSnapshot, timeline: TimelineId) -> Result<FullTaken> {
        let revision = full.downloaded.revision;
        let nonce = ids::random_hex(4);
        let of = full.downloaded.len;
        let reporter = self.reporter.clone();
        let name = |wrap| names::full(timeline, revision, &nonce, wrap);
        let sent = move |bytes| reporter.report(Event::FullStoring { bytes, of });
        let packed = upload::file(self.bucket(), &self.seal_to, name, full.downloaded.reader()?, sent).await?;
        if packed.plain.sha256 != Sha256(full.downloaded.sha256) {
            return Err(Error::new(ErrorKind::Internal, "the temporary snapshot file changed during its upload"));
        }
        let members = full.comparison.same.iter().map(|digest| MemberDigest {
            member: format!("{:016x}", digest.member.0),
            revision,
            compact_revision: Revision(digest.compact_revision),
            hash: digest.hash,
        });
        Ok(FullTaken {
            revision,
            taken_at_ms: full.taken_at,
            compact_revision: Revision(full.downloaded.digest.compact_revision.max(0)),
            raft_term: full.downloaded.member.term.0,
            keys: full.downloaded.key_count,
            milvus_roots: Some(full.milvus.roots.clone()),
            end: full.end.map(Sha256),
            members: members.collect(),
            plain: packed.plain,
            stored: packed.stored,
            milvus: Some(self.summarize(&full.milvus.census)),
            auth: full.auth,
            setup: self.store_setup().await,
        })
    }

    /// A backup without its settings is better than none.
    async fn store_setup(&self) -> Option<StoredSetup> {
        let stored = match Setup::read(&self.config).transpose()? {
            Ok(setup) => setup.seal(&self.config, &self.seal_to).await,
            Err(error) => Err(error),
        };
        let warn = |error: &Error| self.reporter.warn(format!("Milvus's settings are not archived: {}", error.what()));
        stored.inspect_err(warn).ok()
    }
}
