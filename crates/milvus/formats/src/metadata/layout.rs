//! Detects the Milvus deployments in an etcd: their key prefixes and release generation.
//!
//! Detection uses keys that every deployment has, not configuration, because several deployments may share one etcd,
//! each with its own `etcd.rootPath`. Keys that do not match Milvus 2.2 to 3.0 are reported: a backup that misses a
//! class of keys or objects would otherwise fail only at restore.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::ids::CollectionId;
use crate::metadata::catalog::DEFAULT_DATABASE;
use crate::metadata::key::{Key, LogKind, UnknownKey};
use crate::metadata::roots::{Roots, SHARED_WOODPECKER, below_root};
use crate::release::Release;

/// Folders of the metadata prefix that every deployment has from its first start.
const MARKS: [&str; 3] = ["root-coord", "datacoord-meta", "session"];

/// One Milvus deployment in an etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Layout {
    /// The prefixes of its keys.
    pub roots: Roots,
    /// The release generation, derived from keys and processes.
    pub generation: Generation,
    /// Versions of the running processes, and of the last started release (recorded since 2.6.8).
    pub versions: BTreeSet<String>,
    /// The last started release, if recorded.
    pub last_started: Option<String>,
    /// Number of keys of each class.
    pub classes: BTreeMap<&'static str, u64>,
    /// The first key below its prefixes that matches no class.
    pub unknown: Option<UnknownKey>,
    /// Total number of such keys.
    pub unknown_count: u64,
}

/// Groups of Milvus releases that store the same classes of keys in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Generation {
    /// 2.2 and 2.3: segments, logs and indexes.
    V2_3,
    /// 2.4: L0 segments, import jobs and compaction tasks.
    V2_4,
    /// 2.5: statistics tasks, BM25, text and JSON indexes.
    V2_5,
    /// 2.6: the streaming service and Woodpecker.
    V2_6,
    /// 3.0: snapshots, external collections and segments with manifests.
    V3_0,
}

/// Why a deployment's layout is not supported.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum UnsupportedLayout {
    /// There are sessions but no metadata, so the metadata is stored elsewhere, or is about to be written.
    #[error(
        "Milvus at `{root}` runs, but has no metadata in this store. Either it is starting for the first time, or it keeps its metadata in TiKV (metastore.type: tikv), which must be backed up with its own tools"
    )]
    MetadataElsewhere {
        /// `etcd.rootPath`.
        root: String,
    },
    /// There are keys of an unknown class.
    #[error(
        "Milvus at `{root}` has {count} keys of unknown classes; the first is `{first}`. Which objects they reference is not known"
    )]
    UnknownKeys {
        /// `etcd.rootPath`.
        root: String,
        /// Number of such keys.
        count: u64,
        /// The first such key.
        first: String,
    },
}

impl Layout {
    /// Total number of keys.
    pub fn key_count(&self) -> u64 {
        self.classes.values().sum::<u64>() + self.unknown_count
    }

    /// Finds all deployments among `pairs`, ordered by root.
    pub fn detect(pairs: impl Iterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)> + Clone) -> Vec<Layout> {
        let mut finder = RootFinder::default();
        pairs.clone().for_each(|(key, _)| finder.see(key.as_ref()));
        let mut layouts: Vec<Layout> = finder.roots().into_iter().map(Layout::empty).collect();
        for (key, value) in pairs {
            let key = key.as_ref();
            let value = value.as_ref();
            // The longest matching root owns the key: one deployment's root may be below another's.
            let owner = layouts
                .iter_mut()
                .filter(|layout| std::str::from_utf8(key).is_ok_and(|key| layout.roots.split(key).is_some()))
                .max_by_key(|layout| layout.roots.root.len());
            if let Some(layout) = owner {
                layout.count(key, value);
            }
        }
        layouts
    }

    /// Checks that all keys of this deployment are understood.
    ///
    /// # Errors
    /// [`UnsupportedLayout`] names what is not supported.
    pub fn check(&self) -> Result<(), UnsupportedLayout> {
        let root = self.roots.root.clone();
        let has = |example: &Key| self.classes.contains_key(example.class());
        let stored = [
            Key::Database(DEFAULT_DATABASE),
            Key::Collection(None, CollectionId(0)),
            Key::User(String::new()),
            Key::Role(String::new()),
        ];
        if has(&Key::Session(String::new())) && !stored.iter().any(has) {
            return Err(UnsupportedLayout::MetadataElsewhere { root });
        }
        if let Some(first) = &self.unknown {
            return Err(UnsupportedLayout::UnknownKeys { root, count: self.unknown_count, first: first.key.clone() });
        }
        Ok(())
    }

    /// A release that this crate does not know; its keys may still be understood.
    pub fn unknown_release(&self) -> Option<&str> {
        self.versions.iter().map(String::as_str).find(|version| !is_known(version))
    }

    /// The release that used these keys: the last started one if recorded, else the newest running one, else the one
    /// derived from the keys.
    pub fn release(&self) -> Release {
        let started = self.last_started.as_ref().and_then(|version| version.parse().ok());
        let running = || self.versions.iter().filter_map(|version| version.parse().ok()).max();
        started.or_else(running).unwrap_or(self.generation.release())
    }

    fn empty(roots: Roots) -> Layout {
        Layout {
            roots,
            generation: Generation::V2_3,
            versions: BTreeSet::new(),
            last_started: None,
            classes: BTreeMap::new(),
            unknown: None,
            unknown_count: 0,
        }
    }

    fn count(&mut self, key: &[u8], value: &[u8]) {
        match Key::parse(&self.roots, key) {
            Ok(key) => {
                *self.classes.entry(key.class()).or_default() += 1;
                self.generation = self.generation.max(generation_of_key(&key));
                if let Some(version) = version_in(&key, value) {
                    self.generation = self.generation.max(least_generation_of(&version).unwrap_or(self.generation));
                    if key == Key::Release {
                        self.last_started = Some(version.clone());
                    }
                    self.versions.insert(version);
                }
            }
            Err(unknown) => {
                self.unknown_count += 1;
                self.unknown.get_or_insert(unknown);
            }
        }
    }
}

