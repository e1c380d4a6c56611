//! The plan of an undo, and the rows that it sends, for a mistake that a real Milvus has recorded.
//! `tests/recorded/README.md` lists the writes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use anyhow::{Context, Result, ensure};
use eyrie_api::milvus as pb;
use eyrie_api::milvus::milvus_service_server::{MilvusService, MilvusServiceServer};
use eyrie_tests::backup::Tail;
use eyrie_tests::client::Client;
use eyrie_tests::place::Place;
use eyrie_tests::ports;
use prost::Message;
use serde_json::json;
use tonic::{Request, Response, Status};

use crate::installation::{Installation, MISTAKE, TIMEOUT};

#[test]
fn the_plan_restores_the_rows_of_the_period_and_keeps_later_writes() -> Result<()> {
    let scene = Scene::start()?;
    let keys = |ranges: &[Range<i64>]| ranges.iter().cloned().flatten().collect::<Vec<_>>();

    let plan = scene.milvus.event(&format!("{} --dry-run", scene.undo), "plan")?;
    assert_eq!([&plan["deleted"], &plan["overwritten"], &plan["inserted"]], [35, 20, 5]);
    let mut expected = json!({
        "restore": keys(&[8..30, 52..70, 110..120]),
        "keep_new": Vec::from_iter(200..205),
        "written_later": [5, 6, 7],
        "deleted_later": [50, 51],
    });
    assert_eq!(plan["keys"], expected);

    let plan = scene.milvus.event(&format!("{} --dry-run --inserts", scene.undo), "plan")?;
    expected["remove"] = expected.as_object_mut().and_then(|fates| fates.remove("keep_new")).context("the new keys")?;
    assert_eq!(plan["keys"], expected);
    ensure!(scene.written.try_recv().is_err(), "a dry run has written rows");
    Ok(())
}

#[test]
fn each_row_gets_the_last_values_from_before_the_period() -> Result<()> {
    let scene = Scene::start()?;
    let _undo = Client::start(scene.milvus.command(&format!("{} --yes", scene.undo))?)?;

    let price_of = |key| match key {
        20..30 => 2,
        110..120 => 3,
        _ => 1,
    };
    let expected = BTreeMap::from_iter((8..30).chain(52..70).chain(110..120).map(|key| (key, price_of(key))));
    let mut prices = BTreeMap::new();
    while prices.len() < expected.len() {
        let columns = scene.written.recv_timeout(TIMEOUT).with_context(|| format!("only {prices:?} were written"))?;
        assert_eq!(read_numbers(&columns, "number")?, read_numbers(&columns, "id")?);
        prices.extend(read_numbers(&columns, "id")?.into_iter().zip(read_numbers(&columns, "price")?));
    }
    assert_eq!(prices, expected);
    Ok(())
}

/// The recording with a running backup, and a mock in place of Milvus's API.
struct Scene {
    /// The command for the period of the mistake.
    undo: String,
    /// The columns of each insert and upsert.
    written: Receiver<Vec<Vec<u8>>>,
    _backup: Tail,
    _api: tokio::runtime::Runtime,
    milvus: Installation,
}

impl Scene {
    fn start() -> Result<Self> {
        let mut milvus = Installation::unpack(MISTAKE)?;
        let times = std::fs::read_to_string(milvus.path("times"))?;
        let times: Vec<&str> = times.lines().collect();
        let undo = format!("undo --collection birds --from {} --to {}", times[0], times[1]);

        let logs = milvus.path("milvus/objects/insert_log");
        let collection = read_only_id(&logs)?;
        let (sender, written) = sync_channel(100);
        let mock = MockMilvus { collection, partition: read_only_id(&logs.join(collection.to_string()))?, sender };
        let address = format!("127.0.0.1:{}", ports::free()?);
        let api = Place::Host.runtime()?;
        let listener =
            tokio_stream::wrappers::TcpListenerStream::new(api.block_on(tokio::net::TcpListener::bind(&address))?);
        api.spawn(tonic::transport::Server::builder().serve_with_incoming(MilvusServiceServer::new(mock), listener));
        milvus.config["milvus"]["address"] = address.into();

        let mut backup = milvus.tail()?;
        backup.wait("recoverable", |_| true)?;
        Ok(Self { undo, written, _backup: backup, _api: api, milvus })
    }
}

