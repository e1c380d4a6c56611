//! The `simple` output format: plain lines.

use std::fmt::Write;

use eyrie_api::authpb::Permission;
use eyrie_api::authpb::permission::Type;
use eyrie_api::etcdserverpb::{
    AlarmResponse, AlarmType, AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse,
    AuthUserListResponse, DeleteRangeResponse, DowngradeResponse, HashKvResponse, LeaseGrantResponse,
    LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseTimeToLiveResponse, MemberAddResponse, MemberListResponse,
    MoveLeaderResponse, PutResponse, RangeResponse, ResponseHeader, StatusResponse, TxnResponse, WatchResponse,
    response_op::Response,
};
use eyrie_api::mvccpb::KeyValue;

use super::{Columns, Health, Printer, rows};
use crate::commands::range::prefix_end;
use crate::exit::CommandResult;
use crate::go::duration;
use crate::go::number::padded_hex;
use crate::screen::{error_line, line, out};

/// Printer of the `simple` format.
pub(super) struct Simple {
    hex: bool,
    columns: Columns,
    value_only: bool,
}

impl Simple {
    pub(super) fn new(hex: bool, columns: Columns) -> Simple {
        Simple { hex, columns, value_only: false }
    }

    fn kv(&self, kv: &KeyValue) {
        let shown = |bytes: &[u8]| if self.hex { hex(bytes).into_bytes() } else { bytes.to_vec() };
        let mut text = Vec::new();
        if !self.value_only {
            text.extend(shown(&kv.key));
            text.push(b'\n');
        }
        text.extend(shown(&kv.value));
        line(text);
    }
}

/// Formats every byte as `\x61`.
fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "\\x{byte:02x}");
        text
    })
}

fn cluster(header: &Option<ResponseHeader>) -> u64 {
    header.as_ref().map(|header| header.cluster_id).unwrap_or_default()
}

fn say(text: String) -> CommandResult {
    line(text);
    Ok(())
}

fn show_rows(rows: Vec<Vec<String>>) -> CommandResult {
    rows.iter().for_each(|row| line(row.join(", ")));
    Ok(())
}

