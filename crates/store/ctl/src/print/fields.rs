//! The `fields` output format: one `"Name" : value` per line.

use eyrie_api::etcdserverpb::{
    AlarmResponse, AuthRoleGetResponse, AuthRoleListResponse, DeleteRangeResponse, HashKvResponse, LeaseGrantResponse,
    LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseTimeToLiveResponse, MemberListResponse, PutResponse,
    RangeResponse, ResponseHeader, StatusResponse, TxnResponse, WatchResponse, response_op::Response,
};
use eyrie_api::mvccpb::KeyValue;

use super::{Health, Printer};
use crate::exit::CommandResult;
use crate::go::duration;
use crate::go::number::padded_hex;
use crate::go::quote::quote;
use crate::screen::line;

/// Printer of the `fields` format.
pub(super) struct Fields {
    /// Whether to print IDs in hexadecimal.
    pub(super) hex: bool,
}

/// Prints one value.
pub(super) fn field(name: &str, value: impl std::fmt::Display) {
    line(format!("\"{name}\" : {value}"));
}

impl Fields {
    fn header(&self, header: &Option<ResponseHeader>) -> CommandResult {
        let header = header.unwrap_or_default();
        self.id("ClusterID", header.cluster_id);
        self.id("MemberID", header.member_id);
        field("Revision", header.revision);
        field("RaftTerm", header.raft_term);
        Ok(())
    }

    fn kv(&self, prefix: &str, kv: &KeyValue) {
        field(&format!("{prefix}Key"), quote(&kv.key));
        field(&format!("{prefix}CreateRevision"), kv.create_revision);
        field(&format!("{prefix}ModRevision"), kv.mod_revision);
        field(&format!("{prefix}Version"), kv.version);
        field(&format!("{prefix}Value"), quote(&kv.value));
        self.lease(&format!("{prefix}Lease"), kv.lease);
    }

    fn id(&self, name: &str, id: u64) {
        field(name, if self.hex { format!("{id:x}") } else { id.to_string() });
    }

    fn lease(&self, name: &str, id: i64) {
        field(name, if self.hex { padded_hex(id) } else { id.to_string() });
    }
}

