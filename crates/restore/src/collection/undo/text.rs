//! Plans and reports of an undo as text.

use std::collections::BTreeMap;
use std::fmt;

use eyrie_milvus::logical::bm25::BM25;
use eyrie_milvus::undo::{Effect, Fate};
use eyrie_repository::wording::{duration, plural};
use eyrie_text::printable;

use super::prepare::{KeySource, Session, find_ttl_ms};
use super::{UndoPlan, UndoReport};
use crate::render::write_list;

/// What a plan says of the rows with this fate, after their number.
pub fn describe_fate(fate: Fate, rows: u64) -> &'static str {
    let (one, several) = match fate {
        Fate::Restore => ("row gets its earlier values back", "rows get their earlier values back"),
        Fate::Remove => ("row is new, and will be removed", "rows are new, and will be removed"),
        Fate::KeepNew => {
            ("row is new, and stays; --inserts removes it", "rows are new, and stay; --inserts removes them")
        }
        Fate::WrittenLater => {
            ("row was written again later, and stays as it is", "rows were written again later, and stay as they are")
        }
        Fate::DeletedLater => ("row was deleted later, and stays deleted", "rows were deleted later, and stay deleted"),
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
    if restores && session.keys != KeySource::Client && plan.inserted > 0 {
        plan.warnings.extend(warn_of_upserts(session));
    }
    plan.warnings.extend(warn_of_hidden_rows(session));
    if let Some(ttl_ms) = find_ttl_ms(&session.collection).filter(|_| restores) {
        plan.warnings.push(format!("the collection's TTL of {} starts again for the restored rows", duration(ttl_ms)));
    }
    for name in list_models(session).filter(|_| restores && ledger.layout.has_computed_fields()) {
        plan.warnings.push(format!("Milvus calls the model of the function {} again for each row", printable(name)));
    }

    if session.request.key_map.is_some() && session.keys != KeySource::Milvus {
        plan.notes.push("the rows keep their keys, so --new-keys is not needed".into());
    }
    plan.notes.extend(describe_selection(plan, session));
    if restores && plan.deleted > 0 && ledger.has_later_deletes() {
        let text = "the collection had more deletes after the period. A delete with a filter did not affect the rows \
                    that were missing at that time: run any such delete again after the undo";
        plan.notes.push(text.into());
    }
    if ledger.histories.iter().any(|one| one.judge(&ledger.rules) == Some((Effect::Overwritten, Fate::WrittenLater))) {
        let text = "some overwritten rows were written again later. If that write was a partial upsert, their other \
                    fields are still wrong; --dry-run lists the keys";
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

    let planned: u64 = [Fate::Restore, Fate::Remove].iter().filter_map(|fate| plan.rows.get(fate)).sum();
    if plan.is_resumed {
        plan.notes.push(format!("this continues an interrupted undo, with {} to write", plural(plan.to_write, "row")));
    } else if planned > plan.to_write {
        let how = if session.keys == KeySource::Milvus { ", or a later insert has the same values" } else { "" };
        let rows = plural(planned - plan.to_write, "row");
        plan.notes.push(format!("nothing is left to do for {rows}: an earlier undo has already done the work{how}"));
    }
}

/// Says which requests are taken back, and what follows for other undos.
fn describe_selection(plan: &UndoPlan, session: &Session) -> Vec<String> {
    let rules = &session.ledger.rules;
    let mut notes = Vec::new();
    match &rules.requests {
        Some(requests) if requests.iter().any(|time| rules.earlier_undos.contains_key(time)) => {
            notes.push("this is the period of an earlier undo; only the writes of that undo are reverted".into());
        }
        Some(_) if session.ledger.keys_left_out > 0 => notes.push(format!(
            "smaller requests of this period are not undone; they deleted or overwrote {}. Milvus splits each \
             request by shard, and splits a delete with a filter also by segment. If the mistake affected more rows \
             than this plan shows, lower --min-rows",
            plural(session.ledger.keys_left_out, "row")
        )),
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

/// Where Milvus generates keys, an upsert deletes one key and adds another, and nothing connects the two.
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

impl fmt::Display for UndoPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.warnings.iter().try_for_each(|warning| writeln!(f, "WARNING: {warning}.\n"))?;
        let from = self.from_ms.to_rfc3339_millis();
        let to = self.to_ms.to_rfc3339_millis();
        writeln!(f, "Undo in {}, in Milvus at {}: from {from} to {to}", printable(&self.collection), self.milvus)?;

        let effects = [(self.deleted, "deleted"), (self.overwritten, "overwritten"), (self.inserted, "inserted")];
        let mut parts = Vec::new();
        for (rows, effect) in effects.into_iter().filter(|(rows, _)| *rows > 0) {
            let subject = if !parts.is_empty() {
                ""
            } else if rows == 1 {
                " row was"
            } else {
                " rows were"
            };
            parts.push(format!("{}{subject} {effect}", group_digits(rows)));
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
        write_counts(f, &self.rows, describe_fate)?;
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
        write_counts(f, &self.rows, |fate, rows| match (fate, rows) {
            (Fate::Restore, 1) => "row has its earlier values back",
            (Fate::Restore, _) => "rows have their earlier values back",
            (Fate::Remove, 1) => "row was new, and has been removed",
            (Fate::Remove, _) => "rows were new, and have been removed",
            _ => describe_fate(fate, rows),
        })?;
        if self.repaired > 0 {
            let rows = plural(self.repaired, "row");
            writeln!(
                f,
                "The undo overwrote a concurrent write of the application to {rows}, and has repeated that write."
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

fn write_counts(
    f: &mut fmt::Formatter<'_>,
    counts: &BTreeMap<Fate, u64>,
    describe: fn(Fate, u64) -> &'static str,
) -> fmt::Result {
    let width = counts.values().map(|rows| group_digits(*rows).len()).max().unwrap_or(0);
    counts
        .iter()
        .try_for_each(|(fate, rows)| writeln!(f, "  {:>width$} {}", group_digits(*rows), describe(*fate, *rows)))
}

fn group_digits(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", group_digits(number / 1000), number % 1000) }
}
