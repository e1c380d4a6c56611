//! The client sends nothing after its deadline, however fast the member would respond.

use std::time::Duration;

use eyrie_api::client::{CallError, Repeat};
use eyrie_api::pb::{PutRequest, RangeRequest};
use eyrie_server::EtcdRelease;
use tokio::time::Instant;

use crate::member::Member;

#[test]
fn a_write_whose_deadline_has_passed_is_not_sent() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(dir.path(), EtcdRelease::V3_7);
    member.put("key", b"in time".to_vec());

    member.run(async |client| {
        let passed = Some(Instant::now() - Duration::from_secs(1));
        let put = PutRequest { key: "key".into(), value: "too late".into(), ..PutRequest::default() };
        assert!(matches!(client.call(passed, Repeat::Write, put).await, Err(CallError::Deadline(None))));
        assert!(matches!(client.channel(passed).await, Err(CallError::Deadline(None))), "a stream could be opened");

        // This deadline passes while the client connects.
        for _ in 0..50 {
            let soon = Some(Instant::now() + Duration::from_micros(10));
            assert!(client.apart().channel(soon).await.is_err(), "a new connection could be used");
        }

        let get = RangeRequest { key: "key".into(), ..RangeRequest::default() };
        assert_eq!(client.call(None, Repeat::Read, get).await.unwrap().kvs[0].value, "in time");
    });
}
