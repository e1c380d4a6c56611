//! Rebuilds the catalog from the stored records. Reports all damage and uses the intact records around it.
//!
//! Trust extends backwards: the newest record (or the head given as `pin`) is trusted, and each trusted record
//! authenticates the previous one by its hash. Records that do not match are not used. Revisions of lost records are
//! reported as unrecoverable; nothing is guessed.

use std::collections::{BTreeMap, BTreeSet};

use super::{Catalog, Fault, HistoryFiles, first_record};
use crate::{
    Error, ErrorKind, codec,
    ids::{ArchiveId, Seq, Sha256},
    record::{Link, Record, RecordBody},
};

/// Damage in a stored catalog.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// Records are missing.
    #[error("{}", describe_missing(*from, *to))]
    Missing {
        /// First missing record.
        from: Seq,
        /// Last missing record.
        to: Seq,
    },
    /// The bytes of a record are corrupt.
    #[error("catalog record {seq} is damaged: {what}")]
    Changed {
        /// The record.
        seq: Seq,
        /// The reason.
        what: String,
    },
    /// A valid record that does not match the hash in the next one.
    #[error("catalog record {seq} was replaced: its hash does not match the hash in the next record")]
    Replaced {
        /// The record.
        seq: Seq,
    },
    /// A record stored under the name of another one.
    #[error("catalog record {found} is stored under the name of record {seq}")]
    Misplaced {
        /// Sequence number in the name.
        seq: Seq,
        /// Sequence number in the record.
        found: Seq,
    },
    /// A record of another archive.
    #[error("record {seq} belongs to archive {found}, but this is archive {archive}")]
    Foreign {
        /// The record.
        seq: Seq,
        /// The archive id in the record.
        found: ArchiveId,
        archive: ArchiveId,
    },
    /// The catalog ends before a record that is known to have existed.
    #[error(
        "the catalog ends with record {head}, but record {pinned} was seen earlier: an older state was restored, or records were deleted"
    )]
    RolledBack {
        /// The newest existing record.
        head: Seq,
        /// The newest known record.
        pinned: Seq,
    },
    /// The record differs from the known one with the same sequence number.
    #[error("record {seq} differs from the record seen earlier: the catalog was rewritten")]
    Rewritten {
        /// The record.
        seq: Seq,
    },
    /// A checkpoint can't be used; the state before it was read from older records.
    #[error("the checkpoint of record {seq} cannot be used: {what}")]
    Checkpoint {
        /// The record that references it.
        seq: Seq,
        /// The reason.
        what: String,
    },
    /// A record that contradicts earlier ones.
    #[error("record {seq} contradicts earlier records: {fault}")]
    Unfit {
        /// The record.
        seq: Seq,
        /// The contradiction.
        fault: Fault,
    },
}

/// The usable part of a catalog, and its damage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// The combined state of the usable records.
    pub catalog: Catalog,
    /// All damage in record order; empty if the catalog is intact.
    pub damage: Vec<Damage>,
}

impl Reading {
    /// Whether records after the first are lost, as after a power failure of the archive's server, and nothing shows that
    /// the archive was emptied, rewritten or mixed with another.
    pub fn has_only_lost_records(&self) -> bool {
        let is_loss = |damage: &Damage| {
            matches!(damage, Damage::RolledBack { .. })
                || damage.lost_range().is_some_and(|(from, _)| from > Seq::FIRST)
        };
        let is_consequence = |damage: &Damage| matches!(damage, Damage::Unfit { .. } | Damage::Checkpoint { .. });
        self.damage.iter().any(is_loss) && self.damage.iter().all(|damage| is_loss(damage) || is_consequence(damage))
    }

    /// Like [`Reading::whole`], but accepts unusable checkpoints: the records before one have the same state.
    ///
    /// # Errors
    /// [`ErrorKind::CatalogDamaged`].
    pub fn whole_but_checkpoints(mut self) -> Result<Catalog, Error> {
        self.damage.retain(|damage| !damage.is_of_checkpoint());
        self.whole()
    }

