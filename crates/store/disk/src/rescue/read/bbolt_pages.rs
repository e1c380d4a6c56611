//! Reads what is intact in etcd's database: skips damaged pages, and searches unreferenced ones for their records.
//!
//! Pages have no checksums. A page counts as intact if its structure is, and a record if it fits its position.

use std::collections::BTreeSet;

use bytes::Bytes;
use eyrie_state::record::{self, META_COMPACT_FINISHED, META_COMPACT_SCHEDULED, META_RAISED, parse_position_key};
use eyrie_state::{Bucket, Position};

use crate::bbolt::format::{FIRST_DATA_PAGE, Meta, PAGE_HEADER_LEN, PageHeader};
use crate::bbolt::page::{BucketRoot, TreePage};
use crate::error::DecodeError::{self, Corrupt};
use crate::rescue::database::{Database, History, Rows};
use crate::rescue::limits::{PAGE_LEN, TREE_DEPTH_MAX};
use crate::snapshot::check_row;
use crate::storage_version::{self, STORAGE_VERSION};
use crate::{Error, ErrorKind};

const KEY_BUCKET: &[u8] = b"key";
/// The page sizes of the systems on which etcd runs.
const PAGE_LENS: [usize; 4] = [PAGE_LEN, 8 << 10, 16 << 10, 64 << 10];

/// Reads the newest version of the database. If that is damaged and the one before is intact, returns that, too.
pub(super) fn read(name: &str, bytes: &Bytes, damage: &mut Vec<String>) -> Result<Vec<Database>, Error> {
    let meta_at = |offset: usize| Meta::decode(bytes.get(offset + PAGE_HEADER_LEN..)?).ok();
    let mut metas: Vec<Meta> = meta_at(0).into_iter().chain(PAGE_LENS.into_iter().find_map(meta_at)).collect();
    metas.retain(|meta| PAGE_LENS.contains(&(meta.page_size as usize)));
    metas.sort_by_key(|meta| std::cmp::Reverse(meta.txid));
    if metas.len() < 2 {
        damage.push(if metas.is_empty() { "both meta pages are damaged" } else { "a meta page is damaged" }.into());
    }

    let file = PageFile { name, bytes, page_len: metas.first().map_or(PAGE_LEN, |meta| meta.page_size as usize) };
    let mut versions = vec![file.read_version(metas.first().map(|meta| meta.root), damage)];
    if !versions[0].is_complete() {
        let older = metas.get(1).map(|meta| file.read_version(Some(meta.root), &mut Vec::new()));
        if versions[0].buckets.is_empty() {
            versions[0] =
                older.clone().filter(|older| !older.buckets.is_empty()).unwrap_or_else(|| file.search_version());
        }
        versions[0].fill_from(&file.search_records());
        versions.extend(older.filter(Database::is_complete));
    } else if metas.len() < 2 {
        versions.extend(versions[0].with_newer_records(&file.search_records()));
    }

    // An unreadable version is damage, like any other in a row that is not copied.
    let meta_rows = versions[0].buckets.get(&Bucket::Meta).into_iter().flatten();
    for (_, release) in meta_rows.filter(|(key, _)| key == STORAGE_VERSION) {
        if std::str::from_utf8(release).is_ok_and(|text| text.parse::<storage_version::StorageVersion>().is_ok()) {
            storage_version::check(Some(release)).map_err(|error| Error::new(ErrorKind::NotRescuable, error.what))?;
        }
    }
    Ok(versions)
}

struct PageFile<'a> {
    name: &'a str,
    bytes: &'a Bytes,
    page_len: usize,
}

/// One pass over the trees of a version.
struct Walk<'a> {
    file: &'a PageFile<'a>,
    visited: BTreeSet<u64>,
    damage: &'a mut Vec<String>,
}

/// Receives each leaf of a tree in order, or `None` for a subtree that is lost.
type VisitLeaf<'a> = dyn FnMut(Option<&TreePage>) + 'a;