/// The name of the only folder in `parent`.
fn read_only_id(parent: &Path) -> Result<i64> {
    Ok(parent.read_dir()?.next().context("an empty folder")??.file_name().to_string_lossy().parse()?)
}

/// Describes the recorded collection, and passes on the rows that it receives. These never reach the queue.
struct MockMilvus {
    collection: i64,
    partition: i64,
    sender: SyncSender<Vec<Vec<u8>>>,
}

type Answer<T> = Result<Response<T>, Status>;

impl MockMilvus {
    fn receive(&self, columns: Vec<Vec<u8>>) -> Answer<pb::MutationResult> {
        self.sender.try_send(columns).map_err(|error| Status::internal(error.to_string()))?;
        let now = std::time::UNIX_EPOCH.elapsed().map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(pb::MutationResult { timestamp: (now.as_millis() as u64) << 18, ..Default::default() }))
    }
}

#[tonic::async_trait]
impl MilvusService for MockMilvus {
    async fn get_version(&self, _: Request<pb::GetVersionRequest>) -> Answer<pb::GetVersionResponse> {
        Ok(Response::new(pb::GetVersionResponse { version: "v2.3.5".into(), ..Default::default() }))
    }

    async fn describe_collection(
        &self,
        _: Request<pb::DescribeCollectionRequest>,
    ) -> Answer<pb::DescribeCollectionResponse> {
        let (int64, float_vector) = (5, 101);
        let field = |field_id, name: &str, data_type| pb::FieldSchema {
            field_id,
            name: name.into(),
            data_type,
            ..Default::default()
        };
        let dimension = pb::KeyValuePair { key: "dim".into(), value: "4".into() };
        let fields = vec![
            pb::FieldSchema { is_primary_key: true, ..field(100, "id", int64) },
            field(101, "number", int64),
            field(102, "price", int64),
            pb::FieldSchema { type_params: vec![dimension], ..field(103, "vector", float_vector) },
        ];
        let schema = Some(pb::CollectionSchema { name: "birds".into(), fields, ..Default::default() });
        Ok(Response::new(pb::DescribeCollectionResponse {
            collection_id: self.collection,
            schema,
            ..Default::default()
        }))
    }

    async fn show_partitions(&self, _: Request<pb::ShowPartitionsRequest>) -> Answer<pb::ShowPartitionsResponse> {
        let partition_names = vec!["_default".into()];
        Ok(Response::new(pb::ShowPartitionsResponse {
            partition_names,
            partition_ids: vec![self.partition],
            ..Default::default()
        }))
    }

    async fn insert(&self, request: Request<pb::InsertRequest>) -> Answer<pb::MutationResult> {
        self.receive(request.into_inner().fields_data)
    }

    async fn upsert(&self, request: Request<pb::UpsertRequest>) -> Answer<pb::MutationResult> {
        self.receive(request.into_inner().fields_data)
    }
}

fn read_numbers(columns: &[Vec<u8>], name: &str) -> Result<Vec<i64>> {
    let columns = columns.iter().map(|column| FieldData::decode(&column[..])).collect::<Result<Vec<_>, _>>()?;
    let column = columns.into_iter().find(|column| column.field_name == name);
    Ok(column.and_then(|column| column.scalars?.long_data).with_context(|| format!("no numbers in {name}"))?.data)
}

/// The part of Milvus's `FieldData` for a column of 64-bit numbers.
#[derive(Message)]
struct FieldData {
    #[prost(string, tag = "2")]
    field_name: String,
    #[prost(message, optional, tag = "3")]
    scalars: Option<ScalarField>,
}

#[derive(Message)]
struct ScalarField {
    #[prost(message, optional, tag = "3")]
    long_data: Option<LongArray>,
}

#[derive(Message)]
struct LongArray {
    #[prost(int64, repeated, tag = "1")]
    data: Vec<i64>,
}