impl Printer for Simple {
    fn format(&self) -> &'static str {
        "simple"
    }

    fn set_value_only(&mut self) {
        self.value_only = true;
    }

    fn del(&self, reply: &DeleteRangeResponse) -> CommandResult {
        line(reply.deleted.to_string());
        reply.prev_kvs.iter().for_each(|kv| self.kv(kv));
        Ok(())
    }

    fn get(&self, reply: &RangeResponse) -> CommandResult {
        reply.kvs.iter().for_each(|kv| self.kv(kv));
        Ok(())
    }

    fn put(&self, reply: &PutResponse) -> CommandResult {
        line("OK");
        reply.prev_kv.iter().for_each(|kv| self.kv(kv));
        Ok(())
    }

    fn txn(&self, reply: &TxnResponse) -> CommandResult {
        line(if reply.succeeded { "SUCCESS" } else { "FAILURE" });
        for response in &reply.responses {
            line("");
            match &response.response {
                Some(Response::ResponseRange(reply)) => self.get(reply)?,
                Some(Response::ResponsePut(reply)) => self.put(reply)?,
                Some(Response::ResponseDeleteRange(reply)) => self.del(reply)?,
                Some(Response::ResponseTxn(_)) | None => line(format!("unexpected response {response:?}")),
            }
        }
        Ok(())
    }

    fn watch(&self, reply: &WatchResponse) -> CommandResult {
        for event in &reply.events {
            line(event.r#type().as_str_name());
            if let Some(kv) = &event.prev_kv {
                self.kv(kv);
            }
            if let Some(kv) = &event.kv {
                self.kv(kv);
            }
        }
        Ok(())
    }

    fn grant(&self, reply: &LeaseGrantResponse) -> CommandResult {
        say(format!("lease {} granted with TTL({}s)", padded_hex(reply.id), reply.ttl))
    }

    fn confirm(&self, sentence: &str, _: Option<ResponseHeader>) -> CommandResult {
        say(sentence.into())
    }

    fn keep_alive(&self, reply: &LeaseKeepAliveResponse) -> CommandResult {
        say(format!("lease {} keepalived with TTL({})", padded_hex(reply.id), reply.ttl))
    }

    fn time_to_live(&self, reply: &LeaseTimeToLiveResponse, keys: bool) -> CommandResult {
        if reply.granted_ttl == 0 && reply.ttl == -1 {
            return say(format!("lease {} already expired", padded_hex(reply.id)));
        }
        let mut text = format!(
            "lease {} granted with TTL({}s), remaining({}s)",
            padded_hex(reply.id),
            reply.granted_ttl,
            reply.ttl
        )
        .into_bytes();
        if keys {
            text.extend_from_slice(b", attached keys([");
            text.extend(reply.keys.join(&b' '));
            text.extend_from_slice(b"])");
        }
        line(text);
        Ok(())
    }

    fn leases(&self, reply: &LeaseLeasesResponse) -> CommandResult {
        line(format!("found {} leases", reply.leases.len()));
        reply.leases.iter().for_each(|lease| line(padded_hex(lease.id)));
        Ok(())
    }

    fn member_add(&self, reply: &MemberAddResponse) -> CommandResult {
        let id = reply.member.as_ref().map(|member| member.id).unwrap_or_default();
        say(format!("Member {id:16x} added to cluster {:16x}", cluster(&reply.header)))
    }

    fn member_change(&self, id: u64, changed: &str, reply: &MemberListResponse) -> CommandResult {
        say(format!("Member {id:16x} {changed} cluster {:16x}", cluster(&reply.header)))
    }

    fn member_list(&self, reply: &MemberListResponse) -> CommandResult {
        show_rows(rows::members(reply))
    }

    fn health(&self, healths: &[Health]) -> CommandResult {
        for health in healths {
            if health.error.is_empty() {
                let took = duration::text(health.took);
                line(format!("{} is healthy: successfully committed proposal: took = {took}", health.endpoint));
            } else {
                error_line(format!("{} is unhealthy: failed to commit proposal: {}", health.endpoint, health.error));
            }
        }
        Ok(())
    }

    fn status(&self, statuses: &[(String, StatusResponse)]) -> CommandResult {
        let (_, rows) = self.columns.select(&rows::STATUS_HEAD, rows::statuses(statuses));
        show_rows(rows)
    }

    fn hash_kv(&self, hashes: &[(String, HashKvResponse)]) -> CommandResult {
        let (_, rows) = self.columns.select(&rows::HASH_HEAD, rows::hashes(hashes));
        show_rows(rows)
    }

    fn move_leader(&self, leader: u64, target: u64, _: &MoveLeaderResponse) -> CommandResult {
        say(format!("Leadership transferred from {leader:x} to {target:x}"))
    }

    fn downgrade(&self, done: &str, reply: &DowngradeResponse) -> CommandResult {
        say(format!("{done}, cluster version {}", reply.version))
    }

    fn alarm(&self, reply: &AlarmResponse) -> CommandResult {
        for alarm in &reply.alarms {
            let mut text = String::new();
            if alarm.member_id != 0 {
                let _ = write!(text, "memberID:{} ", alarm.member_id);
            }
            if alarm.alarm != AlarmType::None as i32 {
                let _ = write!(text, "alarm:{} ", alarm.alarm().as_str_name());
            }
            line(text);
        }
        Ok(())
    }

    fn auth_status(&self, reply: &AuthStatusResponse) -> CommandResult {
        say(format!("Authentication Status: {}\nAuthRevision: {}", reply.enabled, reply.auth_revision))
    }

    fn role_get(&self, role: &str, reply: &AuthRoleGetResponse) -> CommandResult {
        line(format!("Role {role}"));
        for (head, kind) in [("KV Read:", Type::Read), ("KV Write:", Type::Write)] {
            line(head);
            for permission in &reply.perm {
                if permission.perm_type() == kind || permission.perm_type() == Type::Readwrite {
                    out(permission_line(permission));
                }
            }
        }
        Ok(())
    }

    fn role_list(&self, reply: &AuthRoleListResponse) -> CommandResult {
        reply.roles.iter().for_each(line);
        Ok(())
    }

    fn user_get(&self, user: &str, reply: &AuthUserGetResponse) -> CommandResult {
        let roles: String = reply.roles.iter().map(|role| format!(" {role}")).collect();
        say(format!("User: {user}\nRoles:{roles}"))
    }

    fn user_list(&self, reply: &AuthUserListResponse) -> CommandResult {
        reply.users.iter().for_each(line);
        Ok(())
    }
}

/// Formats a permission of a role for a key or range.
fn permission_line(permission: &Permission) -> Vec<u8> {
    let mut text = Vec::new();
    if permission.range_end.is_empty() {
        text.push(b'\t');
        text.extend_from_slice(&permission.key);
    } else {
        text.extend_from_slice(b"\t[");
        text.extend_from_slice(&permission.key);
        if permission.range_end.as_ref() == b"\0" {
            text.extend_from_slice(b", <open ended>");
        } else {
            text.extend_from_slice(b", ");
            text.extend_from_slice(&permission.range_end);
            text.push(b')');
        }
        if prefix_end(&permission.key) == permission.range_end {
            text.extend_from_slice(b" (prefix ");
            text.extend_from_slice(&permission.key);
            text.push(b')');
        }
    }
    text.push(b'\n');
    text
}
