//! The live keys of one revision with all metadata that etcd stores for them: what is restored, and how it is verified.
//!
//! ```text
//! full snapshot ─▶ History ─▶ LiveKeys ─▶ edits, one revision later ─▶ digest (restored)
//! change log    ─▶            digest (source)
//! ```
//! Only live keys are restored, as if the store was compacted at its revision. Clients can't use the history of another
//! store, and it could be many times larger than the quota.
//!
//! Keys are sorted in [`runs`], mostly in a temporary file. Milvus's keys are also kept in key order, in [`pairs`].

mod digest;
mod edit;
mod pairs;
mod runs;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;

use bytes::Bytes;
use eyrie_api::mvccpb::KeyValue;
use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_archive::open_tasks::OpenTasks;
use eyrie_archive::scratch::temporary_fault;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::Revision;
use eyrie_disk::snapshot::{HashKv, SnapshotFile};
use eyrie_milvus_formats::{RootFinder, Roots};
use eyrie_state::{LeaseId, Position, record};
use prost::Message;

pub use self::digest::{Digest, Digester};
pub(crate) use self::edit::{Edit, collisions};
pub(crate) use self::pairs::Pairs;
use self::runs::Runs;
pub(crate) use self::runs::{InHistory, Record};
use crate::limits::HASHED_BATCHES;

/// All records of a store up to one revision, from which its live keys are determined.
#[derive(Debug)]
pub(crate) struct History {
    pub(crate) revision: i64,
    runs: Runs,
    /// The last record without a key, which only raises the revision.
    bump: Option<Position>,
    /// `None` after a change.
    summary: Option<Summary>,
}

#[derive(Debug)]
pub(crate) struct LiveKeys {
    pub(crate) revision: i64,
    runs: Runs,
    summary: Summary,
    /// The keys that belong to a Milvus.
    milvus: Pairs,
}

/// What is known of all live keys.
#[derive(Debug)]
struct Summary {
    digest: Digest,
    records_len: u64,
    /// The leases attached to keys, with the number of keys.
    leases: BTreeMap<LeaseId, u64>,
    /// Where the keys of Milvus instances are.
    roots: Vec<Roots>,
}

