//! Changes keys of a stopped Milvus. Each transaction fails if a key has changed, or a process of Milvus has started.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_api::client::{Client, Repeat, prefix_end};
use eyrie_api::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use eyrie_api::pb::request_op::Request;
use eyrie_api::pb::{Compare, PutRequest, RequestOp, TxnRequest};
use eyrie_archive::config::Config;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::Revision;
use eyrie_milvus_formats::Key;
use eyrie_source::limits::ASK_LIMIT;
use eyrie_text::{advice, command};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::plan::PlannedLoss;
use crate::limits::KEYS_CHANGED_AT_ONCE;
use crate::live::Checked;

/// A new value of a key. It is stored in undo files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyChange {
    pub(super) key: String,
    /// The prefix of the sessions of the key's Milvus.
    pub(super) sessions: String,
    pub(super) before: Vec<u8>,
    pub(super) after: Vec<u8>,
}

/// The changes for the accepted losses.
pub(super) fn plan_changes(checked: &Checked, losses: &[PlannedLoss], now_ms: u64) -> Result<Vec<KeyChange>> {
    let mut changes: BTreeMap<String, KeyChange> = BTreeMap::new();
    for roots in checked.instances.iter().map(|instance| &instance.layout.roots) {
        let sessions = Key::Session(String::new()).print(roots);
        let accepted = losses.iter().filter(|loss| loss.accepted && loss.root == roots.root);
        for (remedy, file) in accepted.flat_map(|loss| loss.files.iter().map(|file| (loss.remedy, file))) {
            let found = remedy.key(file).and_then(|key| {
                let name = key.print(roots);
                Some((checked.keys.pairs.get(name.as_bytes())?, key, name))
            });
            let Some((value, key, name)) = found else {
                return Err(Error::new(
                    ErrorKind::Request,
                    format!("the metadata key that references {} was not found", file.path),
                )
                .advise(advice!(
                    "restore its collection instead, with `{}`",
                    command!("restore --collection NAME --replace")
                )));
            };

            let before = value.to_vec();
            let after = value.to_vec();
            let sessions = sessions.clone();
            let change = changes.entry(name.clone()).or_insert(KeyChange { key: name, sessions, before, after });
            let edited = remedy.edit(file, &key, &change.after, now_ms);
            change.after =
                edited.map_err(|bad| Error::new(ErrorKind::SourceUnusable, bad.to_string()).caused_by(bad))?;
        }
    }
    Ok(changes.into_values().collect())
}

/// Writes the new values. Milvus had no session at `stopped_at`.
pub(super) async fn apply(config: &Config, stopped_at: Revision, changes: &[KeyChange]) -> Result<()> {
    let failed = |error: eyrie_api::client::CallError| {
        Error::new(ErrorKind::SourceUnusable, error.message())
            .context("cannot change Milvus's keys; some keys may already be changed")
            .advise("keep Milvus stopped, and run the same command again")
    };
    let client = Client::new(config.source()?.client()?).await.map_err(failed)?;

    for (number, some) in changes.chunks(KEYS_CHANGED_AT_ONCE).enumerate() {
        let call = client.call(Some(Instant::now() + ASK_LIMIT), Repeat::Write, transaction(stopped_at, some));
        if !call.await.map_err(failed)?.succeeded {
            let changed = number * KEYS_CHANGED_AT_ONCE;
            let cause = format!(
                "Milvus was started, or its keys were changed; keys written so far: {changed} of {}",
                changes.len()
            );
            return Err(
                Error::new(ErrorKind::SourceUnusable, cause).advise("stop Milvus, then run the same command again")
            );
        }
    }
    Ok(())
}

/// The refusal to change keys of a running Milvus.
pub(super) fn milvus_runs() -> Error {
    Error::new(ErrorKind::Request, "Milvus is running, so it would not detect or keep a change to its metadata").advise(
        "stop all processes of Milvus, wait until their sessions have expired (common.session.ttl), then run the same \
         command again",
    )
}

fn transaction(stopped_at: Revision, changes: &[KeyChange]) -> TxnRequest {
    let no_new_session = |prefix: &str| Compare {
        result: CompareResult::Less.into(),
        target: CompareTarget::Mod.into(),
        key: prefix.to_owned().into(),
        range_end: prefix_end(prefix.as_bytes()),
        target_union: Some(TargetUnion::ModRevision(stopped_at.0 + 1)),
    };
    let unchanged = |change: &KeyChange| Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Value.into(),
        key: change.key.clone().into(),
        target_union: Some(TargetUnion::Value(change.before.clone().into())),
        ..Compare::default()
    };
    let put = |change: &KeyChange| {
        let put =
            PutRequest { key: change.key.clone().into(), value: change.after.clone().into(), ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    };

    let sessions: BTreeSet<&str> = changes.iter().map(|change| change.sessions.as_str()).collect();
    TxnRequest {
        compare: sessions.into_iter().map(no_new_session).chain(changes.iter().map(unchanged)).collect(),
        success: changes.iter().map(put).collect(),
        failure: Vec::new(),
    }
}
