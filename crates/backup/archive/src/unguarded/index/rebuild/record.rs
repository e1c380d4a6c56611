//! Stores a rebuilt or merged index, and records it with the revisions that are incomplete.

use async_recursion::async_recursion as boxed;
use eyrie_catalog::catalog::Totals;
use eyrie_catalog::record::{
    DamagedFile, DeletionDone, Depth, HoleCause, HoleFound, INDEX_FILE_LOST, IndexMerged, Verified,
};
use eyrie_catalog::{Catalog, Line, RecordBody, ReferencedRange, Seq, SourcePath, StoredPath, TimelineId};
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::PagedMap;
use eyrie_text::{ArchiveFlags, command};
use serde::{Deserialize, Serialize};

use super::Reading;
use crate::Result;
use crate::damage::is_index_damage;
use crate::progress::{Event, Reporter};
use crate::unguarded::catalog::Writer;
use crate::unguarded::index::{read_lines, store_sorted};

/// A merged index file; stored, not recorded yet.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Rebuilt {
    merged: IndexMerged,
    /// The index files that it replaces.
    replaces: Vec<StoredPath>,
    timeline: TimelineId,
    lost_lists: Vec<Seq>,
    description: Option<String>,
    /// Incomplete revisions of the current timeline.
    holes: Vec<HoleFound>,
    /// The incomplete revisions of earlier timelines, for which only a verification can record them.
    earlier: Option<Verified>,
    /// Whether objects are missing or unconfirmed.
    is_incomplete: bool,
}

/// Joins the newest index files, whose lines stay as they are. `None` if the whole index should be merged instead, or
/// must be rebuilt.
///
/// # Errors
/// The archive's bucket failed.
#[boxed]
pub async fn merge_newest(bucket: &Bucket, catalog: &Catalog) -> Result<Option<Rebuilt>> {
    let Some(from) = catalog.index_merge_start() else { return Ok(None) };
    let mut by_path: PagedMap<SourcePath, Vec<Line>> = PagedMap::new();
    let mut keep = |lines: Vec<Line>| {
        lines.into_iter().for_each(|line| by_path.get_or_default(line.source().clone()).push(line));
    };

    let mut up_to = from;
    let mut added = Totals::default();
    let mut replaces = Vec::new();
    for (seq, piece) in catalog.pieces().filter(|(seq, _)| *seq >= from) {
        match read_lines(bucket, &piece.stored, &mut keep).await {
            Err(error) if is_index_damage(&error) => return Ok(None),
            outcome => outcome?,
        }
        up_to = seq;
        added = added.plus(piece.added());
        replaces.push(piece.stored.path.clone());
    }

    let piece = store_sorted(bucket, catalog, by_path.values().flatten()).await?;
    let Totals { objects, bytes, stored_bytes } = added;
    Ok(Some(Rebuilt {
        merged: IndexMerged { piece, from: Some(from), up_to, is_rebuilt: false, objects, bytes, stored_bytes },
        replaces,
        timeline: catalog.current().id,
        lost_lists: Vec::new(),
        description: None,
        holes: Vec::new(),
        earlier: None,
        is_incomplete: false,
    }))
}

impl Reading {
    /// Stores the index as one file.
    ///
    /// # Errors
    /// The archive's bucket failed.
    #[boxed]
    pub async fn merged(self, bucket: &Bucket, catalog: &Catalog) -> Result<Rebuilt> {
        let description = self.description();
        let cause = self.cause();
        let ranges = self.retained_ranges(catalog);
        let timeline = catalog.current().id;
        let hole = |range: &ReferencedRange| {
            let hole = HoleFound::unnamed(range.from, range.to, HoleCause::IndexLost, cause.as_ref()?);
            Some(HoleFound { count: self.missing.max(1), ..hole })
        };
        let holes = ranges.iter().filter(|range| range.timeline == timeline).filter_map(hole).collect();
        let earlier = cause.clone().and_then(|what| self.earlier_damage(catalog, &ranges, what));

        let up_to = catalog.head().seq;
        let objects = self.index.len() as u64;
        let mut bytes = 0;
        let mut stored_bytes = 0;
        let lines = self.index.entries().inspect(|entry| {
            bytes += entry.len;
            stored_bytes += entry.stored.len;
        });
        let piece = store_sorted(bucket, catalog, lines.map(Line::Mirrored)).await?;

        Ok(Rebuilt {
            merged: IndexMerged {
                piece,
                from: None,
                up_to,
                is_rebuilt: description.is_some(),
                objects,
                bytes,
                stored_bytes,
            },
            replaces: catalog.pieces().map(|(_, piece)| piece.stored.path.clone()).collect(),
            timeline,
            lost_lists: self.lost_lists,
            description,
            holes,
            earlier,
            is_incomplete: cause.is_some(),
        })
    }

