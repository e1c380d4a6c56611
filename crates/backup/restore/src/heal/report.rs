//! The result of a repair, for people and as JSON.

use std::path::PathBuf;

use eyrie_archive::wording::plural;
use eyrie_text::byte_size;
use serde::Serialize;

use super::plan::PlannedLoss;
use crate::live::{BucketReport, BucketVerdict};

/// What a repair did, and what is left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HealReport {
    /// Whether a check afterwards was complete and found no damage, in any collection.
    pub healed: bool,
    /// Files that came from the archive.
    pub files_copied: u64,
    /// The size of the copied files.
    pub bytes_copied: u64,
    /// Files of a local storage that were moved to where Milvus reads them.
    pub files_moved: u64,
    /// The losses for which keys were changed.
    pub accepted: Vec<PlannedLoss>,
    /// The damage without a copy that is left, with its remedies.
    pub left: Vec<PlannedLoss>,
    /// The file with the earlier values of the keys.
    pub undo_file: Option<PathBuf>,
    /// What the operator must resolve before Milvus can use the files.
    pub warnings: Vec<String>,
    /// The check afterwards.
    pub after: BucketReport,
}

impl HealReport {
    /// What was done and what is left, in sentences; never empty.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.files_moved > 0 {
            lines.push(format!("Moved: {}.", plural(self.files_moved, "file")));
        }
        if self.files_copied > 0 {
            let files = plural(self.files_copied, "file");
            let bytes = byte_size(self.bytes_copied);
            lines.push(format!("Copied and verified: {files} ({bytes})."));
        }
        lines.extend(self.accepted.iter().map(|loss| format!("{}: {}.", loss.collection, loss.describe_remedy())));
        lines.extend(self.warnings.iter().map(|warning| format!("{warning}.")));

        if self.healed {
            lines.extend(self.after.lines().iter().map(|line| format!("Healed: {line}.")));
        } else if self.after.verdict == BucketVerdict::Intact {
            lines.push("Not healed.".into());
        } else {
            lines.extend(self.after.lines().iter().map(|line| format!("Not healed: {line}.")));
        }
        lines.extend(self.left.iter().map(PlannedLoss::describe));
        lines
    }
}
