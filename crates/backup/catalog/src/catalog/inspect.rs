//! Inspects all stored records and checkpoints, including those before the newest checkpoint, which normal reads skip.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::replay::{decode_all, distrust, note_missing};
use super::{Catalog, Damage, Start};
use crate::{
    Error, ErrorKind, codec,
    ids::{Seq, StoredPath},
    names,
    record::{Link, RecordBody},
};

impl Catalog {
    /// The names of all records, checkpoints and history files that must exist.
    pub fn own_files(&self) -> impl Iterator<Item = StoredPath> {
        let kept = self.records_from.max(Seq(2));
        let records = std::iter::once(Seq::FIRST).chain((kept.0..=self.head.seq.0).map(Seq)).map(names::record);
        let checkpoints: Vec<StoredPath> = self.checkpoints.iter().map(|(seq, _)| names::checkpoint(*seq)).collect();
        let history: Vec<StoredPath> = self.history_files().map(|file| file.path.clone()).collect();
        records.chain(checkpoints).chain(history)
    }

    /// Returns all damage in the first record, and in the records from `start` on, given the contents of the existing
    /// files. `start` is [`Catalog::records_from`] or a later checkpoint. The files of other checkpoints may be left out.
    pub fn inspect(&self, start: Seq, files: &BTreeMap<StoredPath, Vec<u8>>, pin: Option<Link>) -> Vec<Damage> {
        let records: BTreeMap<Seq, &[u8]> = files
            .iter()
            .filter_map(|(name, bytes)| Some((names::record_seq(name.as_str())?, bytes.as_slice())))
            .filter(|(seq, _)| *seq <= self.head.seq)
            .collect();
        let mut damage = Vec::from_iter(self.check_first(&records));
        let (begin, from) = match files.get(&names::checkpoint(start)) {
            Some(file) if start > Seq::FIRST => (Start::Checkpoint { seq: start, file }, start),
            _ => (Start::First, Seq::FIRST),
        };
        // Ignore an older pin: the records between it and the start were deleted.
        let pin = pin.filter(|pin| pin.seq >= from);
        let history = self.history_files().map(|file| (file.path.clone(), files.get(&file.path).cloned())).collect();
        let read = Self::replay_with_history(begin, &history, records.iter().map(|(seq, bytes)| (*seq, *bytes)), pin);
        let whole = match read {
            Ok(reading) => {
                // checkpoints have what the original first record said
                let first = records.get(&Seq::FIRST).and_then(|bytes| codec::decode_record(bytes).ok());
                let is_comparable =
                    start > Seq::FIRST || !first.as_ref().is_some_and(super::first_record::is_replacement);
                let same = !is_comparable || reading.catalog.without_annotations() == self.without_annotations();
                damage.extend(reading.damage);
                same
            }
            Err(Error { kind: ErrorKind::NoBeginning, details: found, .. }) => {
                damage.extend(found);
                true
            }
            Err(error) => {
                damage.push(Damage::Changed { seq: from, what: error.to_string() });
                true
            }
        };
        damage.extend(self.checkpoints.iter().filter_map(|(seq, _)| {
            let what = check_checkpoint(*seq, &records, files, *seq == start)?;
            Some(Damage::Checkpoint { seq: *seq, what })
        }));
        if damage.is_empty() && !whole {
            let seq = self.checkpoint.map_or(Seq::FIRST, |link| link.seq);
            damage.push(Damage::Checkpoint { seq, what: "its state does not match the earlier records".into() });
        }
        let mut all: Vec<Damage> = Vec::new();
        for one in damage {
            if !all.contains(&one) {
                all.push(one);
            }
        }
        all.sort_by_key(Damage::place);
        all
    }

    /// Returns the damage in a range of records before the start of [`Catalog::inspect`], given the existing ones. Its last
    /// record authenticates the others, so it must be checked with the next range, too.
    pub fn inspect_range(&self, range: RangeInclusive<Seq>, records: &BTreeMap<Seq, &[u8]>) -> Vec<Damage> {
        let (first, last) = range.into_inner();
        let mut damage = Vec::new();
        let mut good = match decode_all(records, &mut damage) {
            Ok(good) => good,
            Err(error) => return vec![Damage::Changed { seq: first, what: error.to_string() }],
        };
        distrust(&mut good, last, None, &mut damage);

        let mut expected = first;
        for (seq, (record, _)) in good {
            note_missing(expected, seq, &mut damage);
            expected = seq.next();
            if record.archive != self.archive {
                damage.push(Damage::Foreign { seq, found: record.archive, archive: self.archive.clone() });
            }
        }
        note_missing(expected, last.next(), &mut damage);
        damage
    }

    /// Checks the first record. It is kept forever, so that a stale listing cannot let a second archive start on top of
    /// this one. Reads that start at a checkpoint skip it.
    fn check_first(&self, records: &BTreeMap<Seq, &[u8]>) -> Option<Damage> {
        let seq = Seq::FIRST;
        match records.get(&seq).map(|bytes| codec::decode_record(bytes)) {
            None => Some(Damage::Missing { from: seq, to: seq }),
            Some(Err(error)) => Some(Damage::Changed { seq, what: error.to_string() }),
            Some(Ok(record)) if record.seq != seq => Some(Damage::Misplaced { seq, found: record.seq }),
            Some(Ok(record)) if record.archive != self.archive => {
                Some(Damage::Foreign { seq, found: record.archive, archive: self.archive.clone() })
            }
            Some(Ok(record)) if !matches!(record.what, RecordBody::Opened(_)) => Some(Damage::Replaced { seq }),
            Some(Ok(_)) => None,
        }
    }
}

/// Checks the file of a checkpoint whose record can be decoded.
fn check_checkpoint(
    seq: Seq,
    records: &BTreeMap<Seq, &[u8]>,
    files: &BTreeMap<StoredPath, Vec<u8>>,
    is_needed: bool,
) -> Option<String> {
    let Ok(record) = codec::decode_record(records.get(&seq)?) else { return None };
    let RecordBody::Checkpoint(said) = record.what else { return Some("the record is not a checkpoint record".into()) };
    match files.get(&said.stored.path) {
        None => is_needed.then(|| "the checkpoint file is missing".into()),
        Some(file) if file.len() as u64 != said.stored.len || !said.stored.hash.matches(file) => {
            Some("the checkpoint file does not match the size and hash in the record".into())
        }
        Some(_) => None,
    }
}
