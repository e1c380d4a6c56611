//! What members answer depends on the etcd release that they report, and the cluster version on all of them.

use eyrie_api::pb::auth_client::AuthClient;
use eyrie_api::pb::downgrade_request::DowngradeAction;
use eyrie_api::pb::kv_client::KvClient;
use eyrie_api::pb::maintenance_client::MaintenanceClient;
use eyrie_api::pb::{self, DowngradeInfo};
use eyrie_server::EtcdRelease::{V3_5, V3_6, V3_7};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Status};

use crate::member::Member;

const ONLY_3_5: &str = r#"{"etcdserver":"3.5.36","etcdcluster":"3.5.0"}"#;
const ONLY_3_7: &str = r#"{"etcdserver":"3.7.4","etcdcluster":"3.7.0","storage":"3.7.0"}"#;

fn downgrade(member: &Member, action: DowngradeAction, version: &str) -> Result<String, Status> {
    let request = pb::DowngradeRequest { action: action.into(), version: version.into() };
    member.run(async |client| {
        let mut maintenance = MaintenanceClient::new(client.channel(None).await.unwrap());
        Ok(maintenance.downgrade(request).await?.into_inner().version)
    })
}

#[test]
fn every_page_and_field_follows_the_reported_release() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(dir.path(), V3_7);
    assert_eq!(member.page("/version"), ONLY_3_7);
    let status = member.status();
    assert_eq!((status.version.as_str(), status.storage_version.as_str()), ("3.7.4", "3.7.0"));
    assert_eq!((status.db_size_quota, status.downgrade_info), (2 << 30, Some(DowngradeInfo::default())));
    let metrics = member.page("/metrics");
    for line in ["etcd_server_version{server_version=\"3.7.4\"} 1", "etcd_cluster_version{cluster_version=\"3.7\"} 1"] {
        assert!(metrics.lines().any(|found| found == line), "{line}");
    }
    let mut snapshot = member.run(async |client| {
        let mut maintenance = MaintenanceClient::new(client.channel(None).await.unwrap());
        maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner()
    });
    while let Some(message) = member.run(async |_| snapshot.message().await.unwrap()) {
        assert_eq!(message.version, "3.7.0");
    }

    let member = member.restart(V3_5);
    assert_eq!(member.page("/version"), ONLY_3_5);
    let status = member.status();
    assert_eq!((status.version.as_str(), status.storage_version.as_str()), ("3.5.36", ""));
    assert_eq!((status.db_size_quota, status.downgrade_info), (0, None));
}

#[test]
fn the_cluster_version_is_that_of_the_last_member_to_be_upgraded() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::start_all(dir.path(), &[V3_7, V3_5, V3_7]);
    members[0].wait_for_version(r#"{"etcdserver":"3.7.4","etcdcluster":"3.5.0","storage":"3.5.0"}"#);
    members[1].wait_for_version(ONLY_3_5);
    members[0].put("key", b"value".to_vec());
    let upgraded = members.remove(1).restart(V3_7);
    members.push(upgraded);
    members.iter().for_each(|member| member.wait_for_version(ONLY_3_7));
}

#[test]
fn a_downgrade_lasts_until_all_members_report_its_target() {
    use DowngradeAction::{Cancel, Enable, Validate};
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(dir.path(), V3_7);
    let refused = |action, version: &str| {
        let status = downgrade(&member, action, version).unwrap_err();
        (status.code(), status.message().strip_prefix("etcdserver: ").unwrap().to_owned())
    };
    let invalid = |text: &str| (Code::InvalidArgument, text.to_owned());
    assert_eq!(refused(Validate, "x"), invalid("wrong downgrade target version format"));
    assert_eq!(refused(Enable, "3.5"), invalid("invalid downgrade target version"));
    assert_eq!(downgrade(&member, Validate, "3.6.0").unwrap(), "3.7");
    assert_eq!(downgrade(&member, Cancel, "").unwrap(), "3.7");
    assert_eq!(downgrade(&member, Enable, "3.6").unwrap(), "3.7");

    let info = |enabled, target: &str| Some(DowngradeInfo { enabled, target_version: target.into() });
    let status = member.status();
    assert_eq!((status.storage_version.as_str(), status.downgrade_info), ("3.6.0", info(true, "3.6.0")));
    let running = (Code::FailedPrecondition, "cluster has a downgrade job in progress".to_owned());
    assert_eq!(refused(Validate, "3.5"), running);

    let member = member.restart(V3_7);
    assert_eq!(member.status().downgrade_info, info(true, "3.6.0"), "after a restart, too");
    assert_eq!(downgrade(&member, Cancel, "").unwrap(), "3.6");
    member.wait_for_version(ONLY_3_7);

    downgrade(&member, Enable, "3.6").unwrap();
    let member = member.restart(V3_6);
    member.wait_for_version(r#"{"etcdserver":"3.6.17","etcdcluster":"3.6.0","storage":"3.6.0"}"#);
    assert_eq!(member.status().downgrade_info, info(false, ""), "it has ended");

    let member = member.restart(V3_5);
    let status = downgrade(&member, Cancel, "").unwrap_err();
    let expected = "etcdserver: no inflight downgrade job";
    assert_eq!((status.code(), status.message()), (Code::FailedPrecondition, expected));
    assert_eq!(downgrade(&member, Validate, "3.4").unwrap(), "3.5.0");
    assert_eq!(downgrade(&member, Enable, "3.4").unwrap_err().code(), Code::Unimplemented);
}

#[test]
fn the_status_of_authentication_needs_no_user_since_3_7() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(dir.path(), V3_6);
    member.run(async |client| {
        let mut auth = AuthClient::new(client.channel(None).await.unwrap());
        let root = pb::AuthUserAddRequest { name: "root".into(), password: "pw".into(), ..Default::default() };
        auth.user_add(root).await.unwrap();
        auth.role_add(pb::AuthRoleAddRequest { name: "root".into() }).await.unwrap();
        auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }).await.unwrap();
        auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    });
    let status = |member: &Member| {
        member.run(async |client| {
            let mut auth = AuthClient::new(client.channel(None).await.unwrap());
            Ok::<_, Status>(auth.auth_status(pb::AuthStatusRequest {}).await?.into_inner().enabled)
        })
    };
    assert_eq!(status(&member).unwrap_err().message(), "etcdserver: user name is empty");
    assert!(status(&member.restart(V3_7)).unwrap());
}

#[test]
fn client_versions_must_be_text_since_3_6() {
    let dir = tempfile::tempdir().unwrap();
    let called = |member: &Member| {
        member.run(async |client| {
            let channel = client.channel(None).await.unwrap();
            let version = || AsciiMetadataValue::try_from(&b"3.5\xff"[..]).unwrap();
            let mut range = tonic::Request::new(pb::RangeRequest { key: "key".into(), ..Default::default() });
            range.metadata_mut().insert("client-api-version", version());
            let mut status = tonic::Request::new(pb::StatusRequest {});
            status.metadata_mut().insert("client-api-version", version());
            let range = KvClient::new(channel.clone()).range(range).await.map(drop);
            (range, MaintenanceClient::new(channel).status(status).await.map(drop))
        })
    };
    let member = Member::start(dir.path(), V3_5);
    let (range, status) = called(&member);
    assert!(range.is_ok() && status.is_ok());
    let (range, status) = called(&member.restart(V3_6));
    for refused in [range.unwrap_err(), status.unwrap_err()] {
        let expected = "etcdserver: invalid client api version";
        assert_eq!((refused.code(), refused.message()), (Code::InvalidArgument, expected));
    }
}
