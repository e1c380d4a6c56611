//! The result of a drill, for people, as JSON and for the catalog.

use std::collections::BTreeSet;
use std::fmt;

use eyrie_archive::findings::{Remedy, Warning};
use eyrie_archive::wording::duration;
use eyrie_catalog::limits::NAMED_MAX;
use eyrie_catalog::record::{ComparisonTurn, DamagedFile, Depth, DrillCheck, DrillScope, Drilled, Verified};
use eyrie_catalog::{RecordBody, Revision, Seq, TimelineId, UnixMillis};
use eyrie_restore::collection::compare::{ComparisonReport, describe_unresolved};
use eyrie_restore::render::Findings;
use eyrie_restore::whole::{Digest, RowsPlan, Rpo};
use eyrie_text::{byte_size, plural, printable, safe_text};
use serde::Serialize;

use super::MilvusReport;

/// Result of a drill.
#[derive(Debug, Clone, Default, Serialize)]
pub struct DrillReport {
    /// Whether the restore has passed its test without a doubt, and, if it was of the newest point in time, the backup is OK.
    pub ok: bool,
    /// Problems found, or else the open findings about the newest point in time.
    pub wrong: Vec<String>,
    /// What to do about these problems.
    #[serde(skip)]
    pub(super) remedy: Option<Remedy>,
    /// The same in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Whether the restore has passed its test. The record has only this: the other findings have their own records.
    #[serde(skip)]
    pub has_passed: bool,
    /// The timeline of the restored revision.
    #[serde(skip)]
    pub(super) timeline: Option<TimelineId>,
    /// The releases of Milvus that the restored keys name.
    #[serde(skip)]
    pub(super) milvus_releases: BTreeSet<String>,
    #[serde(skip)]
    pub(super) failed_checks: BTreeSet<DrillCheck>,
    /// What the record says about subject and depth.
    #[serde(skip)]
    pub(super) scope: Option<DrillScope>,
    /// Whether nothing was tested, because the archive is encrypted and no private key was given.
    #[serde(skip)]
    pub lacks_key: bool,
    /// The restored revision.
    pub revision: Option<Revision>,
    /// The point's time.
    pub at_ms: Option<UnixMillis>,
    /// The record of the full snapshot that was used.
    pub full: Option<Seq>,
    /// RPO of the rows in milliseconds; `None` if the archive has none.
    pub rows_rpo_ms: Option<u64>,
    /// RPO of the metadata in milliseconds: how far it lagged behind the source during the drill.
    pub rpo_ms: Option<u64>,
    /// The RPO of metadata and rows, with the collections that were not flushed.
    pub rpo: Option<Rpo>,
    /// The writes that were replayed from the row log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<RowsPlan>,
    /// What limits the meaning of a success.
    pub warnings: Findings<Warning>,
    /// RTO in milliseconds: `store_ms`, and the estimated time to copy the objects unless they were copied.
    pub rto_ms: Option<u64>,
    /// Milliseconds from the first read of the archive until the store serves requests.
    pub store_ms: Option<u64>,
    /// The part of `store_ms` until the data directory was written and verified.
    pub restore_ms: Option<u64>,
    /// Digest of the keys that the store served, compared with the restored ones.
    pub digest: Option<Digest>,
    /// Bytes of metadata read from the archive.
    pub metadata_bytes: u64,
    /// Objects that the revision needs; each was checked.
    pub objects: u64,
    /// Objects that were read completely and hashed.
    pub objects_read: u64,
    /// Total bytes of the objects.
    pub object_bytes: u64,
    /// Objects whose files in the archive differ from their records.
    pub damaged: Vec<DamagedFile>,
    /// Result of the user's command.
    pub command: Option<CommandReport>,
    /// What Milvus answered, if one was started.
    pub milvus: Option<MilvusReport>,
    /// The comparison with the running Milvus, if one was due.
    pub comparison: Option<ComparisonReport>,
    /// Where the next comparison continues.
    #[serde(skip)]
    pub(super) turn: Option<ComparisonTurn>,
    /// Duration of the drill in milliseconds.
    pub took_ms: u64,
}

/// Result of the user's command.
#[derive(Debug, Clone, Serialize)]
pub struct CommandReport {
    /// The command's exit code; `None` if it was killed.
    pub code: Option<i32>,
    /// The command's duration in milliseconds.
    pub took_ms: u64,
    /// The end of its output.
    pub output: String,
}

impl DrillReport {
    /// The catalog record; `None` if no point in time could be resolved.
    pub fn record(&self) -> Option<Drilled> {
        let unresolved = self.find_unresolved();
        Some(Drilled {
            full: self.full?,
            revision: self.revision?,
            ok: self.has_passed && unresolved.is_none(),
            rpo_ms: self.rpo_ms.unwrap_or_default(),
            rto_ms: self.rto_ms.unwrap_or_default(),
            detail: match unresolved {
                _ if !self.has_passed => self.problems(),
                Some(why) => why,
                None if self.has_doubt() => self.describe_doubts(),
                None => self.summary(),
            },
            turn: self.turn.clone().filter(|turn| *turn != ComparisonTurn::default()),
            scope: self.scope.clone(),
        })
    }

