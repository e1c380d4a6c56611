//! Opens a point in time without copying its objects: a data directory with its metadata, and a bucket that reads from
//! the archive and keeps changes on local disk.
//!
//! ```text
//! create    plan of a restore ─▶ store/, objects.index, bucket/ ─▶ opened.json, last
//! check     a large point in time gets its objects.index only while it is served
//! resume    opened.json and objects.index; the archive's catalog is not needed
//! serve     S3 request ─▶ LayeredBucket ─▶ ArchivedObjects ─▶ archive, or the new bucket of a promotion
//! promote   all objects and changes ─▶ new bucket, while they are served
//! ```
//! Nothing is written to the archive or the source here; the command holds the point with a lease.

mod check;
mod directory;
mod milvus_settings;
mod origin;
mod promotion;
mod served;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use eyrie_api::listener::Listener;
use eyrie_archive::{Archive, Error, RequestedPoint, Result};
use eyrie_catalog::{PointInTime, Scope, Sha256, UnixMillis};
use eyrie_milvus_formats::{ObjectRoot, QueueKind};
use eyrie_milvus_queues::kind_of_type;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
pub use eyrie_s3_endpoint::Access;
use eyrie_s3_endpoint::{LayeredBucket, PendingExport};
use futures::TryStreamExt;

pub use self::check::CheckedObjects;
use self::directory::Unchecked;
pub use self::directory::{OpenedDirectory, OpenedMilvus, OpenedState};
pub use self::milvus_settings::{Addresses, MilvusSettings};
use self::origin::ArchivedObjects;
pub use self::promotion::Promotion;
use self::served::{EntryTable, ServedObjects};
use crate::limits::BUMP_REVISION;
use crate::whole::{
    self, Changes, ClusterTarget, InstanceSelection, Invocation, MetadataTarget, ObjectMode, ObjectsTarget,
    PreparedRestore, QueueTarget, Request, RestoreReport,
};

/// The name of the store's only member.
pub const MEMBER_NAME: &str = "default";

/// What to open.
#[derive(Debug, Clone)]
pub struct OpenRequest {
    /// The point in time.
    pub point: RequestedPoint,
    /// The Milvus instances.
    pub which: InstanceSelection,
    /// The object root at the source; `None`: derived from the names in the archive.
    pub objects_from: Option<ObjectRoot>,
    /// Prepare the keys for an empty message queue of the source's type, instead of the embedded one.
    pub same_queue_type: bool,
    /// Open it even if objects are missing in the archive.
    pub partial: bool,
    /// The caller runs [`Opened::check_objects`], so a large object index need not be read first.
    pub checks_later: bool,
    /// Disable etcd's authentication.
    pub disable_auth: bool,
    /// The command and the configuration behind the request.
    pub invocation: Invocation,
}

/// A validated request. Nothing is written yet.
pub struct PreparedOpen {
    /// The restore of the metadata.
    pub restore: PreparedRestore,
    changes: Changes,
    asks_for_login: bool,
    /// Receives the few objects whose content a restore changes.
    rewritten: Bucket,
}

/// An opened point in time.
pub struct Opened {
    directory: OpenedDirectory,
    state: OpenedState,
    objects: Arc<ArchivedObjects>,
    bucket: LayeredBucket,
}

impl OpenRequest {
    /// Reads the metadata, and checks that the archive has the objects and that they can be decrypted.
    ///
    /// # Errors
    /// As for a restore.
    #[boxed(?Send)]
    pub async fn prepare(self, archive: &Archive, into: &OpenedDirectory, reporter: &Reporter) -> Result<PreparedOpen> {
        let catalog = archive.read_catalog_for(self.point.at(), self.point.timeline).await?.catalog;
        let timeline = catalog.resolve(self.point.with_scope(Scope::MetadataOnly))?.timeline;
        let rewritten = Bucket::memory();
        let from = self.objects_from;
        let at = from.clone().filter(|root| !root.is_folder());
        let objects = match catalog.timeline(timeline).is_some_and(|timeline| timeline.source.objects) {
            true => ObjectMode::Restore(ObjectsTarget { bucket: rewritten.clone(), at, from, into_existing: false }),
            false => ObjectMode::Skip,
        };
        let embedded_queue = !self.same_queue_type;
        let is_broker = |queue: &str| kind_of_type(queue).is_some_and(QueueKind::is_broker);
        let has_broker =
            catalog.timeline(timeline).is_some_and(|line| line.rows.logs.iter().any(|log| is_broker(&log.start.queue)));
        let changes = Changes {
            which: self.which,
            beside_source: true,
            one_node: true,
            embedded_queue,
            queue: if self.same_queue_type && has_broker {
                QueueTarget::Empty
            } else {
                QueueTarget::Opened(into.queue())
            },
            ..Changes::default()
        };
        let request = Request {
            point: self.point,
            metadata: Some(MetadataTarget::Members(ClusterTarget::single(MEMBER_NAME, into.store()))),
            objects,
            shard: None,
            changes: Some(changes.clone()),
            bump_revision: BUMP_REVISION,
            partial: self.partial,
            scratch: archive.scratch.clone(),
            disable_auth: self.disable_auth,
            invocation: Invocation { checks_objects_later: self.checks_later, ..self.invocation },
        };
        let restore = whole::prepare(archive, request, whole::Clearance::PrivateTargets, reporter).await?;
        let setup = archive.read_setup(&catalog, timeline, UnixMillis(i64::MAX)).await;
        // settings that cannot be read may have required a login
        let asks_for_login = setup.map_or(true, |setup| setup.is_some_and(|setup| setup.asks_for_login()));
        Ok(PreparedOpen { restore, changes, asks_for_login, rewritten })
    }
}

