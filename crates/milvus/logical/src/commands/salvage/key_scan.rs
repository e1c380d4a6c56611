//! Scans keys, timestamps and deletes to find the live rows: one partition at a time, in several passes if memory is
//! limited.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_milvus_formats::binlog::{Parquet, Values};
use eyrie_milvus_formats::delete_rule::segment_reaches;
use eyrie_milvus_formats::ids::{PartitionId, SegmentPath};
use eyrie_milvus_formats::salvage::schema::{ObservedSchema, ROW_ID_FIELD, TIME_FIELD};
use eyrie_milvus_formats::salvage::{
    KeyChecksum, KeyPartition, KeyScan, PrimaryKey, Rows, SegmentCounts, SegmentOrder, read_deletes,
};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

use super::column_group::{BatchReader, GroupFile, read_values};
use super::source::{Source, delta_key, insert_folder};
use super::unread::{Read, Unread, ignore_damage, read_log, read_range};
use super::{Counted, FoundCollection, FoundSegment, Verdict};
use crate::limits::{LOG_HEAD_LEN, SALVAGE_SEGMENTS_READ};
use crate::{Error, ErrorKind, Result};

/// Memory per row or delete in a scan, in bytes, without string keys.
const ROW_LEN: u64 = 48;
/// Maximum expansion factor of string columns when they are decompressed.
const TEXTS_GROW: u64 = 6;

/// Keys and timestamps of a segment, in the order of its binlogs.
struct Columns {
    keys: Vec<Values>,
    times: Vec<i64>,
    /// The IDs of the rows; empty unless the segment has column groups, as all imports of Milvus 3.0 have.
    ids: Vec<i64>,
}

/// Reads one segment to detect whether Milvus generated the keys.
pub(super) async fn detect_generated_keys(
    source: &Source,
    key: i64,
    seen: &mut ObservedSchema,
    segments: &[FoundSegment],
) -> Result<()> {
    let sound = |segment: &&FoundSegment| segment.is_counted() && segment.logs.of_field(key).is_some();
    let with_rows = |segment| Some((segment, FoundSegment::first_batch_with_rows(segment)?));
    let Some((segment, batch)) = segments.iter().filter(sound).find_map(with_rows) else { return Ok(()) };
    let mut reader = BatchReader::new(&source.bucket, segment, batch);
    let are_equal = async { Ok(reader.read_values(key).await? == reader.read_values(ROW_ID_FIELD).await?) };
    seen.keys_are_row_ids = ignore_damage(are_equal.await)?;
    Ok(())
}

/// Scans all partitions and sets the verdict of each segment.
pub(super) async fn count(
    source: &Source,
    key: Option<i64>,
    found: &mut FoundCollection,
    reporter: &Reporter,
) -> Result<()> {
    let Some(key) = key else {
        let why = "no field can be the primary key, so its rows cannot be determined";
        let rows = found.segments.iter_mut().filter(|segment| segment.is_counted());
        rows.for_each(|segment| segment.verdict = Verdict::Damaged(vec![why.into()]));
        return Ok(());
    };
    for partition in found.seen.partitions.clone() {
        if let Some(counted) = count_partition(source, key, partition, found).await? {
            reporter.step(format!("partition {partition}: {} live rows", counted.choice.rows()));
            assign_verdicts(found, &counted);
            found.counted.push(counted);
        }
    }
    Ok(())
}

/// Scans one partition; `None` if it has no readable rows.
async fn count_partition(
    source: &Source,
    key: i64,
    partition: i64,
    found: &mut FoundCollection,
) -> Result<Option<Counted>> {
    // Corrupt keys are detected during the scan, which is then repeated without that segment.
    'again: loop {
        let (segments, rows): (Vec<SegmentPath>, Vec<u64>) =
            rows_of(found, partition).map(|segment| (segment.path, segment.rows)).unzip();
        if segments.is_empty() {
            return Ok(None);
        }
        let slices = slices(found, partition, key);
        let mut tally = SegmentCounts::default();
        for nth in 0..slices {
            let mut key_scan = KeyScan::new(KeyPartition { nth, of: slices });
            deletes(source, partition, found, &mut key_scan, nth == 0).await?;
            if fill(source, key, &segments, found, &mut key_scan, nth == 0).await? {
                continue 'again;
            }
            key_scan.tally(segments.len(), &mut tally).map_err(|tangled| {
                let what = format!("partition {partition} of collection {}: {tangled}", found.seen.collection);
                Error::new(ErrorKind::Damaged, what)
                    .advise("select segments manually with --segments")
                    .caused_by(tangled)
            })?;
        }
        let choice = SegmentOrder::of(&tally, &rows);
        return Ok(Some(Counted { partition, segments, slices, choice }));
    }
}

