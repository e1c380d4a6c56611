//! A fake of Milvus's API, for the black-box tests that need no real Milvus. Each test says what the fake has.
//!
//! Imported logs are stored as a segment, and counted by the segment that they come from. Inserted rows reach no queue.

use base64::prelude::{BASE64_STANDARD, Engine};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, MutexGuard};
use tonic::service::Interceptor;

use anyhow::Result;
use eyrie_api::milvus as pb;
use eyrie_api::milvus::milvus_service_server::{MilvusService, MilvusServiceServer};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

use crate::files::copy_folder;
use crate::place::Place;

/// Milvus's numbers for types of fields.
pub const INT64: i32 = 5;
pub const VARCHAR: i32 = 21;
pub const FLOAT_VECTOR: i32 = 101;
const PRIMARY_FIELD: i64 = 100;

type Answer<T> = Result<Response<T>, Status>;

/// A running fake; it ends when dropped.
pub struct FakeMilvus {
    state: Shared,
    _runtime: tokio::runtime::Runtime,
}

#[derive(Clone)]
struct Shared(Arc<Mutex<State>>);

/// What the fake has, and what it was asked to do.
#[derive(Default)]
pub struct State {
    /// The release, such as `v2.3.5`.
    pub version: &'static str,
    /// `USER:PASSWORD`, if every call must have it.
    pub login: Option<String>,
    pub collections: BTreeMap<String, Collection>,
    /// The ID of the only partition of every collection.
    pub partition: i64,
    /// The folder of the logs.
    pub objects: PathBuf,
    /// ID and rows of the segments that a backup may have, apart from those of the collections.
    pub backed_up_segments: Vec<(i64, i64)>,
    /// The rows of each import.
    pub imports: Vec<i64>,
    /// So many flushes exceed the rate limit.
    pub rate_limited: u32,
    /// The timestamp that a flush reports, if any.
    pub flush_timestamp: Option<u64>,
    /// The collections that were flushed, in order.
    pub flushed: Vec<String>,
    /// Gets the columns of each insert and upsert.
    pub written: Option<SyncSender<Vec<Vec<u8>>>>,
}

#[derive(Clone, Default)]
pub struct Collection {
    pub id: i64,
    pub schema: pb::CollectionSchema,
    /// ID and rows of each segment.
    pub segments: Vec<(i64, i64)>,
    /// Whether every flush fails.
    pub is_stuck: bool,
}

impl FakeMilvus {
    /// Serves on this port of 127.0.0.1.
    pub fn start(place: &Place, port: u16, state: State) -> Result<Self> {
        let state = Shared(Arc::new(Mutex::new(state)));
        let runtime = place.runtime()?;
        let service = MilvusServiceServer::with_interceptor(state.clone(), state.clone());
        // the socket must be made on a thread of that place
        let bound = runtime.spawn(tokio::net::TcpListener::bind(("127.0.0.1", port)));
        let listener = TcpListenerStream::new(runtime.block_on(bound)??);
        runtime.spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(listener));
        Ok(Self { state, _runtime: runtime })
    }

    /// No call is answered while the state is held.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Describes a field. The field 100 is the primary key.
pub fn describe_field(id: i64, name: &str, data_type: i32, parameter: Option<(&str, &str)>) -> pb::FieldSchema {
    let parameter = parameter.map(|(key, value)| pb::KeyValuePair { key: key.into(), value: value.into() });
    pb::FieldSchema {
        field_id: id,
        name: name.into(),
        data_type,
        is_primary_key: id == PRIMARY_FIELD,
        type_params: parameter.into_iter().collect(),
        ..Default::default()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic while it is held")
    }

    fn find(&self, name: &str) -> Result<Collection, pb::Status> {
        self.lock().collections.get(name).cloned().ok_or_else(|| failure(4, 100, "collection not found"))
    }

    fn receive(&self, columns: Vec<Vec<u8>>) -> Answer<pb::MutationResult> {
        let receiver = self.lock().written.clone().ok_or_else(|| Status::unimplemented("the test expects no rows"))?;
        receiver.try_send(columns).map_err(|error| Status::internal(error.to_string()))?;
        let now = std::time::UNIX_EPOCH.elapsed().map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(pb::MutationResult { timestamp: (now.as_millis() as u64) << 18, ..Default::default() }))
    }
}

