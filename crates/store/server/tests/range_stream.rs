//! `KV.RangeStream` as clients see it.

use std::time::Duration;

use eyrie_api::client::Repeat;
use eyrie_api::pb::auth_client::AuthClient;
use eyrie_api::pb::kv_client::KvClient;
use eyrie_api::pb::range_request::{SortOrder, SortTarget};
use eyrie_api::pb::{self, RangeRequest, RangeResponse};
use eyrie_server::EtcdRelease;
use tonic::{Code, Status, Streaming};

use crate::member::Member;

const KEYS: usize = 2500;

fn all() -> RangeRequest {
    RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() }
}

async fn open(
    client: &eyrie_api::client::Client,
    request: RangeRequest,
) -> Result<Streaming<pb::RangeStreamResponse>, Status> {
    let channel = client.channel(None).await.unwrap();
    Ok(KvClient::new(channel).range_stream(client.request(request)).await?.into_inner())
}

/// The remaining messages, and the error at the end, if any.
async fn rest(mut stream: Streaming<pb::RangeStreamResponse>) -> (Vec<RangeResponse>, Option<Status>) {
    let mut parts = Vec::new();
    loop {
        match stream.message().await {
            Ok(Some(message)) => parts.push(message.range_response.unwrap()),
            Ok(None) => return (parts, None),
            Err(status) => return (parts, Some(status)),
        }
    }
}

fn streamed(member: &Member, request: RangeRequest) -> Vec<RangeResponse> {
    let (parts, error) = member.run(async |client| rest(open(client, request).await.unwrap()).await);
    assert!(error.is_none(), "{error:?}");
    parts
}

fn ranged(member: &Member, request: RangeRequest) -> RangeResponse {
    member.run(async |client| client.call(None, Repeat::Read, request).await.unwrap())
}

#[test]
fn all_messages_together_are_the_response_of_a_range() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(dir.path(), EtcdRelease::V3_7);
    let empty = streamed(&member, all());
    assert_eq!((empty.len(), &empty[0]), (1, &ranged(&member, all())));
    member.put_all((0..KEYS).map(|n| (format!("{n:05}"), vec![b'v'; n % 50])));
    member.put("00000", b"newer".to_vec());
    let one = RangeRequest { key: "00007".into(), ..RangeRequest::default() };
    for (request, messages_min) in [
        (all(), 3),
        (RangeRequest { revision: 15, ..all() }, 3),
        (RangeRequest { keys_only: true, serializable: true, ..all() }, 3),
        (RangeRequest { sort_order: SortOrder::Ascend.into(), ..all() }, 3),
        (RangeRequest { limit: 2000, ..all() }, 2),
        (RangeRequest { limit: 10, ..all() }, 1),
        (RangeRequest { limit: KEYS as i64, ..all() }, 3),
        (RangeRequest { count_only: true, limit: 5, ..all() }, 1),
        (one, 1),
    ] {
        let parts = streamed(&member, request.clone());
        assert!(parts.len() >= messages_min && parts.len() < 6, "{request:?}: {} messages", parts.len());
        let (last, earlier) = parts.split_last().unwrap();
        for part in earlier {
            assert!(!part.kvs.is_empty() && part.header.is_none() && !part.more && part.count == 0);
        }
        let merged = RangeResponse { kvs: parts.iter().flat_map(|part| part.kvs.clone()).collect(), ..last.clone() };
        assert!(merged == ranged(&member, request.clone()), "{request:?}");
    }
}

#[test]
fn a_sort_target_without_an_order_sorts_all_pairs() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(dir.path(), EtcdRelease::V3_7);
    (0..30_u8).for_each(|number| member.put(&format!("key{number:02}"), vec![29 - number]));

    let parts = streamed(&member, RangeRequest { sort_target: SortTarget::Value.into(), ..all() });
    assert!(parts.iter().flat_map(|part| &part.kvs).map(|pair| pair.value[0]).eq(0..30));
}

#[test]
fn refusals_are_etcds() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(dir.path(), EtcdRelease::V3_7);
    (0..5).for_each(|_| member.put("key", vec![]));
    let compact = pb::CompactionRequest { revision: 4, physical: true };
    member.run(async |client| client.call(None, Repeat::Write, compact).await.map(drop).unwrap());
    let sorts = "RangeStream does not support custom sort orders";
    let filters = "RangeStream does not support revision filters";
    let descending = SortOrder::Descend.into();
    for (request, code, text) in [
        (
            RangeRequest { sort_order: 9, ..Default::default() },
            Code::InvalidArgument,
            "etcdserver: key is not provided",
        ),
        (
            RangeRequest { sort_order: 9, min_mod_revision: 1, ..all() },
            Code::InvalidArgument,
            "etcdserver: invalid sort option",
        ),
        (RangeRequest { sort_order: descending, min_mod_revision: 1, ..all() }, Code::Unimplemented, sorts),
        (
            RangeRequest { sort_target: SortTarget::Value.into(), sort_order: SortOrder::Ascend.into(), ..all() },
            Code::Unimplemented,
            sorts,
        ),
        (RangeRequest { max_create_revision: 1, revision: 99, ..all() }, Code::Unimplemented, filters),
        (
            RangeRequest { revision: 99, ..all() },
            Code::OutOfRange,
            "etcdserver: mvcc: required revision is a future revision",
        ),
        (
            RangeRequest { revision: 3, ..all() },
            Code::OutOfRange,
            "etcdserver: mvcc: required revision has been compacted",
        ),
    ] {
        let status = member.run(async |client| open(client, request).await.unwrap_err());
        assert_eq!((status.code(), status.message()), (code, text));
    }
    let member = member.restart(EtcdRelease::V3_6);
    let status = member.run(async |client| open(client, all()).await.unwrap_err());
    let expected = "unknown method RangeStream for service etcdserverpb.KV";
    assert_eq!((status.code(), status.message()), (Code::Unimplemented, expected));
}