    /// Returns the catalog if it is intact, as required for writing. To continue writing in spite of damage, use
    /// [`Reading::catalog`] and write a checkpoint first: readers then begin after the damage.
    ///
    /// # Errors
    /// [`ErrorKind::CatalogDamaged`] with the reading.
    pub fn whole(self) -> Result<Catalog, Error> {
        if self.damage.is_empty() {
            return Ok(self.catalog);
        }
        let damage: Vec<String> = self.damage.iter().map(ToString::to_string).collect();
        Err(Error::new(ErrorKind::CatalogDamaged, format!("the catalog is damaged: {}", damage.join("; "))))
    }
}

/// Where a replay begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start<'a> {
    /// At the first record.
    First,
    /// At the record of a checkpoint, with the state from its file.
    Checkpoint {
        /// The record's sequence number.
        seq: Seq,
        /// The content of the checkpoint file.
        file: &'a [u8],
    },
}

impl Catalog {
    /// Rebuilds the catalog from its records, given with the sequence numbers in their names, in any order. `pin` is a
    /// head that was stored outside of the archive. Records before the start do not contribute to the state, but those
    /// from the pin on must still be authentic: otherwise rewritten records could hide behind a checkpoint.
    ///
    /// # Errors
    /// [`Error`], but never [`ErrorKind::CatalogDamaged`]: see [`Reading::whole`].
    pub fn replay<'a>(
        start: Start<'_>,
        records: impl IntoIterator<Item = (Seq, &'a [u8])>,
        pin: Option<Link>,
    ) -> Result<Reading, Error> {
        Self::replay_with_history(start, &HistoryFiles::new(), records, pin)
    }

    /// Like [`Catalog::replay`], and loads these history files of the checkpoint first.
    pub(crate) fn replay_with_history<'a>(
        start: Start<'_>,
        history: &HistoryFiles,
        records: impl IntoIterator<Item = (Seq, &'a [u8])>,
        pin: Option<Link>,
    ) -> Result<Reading, Error> {
        let first = match start {
            Start::First => Seq::FIRST,
            Start::Checkpoint { seq, .. } => seq,
        };
        let from = pin.map_or(first, |pin| pin.seq.min(first));
        let files: BTreeMap<Seq, &[u8]> = records.into_iter().filter(|(seq, _)| *seq >= from).collect();
        let Some(head) = files.keys().next_back().copied() else {
            return Err(no_archive(pin));
        };
        let mut damage = Vec::new();
        let mut good = decode_all(&files, &mut damage)?;
        distrust(&mut good, head, pin, &mut damage);
        if start == Start::First
            && !good.contains_key(&first)
            && let Some(inferred) = first_record::infer(good.values().map(|(record, _)| record))
        {
            note_missing(first, first.next(), &mut damage);
            good.insert(first, (inferred, Sha256::of(b"")));
        }
        let mut catalog = fold_all((start, history), first, head, good, &mut damage)?;
        if pin.is_some_and(|pin| head < pin.seq) {
            catalog.strand_round();
        }
        missing_behind(from, first, &files, catalog.records_from, &mut damage);
        // A writer must continue after the newest existing record, even if that one is damaged.
        catalog.head =
            Link { seq: head, sha256: files.get(&head).map_or(catalog.head.sha256, |file| Sha256::of(file)) };
        damage.sort_by_key(Damage::place);
        Ok(Reading { catalog, damage })
    }
}

fn describe_missing(from: Seq, to: Seq) -> String {
    if from == to {
        format!("catalog record {from} is missing")
    } else {
        format!("catalog records {from} to {to} are missing")
    }
}

impl Damage {
    /// Whether the damage is about a checkpoint, and not about a record.
    pub fn is_of_checkpoint(&self) -> bool {
        matches!(self, Self::Checkpoint { .. })
    }

    /// Whether a reader meets it that begins at the checkpoint of the record `start`.
    pub fn is_read_from(&self, start: Seq) -> bool {
        match self {
            Self::RolledBack { .. } | Self::Rewritten { .. } | Self::Checkpoint { .. } => true,
            Self::Missing { to, .. } => *to >= start,
            _ => self.place() >= start,
        }
    }

