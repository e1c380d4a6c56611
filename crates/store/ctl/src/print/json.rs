//! The `json` output format: one line per response, in the structure of etcd's Go client types.

use eyrie_api::authpb::Permission;
use eyrie_api::etcdserverpb::{
    AlarmResponse, AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse,
    AuthUserListResponse, DeleteRangeResponse, DowngradeInfo, DowngradeResponse, HashKvResponse, LeaseGrantResponse,
    LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse, LeaseTimeToLiveResponse, Member,
    MemberAddResponse, MemberListResponse, MoveLeaderResponse, PutResponse, RangeResponse, ResponseHeader, ResponseOp,
    StatusResponse, TxnResponse, WatchResponse, response_op::Response,
};
use eyrie_api::mvccpb::{Event, KeyValue};
use prost::Message;

use super::{Health, Printer, Reply};
use crate::exit::CommandResult;
use crate::go::duration;
use crate::go::json::{Object, base64, list};
use crate::screen::line;

/// Printer of the `json` format.
pub(super) struct Json {
    /// Whether to print member ids as hexadecimal strings (in the `member` commands only).
    pub(super) hex: bool,
}

impl Printer for Json {
    fn format(&self) -> &'static str {
        "json"
    }

    fn reply(&self, reply: &dyn Reply) -> CommandResult {
        line(reply.json());
        Ok(())
    }

    fn member_list(&self, reply: &MemberListResponse) -> CommandResult {
        if !self.hex {
            return self.reply(reply);
        }
        // Scripts for etcdctl 3.5 read this spelling.
        let listed = |member: &Member| begin_hex_member(member).some_texts("clientURLS", &member.client_ur_ls).end();
        line(begin_hex(reply.header).raw("members", list(&reply.members, listed)).end());
        Ok(())
    }

    fn member_add(&self, reply: &MemberAddResponse) -> CommandResult {
        if !self.hex {
            return self.reply(reply);
        }
        let added = reply.member.as_ref().map_or_else(|| "null".to_owned(), hex_member);
        line(begin_hex(reply.header).raw("member", added).raw("members", list(&reply.members, hex_member)).end());
        Ok(())
    }

    fn member_change(&self, _: u64, _: &str, reply: &MemberListResponse) -> CommandResult {
        if !self.hex {
            return self.reply(reply);
        }
        line(begin_hex(reply.header).raw("members", list(&reply.members, hex_member)).end());
        Ok(())
    }

    fn health(&self, healths: &[Health]) -> CommandResult {
        line(list(healths, |health| {
            Object::new()
                .text("endpoint", &health.endpoint)
                .value("health", health.healthy)
                .text("took", &duration::text(health.took))
                .some_text("error", &health.error)
                .end()
        }));
        Ok(())
    }

    fn status(&self, statuses: &[(String, StatusResponse)]) -> CommandResult {
        line(list(statuses, |(endpoint, reply)| {
            Object::new().text("Endpoint", endpoint).raw("Status", reply.json()).end()
        }));
        Ok(())
    }

    fn hash_kv(&self, hashes: &[(String, HashKvResponse)]) -> CommandResult {
        line(list(hashes, |(endpoint, reply)| {
            Object::new().text("Endpoint", endpoint).raw("HashKV", reply.json()).end()
        }));
        Ok(())
    }
}

/// Starts an object with a response header whose IDs are hexadecimal.
fn begin_hex(header: Option<ResponseHeader>) -> Object {
    let header = header.unwrap_or_default();
    let header = Object::new()
        .text("cluster_id", &format!("{:x}", header.cluster_id))
        .text("member_id", &format!("{:x}", header.member_id))
        .some("revision", header.revision)
        .some("raft_term", header.raft_term);
    Object::new().raw("header", header.end())
}

fn hex_member(member: &Member) -> String {
    begin_hex_member(member).end()
}

fn begin_hex_member(member: &Member) -> Object {
    add_member_fields(Object::new().text("ID", &format!("{:x}", member.id)), member)
}

