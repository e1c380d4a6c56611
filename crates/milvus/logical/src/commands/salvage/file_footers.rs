//! Checks the integrity of segments: all fields must have the same binlogs with the same row counts. Reads only the
//! header and footer of each binlog.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_milvus_formats::binlog::{self, Ends, Parquet};
use eyrie_milvus_formats::ids::SegmentPath;
use eyrie_milvus_formats::salvage::schema::{
    FIELD_FIRST, ObservedField, ObservedSchema, ROW_ID_FIELD, TIME_FIELD, is_field_name, type_name,
};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

use super::column_group::GroupFile;
use super::source::{Source, insert_key};
use super::unread::{Read, Unread, read_log, read_range};
use super::{ALL_PARTITIONS, FoundSegment, Logs, Verdict};
use crate::Result;
use crate::limits::{LOG_HEAD_LEN, LOG_TAIL_LEN, SALVAGE_READS};

/// Concurrent reads per segment, as part of the total limit.
const LOGS_AT_ONCE: usize = 8;
/// Maximum number of reported faults per segment.
const DAMAGE_NAMED: usize = 5;

/// What header and footer of an insert log say.
struct Footer {
    rows: u64,
    /// The file's one field, or the fields of a column group.
    fields: Vec<(i64, ObservedField)>,
    /// For a column group: the name of each field, and the size of its values in bytes.
    columns: Vec<(i64, String, u64)>,
    /// For a column group: the fields of all groups of its segment.
    listed_fields: Vec<i64>,
}

/// Reads header and footer of all insert logs and determines which segments are intact.
pub(super) async fn read(
    source: &Source,
    logs: BTreeMap<SegmentPath, Logs>,
    reporter: &Reporter,
) -> Result<Vec<FoundSegment>> {
    reporter.found(logs.len() as u64, 0);
    let segments = logs.into_iter().map(|(path, logs)| FoundSegment::named(path, logs));
    let read = futures::stream::iter(segments).map(|segment| async move {
        let segment = if segment.logs.inserts.is_empty() { segment } else { check_segment(source, segment).await? };
        reporter.done(1, 0);
        Ok(segment)
    });
    read.buffered(SALVAGE_READS / LOGS_AT_ONCE).try_collect().await
}

async fn check_segment(source: &Source, mut segment: FoundSegment) -> Result<FoundSegment> {
    let path = segment.path;
    let folders = segment.logs.inserts.iter();
    let files: Vec<(i64, i64, u64)> =
        folders.flat_map(|(folder, logs)| logs.iter().map(|(log, len)| (*folder, *log, *len))).collect();
    let footers = futures::stream::iter(files).map(|(folder, log, len)| async move {
        match read_footer(&source.bucket, &insert_key(&path, folder, log), folder, len).await {
            Ok(footer) => Ok((folder, Ok(footer))),
            Err(Unread::Damage(why)) => Ok((folder, Err(why))),
            Err(Unread::Store(failure)) => Err(failure),
        }
    });
    let footers: Vec<_> = footers.buffered(LOGS_AT_ONCE).try_collect().await?;

    let mut damage = Vec::new();
    let mut rows: BTreeMap<i64, Vec<u64>> = BTreeMap::new();
    let mut listed_fields = BTreeSet::new();
    for (folder, footer) in footers {
        match footer {
            Ok(footer) => {
                footer.fields.iter().for_each(|(field, _)| rows.entry(*field).or_default().push(footer.rows));
                listed_fields.extend(footer.listed_fields.iter().copied());
                segment.logs.add_footer(folder, footer, &mut damage);
            }
            Err(why) => damage.push(why),
        }
    }
    if segment.logs.is_grouped() && segment.logs.groups.len() != segment.logs.fields.len() {
        damage.push("some of its files are column groups, and others are not".to_owned());
    }
    for field in listed_fields.iter().filter(|field| **field >= FIELD_FIRST && !rows.contains_key(field)) {
        damage.push(format!("the column group with field {field} is missing or unreadable"));
    }
    segment.logs.last_listed_field = listed_fields.last().copied();
    for hidden in [ROW_ID_FIELD, TIME_FIELD] {
        if segment.logs.of_field(hidden).is_none() {
            damage.push(format!("the binlogs of the hidden field {hidden} are missing"));
        }
    }

    let times = rows.get(&TIME_FIELD).cloned().unwrap_or_default();
    if damage.is_empty() {
        for (field, counts) in rows.iter().filter(|(_, counts)| **counts != times) {
            damage.push(format!(
                "field {field} has {} rows in {} binlogs, but the timestamps have {} in {}",
                counts.iter().sum::<u64>(),
                counts.len(),
                times.iter().sum::<u64>(),
                times.len()
            ));
        }
    }
    segment.rows = rows.values().map(|counts| counts.iter().sum()).max().unwrap_or_default();
    if segment.rows > u64::from(u32::MAX) {
        damage.push(format!("it has {} rows, more than a segment can have", segment.rows));
    }
    segment.logs.batches = times;
    damage.truncate(DAMAGE_NAMED);
    if !damage.is_empty() {
        segment.verdict = Verdict::Damaged(damage);
    }
    Ok(segment)
}

impl Logs {
    /// Adds the fields of a file in `folder`, and reports where they contradict other files.
    fn add_footer(&mut self, folder: i64, footer: Footer, damage: &mut Vec<String>) {
        for (field, seen) in footer.fields {
            if *self.fields.entry(field).or_insert(seen) != seen {
                damage.push(format!("field {field} has different types in different binlogs"));
            }
        }
        for (field, name, plain_len) in footer.columns {
            if *self.groups.entry(field).or_insert(folder) != folder {
                damage.push(format!("field {field} is in several column groups"));
            }
            let sum = self.plain_lens.entry(field).or_default();
            *sum = sum.saturating_add(plain_len);
            self.names.extend(is_field_name(&name).then_some((field, name)));
        }
    }
}