/// Why the records of a snapshot file can't be sorted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadFault {
    /// The file is damaged.
    #[error(transparent)]
    Snapshot(#[from] eyrie_disk::Error),
    /// A temporary file failed.
    #[error("a temporary file failed: {0}")]
    Temporary(#[source] io::Error),
}

impl History {
    /// Reads a snapshot file, and checks its content. `scratch` is a folder for temporary files.
    pub(crate) fn of(file: &SnapshotFile, scratch: &Path) -> Result<Self, LoadFault> {
        let mut history = Self::new(scratch.to_path_buf());
        history.read(file)?;
        Ok(history)
    }

    fn read(&mut self, file: &SnapshotFile) -> Result<(), LoadFault> {
        file.check_buckets()?;
        self.revision = file.compact_revision()?.max(1);
        file.history_in_order::<LoadFault>(|at, tombstone, record| {
            self.revision = self.revision.max(at.main);
            if record.is_empty() {
                self.bump = Some(at);
                return Ok(());
            }
            self.runs.push(at, tombstone, record).map_err(LoadFault::Temporary)
        })
    }

    /// No records. `scratch` is a folder for temporary files.
    pub(crate) fn new(scratch: PathBuf) -> Self {
        Self { revision: 1, runs: Runs::new(scratch), bump: None, summary: None }
    }

    /// The number of live keys.
    pub(crate) fn count(&mut self) -> Result<u64> {
        let summary = self.summary()?;
        let keys = summary.digest.keys;
        self.summary = Some(summary);
        Ok(keys)
    }

    /// The `HashKV` of the snapshot file, after [`History::count`].
    pub(crate) fn hash_kv(&self, file: &SnapshotFile) -> Result<HashKv, eyrie_disk::Error> {
        let mut number = 0;
        file.hash_kv_of(|at, record| {
            if record.is_empty() {
                return self.bump == Some(at);
            }
            number += 1;
            self.runs.is_live(number - 1)
        })
    }

    /// Applies the changes of one revision.
    pub(crate) fn apply(&mut self, revised: &RevisionChanges) -> Result<()> {
        let main = revised.revision.0;
        for (event, sub) in revised.events.iter().zip(0..) {
            let (tombstone, kv) = match event {
                Event::Delete { key } => (true, KeyValue { key: key.clone(), ..KeyValue::default() }),
                Event::Put { key, value, create_revision, version, lease } => {
                    let create_revision = create_revision.0;
                    let lease = lease.0;
                    let key = key.clone();
                    let value = value.clone();
                    let mod_revision = main;
                    (false, KeyValue { key, value, create_revision, mod_revision, version: *version, lease })
                }
            };
            self.push(Position { main, sub }, tombstone, &kv)?;
        }
        (self.revision, self.summary) = (main, None);
        Ok(())
    }

    fn push(&mut self, at: Position, tombstone: bool, kv: &KeyValue) -> Result<()> {
        self.runs.push(at, tombstone, &kv.encode_to_vec()).map_err(|cause| self.fault(&cause))
    }

    /// Finds the live keys.
    pub(crate) fn live_keys(mut self) -> Result<LiveKeys> {
        let summary = self.summary()?;
        let mut milvus = Pairs::new(self.runs.scratch());
        if !summary.roots.is_empty() {
            let merged = self.runs.merge(|record| {
                if summary.roots.iter().any(|roots| roots.may_own(record.key())) {
                    milvus.push(&record.bytes);
                }
            });
            merged.map_err(|cause| self.fault(&cause))?;
        }
        milvus.finish()?;
        Ok(LiveKeys { revision: self.revision, runs: self.runs, summary, milvus })
    }

    fn summary(&mut self) -> Result<Summary> {
        if let Some(summary) = self.summary.take() {
            return Ok(summary);
        }
        let (at_once, waiting) = HASHED_BATCHES;
        let (sender, batches) = sync_channel::<Batch>(waiting);
        let (merged, summary) = std::thread::scope(|scope| {
            let summary = scope.spawn(|| Summary::of(batches));
            let mut batch = Batch::default();
            let merged = self.runs.merge(|record| {
                batch.spans.push(batch.bytes.len()..batch.bytes.len() + record.bytes.len());
                batch.bytes.extend_from_slice(&record.bytes);
                if batch.bytes.len() >= at_once {
                    // the other thread ends only after this one
                    let _ = sender.send(std::mem::take(&mut batch));
                }
            });
            let _ = sender.send(batch);
            drop(sender);
            (merged, summary.join())
        });
        merged.map_err(|cause| self.fault(&cause))?;
        summary.map_err(|_| Error::new(ErrorKind::Internal, "hashing the keys failed"))
    }

    fn fault(&self, cause: &io::Error) -> Error {
        temporary_fault(self.runs.scratch(), cause)
    }
}

/// Records for another thread. They are copied, because two threads are slow at counting references to the same block.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    spans: Vec<std::ops::Range<usize>>,
}

impl Summary {
    /// Of the live records, in key order.
    fn of(batches: impl IntoIterator<Item = Batch>) -> Self {
        let mut digester = Digester::default();
        let mut finder = RootFinder::default();
        let mut records_len = 0;
        let mut leases = BTreeMap::<LeaseId, u64>::new();
        for Batch { bytes, spans } in batches {
            records_len += bytes.len() as u64;
            for record in spans.into_iter().map(|span| &bytes[span]) {
                let view = record::view_valid(record);
                let numbers = [view.create_revision, view.mod_revision, view.version, view.lease.0];
                digester.take(&record[view.key.clone()], &record[view.value], numbers);
                finder.see(&record[view.key]);
                if view.lease.0 != 0 {
                    *leases.entry(view.lease).or_default() += 1;
                }
            }
        }
        Self { digest: digester.finish(), records_len, leases, roots: finder.roots() }
    }
}

impl LiveKeys {
    /// Applies edits of Milvus's keys like one transaction, all in the next revision. Without edits, the revision stays
    /// the same.
    pub(crate) fn edit(self, edits: Vec<Edit>) -> Result<Self> {
        if edits.is_empty() {
            return Ok(self);
        }
        let mut before = self.without_values(&edits)?;
        let Self { revision, runs, milvus, .. } = self;
        drop(milvus);
        let mut history = History { revision, runs, bump: None, summary: None };
        // remove all first, since a key may move to the former name of another
        let last = Position { main: revision, sub: u32::MAX };
        for edit in &edits {
            history.push(last, true, &KeyValue { key: edit.key.clone(), ..KeyValue::default() })?;
        }
        let main = revision + 1;
        let puts = edits.into_iter().filter_map(|Edit { key, to }| Some((key, to?)));
        for ((key, (new, value)), sub) in puts.zip(0..) {
            let old = before.remove(&key).unwrap_or_default();
            let old = if new == key { old } else { KeyValue { lease: old.lease, ..KeyValue::default() } };
            let create_revision = if old.version > 0 { old.create_revision } else { main };
            let version = old.version + 1;
            let lease = old.lease;
            let kv = KeyValue { key: new, value, create_revision, mod_revision: main, version, lease };
            history.push(Position { main, sub }, false, &kv)?;
        }
        history.revision = main;
        history.live_keys()
    }

