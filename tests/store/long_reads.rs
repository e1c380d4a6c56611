//! Long reads do not delay lease renewals, and return what short ones would.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use eyrie_api::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use eyrie_api::pb::kv_client::KvClient;
use eyrie_api::pb::lease_client::LeaseClient;
use eyrie_api::pb::range_request::{SortOrder, SortTarget};
use eyrie_api::pb::request_op::Request;
use eyrie_api::pb::response_op::Response;
use eyrie_api::pb::{
    Compare, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use eyrie_tests::binaries::Program;
use eyrie_tests::store::{Setup, Store};
use tokio::task::JoinSet;
use tonic::transport::Channel;

/// A read must take this long, so that a delay by it stands out on a busy machine.
const READ_TIME_MIN: Duration = Duration::from_secs(3);
/// A read that blocks renewals delays one every time; a stall of the machine does so only now and then.
const DELAYED_READS_MAX: usize = 4;
/// Keeps a transaction below `--max-txn-ops`.
const SIZE_MAX: usize = 1 << 16;

/// Starts a store with this many thousands of keys.
async fn start(program: &Program, dir: &std::path::Path, thousands: usize) -> Result<(Store, KvClient<Channel>)> {
    let store = Setup::new(program, dir)?.flags(&["--max-txn-ops=100000", "--unsafe-no-fsync"]).start()?;
    let mut kv = KvClient::new(store.channel().await?);
    for thousand in 0..thousands {
        let put = |n| PutRequest { key: format!("k/{n}/{thousand}").into(), value: "v".into(), ..Default::default() };
        let success = (0..1000).map(|n| RequestOp { request: Some(Request::RequestPut(put(n))) }).collect();
        kv.txn(TxnRequest { success, ..Default::default() }).await?;
    }
    Ok((store, kv))
}

fn all_keys() -> RangeRequest {
    RangeRequest { key: "k/".into(), range_end: "k0".into(), ..Default::default() }
}

fn newest_key() -> RangeRequest {
    RangeRequest { limit: 1, sort_order: SortOrder::Descend.into(), sort_target: SortTarget::Mod.into(), ..all_keys() }
}

fn op(range: RangeRequest) -> RequestOp {
    RequestOp { request: Some(Request::RequestRange(range)) }
}

fn compare_all(result: CompareResult, target: CompareTarget, expected: TargetUnion) -> Compare {
    let RangeRequest { key, range_end, .. } = all_keys();
    Compare { key, range_end, result: result.into(), target: target.into(), target_union: Some(expected) }
}

/// Doubles the size of a read until it is long. Meanwhile it repeats `probe`, which returns how long it had to wait.
async fn assert_no_delay<F>(read: impl Fn(usize) -> F, mut probe: impl AsyncFnMut() -> Result<Duration>) -> Result<()>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let mut size = 1;
    let mut delays = Vec::new();
    while size < SIZE_MAX {
        let begun = Instant::now();
        let reading = tokio::spawn(read(size));
        let mut slowest = Duration::ZERO;
        while !reading.is_finished() {
            slowest = slowest.max(probe().await?);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        reading.await??;

        let took = begun.elapsed();
        if took < READ_TIME_MIN {
            size *= 2;
        } else if slowest < took / 3 {
            return Ok(());
        } else {
            delays.push(format!("{slowest:?} of {took:?}"));
            ensure!(delays.len() <= DELAYED_READS_MAX, "a request waited during every long read: {delays:?}");
        }
    }
    anyhow::bail!("no read took long")
}

/// Grants and renews leases on every client thread during long reads.
async fn assert_renewals_go_on<F>(store: &Store, read: impl Fn(usize) -> F) -> Result<()>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let mut clients = Vec::new();
    for _ in 0..std::thread::available_parallelism()?.get() {
        clients.push(LeaseClient::new(store.channel().await?));
    }

    let probe = async || -> Result<Duration> {
        let mut slowest = Duration::ZERO;
        for client in &mut clients {
            let sent = Instant::now();
            let id = client.lease_grant(LeaseGrantRequest { ttl: 600, id: 0 }).await?.into_inner().id;
            renew(client, id).await?;
            slowest = slowest.max(sent.elapsed());
        }
        Ok(slowest)
    };
    assert_no_delay(read, probe).await
}

async fn renew(client: &mut LeaseClient<Channel>, id: i64) -> Result<()> {
    let renewals = client.lease_keep_alive(tokio_stream::once(LeaseKeepAliveRequest { id })).await?;
    renewals.into_inner().message().await?;
    Ok(())
}

#[tokio::test]
async fn renewals_go_on_during_long_transactions() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (store, kv) = start(&Program::under_test()?, dir.path(), 20).await?;
    let run = |txn: TxnRequest| {
        let mut kv = kv.clone();
        async move { Ok(kv.txn(txn).await.map(drop)?) }
    };

    // These two hold the lock of the state, unless they are split. A count visits the keys that were created after its revision.
    let count = op(RangeRequest { count_only: true, revision: 2, ..all_keys() });
    let compare = compare_all(CompareResult::Equal, CompareTarget::Value, TargetUnion::Value("v".into()));
    assert_renewals_go_on(&store, |n| run(TxnRequest { success: vec![count.clone(); n], ..Default::default() }))
        .await?;
    assert_renewals_go_on(&store, |n| run(TxnRequest { compare: vec![compare.clone(); n], ..Default::default() })).await
}

