//! A fake Milvus: collections in memory, binlogs in a bucket, and imports that read and count the rows they find.

#![allow(dead_code, reason = "each test needs a part of it")]

mod aliases;
mod binlogs;
mod exports;
mod imports;
mod queries;
mod rbac;
mod rest;
mod service;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use eyrie_api::milvus as pb;
use eyrie_api::milvus::milvus_service_server::MilvusServiceServer;
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_object_storage::bucket::Bucket;
use futures::TryStreamExt;
use tokio::sync::Notify;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

pub(crate) use self::binlogs::log_of;
use self::binlogs::{log_of_deletes, logs_of};
use self::exports::Exports;
pub(crate) use self::rest::Asked;

/// What its clock says.
pub(crate) const NOW: u64 = 1 << 40;

type Answer<T> = Result<Response<T>, Status>;

/// A handle; clones refer to the same instance.
#[derive(Clone)]
pub(crate) struct FakeMilvus {
    bucket: Bucket,
    state: Arc<Mutex<State>>,
    /// Notified when a call is held.
    silent: Arc<Notify>,
    /// Required credentials.
    login: Arc<Mutex<Option<String>>>,
}

/// When a call is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Held {
    /// Before it has any effect.
    Before,
    /// After it has taken effect, without a response; only for calls that change something.
    After,
}

/// What one list of segments says.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SegmentList {
    Complete,
    /// The segment at this place is being flushed.
    Flushing(usize),
    /// The segment at this place is left out, as during the end of its compaction.
    Without(usize),
}

/// How imports apply a delete to rows with its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deleted {
    /// Skip all rows, as in 2.3.
    All,
    /// Skip older rows.
    Before,
}

#[derive(Default)]
struct State {
    next: i64,
    collections: BTreeMap<String, Collection>,
    imports: BTreeMap<i64, Result<i64, String>>,
    /// Number of calls that still succeed before Milvus becomes unavailable.
    calls_left: Option<usize>,
    calls: usize,
    /// Whether imports find no rows but still complete.
    blind: bool,
    /// Whether imports ignore delta logs.
    undeletes: bool,
    /// Whether imported rows are written to new binlogs, as Milvus does.
    stores: bool,
    /// Collections whose flush fails.
    stuck: Vec<String>,
    /// Collections whose flush never completes.
    slow: Vec<String>,
    /// The next lists of segments.
    lists: VecDeque<SegmentList>,
    /// The call that never gets a response.
    held: Option<(usize, Held)>,
    version: String,
    exports: Exports,
    /// Number of FlushAll calls.
    flushes: usize,
    /// Imports over REST.
    asked: Vec<Asked>,
    /// Whether Milvus replicates, and so refuses imports that commit themselves.
    replicates: bool,
    /// The imports that wait for their commit.
    uncommitted: Vec<i64>,
    withholds_import_states: bool,
    forgets_imports_at_once: bool,
    /// Binlogs in a segment's folder that do not belong to it.
    uncounted: Vec<String>,
    /// Collection IDs by alias.
    aliases: BTreeMap<String, i64>,
    /// The aliases with which a collection was first described under a name.
    cached_aliases: BTreeMap<(i64, String), Vec<String>>,
    denies_listing_aliases: bool,
    /// Whether deleted rows leave the statistics at once, as after a compaction.
    compacts_deletes: bool,
    /// Number of rows that queries do not find.
    hidden_rows: i64,
    requires_vector_folders: bool,
    refuses_indexes: bool,
    rbac: pb::RbacMeta,
    admins: Vec<pb::UserEntity>,
    denied_database: Option<String>,
    hidden_collection: Option<String>,
    english_tokens: BTreeMap<String, Vec<u32>>,
}

#[derive(Clone, Default)]
struct Collection {
    id: i64,
    schema: pb::CollectionSchema,
    partitions: Vec<(String, i64)>,
    segments: Vec<pb::PersistentSegmentInfo>,
    rows: i64,
    came: Vec<(PrimaryKey, u64)>,
    indexes: Vec<pb::IndexDescription>,
    is_loaded: bool,
    properties: Vec<pb::KeyValuePair>,
}

/// Key and timestamp.
pub(crate) type Row = (i64, u64);

