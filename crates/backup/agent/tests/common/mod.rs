//! A real etcd with the keys of a recorded Milvus, a bucket with its objects, and backups of both.

#![allow(dead_code, reason = "each test uses a part of it")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use eyrie_api::pb::kv_client::KvClient;
use eyrie_api::pb::{CompactionRequest, DeleteRangeRequest, PutRequest};
use eyrie_archive::config::{Config, SourceSection, TailSection};
use eyrie_archive::key_space::KeySpace;
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded::catalog::OpenOptions;
use eyrie_archive::unguarded::index::read_index;
use eyrie_archive::{Archive, ErrorKind, Result, unguarded};
use eyrie_capture::snapshot::BackupJob;
use eyrie_capture::tail::commands::{self, TailHandle};
use eyrie_capture::tail::run::{RunSummary, Until};
use eyrie_catalog::{Catalog, PointInTime, RestoreRequest, Scope};
use eyrie_disk::snapshot::SnapshotFile;
use eyrie_milvus_formats::ObjectRoot;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::crypto::{Identities, Recipients};
use eyrie_restore::whole::{ObjectMode, Request};
use eyrie_source::etcd::Source;
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_test_support::ports;
use eyrie_test_support::process::Process;
use tonic::transport::{Channel, Endpoint};

pub(crate) mod days;
#[path = "../../../../milvus/formats/tests/common/escape.rs"]
mod escape;
pub(crate) mod manifest;
pub(crate) mod sample;
#[path = "../../../../milvus/formats/tests/version_3/segment.rs"]
pub(crate) mod segment;
pub(crate) mod snapshot;

use escape::unescape;

/// A member of upstream's etcd, killed on drop.
pub(crate) struct Etcd {
    process: Process,
    pub(crate) endpoint: String,
    pub(crate) kv: KvClient<Channel>,
    args: Vec<String>,
    _dir: tempfile::TempDir,
}

impl Etcd {
    pub(crate) async fn start() -> Self {
        Self::cluster(1).await.remove(0)
    }

    /// Starts a cluster.
    pub(crate) async fn cluster(members: usize) -> Vec<Self> {
        let address = || format!("http://127.0.0.1:{}", ports::free().unwrap());
        let peers: Vec<String> = (0..members).map(|_| address()).collect();
        let named: Vec<String> = peers.iter().enumerate().map(|(at, peer)| format!("m{at}={peer}")).collect();
        let mut cluster = Vec::new();
        for (at, peer) in peers.iter().enumerate() {
            let dir = tempfile::tempdir().unwrap();
            let client = address();
            let data = dir.path().display().to_string();
            let args = [
                ["--name", &format!("m{at}")],
                ["--log-level", "error"],
                ["--data-dir", &data],
                ["--listen-client-urls", &client],
                ["--advertise-client-urls", &client],
                ["--listen-peer-urls", peer],
                ["--initial-advertise-peer-urls", peer],
                ["--initial-cluster", &named.join(",")],
            ];
            let args: Vec<String> = args.as_flattened().iter().map(|arg| (*arg).to_owned()).collect();
            let channel = Endpoint::from_shared(client.clone()).unwrap().connect_lazy();
            cluster.push(Self { process: spawn(&args), endpoint: client, kv: KvClient::new(channel), args, _dir: dir });
        }
        for etcd in &mut cluster {
            etcd.ready().await;
        }
        cluster
    }

