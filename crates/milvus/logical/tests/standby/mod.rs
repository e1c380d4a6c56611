//! A fake standby Milvus: receives the replicate stream, applies its messages and reads the imported binlogs.

#![allow(dead_code, reason = "each test needs a part of it")]

pub(crate) mod etcd;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use axum::extract::State as Shared;
use axum::routing::post;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_api::milvus as pb;
use eyrie_api::milvus::milvus_service_server::{MilvusService, MilvusServiceServer};
use eyrie_api::milvus::replicate_request::Request as Content;
use eyrie_api::milvus::replicate_response::Response as Confirmed;
use eyrie_api::milvus_log as log;
use eyrie_object_storage::bucket::Bucket;
use futures::TryStreamExt;
use prost::Message;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

type Answer<T> = Result<Response<T>, Status>;

/// Cluster ids of the source and of this standby.
pub(crate) const SOURCE: &str = "source";
pub(crate) const TARGET: &str = "target";
const CHANNELS: [(&str, &str); 2] = [("src-dml_0", "dst-dml_0"), ("src-dml_1", "dst-dml_1")];

/// A handle; clones refer to the same instance.
#[derive(Clone)]
pub(crate) struct Standby {
    /// The storage, relative to the bucket's root.
    bucket: Bucket,
    state: Arc<Mutex<State>>,
}

/// When a connection breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Break {
    /// Before the message is received.
    Before,
    /// After it is received but before it is confirmed.
    After,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) version: String,
    /// Whether there is a replicate configuration.
    pub(crate) configured: bool,
    /// The last time tick of each channel.
    pub(crate) checkpoints: BTreeMap<String, u64>,
    /// Received messages in order: channel, time tick, type.
    pub(crate) taken: Vec<(String, u64, u32)>,
    /// Number of duplicate messages.
    pub(crate) passed_over: usize,
    /// Connections to break, by number of preceding messages.
    pub(crate) breaks: BTreeMap<usize, Break>,
    came: usize,
    /// Broadcasts that have not reached all of their channels.
    partial: BTreeMap<u64, BTreeSet<String>>,
    pub(crate) databases: BTreeMap<String, i64>,
    pub(crate) collections: BTreeMap<String, Collection>,
    jobs: BTreeMap<i64, Job>,
    pub(crate) users: Vec<pb::UserInfo>,
    /// Whether new collections are confirmed but not created.
    pub(crate) makes_nothing: bool,
    /// Whether imports find no rows.
    pub(crate) blind: bool,
    /// Number of rows that disappear after their import.
    pub(crate) loses: u64,
    /// The reason why imports fail.
    pub(crate) fails: Option<String>,
    pub(crate) indexes: Vec<pb::IndexDescription>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Collection {
    pub(crate) id: i64,
    pub(crate) database_id: i64,
    pub(crate) partitions: Vec<(String, i64)>,
    pub(crate) channels: Vec<String>,
    pub(crate) schema: pb::CollectionSchema,
    pub(crate) indexes: Vec<log::FieldIndex>,
    pub(crate) aliases: Vec<String>,
    pub(crate) load: Option<log::AlterLoadConfigHeader>,
    pub(crate) rows: u64,
    /// Options of each import, and its files.
    pub(crate) imports: Vec<(BTreeMap<String, String>, Vec<Vec<String>>)>,
}

struct Job {
    collection: String,
    import: log::ImportBody,
    asked: usize,
    rows: Option<u64>,
    committed: bool,
}

impl Standby {
    /// Starts on free ports; returns those of gRPC and REST.
    pub(crate) async fn start(bucket: &Bucket) -> (Standby, u16, u16) {
        let state = State {
            version: "v2.6.12".into(),
            configured: true,
            databases: BTreeMap::from([("default".to_owned(), 1)]),
            users: vec![pb::UserInfo { user: "root".into(), ..Default::default() }],
            ..State::default()
        };
        let standby = Standby { bucket: bucket.clone(), state: Arc::new(Mutex::new(state)) };
        let grpc = listener().await;
        let rest = listener().await;
        let ports = (grpc.local_addr().unwrap().port(), rest.local_addr().unwrap().port());
        let service = MilvusServiceServer::new(standby.clone());
        let server = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(grpc)));
        let router = axum::Router::new().route("/v2/vectordb/jobs/import/describe", post(describe_import));
        let router = router.with_state(standby.clone());
        tokio::spawn(async move { axum::serve(rest, router).await });
        (standby, ports.0, ports.1)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The number of rows that an import adds: each timestamp binlog contains its row count and the time of its last
    /// row.
    async fn rows(&self, import: &log::ImportBody) -> u64 {
        let until: u64 = import.options["end_ts"].parse().unwrap();
        let mut rows = 0;
        for folder in import.files.iter().map(|file| &file.paths[0]) {
            assert!(!folder.ends_with('/'), "Milvus would take the folders of the fields for segments: {folder}");
            let logs: Vec<_> = self.bucket.list(&format!("{folder}/1/")).try_collect().await.unwrap();
            for entry in logs {
                let text = String::from_utf8(self.bucket.read(&entry.key).await.unwrap().to_vec()).unwrap();
                let (count, time) = text.split_once(' ').unwrap();
                if time.parse::<u64>().unwrap() <= until {
                    rows += count.parse::<u64>().unwrap();
                }
            }
        }
        rows
    }
}

