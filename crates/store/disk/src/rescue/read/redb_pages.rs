//! Reads what is intact in Eyrie's tables without redb, which refuses a damaged file, and would repair it in place.
//!
//! ```text
//! leaf:    1 | 0 | count (2) | end of each key, unless keys have one length (4) | end of each value (4) | keys | values
//! branch:  2 | 0 | count (2) | 0 (4) | checksum of each child (16) | page number of each child (8) | keys
//! ```
//! This is redb's file format 3. None of it is trusted: each record has Eyrie's checksum, and a version is complete
//! only if number and sum of these equal those in Eyrie's header. So redb's own header is not needed either: versions
//! are found by the leaf that lists the three tables.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use eyrie_state::{Bucket, Position};

use crate::bbolt::format::{u16_at, u32_at, u64_at};
use crate::error::DecodeError;
use crate::rescue::database::{Database, Gap, History, Rows};
use crate::rescue::limits::{PAGE_LEN, TREE_DEPTH_MAX, VERSIONS_MAX};
use crate::tables::format::{self, HEADER_KEY, KEY_LEN, TableHeader};
use crate::{Error, ErrorKind};

const LEAF: u8 = 1;
const BRANCH: u8 = 2;
/// Pages in a region of the file. Also the mask of the region and of the index in a page number.
const REGION_PAGES: u64 = 1 << 20;
/// The tables, in the order of their names.
const TABLE_NAMES: [&[u8]; 3] = [b"about", b"history", b"small"];

/// Reads the newest version of the tables. If that is damaged and an earlier one is intact, returns that, too.
pub(super) fn read(name: &str, bytes: &Bytes, damage: &mut Vec<String>) -> Result<Vec<Database>, Error> {
    let mut versions = Vec::new();
    for offset in offsets(bytes) {
        versions.extend(
            version_at(bytes, offset).map_err(|what| Error::new(ErrorKind::NewerFormat, format!("{name}: {what}")))?,
        );
    }
    // A list in a free page can point to the header of a later version. Its counts then rarely fit.
    versions
        .sort_by_key(|version| std::cmp::Reverse((version.fits_header(), version.header.map(|header| header.applied))));
    versions.truncate(VERSIONS_MAX);

    let found = search_records(bytes);
    let mut databases = read_newest(name, bytes, &versions, &found, damage);
    if let Some(newer) = databases[0].with_newer_records(&found) {
        damage.push("its newest version is damaged, or was not written completely".into());
        databases.push(newer);
    }
    Ok(databases)
}

/// Returns at least one database.
fn read_newest(
    name: &str,
    file: &Bytes,
    versions: &[Version],
    found: &History,
    damage: &mut Vec<String>,
) -> Vec<Database> {
    let mut databases = versions.iter().map(|version| (version, version.read(name, file)));
    let Some((version, mut newest)) = databases.next() else {
        damage.push("the list of its tables is damaged".into());
        let mut database = Database::new(name, true);
        database.push_gap();
        database.fill_from(found);
        return vec![database];
    };
    if newest.is_complete() {
        return vec![newest];
    }

    let intact = databases.map(|(_, database)| database).find(Database::is_complete);
    if intact.as_ref().is_some_and(|intact| intact.applied == newest.applied) {
        return Vec::from_iter(intact);
    }
    damage.push(match version.header {
        None => "its header is damaged".into(),
        Some(_) if newest.gaps.is_empty() => "leases, users or members are damaged".into(),
        Some(_) => "records of keys are damaged or missing".into(),
    });
    newest.fill_from(found);
    if version.has_all_records(&newest.history) {
        newest.gaps.clear();
    }
    [newest].into_iter().chain(intact).collect()
}

/// The root of a table.
#[derive(Debug, Clone, Copy)]
struct Table {
    /// `None` if the table is empty.
    page: Option<u64>,
    len: u64,
}

/// One committed version of the tables.
#[derive(Debug)]
struct Version {
    header: Option<TableHeader>,
    history: Table,
    small: Table,
}

impl Version {
    fn fits_header(&self) -> bool {
        self.header.is_some_and(|header| (header.records, header.small) == (self.history.len, self.small.len))
    }

    fn read(&self, name: &str, file: &Bytes) -> Database {
        let mut database = Database::new(name, true);
        database.applied = self.header.map(|header| (header.applied.0.0, header.applied.1.0));
        database.buckets = self.read_small(file).unwrap_or_default();

        walk(file, self.history, Some(KEY_LEN), &mut |pair| match pair
            .and_then(|(key, value)| open_record(&key, &value))
        {
            Some((at, tombstone, record)) => database.push(at, tombstone, record),
            None => database.push_gap(),
        });
        if self.has_all_records(&database.history) {
            database.gaps.clear();
        } else if database.gaps.is_empty() || !self.fits_header() {
            database.gaps = vec![Gap::ALL];
        } else {
            database.find_gaps();
        }
        database
    }

    /// The small buckets, if all are intact.
    fn read_small(&self, file: &Bytes) -> Option<BTreeMap<Bucket, Rows>> {
        let mut buckets = BTreeMap::from(Bucket::ALL.map(|bucket| (bucket, Rows::new())));
        let mut found = TableHeader::default();
        walk(file, self.small, None, &mut |pair| {
            let Some((key, value)) = pair else { return };
            let rows = buckets.iter_mut().find(|(bucket, _)| key.first() == Some(&format::bucket_number(**bucket)));
            if let (Some((_, rows)), Ok(row)) = (rows, format::open(&key, &value)) {
                rows.push((key.slice(1..), value.slice_ref(row)));
                found.small_added(&key, &value);
            }
        });

        let header = self.header?;
        ((found.small, found.small_sum) == (header.small, header.small_sum)).then_some(buckets)
    }

