//! Scans keys, timestamps and deletes to find the live rows: one partition at a time, in several passes if memory is
//! limited.

use std::collections::BTreeMap;

use eyrie_milvus::binlog::{self, Values};
use eyrie_milvus::ids::SegmentPath;
use eyrie_milvus::salvage::schema::{ObservedSchema, ROW_ID_FIELD, TIME_FIELD};
use eyrie_milvus::salvage::{
    KeyChecksum, KeyPartition, KeyScan, PrimaryKey, Rows, SegmentCounts, SegmentOrder, delete,
};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use futures::StreamExt;

use super::source::{Source, delta_key, insert_key};
use super::{ALL_PARTITIONS, Counted, FoundCollection, FoundSegment, Verdict};
use crate::limits::{LOG_LEN_MAX, SALVAGE_SEGMENTS_READ};
use crate::repository::compression::inflate;
use crate::{Error, ErrorKind, Result};

/// Memory per row or delete in a scan, in bytes, without string keys.
const ROW_LEN: u64 = 48;
/// Maximum expansion factor of string columns when they are decompressed.
const TEXTS_GROW: u64 = 6;

/// Why a binlog can't be read: corruption, which is reported, or a storage error, which aborts the scan.
enum Unread {
    Damage(String),
    Store(Error),
}

impl From<storage::Error> for Unread {
    fn from(error: storage::Error) -> Unread {
        match error.kind {
            storage::ErrorKind::NotFound | storage::ErrorKind::Damaged => Unread::Damage(error.cause),
            _ => Unread::Store(error.into()),
        }
    }
}

type Read<T> = std::result::Result<T, Unread>;

/// Keys and timestamps of a segment, in the order of its binlogs.
struct Columns {
    keys: Vec<Values>,
    times: Vec<i64>,
}

impl Columns {
    fn each(&self, mut row: impl FnMut(u32, PrimaryKey, u64)) {
        let mut place = 0u32;
        let mut insert = |key: PrimaryKey| {
            row(place, key, self.times[place as usize] as u64);
            place += 1;
        };
        for keys in &self.keys {
            match keys {
                Values::Numbers(numbers) => numbers.iter().for_each(|number| insert(PrimaryKey::Number(*number))),
                Values::Texts(texts) => texts.iter().for_each(|text| insert(PrimaryKey::Text(text.as_slice().into()))),
                Values::Fixed(..) => {}
            }
        }
    }
}

/// Reads one segment to detect whether Milvus generated the keys.
pub(super) async fn detect_generated_keys(
    source: &Source,
    key: i64,
    seen: &mut ObservedSchema,
    segments: &[FoundSegment],
) -> Result<()> {
    let sound = |segment: &&FoundSegment| segment.is_counted() && segment.logs.inserts.contains_key(&key);
    let Some(segment) = segments.iter().find(sound) else { return Ok(()) };
    let first = async |field: i64| -> Read<Option<Values>> {
        let log = segment.logs.inserts.get(&field).and_then(|logs| logs.first_key_value());
        let Some((log, _)) = log else { return Ok(None) };
        values(source.bucket(), &insert_key(&segment.path, field, *log)).await.map(Some)
    };
    let both = async { Ok((first(key).await?, first(ROW_ID_FIELD).await?)) };
    match both.await {
        Ok((Some(keys), Some(ids))) => seen.keys_are_row_ids = Some(keys == ids),
        Ok(_) | Err(Unread::Damage(_)) => {}
        Err(Unread::Store(failure)) => return Err(failure),
    }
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
                Error::new(ErrorKind::Damaged, what).advise("select segments manually with --segments")
            })?;
        }
        let choice = SegmentOrder::of(&tally, &rows);
        return Ok(Some(Counted { partition, segments, slices, choice }));
    }
}

/// Determines the selected rows of segments from which only a part is taken.
pub(super) async fn taken(
    source: &Source,
    key: i64,
    found: &mut FoundCollection,
) -> Result<(BTreeMap<SegmentPath, Rows>, KeyChecksum)> {
    let (mut some, mut sum) = (BTreeMap::new(), KeyChecksum::default());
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
    found
        .segments
        .iter()
        .filter(move |segment| matches!(segment.path.partition.0, id if id == partition || id == ALL_PARTITIONS))
}