pub(crate) async fn listener() -> TcpListener {
    TcpListener::bind(("127.0.0.1", 0)).await.unwrap()
}

impl State {
    /// Receives one message; returns the confirmed tick if it is new.
    fn take(&mut self, message: &pb::ImmutableMessage) -> Option<u64> {
        let property = |name: &str| message.properties.get(name).unwrap_or_else(|| panic!("no {name} in {message:?}"));
        let tick = u64::from_str_radix(property("_tt"), 36).unwrap();
        let vchannel = property("_vc");
        let (source, target) = CHANNELS.into_iter().find(|(source, _)| vchannel.starts_with(source)).unwrap();
        let checkpoint = self.checkpoints.entry(target.to_owned()).or_default();
        if tick <= *checkpoint {
            self.passed_over += 1;
            return None;
        }
        *checkpoint = tick;
        let kind: u32 = property("_t").parse().unwrap();
        self.taken.push((source.to_owned(), tick, kind));
        assert_eq!(message.id.as_ref().unwrap().wal_name, 4, "ids have the form of the source's queue");
        // FlushAll messages are the source's own and are not broadcasts.
        if kind == 37 {
            return Some(tick);
        }
        assert_eq!(property("_lc"), &message.id.as_ref().unwrap().id);
        let broadcast: log::BroadcastHeader = decode(property("_bh"));
        assert!(broadcast.broadcast_id != 0 && broadcast.vchannels.contains(vchannel), "{broadcast:?}");
        let partial = self.partial.entry(broadcast.broadcast_id).or_default();
        assert!(partial.insert(vchannel.clone()), "a channel got a broadcast twice");
        if partial.len() == broadcast.vchannels.len() {
            self.partial.remove(&broadcast.broadcast_id);
            self.apply((kind, property("_v")), property("_h"), &message.payload, &broadcast.vchannels);
        }
        Some(tick)
    }

    fn apply(&mut self, kind: (u32, &String), header: &str, body: &[u8], vchannels: &[String]) {
        let control = ["src-dml_0_vcchan".to_owned()];
        match (kind.0, kind.1.as_str()) {
            (16, "2") => {
                let header: log::CreateDatabaseHeader = decode(header);
                let _: log::CreateDatabaseBody = read(body);
                assert_eq!((vchannels, self.databases.insert(header.db_name, header.db_id)), (&control[..], None));
            }
            (5, "1") => {
                let header: log::CreateCollectionHeader = decode(header);
                let body: log::CreateCollectionBody = read(body);
                let channels = [&body.virtual_channel_names[..], &control].concat();
                assert_eq!((vchannels, header.collection_id), (&channels[..], body.collection_id));
                assert_eq!((body.base.unwrap().msg_type, header.partition_ids), (100, body.partition_ids.clone()));
                if self.makes_nothing {
                    return;
                }
                let collection = Collection {
                    id: header.collection_id,
                    database_id: header.db_id,
                    partitions: body.partition_names.into_iter().zip(body.partition_ids).collect(),
                    channels: body.virtual_channel_names,
                    schema: prost::Message::decode(&*body.collection_schema).unwrap(),
                    ..Collection::default()
                };
                self.collections.insert(format!("{}.{}", body.db_name, body.collection_name), collection);
            }
            (34, "2") => {
                let header: log::CreateIndexHeader = decode(header);
                let body: log::CreateIndexBody = read(body);
                self.by_id(header.collection_id).indexes.push(body.field_index.unwrap());
            }
            (19, "2") => {
                let header: log::AlterAliasHeader = decode(header);
                self.by_id(header.collection_id).aliases.push(header.alias);
            }
            (14, "2") => {
                let header: log::AlterLoadConfigHeader = decode(header);
                let id = header.collection_id;
                self.by_id(id).load = Some(header);
            }
            (21, "2") => {
                let body: log::RestoreRbacBody = read(body);
                self.users.extend(body.rbac_meta.unwrap().users);
            }
            (11, "1") => {
                let import: log::ImportBody = read(body);
                assert_eq!(import.base.as_ref().unwrap().msg_type, 408);
                let files = import.files.iter().map(|file| file.paths.clone()).collect();
                let collection = self.by_id(import.collection_id);
                assert_eq!(collection.channels, vchannels);
                collection.imports.push((import.options.clone(), files));
                let name = format!("{}.{}", import.db_name, import.collection_name);
                let job = import.job_id;
                let asked = 0;
                self.jobs.insert(job, Job { collection: name, import, asked, rows: None, committed: false });
            }
            (45, "2") => {
                let header: log::CommitImportHeader = decode(header);
                let job = self.jobs.get_mut(&header.job_id).unwrap();
                assert!(!std::mem::replace(&mut job.committed, true), "committed twice");
                let rows = job.rows.expect("it was committed before it was done");
                let name = job.collection.clone();
                self.collections.get_mut(&name).unwrap().rows += rows;
            }
            other => panic!("a message that nobody sends to a secondary: {other:?}"),
        }
    }