impl Interceptor for Shared {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let given = request.metadata().get("authorization").and_then(|token| BASE64_STANDARD.decode(token).ok());
        match &self.lock().login {
            Some(login) if given.as_deref() != Some(login.as_bytes()) => {
                Err(Status::unauthenticated("auth check failure"))
            }
            _ => Ok(request),
        }
    }
}

fn failure(error_code: i32, code: i32, reason: &str) -> pb::Status {
    pb::Status { error_code, code, reason: reason.into(), ..Default::default() }
}

/// The response of a call about a collection, or that it does not exist.
macro_rules! about {
    ($self:ident, $request:ident, $answer:ident, |$collection:ident| $($field:ident : $value:expr),+) => {
        Ok(Response::new(match $self.find(&$request.get_ref().collection_name) {
            Ok($collection) => pb::$answer { $($field: $value,)+ ..Default::default() },
            Err(status) => pb::$answer { status: Some(status), ..Default::default() },
        }))
    };
}

#[tonic::async_trait]
impl MilvusService for Shared {
    async fn get_version(&self, _: Request<pb::GetVersionRequest>) -> Answer<pb::GetVersionResponse> {
        Ok(Response::new(pb::GetVersionResponse { version: self.lock().version.into(), ..Default::default() }))
    }

    async fn list_databases(&self, _: Request<pb::ListDatabasesRequest>) -> Answer<pb::ListDatabasesResponse> {
        Ok(Response::new(pb::ListDatabasesResponse { db_names: vec!["default".into()], ..Default::default() }))
    }

    async fn show_collections(&self, _: Request<pb::ShowCollectionsRequest>) -> Answer<pb::ShowCollectionsResponse> {
        let collection_names = self.lock().collections.keys().cloned().collect();
        Ok(Response::new(pb::ShowCollectionsResponse { collection_names, ..Default::default() }))
    }

    async fn has_collection(&self, request: Request<pb::HasCollectionRequest>) -> Answer<pb::BoolResponse> {
        let value = self.find(&request.get_ref().collection_name).is_ok();
        Ok(Response::new(pb::BoolResponse { value, ..Default::default() }))
    }

    async fn describe_collection(
        &self,
        request: Request<pb::DescribeCollectionRequest>,
    ) -> Answer<pb::DescribeCollectionResponse> {
        about!(self, request, DescribeCollectionResponse, |found| collection_id: found.id, schema: prost::Message::encode_to_vec(&found.schema), shards_num: 1)
    }

    async fn describe_index(&self, _: Request<pb::DescribeIndexRequest>) -> Answer<pb::DescribeIndexResponse> {
        let status = Some(failure(25, 700, "index not found"));
        Ok(Response::new(pb::DescribeIndexResponse { status, ..Default::default() }))
    }

    async fn list_aliases(&self, _: Request<pb::ListAliasesRequest>) -> Answer<pb::ListAliasesResponse> {
        Ok(Response::new(pb::ListAliasesResponse::default()))
    }

    async fn get_load_state(&self, _: Request<pb::GetLoadStateRequest>) -> Answer<pb::GetLoadStateResponse> {
        Ok(Response::new(pb::GetLoadStateResponse { state: 1, ..Default::default() }))
    }

    async fn show_partitions(&self, request: Request<pb::ShowPartitionsRequest>) -> Answer<pb::ShowPartitionsResponse> {
        about!(self, request, ShowPartitionsResponse, |_found| partition_names: vec!["_default".into()], partition_ids: vec![self.lock().partition])
    }

    async fn has_partition(&self, _: Request<pb::HasPartitionRequest>) -> Answer<pb::BoolResponse> {
        Ok(Response::new(pb::BoolResponse { value: true, ..Default::default() }))
    }

    async fn flush(&self, request: Request<pb::FlushRequest>) -> Answer<pb::FlushResponse> {
        let refuse = |status| Ok(Response::new(pb::FlushResponse { status: Some(status), ..Default::default() }));
        let names = request.into_inner().collection_names;
        if names.iter().any(|name| self.find(name).is_ok_and(|collection| collection.is_stuck)) {
            return refuse(failure(1, 5, "it cannot be flushed"));
        }
        let mut state = self.lock();
        if state.rate_limited > 0 {
            state.rate_limited -= 1;
            return refuse(failure(49, 8, "rate limit exceeded[rate=0.1]"));
        }

        state.flushed.extend(names.clone());
        let coll_flush_ts = names.into_iter().filter_map(|name| Some((name, state.flush_timestamp?))).collect();
        Ok(Response::new(pb::FlushResponse { coll_flush_ts, ..Default::default() }))
    }