/// The number of passes for a partition that keeps each within the memory limit.
fn slices(found: &FoundCollection, partition: i64, key: i64) -> u64 {
    let texts = found.seen.fields.get(&key).is_some_and(|field| field.data_type != 5);
    let rows: u64 = rows_of(found, partition)
        .map(|segment| {
            let keys: u64 = segment.logs.inserts.get(&key).map_or(0, |logs| logs.values().sum());
            segment.rows * ROW_LEN + if texts { keys * TEXTS_GROW } else { 0 }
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
        let read = values(source.bucket(), &key).await;
        (path, key, read)
    });
    let mut read = read.buffered(SALVAGE_SEGMENTS_READ);
    while let Some((path, key, read)) = read.next().await {
        let mut bad = |why: String| {
            let line = format!("{key}: {why}");
            if first && !found.bad_deletes.contains(&line) {
                found.bad_deletes.push(line);
            }
        };
        match read {
            Ok(Values::Texts(lines)) => {
                for line in &lines {
                    match delete(line) {
                        Some((key, at)) => key_scan.delete(&key, at),
                        None => bad("it contains a delete in an unknown format".into()),
                    }
                }
                *counts.entry(path).or_default() += lines.len() as u64;
            }
            Ok(_) => bad("it is not a delta log".into()),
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
    let (mut damaged, mut spans) = (Vec::new(), Vec::new());
    {
        let segments = paths.iter().enumerate().filter_map(|(n, path)| Some((n, found.segment(path)?)));
        let read = futures::stream::iter(segments)
            .map(|(n, segment)| async move { (n as u32, segment, columns(source.bucket(), segment, key).await) });
        let mut read = read.buffer_unordered(SALVAGE_SEGMENTS_READ);
        while let Some((n, segment, columns)) = read.next().await {
            match columns {
                Ok(columns) => {
                    let mut span = Span::default();
                    columns.each(|place, key, at| {
                        key_scan.row(n, place, &key, at);
                        if first {
                            span.add(key, at);
                        }
                    });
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
    for (path, span) in spans.into_iter().filter(|_| first) {
        found.seen.key_len_max = found.seen.key_len_max.max(span.longest);
        if let Some(segment) = found.segment_mut(&path) {
            (segment.keys, segment.times) = (span.keys, span.times);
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
    let ids = |elsewhere: &std::collections::BTreeSet<u32>| {
        elsewhere.iter().map(|n| counted.segments[*n as usize].segment).collect::<Vec<_>>()
    };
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
    let none = || Unread::Damage(format!("the binlogs of the primary key, field {key}, are missing"));
    let key_logs = segment.logs.inserts.get(&key).ok_or_else(none)?;
    let time_logs = segment.logs.inserts.get(&TIME_FIELD).ok_or_else(none)?;
    let mut columns = Columns { keys: Vec::new(), times: Vec::new() };
    for (key_log, time_log) in key_logs.keys().zip(time_logs.keys()) {
        let name = insert_key(&segment.path, key, *key_log);
        let keys = values(bucket, &name).await?;
        let times = values(bucket, &insert_key(&segment.path, TIME_FIELD, *time_log)).await?;
        match (&keys, times) {
            (Values::Numbers(_) | Values::Texts(_), Values::Numbers(times)) if keys.len() == times.len() => {
                columns.times.extend(times);
                columns.keys.push(keys);
            }
            _ => {
                return Err(Unread::Damage(format!(
                    "{name}: keys and timestamps differ in number, or have unexpected types"
                )));
            }
        }
    }
    if columns.times.len() as u64 == segment.rows {
        Ok(columns)
    } else {
        Err(Unread::Damage(format!("there are {} keys, but {} rows", columns.times.len(), segment.rows)))
    }
}

/// Reads all values of one binlog.
async fn values(bucket: &Bucket, key: &str) -> Read<Values> {
    let bytes = bucket.read_max(key, LOG_LEN_MAX).await?;
    let damage = |bad: eyrie_milvus::Error| Unread::Damage(format!("{key}: {bad}"));
    binlog::Log::read(&bytes).and_then(|log| log.values(&inflate)).map_err(damage)
}

/// The checksum of all keys in the binlogs of one field of a segment.
pub(super) async fn keys_in(bucket: &Bucket, path: &SegmentPath, field: i64) -> Result<Option<KeyChecksum>> {
    use futures::TryStreamExt;
    let mut sum = KeyChecksum::default();
    let logs: Vec<_> = bucket.list(&format!("{}{field}/", super::source::insert_folder(path))).try_collect().await?;
    for entry in logs {
        match values(bucket, &entry.key).await {
            Ok(Values::Numbers(numbers)) => numbers.into_iter().for_each(|number| sum.add(&PrimaryKey::Number(number))),
            Ok(Values::Texts(texts)) => texts.into_iter().for_each(|text| sum.add(&PrimaryKey::Text(text.into()))),
            Ok(Values::Fixed(..)) | Err(Unread::Damage(_)) => return Ok(None),
            Err(Unread::Store(failure)) => return Err(failure),
        }
    }
    Ok(Some(sum))
}
