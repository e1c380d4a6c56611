//! An archive for tests: real files in a bucket, with a clock that tests control.

use std::collections::BTreeMap;

use bytes::Bytes;
use eyrie_archive::unguarded::upload;
use eyrie_catalog::index::encode_piece;
use eyrie_catalog::record::{
    Depth, Expired, FullTaken, ObjectsMirrored, ObjectsRemoved, Opened, Plain, Segment, Source, Stored, TailCut,
    Verified,
};
use eyrie_catalog::retention::ObjectPlan;
use eyrie_catalog::{
    ArchiveId, Catalog, Entry, Line, Link, LivedMillis, RecordBody, ReferencedRange, Revision, Seq, SourcePath,
    TimelineId, UnixMillis, WriterId, names,
};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl, RetryConfig};
use eyrie_object_storage::crypto::Recipients;
use futures::TryStreamExt;

pub(crate) const HOUR: i64 = 3_600_000;

/// The system time.
pub(crate) fn now() -> UnixMillis {
    UnixMillis::now()
}

/// The index entry of an object with the content `plain`.
pub(crate) fn entry(
    source: SourcePath,
    plain: Plain,
    stored: Stored,
    lived_ms: LivedMillis,
    uses: Vec<ReferencedRange>,
) -> Entry {
    Entry {
        source,
        len: plain.len,
        hash: plain.sha256.into(),
        content_sha256: None,
        blocks: None,
        stored,
        lived_ms,
        uses,
        proof: None,
    }
}

/// An in-memory bucket with short pauses between retries.
pub(crate) fn hasty() -> Bucket {
    let retry =
        RetryConfig { attempts: 4, total_secs: 60, pause_first_millis: 1, pause_max_millis: 2, is_patient: false };
    let url = BucketUrl::parse("memory:").unwrap();
    Bucket::open(&BucketConfig { retry, timeout_secs: 1, parallel: 4, ..BucketConfig::new(url) }).unwrap()
}

/// All files in a bucket.
pub(crate) async fn contents(bucket: &Bucket) -> BTreeMap<String, Bytes> {
    let entries: Vec<_> = bucket.list("").try_collect().await.unwrap();
    let mut all = BTreeMap::new();
    for entry in entries {
        all.insert(entry.key.clone(), bucket.read(&entry.key).await.unwrap());
    }
    all
}

/// A new bucket with the same files.
pub(crate) async fn copy_of(contents: &BTreeMap<String, Bytes>) -> Bucket {
    let bucket = hasty();
    for (name, bytes) in contents {
        bucket.put(name, bytes.clone()).await.unwrap();
    }
    bucket
}

/// Stores a file with its revision as content, in place of a full snapshot.
pub(crate) async fn stored_full(
    bucket: &Bucket,
    seal_to: &Recipients,
    line: TimelineId,
    revision: Revision,
    nonce: &str,
    taken_at_ms: UnixMillis,
) -> FullTaken {
    let name = |wrap| names::full(line, revision, nonce, wrap);
    let packed = upload::bytes(bucket, seal_to, name, format!("the full of {revision}").into()).await.unwrap();
    FullTaken {
        revision,
        taken_at_ms,
        compact_revision: Revision(0),
        raft_term: 2,
        keys: 3,
        milvus_roots: None,
        end: None,
        members: Vec::new(),
        plain: packed.plain,
        stored: packed.stored,
        milvus: None,
        auth: None,
        setup: None,
    }
}

pub(crate) struct Sample {
    pub(crate) bucket: Bucket,
    pub(crate) catalog: Catalog,
    pub(crate) now: UnixMillis,
    /// Public keys for files stored from now on; index files are never encrypted.
    pub(crate) seal_to: Recipients,
    writer: WriterId,
}

impl Sample {
    /// An archive created this many hours ago.
    pub(crate) async fn open(hours_ago: i64) -> Self {
        let bucket = hasty();
        let now = UnixMillis(now().0 - hours_ago * HOUR);
        let writer = WriterId::new("elsewhere:1:a").unwrap();
        let source = Source { cluster: "00000000000000aa".into(), milvus_roots: vec!["by-dev".into()], objects: true };
        let opened = Opened { source, sealed_to: Vec::new(), program: None };
        let draft = Catalog::open(ArchiveId::new("sample").unwrap(), writer.clone(), now, opened).unwrap();
        bucket.create(draft.name().as_str(), draft.bytes().to_vec()).await.unwrap();
        Self { bucket, catalog: Catalog::begin(draft).unwrap(), now, seal_to: Recipients::none(), writer }
    }

    pub(crate) fn head(&self) -> Link {
        self.catalog.head()
    }

    pub(crate) async fn write(&mut self, what: RecordBody) -> Seq {
        self.now.0 += 1000;
        let draft = self.catalog.draft(&self.writer, self.now, what).unwrap();
        self.bucket.create(draft.name().as_str(), draft.bytes().to_vec()).await.unwrap();
        let seq = draft.record().seq;
        self.catalog.commit(draft).unwrap();
        seq
    }