/// A segment in the bucket.
pub(crate) struct Segment {
    /// Rows by binlog; the nth binlog of every field has the same rows.
    pub(crate) logs: Vec<Vec<Row>>,
    pub(crate) deletes: Vec<Row>,
}

impl Segment {
    /// An L0 segment with these deletes.
    pub(crate) fn deletes(deletes: Vec<Row>) -> Segment {
        Segment { logs: Vec::new(), deletes }
    }
}

impl FakeMilvus {
    /// Starts on a free port, with binlogs in `bucket`; returns the port.
    pub(crate) async fn start(bucket: &Bucket) -> (FakeMilvus, u16) {
        let silent = Arc::default();
        let login = Arc::<Mutex<Option<String>>>::default();
        let fake_milvus = FakeMilvus { bucket: bucket.clone(), state: Arc::default(), silent, login: login.clone() };
        fake_milvus.state.lock().unwrap().next = 1000;
        fake_milvus.has_version("v2.3.5");
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let service = MilvusServiceServer::with_interceptor(fake_milvus.clone(), move |request: Request<()>| {
            let wanted = login.lock().unwrap().clone();
            let given = request.metadata().get("authorization").and_then(|value| value.to_str().ok());
            match wanted {
                Some(wanted) if given != Some(&wanted) => Err(Status::unauthenticated("auth check failure")),
                _ => Ok(request),
            }
        });
        tokio::spawn(
            tonic::transport::Server::builder()
                .add_service(service)
                .serve_with_incoming(TcpListenerStream::new(listener)),
        );
        (fake_milvus, port)
    }

    /// Creates a collection. Each segment has the given numbers of rows and of deletes, which apply to its first rows,
    /// and two binlogs per field.
    pub(crate) async fn add(&self, name: &str, segments: &[(u64, u64)]) {
        let rows = |n: u64| -> Vec<Row> { (0..n as i64).map(|key| (key, 10)).collect() };
        let segments: Vec<Segment> = segments
            .iter()
            .map(|(count, deletes)| {
                let all = rows(*count);
                let (first, second) = all.split_at(all.len() / 2);
                let deletes = (0..*deletes as i64).map(|key| (key, 20)).collect();
                Segment { logs: vec![first.to_vec(), second.to_vec()], deletes }
            })
            .collect();
        self.add_segments(name, &segments).await;
    }

    /// Creates a collection with these segments.
    pub(crate) async fn add_segments(&self, name: &str, segments: &[Segment]) {
        let schema = pb::CollectionSchema {
            name: name.into(),
            fields: vec![field(100, "id", 5, true), field(101, "vector", 101, false)],
            ..pb::CollectionSchema::default()
        };
        let id = self.id();
        let partition = self.id();
        let mut infos = Vec::new();
        for Segment { logs, deletes } in segments {
            let segment = self.id();
            for (n, rows) in logs.iter().enumerate() {
                for (field, log) in logs_of(rows) {
                    let key = format!("insert_log/{id}/{partition}/{segment}/{field}/{}", field * 10 + n as i64 + 1);
                    self.bucket.put(&key, log).await.unwrap();
                }
            }
            if !deletes.is_empty() {
                let key = format!("delta_log/{id}/{partition}/{segment}/7");
                self.bucket.put(&key, log_of_deletes(deletes)).await.unwrap();
            }
            let is_l0 = logs.is_empty();
            infos.push(pb::PersistentSegmentInfo {
                segment_id: segment,
                collection_id: id,
                partition_id: partition,
                level: i32::from(is_l0),
                num_rows: logs.iter().map(Vec::len).sum::<usize>() as i64,
                state: 4,
                ..pb::PersistentSegmentInfo::default()
            });
        }
        let rows = infos.iter().map(|info| info.num_rows).sum();
        let partitions = vec![("_default".to_owned(), partition)];
        let collection = Collection { id, schema, partitions, segments: infos, rows, ..Collection::default() };
        self.state.lock().unwrap().collections.insert(name.into(), collection);
    }

    /// Creates a partition.
    pub(crate) fn add_partition(&self, collection: &str, partition: &str) {
        let id = self.id();
        self.state.lock().unwrap().collections.get_mut(collection).unwrap().partitions.push((partition.into(), id));
    }

