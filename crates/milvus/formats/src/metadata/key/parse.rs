//! Parsing of keys, relative to the prefix of their part.

use super::{AliasPlace, ImportWork, Key, LogKind, SnapshotWork, WalKey};
use crate::ids::{
    BuildId, CollectionId, DatabaseId, FieldId, HybridTs, IndexId, PartitionId, SegmentPath, TaskId,
    canonical_number as n,
};

/// Parses a key of the metadata part. `None` if it matches no known class.
pub(super) fn meta(key: &str) -> Option<Key> {
    if key == "idTimestamp" {
        return Some(Key::DataCoordIds);
    }

    let (first, rest) = key.split_once('/')?;
    let parts: Vec<&str> = rest.split('/').collect();
    if parts.iter().any(|part| part.is_empty()) && first != "streamingcoord-meta" {
        return None;
    }
    match (first, parts.as_slice()) {
        ("root-coord", parts) => root_coord(parts),
        ("snapshots", _) => history(rest),
        ("datacoord-meta", parts) => data_coord(parts),
        ("streamingcoord-meta", parts) => streaming_coord(parts),
        ("streamingnode-meta", ["wal", channel, of @ ..]) => Some(Key::Wal(text(channel), wal(of)?)),
        ("field-index", [c, index]) => Some(Key::FieldIndex(CollectionId(n(c)?), IndexId(n(index)?))),
        ("segment-index", [c, p, s, build]) => Some(Key::SegmentIndex(segment(c, p, s)?, BuildId(n(build)?))),
        ("channelwatch", [node, channel]) => Some(Key::ChannelWatch(n(node)?, text(channel))),
        ("importtask", [id]) => Some(Key::OldImportTask(TaskId(n(id)?))),
        ("querycoord-collection-loadinfo", [c]) => Some(Key::CollectionLoad(CollectionId(n(c)?))),
        ("querycoord-partition-loadinfo", [c, p]) => Some(Key::PartitionLoad(CollectionId(n(c)?), PartitionId(n(p)?))),
        ("querycoord-replica", [c, replica]) => Some(Key::Replica(CollectionId(n(c)?), n(replica)?)),
        ("queryCoord-ResourceGroup", [name]) => Some(Key::ResourceGroup(text(name))),
        ("queryCoord-Collection-Target", [c]) => Some(Key::LoadTarget(CollectionId(n(c)?))),
        ("queryCoord-collectionMeta", [c]) => Some(Key::OldCollectionLoad(CollectionId(n(c)?))),
        ("queryCoord-ReplicaMeta", [replica]) => Some(Key::OldReplica(n(replica)?)),
        ("session", ["id"]) => Some(Key::SessionCounter),
        ("session", ["version"]) => Some(Key::Release),
        ("session", [_, ..]) => Some(Key::Session(rest.to_owned())),
        _ => None,
    }
}

/// Parses a key of the `kv` part.
pub(super) fn kv(rest: &str) -> Key {
    match rest.rsplit_once('/') {
        Some((_, "timestamp" | "idTimestamp")) => Key::Clock(rest.to_owned()),
        _ => Key::OtherKv(rest.to_owned()),
    }
}

fn root_coord(parts: &[&str]) -> Option<Key> {
    let collection = |c: &str| n(c).map(CollectionId);
    Some(match parts {
        ["database", "db-info", d] => Key::Database(DatabaseId(n(d)?)),
        ["database", "collection-info", d, c] => Key::Collection(Some(DatabaseId(n(d)?)), collection(c)?),
        ["collection", c] => Key::Collection(None, collection(c)?),
        ["partitions", c, p] => Key::Partition(collection(c)?, PartitionId(n(p)?)),
        ["fields", c, field] => Key::Field(collection(c)?, FieldId(n(field)?)),
        ["struct-array-fields", c, field] => Key::StructField(collection(c)?, FieldId(n(field)?)),
        ["functions", c, function] => Key::Function(collection(c)?, n(function)?),
        ["database", "aliases", d, name] => Key::Alias(AliasPlace::Database(DatabaseId(n(d)?)), text(name)),
        ["aliases", name] => Key::Alias(AliasPlace::Aliases, text(name)),
        ["collection-alias", name] => Key::Alias(AliasPlace::CollectionAlias, text(name)),
        ["credential", "users", user] => Key::User(text(user)),
        ["credential", "roles", role] => Key::Role(text(role)),
        ["credential", "user-role-mapping", user, role] => Key::UserRole(text(user), text(role)),
        ["credential", "grantee-privileges", role, object, name] => Key::Grantee(text(role), text(object), text(name)),
        ["credential", "grantee-id", id, privilege] => Key::GranteeId(text(id), text(privilege)),
        ["privilege-group", name] => Key::PrivilegeGroup(text(name)),
        [first, ..] if first.starts_with("file_resource") => Key::FileResource(parts.join("/")),
        _ => return None,
    })
}

