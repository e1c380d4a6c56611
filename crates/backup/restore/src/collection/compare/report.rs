//! The result of a comparison with the running Milvus, for people, as JSON and for the catalog.

use std::collections::BTreeSet;
use std::fmt;

use eyrie_catalog::record::ComparisonTurn;
use eyrie_milvus_formats::comparison::Judgement;
use eyrie_text::{Advice, advice, byte_size, command, plural, printable};
use serde::Serialize;

/// What a drill has compared with the running Milvus.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ComparisonReport {
    /// Why no collection was compared, if they have that in common.
    pub obstacle: Option<String>,
    /// Whether Milvus has failed or rejected a request.
    #[serde(skip)]
    pub(super) has_failed_request: bool,
    /// The collections whose turn it was.
    pub collections: Vec<CollectionComparison>,
    /// The number of collections in the archive.
    pub all_collections: u64,
    /// The collections that get no turn, because they are not loaded.
    pub not_loaded: u64,
    /// The bytes of binlogs and of the row log that were read.
    pub read_bytes: u64,
    /// The limit for them.
    pub budget_bytes: u64,
    /// Where the next drill continues.
    #[serde(skip)]
    pub turn: ComparisonTurn,
    /// Whether the catalog must not have names of collections.
    #[serde(skip)]
    pub(super) is_encrypted: bool,
}

/// The comparison of one collection.
#[derive(Debug, Clone, Serialize)]
pub struct CollectionComparison {
    /// `DATABASE.NAME`.
    pub collection: String,
    pub id: i64,
    /// The result.
    #[serde(flatten)]
    pub outcome: ComparisonOutcome,
}

/// How the comparison of a collection has ended.
#[derive(Debug, Clone, Serialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum ComparisonOutcome {
    /// The archive and Milvus agree in what was compared.
    Equal(ComparedRows),
    /// The archive and Milvus differ.
    Different(ComparedRows),
    /// A file of the archive is damaged.
    Damaged {
        /// Which one, and how.
        reason: String,
    },
    /// Nothing is known.
    NotCompared {
        /// Why.
        reason: String,
    },
}

/// The count and the sample of a collection.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ComparedRows {
    /// The numbers of the compared rows.
    #[serde(flatten)]
    pub judgement: Judgement,
    /// The compared partitions, if the others are not loaded.
    pub partitions: Vec<String>,
}

impl ComparisonReport {
    /// What fails the drill, and what to do about it.
    pub fn list_problems(&self) -> Vec<String> {
        self.describe_problems(|one| one.collection.clone())
    }

    /// Like `list_problems`, for the catalog, which is never encrypted.
    pub fn list_recorded_problems(&self) -> Vec<String> {
        match self.is_encrypted {
            true => self.describe_problems(|one| format!("the collection with ID {}", one.id)),
            false => self.list_problems(),
        }
    }

    /// Whether no collection was compared, although there may be some.
    pub fn has_compared_none(&self) -> bool {
        (self.obstacle.is_some() || self.all_collections > 0)
            && self.collections.iter().all(|one| one.outcome.rows().is_none())
    }

    /// Whether no collection was compared, because Milvus has not let that happen.
    pub fn is_blocked(&self) -> bool {
        self.has_failed_request && self.has_compared_none()
    }

    /// One line without names.
    pub fn summarize(&self) -> String {
        if let Some(obstacle) = &self.obstacle {
            return format!("not compared with the running Milvus: {obstacle}");
        }

        let compared: Vec<_> = self.collections.iter().filter_map(|one| one.outcome.rows()).collect();
        let attempted = self.collections.len() as u64;
        let remarks = list_counts([
            (compared.iter().filter(|rows| !rows.judgement.is_counted).count() as u64, "only by a sample"),
            (compared.iter().filter(|rows| !rows.partitions.is_empty()).count() as u64, "only in loaded partitions"),
            (attempted - compared.len() as u64, "could not be compared"),
            (self.not_loaded, "not loaded"),
            (self.all_collections - self.not_loaded - attempted, "left for later drills"),
        ]);
        let remarks = if remarks.is_empty() { remarks } else { format!(" ({remarks})") };
        let all = plural(self.all_collections, "collection");
        format!("{} of {all} compared with the running Milvus{remarks}", compared.len())
    }

    /// What to do about its problems, if there are any.
    pub fn advice(&self) -> Option<Advice> {
        let has = |is_it: fn(&ComparisonOutcome) -> bool| self.collections.iter().any(|one| is_it(&one.outcome));
        if has(|outcome| matches!(outcome, ComparisonOutcome::Damaged { .. })) {
            Some(advice!("run `{}`", command!("verify --read-data --repair")))
        } else if has(|outcome| matches!(outcome, ComparisonOutcome::Different(_))) {
            Some(advise_on_difference())
        } else {
            (!self.turn.differing.is_empty()).then(advise_on_unresolved)
        }
    }

