//! Completes the schemas of a backup that lacks the ID of a dynamic field, as one by Zilliz's program does.

use eyrie_milvus_formats::ids::FieldId;
use eyrie_milvus_formats::logical::{DynamicIdSearch, layout};

use super::{Item, Run};
use crate::limits::CONVERTED_FILE_LEN_MAX;
use crate::{Error, ErrorKind, Result};

impl Run<'_> {
    /// Takes these IDs from the binlogs, where dropped fields leave a choice. Changes nothing in Milvus.
    pub(super) async fn identify_dynamic_fields(&self, items: &mut [Item]) -> Result<()> {
        for item in items.iter_mut().filter(|item| item.as_exported.is_none() && !self.options.meta_only) {
            let Some(search) = DynamicIdSearch::begin(&item.collection) else { continue };
            let id = self.find_dynamic_id(item, search).await?;
            if let Some(schema) = &mut item.collection.schema {
                schema.set_dynamic_field(id);
            }
        }
        Ok(())
    }

    async fn find_dynamic_id(&self, item: &Item, mut search: DynamicIdSearch) -> Result<i64> {
        if item.key.is_some() && item.segments().next().is_some() {
            return Err(describe_doubt(item, &search));
        }

        for (_, segment) in item.segments() {
            for group in search.list_groups(&item.collection, segment) {
                let logs = layout::field_logs(segment, item.grouping, FieldId(group));
                let Some(log) = logs.first() else { continue };
                let file = self.read_log_up_to(log, CONVERTED_FILE_LEN_MAX).await?;
                search.add_file(&file).map_err(|cause| self.damaged(log, &cause))?;
            }
        }
        search.conclude().ok_or_else(|| describe_doubt(item, &search))
    }
}

fn describe_doubt(item: &Item, search: &DynamicIdSearch) -> Error {
    let what = format!(
        "fields of {} were dropped, and the backup does not record which of the field IDs {:?} contains the dynamic \
         values; nothing was changed",
        item.source,
        search.list_possible()
    );
    Error::new(ErrorKind::Unsupported, what).advise(
        "back up the collection again with `eyrie milvus-backup create`, which records that ID. If the collection is \
         lost, add the ID to the backup as \"Dropped fields\" in docs/milvus-backup.md describes. Pass --filter to \
         restore the other collections",
    )
}
