//! Plans and reports as text, and the words that users type.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use eyrie_archive::point_in_time::{format_at, parse_at_or_label};
use eyrie_archive::wording::{duration, plural};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::UnixMillis;
use eyrie_milvus_logical as logical;
use eyrie_text::{byte_size, plural_range, printable};

use super::{
    CollectionPlan, CollectionReport, ExportPlan, PlannedCollection, ReplayedWrites, RestorePoint, RestoredCollection,
    Selection, TargetAction,
};
use crate::limits::{NAME_LEN_MAX, NAMES_SHOWN_MAX, SUMMARY_COLLECTIONS_MAX};
use crate::render::{Operation, Renderer, write_list};

const BEFORE_DROP: &str = "before-drop";

impl FromStr for RestorePoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim().eq_ignore_ascii_case(BEFORE_DROP) {
            Ok(Self::BeforeDrop)
        } else {
            parse_at_or_label(text).map(Self::At).map_err(|error| error.to_string())
        }
    }
}

/// Formats as a value of `--at`.
impl fmt::Display for RestorePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BeforeDrop => f.write_str(BEFORE_DROP),
            Self::At(at) => f.write_str(&format_at(*at)),
        }
    }
}

/// The renderer for a request that no user has typed.
pub(super) fn default_renderer(selection: &Selection, at: RestorePoint) -> Renderer {
    let selected = match selection {
        Selection::Collection(name) => vec!["--collection", name],
        Selection::Database(name) => vec!["--database", name],
        Selection::Partition { collection, partition } => vec!["--collection", collection, "--partition", partition],
    };
    Renderer::untyped(Operation::Restore, &[&selected[..], &["--at", &at.to_string()]].concat())
}

/// Checks a name by Milvus's rules for collections and databases.
pub(super) fn check_name(name: &str, flag: &str) -> Result<String> {
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$'))
        && name.len() <= NAME_LEN_MAX;
    if is_valid {
        return Ok(name.to_owned());
    }
    Err(Error::new(ErrorKind::Request, format!("{flag}: `{}` is not a valid name in Milvus", printable(name)))
        .advise(format!("use at most {NAME_LEN_MAX} letters, digits and underscores; do not start with a digit")))
}

/// The first names, and the number of the others.
pub(super) fn abbreviate_names(names: &[String]) -> String {
    let (shown, others) = names.split_at(names.len().min(NAMES_SHOWN_MAX));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    format!("{}{more}", printable(shown.join(", ")))
}

/// An error of the logical restore, before anything was changed.
pub(super) fn refusal(error: logical::Error) -> Error {
    Error::wrap(ErrorKind::Request, error)
}

impl CollectionPlan {
    /// The plan without its details.
    pub fn summary(&self) -> impl fmt::Display {
        fmt::from_fn(|f| {
            write!(f, "{}", self.warnings)?;
            writeln!(f, "Restore into Milvus at {}:", self.milvus)?;
            let (shown, others) = self.collections.split_at(self.collections.len().min(SUMMARY_COLLECTIONS_MAX));
            for collection in shown {
                let action = match collection.action {
                    TargetAction::Create => "creates",
                    TargetAction::Replace => "replaces",
                    TargetAction::AddPartition => "adds a partition to",
                    TargetAction::Resume => "completes the interrupted restore of",
                };
                let rows = plural_range(&collection.bound_rows(), "row");
                let source = printable(&collection.source);
                let time = collection.end_ms().to_readable();
                writeln!(f, "  {action} {}: {rows} of {source}, as of {time}", collection.target)?;
            }
            if !others.is_empty() {
                writeln!(f, "  and {}", plural(others.len() as u64, "other collection"))?;
            }
            write_list(f, "Notes:", &self.notes)
        })
    }
}

impl PlannedCollection {
    fn bound_rows(&self) -> RangeInclusive<u64> {
        self.live_rows.map_or(self.rows.saturating_sub(self.deletes)..=self.rows, |rows| rows..=rows)
    }

    /// The time up to which the restored collection has its writes.
    fn end_ms(&self) -> UnixMillis {
        self.verdict.replayed.as_ref().map_or(self.at_ms, |replayed| replayed.until_ms)
    }
}

impl CollectionReport {
    /// The report with the times of its `plan`. Of many collections, only those that need attention are named.
    pub fn summary(&self, plan: &CollectionPlan) -> impl fmt::Display {
        fmt::from_fn(|f| {
            write!(f, "{}", self.warnings)?;
            let mut others = 0;
            for (position, restored) in self.collections.iter().enumerate() {
                let needs_attention =
                    !restored.complete || !restored.left_to_do.is_empty() || restored.replaced.is_some();
                match plan.collections.iter().find(|planned| planned.target == restored.target) {
                    _ if position >= SUMMARY_COLLECTIONS_MAX && !needs_attention => others += 1,
                    Some(planned) => restored.write(f, &format!("as of {}", planned.end_ms().to_readable()))?,
                    None => write!(f, "{restored}")?,
                }
            }
            if others > 0 {
                writeln!(f, "Also restored: {}.", plural(others, "other collection"))?;
            }
            writeln!(f, "This took {}.", duration(self.took_ms))?;
            write_list(f, "Notes:", &plan.notes)
        })
    }
}

