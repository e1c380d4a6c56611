//! What a collection that returns under its own name takes from a later time than its rows, so that applications notice
//! nothing: who may use it, and how it is loaded.

use eyrie_archive::Result;
use eyrie_catalog::{PointInTime, TimelineId};
use eyrie_milvus_formats::logical::is_load_wanted;

use super::drops::FoundDrop;
use super::metadata::{CollectionAtPoint, Instance};
use super::point::Reader;

impl Reader<'_> {
    /// Gives the collections that were dropped later the grants that they had last.
    pub(super) async fn adopt_last_grants(
        &self,
        collections: &mut [&mut CollectionAtPoint],
        timeline: Option<TimelineId>,
    ) -> Result<()> {
        let found = self.search_drops(timeline, &[]).await?;
        for collection in collections {
            let is_own = |drop: &&FoundDrop| drop.id.0 == collection.archived.backup.collection_id && !drop.is_truncate;
            let Some(drop) = found.last.iter().chain(&found.earlier).find(is_own) else { continue };

            let keys = self.read_keys_before(drop).await?;
            if let Some(instance) = Instance::find(&keys, drop.timeline, Some(&drop.root), &self.wanted)? {
                collection.archived.grants = instance.describe(drop.id, &self.wanted)?.archived.grants;
            }
        }
        Ok(())
    }

    /// Gives replacements the replicas, resource groups and loaded fields of the collections that have their names now.
    pub(super) async fn adopt_present_load(&self, collections: &mut [CollectionAtPoint]) -> Result<()> {
        let point = self.archive.choose_metadata(&self.catalog, PointInTime::Latest, None).await?;
        let keys = point.hold().await.keys().await?;
        let Some(instance) = Instance::find(&keys, point.timeline, self.root, &self.wanted)? else { return Ok(()) };

        for CollectionAtPoint { archived, .. } in collections {
            let Some((id, _)) = instance.stored.collections().find(|(_, name)| *name == archived.name()) else {
                continue;
            };
            let present = instance.describe(id, &self.wanted)?.archived;
            if let Some(schema) = &archived.backup.schema
                && is_load_wanted(&present.backup.load_state)
            {
                let arrays = schema.struct_array_fields.iter().map(|array| &array.name);
                let names: Vec<&String> = schema.fields.iter().map(|field| &field.name).chain(arrays).collect();
                archived.load = present.load;
                if !archived.load.fields.iter().all(|field| names.contains(&field)) {
                    archived.load.fields.clear();
                }
            }
        }
        Ok(())
    }
}
