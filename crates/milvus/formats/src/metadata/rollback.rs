//! Takes back the steps of an unfinished [`Broadcast`]: its collection gets the keys that it had before the first step.
//!
//! Milvus locks a collection for each task, so no other change of that collection lies in between. Flushes do, and the
//! row log repeats their writes from the earlier checkpoints. All other collections stay as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::broadcast::{Broadcast, BroadcastKind, collection_of_channel};
use super::key::SnapshotWork;
use super::wire::read_id;
use crate::ids::CollectionId;
use crate::wal::LogPositions;
use crate::{Catalog, Key, LogKind, Roots};

/// A truncate or a drop that takes longer is stuck.
const TASK_DURATION_MAX: Duration = Duration::from_mins(5);

/// Field numbers of the collection in the values of compactions, imports and copies, and in those of other tasks.
const COLLECTION_OF_JOB: u32 = 3;
const COLLECTION_OF_TASK: u32 = 1;

/// Keys with their values.
pub type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

/// The keys that the steps of one task change.
#[derive(Clone, Debug)]
pub struct Rollback {
    roots: Roots,
    scope: Scope,
    kind: BroadcastKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// All keys of a collection.
    Collection(CollectionId),
    /// The collection's schema, its load and its grants.
    Definition(CollectionId),
    /// Users, roles and grants.
    Access,
}

impl Rollback {
    /// `None` if the change is a single step, or if it is not known what it concerns.
    #[must_use]
    pub fn of(roots: &Roots, change: Broadcast) -> Option<Self> {
        use BroadcastKind as Kind;

        let scope = match change.kind {
            Kind::CreateCollection
            | Kind::DropCollection
            | Kind::DropPartition(_)
            | Kind::Truncate
            | Kind::Unknown(_) => Scope::Collection(change.collection?),
            Kind::AlterCollection | Kind::Load | Kind::Release => Scope::Definition(change.collection?),
            Kind::Access => Scope::Access,
            Kind::CreatePartition | Kind::Index | Kind::Naming | Kind::Job | Kind::Upkeep => return None,
            // Each segment is consistent with or without a backfill, and an import has keys of its own.
            Kind::Backfill | Kind::CommitImport(_) | Kind::RollbackImport(_) => return None,
        };
        Some(Self { roots: roots.clone(), scope, kind: change.kind })
    }

    /// Whether [`Rollback::list_edits`] needs this key.
    #[must_use]
    pub fn reads(&self, raw: &[u8], value: &[u8]) -> bool {
        Key::parse(&self.roots, raw).is_ok_and(|key| {
            matches!(key, Key::Clock(_) | Key::Database(_) | Key::Grantee(..) | Key::GranteeId(..))
                || self.has(&key, value)
        })
    }

    /// Whether Milvus has gone on to flush rows beside a task that is stuck or unknown. Those must not be taken back.
    #[must_use]
    pub fn is_overtaken(&self, before: &Pairs, now: &Pairs) -> bool {
        let clock_key = LogPositions::clock_key(&self.roots);
        let read_clock = |pairs: &Pairs| LogPositions::read_clock_ms(pairs.get(clock_key.as_bytes())?);
        let open_for = read_clock(now)
            .zip(read_clock(before))
            .map(|(now, before)| Duration::from_millis(now.saturating_sub(before)));
        let may_last = match self.kind {
            BroadcastKind::Unknown(_) => true,
            BroadcastKind::DropCollection => false,
            _ => open_for > Some(TASK_DURATION_MAX),
        };

        let mut changed = now.iter().filter(|(raw, value)| before.get(*raw) != Some(value));
        may_last && changed.any(|(raw, _)| matches!(Key::parse(&self.roots, raw), Ok(Key::Logs(LogKind::Insert, ..))))
    }

