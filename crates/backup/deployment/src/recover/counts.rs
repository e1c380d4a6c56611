//! How far a worker has come. It logs that as a line, and the command adds up the lines of all workers.

use std::fmt;

/// Completed and total work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The objects that are done.
    pub objects: u64,
    /// All objects.
    pub objects_total: u64,
    /// The bytes that are done.
    pub bytes: u64,
    /// All bytes; 0 if they are not known.
    pub bytes_total: u64,
}

impl Counts {
    /// Reads a line that was formatted from counts; none for any other line.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let (objects, bytes) =
            line.trim().strip_prefix("progress: ")?.strip_suffix(" bytes")?.split_once(" objects, ")?;
        let pair = |text: &str| -> Option<(u64, u64)> {
            let (done, total) = text.split_once(" of ")?;
            Some((done.parse().ok()?, total.parse().ok()?))
        };
        let (objects, objects_total) = pair(objects)?;
        let (bytes, bytes_total) = pair(bytes)?;
        Some(Self { objects, objects_total, bytes, bytes_total })
    }

    /// The work of both.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            objects: self.objects.saturating_add(other.objects),
            objects_total: self.objects_total.saturating_add(other.objects_total),
            bytes: self.bytes.saturating_add(other.bytes),
            bytes_total: self.bytes_total.saturating_add(other.bytes_total),
        }
    }

    /// This work, once it is done.
    pub(crate) fn completed(self) -> Self {
        Self { objects: self.objects_total, bytes: self.bytes.max(self.bytes_total), ..self }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { objects, objects_total, bytes, bytes_total } = self;
        write!(f, "progress: {objects} of {objects_total} objects, {bytes} of {bytes_total} bytes")
    }
}
