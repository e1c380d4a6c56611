//! Plans and reports of an undo as text.

use std::collections::BTreeMap;
use std::fmt;

use eyrie_archive::wording::{duration, plural};
use eyrie_milvus_formats::history::grouped;
use eyrie_milvus_formats::logical::bm25::BM25;
use eyrie_milvus_formats::undo::{Effect, Fate};
use eyrie_text::printable;

use super::prepare::{KeySource, Session, find_ttl_ms};
use super::{UndoPlan, UndoReport};
use crate::render::write_list;

/// A request is small beside one with at least so many times its rows.
const SMALL_REQUEST_FACTOR: u64 = 10;

/// What a plan says of the rows with this fate, after their number.
fn describe_fate(fate: Fate, rows: u64) -> &'static str {
    let (one, several) = match fate {
        Fate::Restore => ("row gets its earlier values back", "rows get their earlier values back"),
        Fate::Remove => (
            "row was inserted in the period, and will be removed",
            "rows were inserted in the period, and will be removed",
        ),
        Fate::KeepNew => (
            "row was inserted in the period, and is kept. To remove it, pass --inserts",
            "rows were inserted in the period, and are kept. To remove them, pass --inserts",
        ),
        Fate::WrittenLater => {
            ("row was written again later, and stays as it is", "rows were written again later, and stay as they are")
        }
        Fate::DeletedLater => (
            "row was deleted after the period, and stays deleted",
            "rows were deleted after the period, and stay deleted",
        ),
        Fate::PartitionDropped => (
            "row was in a partition that has since been dropped",
            "rows were in a partition that has since been dropped",
        ),
        Fate::Expired => (
            "row would have expired by now, and stays as it is",
            "rows would have expired by now, and stay as they are",
        ),
    };
    if rows == 1 { one } else { several }
}

/// Adds the warnings and notes.
pub(super) fn explain(plan: &mut UndoPlan, session: &Session) {
    let restores = plan.to_write > 0 && plan.rows.contains_key(&Fate::Restore);
    let ledger = &session.ledger;
    if plan.has_new_keys {
        plan.warnings.push(
            "Milvus generates the primary keys of this collection, so the rows can be restored only with new keys"
                .into(),
        );
    }
    if restores && session.keys != KeySource::Client && session.had_upserts_with_new_keys && plan.inserted > 0 {
        plan.warnings.extend(warn_of_upserts(session));
    }
    plan.warnings.extend(warn_of_hidden_rows(session));
    if restores && let Some(ttl_ms) = find_ttl_ms(&session.collection) {
        plan.warnings.push(format!("the collection's TTL of {} starts again for the restored rows", duration(ttl_ms)));
    }
    if restores && ledger.layout.has_computed_fields() {
        for name in list_models(session) {
            plan.warnings
                .push(format!("Milvus calls the model of the function {} again for each row", printable(name)));
        }
    }

    if session.request.key_map.is_some() && session.keys != KeySource::Milvus {
        plan.notes.push("the rows keep their keys, so --new-keys is not needed".into());
    }
    let selection = describe_selection(plan, session);
    plan.notes.extend(selection);
    if restores && plan.deleted > 0 && ledger.has_later_deletes() {
        let text = "if you deleted rows by a filter on purpose after the mistake, repeat that delete after the undo, \
                    unless new rows match its filter too. Do not repeat the wrong delete";
        plan.notes.push(text.into());
    }
    if ledger.histories.iter().any(|one| one.judge(&ledger.rules) == Some((Effect::Overwritten, Fate::WrittenLater))) {
        let text = "some overwritten rows were written again later. If that write was a partial upsert, their other \
                    fields are still wrong; --dry-run -v lists the keys";
        plan.notes.push(text.into());
    }
    let period = &ledger.rules.period;
    if ledger
        .rules
        .earlier_undos
        .values()
        .any(|one| one.period != *period && one.contains(period.start()) && one.contains(period.end()))
    {
        let text = "an earlier undo covered a wider period. If that period was too wide, and you have not reverted \
                    that undo yet, first run the command at the end of its report";
        plan.notes.push(text.into());
    }
    if ledger.keys.is_empty() && !session.request.is_reversal {
        let text = "check the period and the database above. A time without an offset is local time. For a \
                    collection in another database, pass DATABASE.NAME";
        plan.notes.push(text.into());
    }

    if plan.is_resumed {
        plan.notes.push(format!("this continues an interrupted undo, with {} to write", plural(plan.to_write, "row")));
    } else if session.keys == KeySource::Milvus && plan.done.contains_key(&Fate::Restore) {
        let text = "a row counts as already restored if an earlier undo restored it, or if a later insert has the same \
                    values";
        plan.notes.push(text.into());
    }
}

