//! Plan and report in about twenty lines: the time, collections and rows, then the steps.

use eyrie_archive::WritesEnd;
use eyrie_catalog::PointInTime;
use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::ops::RangeInclusive;

use eyrie_archive::findings::{Consequence, Loss, Warning};
use eyrie_milvus_formats::TransformReport;
use eyrie_milvus_formats::catalog::CollectionState;
use eyrie_milvus_formats::description::CollectionDescription;
use eyrie_milvus_formats::history::grouped;
use eyrie_text::{ROW_RANGES_NOTE, byte_size, count_range, describe_lost_writes, plural, printable};
use serde::Serialize;

use super::plan::{ObjectsPlan, RestorePlan};
use super::report::RestoreReport;
use crate::limits::SUMMARY_COLLECTIONS_MAX;

/// A restored collection.
#[derive(Debug, Clone, Serialize)]
pub struct CollectionRows {
    /// The collection's name, with its database unless that is the default one.
    pub name: String,
    pub aliases: Vec<String>,
    /// The collection's flushed and replayed rows, before `deletes`.
    pub rows: u64,
    /// Each removes one row or none.
    pub deletes: u64,
    /// Whether Milvus reads further writes from a queue that stays as it is.
    pub has_uncounted_writes: bool,
    /// The least and the greatest number of rows that it can have. A delete may name a key without a row; the least
    /// number assumes that no deleted key had several rows.
    #[serde(skip)]
    pub count: RangeInclusive<u64>,
}

impl RestorePlan {
    /// The plan without its details.
    pub fn summary(&self) -> impl Display {
        fmt::from_fn(|f| {
            writeln!(f, "{}", self.headline())?;
            write_collections(f, &list_collections(self))?;

            let mut actions: Vec<String> =
                self.metadata_actions.iter().map(|action| format!("metadata  {action}")).collect();
            actions.extend(self.objects.as_ref().map(|objects| format!("objects   {}", describe_objects(objects))));
            actions.extend(self.describe_queue().map(|queue| format!("queue     {queue}")));
            writeln!(f)?;
            actions.iter().try_for_each(|action| writeln!(f, "  {action}"))?;

            self.write_remarks(f)
        })
    }

    /// What is not restored. For a Milvus, these lines have times instead of revisions and timelines.
    pub fn summarize_losses(&self) -> Vec<String> {
        let all = self.not_restored.lines();
        if self.milvus.is_empty() {
            return all;
        }
        [self.steps.lost_in_short.clone(), keep_new(all, &self.steps.lost)].concat()
    }

    fn write_remarks(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut losses = self.summarize_losses();
        losses.extend(self.describe_end_of_rows(&losses));
        write_remarks(f, &self.warnings.lines(), ("Not restored:", &losses), &self.list_notes())
    }

    /// Whether the rows of a collection are unknown, because this release does not understand something.
    pub fn has_doubt(&self) -> bool {
        self.warnings.iter().any(Warning::is_doubt)
    }

    /// The worst consequence of its warnings.
    pub fn consequence(&self) -> Consequence {
        let at = if self.point.writes == WritesEnd::Newest { PointInTime::Latest } else { self.point.at() };
        self.warnings.iter().map(|warning| warning.consequence_at(at)).max().unwrap_or_default()
    }

    /// The collections that exist, the largest first.
    pub(crate) fn list_collections(&self) -> Vec<CollectionRows> {
        list_collections(self)
    }

    /// One line that says what is restored.
    fn headline(&self) -> String {
        format!("Restore of {}", self.describe_point())
    }

    fn describe_point(&self) -> String {
        let stated = self.settings.as_ref().map(|settings| settings.version.clone());
        let version = stated.or_else(|| Some(self.milvus.first()?.version()));
        let what = version.map_or_else(|| "etcd".to_owned(), |version| format!("Milvus {}", printable(version)));
        // users of etcd alone think in revisions
        let point = match self.milvus[..] {
            [] => format!(" (revision {} of timeline {})", self.revision, self.timeline),
            _ => String::new(),
        };

        let rows = self.rows.as_ref();
        let until_ms = rows.map_or(self.at_ms, |rows| rows.until_ms);
        let until = until_ms.to_readable() + rows.map_or("", |rows| rows.qualify_end());
        match rows.and_then(|rows| rows.keys_until_ms).filter(|keys_ms| keys_ms.seconds() < until_ms.seconds()) {
            Some(keys_ms) => {
                format!("{what} as of {}{point}, with its inserts and deletes up to {until}.", keys_ms.to_readable())
            }
            None => format!("{what} as of {until}{point}."),
        }
    }

