//! Ends an undo whose writes the row log has confirmed: its journal, and its report.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::findings::Remedy;
use eyrie_archive::rows::last_of;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::UnixMillis;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_text::plural;

use super::other_undos::find_ends;
use super::prepare::{ACCEPTS_EMBEDDINGS, KeySource, Session};
use super::{Fate, UndoReport};

impl Session {
    pub(super) fn finish(&mut self, repaired: u64, took_ms: u64) -> Result<UndoReport> {
        let Self { ledger, journal, request, collection, keys, key_map, .. } = self;
        let mut own: BTreeSet<HybridTs> = ledger.rules.own.union(&ledger.copies.times).copied().collect();
        let written_ms = find_ends(&own);
        // An undo without a write gets a time that no request has, by which it is ordered and can be taken back.
        let period = written_ms.unwrap_or_else(|| {
            let now_ms = UnixMillis::now().max(UnixMillis(request.to_ms.0 + 1));
            own.insert(last_of(now_ms));
            (now_ms, now_ms)
        });
        journal.finish(&own, period)?;

        let mut rows = BTreeMap::new();
        for fate in (0..ledger.keys.len()).filter_map(|index| ledger.fate_of(index)) {
            *rows.entry(fate).or_insert(0) += 1;
        }
        let needs_new_keys = *keys == KeySource::Milvus && rows.contains_key(&Fate::Remove);
        Ok(UndoReport {
            collection: collection.name.to_string(),
            rows,
            repaired,
            key_map: key_map.take().map(|map| map.path).filter(|_| !ledger.copies.new_keys.is_empty()),
            written_ms,
            reversal: Some(request.renderer.write_reversal(period, needs_new_keys)),
            took_ms,
        })
    }

    /// Fails if rows are back without their earlier vectors.
    pub(super) fn check_embeddings(&self, report: &UndoReport) -> Result<()> {
        let changed = self.ledger.count_changed_embeddings()?;
        if changed == 0 {
            return Ok(());
        }

        let cause = format!(
            "the embedding model of {} computed different vectors for {} than before the period. All other fields \
             are restored. To revert this undo, run `{}`",
            self.collection.name,
            plural(changed, "row"),
            report.reversal.as_deref().unwrap_or_default()
        );
        let before = format!(
            "if the model was changed on purpose, nothing is left to do. Otherwise repair the model, or let Milvus accept \
             the archived vectors: set the collection's property `{ACCEPTS_EMBEDDINGS}` to true"
        );
        Err(Error::new(ErrorKind::Unverified, cause).advise(Remedy::RepeatUndo(before.into())))
    }
}