fn data_coord(parts: &[&str]) -> Option<Key> {
    let task = |id: &str| n(id).map(TaskId);
    if let [kind, c, p, s, field] = parts
        && let Some(kind) = LogKind::ALL.into_iter().find(|k| k.in_keys() == *kind)
    {
        return Some(Key::Logs(kind, segment(c, p, s)?, FieldId(n(field)?)));
    }
    if let [work, id] = parts
        && let Some(work) = SnapshotWork::ALL.into_iter().find(|one| one.in_keys() == *work)
    {
        return Some(Key::SnapshotWork(work, task(id)?));
    }
    if let [work, id] = parts
        && let Some(work) = ImportWork::ALL.into_iter().find(|one| one.in_keys() == *work)
    {
        return Some(Key::ImportWork(work, task(id)?));
    }
    Some(match parts {
        ["s", c, p, s] => Key::Segment(segment(c, p, s)?),
        ["channel-cp", channel] => Key::ChannelCheckpoint(text(channel)),
        ["channel-removal", channel] => Key::ChannelRemoval(text(channel)),
        ["import-job", id] => Key::ImportJob(task(id)?),
        ["import-task", id] => Key::ImportTask(task(id)?),
        ["preimport-task", id] => Key::PreImportTask(task(id)?),
        ["compaction-task", kind, trigger, plan] => Key::CompactionTask(text(kind), task(trigger)?, task(plan)?),
        ["export-snapshot-task", job, id] => Key::ExportTask(task(job)?, task(id)?),
        ["snapshot", c, id] => Key::Snapshot(CollectionId(n(c)?), n(id)?),
        [first, ..] if first.starts_with("file_resource") => Key::OtherFileResource(parts.join("/")),
        ["analyze-task", id] => Key::AnalyzeTask(task(id)?),
        ["stats-task", id] => Key::StatsTask(task(id)?),
        ["partition-stats", c, p, channel, version] => {
            Key::PartitionStats(CollectionId(n(c)?), PartitionId(n(p)?), text(channel), n(version)?)
        }
        ["current-partition-stats-version", c, p, channel] => {
            Key::CurrentPartitionStats(CollectionId(n(c)?), PartitionId(n(p)?), text(channel))
        }
        ["global-segment-expire"] => Key::SegmentExpire,
        _ => return None,
    })
}

fn streaming_coord(parts: &[&str]) -> Option<Key> {
    match parts {
        ["pchannel", name] if !name.is_empty() => Some(Key::Pchannel(text(name))),
        ["broadcast-task", id] if !id.is_empty() => Some(Key::BroadcastTask(text(id))),
        ["version" | "cchannel", ..] => Some(Key::StreamingCoord(parts.join("/"))),
        ["replicate-configuration" | "replicating-pchannel", ..] => Some(Key::Replication(parts.join("/"))),
        _ => None,
    }
}

fn wal(parts: &[&str]) -> Option<WalKey> {
    let other = || WalKey::Other(parts.join("/"));
    match parts {
        ["consume-checkpoint"] => Some(WalKey::Checkpoint),
        ["vchannel", channel] => Some(WalKey::Vchannel(text(channel))),
        ["vchannel", _, "schema", _] => Some(other()),
        ["segment-assign", segment] => n(segment).is_some().then(other),
        _ => parts.first()?.starts_with("salvage-checkpoint").then(other),
    }
}

fn history(rest: &str) -> Option<Key> {
    let (key, at) = rest.rsplit_once("_ts")?;
    let at = n(at).and_then(|at| u64::try_from(at).ok())?;
    let parts: Vec<&str> = key.strip_prefix("root-coord/")?.split('/').collect();
    Some(Key::History(Box::new(root_coord(&parts)?), HybridTs(at)))
}

fn segment(c: &str, p: &str, s: &str) -> Option<SegmentPath> {
    Some(SegmentPath::new(n(c)?, n(p)?, n(s)?))
}

fn text(part: &str) -> String {
    part.to_owned()
}