    /// `losses` has the end of the metadata. The end of the rows can be earlier or later.
    fn describe_end_of_rows(&self, losses: &[String]) -> Option<String> {
        let rows = self.rows.as_ref()?;
        let until = rows.until_ms.to_string();
        let is_listed = self.not_restored.iter().any(|loss| matches!(loss, Loss::LaterWrites(_)));
        let is_same_end = !rows.is_end_open() && losses.first()?.starts_with(&format!("changes after {until}"));
        if is_listed || is_same_end || !self.not_restored.iter().any(|loss| matches!(loss, Loss::OfCatalog(_))) {
            return None;
        }
        let end = if rows.is_end_open() { "" } else { ": the restored rows end at that time" };
        Some(format!("{}{end}", describe_lost_writes(&until, rows.is_end_open())))
    }

    /// What was interrupted or is needed beside the restore, and the other important notes.
    fn list_notes(&self) -> Vec<String> {
        let needs = self.milvus.iter().flat_map(|milvus| &milvus.needs).map(|need| format!("also required: {need}"));
        let tasks = self.changes.iter().flat_map(TransformReport::list_tasks).chain(needs);
        tasks.chain(self.notes.important.iter().cloned()).collect()
    }

    fn describe_queue(&self) -> Option<String> {
        if let Some(rows) = &self.rows {
            let aside = if rows.moves_aside { "; its current files are moved aside first" } else { "" };
            let rescued = match &rows.rescued_from {
                Some(old) if *old == rows.queue => ", including the writes that are only in the old queue".to_owned(),
                Some(old) => format!(", including the writes that are only in {old}"),
                None => String::new(),
            };
            return Some(format!("{} is rebuilt{rescued}{aside}", rows.queue));
        }
        let is_kept = self.changes.first()?.queue_kept;
        Some(
            if is_kept {
                "the old message queue is kept, and Milvus replays it"
            } else {
                "Milvus needs an empty message queue"
            }
            .to_owned(),
        )
    }
}

impl RestoreReport {
    /// The report without its details.
    pub fn summary(&self) -> impl Display {
        fmt::from_fn(|f| {
            let revision = self.revision;
            let time = self.at_ms.to_readable();
            match self.shard {
                Some(shard) => writeln!(f, "Shard {shard} of the objects of revision {revision} ({time}) is done.")?,
                None if self.metadata.is_empty() => {
                    let verified = plural(self.objects_verified, "object");
                    let copied = self.objects_copied;
                    let outcome = self.describe_outcome();
                    writeln!(f, "{outcome}: {verified} of revision {revision} ({time}); {copied} had to be copied.")?;
                }
                None => {
                    writeln!(f, "{}: {}", self.describe_outcome(), self.describe_point())?;
                    write_collections(f, &self.collections)?;
                }
            }

            self.write_remarks(f)?;
            self.write_steps(f)
        })
    }

    /// Like `summary`, for a user who has just read the summary of the plan `shown`: only what is new.
    pub fn summary_after(&self, shown: &RestorePlan) -> impl Display {
        let warnings = keep_new(self.warnings.lines(), &shown.warnings.lines());
        let losses = keep_new(self.summarize_losses(), &shown.summarize_losses());
        let notes = keep_new(self.list_notes(), &shown.list_notes());

        fmt::from_fn(move |f| {
            writeln!(f, "{}: {}", self.describe_outcome(), self.describe_point())?;
            write_remarks(f, &warnings, ("Also not restored:", &losses), &notes)?;
            self.write_steps(f)
        })
    }

    fn describe_outcome(&self) -> &'static str {
        match self.consequence() {
            Consequence::Harmless => "Restored and verified",
            Consequence::Differs => "Restored IN PART",
            Consequence::NotUnderstood => "Copied, but the result is UNKNOWN",
        }
    }

    fn write_steps(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "\nNext:")?;
        self.next.iter().zip(1..).try_for_each(|(step, number)| step.write_numbered(f, number))
    }
}