    /// Makes imports fail unless the vectors have a folder of their own, as Milvus does with column groups.
    pub(crate) fn requires_vector_folders(&self) {
        self.state.lock().unwrap().requires_vector_folders = true;
    }

    /// Imported rows of a collection, by key and timestamp.
    pub(crate) fn came(&self, name: &str) -> Vec<(PrimaryKey, u64)> {
        let mut came = self.state.lock().unwrap().collections[name].came.clone();
        came.sort();
        came
    }

    /// Names and row counts of all collections.
    pub(crate) fn rows(&self) -> BTreeMap<String, i64> {
        let state = self.state.lock().unwrap();
        state.collections.iter().map(|(name, collection)| (name.clone(), collection.rows)).collect()
    }

    /// The schema of a collection.
    pub(crate) fn schema(&self, name: &str) -> pb::CollectionSchema {
        self.find(name).unwrap().schema
    }

    /// Changes the schema of a collection.
    pub(crate) fn edit_schema(&self, name: &str, edit: impl FnOnce(&mut pb::CollectionSchema)) {
        edit(&mut self.state.lock().unwrap().collections.get_mut(name).unwrap().schema);
    }

    /// Adds a property to a collection.
    pub(crate) fn add_property(&self, name: &str, key: &str, value: &str) {
        let pair = pb::KeyValuePair { key: key.into(), value: value.into() };
        self.state.lock().unwrap().collections.get_mut(name).unwrap().properties.push(pair);
    }

    /// The names of a collection's properties.
    pub(crate) fn property_names(&self, name: &str) -> Vec<String> {
        self.find(name).unwrap().properties.into_iter().map(|pair| pair.key).collect()
    }

    /// The description of a collection.
    pub(crate) fn description(&self, name: &str) -> String {
        self.state.lock().unwrap().collections[name].schema.description.clone()
    }

    /// Decides what the next lists of segments say.
    pub(crate) fn list_segments_as(&self, lists: &[SegmentList]) {
        self.state.lock().unwrap().lists = lists.iter().copied().collect();
    }

    pub(crate) fn drop_collection_now(&self, name: &str) {
        self.state.lock().unwrap().collections.remove(name);
    }

    /// Becomes unavailable after this number of calls; `None` makes it available again.
    pub(crate) fn dies_after(&self, calls: Option<usize>) {
        self.state.lock().unwrap().calls_left = calls;
    }

    /// Number of calls so far.
    pub(crate) fn calls(&self) -> usize {
        self.state.lock().unwrap().calls
    }

    /// Sets whether imports find no rows.
    pub(crate) fn goes_blind(&self, blind: bool) {
        self.state.lock().unwrap().blind = blind;
    }

    /// Makes imports ignore deletes.
    pub(crate) fn ignores_deletes(&self) {
        self.state.lock().unwrap().undeletes = true;
    }

    /// Makes imports write new binlogs.
    pub(crate) fn stores_imports(&self) {
        self.state.lock().unwrap().stores = true;
    }

    /// Id, partitions and segments of a collection.
    pub(crate) fn stored(&self, name: &str) -> (i64, Vec<(String, i64)>, Vec<pb::PersistentSegmentInfo>) {
        let collection = self.state.lock().unwrap().collections[name].clone();
        (collection.id, collection.partitions, collection.segments)
    }

    /// Makes flushes of this collection fail.
    pub(crate) fn sticks(&self, name: &str) {
        self.state.lock().unwrap().stuck.push(name.into());
    }

    /// Makes flushes of this collection never complete.
    pub(crate) fn never_flushes(&self, name: &str) {
        self.state.lock().unwrap().slow.push(name.into());
    }

    /// Makes flushes complete again.
    pub(crate) fn flushes_again(&self) {
        self.state.lock().unwrap().slow.clear();
    }

    /// Simulates compaction and garbage collection: replaces the first segment of a collection.
    pub(crate) async fn compacts(&self, name: &str) {
        let old = self.stored(name).2[0];
        let new = pb::PersistentSegmentInfo { segment_id: self.id(), ..old };
        for logs in ["insert_log", "delta_log"] {
            let folder = |segment: i64| format!("{logs}/{}/{}/{segment}/", old.collection_id, old.partition_id);
            let entries: Vec<_> = self.bucket.list(&folder(old.segment_id)).try_collect().await.unwrap();
            for entry in entries {
                let key = entry.key.replace(&folder(old.segment_id), &folder(new.segment_id));
                self.bucket.put(&key, self.bucket.read(&entry.key).await.unwrap()).await.unwrap();
                self.bucket.delete(&entry.key).await.unwrap();
            }
        }
        self.state.lock().unwrap().collections.get_mut(name).unwrap().segments[0] = new;
    }

