//! `salvage`: recovers rows from Milvus's bucket after its metadata was lost.
//!
//! ```text
//! list     list binlogs ─▶ header and footer of each ─▶ scan keys, timestamps and deletes ─▶ verdict on each segment
//! restore  the same ─▶ check the schema ─▶ plan ─▶ create the collection ─▶ import complete segments in place, and
//!          selected rows of others, and column groups, as new binlogs ─▶ compare row counts and keys with the selection
//! ```
//!
//! `eyrie_milvus_formats::salvage` documents which results are certain and which are heuristic. The source bucket is never
//! written to; rewritten binlogs go to `salvage-temp-…` in the storage of the target Milvus.

mod column_group;
mod file;
mod file_footers;
mod key_scan;
mod nested;
mod restore_rows;
mod rewrite;
mod source;
mod unread;

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;
use eyrie_milvus_formats::LogKind;
use eyrie_milvus_formats::ids::{SegmentId, SegmentPath};
use eyrie_milvus_formats::logical::meta::ALL_PARTITIONS;
use eyrie_milvus_formats::salvage::schema::{ObservedField, ObservedSchema};
use eyrie_milvus_formats::salvage::{PrimaryKey, SegmentOrder};
use eyrie_object_storage::progress::Reporter;
use eyrie_text::{advice, command};

pub use self::file::read_schema;
pub use self::restore_rows::{ImportMethod, RecoveryReport, SalvagePlan, Step, Wanted, plan, restore_collection};
use self::source::Listing;
pub use self::source::Source;
use crate::limits::KEY_SCAN_LEN_MAX;
use crate::{Error, ErrorKind, Result};

/// Selects what to scan.
#[derive(Debug, Clone, Default)]
pub struct Pick {
    /// Only this collection.
    pub collection: Option<i64>,
    /// Only rows of these segments; deletes of all segments apply.
    pub segments: Option<BTreeSet<i64>>,
    /// Field id of the primary key, if the user specified it.
    pub key: Option<i64>,
    /// Memory limit per pass in bytes; default [`KEY_SCAN_LEN_MAX`].
    pub memory: Option<u64>,
}

/// What a bucket contains of one collection.
#[derive(Debug, Clone)]
pub struct FoundCollection {
    /// Schema information from its binlogs.
    pub seen: ObservedSchema,
    /// Segments, ordered by path.
    pub segments: Vec<FoundSegment>,
    /// The segments of storage version 3, which are not read, each with the size of its files in bytes.
    pub unsupported: BTreeMap<SegmentPath, u64>,
    /// Unreadable delta logs: rows that they deleted may reappear.
    pub bad_deletes: Vec<String>,
    /// Number of objects with names that Milvus does not use.
    pub foreign: u64,
    memory: u64,
    /// Scan results, needed to select rows later.
    counted: Vec<Counted>,
}

#[derive(Debug, Clone)]
pub struct FoundSegment {
    pub path: SegmentPath,
    /// Number of rows, including deleted ones.
    pub rows: u64,
    /// Number of live rows without duplicates.
    pub alive: u64,
    /// Number of live rows that are taken from this segment.
    pub own: u64,
    /// Number of deleted rows.
    pub deleted: u64,
    /// Number of duplicate rows within the segment.
    pub doubles: u64,
    /// Number of rows taken from this segment that no other segment has.
    pub alone: u64,
    /// Smallest and largest key.
    pub keys: Option<(PrimaryKey, PrimaryKey)>,
    /// Hybrid timestamps of the first and last row.
    pub times: Option<(u64, u64)>,
    /// Number of deletes.
    pub deletes: u64,
    /// Size of the binlogs in bytes.
    pub len: u64,
    /// Whether an index was built for it.
    pub indexed: bool,
    pub verdict: Verdict,
    pub(crate) logs: Logs,
}

/// State of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// All live rows are taken from it.
    Live,
    /// Some live rows are taken from these segments, the others from it.
    Partly(Vec<SegmentId>),
    /// All live rows are taken from these segments: it was compacted.
    LeftBehind(Vec<SegmentId>),
    /// All rows were deleted.
    Emptied,
    /// Contains only deletes.
    Deletes,
    /// Corrupt or incomplete, for these reasons.
    Damaged(Vec<String>),
    /// Not selected.
    NotChosen,
}