/// Points out small requests beside large ones. Milvus gives consecutive requests the same millisecond, so no period
/// may be short enough to separate them.
fn describe_small_requests(sizes: &[u64]) -> Vec<String> {
    let limit = sizes.iter().max().map_or(0, |largest| largest / SMALL_REQUEST_FACTOR);
    let (small, large): (Vec<u64>, Vec<u64>) = sizes.iter().filter(|rows| **rows > 0).partition(|rows| **rows <= limit);
    if small.is_empty() {
        return Vec::new();
    }
    let Some(min_rows) = large.iter().min() else { return Vec::new() };
    let [small_total, large_total] = [&small, &large]
        .map(|sizes| format!("{} in {}", plural(sizes.iter().sum(), "row"), plural(sizes.len() as u64, "request")));
    vec![
        format!(
            "the period has large deletes or upserts ({large_total}) and small ones ({small_total}). All are undone"
        ),
        format!(
            "if the small ones were intended, pass --min-rows {min_rows} to skip them. But they can also be parts of \
             a large request that Milvus has split"
        ),
    ]
}

/// Says which requests are taken back, and what follows for other undos.
fn describe_selection(plan: &mut UndoPlan, session: &Session) -> Vec<String> {
    let rules = &session.ledger.rules;
    let mut notes = Vec::new();
    match &rules.requests {
        Some(requests) if requests.iter().any(|time| rules.earlier_undos.contains_key(time)) => {
            notes.push("this is the period of an earlier undo; only the writes of that undo are reverted".into());
        }
        Some(_) if session.ledger.keys_left_out > 0 => {
            plan.proposes_min_rows = true;
            notes.push(format!(
                "--min-rows skips smaller requests, which deleted or overwrote {}. If they are part of the mistake, \
                 lower --min-rows: Milvus can split a large request into small parts",
                plural(session.ledger.keys_left_out, "row")
            ));
        }
        None if plan.to_write > 0 && !plan.is_resumed => {
            notes.extend(describe_small_requests(&session.ledger.request_sizes));
            plan.proposes_min_rows = !notes.is_empty();
        }
        _ => {}
    }

    if plan.unchanged > 0 && plan.rows.is_empty() {
        let text = "undoing these requests needs no write. If an earlier run of the same script changed the rows, \
                    undo the period of that run next";
        notes.push(text.into());
    }
    if !plan.rows.is_empty() && plan.rows.keys().all(|fate| matches!(fate, Fate::WrittenLater | Fate::DeletedLater)) {
        notes.push(
            "no row will be restored. If the later writes were a mistake too, undo them first, and then undo this \
             period"
                .into(),
        );
    }
    notes
}

/// An upsert replaces rows only in its own partition.
fn warn_of_hidden_rows(session: &Session) -> Option<String> {
    let ledger = &session.ledger;
    let kept = (0..ledger.keys.len()).filter(|index| ledger.fate_of(*index) == Some(Fate::KeepNew));
    let hiding = kept.filter(|index| ledger.histories[*index].had_row(&ledger.rules)).count() as u64;
    (hiding > 0).then(|| {
        format!(
            "for {}, a row was added during the period while an earlier row existed in another partition. Queries \
             return the new row, unless you pass --inserts",
            plural(hiding, "key")
        )
    })
}