/// Adds the fields of a response header to an object.
fn flat(object: Object, header: &Option<ResponseHeader>) -> Object {
    let Some(header) = header else { return object };
    object
        .some("cluster_id", header.cluster_id)
        .some("member_id", header.member_id)
        .some("revision", header.revision)
        .some("raft_term", header.raft_term)
}

/// Starts an object with the response header.
fn begin(header: &Option<ResponseHeader>) -> Object {
    match header {
        Some(_) => Object::new().raw("header", flat(Object::new(), header).end()),
        None => Object::new(),
    }
}

fn kv(kv: &KeyValue) -> String {
    Object::new()
        .some_bytes("key", &kv.key)
        .some("create_revision", kv.create_revision)
        .some("mod_revision", kv.mod_revision)
        .some("version", kv.version)
        .some_bytes("value", &kv.value)
        .some("lease", kv.lease)
        .end()
}

fn some_kv(object: Object, name: &str, one: &Option<KeyValue>) -> Object {
    match one {
        Some(one) => object.raw(name, kv(one)),
        None => object,
    }
}

fn event(event: &Event) -> String {
    let object = some_kv(Object::new().some("type", event.r#type), "kv", &event.kv);
    some_kv(object, "prev_kv", &event.prev_kv).end()
}

fn member(member: &Member) -> String {
    add_member_fields(Object::new().some("ID", member.id), member).end()
}

/// Adds the fields that follow a member's ID.
fn add_member_fields(object: Object, member: &Member) -> Object {
    object
        .some_text("name", &member.name)
        .some_texts("peerURLs", &member.peer_ur_ls)
        .some_texts("clientURLs", &member.client_ur_ls)
        .some("isLearner", member.is_learner)
}

fn permission(permission: &Permission) -> String {
    Object::new()
        .some("permType", permission.perm_type)
        .some_bytes("key", &permission.key)
        .some_bytes("range_end", &permission.range_end)
        .end()
}

fn downgrade(info: &DowngradeInfo) -> String {
    Object::new().some("enabled", info.enabled).some_text("targetVersion", &info.target_version).end()
}

fn operation(response: &ResponseOp) -> String {
    let inner = match &response.response {
        Some(Response::ResponseRange(reply)) => Object::new().raw("response_range", reply.json()),
        Some(Response::ResponsePut(reply)) => Object::new().raw("response_put", reply.json()),
        Some(Response::ResponseDeleteRange(reply)) => Object::new().raw("response_delete_range", reply.json()),
        Some(Response::ResponseTxn(reply)) => Object::new().raw("response_txn", reply.json()),
        None => return Object::new().raw("Response", "null").end(),
    };
    Object::new().raw("Response", inner.end()).end()
}

/// Implements [`Reply`] for messages whose protobuf form is the message itself.
macro_rules! reply {
    ($($message:ident: |$reply:ident| $json:expr;)*) => {
        $(impl Reply for $message {
            fn json(&self) -> String {
                let $reply = self;
                $json
            }
            fn bytes(&self) -> Vec<u8> {
                self.encode_to_vec()
            }
        })*
    };
}

/// Implements [`Reply`] for lease messages that etcd's client wraps: their protobuf form is the header alone.
macro_rules! wrapped_reply {
    ($($message:ident: |$reply:ident| $json:expr;)*) => {
        $(impl Reply for $message {
            fn json(&self) -> String {
                let $reply = self;
                $json
            }
            fn bytes(&self) -> Vec<u8> {
                self.header.unwrap_or_default().encode_to_vec()
            }
        })*
    };
}

reply! {
    RangeResponse: |reply| begin(&reply.header)
        .some_list("kvs", &reply.kvs, kv)
        .some("more", reply.more)
        .some("count", reply.count)
        .end();
    PutResponse: |reply| some_kv(begin(&reply.header), "prev_kv", &reply.prev_kv).end();
    DeleteRangeResponse: |reply| begin(&reply.header)
        .some("deleted", reply.deleted)
        .some_list("prev_kvs", &reply.prev_kvs, kv)
        .end();
    TxnResponse: |reply| begin(&reply.header)
        .some("succeeded", reply.succeeded)
        .some_list("responses", &reply.responses, operation)
        .end();
    LeaseRevokeResponse: |reply| begin(&reply.header).end();
    MemberAddResponse: |reply| {
        let object = begin(&reply.header);
        let object = match &reply.member {
            Some(one) => object.raw("member", member(one)),
            None => object,
        };
        object.some_list("members", &reply.members, member).end()
    };
    MemberListResponse: |reply| begin(&reply.header).some_list("members", &reply.members, member).end();
    MoveLeaderResponse: |reply| begin(&reply.header).end();
    DowngradeResponse: |reply| begin(&reply.header).some_text("version", &reply.version).end();
    AlarmResponse: |reply| begin(&reply.header)
        .some_list("alarms", &reply.alarms, |alarm| {
            Object::new().some("memberID", alarm.member_id).some("alarm", alarm.alarm).end()
        })
        .end();
    StatusResponse: |reply| {
        let object = begin(&reply.header)
            .some_text("version", &reply.version)
            .some("dbSize", reply.db_size)
            .some("leader", reply.leader)
            .some("raftIndex", reply.raft_index)
            .some("raftTerm", reply.raft_term)
            .some("raftAppliedIndex", reply.raft_applied_index)
            .some_texts("errors", &reply.errors)
            .some("dbSizeInUse", reply.db_size_in_use)
            .some("isLearner", reply.is_learner)
            .some_text("storageVersion", &reply.storage_version)
            .some("dbSizeQuota", reply.db_size_quota);
        match &reply.downgrade_info {
            Some(info) => object.raw("downgradeInfo", downgrade(info)),
            None => object,
        }
        .end()
    };
    HashKvResponse: |reply| begin(&reply.header)
        .some("hash", reply.hash)
        .some("compact_revision", reply.compact_revision)
        .some("hash_revision", reply.hash_revision)
        .end();
    AuthStatusResponse: |reply| begin(&reply.header)
        .some("enabled", reply.enabled)
        .some("authRevision", reply.auth_revision)
        .end();
    AuthRoleGetResponse: |reply| begin(&reply.header).some_list("perm", &reply.perm, permission).end();
    AuthRoleListResponse: |reply| begin(&reply.header).some_texts("roles", &reply.roles).end();
    AuthUserGetResponse: |reply| begin(&reply.header).some_texts("roles", &reply.roles).end();
    AuthUserListResponse: |reply| begin(&reply.header).some_texts("users", &reply.users).end();
}

wrapped_reply! {
    LeaseGrantResponse: |reply| flat(Object::new(), &reply.header)
        .value("ID", reply.id)
        .value("TTL", reply.ttl)
        .text("Error", &reply.error)
        .end();
    LeaseKeepAliveResponse: |reply| flat(Object::new(), &reply.header)
        .value("ID", reply.id)
        .value("TTL", reply.ttl)
        .end();
    LeaseTimeToLiveResponse: |reply| flat(Object::new(), &reply.header)
        .value("id", reply.id)
        .value("ttl", reply.ttl)
        .value("granted-ttl", reply.granted_ttl)
        .raw("keys", if reply.keys.is_empty() { "null".into() } else { list(&reply.keys, |key| base64(key)) })
        .end();
    LeaseLeasesResponse: |reply| flat(Object::new(), &reply.header)
        .raw("leases", list(&reply.leases, |lease| Object::new().value("id", lease.id).end()))
        .end();
}

impl Reply for WatchResponse {
    fn json(&self) -> String {
        Object::new()
            .raw("Header", flat(Object::new(), &self.header).end())
            .raw("Events", list(&self.events, event))
            .value("CompactRevision", self.compact_revision)
            .value("Canceled", self.canceled)
            .value("Created", self.created)
            .text("CancelReason", &self.cancel_reason)
            .end()
    }

    /// Only the fields that etcd's client retains: no watch id, cancel reason or fragment flag.
    fn bytes(&self) -> Vec<u8> {
        WatchResponse {
            header: Some(self.header.unwrap_or_default()),
            events: self.events.clone(),
            compact_revision: self.compact_revision,
            canceled: self.canceled,
            created: self.created,
            ..WatchResponse::default()
        }
        .encode_to_vec()
    }
}