impl PageFile<'_> {
    fn read_version(&self, root: Option<u64>, damage: &mut Vec<String>) -> Database {
        let mut database = Database::new(self.name, false);
        let mut walk = Walk { file: self, visited: BTreeSet::new(), damage };
        let roots = root.map(|root| walk.bucket_roots(root)).unwrap_or_default();
        let root_of = |name: &[u8]| roots.iter().find(|(known, _)| known == name).map(|(_, root)| root.clone());

        for bucket in Bucket::ALL {
            match root_of(bucket.name().as_bytes()).and_then(|root| walk.rows(bucket, root)) {
                Some(rows) => drop(database.buckets.insert(bucket, rows)),
                None if roots.is_empty() => {}
                None => walk.damage.push(format!("bucket {} is damaged", bucket.name())),
            }
        }

        let mut bump = None;
        let mut damaged_records = 0;
        let mut add_leaf = |leaf: Option<&TreePage>| {
            let Some(leaf) = leaf else { return database.push_gap() };
            for (name, bytes) in (0..leaf.count()).map(|index| leaf.pair(index)) {
                match parse_record(&name, &bytes) {
                    Some((at, tombstone)) => database.push(at, tombstone, bytes),
                    // `etcdutl snapshot restore --bump-revision` writes an empty record.
                    None if bytes.is_empty() => bump = Some(name),
                    None => {
                        damaged_records += 1;
                        database.push_gap();
                    }
                }
            }
        };
        match root_of(KEY_BUCKET) {
            Some(root) => walk.bucket(root, &mut add_leaf),
            None => add_leaf(None),
        }

        read_meta(&mut database, bump, damage);
        let known_gaps = database.gaps.len();
        database.find_gaps();
        if damaged_records > 0 || database.gaps.len() > known_gaps {
            damage.push("records of keys are damaged or missing".into());
        }
        database
    }

    /// The version of the newest root page that is left. Its pages may have been reused, so it never counts as complete.
    fn search_version(&self) -> Database {
        let is_root = |page: &TreePage| (0..page.count()).any(|at| page.is_bucket(at) && page.key(at) == KEY_BUCKET);
        let applied = |root: &u64| {
            let mut walk = Walk { file: self, visited: BTreeSet::new(), damage: &mut Vec::new() };
            let (_, meta) = walk.bucket_roots(*root).into_iter().find(|(name, _)| name == Bucket::Meta.name())?;
            number(&walk.rows(Bucket::Meta, meta)?, b"consistent_index")
        };
        let root = self.leaves().filter(|(_, page)| is_root(page)).map(|(id, _)| id).max_by_key(applied);

        let mut database = self.read_version(root, &mut Vec::new());
        database.applied = None;
        database.push_gap();
        database
    }

    /// The records in all pages, also in free ones. A record never changes, but it may have been compacted since.
    fn search_records(&self) -> History {
        let mut history = History::new();
        for (id, leaf) in self.leaves() {
            // The overflow pages of a free page may have been reused. They then begin with their own ID.
            let is_reused = |number: usize| self.page(id + number as u64).is_ok();
            let intact = |index: &usize| !(1..leaf.pair_end(*index).div_ceil(self.page_len)).any(is_reused);
            for (name, bytes) in (0..leaf.count()).take_while(intact).map(|index| leaf.pair(index)) {
                if let Some((at, tombstone)) = parse_record(&name, &bytes) {
                    history.insert(at, (tombstone, bytes));
                }
            }
        }
        history
    }

    fn leaves(&self) -> impl Iterator<Item = (u64, TreePage)> {
        let ids = FIRST_DATA_PAGE..(self.bytes.len() / self.page_len) as u64;
        ids.filter_map(|id| Some((id, self.page(id).ok().filter(TreePage::is_leaf)?)))
    }

    fn page(&self, id: u64) -> Result<TreePage, DecodeError> {
        let outside = Corrupt("it is outside the file");
        let begin = usize::try_from(id).ok().and_then(|id| id.checked_mul(self.page_len)).ok_or(outside)?;
        let header = self.bytes.get(begin..).and_then(PageHeader::decode).ok_or(outside)?;
        if header.id != id || id < FIRST_DATA_PAGE {
            return Err(Corrupt("its header is damaged"));
        }

        let end = begin.saturating_add((header.overflow as usize + 1).saturating_mul(self.page_len));
        parse_page(self.bytes.slice(begin..end.min(self.bytes.len())))
    }
}