/// Only the member with the client reads these ranges, so nothing stops the leader's clock meanwhile.
#[tokio::test]
async fn reads_and_renewals_go_on_during_the_ranges_of_a_write() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (store, mut kv) = start(&Program::under_test()?, dir.path(), 20).await?;
    let mut leases = LeaseClient::new(store.channel().await?);
    let id = leases.lease_grant(LeaseGrantRequest { ttl: 600, id: 0 }).await?.into_inner().id;
    let put = RequestOp { request: Some(Request::RequestPut(PutRequest { key: "w".into(), ..Default::default() })) };

    let writer = kv.clone();
    let write = |ranges: usize| {
        let success = [vec![op(newest_key()); ranges], vec![put.clone()]].concat();
        let begun = Instant::now();
        let mut writer = writer.clone();
        async move {
            let written = writer.txn(TxnRequest { success, ..Default::default() }).await;
            // a long write may time out
            ensure!(written.is_ok() || begun.elapsed() >= READ_TIME_MIN, "{written:?}");
            Ok(())
        }
    };
    let probe = async || -> Result<Duration> {
        let sent = Instant::now();
        kv.range(RangeRequest { key: "w".into(), ..Default::default() }).await?;
        renew(&mut leases, id).await?;
        Ok(sent.elapsed())
    };
    assert_no_delay(write, probe).await
}

#[tokio::test]
async fn renewals_go_on_during_many_ranges() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (store, kv) = start(&Program::under_test()?, dir.path(), 50).await?;

    let read = |ranges: usize| {
        let range = |mut kv: KvClient<Channel>| async move { kv.range(newest_key()).await.map(drop) };
        let running: JoinSet<_> = vec![kv.clone(); ranges].into_iter().map(range).collect();
        async move { Ok(running.join_all().await.into_iter().collect::<Result<(), _>>()?) }
    };
    assert_renewals_go_on(&store, read).await
}

#[tokio::test]
async fn renewals_go_on_during_a_large_json_response() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (store, _) = start(&Program::under_test()?, dir.path(), 20).await?;

    let read = |ranges: usize| {
        let ops = vec![r#"{"request_range":{"key":"ay8=","range_end":"azA="}}"#; ranges];
        let body = format!(r#"{{"success":[{}]}}"#, ops.join(","));
        let endpoint = store.endpoint();
        let reading = tokio::task::spawn_blocking(move || {
            let mut connection = TcpStream::connect(endpoint)?;
            write!(connection, "POST /v3/kv/txn HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
            let mut response = String::new();
            connection.read_to_string(&mut response)?;
            ensure!(response.ends_with(r#""count":"20000"}}]}"#), "{}", &response[..response.len().min(500)]);
            Ok(())
        });
        async move { reading.await? }
    };
    assert_renewals_go_on(&store, read).await
}

#[tokio::test]
async fn long_transactions_have_the_results_of_etcd() -> Result<()> {
    let dirs = [tempfile::tempdir()?, tempfile::tempdir()?];
    let (_ours, ours) = start(&Program::under_test()?, dirs[0].path(), 3).await?;
    let (_theirs, theirs) = start(&Program::upstream()?, dirs[1].path(), 3).await?;
    let absent = |compare| Compare { key: "x".into(), range_end: "y".into(), ..compare };
    let compares = [
        compare_all(CompareResult::Equal, CompareTarget::Value, TargetUnion::Value("v".into())),
        compare_all(CompareResult::Less, CompareTarget::Mod, TargetUnion::ModRevision(4)),
        compare_all(CompareResult::Less, CompareTarget::Create, TargetUnion::CreateRevision(5)),
        compare_all(CompareResult::Greater, CompareTarget::Version, TargetUnion::Version(1)),
        compare_all(CompareResult::Equal, CompareTarget::Lease, TargetUnion::Lease(0)),
        absent(compare_all(CompareResult::NotEqual, CompareTarget::Value, TargetUnion::Value("v".into()))),
        absent(compare_all(CompareResult::Equal, CompareTarget::Version, TargetUnion::Version(0))),
    ];
    let branches = [
        vec![op(RangeRequest { revision: 3, ..all_keys() }), op(RangeRequest { limit: 700, ..all_keys() })],
        vec![op(RangeRequest { min_mod_revision: 4, keys_only: true, ..all_keys() })],
        vec![op(all_keys()), op(RangeRequest { revision: 99, ..all_keys() })],
    ];

    for compare in compares {
        for success in &branches {
            let failure = vec![op(RangeRequest { count_only: true, ..all_keys() })];
            let txn = TxnRequest { compare: vec![compare.clone()], success: success.clone(), failure };
            let run = async |mut kv: KvClient<Channel>| {
                let response = kv.txn(txn.clone()).await.map_err(|status| status.message().to_owned())?.into_inner();
                let ranges = response.responses.into_iter().map(|op| match op.response {
                    Some(Response::ResponseRange(range)) => Some((range.kvs, range.count, range.more)),
                    _ => None,
                });
                Ok::<_, String>((response.succeeded, ranges.collect::<Vec<_>>()))
            };
            assert!(run(ours.clone()).await == run(theirs.clone()).await, "{txn:?}");
        }
    }
    Ok(())
}
