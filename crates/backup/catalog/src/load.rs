//! Loads a catalog without relying on a complete listing: determines which files to fetch next until the catalog is
//! known.
//!
//! ```text
//! list catalog/ ─▶ Load ─▶ Get(names) ─▶ give(name, content or None) ─▶ … ─▶ Done(reading)
//! ```
//! A listing may be stale, so records after its end are requested by name until several in a row do not exist. The
//! newest record references the newest checkpoint. If that can't be used, the previous one is tried, down to the first
//! record. Every file is requested until its content is given.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Error, ErrorKind,
    catalog::{Catalog, Damage, HistoryFiles, Reading, Start, is_history_file},
    codec,
    ids::{Seq, StoredPath},
    limits::{HISTORY_FILE_BYTES_MAX, PROBE_AHEAD, RECORD_BYTES_MAX, WANT_MAX},
    names,
    record::{Link, Record, RecordBody},
};

/// Maximum number of unlisted records requested by name. If more are missing, the listing is not just stale.
const UNLISTED_MAX: u64 = 10_000;

/// State of loading a catalog.
#[derive(Debug, Clone)]
pub struct Load {
    listed: BTreeSet<Seq>,
    pin: Option<Link>,
    records: BTreeMap<Seq, Option<Vec<u8>>>,
    checkpoints: BTreeMap<Seq, Option<Vec<u8>>>,
    history: HistoryFiles,
    /// Whether history files are requested even if no record needs them.
    wants_history: bool,
}

/// The next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Fetch these files, in any order or concurrently, and pass each result to [`Load::give`].
    Get(Vec<StoredPath>),
    /// The catalog is loaded, or can't be read.
    Done(Box<Result<Reading, Error>>),
}

