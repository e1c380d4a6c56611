//! Reads a section of the history for watchers whose position is older than their event buffer.
//!
//! One read serves all watchers of a stream with similar positions. It is short, so that the stream can soon serve
//! its other watchers, and it always ends between two revisions.

use bytes::Bytes;
use eyrie_state::watch::{GroupId, Registry, WatchFilter};
use eyrie_state::{KeyValue, Position, Records, Revision, TableFault, damaged_record, record};

use crate::watch::encode::{Pair, put_event};
use crate::watch::limits::{HISTORY_BYTES_MAX, HISTORY_RECORDS_MAX, RESPONSE_REVISIONS_MAX};
use crate::watch::source::Source;

/// The watchers that share a read.
#[derive(Debug, Default)]
pub(super) struct Readers {
    registry: Registry,
}

impl Readers {
    /// Adds a watcher; the result identifies its events in a [`Section`].
    pub(super) fn add(&mut self, filter: &WatchFilter) -> GroupId {
        self.registry.join(filter).0
    }
}

/// A section of the history: all matching changes with revisions from `from` (inclusive) to `to` (exclusive).
#[derive(Debug)]
pub(super) struct Section {
    pub(super) to: Revision,
    found: Vec<FoundRecord>,
    /// By reader group: indexes into `found`, ascending.
    by_group: Vec<Vec<u32>>,
}

#[derive(Debug)]
struct FoundRecord {
    at: Position,
    tombstone: bool,
    record: Bytes,
}

impl FoundRecord {
    fn revision(&self) -> Revision {
        self.at.revision()
    }

    fn view(&self) -> Result<record::RecordView, TableFault> {
        view(self.at, &self.record)
    }
}

/// Reads from revision `from` on, at most up to `end` (exclusive).
///
/// # Errors
/// [`TableFault`] when a record is corrupt.
pub(super) fn read(
    records: &impl Records,
    readers: &Readers,
    from: Revision,
    end: Revision,
) -> Result<Section, TableFault> {
    let mut section = Section { to: end, found: Vec::new(), by_group: Vec::new() };
    let mut records_read = 0;
    let mut bytes = 0;
    let mut revisions = 0;
    let mut last = Revision(0);
    let mut fault = None;
    records.scan(Position::start_of(from), Position::start_of(end), &mut |at, tombstone, record| {
        if at.revision() != last {
            let full = records_read >= HISTORY_RECORDS_MAX
                || bytes >= HISTORY_BYTES_MAX
                || revisions >= RESPONSE_REVISIONS_MAX;
            if full {
                section.to = at.revision();
                return false;
            }
            last = at.revision();
            revisions += 1;
        }
        records_read += 1;
        bytes += record.len();
        let view = match view(at, record) {
            Ok(view) => view,
            Err(why) => {
                fault = Some(why);
                return false;
            }
        };
        let index = section.found.len() as u32;
        let mut wanted = false;
        readers.registry.groups_of(&record[view.key], tombstone, &mut |group| {
            let group = group.0 as usize;
            if section.by_group.len() <= group {
                section.by_group.resize(group + 1, Vec::new());
            }
            section.by_group[group].push(index);
            wanted = true;
        });
        if wanted {
            section.found.push(FoundRecord { at, tombstone, record: record.clone() });
        }
        true
    })?;
    match fault {
        Some(fault) => Err(fault),
        None => Ok(section),
    }
}

impl Section {
    /// The encoded events of a reader from revision `next` on, and their number.
    ///
    /// # Errors
    /// [`TableFault`] when a record is corrupt.
    pub(super) fn events<S: Source>(
        &self,
        reader: GroupId,
        next: Revision,
        prev_kv: bool,
        source: &S,
    ) -> Result<(Bytes, usize), TableFault> {
        let indexes = self.by_group.get(reader.0 as usize).map_or(&[][..], |indexes| indexes);
        let seen = indexes.partition_point(|index| self.found[*index as usize].revision() < next);
        let found: Vec<&FoundRecord> = indexes[seen..].iter().map(|index| &self.found[*index as usize]).collect();
        let before = if prev_kv { before(&found, source)? } else { Vec::new() };
        let mut out = Vec::with_capacity(found.iter().map(|found| found.record.len() + 16).sum());
        for (number, found) in found.iter().enumerate() {
            let prev = before.get(number).and_then(Option::as_ref).map(Pair::Parts);
            if found.tombstone {
                let key = found.record.slice(found.view()?.key);
                let kv = KeyValue { key, mod_revision: found.at.main, ..Default::default() };
                put_event(&mut out, true, Pair::Parts(&kv), prev);
            } else {
                put_event(&mut out, false, Pair::Record(&found.record), prev);
            }
        }
        Ok((out.into(), found.len()))
    }
}

/// The previous pair for each change; `None` for a put that creates its key.
fn before<S: Source>(found: &[&FoundRecord], source: &S) -> Result<Vec<Option<KeyValue>>, TableFault> {
    let mut wanted = Vec::new();
    let mut indexes = Vec::new();
    for (index, found) in found.iter().enumerate() {
        let view = found.view()?;
        if found.tombstone || view.create_revision != view.mod_revision {
            wanted.push((found.record.slice(view.key), found.revision()));
            indexes.push(index);
        }
    }
    let mut before = vec![None; found.len()];
    for (index, pair) in indexes.into_iter().zip(source.before(&wanted)?) {
        before[index] = pair;
    }
    Ok(before)
}

fn view(at: Position, record: &[u8]) -> Result<record::RecordView, TableFault> {
    record::view(record).map_err(|what| damaged_record(at, what))
}

/// Encoded events, shared by all watchers of a read with the same filter and position.
#[derive(Debug, Default)]
pub(super) struct Shared(Vec<(GroupId, Revision, Bytes, usize)>);

impl Shared {
    /// The encoded events, their number, and whether they were just created.
    pub(super) fn get_or<E>(
        &mut self,
        reader: GroupId,
        next: Revision,
        make: impl FnOnce() -> Result<(Bytes, usize), E>,
    ) -> Result<(Bytes, usize, bool), E> {
        // Watchers are sorted by position, so equal ones are usually adjacent.
        let recent = self.0.iter().rev().take(8);
        if let Some((.., bytes, events)) = recent.into_iter().find(|(r, n, ..)| (*r, *n) == (reader, next)) {
            return Ok((bytes.clone(), *events, false));
        }
        let (bytes, events) = make()?;
        self.0.push((reader, next, bytes.clone(), events));
        Ok((bytes, events, true))
    }
}