    fn by_id(&mut self, id: i64) -> &mut Collection {
        self.collections.values_mut().find(|collection| collection.id == id).expect("a collection that is there")
    }
}

/// The import state over REST: in progress, waiting for the commit, then complete.
async fn describe_import(Shared(standby): Shared<Standby>, asked: String) -> String {
    let asked: Value = serde_json::from_str(&asked).unwrap();
    let id: i64 = asked["jobId"].as_str().unwrap().parse().unwrap();
    let import = standby.state().jobs.get(&id).map(|job| job.import.clone());
    let Some(import) = import else {
        let message = format!("import job does not exist, jobID={id}: importing data failed");
        return json!({ "code": 2100, "message": message }).to_string();
    };
    let blind = standby.state().blind;
    let rows = if blind { 0 } else { standby.rows(&import).await };
    let mut state = standby.state();
    if let Some(why) = state.fails.clone() {
        return json!({ "code": 0, "data": { "state": "Failed", "reason": why } }).to_string();
    }
    let job = state.jobs.get_mut(&id).unwrap();
    job.asked += 1;
    let word = match (job.asked, job.committed) {
        (1, _) => "Importing",
        (_, false) => "Uncommitted",
        (_, true) => "Completed",
    };
    if job.asked > 1 {
        job.rows = Some(rows);
    }
    json!({ "code": 0, "data": { "state": word, "progress": 50, "importedRows": rows } }).to_string()
}

fn ok() -> Option<pb::Status> {
    Some(pb::Status::default())
}

fn decode<T: Message + Default>(text: &str) -> T {
    read(&STANDARD.decode(text).unwrap())
}

fn read<T: Message + Default>(bytes: &[u8]) -> T {
    T::decode(bytes).unwrap()
}

#[tonic::async_trait]
impl MilvusService for Standby {
    async fn get_version(&self, _: Request<pb::GetVersionRequest>) -> Answer<pb::GetVersionResponse> {
        Ok(Response::new(pb::GetVersionResponse { status: ok(), version: self.state().version.clone() }))
    }