    async fn insert(&self, request: Request<pb::InsertRequest>) -> Answer<pb::MutationResult> {
        self.receive(request.into_inner().fields_data)
    }

    async fn upsert(&self, request: Request<pb::UpsertRequest>) -> Answer<pb::MutationResult> {
        self.receive(request.into_inner().fields_data)
    }

    async fn get_flush_state(&self, _: Request<pb::GetFlushStateRequest>) -> Answer<pb::GetFlushStateResponse> {
        Ok(Response::new(pb::GetFlushStateResponse { flushed: true, ..Default::default() }))
    }

    async fn get_persistent_segment_info(
        &self,
        request: Request<pb::GetPersistentSegmentInfoRequest>,
    ) -> Answer<pb::GetPersistentSegmentInfoResponse> {
        let info = |(id, rows): (i64, i64), collection: i64| pb::PersistentSegmentInfo {
            segment_id: id,
            collection_id: collection,
            partition_id: self.lock().partition,
            num_rows: rows,
            state: 4,
            ..Default::default()
        };
        about!(self, request, GetPersistentSegmentInfoResponse, |found|
            infos: found.segments.iter().map(|segment| info(*segment, found.id)).collect())
    }

    async fn create_collection(&self, request: Request<pb::CreateCollectionRequest>) -> Answer<pb::Status> {
        let request = request.into_inner();
        let schema = <pb::CollectionSchema as prost::Message>::decode(&*request.schema).unwrap_or_default();
        let mut state = self.lock();
        let id = 1000 + state.collections.len() as i64;
        state.collections.insert(request.collection_name, Collection { id, schema, ..Collection::default() });
        Ok(Response::new(pb::Status::default()))
    }

    async fn drop_collection(&self, request: Request<pb::DropCollectionRequest>) -> Answer<pb::Status> {
        self.lock().collections.remove(&request.get_ref().collection_name);
        Ok(Response::new(pb::Status::default()))
    }

    async fn get_collection_statistics(
        &self,
        request: Request<pb::GetCollectionStatisticsRequest>,
    ) -> Answer<pb::GetCollectionStatisticsResponse> {
        let rows = |count: i64| vec![pb::KeyValuePair { key: "row_count".into(), value: count.to_string() }];
        about!(self, request, GetCollectionStatisticsResponse, |found| stats: rows(found.segments.iter().map(|(_, rows)| rows).sum()))
    }

    async fn import(&self, request: Request<pb::ImportRequest>) -> Answer<pb::ImportResponse> {
        let request = request.into_inner();
        let logs = request.files.first().cloned().unwrap_or_default();
        let mut state = self.lock();
        let known = state.collections.values().flat_map(|collection| &collection.segments);
        let segment = known
            .chain(&state.backed_up_segments)
            .copied()
            .find(|(id, _)| logs.split('/').any(|part| part == id.to_string()));
        let rows = segment.map(|(_, rows)| rows).unwrap_or_default();
        let id = 5000 + state.imports.len() as i64;
        let objects = state.objects.clone();
        let partition = state.partition;
        if let Some(collection) = state.collections.get_mut(&request.collection_name) {
            collection.segments.push((id, rows));
            let to = objects.join(format!("insert_log/{}/{partition}/{id}", collection.id));
            copy_folder(Path::new(&logs), &to).map_err(|error| Status::internal(error.to_string()))?;
        }
        state.imports.push(rows);
        Ok(Response::new(pb::ImportResponse { tasks: vec![state.imports.len() as i64 - 1], ..Default::default() }))
    }

    async fn get_import_state(
        &self,
        request: Request<pb::GetImportStateRequest>,
    ) -> Answer<pb::GetImportStateResponse> {
        let task = usize::try_from(request.get_ref().task).unwrap_or_default();
        let row_count = self.lock().imports.get(task).copied().unwrap_or_default();
        Ok(Response::new(pb::GetImportStateResponse { state: 6, row_count, ..Default::default() }))
    }
}
