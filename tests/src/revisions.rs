//! Repeats the revisions of a recording in a store, without their leases.

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_api::pb::{self, request_op::Request};
use serde_json::Value;

use crate::caller::Caller;

/// The first key with this text is that of the first collection.
pub const FIRST_COLLECTION: &str = "/collection-info/";

/// One change of a key.
pub struct Event {
    pub revision: i64,
    pub key: Vec<u8>,
    /// `None` for a deletion.
    pub value: Option<Vec<u8>>,
}

/// `lines` are the output of `etcdctl watch -w json`. `side` is `before` or `from` the first key that contains `text`.
pub fn put_revisions(store: &Caller, lines: &str, side: &str, text: &str) -> Result<()> {
    let events = parse_events(lines)?;
    let first = events.iter().find(|event| String::from_utf8_lossy(&event.key).contains(text));
    let border = first.with_context(|| format!("no key contains {text}"))?.revision;

    for group in events.chunk_by(|one, next| one.revision == next.revision) {
        if (group[0].revision < border) == (side == "before") {
            store.txn(pb::TxnRequest { success: group.iter().map(to_request).collect(), ..Default::default() })?;
        }
    }
    Ok(())
}

/// The changes in the output of `etcdctl watch -w json`.
pub fn parse_events(lines: &str) -> Result<Vec<Event>> {
    let mut events = Vec::new();
    for line in lines.lines() {
        let response: Value = serde_json::from_str(line)?;
        for event in response["Events"].as_array().context("events")? {
            let decode = |part: &str| STANDARD.decode(event["kv"][part].as_str().unwrap_or_default());
            events.push(Event {
                revision: event["kv"]["mod_revision"].as_i64().context("a revision")?,
                key: decode("key")?,
                value: if event["type"] == 1 { None } else { Some(decode("value")?) },
            });
        }
    }
    Ok(events)
}

fn to_request(event: &Event) -> pb::RequestOp {
    let key = event.key.clone().into();
    let request = match event.value.clone() {
        Some(value) => Request::RequestPut(pb::PutRequest { key, value: value.into(), ..Default::default() }),
        None => Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }),
    };
    pb::RequestOp { request: Some(request) }
}
