//! A large index file in format 2: parts of bounded size, and a list that says which paths each of them has.

use serde::{Deserialize, Serialize};

use super::Line;
use crate::ids::SourcePath;
use crate::limits::INDEX_PART_LINES;
use crate::record::Stored;
use crate::{Error, ErrorKind};

/// The content of a list of parts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartList {
    /// The parts, sorted by their paths. All lines of a path are in one part.
    pub parts: Vec<Part>,
}

/// One part, which is an ordinary index file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The path of its first line.
    pub first: SourcePath,
    /// The path of its last line.
    pub last: SourcePath,
    /// The part's file.
    pub stored: Stored,
}

impl PartList {
    /// The content of its file.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        super::write_line(&mut bytes, self);
        bytes
    }

    /// Parses the content of its file.
    ///
    /// # Errors
    /// It is corrupt.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let damaged =
            |what: String| Error::new(ErrorKind::Damaged, format!("a list of index parts is damaged: {what}"));
        let list: Self = serde_json::from_slice(bytes).map_err(|error| damaged(error.to_string()))?;
        let is_sorted = list.parts.iter().all(|part| part.first <= part.last)
            && list.parts.is_sorted_by(|one, next| one.last < next.first);
        if is_sorted { Ok(list) } else { Err(damaged("its parts are out of order".into())) }
    }

    /// The part that has the lines of this path, if there are any.
    pub fn with_path(&self, source: &str) -> Option<&Part> {
        let at = self.parts.partition_point(|part| part.last.as_str() < source);
        self.parts.get(at).filter(|part| part.first.as_str() <= source)
    }

    /// The parts that may have paths which begin with `prefix`.
    pub fn below(&self, prefix: &str) -> &[Part] {
        let from = self.parts.partition_point(|part| part.last.as_str() < prefix);
        let begins_in_time = |part: &Part| part.first.as_str() < prefix || part.first.as_str().starts_with(prefix);
        &self.parts[from..self.parts.partition_point(begins_in_time).max(from)]
    }
}

/// Groups sorted lines into the contents of parts.
pub fn split_into_parts(lines: impl Iterator<Item = Line>) -> impl Iterator<Item = Vec<Line>> {
    let mut lines = lines.peekable();
    std::iter::from_fn(move || {
        let mut part: Vec<Line> = lines.by_ref().take(INDEX_PART_LINES).collect();
        let last = part.last()?.source().clone();
        part.extend(std::iter::from_fn(|| lines.next_if(|line| *line.source() == last)));
        Some(part)
    })
}
