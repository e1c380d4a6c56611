//! Records what the mirror has copied: one index file, then its record.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::unguarded::catalog::Writer;
use eyrie_archive::unguarded::upload;
use eyrie_basics::UnixMillis;
use eyrie_catalog::index::encode_piece;
use eyrie_catalog::limits::REPAIRED_NAMED_MAX;
use eyrie_catalog::record::{ObjectsMirrored, Stored};
use eyrie_catalog::{
    Catalog, Entry, Line, RecordBody, ReferencedRange, Revision, SourcePath, StoredPath, TimelineId, names,
};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::ids;

use super::Mirror;
use super::tracker::{Content, IndexUpdate, ObjectTracker};
use crate::limits::{PIECE_AGE, PIECE_OBJECTS_MAX};

impl Mirror {
    /// Whether [`Mirror::settle`] has something to record now.
    pub fn is_due(&self) -> bool {
        let is_aged = self.done_since.is_some_and(|since| since.elapsed() >= PIECE_AGE);
        let is_last = self.jobs.is_empty() && self.tracker.waiting() == 0;
        // a document may still wait for what it lists
        let has_documents = self.documents.iter().any(|(path, _)| self.tracker.is_complete(path));
        let is_urgent = is_last
            && (self.has_copies()
                || has_documents
                || self.tracker.has_unrecorded_absences()
                || self.tracker.has_urgent_marks());
        is_aged || is_urgent || self.done.len() >= PIECE_OBJECTS_MAX
    }

    /// Records copied objects, missing objects, and objects that are no longer missing.
    ///
    /// # Errors
    /// The archive can't be written.
    #[boxed]
    pub async fn settle(&mut self, writer: &mut Writer) -> Result<()> {
        self.done_since = None;
        self.note_trouble_of_tables();
        self.settle_documents();
        // The index file is stored first, since the tracker then knows what is no longer missing. Its record follows
        // the new ranges of missing objects and precedes the withdrawal of old ones: an interruption never makes a
        // revision look complete.
        let record = self.store_index_file(writer).await?;
        let outdated = self.record_holes(writer).await?;
        if let Some(record) = record {
            let mirrored_to = self.copied_to(writer.catalog(), None);
            writer.append(RecordBody::ObjectsMirrored(ObjectsMirrored { mirrored_to, ..record })).await?;
        }
        self.withdraw_holes(writer, &outdated).await
    }

    /// The revision up to which the archive may be marked as mirrored; `coming` is a revision that the same record
    /// adds.
    pub fn mirrored_to(&self, catalog: &Catalog, coming: Option<Revision>) -> Option<Revision> {
        if self.tracker.has_unrecorded_absences() { None } else { self.copied_to(catalog, coming) }
    }

    /// Says once that the tables of objects can't leave memory.
    fn note_trouble_of_tables(&mut self) {
        let trouble = eyrie_paged::trouble();
        if !self.has_table_trouble
            && let Some(cause) = &trouble
        {
            let effect = "The backup continues, but needs about 1 kB of memory for each object";
            self.messages.push((
                "objects",
                format!("{cause}. {effect}. Next: set `source.temp-dir` to a directory with free space").into(),
            ));
        }
        self.has_table_trouble = trouble.is_some();
    }

    pub(super) fn has_copies(&self) -> bool {
        !(self.done.is_empty() && self.wrong_size.is_empty() && self.repaired.is_empty())
            || self.proving.has_unrecorded()
    }

    fn copied_to(&self, catalog: &Catalog, coming: Option<Revision>) -> Option<Revision> {
        let timeline = catalog.current();
        let held = timeline.tail_head.max(coming)?;
        let to = self.tracker.mirrored_to().min(held);
        (timeline.mirrored_to.is_none_or(|before| before <= to) && to.0 > 0).then_some(to)
    }