/// The selected rows of segments from which only a part is taken, and the checksum of all selected keys.
pub(super) async fn taken(
    source: &Source,
    key: i64,
    found: &mut FoundCollection,
) -> Result<(BTreeMap<SegmentPath, Rows>, KeyChecksum)> {
    let mut some = BTreeMap::new();
    let mut sum = KeyChecksum::default();
    for Counted { partition, segments, slices, choice } in found.counted.clone() {
        let mut bits: Vec<Option<Rows>> = Vec::new();
        for (path, share) in segments.iter().zip(choice.shares()) {
            let rows = found.segment(path).map_or(0, |segment| segment.rows);
            bits.push((share.own > 0 && share.own < rows).then(Rows::default));
        }
        for nth in 0..slices {
            let mut key_scan = KeyScan::new(KeyPartition { nth, of: slices });
            deletes(source, partition, found, &mut key_scan, false).await?;
            if fill(source, key, &segments, found, &mut key_scan, false).await? {
                let what = format!("a segment of partition {partition} changed while it was read");
                return Err(Error::new(ErrorKind::Damaged, what)
                    .advise("make sure that no client writes to the bucket, then run again"));
            }
            sum.and(key_scan.kept(&choice, |segment, place| {
                if let Some(rows) = &mut bits[segment as usize] {
                    rows.add(u64::from(place));
                }
            }));
        }
        some.extend(segments.into_iter().zip(bits).filter_map(|(path, bits)| Some((path, bits?))));
    }
    Ok((some, sum))
}

/// The intact segments of a partition with rows.
fn rows_of(found: &FoundCollection, partition: i64) -> impl Iterator<Item = &FoundSegment> {
    found.segments.iter().filter(move |segment| segment.path.partition.0 == partition && segment.is_counted())
}

/// The segments whose deletes apply to a partition: its own, and those for all partitions.
fn deletes_of(found: &FoundCollection, partition: i64) -> impl Iterator<Item = &FoundSegment> {
    found.segments.iter().filter(move |segment| segment_reaches(segment.path.partition, PartitionId(partition)))
}

/// The number of passes for a partition that keeps each within the memory limit.
fn slices(found: &FoundCollection, partition: i64, key: i64) -> u64 {
    let texts = found.seen.fields.get(&key).is_some_and(|field| field.data_type != 5);
    let rows: u64 = rows_of(found, partition)
        .map(|segment| {
            let stored_len = || segment.logs.inserts.get(&key).map_or(0, |logs| logs.values().sum());
            // The size of a column in a group comes from its footer, and so is limited by that of the segment.
            let keys_len = match segment.logs.plain_lens.get(&key) {
                Some(plain_len) => (*plain_len).min(segment.len * TEXTS_GROW) * 2,
                None => stored_len() * TEXTS_GROW,
            };
            segment.rows * ROW_LEN + if texts { keys_len } else { 0 }
        })
        .sum();
    // A delete takes about 60 bytes in a binlog before compression.
    let deletes: u64 = deletes_of(found, partition).flat_map(|s| s.logs.deltas.values()).sum();
    (rows + deletes * TEXTS_GROW).div_ceil(found.memory).max(1)
}