    /// The first and the last record, if their content is lost.
    pub fn lost_range(&self) -> Option<(Seq, Seq)> {
        match self {
            Self::Missing { from, to } => Some((*from, *to)),
            Self::Changed { seq, .. } => Some((*seq, *seq)),
            _ => None,
        }
    }

    /// The affected record, or the first of several.
    pub fn place(&self) -> Seq {
        match self {
            Self::Missing { from, .. } => *from,
            Self::Changed { seq, .. }
            | Self::Replaced { seq }
            | Self::Misplaced { seq, .. }
            | Self::Foreign { seq, .. }
            | Self::Rewritten { seq }
            | Self::Checkpoint { seq, .. }
            | Self::Unfit { seq, .. } => *seq,
            Self::RolledBack { pinned, .. } => *pinned,
        }
    }
}

type Good = BTreeMap<Seq, (Record, Sha256)>;

/// Decodes all records; keeps the valid ones that are stored under the right name.
pub(super) fn decode_all(files: &BTreeMap<Seq, &[u8]>, damage: &mut Vec<Damage>) -> Result<Good, Error> {
    let mut good = Good::new();
    for (&seq, bytes) in files {
        match codec::decode_record(bytes) {
            Ok(record) if record.seq == seq => {
                good.insert(seq, (record, Sha256::of(bytes)));
            }
            Ok(record) => damage.push(Damage::Misplaced { seq, found: record.seq }),
            Err(error) if error.kind == ErrorKind::Newer => {
                return Err(error.context(format_args!("catalog record {seq}")));
            }
            Err(error) => damage.push(Damage::Changed { seq, what: error.to_string() }),
        }
    }
    Ok(good)
}

fn no_archive(pin: Option<Link>) -> Error {
    let Some(Link { seq, .. }) = pin else { return Error::new(ErrorKind::NoArchive, "there is no archive here") };
    let what = format!(
        "there is no archive here, but catalog record {seq} was seen here earlier: the archive was deleted, or the \
         address is wrong"
    );
    Error::new(ErrorKind::Vanished, what)
}

/// Removes the records that do not match the hash in a trusted later record, and compares with the pin.
pub(super) fn distrust(good: &mut Good, head: Seq, pin: Option<Link>, damage: &mut Vec<Damage>) {
    if let Some(pin) = pin {
        if head < pin.seq {
            damage.push(Damage::RolledBack { head, pinned: pin.seq });
        }
        if good.get(&pin.seq).is_some_and(|(_, hash)| *hash != pin.sha256) {
            damage.push(Damage::Rewritten { seq: pin.seq });
        }
    }
    let mut trusted_hashes: BTreeMap<Seq, Sha256> = BTreeMap::new();
    let seqs: Vec<Seq> = good.keys().rev().copied().collect();
    for seq in seqs {
        let (record, hash) = &good[&seq];
        let is_repaired = seq == Seq::FIRST && first_record::is_replacement(record);
        if trusted_hashes.get(&seq).is_some_and(|expected| expected != hash) && !is_repaired {
            good.remove(&seq);
            damage.push(Damage::Replaced { seq });
            continue;
        }
        if let (Some(prev), Some(before)) = (record.prev, seq.0.checked_sub(1)) {
            trusted_hashes.insert(Seq(before), prev);
        }
        if let Some(link) = record.checkpoint {
            trusted_hashes.entry(link.seq).or_insert(link.sha256);
        }
    }
}

