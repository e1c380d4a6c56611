//! Files as upstream etcd leaves them: databases, snapshots and data directories of any storage version.
//!
//! Written to the format alone, with nothing of Eyrie's, so that it can contradict Eyrie's readers; what it makes is served by
//! upstream's own programs. Needs the standard library only: tests of single crates include this file by its path.

#[path = "etcd_files/bolt.rs"]
mod bolt;
#[path = "etcd_files/log.rs"]
mod log;
#[path = "etcd_files/sums.rs"]
mod sums;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

pub use log::Log;

/// The member of every file here: the one that upstream founds at `http://localhost:2380` with the default token.
pub const MEMBER: u64 = 0x8e9e_05c5_2164_694d;
/// Its cluster.
pub const CLUSTER: u64 = 0xcdf8_1819_4e3a_8c32;

/// Log entries whose effect is in the database.
const APPLIED: u64 = 50;
const TERM: u64 = 2;
const COMPACTED: i64 = 10;
const LEASE: i64 = 7587;
/// Puts and deletes in the database.
const CHANGES: i64 = 45;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The buckets of a database.
#[derive(Debug, Clone)]
pub struct Database {
    buckets: BTreeMap<&'static str, Rows>,
}

impl Database {
    /// A small store with history, a compaction and a lease, as every release keeps it: 3.5, which notes no storage version.
    pub fn etcd_3_5() -> Self {
        let names = [
            "alarm",
            "auth",
            "authRoles",
            "authUsers",
            "cluster",
            "key",
            "lease",
            "members",
            "members_removed",
            "meta",
        ];
        let mut database = Self { buckets: names.map(|name| (name, Rows::new())).into() };
        database.buckets.insert("key", history());
        database.set("lease", &LEASE.to_be_bytes(), &[number(1, LEASE as u64), number(2, 3600)].concat());
        database.set("cluster", b"clusterVersion", b"3.5.0");
        database.set("members", format!("{MEMBER:x}").as_bytes(), member().as_bytes());
        database.set("meta", b"confState", format!(r#"{{"voters":[{MEMBER}],"auto_leave":false}}"#).as_bytes());
        database.set("meta", b"consistent_index", &APPLIED.to_be_bytes());
        database.set("meta", b"term", &TERM.to_be_bytes());
        for mark in ["scheduledCompactRev", "finishedCompactRev"] {
            database.set("meta", mark.as_bytes(), &position(COMPACTED, 0, false));
        }
        database
    }

    /// The same store as a later release keeps it, such as `3.6.0`.
    pub fn later(release: &str) -> Self {
        let mut database = Self::etcd_3_5();
        database.set("meta", b"storageVersion", release.as_bytes());
        database.set("cluster", b"clusterVersion", release.as_bytes());
        database.set("cluster", b"downgrade", br#"{"target-version":"","enabled":false}"#);
        database
    }

    /// Puts a row, in place of the one that may be there.
    pub fn set(&mut self, bucket: &'static str, key: &[u8], value: &[u8]) {
        self.buckets.entry(bucket).or_default().insert(key.to_vec(), value.to_vec());
    }

    /// Takes a row away.
    pub fn remove(&mut self, bucket: &'static str, key: &[u8]) {
        self.buckets.entry(bucket).or_default().remove(key);
    }

    /// The file `member/snap/db`.
    pub fn file(&self) -> Vec<u8> {
        bolt::file(&self.buckets)
    }

    /// What `etcdctl snapshot save` saves: the file with its SHA-256 behind it.
    pub fn snapshot(&self) -> Vec<u8> {
        let mut bytes = self.file();
        let hash = sums::sha256(&bytes);
        bytes.extend(hash);
        bytes
    }

    /// Writes the data directory of a stopped member that has applied part of its log to this database.
    ///
    /// # Errors
    /// The file system's.
    pub fn data_dir(&self, dir: &Path, log: &Log) -> io::Result<()> {
        fs::create_dir_all(dir.join("member/snap"))?;
        fs::create_dir_all(dir.join("member/wal"))?;
        fs::write(dir.join("member/snap/db"), self.file())?;
        fs::write(dir.join("member/wal/0000000000000000-0000000000000000.wal"), log.file())
    }
}

/// Bucket `key`: changes of a few keys, one of them too long for a page, and what a compaction has left of them.
fn history() -> Rows {
    let mut records: Vec<(Vec<u8>, String, bool, i64)> = Vec::new();
    let mut alive: BTreeMap<String, (i64, i64)> = BTreeMap::new();
    for n in 0..CHANGES {
        let key = format!("key-{:02}", n % 13);
        let revision = n + 2;
        if n % 11 == 7 {
            alive.remove(&key);
            records.push((position(revision, 0, true), key.clone(), true, revision));
            continue;
        }
        let (created, version) = alive.get(&key).map_or((revision, 1), |(created, version)| (*created, version + 1));
        alive.insert(key.clone(), (created, version));
        records.push((position(revision, 0, false), key, false, revision));
    }
    let mut rows = Rows::new();
    let mut alive: BTreeMap<String, (i64, i64)> = BTreeMap::new();
    for (name, key, deleted, revision) in &records {
        let superseded = records.iter().any(|(_, other, _, at)| other == key && at > revision && *at <= COMPACTED);
        let value = if *deleted {
            alive.remove(key);
            bytes(1, key.as_bytes())
        } else {
            let (created, version) =
                alive.get(key).map_or((*revision, 1), |(created, version)| (*created, version + 1));
            alive.insert(key.clone(), (created, version));
            let text = format!("value {revision} ").repeat(if revision % 17 == 0 { 900 } else { 10 });
            let lease = if revision % 5 == 0 { number(6, LEASE as u64) } else { Vec::new() };
            let numbers = [number(2, created as u64), number(3, *revision as u64), number(4, version as u64)].concat();
            [bytes(1, key.as_bytes()), numbers, bytes(5, text.as_bytes()), lease].concat()
        };
        if *revision > COMPACTED || !(superseded || *deleted) {
            rows.insert(name.clone(), value);
        }
    }
    rows
}

/// The member's row, which its founding entry in the log has as well.
fn member() -> String {
    format!(
        r#"{{"id":{MEMBER},"peerURLs":["http://localhost:2380"],"name":"default","clientURLs":["http://localhost:2379"]}}"#
    )
}

/// The name of a record in bucket `key`.
fn position(main: i64, sub: i64, tombstone: bool) -> Vec<u8> {
    let mut name = [&main.to_be_bytes()[..], b"_", &sub.to_be_bytes()].concat();
    name.extend(tombstone.then_some(b't'));
    name
}

/// A protobuf field that holds a number.
fn number(field: u64, value: u64) -> Vec<u8> {
    [varint(field << 3), varint(value)].concat()
}

/// A protobuf field that holds bytes or a message.
fn bytes(field: u64, value: &[u8]) -> Vec<u8> {
    [varint(field << 3 | 2), varint(value.len() as u64), value.to_vec()].concat()
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
    out
}