impl Printer for Fields {
    fn format(&self) -> &'static str {
        "fields"
    }

    fn del(&self, reply: &DeleteRangeResponse) -> CommandResult {
        self.header(&reply.header)?;
        field("Deleted", reply.deleted);
        reply.prev_kvs.iter().for_each(|one| self.kv("Prev", one));
        Ok(())
    }

    fn get(&self, reply: &RangeResponse) -> CommandResult {
        self.header(&reply.header)?;
        reply.kvs.iter().for_each(|one| self.kv("", one));
        field("More", reply.more);
        field("Count", reply.count);
        Ok(())
    }

    fn put(&self, reply: &PutResponse) -> CommandResult {
        self.header(&reply.header)?;
        reply.prev_kv.iter().for_each(|one| self.kv("Prev", one));
        Ok(())
    }

    fn txn(&self, reply: &TxnResponse) -> CommandResult {
        self.header(&reply.header)?;
        field("Succeeded", reply.succeeded);
        for response in &reply.responses {
            match &response.response {
                Some(Response::ResponseRange(reply)) => self.get(reply)?,
                Some(Response::ResponsePut(reply)) => self.put(reply)?,
                Some(Response::ResponseDeleteRange(reply)) => self.del(reply)?,
                Some(Response::ResponseTxn(_)) | None => {
                    field("Unknown", quote(format!("{response:?}").as_bytes()));
                }
            }
        }
        Ok(())
    }

    fn watch(&self, reply: &WatchResponse) -> CommandResult {
        self.header(&reply.header)?;
        for event in &reply.events {
            field("Type", event.r#type().as_str_name());
            event.prev_kv.iter().for_each(|one| self.kv("Prev", one));
            event.kv.iter().for_each(|one| self.kv("", one));
        }
        Ok(())
    }

    fn grant(&self, reply: &LeaseGrantResponse) -> CommandResult {
        self.header(&reply.header)?;
        self.lease("ID", reply.id);
        field("TTL", reply.ttl);
        Ok(())
    }

    fn confirm(&self, _: &str, header: Option<ResponseHeader>) -> CommandResult {
        self.header(&header)
    }

    fn keep_alive(&self, reply: &LeaseKeepAliveResponse) -> CommandResult {
        self.header(&reply.header)?;
        self.lease("ID", reply.id);
        field("TTL", reply.ttl);
        Ok(())
    }

    fn time_to_live(&self, reply: &LeaseTimeToLiveResponse, _: bool) -> CommandResult {
        self.header(&reply.header)?;
        self.lease("ID", reply.id);
        field("TTL", reply.ttl);
        field("GrantedTTL", reply.granted_ttl);
        reply.keys.iter().for_each(|key| field("Key", quote(key)));
        Ok(())
    }

    fn leases(&self, reply: &LeaseLeasesResponse) -> CommandResult {
        self.header(&reply.header)?;
        reply.leases.iter().for_each(|lease| self.lease("ID", lease.id));
        Ok(())
    }

    fn member_list(&self, reply: &MemberListResponse) -> CommandResult {
        self.header(&reply.header)?;
        for member in &reply.members {
            self.id("ID", member.id);
            field("Name", quote(member.name.as_bytes()));
            member.peer_ur_ls.iter().for_each(|url| field("PeerURL", quote(url.as_bytes())));
            member.client_ur_ls.iter().for_each(|url| field("ClientURL", quote(url.as_bytes())));
            field("IsLearner", member.is_learner);
            line("");
        }
        Ok(())
    }

    fn health(&self, healths: &[Health]) -> CommandResult {
        for health in healths {
            field("Endpoint", quote(health.endpoint.as_bytes()));
            field("Health", health.healthy);
            field("Took", duration::text(health.took));
            field("Error", &health.error);
            line("");
        }
        Ok(())
    }

    fn status(&self, statuses: &[(String, StatusResponse)]) -> CommandResult {
        for (endpoint, status) in statuses {
            self.header(&status.header)?;
            let downgrade = status.downgrade_info.clone().unwrap_or_default();
            field("Version", quote(status.version.as_bytes()));
            field("StorageVersion", quote(status.storage_version.as_bytes()));
            field("DBSize", status.db_size);
            field("DBSizeInUse", status.db_size_in_use);
            field("DBSizeQuota", status.db_size_quota);
            field("Leader", status.leader);
            field("IsLearner", status.is_learner);
            field("RaftIndex", status.raft_index);
            field("RaftTerm", status.raft_term);
            field("RaftAppliedIndex", status.raft_applied_index);
            field("Errors", format!("[{}]", status.errors.join(" ")));
            field("Endpoint", quote(endpoint.as_bytes()));
            field("DowngradeTargetVersion", quote(downgrade.target_version.as_bytes()));
            field("DowngradeEnabled", downgrade.enabled);
            line("");
        }
        Ok(())
    }

    fn hash_kv(&self, hashes: &[(String, HashKvResponse)]) -> CommandResult {
        for (endpoint, reply) in hashes {
            self.header(&reply.header)?;
            field("Endpoint", quote(endpoint.as_bytes()));
            field("Hash", reply.hash);
            field("HashRevision", reply.hash_revision);
            line("");
        }
        Ok(())
    }

    fn alarm(&self, reply: &AlarmResponse) -> CommandResult {
        self.header(&reply.header)?;
        for alarm in &reply.alarms {
            self.id("MemberID", alarm.member_id);
            field("AlarmType", alarm.alarm().as_str_name());
            line("");
        }
        Ok(())
    }

    fn role_get(&self, _: &str, reply: &AuthRoleGetResponse) -> CommandResult {
        self.header(&reply.header)?;
        for permission in &reply.perm {
            // etcdctl prints two spaces here; scripts may depend on it.
            field("PermType", format!(" {}", permission.perm_type().as_str_name()));
            field("Key", quote(&permission.key));
            field("RangeEnd", quote(&permission.range_end));
        }
        Ok(())
    }

    fn role_list(&self, reply: &AuthRoleListResponse) -> CommandResult {
        self.header(&reply.header)?;
        let roles: String = reply.roles.iter().map(|role| format!(" {}", quote(role.as_bytes()))).collect();
        line(format!("\"Roles\" :{roles}"));
        Ok(())
    }
}
