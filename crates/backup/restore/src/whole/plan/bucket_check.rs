//! Checks that Milvus's bucket has the objects that its metadata needs, without copying any.

use std::time::Duration;

use eyrie_archive::config::SourceConfig;
use eyrie_archive::findings::{ArchivedShare, Remedy};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::receipts::ListedFile;
use eyrie_catalog::{Entry, SourcePath, UnixMillis};
use eyrie_milvus_formats::rebuild::is_packed_index;
use eyrie_milvus_formats::wal::LogPositions;
use eyrie_milvus_formats::{Layout, LossImpact, ObjectRef, QueueKind, References};
use eyrie_milvus_queues::{Queue, QueueConfig};
use eyrie_paged::{PagedList, PagedSet};
use eyrie_source::etcd::Source;
use eyrie_source::milvus_bucket::location::not_there;
use eyrie_source::queue::has_checkpoints;
use futures::{StreamExt, TryStreamExt};
use prost::Message;

use super::copies::Comparison;
use super::documents::{self, DocumentSource};
use super::milvus;
use super::objects::{self, Listing, ObjectTarget};
use super::sameness::{ContentCheck, Sameness};
use crate::whole::live_keys::Pairs;
use crate::whole::object_findings::ObjectFindings;
use crate::whole::request::Request;

/// Time in which the running store must respond. It may be lost, and the restore is complete without it.
const STORE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which all its keys must be read.
const STORE_READ_TIMEOUT: Duration = Duration::from_secs(300);

/// Whether the bucket has what the running store needs.
#[derive(Debug)]
pub(in crate::whole) enum StoreCheck {
    /// The bucket has all objects.
    Complete,
    /// The bucket has the objects of all keys that are understood; this is not.
    Doubtful(String),
    /// The bucket has all objects, but Woodpecker lacks the messages that Milvus would replay.
    QueueLost,
    /// The bucket lacks objects, for this reason.
    Incomplete(String),
    /// The store could not be read.
    Unknown,
}