impl Walk<'_> {
    fn bucket_roots(&mut self, root: u64) -> Vec<(Bytes, BucketRoot)> {
        let mut roots = Vec::new();
        self.bucket(BucketRoot::Page(root), &mut |leaf| {
            if let Some(leaf) = leaf {
                let buckets = (0..leaf.count()).filter(|index| leaf.is_bucket(*index));
                roots.extend(buckets.map(|index| (leaf.pair(index).0, leaf.bucket(index))));
            }
        });
        roots
    }

    /// The rows of a small bucket, if all are intact.
    fn rows(&mut self, bucket: Bucket, root: BucketRoot) -> Option<Rows> {
        let mut rows = Rows::new();
        let mut is_intact = true;
        self.bucket(root, &mut |leaf| match leaf {
            Some(leaf) => rows.extend((0..leaf.count()).map(|index| leaf.pair(index))),
            None => is_intact = false,
        });

        let is_valid = |(key, value): &(Bytes, Bytes)| match (bucket, &key[..]) {
            (Bucket::Auth, record::AUTH_ENABLED) => matches!(value[..], [0 | 1]),
            (Bucket::Auth, key) => key == record::AUTH_REVISION && value.len() == 8,
            (Bucket::Cluster, _) => std::str::from_utf8(value).is_ok(),
            _ => check_row(bucket, key, value).is_ok(),
        };
        (is_intact && rows.iter().all(is_valid)).then_some(rows)
    }

    fn bucket(&mut self, root: BucketRoot, visit: &mut VisitLeaf<'_>) {
        match root {
            BucketRoot::Page(id) => self.subtree(id, (None, None), 0, visit),
            BucketRoot::Inline(bytes) => {
                // An inline page ends with its last element, so a lost count shows.
                let len = bytes.len();
                let is_intact = |page: &TreePage| page.is_leaf() && (page.count() > 0 || len == PAGE_HEADER_LEN);
                visit(parse_page(bytes).ok().filter(is_intact).as_ref());
            }
        }
    }

    /// `bounds` are the lowest key of the subtree, and that of the next one.
    fn subtree(&mut self, id: u64, bounds: (Option<&[u8]>, Option<&[u8]>), depth: usize, visit: &mut VisitLeaf<'_>) {
        let (low, high) = bounds;
        let page = self.file.page(id).and_then(|page| match page.count().checked_sub(1) {
            None if depth == 0 => Ok(page),
            Some(last) if low.is_none_or(|low| low <= page.key(0)) && high.is_none_or(|high| page.key(last) < high) => {
                if depth < TREE_DEPTH_MAX && self.visited.insert(id) {
                    Ok(page)
                } else {
                    Err(Corrupt("it is used twice"))
                }
            }
            _ => Err(Corrupt("its keys do not belong there")),
        });

        match page {
            Err(what) => {
                self.damage.push(format!("page {id}: {what}"));
                visit(None);
            }
            Ok(page) if page.is_leaf() => visit(Some(&page)),
            Ok(page) => {
                for index in 0..page.count() {
                    let next = if index + 1 < page.count() { Some(page.key(index + 1)) } else { high };
                    self.subtree(page.child(index), (Some(page.key(index)), next), depth + 1, visit);
                }
            }
        }
    }
}

fn parse_page(bytes: Bytes) -> Result<TreePage, DecodeError> {
    let page = TreePage::parse(bytes)?;
    if page.is_packed() { Ok(page) } else { Err(Corrupt("its element table is damaged")) }
}

/// The position of a record and whether it is a tombstone, if the record fits them.
fn parse_record(name: &[u8], bytes: &[u8]) -> Option<(Position, bool)> {
    let (at, tombstone) = parse_position_key(name)?;
    let view = record::view(bytes).ok()?;
    let fits = if tombstone {
        view.key.end == bytes.len()
    } else {
        let is_used_up = view.lease.0 != 0 || view.value.is_empty() || view.value.end == bytes.len();
        is_used_up && view.mod_revision == at.main && (1..=at.main).contains(&view.create_revision) && view.version > 0
    };
    (fits && (2..i64::MAX / 2).contains(&at.main)).then_some((at, tombstone))
}

/// Reads the log position, and drops bucket `meta` if it contradicts the history. `bump`: the name of the last empty record.
fn read_meta(database: &mut Database, bump: Option<Bytes>, damage: &mut Vec<String>) {
    let has_bump = bump.is_some();
    let Some(rows) = database.buckets.get_mut(&Bucket::Meta) else { return };
    let raised = bump.filter(|name| parse_position_key(name).is_some());
    rows.extend(raised.map(|name| (Bytes::from_static(META_RAISED), name)));
    let index = number(rows, b"consistent_index").filter(|index| *index < u64::MAX / 2);
    database.applied = index.map(|index| (index, number(rows, b"term").unwrap_or(0)));

    // A finished compaction may have removed the newest records, if they were deletions.
    let is_finished = database.mark(META_COMPACT_SCHEDULED) == database.mark(META_COMPACT_FINISHED);
    let is_ahead = database.compacted() > Some(database.newest());
    if is_ahead && !is_finished && !has_bump {
        damage.push("bucket meta is damaged".into());
        database.buckets.remove(&Bucket::Meta);
    }
}

fn number(rows: &Rows, name: &[u8]) -> Option<u64> {
    let (_, value) = rows.iter().find(|(key, _)| key == name)?;
    Some(u64::from_be_bytes(value[..].try_into().ok()?))
}