    /// The keys for which `is_wanted` holds.
    pub(crate) fn select(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Result<BTreeMap<Bytes, KeyValue>> {
        let mut selected = BTreeMap::new();
        for record in self.runs.in_history() {
            let record = record.map_err(|cause| temporary_fault(self.runs.scratch(), &cause))?;
            if is_wanted(record.key()) {
                // a copy, so that the buffer with the other records is freed
                let kv = KeyValue::decode(&record.bytes[..]).expect("the record was decoded when it was added");
                selected.insert(kv.key.clone(), kv);
            }
        }
        Ok(selected)
    }

    /// Replaces the keys `old` by `new`, which a store had at `source_revision`, in one transaction after that revision.
    /// The keys keep their versions and the revisions of their creation, by which locks are ordered.
    pub(crate) fn replace(
        self,
        old: &BTreeMap<Bytes, KeyValue>,
        new: BTreeMap<Bytes, KeyValue>,
        source_revision: Revision,
    ) -> Result<Self> {
        if *old == new {
            return Ok(self);
        }
        let main = self.revision.max(source_revision.0) + 1;
        let mut history = History { revision: main, runs: self.runs, bump: None, summary: None };
        let removed = old.keys().filter(|key| !new.contains_key(*key));
        let removed = removed.map(|key| (true, KeyValue { key: key.clone(), ..KeyValue::default() }));
        let written = new.values().filter(|kv| old.get(&kv.key) != Some(kv));
        let written = written.map(|kv| (false, KeyValue { mod_revision: main, ..kv.clone() }));
        for ((tombstone, kv), sub) in removed.chain(written).zip(0..) {
            history.push(Position { main, sub }, tombstone, &kv)?;
        }
        history.live_keys()
    }

    /// Revision of creation, version and lease of the keys that these edits write again.
    fn without_values(&self, edits: &[Edit]) -> Result<HashMap<Bytes, KeyValue>> {
        let written: HashSet<&Bytes> = edits.iter().filter(|edit| edit.to.is_some()).map(|edit| &edit.key).collect();
        let mut found = HashMap::new();
        for record in self.milvus.records() {
            let view = record::view_valid(&record);
            if let Some(key) = written.get(&record.slice(view.key.clone())) {
                let create_revision = view.create_revision;
                let version = view.version;
                let lease = view.lease.0;
                found.insert((*key).clone(), KeyValue { create_revision, version, lease, ..KeyValue::default() });
            }
        }
        self.check_pairs().map(|()| found)
    }

    /// Keys and values of all Milvus instances, in key order. What is derived from them counts only after
    /// [`LiveKeys::check_pairs`].
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (Bytes, Bytes)> + Clone {
        self.milvus.iter()
    }

    /// The unfinished tasks of all Milvus instances.
    pub(crate) fn find_open_tasks(&self) -> OpenTasks {
        let mut tasks = OpenTasks::default();
        for record in self.milvus.records() {
            let view = record::view_valid(&record);
            tasks.put(&record[view.key], &record[view.value], Revision(view.create_revision));
        }
        tasks
    }

    /// Fails if an iteration over [`LiveKeys::pairs`] has ended early.
    pub(crate) fn check_pairs(&self) -> Result<()> {
        self.milvus.check()
    }

    /// Which of these keys exist.
    fn existing<'n>(&self, names: &HashSet<&'n [u8]>) -> Result<HashSet<&'n [u8]>> {
        let mut existing = HashSet::new();
        for record in self.runs.in_history() {
            let record = record.map_err(|cause| temporary_fault(self.runs.scratch(), &cause))?;
            existing.extend(names.get(record.key()));
        }
        Ok(existing)
    }

    /// All records, in the order in which they were written.
    pub(crate) fn in_history(&self) -> InHistory<'_> {
        self.runs.in_history()
    }

    /// The folder of temporary files.
    pub(crate) fn scratch(&self) -> &Path {
        self.runs.scratch()
    }

    /// Total size of the records.
    pub(crate) fn records_len(&self) -> u64 {
        self.summary.records_len
    }

    /// The leases attached to keys, with the number of keys.
    pub(crate) fn leases(&self) -> &BTreeMap<LeaseId, u64> {
        &self.summary.leases
    }

    pub(crate) fn digest(&self) -> &Digest {
        &self.summary.digest
    }
}

#[cfg(test)]
mod tests;