impl Comparison<'_> {
    /// Returns the usable objects of the bucket, and adds the required ones that are not to `findings`.
    ///
    /// # Errors
    /// Required objects are not usable, and the request is not partial.
    pub(super) async fn check_bucket(&self, findings: &mut ObjectFindings) -> Result<Listing> {
        let mut usable = objects::list_existing(self.target).await?;
        let changed = self.find_changed(&usable).await?;
        for path in changed.iter() {
            usable.objects.remove(&path);
        }

        for instance in self.instances {
            let objects = || instance.references.iter().flat_map(References::iter);
            let cut = find_cut(self.target, &usable, objects(), |object, len| self.is_in_doubt(object, len)).await?;
            for object in objects().filter(ObjectRef::is_irreplaceable) {
                let Some(why) = fault(&object, &usable, &cut) else { continue };
                let why = if changed.contains(object.path.as_str()) {
                    "its content has changed since this point in time"
                } else {
                    &why
                };
                findings.add_lost(&instance.owner_of(&object), &object.path, why);
            }
            findings.count_lost_rows(&instance.catalog);
        }
        if findings.has_lost() && !self.request.partial {
            return Err(self.refuse(&usable, findings).await);
        }
        Ok(usable)
    }

    /// Whether the size of an object in the bucket is a reason to examine its end.
    fn is_in_doubt(&self, object: &ObjectRef, len: u64) -> bool {
        if object.size == Some(len) {
            return false;
        }
        let is_as_archived = || self.archived.index.get(&object.path).is_some_and(|entry| entry.len == len);
        self.archived.suspects.may_be_cut(&object.path) || object.size.is_some() && !is_as_archived()
    }

    /// The objects whose content differs from the archived one. Reads only those that may have been written again.
    async fn find_changed(&self, listing: &Listing) -> Result<PagedSet<SourcePath>> {
        // the archive may have an outdated content of an object that it has not compared yet
        if self.archived.line.mirrored_to < Some(self.archived.point.revision) {
            return Ok(PagedSet::new());
        }

        let check = &ContentCheck::begin(self.target, listing, true).await;
        let references = self.instances.iter().filter_map(|instance| instance.references.as_ref());
        let suspects = references.flat_map(References::iter).filter_map(|object| self.suspect(&object, listing, check));
        // all are known before the first request, which would otherwise wait for the search
        let suspects: PagedList<(Entry, ListedFile)> = suspects.collect();
        let comparisons = suspects.into_iter().map(|(entry, existing)| async move {
            let sameness = check.compare(&entry, &existing).await?;
            Ok::<_, Error>((sameness == Sameness::Different).then_some(entry.source))
        });
        let compared = futures::stream::iter(comparisons).buffer_unordered(self.target.bucket.parallel());
        compared.try_filter_map(async |changed| Ok(changed)).try_collect().await
    }

    /// The archived content of an object that the bucket may have with another one.
    fn suspect(&self, object: &ObjectRef, listing: &Listing, check: &ContentCheck<'_>) -> Option<(Entry, ListedFile)> {
        let archived = self.archived;
        let is_known = |entry: &Entry| archived.is_of_revision(entry) && !archived.unconfirmed.contains(&entry.source);
        let entry = archived.index.get(&object.path).filter(is_known)?;
        // a restore to another root has adapted the paths in the files of Milvus's snapshots
        let is_adapted = self.target.from != self.target.at && object.size.is_none() && object.segment.is_none();
        if is_adapted || !archived.suspects.is_trusted(&entry, object.size) {
            return None;
        }

        let then_ns = archived.at_ms.since(UnixMillis(0)).saturating_mul(1_000_000);
        let existing = listing.objects.get(&entry.source)?;
        // an older version that was brought back has an old time
        let is_other_write = entry.proof.is_some() && !check.is_proven(&entry, &existing);
        let may_differ = is_other_write
            || entry.len != existing.len
            || archived.rewritten.contains(&entry.source)
            || existing.modified_ns > Some(then_ns);
        may_differ.then_some((entry, existing))
    }

    async fn refuse(&self, listing: &Listing, findings: &ObjectFindings) -> Error {
        let archived = self.archived;
        let share = match archived.catalog.lack(archived.line, archived.point.revision) {
            _ if !archived.line.source.objects => ArchivedShare::Nothing,
            None => ArchivedShare::All,
            Some(_) => ArchivedShare::Part,
        };
        let remedy = |setting| Remedy::RestoreObjectsToo { point: archived.point.into(), archived: share, setting };

        let bucket = &self.target.bucket;
        if listing.is_bucket_missing {
            return Error::new(ErrorKind::Request, format!("the bucket {bucket} does not exist")).advise(remedy(None));
        }
        let references = self.instances.iter().filter_map(|instance| instance.references.as_ref());
        if let Some(error) = not_there(bucket, references, &self.target.at, |setting| remedy(Some(setting))).await {
            return error;
        }
        let cause = format!(
            "this metadata does not match the objects in {bucket}: {}. Milvus would not load these collections, and \
             its garbage collection could delete their remaining objects",
            findings.describe_lost()
        );
        Error::new(ErrorKind::Request, cause).advise(remedy(None))
    }
}

/// Checks a bucket against the keys that the running store has now. `roots` are the restored Milvus instances.
pub(in crate::whole) async fn check_store(
    store: &SourceConfig,
    target: &ObjectTarget,
    roots: &[String],
    request: &Request,
) -> StoreCheck {
    let connect = async {
        let source = Source::connect(store).await.ok()?;
        source.read_any().await.ok().map(|_| source)
    };
    let Ok(Some(source)) = tokio::time::timeout(STORE_RESPONSE_TIMEOUT, connect).await else {
        return StoreCheck::Unknown;
    };

    let mut keys = Pairs::new(&request.scratch);
    let reading = source.pairs_now(b"", |kv| keys.push(&kv.encode_to_vec()));
    if !matches!(tokio::time::timeout(STORE_READ_TIMEOUT, reading).await, Ok(Ok(_))) || keys.finish().is_err() {
        return StoreCheck::Unknown;
    }
    let checked = check_keys(&keys, target, roots, request.invocation.queue.as_ref()).await;
    keys.check().and(checked).unwrap_or(StoreCheck::Unknown)
}