impl Load {
    /// Starts with the names listed under `catalog/` and, if known, the newest head that was stored outside of the
    /// archive.
    pub fn new<'a>(listed: impl IntoIterator<Item = &'a str>, pin: Option<Link>) -> Self {
        let listed = listed.into_iter().filter_map(names::record_seq).collect();
        Self {
            listed,
            pin,
            records: Default::default(),
            checkpoints: Default::default(),
            history: Default::default(),
            wants_history: true,
        }
    }

    /// Requests history files only if a record after the checkpoint may change their entries.
    #[must_use]
    pub fn without_history(self) -> Self {
        Self { wants_history: false, ..self }
    }

    /// Adds the content of a file, or `None` if it does not exist. Names outside of the catalog are ignored.
    pub fn give(&mut self, name: &StoredPath, content: Option<Vec<u8>>) {
        if let Some(seq) = names::record_seq(name.as_str()) {
            self.records.insert(seq, content);
        } else if let Some(seq) = names::checkpoint_seq(name.as_str()) {
            self.checkpoints.insert(seq, content);
        } else if is_history_file(name) {
            self.history.insert(name.clone(), content);
        }
    }

    /// The greatest valid length of a requested file: for a checkpoint, the recorded one. Give a longer file as empty.
    pub fn len_max(&self, name: &StoredPath) -> u64 {
        if is_history_file(name) {
            return HISTORY_FILE_BYTES_MAX;
        }
        let Some(seq) = names::checkpoint_seq(name.as_str()) else { return RECORD_BYTES_MAX as u64 };
        match self.record(seq).map(|record| record.what) {
            Some(RecordBody::Checkpoint(checkpoint)) => checkpoint.stored.len,
            _ => 0,
        }
    }

    /// Returns the next step. Files are requested again until their content is given.
    pub fn step(&self) -> Step {
        if let Some(names) = self.wants_of_head() {
            return Step::Get(names);
        }
        let Some(head) = self.head() else {
            return Step::Done(Box::new(Catalog::replay(Start::First, [], self.pin)));
        };
        let mut corrupt = Vec::new();
        let mut below = head;
        loop {
            let start = match self.start_at_or_below(below) {
                Err(names) => return Step::Get(names),
                Ok(start) => start,
            };
            let from = start.unwrap_or(Seq::FIRST);
            let looked_at = self.pin.map_or(from, |pin| pin.seq.min(from));
            if let Some(names) = self.wants_of_range(looked_at, head).or_else(|| self.wants_of_history(from)) {
                return Step::Get(names);
            }
            match (self.replay(start), start) {
                (Err(Error { kind: ErrorKind::NoBeginning, details: damage, .. }), Some(seq)) => {
                    let is_about = |one: &Damage| matches!(one, Damage::Checkpoint { seq: of, .. } if *of == seq);
                    corrupt.extend(damage.into_iter().filter(is_about));
                    below = Seq(seq.0 - 1);
                }
                (Ok(mut reading), _) => {
                    reading.damage.extend(corrupt);
                    return Step::Done(Box::new(Ok(reading)));
                }
                (Err(error), _) => return Step::Done(Box::new(Err(error))),
            }
        }
    }

    /// The newest record that exists.
    fn head(&self) -> Option<Seq> {
        self.records.iter().rev().find(|(_, content)| content.is_some()).map(|(seq, _)| *seq)
    }

    /// Records to request until the newest one is known.
    fn wants_of_head(&self) -> Option<Vec<StoredPath>> {
        let ahead = |seq: Seq| (1..=PROBE_AHEAD).map(move |step| Seq(seq.0.saturating_add(step)));
        let mut wanted: BTreeSet<Seq> = ahead(Seq(0)).collect();
        wanted.extend(self.pin.map(|pin| pin.seq));
        for seq in self.listed.last().copied().into_iter().chain(self.head()) {
            wanted.insert(seq);
            wanted.extend(ahead(seq));
        }
        if let Some(names) = self.missing(wanted) {
            return Some(names);
        }
        if self.head().is_some() { None } else { self.missing(self.listed.iter().rev().copied()) }
    }

    /// The newest checkpoint record at or below `below`, or the names to fetch first.
    fn start_at_or_below(&self, below: Seq) -> Result<Option<Seq>, Vec<StoredPath>> {
        let mut places: BTreeSet<Seq> = self.listed.range(..=below).copied().collect();
        let given = self.records.range(..=below).filter(|(_, content)| content.is_some());
        places.extend(given.map(|(seq, _)| *seq));
        for seq in places.into_iter().rev() {
            if let Some(names) = self.missing([seq]) {
                return Err(names);
            }
            let Some(record) = self.record(seq) else { continue };
            let start = match record.what {
                RecordBody::Checkpoint(_) => Some(seq),
                _ => record.checkpoint.map(|link| link.seq).filter(|link| *link < seq),
            };
            let Some(start) = start else { return Ok(None) };
            // the record first: it has the length of the file
            if let Some(names) = self.missing([start]) {
                return Err(names);
            }
            if !self.checkpoints.contains_key(&start) {
                return Err(vec![names::checkpoint(start)]);
            }
            return Ok(Some(start));
        }
        Ok(None)
    }

    /// The record, if it can be decoded. Records of newer versions are reported by [`Load::replay`].
    fn record(&self, seq: Seq) -> Option<Record> {
        let content = self.records.get(&seq)?.as_deref()?;
        codec::decode_record(content).ok().filter(|record| record.seq == seq)
    }

    fn wants_of_range(&self, from: Seq, head: Seq) -> Option<Vec<StoredPath>> {
        let listed = self.listed.range(from..=head).copied();
        let unlisted = (head.0 - from.0).saturating_sub(self.listed.range(from..=head).count() as u64);
        if unlisted > UNLISTED_MAX {
            return self.missing(listed);
        }
        self.missing((from.0..=head.0).map(Seq))
    }

    fn wants_of_history(&self, start: Seq) -> Option<Vec<StoredPath>> {
        let RecordBody::Checkpoint(checkpoint) = self.record(start)?.what else { return None };
        let unread = checkpoint.history.into_iter().filter(|name| !self.history.contains_key(name));
        let names: Vec<StoredPath> = unread.take(WANT_MAX).collect();
        let mut later = self.records.range(start..).filter_map(|(seq, _)| self.record(*seq));
        let is_wanted =
            !names.is_empty() && (self.wants_history || later.any(|record| record.what.may_change_history()));
        is_wanted.then_some(names)
    }

    fn replay(&self, start: Option<Seq>) -> Result<Reading, Error> {
        let records = self.records.iter().filter_map(|(seq, content)| Some((*seq, content.as_deref()?)));
        let newer = records.clone().find_map(|(seq, content)| match codec::decode_record(content) {
            Err(error) if error.kind == ErrorKind::Newer => Some(error.context(format_args!("catalog record {seq}"))),
            _ => None,
        });
        if let Some(newer) = newer {
            return Err(newer);
        }
        let start = match start {
            None => Start::First,
            Some(seq) => match self.checkpoints.get(&seq).and_then(Option::as_deref) {
                Some(file) => Start::Checkpoint { seq, file },
                None => {
                    let what = "the checkpoint file is missing".into();
                    return Err(Error::no_beginning(vec![Damage::Checkpoint { seq, what }]));
                }
            },
        };
        Catalog::replay_with_history(start, &self.history, records, self.pin)
    }

    /// The names of records not fetched yet, at most [`WANT_MAX`]; `None` if there are none.
    fn missing(&self, wanted: impl IntoIterator<Item = Seq>) -> Option<Vec<StoredPath>> {
        let names: Vec<StoredPath> = wanted
            .into_iter()
            .filter(|seq| !self.records.contains_key(seq))
            .take(WANT_MAX)
            .map(names::record)
            .collect();
        if names.is_empty() { None } else { Some(names) }
    }
}
