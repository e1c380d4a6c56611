//! Compares Milvus's row counts with the rows that were imported.
//!
//! Milvus's statistics include deleted and expired rows until a compaction removes them; a query never does.

use eyrie_milvus_client::search::unless_invalid;
use eyrie_milvus_formats::row_bounds::{self, Counting, GivenRows};

use super::Run;
use super::import::advise_new_start;
use super::load::list_loaded_partitions;
use super::plan::{Action, Item};
use crate::repository::journal::Journal;
use crate::{Error, ErrorKind, Result};

impl Run<'_> {
    /// Compares Milvus's statistics with the imported rows.
    pub(super) async fn check_imported_rows(&self, item: &Item, journal: &Journal, imported: u64) -> Result<()> {
        let target = &item.target;
        let expected = journal.head().map_or(0, |head| head.before) + imported;
        let found = self.milvus.count_stored(target).await?;
        if found == expected {
            return Ok(());
        }

        let what = format!("Milvus counts {found} rows in {target}, but {expected} were imported");
        if rows_expire(item) || item.action == Action::Fill {
            self.reporter.warn(format!("{what}; rows may have been added, deleted or expired meanwhile"));
            return journal.change(|head| head.is_bounded = true).await;
        }
        journal.change(|head| head.wrong = Some(what.clone())).await?;
        let next = format!(
            "do not use this collection: {}; if the error persists, verify the backup",
            advise_new_start(item, journal)
        );
        Err(Error::new(ErrorKind::Damaged, what).advise(next))
    }

    /// Compares the result of a query with the imported rows.
    pub(super) async fn check_loaded_rows(&self, item: &Item, journal: &Journal, imported: u64) -> Result<()> {
        // The number of deleted rows in an export is unknown.
        if self.options.meta_only || item.as_exported.is_some() {
            return Ok(());
        }
        // Rows may have expired, but that is not proven: a collection that this one replaces must stay.
        if self.count_expired_rows(item, journal, imported).await? > 0 {
            journal.change(|head| head.is_bounded = true).await?;
        }
        Ok(())
    }

    /// Counts the loaded partitions with a query. Returns how many of their imported rows it misses, and fails unless
    /// expired rows explain the difference.
    pub(super) async fn count_expired_rows(&self, item: &Item, journal: &Journal, imported: u64) -> Result<u64> {
        let partitions = list_loaded_partitions(&item.collection);
        let imported = if partitions.is_empty() { imported } else { rows_in(item, journal, &partitions) };
        let mut not_done = Vec::new();
        let counted = self.milvus.count_loaded(&item.target, &partitions).await;
        let found = unless_invalid("the count by a query", counted, &mut not_done)?.flatten().unwrap_or(imported);
        not_done.iter().for_each(|check| self.reporter.warn(format!("{}: {check}", item.target)));
        if !not_done.is_empty() {
            // a collection that this one replaces must stay
            journal.change(|head| head.is_bounded = true).await?;
        }
        if found == imported {
            return Ok(0);
        }

        let target = &item.target;
        let what = format!("{target} has {found} rows after loading, but {imported} were imported");
        let given = GivenRows { stored: imported, live: Some(imported), ..GivenRows::default() };
        if given.bound(Counting { is_query: true, may_lose_rows: rows_expire(item) }).contains(&found) {
            self.reporter.warn(format!("{what}; rows may have expired"));
            return Ok(imported - found);
        }
        let next = format!("do not use this collection: {}", advise_new_start(item, journal));
        Err(Error::new(ErrorKind::Damaged, what).advise(next))
    }
}

/// The imported rows of some partitions. The journal has those of each import under its first segment.
fn rows_in(item: &Item, journal: &Journal, partitions: &[String]) -> u64 {
    let imports = journal.segments();
    let segments = item.segments().filter(|(partition, _)| partitions.iter().any(|name| name == partition));
    segments.filter_map(|(_, segment)| imports.get(&segment.segment_id)?.rows).sum()
}

/// Whether rows of the collection expire.
pub(super) fn rows_expire(item: &Item) -> bool {
    let of_schema = item.collection.schema.iter().flat_map(|schema| &schema.properties);
    let properties = item.collection.properties.iter().chain(of_schema);
    row_bounds::rows_expire(properties.map(|pair| (pair.key.as_str(), pair.value.as_str())))
}