    /// All catalog records: the damage that was found, so that every verdict shows it, and the drill itself.
    pub fn records(&self) -> Vec<RecordBody> {
        let Some(drilled) = self.record() else { return Vec::new() };
        let (first, others) = self.damaged.split_at(self.damaged.len().min(NAMED_MAX));
        let damage = (!self.damaged.is_empty()).then(|| Verified {
            full: drilled.full,
            up_to: drilled.revision,
            // the only depth that withdraws no earlier finding
            depth: Depth::Structure,
            ok: false,
            files: self.objects,
            bytes: 0,
            damaged: first.to_vec(),
            unnamed: Vec::new(),
            addendum: None,
            took_ms: self.took_ms,
        });
        let addenda = damage.as_ref().map(|damage| damage.addenda(others, &[])).unwrap_or_default();
        damage.into_iter().chain(addenda).map(RecordBody::Verified).chain([RecordBody::Drilled(drilled)]).collect()
    }

    /// Whether the drill succeeded without a warning or a qualification, so that its verdict says enough.
    pub fn is_plain_success(&self) -> bool {
        let has_compared_none = self.comparison.as_ref().is_some_and(ComparisonReport::has_compared_none);
        self.ok && self.warnings.is_empty() && !has_compared_none && self.find_unresolved().is_none()
    }

    pub(super) fn has_doubt(&self) -> bool {
        self.warnings.iter().any(Warning::is_doubt)
    }

    /// Whether the drill should have compared rows, and Milvus has not let it.
    pub fn is_uncompared(&self) -> bool {
        self.has_passed && self.comparison.as_ref().is_some_and(ComparisonReport::is_blocked)
    }

    /// Whether only a doubt keeps the drill from being a success.
    pub fn is_unknown(&self) -> bool {
        self.has_passed && self.wrong.is_empty() && self.has_doubt()
    }

    fn describe_doubts(&self) -> String {
        let describe = |warning: &Warning| match warning {
            Warning::NotUnderstood { collections, doubt } => {
                Some(format!("the rows of {} stayed unknown: {doubt}", printable(collections.join(", "))))
            }
            other => other.is_doubt().then(|| "a change of Milvus had an unknown type".to_owned()),
        };
        self.warnings
            .iter()
            .filter_map(describe)
            .collect::<Vec<_>>()
            .join("; ")
            .chars()
            .take(DETAIL_CHARS_MAX)
            .collect()
    }

    /// The result of a successful drill on one line.
    fn summary(&self) -> String {
        let rows =
            self.rows_rpo_ms.map(|rows_ms| format!("a restore may lose {} of inserts and deletes", duration(rows_ms)));
        let window = self.rpo.as_ref().and_then(|rpo| rpo.queue_window);
        let rows = rows.map(|rows| window.map_or(rows.clone(), |window| format!("{rows} ({window})")));
        let warnings = (!self.warnings.is_empty()).then(|| format!("warnings: {}", self.warnings.len()));
        let compared = self.comparison.as_ref().map(ComparisonReport::summarize);
        [rows, Some(self.checked()), compared, warnings].into_iter().flatten().collect::<Vec<_>>().join("; ")
    }

    /// A successful drill without a comparison must not end the alarm about an earlier difference.
    pub(super) fn find_unresolved(&self) -> Option<String> {
        if self.has_passed { describe_unresolved(&self.turn.as_ref()?.differing) } else { None }
    }

    /// The problems on one line.
    fn problems(&self) -> String {
        let of_comparison = self.comparison.as_ref().map(ComparisonReport::list_recorded_problems);
        safe_text(&of_comparison.as_ref().unwrap_or(&self.wrong).join("; ")).chars().take(DETAIL_CHARS_MAX).collect()
    }

    fn checked(&self) -> String {
        let keys = self.digest.as_ref().map_or(String::new(), ToString::to_string);
        let command = if self.command.is_some() { "; the command succeeded" } else { "" };
        let searched = |milvus: &MilvusReport| {
            let searched = milvus.collections.iter().filter(|one| one.results.is_some()).count();
            format!("; {searched} of {} searched in Milvus", plural(milvus.collections.len() as u64, "collection"))
        };
        let milvus = self.milvus.as_ref().map(searched).unwrap_or_default();
        format!("{keys}; {}, {} of them read{milvus}{command}", plural(self.objects, "object"), self.objects_read)
    }
}

/// Keeps the record small.
const DETAIL_CHARS_MAX: usize = 2000;
/// Collections that a list names; the others are counted.
const COLLECTIONS_NAMED: usize = 12;