/// The collections that exist, the largest first.
pub(super) fn list_collections(plan: &RestorePlan) -> Vec<CollectionRows> {
    let replayed = plan.rows.iter().flat_map(|rows| &rows.collections);
    let replayed: BTreeMap<_, _> = replayed.map(|one| (one.id, &one.rows)).collect();
    let describe = |database: &str, collection: &CollectionDescription| {
        let replayed = replayed.get(&collection.id);
        let rows = collection.rows.unsigned_abs().saturating_add(replayed.map_or(0, |rows| rows.inserts));
        let deletes = collection.deletes.unsigned_abs().saturating_add(replayed.map_or(0, |rows| rows.deletes));
        CollectionRows {
            name: if database == "default" {
                collection.name.clone()
            } else {
                format!("{database}.{}", collection.name)
            },
            aliases: collection.aliases.clone(),
            rows,
            deletes,
            // a delete may name a key that has no row
            count: plan.counted_rows.get(&collection.id).cloned().unwrap_or(rows.saturating_sub(deletes)..=rows),
            has_uncounted_writes: plan.rows.is_none() && plan.changes.iter().any(|change| change.queue_kept),
        }
    };

    let mut all = Vec::new();
    for database in plan.milvus.iter().flat_map(|milvus| &milvus.databases) {
        let existing = database.collections.iter().filter(|one| one.state == CollectionState::Created);
        all.extend(existing.map(|collection| describe(&database.name, collection)));
    }
    all.sort_by_key(|collection| std::cmp::Reverse(collection.rows));
    all
}

/// Writes the paragraph below the result. `losses` has a title and its lines.
fn write_remarks(
    f: &mut Formatter<'_>,
    warnings: &[String],
    (title, losses): (&str, &[String]),
    notes: &[String],
) -> fmt::Result {
    if !(warnings.is_empty() && losses.is_empty() && notes.is_empty()) {
        writeln!(f)?;
    }
    warnings.iter().try_for_each(|warning| writeln!(f, "WARNING: {warning}."))?;
    if !losses.is_empty() {
        writeln!(f, "{title}")?;
    }
    losses.iter().try_for_each(|loss| writeln!(f, "  {loss}"))?;
    notes.iter().try_for_each(|note| writeln!(f, "Note: {note}"))
}

fn keep_new(mut all: Vec<String>, shown: &[String]) -> Vec<String> {
    all.retain(|one| !shown.contains(one));
    all
}

fn write_collections(f: &mut Formatter<'_>, all: &[CollectionRows]) -> fmt::Result {
    let (shown, others) = all.split_at(all.len().min(SUMMARY_COLLECTIONS_MAX));
    let title = |one: &CollectionRows| match &one.aliases[..] {
        [] => printable(&one.name),
        aliases => printable(format!("{} (alias {})", one.name, aliases.join(", "))),
    };
    let name_width = shown.iter().map(|one| title(one).chars().count()).max().unwrap_or(0);
    let count = |one: &CollectionRows| count_range(&one.count, grouped);
    let rows_width = shown.iter().map(|one| count(one).len()).max().unwrap_or(0);

    for one in shown {
        let unit = if *one.count.end() == 1 { "row" } else { "rows" };
        writeln!(f, "  {:name_width$}  {:>rows_width$} {unit}", title(one), count(one))?;
    }
    if !others.is_empty() {
        writeln!(f, "  and {}", plural(others.len() as u64, "smaller collection"))?;
    }
    if shown.iter().any(|one| one.count.start() < one.count.end()) {
        writeln!(f, "{ROW_RANGES_NOTE}")?;
    }
    if all.iter().any(|one| one.has_uncounted_writes) {
        writeln!(f, "  Only flushed rows are counted. Milvus reads the later writes from its queue.")?;
    }
    Ok(())
}

fn describe_objects(objects: &ObjectsPlan) -> String {
    let ObjectsPlan { to, server, prefix, wanted, copy, .. } = objects;
    let place = match (server.is_empty(), prefix.is_empty()) {
        (true, _) => to.clone(),
        (false, true) => format!("{to} on {server}"),
        (false, false) => format!("{to} (prefix {prefix}) on {server}"),
    };
    let needed = plural(*wanted, "needed object");
    let created = if objects.creates_bucket { "; the bucket will be created" } else { "" };
    match copy {
        0 => format!("nothing to copy: {place} already has {} of {needed}", objects.present),
        _ => format!("{copy} of {needed} ({}) to copy to {place}{created}", byte_size(objects.copy_bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_range_of_rows_is_explained() {
        let write = |deletes: u64| {
            let name = "birds".to_owned();
            let aliases = Vec::new();
            let count = 55 - deletes..=55;
            let birds = [CollectionRows { name, aliases, rows: 55, deletes, has_uncounted_writes: false, count }];
            fmt::from_fn(|f| write_collections(f, &birds)).to_string()
        };

        assert_eq!(write(0).trim(), "birds  55 rows");
        assert!(write(8).contains("47 to 55 rows\n  Some counts are not exact"), "{}", write(8));
        assert!(write(55).contains("birds  at most 55 rows\n  Some counts are not exact"), "{}", write(55));
    }
}