impl Verdict {
    /// Short name.
    pub fn word(&self) -> &'static str {
        match self {
            Verdict::Live => "live",
            Verdict::Partly(_) => "partly",
            Verdict::LeftBehind(_) => "left behind",
            Verdict::Emptied => "emptied",
            Verdict::Deletes => "deletes",
            Verdict::Damaged(_) => "DAMAGED",
            Verdict::NotChosen => "not chosen",
        }
    }
}

/// Binlogs of one segment, with their lengths.
#[derive(Debug, Clone, Default)]
pub(crate) struct Logs {
    /// Insert logs by folder and id. A folder is a field, or a column group.
    inserts: BTreeMap<i64, BTreeMap<i64, u64>>,
    deltas: BTreeMap<i64, u64>,
    /// Field types.
    fields: BTreeMap<i64, ObservedField>,
    /// Row counts: the nth binlog of every field has the same rows.
    batches: Vec<u64>,
    /// With column groups: the folder of each field, its name, and the size of its values in bytes.
    groups: BTreeMap<i64, i64>,
    names: BTreeMap<i64, String>,
    plain_lens: BTreeMap<i64, u64>,
    /// The highest ID among the fields that its column groups list for the segment.
    last_listed_field: Option<i64>,
}

impl Logs {
    /// Whether the segment has storage version 2.
    fn is_grouped(&self) -> bool {
        !self.groups.is_empty()
    }

    /// The folder with the values of a field, and its logs.
    fn of_field(&self, field: i64) -> Option<(i64, &BTreeMap<i64, u64>)> {
        let folder = if self.is_grouped() { *self.groups.get(&field)? } else { field };
        Some((folder, self.inserts.get(&folder)?))
    }
}

/// Segments of one partition in scan order, and which rows to take from each.
#[derive(Debug, Clone)]
struct Counted {
    partition: i64,
    segments: Vec<SegmentPath>,
    slices: u64,
    choice: SegmentOrder,
}

impl FoundCollection {
    /// Number of live rows without duplicates.
    pub fn rows(&self) -> u64 {
        self.segments.iter().map(|segment| segment.own).sum()
    }

    /// Refuses a collection with segments of storage version 3. Without them, rows would be missing; and the other
    /// segments may be their leftovers, with rows that were deleted since.
    ///
    /// # Errors
    /// It has such segments.
    pub fn check_supported(&self) -> Result<()> {
        if self.unsupported.is_empty() {
            return Ok(());
        }
        let what = format!(
            "collection {} has {} of storage version 3, which salvage cannot read; nothing was changed",
            self.seen.collection,
            eyrie_text::plural(self.unsupported.len() as u64, "segment")
        );
        Err(Error::new(ErrorKind::Unsupported, what).advise(advice!(
            "keep a copy of the bucket (eyrie mirror). These rows need Milvus's metadata: restore it from a backup of \
             etcd, or use `{}`",
            command!("restore --collection NAME")
        )))
    }

    /// A warning about the segments that an import of Milvus 3.0 may have written, if there are any. Those have column
    /// groups, and one timestamp for all rows.
    pub fn describe_possible_imports(&self) -> Option<String> {
        let may_be_imported = |segment: &&FoundSegment| {
            segment.logs.is_grouped() && segment.times.is_some_and(|(first, last)| first == last)
        };
        let segments = || self.segments.iter().filter(may_be_imported).filter(|one| one.own > 0 || one.deleted > 0);
        let ids: Vec<String> = segments().map(|segment| segment.path.segment.to_string()).collect();
        if ids.is_empty() {
            return None;
        }

        let mut text = format!(
            "these segments may be from imports: {}. If Milvus 3.0 wrote them, the bucket does not show whether an \
             import was committed: the rows of an aborted import are restored too, unless you exclude its segments \
             with --segments",
            ids.join(", ")
        );
        if segments().any(|segment| segment.deleted > 0) {
            text += ". Deleted rows of these segments are left out even if the delete preceded the commit, although \
                Milvus ignores such a delete";
        }
        Some(text)
    }

