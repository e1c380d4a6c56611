//! The steps that Milvus has rejected, and that do not concern the rows.

use eyrie_milvus_formats::logical::CollectionName;

use crate::{Error, ErrorKind, Result};

/// Each step is an instruction, followed by Milvus's reason.
#[derive(Debug, Clone, Default)]
pub(super) struct LeftToDo(pub(super) Vec<String>);

impl LeftToDo {
    /// Returns the result of a step, or records that Milvus has rejected the step. Other failures are passed on.
    pub(super) fn record<T>(&mut self, step: &str, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(failure) if failure.kind.is_rejection() => {
                self.0.push(format!("{step}: {}", failure.what()));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Fails if a restored collection with so many rows still needs a step.
    pub(super) fn check(&self, rows: u64) -> Result<u64> {
        if self.0.is_empty() {
            return Ok(rows);
        }
        Err(Error::new(
            ErrorKind::Unfinished,
            format!("all rows ({rows}) are restored. Left to do: {}", self.0.join("; ")),
        ))
    }

    /// Fails if a collection that is to replace a live one still needs a step.
    pub(super) fn check_replacement(&self, temporary: &CollectionName) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let what = format!(
            "{temporary} has all rows, but does not replace the existing collection until these steps are done: {}",
            self.0.join("; ")
        );
        Err(Error::new(ErrorKind::Refused, what))
    }
}