impl PreparedOpen {
    /// Writes the directory, which [`Opened::resume`] then opens.
    ///
    /// # Errors
    /// The directory can't be written. The next attempt begins again.
    #[boxed(?Send)]
    pub async fn write(self, into: &OpenedDirectory, reporter: &Reporter) -> Result<RestoreReport> {
        let mut restore = self.restore;
        let archive = &restore.archive.clone();
        let served = EntryTable::of(restore.take_unchanged())?;
        let objects = restore.plan().objects.as_ref().map_or(0, |objects| objects.wanted);
        let unchecked = restore.unchecked_prefix().map(|prefix| Unchecked { prefix, objects });
        into.begin()?;
        let new_logs = into.create_new_logs()?;
        restore.redirect_logs(&new_logs)?;
        let report = restore.run_without_lease(reporter).await?;

        let failed = |cause| Error::local("write", &into.bucket(), cause);
        LayeredBucket::create(&into.bucket()).map_err(failed)?;
        let nothing = ArchivedObjects::new(archive, ServedObjects::complete(archive, EntryTable::default()), 0);
        let bucket = LayeredBucket::open(&into.bucket(), Arc::new(nothing), 0).map_err(failed)?;
        for object in self.rewritten.list_if_any("").try_collect::<Vec<_>>().await? {
            let content = self.rewritten.read_max(&object.key, object.stat.len).await?;
            bucket.put(object.key.clone(), content).await.map_err(failed)?;
            self.rewritten.delete(&object.key).await?;
        }
        for object in new_logs.list_if_any("").try_collect::<Vec<_>>().await? {
            let file = into.new_logs().join(&object.key);
            bucket.move_in(object.key, file).await.map_err(failed)?;
        }
        into.remove_new_logs()?;

        let rebuilt = report.rows.as_ref().map(|rows| rows.kind);
        into.write_state(&OpenedState {
            version: directory::FORMAT,
            archive: report.archive.clone(),
            timeline: report.timeline,
            revision: report.revision,
            at_ms: report.at_ms,
            rows_until_ms: report.rows.as_ref().map(|rows| rows.until_ms),
            requested_ms: if let PointInTime::Time(at_ms) = report.point.at() { Some(at_ms) } else { None },
            objects_sha256: match unchecked {
                Some(_) => Sha256::of(b""),
                None => directory::write_objects(into.path(), &served)?,
            },
            unchecked,
            root_path: report.objects.as_ref().map(|objects| objects.prefix.trim_end_matches('/').to_owned()),
            lacks_objects: report.lacks_objects,
            asks_for_login: self.asks_for_login,
            milvus: report.milvus.iter().map(|milvus| OpenedMilvus::of(milvus, &self.changes, rebuilt)).collect(),
            secret_key: ids::random_hex(16),
            promoted_to: None,
        })?;
        Ok(report)
    }
}

impl Opened {
    /// Opens a directory that was written completely, with a cache of `cache_len` bytes.
    ///
    /// # Errors
    /// Its files are missing or damaged.
    pub async fn resume(directory: OpenedDirectory, archive: &Archive, cache_len: u64) -> Result<Self> {
        let state = directory.state()?.ok_or_else(|| directory.damaged("it is incomplete"))?;
        directory.check_store()?;
        let archive = &archive.hold((state.timeline, state.revision)).await;
        let served = match &state.unchecked {
            Some(unchecked) => ServedObjects::on_demand(archive, &state, unchecked.prefix.clone()),
            None => ServedObjects::complete(archive, directory.objects(&state)?),
        };

        let objects = Arc::new(ArchivedObjects::new(archive, served, state.at_ms.since(UnixMillis(0))));
        let bucket = LayeredBucket::open(&directory.bucket(), objects.clone(), cache_len)
            .map_err(|cause| directory.damaged(cause))?;
        Ok(Self { directory, state, objects, bucket })
    }

    /// What is opened.
    pub fn state(&self) -> &OpenedState {
        &self.state
    }

    /// The opened point's directory.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The data directory of its store.
    pub fn store(&self) -> PathBuf {
        self.directory.store()
    }

    /// The number and the size of the archived objects. Before [`Opened::check_objects`], only the number of those that
    /// the metadata requires may be known.
    pub fn archived_objects(&self) -> (u64, Option<u64>) {
        let required = self.state.unchecked.as_ref().map_or(0, |unchecked| unchecked.objects);
        self.objects.served.totals().map_or((required, None), |(count, bytes)| (count, Some(bytes)))
    }

    /// Checks that one of the objects that only the archive has can be read and decrypted.
    ///
    /// # Errors
    /// It can't.
    #[boxed]
    pub async fn check_archive(&self) -> Result<()> {
        let next = self.bucket.pending_exports().find(PendingExport::is_of_origin);
        match next {
            Some(pending) => self.objects.read_archived(&pending.key).await.map(drop),
            None => Ok(()),
        }
    }

    /// Serves the bucket through S3 until the future is dropped. Failures are reported as warnings.
    #[boxed]
    pub async fn serve(&self, listener: Listener, access: Access, reporter: Reporter) -> Infallible {
        // clients repeat a failed request many times
        let last = std::sync::Mutex::new(String::new());
        let warn = move |message: String| {
            if last.lock().is_ok_and(|mut last| std::mem::replace(&mut *last, message.clone()) != message) {
                reporter.warn(message);
            }
        };
        eyrie_s3_endpoint::serve(listener, self.bucket.clone(), access, Arc::new(warn)).await
    }
}