    fn describe_problems(&self, name: impl Fn(&CollectionComparison) -> String) -> Vec<String> {
        let mut problems = Vec::new();
        let mut unresolved = self.turn.differing.clone();
        for one in &self.collections {
            problems.push(match &one.outcome {
                ComparisonOutcome::Different(rows) => {
                    format!("the archive differs from the running Milvus in {}: {rows}", name(one))
                }
                ComparisonOutcome::Damaged { reason } => {
                    format!("an archived file of {} is damaged: {reason}", name(one))
                }
                ComparisonOutcome::Equal(_) | ComparisonOutcome::NotCompared { .. } => continue,
            });
            unresolved.remove(&one.id);
        }
        problems.extend(describe_unresolved(&unresolved));
        problems
    }
}

impl ComparisonOutcome {
    fn rows(&self) -> Option<&ComparedRows> {
        match self {
            Self::Equal(rows) | Self::Different(rows) => Some(rows),
            Self::Damaged { .. } | Self::NotCompared { .. } => None,
        }
    }
}

/// The problem of collections that have differed in an earlier drill, if there are any.
pub fn describe_unresolved(ids: &BTreeSet<i64>) -> Option<String> {
    let others = if ids.len() > 1 { format!(" and {} more", ids.len() - 1) } else { String::new() };
    Some(format!(
        "an earlier drill found that the archive differs from the running Milvus in the collection with ID \
         {}{others}, and this drill has not compared that collection again",
        ids.first()?
    ))
}

/// What to do about those collections.
pub fn advise_on_unresolved() -> Advice {
    advice!("run `{}` while the backup is running and the collection is loaded", command!("drill"))
}

impl fmt::Display for ComparisonReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.collections.is_empty() {
            return writeln!(f, "  {}", self.summarize());
        }
        writeln!(f, "  {}, {} read:", self.summarize(), byte_size(self.read_bytes))?;
        self.collections.iter().try_for_each(|one| writeln!(f, "    {one}"))
    }
}

impl fmt::Display for CollectionComparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { collection, id, outcome } = self;
        match outcome {
            ComparisonOutcome::Equal(rows) => write!(f, "{collection}: {rows}")?,
            ComparisonOutcome::Different(rows) => write!(f, "{collection} (ID {id}) DIFFERS: {rows}")?,
            ComparisonOutcome::Damaged { reason } | ComparisonOutcome::NotCompared { reason } => {
                write!(f, "{collection}: not compared: {reason}")?;
            }
        }

        let Some(ComparedRows { judgement, partitions }) = outcome.rows() else { return Ok(()) };
        for (label, names) in [
            ("fields that differ", Vec::from_iter(judgement.different_fields.iter().cloned())),
            ("fields not compared", Vec::from_iter(judgement.fields_not_compared.iter().cloned())),
            ("only the loaded partitions", partitions.clone()),
        ] {
            if !names.is_empty() {
                write!(f, "; {label}: {}", printable(names.join(", ")))?;
            }
        }
        Ok(())
    }
}

/// Only numbers, so that the catalog may have it.
impl fmt::Display for ComparedRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let judgement = &self.judgement;
        let min = judgement.archived_rows_min;
        write!(f, "{} in Milvus, ", plural(judgement.milvus_rows, "row"))?;
        match judgement.archived_rows_max {
            Some(max) if min == max => write!(f, "{max} in the archive")?,
            Some(max) => write!(f, "{min} to {max} in the archive")?,
            None => write!(f, "at least {min} in the archive")?,
        }
        if !judgement.is_counted {
            f.write_str(" (a count exceeds `agent.drill-compare-bytes`)")?;
        }

        let sample = list_counts([
            (judgement.only_in_archive, "only in the archive"),
            (judgement.only_in_milvus, "only in Milvus"),
            (judgement.different_rows, "with different values"),
            (judgement.equal_rows, "equal"),
            (judgement.equal_deletes, "absent from both"),
            (judgement.undecided_keys, "not compared"),
        ]);
        if sample.is_empty() { Ok(()) } else { write!(f, "; recent rows: {sample}") }
    }
}

/// Leaves out the counts that are 0.
fn list_counts<const N: usize>(counts: [(u64, &str); N]) -> String {
    let listed = counts.iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}"));
    listed.collect::<Vec<_>>().join(", ")
}

fn advise_on_difference() -> Advice {
    advice!(
        "a restore would not return the rows that Milvus serves. Nothing was changed. Flush the collection in \
         Milvus, so that the backup gets its rows from Milvus's files, and run `{}` a minute later. If the \
         archive still differs, do not release the collection or restart Milvus until you have saved the rows with a \
         query. Also run `eyrie doctor`",
        command!("drill")
    )
}
