//! Writes the log and the Raft snapshot with which a member of a new etcd cluster begins.
//!
//! ```text
//! wal/0…0-0…0.wal         CRC | member and cluster | snapshot 0 | one entry for each member | hard state | snapshot N
//! snap/TERM-N.snap        the voters, and the v2 store, from which etcd 3.5 reads the members
//! ```
//! The messages here are for writing: like etcd's, they encode their fields even if these are zero.

use std::path::{Path, PathBuf};

use eyrie_state::{Member, member_json, member_key};
use prost::Message;
use serde_json::{Map, Value, json};

use super::messages::{HardState, Metadata};
use super::wal::{CRC, ENTRY, FRAME_WORD_LEN, METADATA, SNAPSHOT, STATE};
use crate::datadir::Identity;
use crate::{Error, atomic};

/// The first term of a new cluster.
pub(super) const FIRST_TERM: u64 = 1;
/// The length with which etcd creates a segment. A shorter last one has been truncated.
const SEGMENT_LEN: usize = 64_000_000;
const ENTRY_CONF_CHANGE: i32 = 1;
const CONF_ADD_NODE: i32 = 0;

/// Writes both files below the folder `member`; durable when it returns. `members` are in the order of their IDs.
pub(super) fn write(folder: &Path, identity: &Identity, members: &[Member]) -> Result<(), Error> {
    for (path, bytes) in files(folder, identity, members) {
        atomic::create_dir(atomic::parent_of(&path)).map_err(Error::io("create", &path))?;
        atomic::write(&path, &bytes).map_err(Error::io("write", &path))?;
    }
    Ok(())
}

/// The path of a Raft snapshot below the folder `member`.
pub(super) fn snapshot_name(index: u64, term: u64) -> String {
    format!("snap/{term:016x}-{index:016x}.snap")
}

/// Whether both files contain what [`write()`] wrote.
pub(super) fn is_intact(folder: &Path, identity: &Identity, members: &[Member]) -> Result<bool, Error> {
    for (path, bytes) in files(folder, identity, members) {
        if std::fs::read(&path).map_err(Error::io("read", &path))? != bytes {
            return Ok(false);
        }
    }
    Ok(true)
}

fn files(folder: &Path, identity: &Identity, members: &[Member]) -> [(PathBuf, Vec<u8>); 2] {
    let index = members.len() as u64;
    let voters = ConfState { voters: members.iter().map(|member| member.id.0).collect(), auto_leave: false };

    let metadata = SnapshotMetadata { conf_state: Some(voters.clone()), index, term: FIRST_TERM };
    let data =
        RaftSnapshot { data: v2_store(members).to_string().into_bytes(), metadata: Some(metadata) }.encode_to_vec();
    let snapshot = SnapshotFile { crc: crc32c::crc32c(&data), data }.encode_to_vec();
    [
        (folder.join(snapshot_name(index, FIRST_TERM)), snapshot),
        (folder.join(format!("wal/{:016x}-{:016x}.wal", 0, 0)), segment(identity, members, voters)),
    ]
}