    /// Damaged segments, with the reasons.
    pub fn damaged(&self) -> impl Iterator<Item = (&FoundSegment, &[String])> {
        self.segments.iter().filter_map(|segment| match &segment.verdict {
            Verdict::Damaged(why) => Some((segment, why.as_slice())),
            _ => None,
        })
    }

    fn segment(&self, path: &SegmentPath) -> Option<&FoundSegment> {
        let at = self.segments.binary_search_by_key(path, |segment| segment.path).ok()?;
        self.segments.get(at)
    }

    fn segment_mut(&mut self, path: &SegmentPath) -> Option<&mut FoundSegment> {
        let at = self.segments.binary_search_by_key(path, |segment| segment.path).ok()?;
        self.segments.get_mut(at)
    }
}

/// Scans a bucket: the selected collection, or all that have binlogs.
///
/// # Errors
/// The storage failed, or rows are distributed in a way that compaction can't produce. Unreadable data is reported in
/// [`FoundCollection`].
#[boxed(?Send)]
pub async fn look(source: &Source, pick: &Pick, reporter: &Reporter) -> Result<Vec<FoundCollection>> {
    let collections = match pick.collection {
        Some(collection) => vec![collection],
        None => source.collections().await?,
    };
    let indexed = source.indexed().await?;
    let mut all = Vec::new();
    for collection in collections {
        if let Some(mut found) = inspect_collection(source, collection, pick, reporter).await? {
            for segment in &mut found.segments {
                segment.indexed = indexed.contains(&(segment.path.partition.0, segment.path.segment.0));
            }
            all.push(found);
        }
    }
    Ok(all)
}

async fn inspect_collection(
    source: &Source,
    collection: i64,
    pick: &Pick,
    reporter: &Reporter,
) -> Result<Option<FoundCollection>> {
    reporter.step(format!("collection {collection}: listing binlogs"));
    let Listing { segments: logs, folders, foreign } = source.logs(collection).await?;
    if logs.is_empty() && folders.is_empty() {
        return Ok(None);
    }
    reporter.step(format!(
        "collection {collection}: reading headers and footers of the binlogs of {}",
        eyrie_text::plural(logs.len() as u64, "segment")
    ));
    let mut segments = file_footers::read(source, logs, reporter).await?;
    let mut seen = file_footers::agree(collection, &mut segments);
    seen.key = source.key_field(collection).await?;
    seen.term_fields = source.fields_with_logs(LogKind::Bm25, collection).await?;
    let key = pick.key.or_else(|| seen.likely_key());
    if let Some(key) = key {
        reporter.step(format!("collection {collection}: reading keys, timestamps and deletes"));
        key_scan::detect_generated_keys(source, key, &mut seen, &segments).await?;
    }
    let memory = pick.memory.unwrap_or(KEY_SCAN_LEN_MAX).max(1);
    let mut found = FoundCollection {
        seen,
        segments,
        unsupported: folders,
        bad_deletes: Default::default(),
        foreign,
        memory,
        counted: Default::default(),
    };
    if let Some(chosen) = &pick.segments {
        for segment in &mut found.segments {
            let deletes_only = segment.verdict == Verdict::Deletes;
            if !chosen.contains(&segment.path.segment.0) && !deletes_only {
                segment.verdict = Verdict::NotChosen;
            }
        }
    }
    key_scan::count(source, key, &mut found, reporter).await?;
    Ok(Some(found))
}

impl FoundSegment {
    /// The position of its first binlog that is not empty.
    fn first_batch_with_rows(&self) -> Option<usize> {
        self.logs.batches.iter().position(|rows| *rows > 0)
    }

    /// Whether the segment's rows are scanned.
    fn is_counted(&self) -> bool {
        !self.logs.inserts.is_empty() && !matches!(self.verdict, Verdict::Damaged(_) | Verdict::NotChosen)
    }
}

/// A requested collection has no rows.
fn nothing(collection: i64, source: &Source) -> Error {
    let what = format!("there are no binlogs of collection {collection} in {source}");
    Error::new(ErrorKind::NotFound, what)
        .advise("run `salvage list` to see the existing collections; check --bucket and --root-path")
}