/// Reads the deletes that apply to a partition. Unreadable delta logs are reported only once.
async fn deletes(
    source: &Source,
    partition: i64,
    found: &mut FoundCollection,
    key_scan: &mut KeyScan,
    first: bool,
) -> Result<()> {
    let logs: Vec<(SegmentPath, i64)> = deletes_of(found, partition)
        .flat_map(|segment| segment.logs.deltas.keys().map(|log| (segment.path, *log)))
        .collect();
    let mut counts: BTreeMap<SegmentPath, u64> = BTreeMap::new();
    let read = futures::stream::iter(logs).map(|(path, log)| async move {
        let key = delta_key(&path, log);
        let bytes = read_log(&source.bucket, &key).await;
        let read = bytes.and_then(|bytes| read_deletes(&bytes).map_err(|bad| Unread::damage(&key, bad)));
        (path, key, read)
    });
    let mut read = read.buffered(SALVAGE_SEGMENTS_READ);
    while let Some((path, key, read)) = read.next().await {
        let mut bad = |line: String| {
            if first && !found.bad_deletes.contains(&line) {
                found.bad_deletes.push(line);
            }
        };
        match read {
            Ok(deletes) => {
                for delete in &deletes {
                    match delete {
                        Some((key, at)) => key_scan.delete(key, *at),
                        None => bad(format!("{key}: it contains a delete in an unknown format")),
                    }
                }
                *counts.entry(path).or_default() += deletes.len() as u64;
            }
            Err(Unread::Damage(why)) => bad(why),
            Err(Unread::Store(failure)) => return Err(failure),
        }
    }
    for (path, count) in counts {
        if let Some(segment) = found.segment_mut(&path) {
            segment.deletes = count;
        }
    }
    Ok(())
}

/// Reads the rows of segments; returns whether one was unreadable and is now marked as damaged.
async fn fill(
    source: &Source,
    key: i64,
    paths: &[SegmentPath],
    found: &mut FoundCollection,
    key_scan: &mut KeyScan,
    first: bool,
) -> Result<bool> {
    let mut damaged = Vec::new();
    let mut spans = Vec::new();
    {
        let segments = paths.iter().enumerate().filter_map(|(n, path)| Some((n, found.segment(path)?)));
        let read = futures::stream::iter(segments)
            .map(|(n, segment)| async move { (n as u32, segment, columns(&source.bucket, segment, key).await) });
        let mut read = read.buffer_unordered(SALVAGE_SEGMENTS_READ);
        while let Some((n, segment, columns)) = read.next().await {
            match columns {
                Ok(Columns { keys, times, ids }) => {
                    let mut span = Span::default();
                    let keys = keys.into_iter().filter_map(PrimaryKey::from_values).flatten();
                    for (place, (key, at)) in (0u32..).zip(keys.zip(times)) {
                        let id = ids.get(place as usize).copied().unwrap_or(0);
                        key_scan.row_with_id(n, place, &key, at.cast_unsigned(), id);
                        if first {
                            span.add(key, at.cast_unsigned());
                        }
                    }
                    spans.push((segment.path, span));
                }
                Err(Unread::Damage(why)) => damaged.push((segment.path, why)),
                Err(Unread::Store(failure)) => return Err(failure),
            }
        }
    }
    for (path, why) in &damaged {
        if let Some(segment) = found.segment_mut(path) {
            segment.verdict = Verdict::Damaged(vec![why.clone()]);
        }
    }
    if first {
        for (path, span) in spans {
            found.seen.key_len_max = found.seen.key_len_max.max(span.longest);
            if let Some(segment) = found.segment_mut(&path) {
                (segment.keys, segment.times) = (span.keys, span.times);
            }
        }
    }
    Ok(!damaged.is_empty())
}

/// Range of keys and timestamps of a segment.
#[derive(Default)]
struct Span {
    keys: Option<(PrimaryKey, PrimaryKey)>,
    times: Option<(u64, u64)>,
    /// Length in bytes of the longest string key.
    longest: Option<usize>,
}

impl Span {
    fn add(&mut self, key: PrimaryKey, at: u64) {
        if let PrimaryKey::Text(text) = &key {
            self.longest = self.longest.max(Some(text.len()));
        }
        match &mut self.keys {
            None => self.keys = Some((key.clone(), key)),
            Some((least, _)) if key < *least => *least = key,
            Some((_, most)) if key > *most => *most = key,
            Some(_) => {}
        }
        self.times = Some(self.times.map_or((at, at), |(from, to)| (from.min(at), to.max(at))));
    }
}