impl Generation {
    /// The newest release of this generation.
    pub(crate) fn release(self) -> Release {
        match self {
            Generation::V2_3 => Release::V2_3,
            Generation::V2_4 => Release::V2_4,
            Generation::V2_5 => Release::V2_5,
            Generation::V2_6 => Release::V2_6,
            Generation::V3_0 => Release::V3_0,
        }
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.release().fmt(f)
    }
}

/// Finds the roots of all deployments in a stream of keys in any order.
#[derive(Clone, Debug, Default)]
pub struct RootFinder {
    /// Metadata prefixes, such as `by-dev/meta`.
    metas: BTreeSet<String>,
    /// Prefixes of the `kv` part, such as `by-dev/kv`.
    kvs: BTreeSet<String>,
    /// Woodpecker prefixes.
    woodpeckers: BTreeSet<String>,
}

impl RootFinder {
    /// Processes one key.
    pub fn see(&mut self, key: &[u8]) {
        let Ok(key) = std::str::from_utf8(key) else { return };
        for mark in MARKS.into_iter().filter(|mark| key.contains(mark)) {
            if let Some((prefix, rest)) = at_folder(key, mark)
                && !self.metas.contains(prefix)
                && prefix.rsplit('/').next() != Some("snapshots")
                && looks_like_milvus(mark, rest)
            {
                self.metas.insert(prefix.to_owned());
            }
        }
        if let Some(kv) = key.strip_suffix("/gid/timestamp") {
            self.kvs.insert(kv.to_owned());
        }

        // only the counter of quorums has a name that shows Woodpecker below any prefix
        let woodpecker = ["/instance", "/version", "/logidgen"].iter().find_map(|end| key.strip_suffix(end));
        if let Some(prefix) = woodpecker.filter(|prefix| is_usual_prefix(prefix)).or(key.strip_suffix("/quorumidgen")) {
            self.woodpeckers.insert(prefix.to_owned());
        }
    }

    /// The number of deployments found so far.
    pub fn count(&self) -> usize {
        self.metas.len()
    }

    /// Whether a key can matter to [`Layout::detect`] for any of the keys seen so far.
    pub fn matters(&self, key: &[u8]) -> bool {
        let roots = self.metas.iter().map(|prefix| root_and_meta(prefix).0);
        roots.chain(self.woodpeckers.iter().map(String::as_str)).any(|prefix| key.starts_with(prefix.as_bytes()))
    }

    /// The roots found so far, in order.
    pub fn roots(&self) -> Vec<Roots> {
        let roots = self.metas.iter().map(|prefix| {
            let (root, meta) = root_and_meta(prefix);
            let mut roots = Roots { meta: meta.to_owned(), ..Roots::new(root) };
            let kv = self.kvs.iter().filter_map(|kv| below_root(kv, root)).find(|kv| !kv.contains('/'));
            if let Some(kv) = kv {
                roots.kv = kv.to_owned();
            }
            roots
        });
        let mut roots: Vec<Roots> = roots.collect();
        roots.sort();
        self.give_woodpecker(&mut roots);
        roots
    }

    /// The prefix of Woodpecker's keys that the deployment at `roots` uses. Its other keys need not have been seen.
    pub fn find_woodpecker(&self, roots: &Roots) -> Option<String> {
        let mut all = self.roots();
        all.retain(|other| other.root != roots.root);
        all.push(Roots { woodpecker: None, ..roots.clone() });
        self.give_woodpecker(&mut all);
        all.pop()?.woodpecker
    }