impl fmt::Display for DrillReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secs = |ms: Option<u64>| ms.map_or("-".into(), |ms| format!("{:.1} s", ms as f64 / 1000.0));
        let verdict = match (self.ok, self.lacks_key) {
            _ if self.is_unknown() => "The drill has copied everything, but whether the rows are right is UNKNOWN.",
            _ if self.is_uncompared() && self.wrong.is_empty() => {
                "The drill has restored the files, but the rows are UNTESTED: Milvus has not let it compare them."
            }
            (true, _) if self.comparison.as_ref().is_some_and(ComparisonReport::has_compared_none) => {
                "The drill succeeded, but NO COLLECTION WAS COMPARED with the running Milvus."
            }
            (true, _) => "The drill succeeded.",
            (false, true) => "NOTHING WAS TESTED.",
            (false, false) if self.has_passed => "THE DRILL FAILED: its restore worked, but the backup is not OK.",
            (false, false) => "THE DRILL FAILED.",
        };
        writeln!(f, "{verdict}")?;
        self.wrong.iter().try_for_each(|wrong| writeln!(f, "  {wrong}"))?;
        self.next.iter().try_for_each(|next| writeln!(f, "  Next: {next}."))?;
        write!(f, "{}", self.warnings)?;

        if let (Some(revision), Some(at)) = (self.revision, self.at_ms) {
            writeln!(f, "  Tested revision {revision} of {at} ({} of metadata).", byte_size(self.metadata_bytes))?;
        }
        self.rpo.iter().try_for_each(|rpo| write!(f, "{rpo}"))?;
        self.rows.iter().try_for_each(|rows| write_rows(f, rows))?;
        if self.rto_ms.is_none() {
            return Ok(());
        }

        writeln!(f, "  The restored metadata store responded after {}.", secs(self.store_ms))?;
        let rto = duration(self.rto_ms.unwrap_or_default());
        writeln!(f, "  A restore with all objects would take about {rto} (RTO, an estimate).")?;
        if self.digest.is_some() {
            writeln!(f, "  Checked: {}.", self.checked())?;
        }
        self.comparison.iter().try_for_each(|comparison| write!(f, "{comparison}"))?;
        if self.ok
            && let Some(unresolved) = self.find_unresolved()
        {
            writeln!(f, "  `check` still fails: {unresolved}")?;
        }
        if let Some(milvus) = self.milvus.as_ref().filter(|milvus| milvus.answered_ms.is_some()) {
            writeln!(f, "  Milvus responded after {}", secs(milvus.answered_ms))?;
            for one in &milvus.collections {
                let search = match one.results {
                    Some(results) => format!("a search returned {}", plural(results as u64, "result")),
                    None if one.loaded => "loaded, but not searched: it has no dense vectors".into(),
                    None => "not loaded or searched: a vector field has no index".into(),
                };
                writeln!(f, "    {}: {}, {search}", one.collection, plural(one.rows, "row"))?;
            }
        }
        if let Some(command) = &self.command {
            write!(f, "  The command took {}:\n{}", secs(Some(command.took_ms)), command.output)?;
        }
        Ok(())
    }
}

/// The path of the queue is left out: it is temporary.
fn write_rows(f: &mut fmt::Formatter<'_>, rows: &RowsPlan) -> fmt::Result {
    writeln!(f, "  The row log has the unflushed writes up to {} ({}).", rows.until_ms, byte_size(rows.bytes))?;
    for one in rows.collections.iter().take(COLLECTIONS_NAMED) {
        let inserts = plural(one.rows.inserts, "insert");
        let deletes = plural(one.rows.deletes, "delete");
        writeln!(f, "    {}: {inserts}, {deletes}", printable(&one.collection))?;
    }
    match rows.collections.len().saturating_sub(COLLECTIONS_NAMED) {
        0 => Ok(()),
        more => writeln!(f, "    and {}", plural(more as u64, "more collection")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unqualified_success_is_plain() {
        let plain = DrillReport { ok: true, has_passed: true, ..DrillReport::default() };
        assert!(plain.is_plain_success());

        let mut warned = plain.clone();
        warned.warnings.push(Warning::OnlyMetadata);
        let mut uncompared = plain.clone();
        uncompared.comparison.insert(ComparisonReport::default()).all_collections = 1;
        let unresolved = DrillReport { turn: Some(ComparisonTurn { last: 7, differing: [7].into() }), ..plain };
        for report in [DrillReport::default(), warned, uncompared, unresolved] {
            assert!(!report.is_plain_success(), "{report}");
        }
    }

    #[test]
    fn the_verdict_comes_before_the_warnings_and_the_possible_loss() {
        let rpo = Rpo { rows_ms: Some(4000), metadata_ms: 2000, unflushed: Vec::new(), queue_window: None };
        let mut report = DrillReport { ok: true, rpo: Some(rpo), ..DrillReport::default() };
        report.warnings.push(Warning::OnlyMetadata);

        let text = report.to_string();
        assert!(text.starts_with("The drill succeeded.\nWARNING"), "{text}");
        assert!(text.contains(&duration(4000)) && text.contains(&duration(2000)), "{text}");
    }
}
