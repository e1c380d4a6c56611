//! New timestamps for rows that go into an existing collection.
//!
//! Milvus applies a delete to every older row with its key, also to one that is imported later. So these rows must be
//! newer than all deletes so far. They keep their order, which decides between rows with the same key. A row whose key
//! its partition has now keeps its timestamp, or it would hide a newer row. Since Milvus 3.0, such a row is left out:
//! every imported row counts as written at the commit of its import.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_milvus_client::request;
use eyrie_milvus_formats::binlog::{Values, read_values};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::logical::meta::SegmentBackup;
use eyrie_milvus_formats::row_bounds::TTL;
use eyrie_milvus_formats::salvage::schema::TIME_FIELD;
use eyrie_milvus_formats::salvage::{PrimaryKey, Rows};
use eyrie_milvus_formats::undo::select_keys;
use eyrie_text::plural;

use super::import::{COMMITS_IMPORTS, REST_IMPORTS};
use super::{Item, Run};
use crate::Result;
use crate::limits::KEYS_PER_QUERY;
use crate::repository::journal::{Head, Journal};

/// Maps the timestamps of a collection's rows to consecutive ones.
pub(super) struct NewTimes {
    first: u64,
    /// In ascending order.
    old: Vec<i64>,
    /// The rows of each segment whose keys their partition has.
    present: BTreeMap<i64, Rows>,
    /// Whether the rows whose keys their partition has are left out.
    omits_present: bool,
    /// Older rows have outlived the collection's TTL, and a new timestamp would bring them back.
    pub(super) expired_before: u64,
}

impl NewTimes {
    /// The rows of a segment that must not be imported.
    pub(super) fn left_out_of(&self, segment: i64) -> Option<&Rows> {
        if self.omits_present { self.present.get(&segment) } else { None }
    }

    /// Replaces the timestamps of consecutive rows of a segment.
    pub(super) fn replace(&self, segment: i64, first_row: u64, times: &mut [i64]) {
        let present = self.present.get(&segment);
        for (row, time) in (first_row..).zip(times) {
            if !present.is_some_and(|rows| rows.has(row)) {
                *time = (self.first + self.old.partition_point(|old| old < time) as u64).cast_signed();
            }
        }
    }
}

