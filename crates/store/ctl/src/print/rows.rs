//! Table rows shared by the `simple` and `table` formats.

use eyrie_api::etcdserverpb::{HashKvResponse, MemberListResponse, StatusResponse};

use super::Health;
use crate::go::{duration, size};

/// Headings of [`members`].
pub(super) const MEMBER_HEAD: [&str; 6] = ["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"];
/// Headings of [`healths`].
pub(super) const HEALTH_HEAD: [&str; 4] = ["endpoint", "health", "took", "error"];
/// Headings of [`statuses`].
pub(super) const STATUS_HEAD: [&str; 16] = [
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
];
/// Headings of [`hashes`].
pub(super) const HASH_HEAD: [&str; 3] = ["endpoint", "hash", "hash revision"];

/// One row per member; a member without a name has not started yet.
pub(super) fn members(reply: &MemberListResponse) -> Vec<Vec<String>> {
    let row = |member: &eyrie_api::etcdserverpb::Member| {
        vec![
            format!("{:x}", member.id),
            if member.name.is_empty() { "unstarted".into() } else { "started".into() },
            member.name.clone(),
            member.peer_ur_ls.join(","),
            member.client_ur_ls.join(","),
            member.is_learner.to_string(),
        ]
    };
    reply.members.iter().map(row).collect()
}

/// One row per checked endpoint.
pub(super) fn healths(healths: &[Health]) -> Vec<Vec<String>> {
    let row = |health: &Health| {
        vec![health.endpoint.clone(), health.healthy.to_string(), duration::text(health.took), health.error.clone()]
    };
    healths.iter().map(row).collect()
}

/// One row per endpoint that responded. What a server of 3.5 does not report is empty or 0.
pub(super) fn statuses(statuses: &[(String, StatusResponse)]) -> Vec<Vec<String>> {
    let row = |(endpoint, status): &(String, StatusResponse)| {
        let member = status.header.as_ref().map(|header| header.member_id).unwrap_or_default();
        let downgrade = status.downgrade_info.clone().unwrap_or_default();
        let bytes = |bytes: i64| size::bytes(bytes.max(0) as u64);
        vec![
            endpoint.clone(),
            format!("{member:x}"),
            status.version.clone(),
            status.storage_version.clone(),
            bytes(status.db_size),
            bytes(status.db_size_in_use),
            format!("{}%", percentage_not_in_use(status)),
            bytes(status.db_size_quota),
            (status.leader == member).to_string(),
            status.is_learner.to_string(),
            status.raft_term.to_string(),
            status.raft_index.to_string(),
            status.raft_applied_index.to_string(),
            status.errors.join(", "),
            downgrade.target_version,
            downgrade.enabled.to_string(),
        ]
    };
    statuses.iter().map(row).collect()
}

/// The part of the database that a defragmentation would free.
fn percentage_not_in_use(status: &StatusResponse) -> i64 {
    let in_use = status.db_size_in_use.saturating_mul(100).checked_div(status.db_size);
    100 - in_use.unwrap_or(100)
}

/// One row per endpoint that responded.
pub(super) fn hashes(hashes: &[(String, HashKvResponse)]) -> Vec<Vec<String>> {
    let row = |(endpoint, reply): &(String, HashKvResponse)| {
        vec![endpoint.clone(), reply.hash.to_string(), reply.hash_revision.to_string()]
    };
    hashes.iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use eyrie_api::etcdserverpb::{DowngradeInfo, ResponseHeader};

    use super::*;

    #[test]
    fn a_status_has_the_columns_of_3_7() {
        let header = ResponseHeader { member_id: 0xab, ..ResponseHeader::default() };
        let old = StatusResponse {
            header: Some(header),
            version: "3.5.36".into(),
            db_size: 20_480,
            db_size_in_use: 16_384,
            leader: 0xab,
            raft_term: 2,
            ..StatusResponse::default()
        };
        let new = StatusResponse {
            version: "3.7.4".into(),
            storage_version: "3.7.0".into(),
            db_size_quota: 2_147_483_648,
            downgrade_info: Some(DowngradeInfo { enabled: true, target_version: "3.6.0".into() }),
            ..old.clone()
        };
        let rows = statuses(&[("a:1".into(), old), ("b:1".into(), new), ("c:1".into(), StatusResponse::default())]);
        assert_eq!(
            rows.iter().map(|row| row.join(", ")).collect::<Vec<_>>(),
            [
                "a:1, ab, 3.5.36, , 20 kB, 16 kB, 20%, 0 B, true, false, 2, 0, 0, , , false",
                "b:1, ab, 3.7.4, 3.7.0, 20 kB, 16 kB, 20%, 2.1 GB, true, false, 2, 0, 0, , 3.6.0, true",
                "c:1, 0, , , 0 B, 0 B, 0%, 0 B, true, false, 0, 0, 0, , , false",
            ]
        );
        assert!(rows.iter().all(|row| row.len() == STATUS_HEAD.len()));
    }
}
