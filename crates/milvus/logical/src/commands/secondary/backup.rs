//! Checks that a backup has everything that a secondary needs, before anything is sent.

use std::collections::BTreeMap;

use eyrie_milvus_formats::logical::meta::{BackupInfo, CollectionBackup, FORMAT_SNAPSHOT, SegmentBackup};

use super::message::{LogMessage, Wal, recorded};
use crate::commands::create::physical;
use crate::repository::store::Backup;
use crate::{Error, ErrorKind, Result};

/// Advice on how to take a suitable backup.
const HOW: &str = "take a new backup of all collections with `create --for secondary`, from Milvus 2.6.11 or newer";

/// Position of the source's WAL at the FlushAll.
pub(super) struct Flushed {
    pub(super) wal: Wal,
    /// The FlushAll messages, one per physical channel.
    pub(super) messages: Vec<LogMessage>,
    /// Flush time by physical channel: later changes arrive by replication.
    times: BTreeMap<String, u64>,
}

impl Flushed {
    /// Time limits for rows by virtual channel. An empty name applies to segments without a recorded channel if there
    /// is only one.
    pub(super) fn ends(&self, collection: &CollectionBackup) -> BTreeMap<String, u64> {
        let channels = &collection.virtual_channel_names;
        let time = |channel: &String| self.times.get(physical(channel)).copied();
        let named = channels.iter().filter_map(|channel| Some((channel.clone(), time(channel)?)));
        let only = if channels.len() == 1 { time(&channels[0]).map(|time| (String::new(), time)) } else { None };
        named.chain(only).collect()
    }

    /// The time limit for a segment's rows.
    ///
    /// # Errors
    /// The backup does not record the segment's channel, or that channel was not flushed.
    pub(super) fn time(&self, collection: &CollectionBackup, segment: &SegmentBackup) -> Result<u64> {
        let channel = match &collection.virtual_channel_names[..] {
            [only] if segment.v_channel.is_empty() => only,
            _ => &segment.v_channel,
        };
        self.times.get(physical(channel)).copied().ok_or_else(|| {
            let id = segment.segment_id;
            let name = &collection.collection_name;
            let why = match channel.is_empty() {
                true => "the backup does not contain its channel".to_owned(),
                false => format!("its channel {channel} has no flush message in the backup"),
            };
            Error::new(ErrorKind::Damaged, format!("segment {id} of {name}: {why}; nothing was changed")).advise(HOW)
        })
    }
}

/// Checks everything that can be determined from the backup alone.
///
/// # Errors
/// The backup lacks something that a secondary needs.
pub(super) fn check(backup: &Backup) -> Result<Flushed> {
    let info = &backup.info;
    let refuse = |kind: ErrorKind, why: String| {
        Error::new(
            kind,
            format!("the backup {} cannot be restored to a secondary: {why}; nothing was changed", info.name),
        )
        .advise(HOW)
    };
    if info.format == FORMAT_SNAPSHOT {
        let why = "it was exported by Milvus (format snapshot), but copied binlogs are required".to_owned();
        return Err(refuse(ErrorKind::Unsupported, why));
    }
    let missing = [
        ("control channel", info.control_channel_name.is_empty()),
        ("list of channels", info.physical_channel_names.is_empty()),
        ("messages of a flush of all collections", info.flush_all_msgs_base64.is_empty()),
    ];
    let missing: Vec<&str> = missing.into_iter().filter(|(_, is)| *is).map(|(name, _)| name).collect();
    if !missing.is_empty() {
        return Err(refuse(ErrorKind::Unsupported, format!("it has no {}", missing.join(", no "))));
    }
    if let Some(failed) = backup.manifest.as_ref().and_then(|manifest| manifest.failed.first()) {
        let why = format!("it does not contain {}.{} ({})", failed.database, failed.name, failed.why);
        return Err(refuse(ErrorKind::Damaged, why));
    }
    if let Some(why) = info.collection_backups.iter().find_map(find_missing) {
        return Err(refuse(ErrorKind::Unsupported, why));
    }
    let (wal, messages) = recorded(&info.flush_all_msgs_base64)?;
    let times = messages.iter().map(|message| (message.channel.clone(), message.tick)).collect();
    let flushed = Flushed { wal, messages, times };
    for collection in &info.collection_backups {
        for segment in collection.segments() {
            flushed.time(collection, segment)?;
        }
    }
    Ok(flushed)
}

/// The id of a collection's database.
pub(super) fn database_id(info: &BackupInfo, collection: &CollectionBackup) -> i64 {
    let of = info.database_backups.iter().find(|database| database.db_name == collection.database());
    of.map_or(collection.db_id, |database| database.db_id)
}

/// Says what a collection lacks to be created with the same ids.
fn find_missing(collection: &CollectionBackup) -> Option<String> {
    let name = format!("{}.{}", collection.database(), collection.collection_name);
    let Some(schema) = &collection.schema else { return Some(format!("it has no schema for {name}")) };
    if schema.enable_dynamic_field && !schema.fields.iter().any(|field| field.is_dynamic) {
        return Some(format!("the hidden field of {name} for dynamic fields is missing"));
    }
    if collection.virtual_channel_names.is_empty() || collection.collection_id == 0 {
        return Some(format!("the id or the channels of {name} are missing"));
    }
    let bare = collection.index_infos.iter().find(|index| index.field_id == 0 || index.index_params.is_empty())?;
    Some(format!("the attributes of index {} of {name} are missing", bare.index_name))
}