impl Run<'_> {
    /// Adds the first new timestamp to a journal's head, unless the rows need none or cannot get one.
    pub(super) async fn choose_new_time(&self, item: &Item, head: Head) -> Result<Head> {
        // The import of older releases assigns new timestamps itself.
        if self.milvus.version() < REST_IMPORTS || self.options.meta_only {
            return Ok(head);
        }

        let target = &item.target;
        if item.key.is_some() {
            self.reporter.warn(format!(
                "deletes in {target} since the backup also apply to the restored rows: Milvus has encrypted the rows, \
                 so they keep their timestamps. If rows were deleted since the backup, restore into a new collection"
            ));
            return Ok(head);
        }

        let properties = self.milvus.collection(target).await?.properties;
        let ttl_secs = properties.iter().find(|pair| pair.key == TTL).and_then(|pair| pair.value.parse().ok());
        let rows_from = Some(self.milvus.read_clock().await?.0);
        Ok(Head { rows_from, ttl_secs: ttl_secs.filter(|secs| *secs > 0), ..head })
    }

    /// Reads the timestamps of all rows, if the journal says that they get new ones.
    pub(super) async fn read_new_times(&self, item: &Item, journal: &Journal) -> Result<Option<NewTimes>> {
        let Some(Head { rows_from: Some(first), ttl_secs, .. }) = journal.head() else { return Ok(None) };
        let ttl_ms = ttl_secs.unwrap_or(u64::MAX).saturating_mul(1000);
        let expired_before = HybridTs::from_unix_ms(HybridTs(first).unix_ms().saturating_sub(ttl_ms)).0;

        let mut old = BTreeSet::new();
        let mut expired = 0;
        for (_, segment) in item.segments() {
            for log in self.find_logs(item, segment, TIME_FIELD).await? {
                if let Values::Numbers(times) = segment.apply_commit_time(self.read_field(&log, TIME_FIELD).await?) {
                    expired += times.iter().filter(|time| time.cast_unsigned() < expired_before).count() as u64;
                    old.extend(times);
                }
            }
        }

        let target = &item.target;
        if ttl_secs.is_some() {
            self.reporter.warn(format!("the TTL of {target} restarts for the restored rows"));
        }
        if expired > 0 {
            let rows = plural(expired, "stored row");
            self.reporter.warn(format!(
                "{rows} left out as older than the TTL of {target}. If {TTL} is not set, a restore keeps such rows"
            ));
        }
        let present = self.find_present_rows(item, journal).await?;
        let omits_present = self.milvus.version() >= COMMITS_IMPORTS;
        if omits_present && !present.is_empty() {
            journal.change(|head| head.is_bounded = true).await?;
        }

        let old = old.into_iter().collect();
        Ok(Some(NewTimes { first, old, present, omits_present, expired_before }))
    }

    /// Asks the collection for the keys of the segments whose import has not begun.
    async fn find_present_rows(&self, item: &Item, journal: &Journal) -> Result<BTreeMap<i64, Rows>> {
        let target = &item.target;
        let loaded_rows = self.milvus.count_loaded(target, &[]).await?;
        if loaded_rows.is_none() {
            self.reporter.warn(format!(
                "{target} is not loaded, so its keys are not compared. If a restored row has the key of a newer row, a \
                 query by that key returns the restored row"
            ));
        }
        let mut present = BTreeMap::new();
        if loaded_rows.unwrap_or(0) == 0 {
            return Ok(present);
        }

        let imports = journal.segments();
        let begun: BTreeSet<&i64> = imports.keys().chain(imports.values().flat_map(|import| &import.with)).collect();
        let has_partition_key = item.collection.fields().any(|field| field.is_partition_key);
        let mut count = 0;
        let mut elsewhere = 0;
        for (partition, segment) in item.segments().filter(|(_, segment)| !begun.contains(&segment.segment_id)) {
            let mut rows = self.list_present_rows(item, segment, &[]).await?;
            let anywhere = rows.len();
            if anywhere > 0 && !has_partition_key {
                let own = [partition.to_owned()];
                let can_query = self.milvus.is_loaded(target, &own).await?;
                rows = if can_query { self.list_present_rows(item, segment, &own).await? } else { Vec::new() };
            }

            count += rows.len() as u64;
            elsewhere += anywhere.saturating_sub(rows.len()) as u64;
            rows.into_iter().for_each(|row| present.entry(segment.segment_id).or_insert_with(Rows::default).add(row));
        }

        if elsewhere > 0 {
            self.reporter.warn(format!(
                "other partitions of {target} have the keys of {}. Both rows are kept, and a query by key alone \
                 returns the restored row. If the restored row is outdated, delete it in its partition",
                plural(elsewhere, "stored row")
            ));
        }
        if count > 0 {
            self.reporter.warn(format!(
                "{target} already has the keys of {}. For these keys, the later writes still apply. To see the earlier \
                 rows, restore under another name",
                plural(count, "stored row")
            ));
        }
        Ok(present)
    }

    /// The positions of a segment's rows whose keys some partitions have; none stands for all.
    async fn list_present_rows(&self, item: &Item, segment: &SegmentBackup, partitions: &[String]) -> Result<Vec<u64>> {
        let Some(field) = item.collection.fields().find(|field| field.is_primary_key) else { return Ok(Vec::new()) };

        let mut positions = 0..;
        let mut present = Vec::new();
        for log in self.find_logs(item, segment, field.field_id).await? {
            let keys = PrimaryKey::from_values(self.read_field(&log, field.field_id).await?).unwrap_or_default();
            for keys in keys.chunks(KEYS_PER_QUERY) {
                let found = self.query_keys(&item.target, partitions, &field.name, keys).await?;
                present
                    .extend(keys.iter().zip(&mut positions).filter(|(key, _)| found.contains(key)).map(|(_, row)| row));
            }
        }
        Ok(present)
    }

    async fn query_keys(
        &self,
        target: &CollectionName,
        partitions: &[String],
        field: &str,
        keys: &[PrimaryKey],
    ) -> Result<BTreeSet<PrimaryKey>> {
        let expr = select_keys(field, keys);
        let output_fields = vec![field.to_owned()];
        let request = request!(target, QueryRequest { partition_names: partitions.to_vec(), expr, output_fields });
        let column =
            self.milvus.query(request).await?.fields_data.into_iter().find(|column| column.field_name == field);
        let values = column.and_then(|column| column.scalars).unwrap_or_default();

        let numbers = values.long_data.into_iter().flat_map(|numbers| numbers.data).map(PrimaryKey::Number);
        let texts = values.string_data.into_iter().flat_map(|texts| texts.data);
        Ok(numbers.chain(texts.map(|text| PrimaryKey::Text(text.into_bytes().into()))).collect())
    }

    async fn read_field(&self, log: &str, field: i64) -> Result<Values> {
        read_values(&self.read_log(log).await?, field).map_err(|cause| self.damaged(log, &cause))
    }
}
