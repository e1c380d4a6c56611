//! Requested differences between a restored collection and its backup.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_api::milvus as pb;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::logical::meta::{BackupInfo, CollectionBackup, KeyValue};
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::commands::create::{physical, time_of};
use crate::{Error, ErrorKind, Result};

/// Changes to apply during a restore.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// Maximum number of shards; `None` keeps the original number.
    pub max_shards: Option<i32>,
    /// Settings to omit.
    pub without: Without,
    /// Changes to individual collections, by target name.
    pub single: BTreeMap<CollectionName, Single>,
    /// Whether to skip rows written after the time of the backup.
    pub cut: bool,
    /// New keys of encrypted databases, by old key.
    pub keys: BTreeMap<String, String>,
}

/// Settings to omit, by name. The REST API has them as `skipParams`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Without {
    /// Collection properties.
    #[serde(rename = "collectionProperties")]
    pub properties: Vec<String>,
    /// Type parameters of fields.
    #[serde(rename = "fieldTypeParams")]
    pub type_params: Vec<String>,
    /// Index parameters stored with fields, as in old Milvus versions.
    pub field_index_params: Vec<String>,
    /// Index parameters.
    pub index_params: Vec<String>,
}

/// Changes to one collection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Single {
    /// Number of shards.
    pub shards: Option<i32>,
    pub description: Option<String>,
}

impl Changes {
    /// Returns the collection with all changes applied.
    pub(super) fn apply(&self, target: &CollectionName, collection: &CollectionBackup) -> CollectionBackup {
        let mut collection = collection.clone();
        let Without { properties, type_params, field_index_params, index_params } = &self.without;
        collection.properties.retain(|pair| !properties.contains(&pair.key));
        if let Some(schema) = &mut collection.schema {
            schema.properties.retain(|pair| !properties.contains(&pair.key));
            for field in &mut schema.fields {
                field.type_params.retain(|pair| !type_params.contains(&pair.key));
                field.index_params.retain(|pair| !field_index_params.contains(&pair.key));
            }
        }
        for index in &mut collection.index_infos {
            index.params.retain(|key, _| !index_params.contains(key));
        }
        if let Some(most) = self.max_shards {
            collection.shards_num = collection.shards_num.min(most);
        }
        if let Some(single) = self.single.get(target) {
            collection.shards_num = single.shards.unwrap_or(collection.shards_num);
            if let (Some(schema), Some(description)) = (&mut collection.schema, &single.description) {
                schema.description.clone_from(description);
            }
        }
        collection
    }

    /// The key for the binlogs of an encrypted database; `None` if it is not encrypted.
    pub(super) fn key(&self, info: &BackupInfo, source: &CollectionName) -> Option<String> {
        let database = info.database_backups.iter().find(|database| database.db_name == source.database)?;
        let old = Some(&database.ezk).filter(|key| !key.is_empty())?;
        Some(self.keys.get(old).unwrap_or(old).clone())
    }

    /// The time limit for rows by virtual channel; empty for no limit.
    ///
    /// # Errors
    /// A limit is requested, but the backup has no channel checkpoints.
    pub(super) fn ends(&self, info: &BackupInfo, collection: &CollectionBackup) -> Result<BTreeMap<String, u64>> {
        if !self.cut {
            return Ok(BTreeMap::new());
        }
        let unknown = |what: &str| {
            let what =
                format!("{}.{}: the backup does not contain {what}", collection.database(), collection.collection_name);
            Error::new(ErrorKind::Unsupported, what).advise(
                "restore without truncateBinlogByTs; rows written after the \
                 backup's point in time may then be included",
            )
        };
        if let Some(segment) = collection.segments().find(|segment| segment.v_channel.is_empty()) {
            return Err(unknown(&format!("the channel of segment {}", segment.segment_id)));
        }
        let mut ends = BTreeMap::new();
        for channel in collection.segments().map(|segment| &segment.v_channel) {
            let end = checkpoint(collection, channel).or_else(|| flushed(info, channel));
            ends.insert(channel.clone(), end.ok_or_else(|| unknown(&format!("the position of channel {channel}")))?);
        }
        Ok(ends)
    }
}

/// The checkpoint of a channel at the flush of its collection.
fn checkpoint(collection: &CollectionBackup, channel: &str) -> Option<u64> {
    let position = STANDARD.decode(collection.channel_checkpoints.get(channel)?).ok()?;
    Some(pb::MsgPosition::decode(position.as_slice()).ok()?.timestamp)
}

/// The position of a channel at the FlushAll.
fn flushed(info: &BackupInfo, channel: &str) -> Option<u64> {
    let message = STANDARD.decode(info.flush_all_msgs_base64.get(physical(channel))?).ok()?;
    let message = pb::ImmutableMessage::decode(message.as_slice()).ok()?;
    time_of(&message)
}

/// Names of existing settings that are to be omitted.
pub(super) fn unwanted<'p>(pairs: impl IntoIterator<Item = &'p KeyValue>, without: &[String]) -> Vec<String> {
    let keys = pairs.into_iter().map(|pair| &pair.key).filter(|key| without.contains(key));
    keys.cloned().collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}