    fn nonce(&self) -> String {
        format!("n{}", self.head().seq)
    }

    async fn store(
        &self,
        text: String,
        name: impl FnOnce(names::Encoding) -> Result<eyrie_catalog::StoredPath, eyrie_catalog::Error>,
    ) -> upload::Packed {
        upload::bytes(&self.bucket, &self.seal_to, name, text.into()).await.unwrap()
    }

    async fn store_piece(&self, lines: Vec<u8>) -> Stored {
        let after = self.head().seq;
        let nonce = self.nonce();
        let name = |wrap| names::index(after, &nonce, wrap);
        upload::bytes(&self.bucket, &Recipients::none(), name, lines.into()).await.unwrap().stored
    }

    pub(crate) async fn full(&mut self, revision: i64) -> Seq {
        let line = self.catalog.current().id;
        let nonce = self.nonce();
        let taken = stored_full(&self.bucket, &self.seal_to, line, Revision(revision), &nonce, self.now).await;
        self.write(RecordBody::FullTaken(taken)).await
    }

    /// Records a change-log segment, and marks everything up to its end as mirrored.
    pub(crate) async fn cut(&mut self, first: i64, last: i64) -> Seq {
        let line = self.catalog.current().id;
        let nonce = self.nonce();
        let name = |wrap| names::tail(line, Revision(first), Revision(last), &nonce, wrap);
        let packed = self.store(format!("the tail {first} to {last}"), name).await;
        let segment = Segment {
            first: Revision(first),
            last: Revision(last),
            first_at_ms: self.now,
            last_at_ms: self.now,
            events: u64::try_from(last - first + 1).unwrap(),
            end: None,
            followed_as: None,
            inline: None,
            plain: packed.plain,
            stored: packed.stored,
        };
        self.write(RecordBody::TailCut(TailCut {
            segment,
            mirrored_to: Some(Revision(last)),
            up_to_date_ms: None,
            milvus: None,
            peaks: Vec::new(),
            rows: None,
        }))
        .await
    }

    /// Records objects by name, with the revisions that need them.
    pub(crate) async fn objects(&mut self, objects: &[(&str, i64, Option<i64>)]) -> Seq {
        self.objects_with(objects, "the object").await
    }

    /// Like `objects`, but with contents that begin with this text.
    pub(crate) async fn objects_with(&mut self, objects: &[(&str, i64, Option<i64>)], text: &str) -> Seq {
        let timeline = self.catalog.current().id;
        let lived_ms = self.catalog.lived_at(self.now);
        let mut lines = Vec::new();
        let mut bytes = 0;
        for (name, from, to) in objects {
            let source = SourcePath::new(*name).unwrap();
            let path = |wrap| names::object(&source.clone(), wrap);
            let packed = self.store(format!("{text} {name}"), path).await;
            let uses = vec![ReferencedRange { timeline, from: Revision(*from), to: to.map(Revision) }];
            bytes += packed.plain.len;
            lines.push(Line::Mirrored(entry(source, packed.plain, packed.stored, lived_ms, uses)));
        }
        let piece = self.store_piece(encode_piece(&lines)).await;
        let objects = lines.len() as u64;
        let stored_bytes = bytes;
        let what = ObjectsMirrored { piece, objects, bytes, stored_bytes, mirrored_to: None, repaired: Vec::new() };
        self.write(RecordBody::ObjectsMirrored(what)).await
    }

    /// Records an expiry, and deletes nothing.
    pub(crate) async fn expire(&mut self, mut expired: Expired, plan: &ObjectPlan) -> Seq {
        let list = self.store_piece(plan.list()).await;
        let (bytes, stored_bytes) = plan.bytes();
        let objects = plan.removed.len() as u64;
        expired.objects = Some(ObjectsRemoved { list, objects, bytes, stored_bytes });
        self.write(RecordBody::Expired(expired)).await
    }

    /// Records that the latest chain is intact.
    pub(crate) async fn verified(&mut self) -> Seq {
        let line = self.catalog.current();
        let full = line.newest_full().unwrap().seq;
        let up_to = line.newest_revision().unwrap();
        self.write(RecordBody::Verified(Verified {
            full,
            up_to,
            depth: Depth::Data,
            ok: true,
            files: 1,
            bytes: 1,
            damaged: Vec::new(),
            unnamed: Vec::new(),
            addendum: None,
            took_ms: 1,
        }))
        .await
    }

    pub(crate) async fn checkpoint(&mut self) -> Seq {
        let (name, bytes) = self.catalog.checkpoint_file();
        let what = self.catalog.checkpoint_record(&bytes);
        self.bucket.put(name.as_str(), bytes).await.unwrap();
        self.write(what).await
    }
}