/// Applies the valid records from the start to the head.
fn fold_all(
    (start, history): (Start<'_>, &HistoryFiles),
    first: Seq,
    head: Seq,
    good: Good,
    damage: &mut Vec<Damage>,
) -> Result<Catalog, Error> {
    let no_beginning = |damage: &mut Vec<Damage>| Error::no_beginning(std::mem::take(damage));
    let Some((record, hash)) = good.get(&first) else { return Err(no_beginning(damage)) };
    let link = Link { seq: first, sha256: *hash };
    let begun = match start {
        Start::First => Catalog::opened(record, link).ok_or("the first record does not create an archive".into()),
        Start::Checkpoint { file, .. } => Catalog::from_checkpoint(record, file).map(|mut state| {
            state.fold(record, link);
            state
        }),
    };
    let mut catalog = match begun {
        Ok(catalog) => catalog,
        Err(what) => {
            damage.push(Damage::Checkpoint { seq: first, what });
            return Err(no_beginning(damage));
        }
    };
    damage.extend(catalog.load_history(history).into_iter().map(|what| Damage::Checkpoint { seq: first, what }));
    let mut expected = first.next();
    // a replacement does not know the first writer, nor the first format
    let mut lost = first_record::is_replacement(record);
    if lost && let Some((second, _)) = good.get(&expected) {
        catalog.format = second.v.saturating_sub(matches!(second.what, RecordBody::Migrated(_)).into());
    }
    let mut has_gap = false;
    for (seq, (record, hash)) in good.range(expected..) {
        let seq = *seq;
        let link = Link { seq, sha256: *hash };
        if record.archive != catalog.archive {
            let found = record.archive.clone();
            let archive = catalog.archive.clone();
            damage.push(Damage::Foreign { seq, found, archive });
            continue;
        }
        if seq > expected {
            note_missing(expected, seq, damage);
            catalog.note_lost(expected);
            catalog.strand_round();
            (lost, has_gap) = (true, true);
        }
        if has_gap && let RecordBody::Copied(copied) = &record.what {
            catalog.stranded.push((seq, copied.clone()));
        }
        expected = seq.next();
        if lost {
            catalog.adopt(record);
            lost = false;
        }
        let fault = catalog.check(record).err();
        if fault.as_ref().is_none_or(Fault::is_usable) {
            catalog.fold(record, link);
        }
        damage.extend(fault.map(|fault| Damage::Unfit { seq, fault }));
    }
    if expected <= head {
        note_missing(expected, head.next(), damage);
        catalog.note_lost(expected);
        catalog.strand_round();
    }
    Ok(catalog)
}

/// Reports missing records between the pin and the start: the first record, and all that no expiry has deleted.
fn missing_behind(from: Seq, first: Seq, files: &BTreeMap<Seq, &[u8]>, kept: Seq, damage: &mut Vec<Damage>) {
    let must = |seq: &Seq| *seq == Seq::FIRST || *seq >= kept;
    let absent = (from.0..first.0).map(Seq).filter(must).filter(|seq| !files.contains_key(seq));
    let mut ranges: Vec<(Seq, Seq)> = Vec::new();
    for seq in absent {
        match ranges.last_mut() {
            Some(range) if range.1.next() == seq => range.1 = seq,
            _ => ranges.push((seq, seq)),
        }
    }
    damage.extend(ranges.into_iter().map(|(from, to)| Damage::Missing { from, to }));
}

/// Reports the missing records in `from..to` for which no other damage was reported.
pub(super) fn note_missing(from: Seq, to: Seq, damage: &mut Vec<Damage>) {
    let named: BTreeSet<Seq> = damage.iter().map(Damage::place).filter(|place| (from..to).contains(place)).collect();
    let mut next = from;
    for stop in named.into_iter().chain([to]) {
        if next < stop {
            damage.push(Damage::Missing { from: next, to: Seq(stop.0 - 1) });
        }
        next = stop.next();
    }
}

impl Catalog {
    /// Reads the state before a checkpoint's record from the checkpoint file.
    fn from_checkpoint(record: &Record, file: &[u8]) -> Result<Self, String> {
        let RecordBody::Checkpoint(checkpoint) = &record.what else {
            return Err("the record is not a checkpoint record".into());
        };
        if file.len() as u64 != checkpoint.stored.len || !checkpoint.stored.hash.matches(file) {
            return Err("the checkpoint file does not match the size and hash in the record".into());
        }
        let mut state: Self = codec::decode_state(file).map_err(|error| error.to_string())?;
        if Some(state.head.sha256) != record.prev || state.head.seq.next() != record.seq {
            return Err("its state does not end with the previous record".into());
        }
        if state.archive != record.archive || !state.timelines.contains_key(&state.current) {
            return Err("its state belongs to another archive".into());
        }
        state.collect_names();
        Ok(state)
    }
}