/// Reads header and footer of one insert log in `folder`.
async fn read_footer(bucket: &Bucket, key: &str, folder: i64, len: u64) -> Read<Footer> {
    let is_small = len <= LOG_HEAD_LEN + LOG_TAIL_LEN;
    let head = if is_small { read_log(bucket, key).await? } else { read_range(bucket, key, 0..LOG_HEAD_LEN).await? };
    if Parquet::is_start(&head) {
        return describe_group(key, &GroupFile::open(bucket, key, len).await?);
    }

    let damage = |bad| Unread::damage(key, bad);
    let mut ends = None;
    if !is_small {
        let tail = read_range(bucket, key, len - LOG_TAIL_LEN..len).await?;
        ends = Ends::read(&head, &tail, len).map_err(damage)?;
    }
    let ends = match ends {
        Some(ends) => ends,
        None => {
            let bytes = if is_small { head } else { read_log(bucket, key).await? };
            binlog::Log::read(&bytes).and_then(|log| Ends::of(&log)).map_err(damage)?
        }
    };

    if ends.descriptor.field != folder {
        return Err(Unread::damage(key, format!("it belongs to field {}", ends.descriptor.field)));
    }
    let fields = vec![(folder, ObservedField::certain(ends.descriptor.data_type, ends.physical))];
    Ok(Footer { rows: ends.rows, fields, columns: Vec::new(), listed_fields: Vec::new() })
}

fn describe_group(key: &str, file: &GroupFile<'_>) -> Read<Footer> {
    let listed_fields = file.parquet.fields_of_segment().map_err(|bad| Unread::damage(key, bad))?;
    let mut footer = Footer { rows: file.parquet.rows, fields: Vec::new(), columns: Vec::new(), listed_fields };
    for column in &file.parquet.columns {
        let Some((field, seen)) = column.field.zip(ObservedField::of_column(column)) else {
            return Err(Unread::damage(
                key,
                format!("its column {:?} has no field ID, or an unsupported type", column.name),
            ));
        };
        if field < FIELD_FIRST && seen.physical != Some(binlog::Physical::Int64) {
            return Err(Unread::damage(key, format!("the hidden field {field} is not an integer")));
        }
        footer.fields.push((field, seen));
        footer.columns.push((field, column.name.clone(), file.plain_len(field)?));
    }
    Ok(footer)
}

/// Derives the field types from the majority of the segments and marks segments that differ as damaged.
pub(super) fn agree(collection: i64, segments: &mut [FoundSegment]) -> ObservedSchema {
    let sound = |segment: &FoundSegment| !matches!(segment.verdict, Verdict::Damaged(_));
    let mut votes: BTreeMap<i64, Vec<(ObservedField, u64)>> = BTreeMap::new();
    // Without an intact segment, use damaged ones.
    let any = segments.iter().any(|segment| sound(segment) && !segment.logs.fields.is_empty());
    for segment in segments.iter().filter(|segment| sound(segment) || !any) {
        for (field, seen) in segment.logs.fields.iter().filter(|(field, _)| **field >= FIELD_FIRST) {
            let of = votes.entry(*field).or_default();
            match of.iter_mut().find_map(|vote| Some((vote.0.merge(*seen)?, vote))) {
                Some((merged, vote)) => *vote = (merged, vote.1.saturating_add(segment.rows)),
                None => of.push((*seen, segment.rows)),
            }
        }
    }
    let fields: BTreeMap<i64, ObservedField> = votes
        .into_iter()
        .filter_map(|(field, of)| Some((field, of.into_iter().max_by_key(|(_, rows)| *rows)?.0)))
        .collect();
    for segment in segments.iter_mut().filter(|segment| !segment.logs.inserts.is_empty() && sound(segment)) {
        let mut damage = Vec::new();
        for (field, wanted) in &fields {
            match segment.logs.fields.get(field) {
                // it was added after the segment was written
                None if wanted.is_nullable && segment.logs.last_listed_field.is_some_and(|last| last < *field) => {}
                None => {
                    damage.push(format!("the binlogs of field {field} ({}) are missing", type_name(wanted.data_type)))
                }
                Some(seen) if seen.merge(*wanted).is_none() => damage.push(format!(
                    "field {field} is {}{} here, but {}{} in most segments",
                    type_name(seen.data_type),
                    seen.dim().map_or(String::new(), |dim| format!(" of {dim}")),
                    type_name(wanted.data_type),
                    wanted.dim().map_or(String::new(), |dim| format!(" of {dim}")),
                )),
                Some(_) => {}
            }
        }
        damage.truncate(DAMAGE_NAMED);
        if !damage.is_empty() {
            segment.verdict = Verdict::Damaged(damage);
        }
    }

    let names = segments.iter().flat_map(|segment| &segment.logs.names).filter(|(field, _)| fields.contains_key(field));
    let names = names.map(|(field, name)| (*field, name.clone())).collect();
    let partitions = segments.iter().filter(|segment| !segment.logs.inserts.is_empty());
    let partitions = partitions.map(|segment| segment.path.partition.0).filter(|id| *id != ALL_PARTITIONS).collect();
    ObservedSchema { collection, fields, names, partitions, ..ObservedSchema::default() }
}