    /// Assigns Woodpecker prefixes as Milvus chooses them at its start: the top-level one to all deployments if it has
    /// keys, and otherwise each to the one whose root contains it.
    fn give_woodpecker(&self, roots: &mut [Roots]) {
        if self.woodpeckers.contains(SHARED_WOODPECKER) {
            roots.iter_mut().for_each(|one| one.woodpecker = Some(SHARED_WOODPECKER.to_owned()));
            return;
        }

        // of two below one root, the default is the one that a user has left
        let (usual, chosen): (Vec<&String>, Vec<&String>) =
            self.woodpeckers.iter().partition(|prefix| is_usual_prefix(prefix));
        for prefix in usual.into_iter().chain(chosen) {
            let contains = |one: &&mut Roots| one.root == *prefix || below_root(prefix, &one.root).is_some();
            if let Some(owner) = roots.iter_mut().filter(contains).max_by_key(|one| one.root.len()) {
                owner.woodpecker = Some(prefix.clone());
            }
        }
    }
}

fn is_usual_prefix(woodpecker: &str) -> bool {
    matches!(woodpecker.rsplit('/').next(), Some("woodpecker" | "wp"))
}

/// Splits a metadata prefix before its last folder.
fn root_and_meta(prefix: &str) -> (&str, &str) {
    match prefix.rsplit_once('/') {
        None => ("", prefix),
        Some(("", meta)) => ("/", meta),
        Some(split) => split,
    }
}

/// Splits a key before a folder: the prefix, and the folder with the rest.
fn at_folder<'k>(key: &'k str, folder: &str) -> Option<(&'k str, &'k str)> {
    let bytes = key.as_bytes();
    let folder = folder.as_bytes();
    let is_here = |at: usize| {
        bytes[at] == b'/' && bytes[at + 1..].strip_prefix(folder).is_some_and(|rest| rest.first() == Some(&b'/'))
    };
    let at = (0..bytes.len()).find(|at| is_here(*at))?;
    Some((&key[..at], &key[at + 1..]))
}

/// Whether a key below one of the marker folders is written only by Milvus. A folder name such as `session` is not
/// enough, since other programs may use it.
fn looks_like_milvus(mark: &str, below_meta: &str) -> bool {
    let roots = Roots { root: String::new(), meta: "m".into(), kv: "kv".into(), woodpecker: None };
    match Key::parse(&roots, format!("m/{below_meta}").as_bytes()) {
        Ok(Key::Session(role)) => {
            let role = role.split('-').next().unwrap_or_default();
            matches!(role, "rootcoord" | "datacoord" | "querycoord" | "indexcoord" | "mixcoord" | "proxy" | "datanode")
        }
        Ok(Key::SessionCounter) => false,
        Ok(_) => mark != "session",
        Err(_) => false,
    }
}

/// The first generation that writes this class of key.
pub(crate) fn generation_of_key(key: &Key) -> Generation {
    match key {
        Key::Snapshot(..)
        | Key::SnapshotWork(..)
        | Key::ExportTask(..)
        | Key::ImportWork(..)
        | Key::OtherFileResource(_) => Generation::V3_0,
        Key::Pchannel(_)
        | Key::BroadcastTask(_)
        | Key::StreamingCoord(_)
        | Key::Replication(_)
        | Key::Wal(..)
        | Key::Woodpecker(_)
        | Key::FileResource(_)
        | Key::StructField(..) => Generation::V2_6,
        Key::Logs(LogKind::Bm25, ..) | Key::StatsTask(_) | Key::PrivilegeGroup(_) | Key::Function(..) => {
            Generation::V2_5
        }
        Key::ImportJob(_)
        | Key::ImportTask(_)
        | Key::PreImportTask(_)
        | Key::CompactionTask(..)
        | Key::AnalyzeTask(_)
        | Key::PartitionStats(..)
        | Key::CurrentPartitionStats(..) => Generation::V2_4,
        _ => Generation::V2_3,
    }
}

/// The generation of a release, or `None` if the release is unknown.
fn generation_of(version: &str) -> Option<Generation> {
    match version.parse().ok()? {
        Release::V2_2 | Release::V2_3 => Some(Generation::V2_3),
        Release::V2_4 => Some(Generation::V2_4),
        Release::V2_5 => Some(Generation::V2_5),
        Release::V2_6 => Some(Generation::V2_6),
        Release::V3_0 => Some(Generation::V3_0),
        _ => None,
    }
}

/// The newest generation that is not later than a release. An unknown later release still has what its predecessors had.
fn least_generation_of(version: &str) -> Option<Generation> {
    let release: Release = version.parse().ok()?;
    let later_ones = [Generation::V3_0, Generation::V2_6];
    generation_of(version).or_else(|| later_ones.into_iter().find(|generation| generation.release() < release))
}

/// Whether the keys of a release are supported.
pub(crate) fn is_known(version: &str) -> bool {
    generation_of(version).is_some()
}

/// The Milvus version recorded in a key's value.
pub fn version_in(key: &Key, value: &[u8]) -> Option<String> {
    let version = match key {
        Key::Session(_) => session_version(value),
        Key::Release => std::str::from_utf8(value).ok().map(|text| text.trim().to_owned()),
        _ => None,
    };
    version.filter(|version| !version.is_empty())
}

fn session_version(value: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Session {
        #[serde(rename = "Version", default)]
        version: String,
    }
    serde_json::from_slice(value).ok().map(|session: Session| session.version)
}