/// Sets the verdicts from the result of the scan.
fn assign_verdicts(found: &mut FoundCollection, counted: &Counted) {
    let ids =
        |elsewhere: &BTreeSet<u32>| elsewhere.iter().map(|n| counted.segments[*n as usize].segment).collect::<Vec<_>>();
    for (path, share) in counted.segments.iter().zip(counted.choice.shares()) {
        let Some(segment) = found.segment_mut(path) else { continue };
        segment.verdict = match (share.alive, share.own) {
            (0, _) => Verdict::Emptied,
            (_, 0) => Verdict::LeftBehind(ids(&share.elsewhere)),
            (alive, own) if alive == own => Verdict::Live,
            _ => Verdict::Partly(ids(&share.elsewhere)),
        };
        (segment.alive, segment.own, segment.alone) = (share.alive, share.own, share.alone);
        (segment.deleted, segment.doubles) = (share.dead, share.doubles);
    }
}

/// Reads the keys and timestamps of a segment and checks that there are equally many.
async fn columns(bucket: &Bucket, segment: &FoundSegment, key: i64) -> Read<Columns> {
    if segment.logs.of_field(key).is_none() {
        return Err(Unread::Damage(format!("the binlogs of the primary key, field {key}, are missing")));
    }

    let mut columns = Columns { keys: Vec::new(), times: Vec::new(), ids: Vec::new() };
    for batch in 0..segment.logs.batches.len() {
        let mut reader = BatchReader::new(bucket, segment, batch);
        let keys = reader.read_values(key).await?;
        let times = reader.read_values(TIME_FIELD).await?;
        let times = match (&keys, times) {
            (Values::Numbers(_) | Values::Texts(_), Values::Numbers(times)) if keys.len() == times.len() => times,
            _ => {
                return Err(Unread::Damage(format!(
                    "the keys in field {key} and the timestamps differ in number, or have unexpected types"
                )));
            }
        };
        columns.times.extend(times);
        columns.keys.push(keys);

        if segment.logs.is_grouped() {
            // Keys and timestamps tell most rows apart, even if the IDs cannot be read.
            match reader.read_values(ROW_ID_FIELD).await {
                Ok(Values::Numbers(ids)) => columns.ids.extend(ids),
                Ok(_) | Err(Unread::Damage(_)) => {}
                Err(failure) => return Err(failure),
            }
            columns.ids.resize(columns.times.len(), 0);
        }
    }
    if columns.times.len() as u64 == segment.rows {
        Ok(columns)
    } else {
        Err(Unread::Damage(format!("there are {} keys, but {} rows", columns.times.len(), segment.rows)))
    }
}

/// The checksum of all keys that a segment has in one field; `None` if a binlog cannot be read.
pub(super) async fn keys_in(bucket: &Bucket, path: &SegmentPath, field: i64) -> Result<Option<KeyChecksum>> {
    let mut logs: Vec<_> = bucket.list(&insert_folder(path)).try_collect().await?;
    // With storage version 3, the column groups are in a subfolder, beside other files.
    let groups = format!("{}_data/", insert_folder(path));
    if logs.iter().any(|entry| entry.key.starts_with(&groups)) {
        logs.retain(|entry| entry.key.starts_with(&groups));
    }
    let Some(first) = logs.first() else { return Ok(Some(KeyChecksum::default())) };
    let own_folder = format!("{}{field}/", insert_folder(path));

    let add_keys = async {
        let is_grouped = Parquet::is_start(&read_range(bucket, &first.key, 0..first.stat.len.min(LOG_HEAD_LEN)).await?);
        let mut sum = KeyChecksum::default();
        for entry in logs.iter().filter(|entry| is_grouped || entry.key.starts_with(&own_folder)) {
            let values = if is_grouped {
                let file = GroupFile::open(bucket, &entry.key, entry.stat.len).await?;
                if file.find(field).is_err() {
                    continue;
                }
                file.read_values(field).await?
            } else {
                read_values(bucket, &entry.key, field).await?
            };
            let keys = PrimaryKey::from_values(values).ok_or_else(|| Unread::damage(&entry.key, "it has no keys"))?;
            keys.iter().for_each(|key| sum.add(key));
        }
        Ok(sum)
    };
    ignore_damage(add_keys.await)
}