impl fmt::Display for CollectionPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.warnings)?;
        writeln!(f, "Restore into Milvus at {}, from the archive in {}", self.milvus, self.from)?;
        for collection in &self.collections {
            write!(f, "\n{collection}")?;
            let target = &collection.target;
            match collection.action {
                TargetAction::Create => writeln!(f, "  creates {target}")?,
                TargetAction::Replace => {
                    writeln!(f, "  replaces {target}, after the new collection is verified")?;
                    writeln!(f, "  moves the present aliases of {target} to the new collection")?;
                }
                TargetAction::AddPartition => writeln!(f, "  adds the partition to {target}")?,
                TargetAction::Resume => writeln!(f, "  completes an interrupted restore of {target}")?,
            }
            if !collection.aliases.is_empty() {
                writeln!(f, "  assigns the listed aliases, except those that another collection has now")?;
            }
            match collection.load {
                true => writeln!(f, "  loads, counts and searches the rows")?,
                false => writeln!(f, "  counts the rows; they were not loaded then, so they stay unloaded")?,
            }
        }
        write_list(f, "Notes:", &self.notes)
    }
}

impl fmt::Display for ExportPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.warnings)?;
        writeln!(f, "Export as the backup {} in {}, from the archive in {}", self.name, self.to, self.from)?;
        self.collections.iter().try_for_each(|collection| write!(f, "\n{collection}"))?;
        write_list(f, "Notes:", &self.notes)
    }
}

/// Formats what the archive has of it, on several lines.
impl fmt::Display for PlannedCollection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, revision, at_ms, timeline, .. } = self;
        writeln!(f, "{} at revision {revision} ({at_ms}), timeline {timeline}", printable(source))?;
        writeln!(f, "  {} in {}", plural_range(&self.bound_rows(), "row"), plural(self.segments, "segment"))?;
        if let Some(ReplayedWrites { until_ms, inserts, deletes }) = self.verdict.replayed {
            let inserts = plural(inserts, "insert");
            let deletes = plural(deletes, "delete");
            writeln!(f, "  with the unflushed writes up to {until_ms}, from the row log: {inserts}, {deletes}")?;
        }
        if self.objects > 0 {
            writeln!(f, "  {} to read ({})", plural(self.objects, "object"), byte_size(self.bytes))?;
        }

        let lists = [
            ("fields", &self.fields),
            ("partitions", &self.partitions),
            ("indexes", &self.indexes),
            ("aliases", &self.aliases),
            ("grants", &self.grants),
        ];
        for (title, names) in lists.into_iter().filter(|(_, names)| !names.is_empty()) {
            writeln!(f, "  {title}: {}", abbreviate_names(names))?;
        }
        Ok(())
    }
}

impl fmt::Display for CollectionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.warnings)?;
        self.collections.iter().try_for_each(|collection| write!(f, "{collection}"))?;
        writeln!(f, "This took {}.", duration(self.took_ms))
    }
}

impl fmt::Display for RestoredCollection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, &format!("from revision {}", self.revision))
    }
}

impl RestoredCollection {
    /// `point` says from which point in time it is.
    fn write(&self, f: &mut fmt::Formatter<'_>, point: &str) -> fmt::Result {
        let verb = match (self.complete, &self.doubt) {
            (true, _) => "Restored",
            (false, None) => "Restored IN PART:",
            (false, Some(_)) => "UNKNOWN whether complete:",
        };
        let partition = self.partition.as_ref().map(|name| format!("the partition {name} of ")).unwrap_or_default();
        let searched = match (self.loaded, self.search_results) {
            (false, _) => {
                if self.left_to_do.is_empty() { "not loaded, so not searched" } else { "not searched" }.to_owned()
            }
            (true, None) => "loaded; it has no dense vectors to search".to_owned(),
            (true, Some(results)) => format!("a test search returned {}", plural(results as u64, "result")),
        };
        let rows = plural(self.rows, "row");
        writeln!(f, "{verb} {partition}{} {point}: {rows}, {searched}.", self.target)?;
        if !self.aliases.is_empty() {
            writeln!(f, "  aliases: {}", self.aliases.join(", "))?;
        }
        self.left_to_do.iter().try_for_each(|step| writeln!(f, "  LEFT TO DO: {}", printable(step)))?;
        if let Some(replaced) = &self.replaced {
            writeln!(
                f,
                "  The replaced collection was renamed to {replaced} and released. Drop it when you no longer need it."
            )?;
        }
        Ok(())
    }
}