fn segment(identity: &Identity, members: &[Member], voters: ConfState) -> Vec<u8> {
    let commit = members.len() as u64;
    let mut records = vec![
        (CRC, Vec::new()),
        (METADATA, Metadata { node_id: identity.member.0, cluster_id: identity.cluster.0 }.encode_to_vec()),
        (SNAPSHOT, SnapshotMark { index: 0, term: 0, conf_state: None }.encode_to_vec()),
    ];
    for (member, index) in members.iter().zip(1..) {
        let change =
            ConfChange { id: 0, kind: CONF_ADD_NODE, node_id: member.id.0, context: member_json(member).into() };
        let entry = Entry { kind: ENTRY_CONF_CHANGE, term: FIRST_TERM, index, data: change.encode_to_vec() };
        records.push((ENTRY, entry.encode_to_vec()));
    }
    let vote = voters.voters.first().copied().unwrap_or_default();
    records.push((STATE, HardState { term: FIRST_TERM, vote, commit }.encode_to_vec()));
    records
        .push((SNAPSHOT, SnapshotMark { index: commit, term: FIRST_TERM, conf_state: Some(voters) }.encode_to_vec()));

    let mut bytes = Vec::new();
    let mut crc = 0;
    for (kind, data) in records {
        crc = crc32c::crc32c_append(crc, &data);
        let record = Record { kind, crc, data }.encode_to_vec();
        let padding = record.len().wrapping_neg() % FRAME_WORD_LEN;
        let top_byte = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        bytes.extend((record.len() as u64 | top_byte << 56).to_le_bytes());
        bytes.extend(record);
        bytes.resize(bytes.len() + padding, 0);
    }
    bytes.resize(bytes.len().max(SEGMENT_LEN), 0);
    bytes
}

/// The v2 store with `/0/members/ID/raftAttributes` for each member, and the empty folder `/1` for keys.
fn v2_store(members: &[Member]) -> Value {
    let folder = |path: &str, children: Value| json!({"Path": path, "Children": children});
    let mut by_id = Map::new();
    for member in members {
        let path = format!("/0/members/{}", member_key(member.id));
        let value = json!({"peerURLs": member.peer_urls}).to_string();
        let attributes = json!({"Path": format!("{path}/raftAttributes"), "Value": value});
        by_id.insert(member_key(member.id), folder(&path, json!({"raftAttributes": attributes})));
    }

    let cluster = folder("/0", json!({"members": folder("/0/members", by_id.into())}));
    let root = folder("/", json!({"0": cluster, "1": folder("/1", json!({}))}));
    json!({"Root": root, "CurrentIndex": members.len(), "CurrentVersion": 2})
}

/// walpb.Record.
#[derive(Message)]
struct Record {
    #[prost(int64, required, tag = "1")]
    kind: i64,
    #[prost(uint32, required, tag = "2")]
    crc: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

/// walpb.Snapshot.
#[derive(Message)]
struct SnapshotMark {
    #[prost(uint64, required, tag = "1")]
    index: u64,
    #[prost(uint64, required, tag = "2")]
    term: u64,
    #[prost(message, optional, tag = "3")]
    conf_state: Option<ConfState>,
}

/// raftpb.Entry.
#[derive(Message)]
struct Entry {
    #[prost(int32, required, tag = "1")]
    kind: i32,
    #[prost(uint64, required, tag = "2")]
    term: u64,
    #[prost(uint64, required, tag = "3")]
    index: u64,
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

/// raftpb.ConfChange.
#[derive(Message)]
struct ConfChange {
    #[prost(uint64, required, tag = "1")]
    id: u64,
    #[prost(int32, required, tag = "2")]
    kind: i32,
    #[prost(uint64, required, tag = "3")]
    node_id: u64,
    #[prost(bytes = "vec", tag = "4")]
    context: Vec<u8>,
}

/// raftpb.ConfState.
#[derive(Clone, Message)]
struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    voters: Vec<u64>,
    #[prost(bool, required, tag = "5")]
    auto_leave: bool,
}

/// raftpb.SnapshotMetadata.
#[derive(Message)]
struct SnapshotMetadata {
    #[prost(message, optional, tag = "1")]
    conf_state: Option<ConfState>,
    #[prost(uint64, required, tag = "2")]
    index: u64,
    #[prost(uint64, required, tag = "3")]
    term: u64,
}

/// raftpb.Snapshot.
#[derive(Message)]
struct RaftSnapshot {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    metadata: Option<SnapshotMetadata>,
}

/// snappb.Snapshot.
#[derive(Message)]
struct SnapshotFile {
    #[prost(uint32, required, tag = "1")]
    crc: u32,
    #[prost(bytes = "vec", tag = "2")]
    data: Vec<u8>,
}