async fn check_keys(
    keys: &Pairs,
    target: &ObjectTarget,
    roots: &[String],
    queue: Option<&QueueConfig>,
) -> Result<StoreCheck> {
    let usable = objects::list_existing(target).await?;
    let layouts = Layout::detect(keys.iter());

    let mut findings = ObjectFindings::default();
    let mut doubt = None;
    let mut is_queue_lost = false;
    for root in roots {
        let Some(layout) = layouts.iter().find(|layout| layout.roots.root == *root) else {
            return Ok(StoreCheck::Incomplete(format!("etcd has no Milvus at `{}`", eyrie_text::printable(root))));
        };
        let catalog = eyrie_milvus_formats::Catalog::read(&layout.roots, keys.iter());
        if catalog.collections.is_empty() && !usable.objects.is_empty() {
            return Ok(StoreCheck::Incomplete("etcd has no collections, so Milvus would delete the objects".into()));
        }
        let mut references = References::of(layout.roots.clone(), target.from.clone(), keys.iter());
        documents::read(&mut references, &DocumentSource::Bucket(target)).await?;
        let is_in_doubt = |object: &ObjectRef, len| object.size.is_some_and(|size| size != len);
        let cut = find_cut(target, &usable, references.iter(), is_in_doubt).await?;
        let lacks_packed = target.at.is_folder() && !milvus::runs_release_3(layout, None);
        for object in references.iter().filter(|object| !(lacks_packed && is_packed_index(&object.path))) {
            if let Some(why) = fault(&object, &usable, &cut) {
                let owner = object.collection.map_or("Milvus".into(), |id| catalog.name_of(id));
                findings.add_lost(&owner, &object.path, &why);
            }
        }
        doubt = doubt.or(references.doubt());
        is_queue_lost |= is_woodpecker_lost(layout, keys, target, queue).await?;
    }

    if findings.has_lost() {
        return Ok(StoreCheck::Incomplete(findings.describe_lost()));
    }
    Ok(if is_queue_lost { StoreCheck::QueueLost } else { doubt.map_or(StoreCheck::Complete, StoreCheck::Doubtful) })
}

/// Woodpecker is lost with the bucket or folder that it is in, and Milvus starts without noticing that.
async fn is_woodpecker_lost(
    layout: &Layout,
    keys: &Pairs,
    target: &ObjectTarget,
    configured: Option<&QueueConfig>,
) -> Result<bool> {
    let config = configured.unwrap_or(&QueueConfig::Woodpecker);
    if layout.roots.woodpecker.is_none() || config.kind() != QueueKind::Woodpecker {
        return Ok(false);
    }

    let root = target.at.prefix().trim_end_matches('/').to_owned();
    let queue = Queue::new(config, Some((target.bucket.clone(), root)))?;
    let positions = LogPositions::read(&layout.roots, keys.iter());
    Ok(!has_checkpoints(&queue, config.kind(), &positions).await?)
}

/// The required objects that lack their end. Reads only those whose size is in doubt.
async fn find_cut(
    target: &ObjectTarget,
    listing: &Listing,
    objects: impl Iterator<Item = ObjectRef>,
    is_in_doubt: impl Fn(&ObjectRef, u64) -> bool,
) -> Result<PagedSet<SourcePath>> {
    let doubted = objects.filter(ObjectRef::is_irreplaceable).filter_map(|object| {
        let len = listing
            .objects
            .read(object.path.as_str(), |existing| existing.len)
            .filter(|len| is_in_doubt(&object, *len))?;
        Some((SourcePath::new(object.path).ok()?, len))
    });
    let doubted: PagedList<(SourcePath, u64)> = doubted.collect();

    let reads = doubted
        .into_iter()
        .map(|(path, len)| async move { Ok::<_, Error>(target.is_cut(&path, len).await?.then_some(path)) });
    let read = futures::stream::iter(reads).buffer_unordered(target.bucket.parallel());
    read.try_filter_map(async |cut| Ok(cut)).try_collect().await
}

/// What is wrong with a required object.
fn fault(object: &ObjectRef, usable: &Listing, cut: &PagedSet<SourcePath>) -> Option<String> {
    if object.need != LossImpact::Required {
        return None;
    }
    if object.name.is_folder() {
        let next = usable.objects.iter_from(object.path.as_str()).next();
        let has_files = next.is_some_and(|(path, _)| path.as_str().starts_with(&object.path));
        return (!has_files).then(|| "missing".into());
    }
    match usable.objects.read(object.path.as_str(), |existing| existing.len) {
        None => Some("missing".into()),
        Some(len) => cut.contains(object.path.as_str()).then(|| format!("truncated or filled with zeros, {len} bytes")),
    }
}