/// Where Milvus before 3.0.3 generates keys, an upsert deletes one key and adds another, and nothing connects the two.
fn warn_of_upserts(session: &Session) -> Vec<String> {
    let ledger = &session.ledger;
    let list_added = |fate| {
        ledger.histories.iter().filter(move |history| history.judge(&ledger.rules) == Some((Effect::Inserted, fate)))
    };
    let is_undone = |time| ledger.rules.earlier_undos.values().any(|period| period.contains(&time));
    let kept = list_added(Fate::KeepNew).count() as u64;
    let replaced = list_added(Fate::DeletedLater).count() as u64;
    let moved = list_added(Fate::DeletedLater).filter(|history| is_undone(history.newest_time())).count() as u64;

    let of_kept = "an upsert into this collection deletes a key and adds a new key. If the period contains upserts, \
                   both the upserted rows and the earlier rows will exist, unless you pass --inserts";
    let of_replaced = format!(
        "the application has deleted or upserted {} added during the period. If such a row came from an upsert, the \
         undo still restores the earlier row, even if a newer version exists under another key. In that case, delete \
         the unwanted row",
        plural(replaced, "row")
    );
    let of_moved = format!(
        "of those rows, another undo has restored {} with new keys. They are counted as deleted, but still exist. To \
         delete them, find their new keys in the --new-keys file of that undo",
        plural(moved, "row")
    );
    let warnings = [(kept, of_kept.to_owned()), (replaced, of_replaced), (moved, of_moved)];
    warnings.into_iter().filter(|(rows, _)| *rows > 0).map(|(_, warning)| warning).collect()
}

/// The names of the functions that call a model.
pub(super) fn list_models(session: &Session) -> impl Iterator<Item = &str> {
    session.collection.schema.functions.iter().filter(|one| one.kind != BM25).map(|one| one.name.as_str())
}

impl UndoPlan {
    /// The heading of the keys with this fate.
    pub fn describe_keys(&self, fate: Fate) -> String {
        self.list_counts(fate).map(|(rows, text)| format!("{rows} {text}")).collect::<Vec<_>>().join(", and ")
    }

    /// The rows with this fate that are still to be handled, and those that are done.
    fn list_counts(&self, fate: Fate) -> impl Iterator<Item = (u64, &'static str)> {
        let done = self.done.get(&fate).copied().unwrap_or(0);
        let left = self.rows.get(&fate).copied().unwrap_or(0).saturating_sub(done);
        let of_left = match (fate, left) {
            (Fate::Remove, 1) if self.is_reversal => "row that the earlier undo restored will be deleted again",
            (Fate::Remove, _) if self.is_reversal => "rows that the earlier undo restored will be deleted again",
            _ => describe_fate(fate, left),
        };
        let of_done = match (fate, done) {
            (Fate::Remove, 1) => "row is already removed",
            (Fate::Remove, _) => "rows are already removed",
            (_, 1) => "row is already restored",
            _ => "rows are already restored",
        };
        [(left, of_left), (done, of_done)].into_iter().filter(|(rows, _)| *rows > 0)
    }
}

impl fmt::Display for UndoPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.warnings.iter().try_for_each(|warning| writeln!(f, "WARNING: {warning}.\n"))?;
        let from = self.from_ms.to_local_millis();
        let to = self.to_ms.to_local_millis();
        writeln!(f, "Undo in {}, in Milvus at {}: from {from} to {to}", printable(&self.collection), self.milvus)?;

        let added = if self.is_reversal { "restored" } else { "inserted" };
        let effects = [(self.deleted, "deleted"), (self.overwritten, "overwritten"), (self.inserted, added)];
        let mut parts = Vec::new();
        for (rows, effect) in effects.into_iter().filter(|(rows, _)| *rows > 0) {
            let subject = if !parts.is_empty() {
                ""
            } else if rows == 1 {
                " row was"
            } else {
                " rows were"
            };
            parts.push(format!("{}{subject} {effect}", grouped(rows)));
        }
        match parts.split_last() {
            None if self.unchanged > 0 => {
                writeln!(
                    f,
                    "The requests of that period refer to {}, but changed nothing.",
                    plural(self.unchanged, "key")
                )?;
            }
            None => writeln!(f, "No row was deleted, overwritten or inserted in that period.")?,
            Some((only, [])) => writeln!(f, "{only} in that period.")?,
            Some((last, others)) => writeln!(f, "{} and {last} in that period.", others.join(", "))?,
        }
        write_counts(f, &self.rows, |fate, _| self.list_counts(fate).collect())?;
        write_list(f, "Notes:", &self.notes)
    }
}

