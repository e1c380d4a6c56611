//! Takes the place of a first record that is lost. It names no file, so the later records tell what a restore needs.

use super::{Catalog, Draft};
use crate::{
    Error,
    ids::{Seq, TimelineId},
    names::Encoding,
    record::{Opened, Record, RecordBody, Source},
};

/// No cluster has this ID, so the next backup begins a timeline.
pub const UNKNOWN_CLUSTER: &str = "0000000000000000";
/// The `program` of a first record that was written again. The second record has the hash of the original.
const REPLACEMENT: &str = "a repair";
/// Stands for the recipients of an encrypted archive.
const UNKNOWN_RECIPIENT: &str = "an unknown recipient";

impl Catalog {
    /// Whether the archive is encrypted, and the only record that named its recipients is lost.
    pub fn has_unknown_recipients(&self) -> bool {
        self.sealed_to == [UNKNOWN_RECIPIENT]
    }

    /// A record to store in the place of a first one that is missing or damaged. It has the `configured`
    /// recipients if the lost record was the only one that named any.
    ///
    /// # Errors
    /// As [`Catalog::open`].
    pub fn draft_replacement_of_first(&self, configured: Vec<String>) -> Result<Draft, Error> {
        let source = self.timelines().next().unwrap_or(self.current()).source.clone();
        let sealed_to = self.earlier_keys.first().map_or(&self.sealed_to, |period| &period.sealed_to).clone();
        let is_unknown = self.has_unknown_recipients() && self.earlier_keys.is_empty();
        let sealed_to = if is_unknown && !configured.is_empty() { configured } else { sealed_to };
        let opened = Opened { source, sealed_to, program: Some(REPLACEMENT.into()) };
        Self::draft_first(self.format, self.archive.clone(), self.writer.clone(), self.opened_at_ms, opened)
    }
}

/// Whether the first record was written in the place of the original.
pub(super) fn is_replacement(record: &Record) -> bool {
    matches!(&record.what, RecordBody::Opened(opened) if opened.program.as_deref() == Some(REPLACEMENT))
}

/// The first record as the later ones imply it. `None` without the second: then more than the beginning is lost.
pub(super) fn infer<'a>(later: impl Iterator<Item = &'a Record>) -> Option<Record> {
    let mut later = later.take_while(|record| record.timeline == TimelineId(1)).peekable();
    let second = *later.peek().filter(|record| record.seq == Seq::FIRST.next())?;

    let mut source = Source { cluster: UNKNOWN_CLUSTER.into(), milvus_roots: Vec::new(), objects: false };
    let mut full = None;
    for record in later {
        source.objects |= match &record.what {
            RecordBody::ObjectsMirrored(_) | RecordBody::HoleFound(_) => true,
            RecordBody::Progress(progress) => progress.mirrored_to.is_some(),
            RecordBody::TailCut(cut) => cut.mirrored_to.is_some(),
            _ => false,
        };
        if let RecordBody::FullTaken(taken) = &record.what {
            full.get_or_insert(taken);
        }
    }
    if source.objects {
        source.milvus_roots = full.and_then(|taken| taken.milvus_roots.clone()).unwrap_or_default();
    }

    let is_encrypted = full.is_some_and(|taken| Encoding::of(&taken.stored.path).age);
    let sealed_to = Vec::from_iter(is_encrypted.then(|| UNKNOWN_RECIPIENT.to_owned()));
    let what = RecordBody::Opened(Opened { source, sealed_to, program: Some(REPLACEMENT.into()) });
    Some(Record { seq: Seq::FIRST, prev: None, checkpoint: None, what, ..second.clone() })
}