    /// Why the dependent revisions are incomplete; `None` if they are not.
    fn cause(&self) -> Option<String> {
        let problem = match (self.missing, self.unconfirmed.len()) {
            (0, 0) if self.is_count_inconclusive => {
                "it cannot be told whether objects that it listed are missing".into()
            }
            (0, 0) => return None,
            (0, 1) => "the content of 1 of its objects cannot be confirmed".into(),
            (0, count) => format!("the content of {count} of its objects cannot be confirmed"),
            (1, _) => "at least 1 object that it listed is missing".into(),
            (count, _) => format!("at least {count} objects that it listed are missing"),
        };
        Some(format!("{INDEX_FILE_LOST}, and {problem}"))
    }

    /// The dependent revisions that are in the archive, without ranges that another one includes.
    fn retained_ranges(&self, catalog: &Catalog) -> Vec<ReferencedRange> {
        let retained = |range: &ReferencedRange| {
            let line = catalog.timeline(range.timeline)?;
            let from = line.fulls.values().map(|full| full.taken.revision).min()?.max(range.from);
            (from <= range.to.or(line.newest_revision())?).then_some(ReferencedRange { from, ..*range })
        };
        let mut ranges: Vec<ReferencedRange> = self.dependent.iter().filter_map(retained).collect();
        ranges.sort_by_key(|range| (range.timeline, range.from, range.to));
        ranges.dedup_by(|later, first| first.timeline == later.timeline && (first.to.is_none() || first == later));
        ranges
    }

    fn earlier_damage(&self, catalog: &Catalog, ranges: &[ReferencedRange], what: String) -> Option<Verified> {
        let uses: Vec<_> = ranges.iter().filter(|range| range.timeline != catalog.current().id).copied().collect();
        let full = catalog.timeline(uses.last()?.timeline)?.newest_full()?;
        Some(Verified {
            full: full.seq,
            up_to: full.taken.revision,
            depth: Depth::Structure,
            ok: false,
            files: 1,
            bytes: 0,
            damaged: vec![DamagedFile { path: self.damaged.first()?.0.clone(), what, uses }],
            unnamed: Vec::new(),
            addendum: None,
            took_ms: 0,
        })
    }
}

impl Rebuilt {
    /// Whether objects are missing or unconfirmed. The mirror must then check all references of the metadata again.
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    /// Describes what was reconstructed; `None` if nothing was damaged.
    pub fn description(&self, flags: &ArchiveFlags) -> Option<String> {
        Some(format!("{}. To see what can be restored: {}", self.description.as_ref()?, command!("list").on(flags)))
    }

    /// Whether the rebuilt index must not be recorded: another merge came first, or its findings are inconclusive because of
    /// an expiry or a new timeline.
    pub fn is_outdated(&self, catalog: &Catalog) -> bool {
        let up_to = self.merged.up_to;
        let is_replaced = |seq: Seq| self.merged.from.is_none_or(|from| seq >= from) && seq <= up_to;
        let replaced = catalog.pieces().filter(|(seq, _)| is_replaced(*seq)).map(|(_, piece)| &piece.stored.path);
        let has_expired = catalog.pieces().any(|(seq, piece)| piece.removed().objects > 0 && seq > up_to);
        !replaced.eq(&self.replaces) || self.is_incomplete && (has_expired || catalog.current().id != self.timeline)
    }

    /// Records that the merged file replaces earlier index files.
    ///
    /// # Errors
    /// The archive can't be written.
    #[boxed]
    pub async fn record(self, writer: &mut Writer, reporter: &Reporter) -> Result<()> {
        let description = self.description(reporter.flags());
        // first, so that an interruption does not make their revisions look complete
        for hole in self.holes {
            writer.append(RecordBody::HoleFound(hole)).await?;
        }
        writer.append(RecordBody::IndexMerged(self.merged)).await?;
        if let Some(earlier) = self.earlier.filter(|earlier| writer.catalog().full(earlier.full).is_some()) {
            writer.append(RecordBody::Verified(earlier)).await?;
        }

        for expired in self.lost_lists {
            if writer.catalog().unswept().any(|(seq, _)| seq == expired) {
                writer.append(RecordBody::Swept(DeletionDone { expired, left: Vec::new() })).await?;
            }
        }
        if let Some(description) = description {
            reporter.report(Event::failed("index", description));
        }
        Ok(())
    }
}