    /// Stores the entries of new copies and the updates of old ones, if there are any.
    async fn store_index_file(&mut self, writer: &Writer) -> Result<Option<ObjectsMirrored>> {
        let marks = self.tracker.take_marks();
        if !self.has_copies() && marks.is_empty() {
            return Ok(None);
        }
        let timeline = writer.catalog().current().id;
        let lived_ms = writer.catalog().lived_at(UnixMillis::now());

        let mut entries: Vec<_> = self.wrong_size.drain(..).collect();
        let suspects: BTreeSet<_> = entries.iter().map(|(copied, ..)| copied.stored.path.clone()).collect();
        let mut recorded = Vec::new();
        for (path, copies) in std::mem::take(&mut self.done) {
            let Some((since, until)) = self.tracker.uses(&path) else { continue };
            recorded.push((path, until, copies.iter().map(|one| one.source.as_str().to_owned()).collect()));
            entries.extend(copies.into_iter().map(|one| (one, since, until)));
        }
        let uses = |from, to| vec![ReferencedRange { timeline, from, to }];
        let entries = entries.into_iter().map(|(one, from, to)| Entry { lived_ms, uses: uses(from, to), ..one });
        let entries: Vec<_> = entries.collect();

        // the files of a folder are copied in every run, but counted once
        let new = entries
            .iter()
            .filter(|entry| entry.version().is_some() || self.tracker.content(entry.source.as_str()).is_none());
        let (objects, bytes, stored_bytes) =
            new.fold((0, 0, 0), |sum, entry| (sum.0 + 1, sum.1 + entry.len, sum.2 + entry.stored.len));
        let repaired = self.repaired.split_off(self.repaired.len().saturating_sub(REPAIRED_NAMED_MAX));
        let (repaired, repairs): (Vec<_>, Vec<_>) =
            repaired.into_iter().map(|(damaged, one)| (damaged, Entry { lived_ms, ..one })).unzip();

        // marks first: an object may have been released before it was copied again
        let mut lines: Vec<Line> = marks.iter().flat_map(|mark| mark_lines(mark, timeline, &self.tracker)).collect();
        // before the entries: a proof concerns the version that was the newest until now
        lines.extend(self.proving.take_lines());
        for entry in repairs.into_iter().chain(entries) {
            let content = Content { may_be_cut: suspects.contains(&entry.stored.path), ..Content::of(&entry) };
            self.tracker.has_content(entry.source.as_str(), content);
            lines.push(Line::Mirrored(entry));
        }
        let piece = store_lines(writer.bucket(), writer.catalog(), &lines).await?;

        for (path, until, files) in recorded {
            self.tracker.recorded(&path, until, files);
        }
        self.tracker.marks_recorded(&marks);
        Ok(Some(ObjectsMirrored { piece, objects, bytes, stored_bytes, mirrored_to: None, repaired }))
    }

    /// Moves documents to the next record if everything that they list is copied.
    fn settle_documents(&mut self) {
        let tracker = &self.tracker;
        let complete: Vec<_> = self.documents.extract_if(.., |(path, _)| tracker.is_complete(path)).collect();
        for (path, copied) in complete {
            match copied.is_empty() {
                true => self.tracker.unchanged(&path),
                false => self.done.push((path, copied)),
            }
        }
    }
}

/// Stores the entries of new copies, if any, and returns the record that says that these files are repaired.
pub(crate) async fn store_repairs(
    bucket: &Bucket,
    catalog: &Catalog,
    lines: &[Line],
    repaired: Vec<StoredPath>,
) -> Result<RecordBody> {
    let piece = store_lines(bucket, catalog, lines).await?;
    let record = ObjectsMirrored { piece, objects: 0, bytes: 0, stored_bytes: 0, mirrored_to: None, repaired };
    Ok(RecordBody::ObjectsMirrored(record))
}

/// Stores an index file. It has no effect until a record names it.
async fn store_lines(bucket: &Bucket, catalog: &Catalog, lines: &[Line]) -> Result<Stored> {
    let after = catalog.head().seq;
    let nonce = ids::random_hex(4);
    let name = |encoding| names::index(after, &nonce, encoding);
    Ok(upload::bytes(bucket, &Recipients::none(), name, encode_piece(lines).into()).await?.stored)
}

fn mark_lines(mark: &IndexUpdate, timeline: TimelineId, tracker: &ObjectTracker) -> Vec<Line> {
    let sources = |path: &str| tracker.files_of(path).into_iter().filter_map(|file| SourcePath::new(file).ok());
    match mark {
        IndexUpdate::Used { path, from } => {
            sources(path).map(|source| Line::Used { source, timeline, from: *from }).collect()
        }
        IndexUpdate::Released { path, to } => {
            sources(path).map(|source| Line::Released { source, timeline, to: *to, proof: None }).collect()
        }
    }
}