    fn has_all_records(&self, history: &History) -> bool {
        let mut found = TableHeader::default();
        let mut value = Vec::new();
        for (at, (tombstone, record)) in history {
            format::encode_record(&format::key(*at), *tombstone, record, &mut value);
            found.record_added(&value);
        }
        self.header.is_some_and(|header| (found.records, found.sum) == (header.records, header.sum))
    }
}

/// The version whose list of tables is at this offset, if there is one. The error is that of a newer format.
fn version_at(file: &Bytes, offset: usize) -> Result<Option<Version>, DecodeError> {
    let pairs = if u16_at(file, offset + 2) == Some(3) { leaf(file, offset, None) } else { Vec::new() };
    let table = |index: usize| {
        // A definition has: its kind (1), the number of rows (8), whether there is a root (1), the root's page (8).
        let (_, definition) = pairs.get(index)?.as_ref().filter(|(name, _)| name == TABLE_NAMES[index])?;
        let page = u64_at(definition, 10)?;
        Some(Table { page: (definition[9] != 0).then_some(page), len: u64_at(definition, 1)? })
    };
    let (Some(about), Some(history), Some(small)) = (table(0), table(1), table(2)) else { return Ok(None) };

    let mut header = None;
    walk(file, about, Some(1), &mut |pair| {
        if let Some((_, value)) = pair.filter(|(_, value)| format::open(&[HEADER_KEY], value).is_ok()) {
            header = Some(TableHeader::decode(&value));
        }
    });
    Ok(Some(Version { header: header.transpose()?, history, small }))
}

/// The records in all pages, also in free ones. A record never changes, but it may have been compacted since.
fn search_records(file: &Bytes) -> History {
    let pairs = offsets(file).flat_map(|offset| leaf(file, offset, Some(KEY_LEN))).flatten();
    let records = pairs.filter_map(|(key, value)| open_record(&key, &value));
    records.map(|(at, tombstone, record)| (at, (tombstone, record))).collect()
}

fn open_record(key: &[u8], value: &Bytes) -> Option<(Position, bool, Bytes)> {
    let (tombstone, record) = format::open_record(key, value).ok()?;
    Some((format::position(key.try_into().ok()?), tombstone, value.slice_ref(record)))
}

/// Visits the pairs of a table in order, and `None` for each place that is lost.
fn walk(file: &Bytes, table: Table, key_len: Option<usize>, visit: &mut dyn FnMut(Option<(Bytes, Bytes)>)) {
    let mut visited = BTreeSet::new();
    let mut stack = Vec::from_iter(table.page.map(|page| (page, 0)));
    while let Some((page, depth)) = stack.pop() {
        let offset = offset_of(page).filter(|offset| depth < TREE_DEPTH_MAX && visited.insert(*offset));
        if let Some(children) = offset.and_then(|offset| children(file, offset)) {
            stack.extend(children.into_iter().rev().map(|child| (child, depth + 1)));
            continue;
        }

        let pairs = offset.map(|offset| leaf(file, offset, key_len)).unwrap_or_default();
        if pairs.is_empty() {
            visit(None);
        }
        pairs.into_iter().for_each(&mut *visit);
    }
}

fn children(file: &[u8], offset: usize) -> Option<Vec<u64>> {
    let page = file.get(offset..).filter(|page| page.first() == Some(&BRANCH))?;
    let count = usize::from(u16_at(page, 2)?) + 1;
    (0..count).map(|index| u64_at(page, 8 + 16 * count + 8 * index)).collect()
}

/// The pairs of the leaf at this offset, `None` for those with invalid bounds. Empty if there is no leaf.
fn leaf(file: &Bytes, offset: usize, key_len: Option<usize>) -> Vec<Option<(Bytes, Bytes)>> {
    let page = file.slice(offset.min(file.len())..);
    let (Some(&LEAF), Some(count)) = (page.first(), u16_at(&page, 2).map(usize::from)) else { return Vec::new() };
    let value_ends = if key_len.is_some() { 4 } else { 4 + 4 * count };
    let keys = value_ends + 4 * count;

    let number = |at: usize| u32_at(&page, at).map(|number| number as usize);
    let key_start = |index: usize| match key_len {
        _ if index == 0 => Some(keys),
        Some(len) => Some(keys + len * index),
        None => number(4 * index),
    };
    let value_start = |index: usize| if index == 0 { key_start(count) } else { number(value_ends + 4 * (index - 1)) };
    let slice = |begin: usize, end: usize| (begin < end && end <= page.len()).then(|| page.slice(begin..end));
    let pair = |index: usize| {
        Some((slice(key_start(index)?, key_start(index + 1)?)?, slice(value_start(index)?, value_start(index + 1)?)?))
    };
    (0..count).map(pair).collect()
}

/// A page number has the index in its region (20 bits), the region (20), and at bit 59 the logarithm of the page's size.
fn offset_of(page: u64) -> Option<usize> {
    let index = ((page % REGION_PAGES) << (page >> 59)) % REGION_PAGES;
    let region = page / REGION_PAGES % REGION_PAGES;
    usize::try_from(1 + region * REGION_PAGES + index).ok()?.checked_mul(PAGE_LEN)
}

fn offsets(file: &[u8]) -> impl Iterator<Item = usize> + use<> {
    (PAGE_LEN..file.len()).step_by(PAGE_LEN)
}
