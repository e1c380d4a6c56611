//! The entries of the archived objects, by the names under which they are served.
//!
//! Until a large point in time is [checked](super::check), the table has only what requests have looked up in the index.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Instant;

use eyrie_archive::damage::is_index_damage;
use eyrie_archive::relocation::CurrentIndex;
use eyrie_archive::{Error, ErrorKind, HeldFiles, Lookup, Result};
use eyrie_catalog::{Entry, Revision, SourcePath, TimelineId};
use eyrie_paged::PagedMap;
use eyrie_s3_endpoint::Selection;

use super::directory::OpenedState;

/// Entries whose `source` is the name under which they are served.
#[derive(Default)]
pub(super) struct EntryTable {
    pub(super) entries: PagedMap<SourcePath, Entry>,
    /// The size of their contents.
    pub(super) bytes: u64,
}

/// The objects of an opened point in time.
pub(super) struct ServedObjects {
    known: RwLock<Known>,
    pub(super) index: CurrentIndex,
    /// A listing can read much of the index, and must not delay the search for single objects.
    index_for_listings: CurrentIndex,
}

struct Known {
    table: EntryTable,
    /// `None` if the table is complete.
    point: Option<IndexedPoint>,
    /// The prefix that was listed last: the table has all objects below it.
    listed: Option<String>,
}

/// How the objects of a point in time are found in the index.
#[derive(Clone)]
struct IndexedPoint {
    timeline: TimelineId,
    revision: Revision,
    served_prefix: String,
    archived_prefix: String,
}

impl EntryTable {
    /// Adds an entry under the name that it has.
    pub(super) fn insert(&mut self, entry: Entry) {
        self.bytes += entry.len;
        self.bytes -= self.entries.insert(entry.source.clone(), entry).map_or(0, |former| former.len);
    }

    /// The table of these entries, each with its name.
    pub(super) fn of(objects: impl Iterator<Item = (Entry, String)>) -> Result<Self> {
        let mut table = Self::default();
        for (entry, name) in objects {
            table.insert(Entry { source: SourcePath::new(name)?, ..entry });
        }
        Ok(table)
    }
}

impl ServedObjects {
    /// All objects.
    pub(super) fn complete(archive: &HeldFiles, table: EntryTable) -> Self {
        Self::new(archive, Known { table, point: None, listed: None })
    }

    /// None yet. In the archive, their names begin with `archived_prefix`.
    pub(super) fn on_demand(archive: &HeldFiles, state: &OpenedState, archived_prefix: String) -> Self {
        let root_path = state.root_path.as_deref().filter(|path| !path.is_empty());
        let served_prefix = root_path.map(|path| format!("{path}/")).unwrap_or_default();
        let point = IndexedPoint { timeline: state.timeline, revision: state.revision, served_prefix, archived_prefix };
        Self::new(archive, Known { table: EntryTable::default(), point: Some(point), listed: None })
    }

    fn new(archive: &HeldFiles, known: Known) -> Self {
        let index = CurrentIndex::new(archive);
        let index_for_listings = CurrentIndex::new(archive);
        Self { known: RwLock::new(known), index, index_for_listings }
    }

    /// From now on, these are all objects.
    pub(super) fn set_complete(&self, table: EntryTable) {
        *self.write() = Known { table, point: None, listed: None };
    }

    /// The number and the size of the objects; `None` until all are known.
    pub(super) fn totals(&self) -> Option<(u64, u64)> {
        let known = self.read();
        known.point.is_none().then(|| (known.table.entries.len() as u64, known.table.bytes))
    }

    pub(super) fn get(&self, key: &str) -> Result<Entry> {
        self.read()
            .table
            .entries
            .get(key)
            .ok_or_else(|| Error::new(ErrorKind::Internal, format!("{key} is not archived")))
    }

    pub(super) fn entries_from(&self, first: &str, max: usize) -> Vec<Entry> {
        self.read().table.entries.iter_from(first).take(max).map(|(_, entry)| entry).collect()
    }

    /// Remembers the new place of an object.
    pub(super) fn replace(&self, entry: Entry) {
        if let Some(former) = self.write().table.entries.get_mut(&entry.source) {
            *former = entry;
        }
    }

    /// Looks up the objects of these names, unless all are known.
    pub(super) async fn load(&self, names: Selection<'_>) -> Result<()> {
        let Some(point) = self.point_to_search(names) else { return Ok(()) };
        let index = if matches!(names, Selection::Key(_)) { &self.index } else { &self.index_for_listings };

        let began = Instant::now();
        let lookup = index.lookup(None).await?;
        match self.load_from(&lookup, &point, names).await {
            // a merge may have replaced the index file
            Err(error) if is_index_damage(&error) => {
                self.load_from(&*index.lookup(Some(began)).await?, &point, names).await
            }
            loaded => loaded,
        }
    }

    fn point_to_search(&self, names: Selection<'_>) -> Option<IndexedPoint> {
        let known = self.read();
        let is_known = match names {
            Selection::Key(key) => known.point.is_none() || known.table.entries.contains_key(key),
            Selection::Prefix(prefix) => known.listed.as_deref().is_some_and(|listed| prefix.starts_with(listed)),
        };
        if is_known { None } else { known.point.clone() }
    }

    async fn load_from(&self, lookup: &Lookup, point: &IndexedPoint, names: Selection<'_>) -> Result<()> {
        match names {
            Selection::Key(key) => {
                let Some(Ok(source)) = point.archived_name(key).map(SourcePath::new) else { return Ok(()) };
                match Entry::version_at(lookup.versions(&source).await?, point.timeline, point.revision) {
                    Some(entry) if !point.has(&entry) => Err(undecided(key)),
                    Some(entry) => self.add(point, entry),
                    None => Ok(()),
                }
            }
            Selection::Prefix(prefix) => {
                let all = point.served_prefix.starts_with(prefix).then(|| point.archived_prefix.clone());
                let Some(archived) = point.archived_name(prefix).or(all) else { return Ok(()) };
                let index = lookup.below(&archived).await?.as_of(point.timeline, point.revision);
                index.entries().filter(|entry| point.has(entry)).try_for_each(|entry| self.add(point, entry))?;
                self.write().listed = Some(prefix.to_owned());
                Ok(())
            }
        }
    }

    fn add(&self, point: &IndexedPoint, entry: Entry) -> Result<()> {
        let below = entry.source.as_str().strip_prefix(&point.archived_prefix).unwrap_or(entry.source.as_str());
        let source = SourcePath::new(format!("{}{below}", point.served_prefix))?;
        let mut known = self.write();
        if known.point.is_some() {
            known.table.insert(Entry { source, ..entry });
        }
        Ok(())
    }

    fn read(&self) -> RwLockReadGuard<'_, Known> {
        self.known.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Known> {
        self.known.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl IndexedPoint {
    fn archived_name(&self, served: &str) -> Option<String> {
        served.strip_prefix(&self.served_prefix).map(|below| format!("{}{below}", self.archived_prefix))
    }

    fn has(&self, entry: &Entry) -> bool {
        entry.is_used_at(self.timeline, self.revision)
    }
}

/// Only the metadata tells whether a content that was archived for other revisions is needed.
fn undecided(key: &str) -> Error {
    let cause =
        format!("{key} is archived for another point in time, and it is not known yet whether the open one needs it");
    Error::new(ErrorKind::ObjectsMissing, cause).advise("retry the request after the check of the objects has finished")
}
