//! The role that each gRPC method requires. A test checks that the table contains every method of the API.

use crate::auth::claims::KeyAccess;
use crate::config::EtcdRelease;

/// What a call requires before it reaches its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequiredRole {
    /// No authentication: login, or no confidential information.
    Anonymous,
    /// Checked for each message of the stream or each step; a rejection is part of the response.
    EachMessage,
    /// An authenticated user. Permissions for keys and leases are checked later.
    Authenticated,
    /// A user with the role `root`.
    Root,
}

use RequiredRole::{Anonymous, Authenticated, EachMessage, Root};

#[rustfmt::skip]
pub(super) const TABLE: &[(&str, RequiredRole)] = &[
    // Permissions for keys are checked by the read itself, and when a command is applied.
    ("/etcdserverpb.KV/Range", Authenticated),
    // After the request is validated, as in etcd.
    ("/etcdserverpb.KV/RangeStream", EachMessage),
    ("/etcdserverpb.KV/Put", Authenticated),
    ("/etcdserverpb.KV/DeleteRange", Authenticated),
    ("/etcdserverpb.KV/Txn", Authenticated),
    ("/etcdserverpb.KV/Compact", Root),
    ("/etcdserverpb.Watch/Watch", EachMessage),
    // Permissions for a lease depend on the keys attached to it.
    ("/etcdserverpb.Lease/LeaseGrant", Authenticated),
    ("/etcdserverpb.Lease/LeaseRevoke", Authenticated),
    ("/etcdserverpb.Lease/LeaseKeepAlive", EachMessage),
    ("/etcdserverpb.Lease/LeaseTimeToLive", Authenticated),
    ("/etcdserverpb.Lease/LeaseLeases", Authenticated),
    ("/etcdserverpb.Cluster/MemberAdd", Root),
    ("/etcdserverpb.Cluster/MemberRemove", Root),
    ("/etcdserverpb.Cluster/MemberUpdate", Root),
    ("/etcdserverpb.Cluster/MemberList", Authenticated),
    ("/etcdserverpb.Cluster/MemberPromote", Root),
    // Raising and clearing alarms requires root, which is checked in apply; listing them does not.
    ("/etcdserverpb.Maintenance/Alarm", Authenticated),
    ("/etcdserverpb.Maintenance/Status", Authenticated),
    ("/etcdserverpb.Maintenance/Defragment", Root),
    ("/etcdserverpb.Maintenance/Hash", Root),
    ("/etcdserverpb.Maintenance/HashKV", Root),
    ("/etcdserverpb.Maintenance/Snapshot", Root),
    ("/etcdserverpb.Maintenance/MoveLeader", Root),
    ("/etcdserverpb.Maintenance/Downgrade", Root),
    ("/etcdserverpb.Auth/AuthEnable", Root),
    ("/etcdserverpb.Auth/AuthDisable", Root),
    ("/etcdserverpb.Auth/AuthStatus", Root),
    ("/etcdserverpb.Auth/Authenticate", Anonymous),
    ("/etcdserverpb.Auth/UserAdd", Root),
    // Users can see themselves and their own roles; checked by the service.
    ("/etcdserverpb.Auth/UserGet", Authenticated),
    ("/etcdserverpb.Auth/UserList", Root),
    ("/etcdserverpb.Auth/UserDelete", Root),
    ("/etcdserverpb.Auth/UserChangePassword", Root),
    ("/etcdserverpb.Auth/UserGrantRole", Root),
    ("/etcdserverpb.Auth/UserRevokeRole", Root),
    ("/etcdserverpb.Auth/RoleAdd", Root),
    ("/etcdserverpb.Auth/RoleGet", Authenticated),
    ("/etcdserverpb.Auth/RoleList", Root),
    ("/etcdserverpb.Auth/RoleDelete", Root),
    ("/etcdserverpb.Auth/RoleGrantPermission", Root),
    ("/etcdserverpb.Auth/RoleRevokePermission", Root),
    // These consist of operations on keys and leases, each of which is checked.
    ("/v3lockpb.Lock/Lock", EachMessage),
    ("/v3lockpb.Lock/Unlock", EachMessage),
    ("/v3electionpb.Election/Campaign", EachMessage),
    ("/v3electionpb.Election/Proclaim", EachMessage),
    ("/v3electionpb.Election/Leader", EachMessage),
    ("/v3electionpb.Election/Observe", EachMessage),
    ("/v3electionpb.Election/Resign", EachMessage),
    ("/grpc.health.v1.Health/Check", Anonymous),
    ("/grpc.health.v1.Health/Watch", Anonymous),
];

/// The requirement for this path in the reported release. A method that is unknown there requires root.
pub(super) fn required_role(path: &str, release: EtcdRelease) -> RequiredRole {
    match path {
        "/etcdserverpb.KV/RangeStream" if release < EtcdRelease::V3_7 => return Root,
        "/etcdserverpb.Auth/AuthStatus" if release >= EtcdRelease::V3_7 => return Anonymous,
        _ => {}
    }
    TABLE.iter().find(|(known, _)| *known == path).map_or(Root, |(_, required_role)| *required_role)
}

/// What the method with this path does with keys. Unknown services get the strictest rule.
pub(super) fn key_access(path: &str) -> KeyAccess {
    match path.rsplit_once('/').unwrap_or_default() {
        ("/etcdserverpb.Lease", "LeaseRevoke" | "LeaseTimeToLive" | "LeaseLeases") => KeyAccess::ThroughLease,
        ("/etcdserverpb.KV", "Compact")
        | ("/etcdserverpb.Lease" | "/etcdserverpb.Cluster" | "/etcdserverpb.Maintenance" | "/etcdserverpb.Auth", _) => {
            KeyAccess::None
        }
        _ => KeyAccess::Direct,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message;

    use super::*;

    #[test]
    fn the_table_contains_exactly_the_methods_of_the_api() {
        let files = prost_types::FileDescriptorSet::decode(eyrie_api::DESCRIPTORS).expect("our own descriptors");
        let mut defined = BTreeSet::new();
        for file in &files.file {
            for service in &file.service {
                for method in &service.method {
                    defined.insert(format!("/{}.{}/{}", file.package(), service.name(), method.name()));
                }
            }
        }
        let rows: BTreeSet<String> = TABLE.iter().map(|(path, _)| (*path).to_owned()).collect();
        assert_eq!(rows, defined);
        assert_eq!(rows.len(), TABLE.len(), "a row comes twice");
    }

    #[test]
    fn unknown_methods_require_root() {
        assert_eq!(required_role("/etcdserverpb.KV/Unknown", EtcdRelease::V3_7), Root);
        assert_eq!(required_role("", EtcdRelease::V3_5), Root);
    }

    #[test]
    fn the_reported_release_decides_about_some_methods() {
        for (release, stream, status) in [
            (EtcdRelease::V3_5, Root, Root),
            (EtcdRelease::V3_6, Root, Root),
            (EtcdRelease::V3_7, EachMessage, Anonymous),
        ] {
            assert_eq!(required_role("/etcdserverpb.KV/RangeStream", release), stream);
            assert_eq!(required_role("/etcdserverpb.Auth/AuthStatus", release), status);
        }
    }
}