/// More than the windows of a connection hold.
fn put_large_values(member: &Member) {
    (0..32).for_each(|n| member.put(&format!("large{n:02}"), vec![n; 1 << 20]));
}

#[test]
fn a_stream_waits_for_its_client_and_keeps_its_revision() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(dir.path(), EtcdRelease::V3_7);
    put_large_values(&member);
    let mut stream = member.run(async |client| open(client, all()).await.unwrap());
    let first = member.run(async |_| stream.message().await.unwrap().unwrap().range_response.unwrap());
    std::thread::sleep(Duration::from_millis(500));
    let sent = "grpc_server_msg_sent_total{grpc_method=\"RangeStream\",grpc_service=\"etcdserverpb.KV\",\
                grpc_type=\"server_stream\"} ";
    let metrics = member.page("/metrics");
    let sent: usize = metrics.lines().find_map(|line| line.strip_prefix(sent)).unwrap().parse().unwrap();
    assert!(sent < 16, "{sent} messages were read for a client that took one");

    // Neither later changes nor their compaction are visible.
    (0..32).for_each(|n| member.put(&format!("large{n:02}"), vec![]));
    let compact = pb::CompactionRequest { revision: 65, physical: false };
    member.run(async |client| client.call(None, Repeat::Write, compact).await.map(drop).unwrap());
    std::thread::sleep(Duration::from_millis(500));
    let (parts, error) = member.run(async |_| rest(stream).await);
    assert!(error.is_none(), "{error:?}");
    let kvs: Vec<_> = first.kvs.iter().chain(parts.iter().flat_map(|part| &part.kvs)).collect();
    assert_eq!(kvs.len(), 32);
    assert!(kvs.iter().zip(0..).all(|(kv, n)| kv.value == vec![n; 1 << 20]));
    assert_eq!(parts.last().unwrap().header.unwrap().revision, 33);
    // The compaction continues once the stream has ended.
    let compact = pb::CompactionRequest { revision: 65 + 1, physical: true };
    member.put("one more", vec![]);
    member.run(async |client| client.call(None, Repeat::Write, compact).await.map(drop).unwrap());
}

#[test]
fn a_change_of_users_is_reported_at_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(dir.path(), EtcdRelease::V3_7);
    put_large_values(&member);
    let user = |name: &str| pb::AuthUserAddRequest { name: name.into(), password: "pw".into(), ..Default::default() };
    let token = member.run(async |client| {
        let mut auth = AuthClient::new(client.channel(None).await.unwrap());
        auth.user_add(user("root")).await.unwrap();
        auth.role_add(pb::AuthRoleAddRequest { name: "root".into() }).await.unwrap();
        auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }).await.unwrap();
        auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
        let login = pb::AuthenticateRequest { name: "root".into(), password: "pw".into() };
        auth.authenticate(login).await.unwrap().into_inner().token
    });
    let denied = member.run(async |client| open(client, all()).await.unwrap_err());
    assert_eq!((denied.code(), denied.message()), (Code::InvalidArgument, "etcdserver: user name is empty"));
    // The request is checked before the user.
    let denied = member.run(async |client| open(client, RangeRequest::default()).await.unwrap_err());
    assert_eq!(denied.message(), "etcdserver: key is not provided");
    let (parts, error) = member.run(async |client| {
        let channel = client.channel(None).await.unwrap();
        let with_token = |message| {
            let mut request = tonic::Request::new(message);
            request.metadata_mut().insert("token", token.parse().unwrap());
            request
        };
        let stream = KvClient::new(channel.clone()).range_stream(with_token(all())).await.unwrap().into_inner();
        let mut request = tonic::Request::new(user("other"));
        request.metadata_mut().insert("token", token.parse().unwrap());
        AuthClient::new(channel).user_add(request).await.unwrap();
        rest(stream).await
    });
    assert_eq!(parts.iter().map(|part| part.kvs.len()).sum::<usize>(), 32);
    let error = error.unwrap();
    assert_eq!((error.code(), error.message()), (Code::InvalidArgument, "etcdserver: revision of auth store is old"));
}