    /// Adds a duplicate binlog that Milvus does not list to a segment.
    pub(crate) async fn leave_an_uncounted_log(&self, name: &str) {
        let segment = self.state.lock().unwrap().collections[name].segments[0];
        let path = format!("{}/{}/{}", segment.collection_id, segment.partition_id, segment.segment_id);
        for field in [0, 1, 100, 101] {
            let key = format!("insert_log/{path}/{field}/99");
            self.bucket.put(&key, log_of(3)).await.unwrap();
            self.state.lock().unwrap().uncounted.push(key);
        }
    }

    fn id(&self) -> i64 {
        let mut state = self.state.lock().unwrap();
        state.next += 1;
        state.next
    }

    /// Number of FlushAll calls.
    pub(crate) fn flushes(&self) -> usize {
        self.state.lock().unwrap().flushes
    }

    /// Counts a call; fails once Milvus is unavailable, and never returns if the call is held.
    async fn meet(&self) -> Result<(), Status> {
        if self.count()? {
            self.silence().await;
        }
        Ok(())
    }

    /// Whether this call is held before it has any effect.
    fn count(&self) -> Result<bool, Status> {
        let mut state = self.state.lock().unwrap();
        state.calls += 1;
        if state.held == Some((state.calls, Held::Before)) {
            return Ok(true);
        }
        match &mut state.calls_left {
            Some(0) => Err(Status::internal("the process is gone")),
            Some(left) => {
                *left -= 1;
                Ok(false)
            }
            None => Ok(false),
        }
    }

    /// Never returns if this call is held after taking effect.
    async fn meet_again(&self) {
        let held = {
            let state = self.state.lock().unwrap();
            state.held == Some((state.calls, Held::After))
        };
        if held {
            self.silence().await;
        }
    }

    /// Reports that a call is held and never returns.
    async fn silence(&self) {
        self.silent.notify_one();
        std::future::pending::<()>().await;
    }

    /// Holds the nth call from now on; returns once it is held.
    pub(crate) async fn hold(&self, number: usize, held: Held) {
        {
            let mut state = self.state.lock().unwrap();
            state.held = Some((state.calls + number, held));
        }
        self.silent.notified().await;
    }

    /// Stops holding calls.
    pub(crate) fn let_go(&self) {
        self.state.lock().unwrap().held = None;
    }

    /// Sets the reported version.
    pub(crate) fn has_version(&self, version: &str) {
        self.state.lock().unwrap().version = version.into();
    }

    /// Requires these credentials from now on.
    pub(crate) fn asks_for(&self, login: Option<&str>) {
        *self.login.lock().unwrap() = login.map(str::to_owned);
    }

    /// Changes the vector dimension of an existing collection.
    pub(crate) fn gets_other_vectors(&self, name: &str) {
        let mut state = self.state.lock().unwrap();
        let schema = &mut state.collections.get_mut(name).unwrap().schema;
        schema.fields[1].type_params[0].value = "8".into();
    }

    /// The bucket with the binlogs.
    pub(crate) fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    fn find(&self, name: &str) -> Result<Collection, pb::Status> {
        let state = self.state.lock().unwrap();
        let by_alias = || state.collections.values().find(|one| state.aliases.get(name) == Some(&one.id));
        let found = state.collections.get(name).or_else(by_alias).cloned();
        found.ok_or_else(|| pb::Status { error_code: 4, code: 100, reason: "collection not found".into(), ..ok() })
    }
}

fn field(id: i64, name: &str, data_type: i32, key: bool) -> pb::FieldSchema {
    let type_params = match data_type {
        101 => vec![pb::KeyValuePair { key: "dim".into(), value: "4".into() }],
        _ => Vec::new(),
    };
    let is_primary_key = key;
    pb::FieldSchema { field_id: id, name: name.into(), data_type, is_primary_key, type_params, ..Default::default() }
}

fn ok() -> pb::Status {
    pb::Status::default()
}