impl fmt::Display for UndoReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "Undone in {}, and verified in the row log. This took {}.",
            self.collection,
            duration(self.took_ms)
        )?;
        write_counts(f, &self.rows, |fate, rows| {
            let text = match (fate, rows) {
                (Fate::Restore, 1) => "row has its earlier values back",
                (Fate::Restore, _) => "rows have their earlier values back",
                (Fate::Remove, 1) => "row was added in the period, and has been removed",
                (Fate::Remove, _) => "rows were added in the period, and have been removed",
                _ => describe_fate(fate, rows),
            };
            vec![(rows, text)]
        })?;
        if self.repaired > 0 {
            let rows = plural(self.repaired, "row");
            writeln!(
                f,
                "Clients changed {rows} during the undo. The undo overwrote those changes, and put them back."
            )?;
        }
        if let Some(path) = &self.key_map {
            writeln!(
                f,
                "The rows have new keys. {} maps the old keys to the new keys.",
                printable(path.display().to_string())
            )?;
        }
        self.reversal.iter().try_for_each(|command| writeln!(f, "To revert this undo:\n  {command}"))
    }
}

/// Writes the lines that `describe` returns for each fate. Inserted rows come last, after the parts of the mistake.
fn write_counts(
    f: &mut fmt::Formatter<'_>,
    counts: &BTreeMap<Fate, u64>,
    describe: impl Fn(Fate, u64) -> Vec<(u64, &'static str)>,
) -> fmt::Result {
    let mut counts: Vec<(Fate, u64)> = counts.iter().map(|(fate, rows)| (*fate, *rows)).collect();
    counts.sort_by_key(|(fate, _)| matches!(fate, Fate::Remove | Fate::KeepNew));
    let lines: Vec<_> = counts.into_iter().flat_map(|(fate, rows)| describe(fate, rows)).collect();
    let width = lines.iter().map(|(rows, _)| grouped(*rows).len()).max().unwrap_or(0);
    lines.iter().try_for_each(|(rows, text)| writeln!(f, "  {:>width$} {text}", grouped(*rows)))
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::UnixMillis;

    use super::*;

    fn make_plan(rows: &[(Fate, u64)], done: &[(Fate, u64)]) -> UndoPlan {
        UndoPlan {
            collection: "default.birds".into(),
            milvus: "milvus:19530".into(),
            from_ms: UnixMillis(1000),
            to_ms: UnixMillis(1999),
            deleted: 0,
            overwritten: 0,
            inserted: 0,
            rows: rows.iter().copied().collect(),
            done: done.iter().copied().collect(),
            is_reversal: false,
            proposes_min_rows: false,
            unchanged: 0,
            to_write: 0,
            is_resumed: false,
            has_new_keys: false,
            segments: 1,
            segments_read: 1,
            warnings: Vec::new(),
            notes: Vec::new(),
        }
    }

    #[test]
    fn only_a_small_request_beside_a_large_one_is_pointed_out() {
        let notes = describe_small_requests(&[700, 1, 300, 2]).join("\n");

        assert!(notes.contains("--min-rows 300 ") && notes.contains("(3 rows in 2 requests)"), "{notes}");
        assert!(describe_small_requests(&[]).is_empty());
        assert!(describe_small_requests(&[700, 0]).is_empty());
        assert!(describe_small_requests(&[700, 300]).is_empty());
    }

    #[test]
    fn a_plan_does_not_promise_rows_that_are_already_restored() {
        let repeated = make_plan(&[(Fate::Restore, 697)], &[(Fate::Restore, 697)]);
        let wider = make_plan(&[(Fate::Restore, 698)], &[(Fate::Restore, 697)]);

        assert!(repeated.to_string().ends_with(".\n  697 rows are already restored\n"), "{repeated}");
        assert_eq!(repeated.describe_keys(Fate::Restore), "697 rows are already restored");
        assert!(wider.to_string().contains(" 1 row gets its earlier values back\n  697 rows are already"), "{wider}");
    }

    #[test]
    fn inserted_rows_come_last() {
        let text = make_plan(&[(Fate::KeepNew, 50), (Fate::DeletedLater, 1)], &[]).to_string();

        assert!(text.ends_with("--inserts\n"), "{text}");
    }

    #[test]
    fn a_reversal_calls_the_rows_of_the_earlier_undo_restored() {
        let plan = UndoPlan { is_reversal: true, inserted: 698, ..make_plan(&[(Fate::Remove, 698)], &[]) };
        let text = plan.to_string();

        assert!(text.contains("698 rows were restored") && !text.contains("inserted"), "{text}");
    }
}