    async fn get_replicate_configuration(
        &self,
        _: Request<pb::GetReplicateConfigurationRequest>,
    ) -> Answer<pb::GetReplicateConfigurationResponse> {
        let (sources, targets) = CHANNELS.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).unzip();
        let clusters = vec![
            pb::MilvusCluster { cluster_id: SOURCE.into(), pchannels: sources },
            pb::MilvusCluster { cluster_id: TARGET.into(), pchannels: targets },
        ];
        let configuration = self.state().configured.then_some(pb::ReplicateConfiguration { clusters });
        Ok(Response::new(pb::GetReplicateConfigurationResponse { status: ok(), configuration }))
    }

    async fn get_replicate_info(
        &self,
        request: Request<pb::GetReplicateInfoRequest>,
    ) -> Answer<pb::GetReplicateInfoResponse> {
        let pchannel = request.into_inner().target_pchannel;
        assert!(CHANNELS.iter().any(|(_, target)| *target == pchannel), "{pchannel} is not a channel of the target");
        let time_tick = self.state().checkpoints.get(&pchannel).copied().unwrap_or_default();
        let checkpoint = pb::ReplicateCheckpoint { cluster_id: SOURCE.into(), pchannel, message_id: None, time_tick };
        Ok(Response::new(pb::GetReplicateInfoResponse { checkpoint: Some(checkpoint) }))
    }

    async fn create_replicate_stream(
        &self,
        request: Request<Streaming<pb::ReplicateRequest>>,
    ) -> Answer<BoxStream<pb::ReplicateResponse>> {
        assert_eq!(request.metadata().get("cluster-id").unwrap(), SOURCE);
        let mut messages = request.into_inner();
        let standby = self.clone();
        let (answer, answers) = mpsc::channel(16);
        tokio::spawn(async move {
            while let Ok(Some(pb::ReplicateRequest { request: Some(Content::ReplicateMessage(came)) })) =
                messages.message().await
            {
                assert_eq!(came.source_cluster_id, SOURCE);
                let (how, confirmed) = {
                    let mut state = standby.state();
                    state.came += 1;
                    let came_before = state.came - 1;
                    let how = state.breaks.remove(&came_before);
                    let taken = if how == Some(Break::Before) { None } else { state.take(&came.message.unwrap()) };
                    (how, taken)
                };
                if how.is_some() {
                    let _ = answer.send(Err(Status::unavailable("the node is gone"))).await;
                    return;
                }
                if let Some(confirmed_time_tick) = confirmed {
                    let info = pb::ReplicateConfirmedMessageInfo { confirmed_time_tick };
                    let response = Some(Confirmed::ReplicateConfirmedMessageInfo(info));
                    let _ = answer.send(Ok(pb::ReplicateResponse { response })).await;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(answers))))
    }

    async fn list_databases(&self, _: Request<pb::ListDatabasesRequest>) -> Answer<pb::ListDatabasesResponse> {
        let db_names = self.state().databases.keys().cloned().collect();
        Ok(Response::new(pb::ListDatabasesResponse { status: ok(), db_names }))
    }

    async fn describe_database(
        &self,
        request: Request<pb::DescribeDatabaseRequest>,
    ) -> Answer<pb::DescribeDatabaseResponse> {
        let db_name = request.into_inner().db_name;
        let db_id = self.state().databases[&db_name];
        Ok(Response::new(pb::DescribeDatabaseResponse { status: ok(), db_name, db_id, ..Default::default() }))
    }

    async fn show_collections(
        &self,
        request: Request<pb::ShowCollectionsRequest>,
    ) -> Answer<pb::ShowCollectionsResponse> {
        let database = format!("{}.", request.into_inner().db_name);
        let state = self.state();
        let shown =
            state.collections.iter().filter_map(|(name, one)| Some((name.strip_prefix(&database)?.to_owned(), one.id)));
        let (collection_names, collection_ids) = shown.unzip();
        Ok(Response::new(pb::ShowCollectionsResponse { status: ok(), collection_names, collection_ids }))
    }

    async fn describe_collection(
        &self,
        request: Request<pb::DescribeCollectionRequest>,
    ) -> Answer<pb::DescribeCollectionResponse> {
        let request = request.into_inner();
        let found = self.state().collections.get(&format!("{}.{}", request.db_name, request.collection_name)).cloned();
        Ok(Response::new(match found {
            None => {
                let status = pb::Status { code: 100, reason: "collection not found".into(), ..Default::default() };
                pb::DescribeCollectionResponse { status: Some(status), ..Default::default() }
            }
            Some(collection) => pb::DescribeCollectionResponse {
                status: ok(),
                collection_id: collection.id,
                schema: prost::Message::encode_to_vec(&collection.schema),
                virtual_channel_names: collection.channels,
                ..Default::default()
            },
        }))
    }

    async fn show_partitions(&self, request: Request<pb::ShowPartitionsRequest>) -> Answer<pb::ShowPartitionsResponse> {
        let request = request.into_inner();
        let collection = self.state().collections[&format!("{}.{}", request.db_name, request.collection_name)].clone();
        let (partition_names, partition_ids) = collection.partitions.into_iter().unzip();
        Ok(Response::new(pb::ShowPartitionsResponse { status: ok(), partition_names, partition_ids }))
    }

    async fn get_load_state(&self, _: Request<pb::GetLoadStateRequest>) -> Answer<pb::GetLoadStateResponse> {
        Ok(Response::new(pb::GetLoadStateResponse { status: ok(), state: 1 }))
    }

    async fn describe_index(&self, _: Request<pb::DescribeIndexRequest>) -> Answer<pb::DescribeIndexResponse> {
        let index_descriptions = self.state().indexes.clone();
        Ok(Response::new(pb::DescribeIndexResponse { status: ok(), index_descriptions }))
    }

    async fn get_collection_statistics(
        &self,
        request: Request<pb::GetCollectionStatisticsRequest>,
    ) -> Answer<pb::GetCollectionStatisticsResponse> {
        let request = request.into_inner();
        let rows = self.state().collections[&format!("{}.{}", request.db_name, request.collection_name)].rows;
        let rows = rows.saturating_sub(self.state().loses);
        let stats = vec![pb::KeyValuePair { key: "row_count".into(), value: rows.to_string() }];
        Ok(Response::new(pb::GetCollectionStatisticsResponse { status: ok(), stats }))
    }

    async fn backup_rbac(&self, _: Request<pb::BackupRbacRequest>) -> Answer<pb::BackupRbacResponse> {
        let rbac_meta = Some(pb::RbacMeta { users: self.state().users.clone(), ..Default::default() });
        Ok(Response::new(pb::BackupRbacResponse { status: ok(), rbac_meta }))
    }
}