    /// Waits for a leader, since etcd accepts connections before it has one.
    pub(crate) async fn ready(&mut self) {
        for tries in 0.. {
            match self.kv.put(PutRequest { key: "ready".into(), ..PutRequest::default() }).await {
                Ok(_) => return,
                Err(error) => assert!(tries < 600, "etcd does not start: {error}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Kills the process.
    pub(crate) fn kill(&mut self) {
        self.process.end();
    }

    /// Restarts it with its data and waits until it is ready.
    pub(crate) async fn start_again(&mut self) {
        self.spawn_again();
        self.ready().await;
    }

    /// Restarts it with its data without waiting.
    pub(crate) fn spawn_again(&mut self) {
        self.process = spawn(&self.args);
    }

    pub(crate) async fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> i64 {
        let key = key.as_ref().to_vec().into();
        let value = value.as_ref().to_vec().into();
        let put = self.kv.put(PutRequest { key, value, ..PutRequest::default() }).await.unwrap();
        put.into_inner().header.unwrap().revision
    }

    /// Writes recorded keys: one in each line, with its value after a blank.
    pub(crate) async fn put_recorded(&mut self, lines: &str) {
        for (key, value) in lines.lines().map(|line| line.split_once(' ').unwrap()) {
            self.put(unescape(key), unescape(value)).await;
        }
    }

    pub(crate) async fn delete(&mut self, key: impl AsRef<[u8]>) -> i64 {
        let key = key.as_ref().to_vec().into();
        let deleted = self.kv.delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }).await.unwrap();
        deleted.into_inner().header.unwrap().revision
    }

    pub(crate) async fn compact(&mut self, revision: i64) {
        self.kv.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    }
}

fn spawn(args: &[String]) -> Process {
    let program = eyrie_test_support::peers::old_etcd().unwrap().join("etcd");
    let mut command = Command::new(program);
    command.arg("--unsafe-no-fsync").args(args).stdin(Stdio::null()).stdout(Stdio::null());
    Process::spawn(&mut command).unwrap()
}

/// Keys and objects of one flushed segment, recorded from a real Milvus 2.3.
pub(crate) struct Segment {
    pub(crate) keys: Vec<(Vec<u8>, Vec<u8>)>,
    pub(crate) objects: Vec<(String, u64)>,
}

impl Segment {
    pub(crate) fn recorded() -> Self {
        Self::recorded_as(0)
    }

    /// The recorded segment with this number.
    pub(crate) fn recorded_as(number: usize) -> Self {
        let path: PathBuf = [env!("CARGO_MANIFEST_DIR"), "../../milvus/formats/tests/golden/v2_3.txt"].iter().collect();
        let text = std::fs::read_to_string(path).unwrap();
        let (keys, objects) = text.split_once("\nobjects\n").unwrap();
        // a flushed segment (field 6 is 4), whose objects are needed
        let segment = keys
            .lines()
            .filter_map(|line| line.split_once("/datacoord-meta/s/")?.1.split_once(' '))
            .filter(|(_, value)| value.contains(r"0\x048"))
            .nth(number)
            .and_then(|(path, _)| path.rsplit('/').next())
            .unwrap()
            .to_owned();
        let wanted = |key: &str| {
            key.contains(&segment) && key.contains("datacoord-meta") && !key.ends_with("/0") && !key.ends_with("/1")
        };
        let keys = keys
            .lines()
            .filter_map(|line| line.split_once(' '))
            .filter(|(key, _)| wanted(key))
            .map(|(key, value)| (unescape(key), unescape(value)))
            .collect();
        let objects = objects
            .lines()
            .filter_map(|line| line.split_once(' '))
            .filter(|(path, _)| path.contains(&segment))
            .map(|(path, len)| (path.to_owned(), len.parse().unwrap()))
            .collect();
        Self { keys, objects }
    }

    /// The objects that its keys reference: the logs of a field are in the directory named like its key.
    pub(crate) fn needed(&self) -> impl Iterator<Item = &str> {
        let folder = |key: &[u8]| {
            let key = String::from_utf8_lossy(key).into_owned();
            let (kind, ids) = key.split_once("datacoord-meta/")?.1.split_once('/')?;
            let kind = [("binlog", "insert_log"), ("statslog", "stats_log")].iter().find(|(name, _)| *name == kind)?.1;
            Some(format!("{kind}/{ids}/"))
        };
        let folders: Vec<String> = self.keys.iter().filter_map(|(key, _)| folder(key)).collect();
        let paths = self.objects.iter().map(|(path, _)| path.as_str());
        paths.filter(move |path| folders.iter().any(|folder| path.starts_with(folder)))
    }

    pub(crate) async fn store(&self, bucket: &Bucket) {
        for (path, len) in &self.objects {
            let bytes: Vec<u8> = (0..*len).map(|at| (at * 31 + path.len() as u64) as u8).collect();
            bucket.put(path, bytes).await.unwrap();
        }
    }

    pub(crate) async fn write(&self, etcd: &mut Etcd) -> i64 {
        let mut revision = 0;
        for (key, value) in &self.keys {
            revision = etcd.put(key, value).await;
        }
        revision
    }
}

/// A backup of `etcd`, and of the objects in `milvus`, into `archive`.
pub(crate) async fn backup(etcd: &Etcd, milvus: Option<&Bucket>, archive: &Bucket) -> BackupJob {
    let config = Config {
        source: SourceSection { endpoints: vec![etcd.endpoint.clone()], ..SourceSection::default() },
        tail: TailSection { segment_age_ms: 200, ..TailSection::default() },
        archive: BucketConfig::new(BucketUrl::parse("memory:").unwrap()),
        ..Config::default()
    };
    let milvus = milvus.map(|bucket| MilvusBucket {
        bucket: bucket.clone(),
        objects_at: ObjectRoot::folder("/var/lib/milvus/data"),
        root: None,
        parallel: 4,
        subfolder: None,
    });
    BackupJob {
        source: Source::connect(&config.source().unwrap()).await.unwrap(),
        archive: unguarded::open(archive),
        milvus,
        seal_to: Recipients::none(),
        config,
        reporter: Reporter::none(),
    }
}

/// An etcd with the keys of a segment, a bucket with its objects, and the revision of the last key.
pub(crate) async fn start_source(segment: &Segment) -> (Etcd, Bucket, i64) {
    let mut etcd = Etcd::start().await;
    let milvus = Bucket::memory();
    segment.store(&milvus).await;
    let revision = segment.write(&mut etcd).await;
    (etcd, milvus, revision)
}

/// Runs a backup that takes commands, as the agent does. The returned future stops it, and checks its result.
pub(crate) fn start_tail(backup: BackupJob) -> (TailHandle, impl Future<Output = ()>) {
    let (handle, mut commands) = commands::channel();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let tail = tokio::spawn(async move {
        let mut stop = futures::FutureExt::boxed(async { drop(stopped.await) });
        backup.run_with(Until::Stopped, &OpenOptions::default(), Some(&mut commands), &mut stop).await
    });
    let finish = async move {
        stop.send(()).unwrap();
        tail.await.unwrap().unwrap();
    };
    (handle, finish)
}

/// The keys that a request gives, from an archive that is not encrypted.
pub(crate) async fn read_keys(bucket: &Bucket, catalog: &Catalog, request: eyrie_catalog::RestoreRequest) -> KeySpace {
    unguarded::open(bucket).choose(catalog, request).await.unwrap().hold().await.keys().await.unwrap()
}

pub(crate) fn open_without_keys(bucket: &Bucket) -> Archive {
    open_archive(bucket, &Identities::default())
}

pub(crate) fn open_archive(bucket: &Bucket, identities: &Identities) -> Archive {
    unguarded::open_with_keys(bucket.clone(), identities)
}

pub(crate) async fn take(backup: &BackupJob) -> Result<RunSummary> {
    let options = OpenOptions::default();
    let run = backup.run(Until::CaughtUp, &options, std::future::pending());
    tokio::time::timeout(Duration::from_secs(60), run).await.expect("a take ends")
}

/// Restores the latest revision with unmodified keys and without objects.
pub(crate) fn verbatim(dir: &Path) -> Request {
    Request {
        point: Default::default(),
        metadata: None,
        objects: ObjectMode::Skip,
        shard: None,
        changes: None,
        bump_revision: 0,
        partial: false,
        scratch: dir.to_path_buf(),
        disable_auth: false,
        invocation: Default::default(),
    }
}

/// The keys and values in a restored snapshot file.
pub(crate) fn live_pairs(file: &Path) -> BTreeMap<String, Vec<u8>> {
    let file = SnapshotFile::open_for_restore(file, false).unwrap();
    let mut pairs = BTreeMap::new();
    file.history::<eyrie_disk::Error>(|_, tombstone, bytes| {
        assert!(!tombstone, "only what lives is kept");
        let record = eyrie_state::record::view(bytes).unwrap();
        pairs.insert(String::from_utf8_lossy(&bytes[record.key]).into_owned(), bytes[record.value].to_vec());
        Ok(())
    })
    .unwrap();
    pairs
}

/// Waits until the archive has this revision.
pub(crate) async fn wait_for(archive: &Bucket, revision: i64) {
    for _ in 0..600 {
        if let Ok(reading) = unguarded::open(archive).read_catalog().await
            && reading.catalog.current().tail_head.is_some_and(|head| head.0 >= revision)
        {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the archive does not come to revision {revision}");
}

/// A second writer takes over an archive; the first one detects it, stops, and names it.
pub(crate) async fn the_first_of_two_writers_stops(archive: &Bucket) {
    let mut etcd = Etcd::start().await;
    let one = backup(&etcd, None, archive).await;
    let two = one.clone();
    let first =
        tokio::spawn(async move { one.run(Until::Stopped, &OpenOptions::default(), std::future::pending()).await });
    wait_for(archive, 1).await;
    take(&two).await.unwrap();
    etcd.put("a", "x").await;
    let ended = tokio::time::timeout(Duration::from_secs(60), first).await.unwrap().unwrap();
    let me = unguarded::open(archive).read_catalog().await.unwrap().catalog.writer().clone();
    match ended {
        Err(error) if error.kind == ErrorKind::TakenOver => assert!(error.cause.contains(me.as_str()), "{me}: {error}"),
        other => panic!("the first writer went on: {other:?}"),
    }
    must_be_whole(archive).await;
}

/// Checks that every file of the archive matches its record; returns the catalog.
pub(crate) async fn must_be_whole(archive: &Bucket) -> Catalog {
    let catalog = unguarded::open(archive).read_catalog().await.unwrap().whole().unwrap();
    let mut named: Vec<eyrie_catalog::record::Stored> = Vec::new();
    for line in catalog.timelines() {
        named.extend(line.fulls.values().map(|full| full.taken.stored.clone()));
        let files = line.tail.values().filter(|piece| piece.segment.inline.is_none());
        named.extend(files.map(|piece| piece.segment.stored.clone()));
    }
    named.extend(catalog.pieces().map(|(_, piece)| piece.stored.clone()));
    let index = read_index(archive, &catalog).await.unwrap();
    named.extend(index.entries().map(|entry| entry.stored.clone()));
    for stored in named {
        let bytes = archive.read(stored.path.as_str()).await.unwrap();
        assert_eq!(bytes.len() as u64, stored.len, "{}", stored.path);
        assert!(stored.hash.matches(&bytes), "{}", stored.path);
    }
    catalog
}

/// Checks that the latest revision is recoverable with the expected number of objects.
pub(crate) async fn must_be_recoverable(archive: &Bucket, revision: i64, objects: usize) {
    let catalog = must_be_whole(archive).await;
    let at = PointInTime::Revision(eyrie_catalog::Revision(revision));
    let target = catalog.resolve(RestoreRequest { at, timeline: None, scope: Scope::Everything });
    assert!(
        target.is_ok(),
        "revision {revision}: {:?}\n{:#?}",
        target.err().map(|why| why.to_string()),
        catalog.spans()
    );
    assert_eq!(read_index(archive, &catalog).await.unwrap().len(), objects);
}
