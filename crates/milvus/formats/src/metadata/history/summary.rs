//! The collections of a deployment with their parts, for display.

use std::collections::BTreeMap;

use serde::Serialize;

use super::grouped;
use super::inventory::Inventory;
use super::item::{Item, ItemId};
use crate::data::salvage::schema::FIELD_FIRST;
use crate::ids::CollectionId;
use crate::metadata::value::SegmentState;

/// A collection at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CollectionSummary {
    /// The `etcd.rootPath` of its Milvus.
    pub root: String,
    pub database: String,
    pub name: String,
    /// The collection's ID, in decimal.
    pub id: String,
    pub loaded: bool,
    /// Rows in object storage, including deleted ones that are not compacted yet.
    pub rows: i64,
    /// Deletes that are not compacted yet.
    pub deletes: i64,
    /// Size of its logs according to the metadata.
    pub bytes: u64,
    /// The fields that its user defined.
    pub fields: Vec<NamedPart>,
    pub partitions: Vec<NamedPart>,
    pub indexes: Vec<NamedPart>,
    pub aliases: Vec<String>,
    /// The collection's live segments.
    pub segments: Vec<SegmentSummary>,
}

/// A field, partition or index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NamedPart {
    pub name: String,
    /// The part's type and parameters; for a partition, its rows.
    pub detail: String,
}

/// A live segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SegmentSummary {
    /// The segment's ID, in decimal.
    pub id: String,
    pub state: SegmentState,
    /// The segment's rows in object storage.
    pub rows: i64,
    /// Size of its logs according to the metadata.
    pub bytes: u64,
}

impl Inventory {
    pub(super) fn databases(&self) -> impl Iterator<Item = String> {
        self.items.iter().filter(|(id, _)| matches!(id, ItemId::Database(_))).map(|(_, item)| item.name.clone())
    }

    pub(super) fn collections(&self) -> impl Iterator<Item = CollectionSummary> {
        let mut all = BTreeMap::new();
        // collections are ordered before their parts
        for (id, item) in &self.items {
            if let ItemId::Collection(id) = id {
                all.insert(*id, self.summary(*id, item));
            }
            let Some(summary) = item.collection.and_then(|id| all.get_mut(&id)) else { continue };
            let part = |detail| NamedPart { name: item.name.clone(), detail };
            match id {
                ItemId::Field(_, id) if id.0 >= FIELD_FIRST => summary.fields.push(part(self.describe(item))),
                ItemId::Index(..) => summary.indexes.push(part(self.describe(item))),
                ItemId::Partition(collection, id) => {
                    let rows = self.segments.totals(*collection, Some(*id)).rows;
                    summary.partitions.push(part(format!("{} rows", grouped(rows))));
                }
                ItemId::Load(_) => summary.loaded = true,
                ItemId::Alias(..) => summary.aliases.push(item.name.clone()),
                _ => {}
            }
        }
        all.into_values()
    }

    fn summary(&self, id: CollectionId, item: &Item) -> CollectionSummary {
        let totals = self.segments.totals(id, None);
        let segments = self.segments.of(id).map(|(path, segment)| SegmentSummary {
            id: path.segment.to_string(),
            state: segment.state,
            rows: segment.visible_rows(),
            bytes: segment.log_bytes(),
        });
        let segments: Vec<_> = segments.collect();
        CollectionSummary {
            root: self.roots.root.clone(),
            database: self.database_name(item.database()),
            name: item.name.clone(),
            id: id.to_string(),
            rows: totals.rows,
            deletes: totals.deletes,
            bytes: segments.iter().map(|segment| segment.bytes).fold(0, u64::saturating_add),
            segments,
            ..CollectionSummary::default()
        }
    }
}
