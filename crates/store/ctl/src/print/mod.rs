//! Output of responses: one printer per output format.
//!
//! Printers send no requests. If a format does not support a response, the error is reported *after* the request was
//! executed, like in etcdctl.

mod columns;
mod fields;
mod json;
mod named_value;
mod protobuf;
mod rows;
mod simple;
mod table;

use std::time::Duration;

use eyrie_api::etcdserverpb::{
    AlarmResponse, AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse,
    AuthUserListResponse, DeleteRangeResponse, DowngradeResponse, HashKvResponse, LeaseGrantResponse,
    LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse, LeaseTimeToLiveResponse, MemberAddResponse,
    MemberListResponse, MoveLeaderResponse, PutResponse, RangeResponse, ResponseHeader, StatusResponse, TxnResponse,
    WatchResponse,
};

pub use columns::Columns;
pub use named_value::NamedValue;

use crate::cli::Parsed;
use crate::exit::{self, CommandResult, Failure};

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Plain lines for users.
    Simple,
    /// One `"Name" : value` per line.
    Fields,
    /// One JSON document per line.
    Json,
    /// The encoded response.
    Protobuf,
    /// A table with headings.
    Table,
}

impl Format {
    /// The format that the flag `--write-out` selects.
    ///
    /// # Errors
    /// The format does not exist.
    pub fn of(parsed: &Parsed) -> Result<Format, Failure> {
        Ok(match parsed.text("write-out").as_str() {
            "simple" => Format::Simple,
            "fields" => Format::Fields,
            "json" => Format::Json,
            "protobuf" => Format::Protobuf,
            "table" => Format::Table,
            _ => return Err(Failure::new(exit::BAD_FEATURE, "unsupported output format")),
        })
    }
}

/// The health of one endpoint.
pub(crate) struct Health {
    /// The endpoint as given by the user.
    pub(crate) endpoint: String,
    /// Whether the member responded and has no alarm.
    pub(crate) healthy: bool,
    /// Duration of the request.
    pub(crate) took: Duration,
    /// Why it is not healthy; empty otherwise.
    pub(crate) error: String,
}

/// A response that the general formats (JSON, protobuf) support.
pub(crate) trait Reply {
    /// JSON as Go's `encoding/json` writes the corresponding type of etcd's client.
    fn json(&self) -> String;
    /// The protobuf encoding.
    fn bytes(&self) -> Vec<u8>;
}

/// Prints responses in one format. Methods that a format does not override call [`Printer::reply`].
pub(crate) trait Printer {
    /// The format's name.
    fn format(&self) -> &'static str;

    /// Prints any response. Formats without a general representation return an error.
    fn reply(&self, _: &dyn Reply) -> CommandResult {
        self.unsupported()
    }

    /// The error for responses that the format does not support.
    fn unsupported(&self) -> CommandResult {
        unsupported(self.format())
    }

    /// Prints only values from now on.
    fn set_value_only(&mut self) {}

    fn del(&self, reply: &DeleteRangeResponse) -> CommandResult {
        self.reply(reply)
    }
    fn get(&self, reply: &RangeResponse) -> CommandResult {
        self.reply(reply)
    }
    fn put(&self, reply: &PutResponse) -> CommandResult {
        self.reply(reply)
    }
    fn txn(&self, reply: &TxnResponse) -> CommandResult {
        self.reply(reply)
    }
    fn watch(&self, reply: &WatchResponse) -> CommandResult {
        self.reply(reply)
    }
    fn grant(&self, reply: &LeaseGrantResponse) -> CommandResult {
        self.reply(reply)
    }
    /// Prints a response that has only a header; `simple` prints the sentence instead.
    fn confirm(&self, _sentence: &str, header: Option<ResponseHeader>) -> CommandResult {
        // All such responses have the same encoding.
        self.reply(&LeaseRevokeResponse { header })
    }
    fn keep_alive(&self, reply: &LeaseKeepAliveResponse) -> CommandResult {
        self.reply(reply)
    }
    fn time_to_live(&self, reply: &LeaseTimeToLiveResponse, _keys: bool) -> CommandResult {
        self.reply(reply)
    }
    fn leases(&self, reply: &LeaseLeasesResponse) -> CommandResult {
        self.reply(reply)
    }
    fn member_add(&self, reply: &MemberAddResponse) -> CommandResult {
        self.reply(reply)
    }
    /// Prints the members after one was `changed`, such as "removed from". These responses are encoded like the list.
    fn member_change(&self, _id: u64, _changed: &str, reply: &MemberListResponse) -> CommandResult {
        self.reply(reply)
    }
    fn member_list(&self, reply: &MemberListResponse) -> CommandResult {
        self.reply(reply)
    }
    fn health(&self, _: &[Health]) -> CommandResult {
        self.unsupported()
    }
    fn status(&self, _: &[(String, StatusResponse)]) -> CommandResult {
        self.unsupported()
    }
    fn hash_kv(&self, _: &[(String, HashKvResponse)]) -> CommandResult {
        self.unsupported()
    }
    fn move_leader(&self, _leader: u64, _target: u64, reply: &MoveLeaderResponse) -> CommandResult {
        self.reply(reply)
    }
    fn downgrade(&self, _done: &str, reply: &DowngradeResponse) -> CommandResult {
        self.reply(reply)
    }
    fn alarm(&self, reply: &AlarmResponse) -> CommandResult {
        self.reply(reply)
    }
    fn auth_status(&self, reply: &AuthStatusResponse) -> CommandResult {
        self.reply(reply)
    }
    fn role_get(&self, _role: &str, reply: &AuthRoleGetResponse) -> CommandResult {
        self.reply(reply)
    }
    fn role_list(&self, reply: &AuthRoleListResponse) -> CommandResult {
        self.reply(reply)
    }
    fn user_get(&self, _user: &str, reply: &AuthUserGetResponse) -> CommandResult {
        self.reply(reply)
    }
    fn user_list(&self, reply: &AuthUserListResponse) -> CommandResult {
        self.reply(reply)
    }
}

/// The printer for a format. `hex` is whether to print bytes and ids in hexadecimal.
pub(crate) fn printer(format: Format, hex: bool, columns: Columns) -> Box<dyn Printer> {
    match format {
        Format::Simple => Box::new(simple::Simple::new(hex, columns)),
        Format::Fields => Box::new(fields::Fields { hex }),
        Format::Json => Box::new(json::Json { hex }),
        Format::Protobuf => Box::new(protobuf::Protobuf),
        Format::Table => Box::new(table::Table { columns }),
    }
}

fn unsupported(format: &str) -> CommandResult {
    Err(Failure::new(exit::BAD_FEATURE, format!("{format} not supported as output format")))
}