    /// The values that lead from the keys `now` back to those `before` the task; `None` deletes a key.
    #[must_use]
    pub fn list_edits(&self, before: &Pairs, now: &Pairs) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
        let grantees = self.find_grantees([before, now]);
        let is_own = |(raw, value): &(&Vec<u8>, &Vec<u8>)| match Key::parse(&self.roots, raw) {
            Ok(Key::Grantee(..)) if grantees.contains(&value[..]) => true,
            Ok(Key::GranteeId(id, _)) if grantees.contains(id.as_bytes()) => true,
            key => key.is_ok_and(|key| self.has(&key, value)),
        };

        let changed = before.iter().chain(now).filter(|(raw, _)| before.get(*raw) != now.get(*raw));
        changed.filter(is_own).map(|(raw, _)| (raw.clone(), before.get(raw).cloned())).collect()
    }

    /// The IDs of the grants on the collection, under the name that it has in either state.
    fn find_grantees<'p>(&self, states: [&'p Pairs; 2]) -> BTreeSet<&'p [u8]> {
        let (Scope::Collection(id) | Scope::Definition(id)) = self.scope else { return BTreeSet::new() };
        let names = states.map(|pairs| Catalog::read(&self.roots, pairs).name_of(id));
        let is_on_collection = |raw: &[u8]| matches!(Key::parse(&self.roots, raw), Ok(Key::Grantee(.., object)) if names.contains(&object));
        states.into_iter().flatten().filter(|(raw, _)| is_on_collection(raw)).map(|(_, id)| &id[..]).collect()
    }

    fn has(&self, key: &Key, value: &[u8]) -> bool {
        match self.scope {
            Scope::Collection(id) => defined_by(key).or_else(|| stored_by(key, value)) == Some(id),
            // Since 3.0, an index is created and dropped together with its field.
            Scope::Definition(id) if matches!(key, Key::FieldIndex(of, _) if *of == id) => {
                self.kind == BroadcastKind::AlterCollection
            }
            Scope::Definition(id) => defined_by(key) == Some(id),
            Scope::Access => matches!(
                key,
                Key::User(_)
                    | Key::Role(_)
                    | Key::UserRole(..)
                    | Key::Grantee(..)
                    | Key::GranteeId(..)
                    | Key::PrivilegeGroup(_)
            ),
        }
    }
}

/// The collection whose schema or load a key has.
fn defined_by(key: &Key) -> Option<CollectionId> {
    match key {
        Key::History(key, _) => defined_by(key),
        Key::Collection(_, id)
        | Key::Partition(id, _)
        | Key::Field(id, _)
        | Key::StructField(id, _)
        | Key::Function(id, _)
        | Key::CollectionLoad(id)
        | Key::PartitionLoad(id, _)
        | Key::Replica(id, _) => Some(*id),
        _ => None,
    }
}

/// The collection whose rows or indexes a key describes.
fn stored_by(key: &Key, value: &[u8]) -> Option<CollectionId> {
    let of_value = |field| Some(CollectionId(read_id(value, field)));
    match key {
        Key::Segment(path) | Key::Logs(_, path, _) | Key::SegmentIndex(path, _) => Some(path.collection),
        Key::FieldIndex(id, _)
        | Key::PartitionStats(id, ..)
        | Key::CurrentPartitionStats(id, ..)
        | Key::Snapshot(id, _) => Some(*id),
        Key::ChannelCheckpoint(channel) | Key::ChannelRemoval(channel) => collection_of_channel(channel),
        Key::CompactionTask(..)
        | Key::ImportJob(_)
        | Key::ImportTask(_)
        | Key::PreImportTask(_)
        | Key::ImportWork(..) => of_value(COLLECTION_OF_JOB),
        Key::SnapshotWork(SnapshotWork::CopyJob | SnapshotWork::CopyTask, _) => of_value(COLLECTION_OF_JOB),
        Key::AnalyzeTask(_) | Key::StatsTask(_) => of_value(COLLECTION_OF_TASK),
        _ => None,
    }
}
