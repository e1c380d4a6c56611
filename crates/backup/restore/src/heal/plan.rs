//! The plan of a repair: which files are copied, and what is offered for the others. No I/O.

use eyrie_archive::wording::plural;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_milvus_formats::ObjectClass;
use eyrie_milvus_formats::damage::advise_on_snapshots;
use eyrie_milvus_formats::instance::Instance;
use eyrie_milvus_formats::remedy;
use eyrie_milvus_formats::remedy::Remedy;
use eyrie_text::byte_size;
use serde::Serialize;

use super::HealRequest;
use super::copies::{FoundCopies, NoCopy};
use super::moves::PlannedMove;
use crate::live::{Checked, DamagedCollection, DamagedFile, DamagedSegment, Fault};

/// What a repair does, and what it can't do without a loss.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct HealPlan {
    /// Milvus's bucket with its root path.
    pub bucket: String,
    /// The files of a local storage that are where another release of Milvus reads them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<PlannedMove>,
    /// The files that come from the archive.
    pub copies: Vec<PlannedCopy>,
    /// Damage without a copy, with the smallest loss that makes the collection load.
    pub losses: Vec<PlannedLoss>,
    /// The keys that the accepted losses change.
    pub keys: Vec<String>,
    /// Whether a process of Milvus has a session, so that no key may change.
    pub milvus_running: bool,
    /// Set if the bucket has none of Milvus's files, which wrong settings can cause.
    pub doubt_about_settings: Option<String>,
    /// Why the check is incomplete.
    pub unchecked: Vec<String>,
    /// Why a segment that the request gives up may only seem to be damaged.
    #[serde(skip)]
    pub doubt_about_segment: Option<String>,
}

/// A file that comes from the archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlannedCopy {
    /// The name of its collection.
    pub collection: String,
    pub segment: Option<i64>,
    /// The file's path in the bucket.
    pub path: String,
    /// The file's size.
    pub bytes: u64,
    /// Whether a damaged file is overwritten.
    pub replaces: bool,
    /// The size of that.
    pub found_bytes: Option<u64>,
    /// Whether the file is a manifest or a snapshot's file. What it lists is known only after the copy.
    #[serde(skip)]
    pub(super) lists_files: bool,
}

/// Files of one segment that have no copy, and what can be done about them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlannedLoss {
    /// Milvus's `etcd.rootPath`.
    pub root: String,
    /// The name of the collection.
    pub collection: String,
    pub segment: Option<i64>,
    /// What makes the collection load.
    pub remedy: Remedy,
    /// The rows that this loses, including deleted ones.
    pub rows: i64,
    /// The deletes that this undoes in other segments.
    pub deletes: i64,
    /// Whether the repair also loses the segment's rows that are only in the message queue.
    pub growing: bool,
    /// Whether the request accepts it.
    pub accepted: bool,
    pub files: Vec<DamagedFile>,
    /// Why the first of them has no copy.
    pub why: String,
}

impl HealPlan {
    pub(super) fn of(
        checked: &Checked,
        damaged: &[DamagedCollection],
        copies: &FoundCopies,
        request: &HealRequest,
    ) -> Self {
        let mut plan = Self {
            bucket: checked.report.bucket.clone(),
            milvus_running: checked.instances.iter().any(Instance::is_running),
            doubt_about_settings: checked.report.doubt_about_settings(),
            unchecked: checked.report.unchecked.clone(),
            ..Self::default()
        };
        for collection in damaged {
            for segment in &collection.segments {
                plan.add_copies(collection, segment, copies);
                plan.add_losses(collection, segment, copies, request);
                plan.add_doubts(collection, segment, copies);
                if let Some(id) = segment.id.filter(|id| request.give_up_segments.contains(&id.0))
                    && let Some(doubt) = checked.instances.iter().find_map(|one| one.catalog.doubts.of(collection.id?))
                {
                    plan.doubt_about_segment = Some(format!("refusing to drop segment {id}: {}", doubt.to_sentence()));
                }
            }
        }
        plan
    }

    /// Whether a run would change anything.
    pub fn has_work(&self) -> bool {
        !self.moves.is_empty() || !self.copies.is_empty() || !self.keys.is_empty()
    }

    /// Whether the check was complete, and all damage is gone after a run.
    pub fn heals_all(&self) -> bool {
        self.unchecked.is_empty() && self.losses.iter().all(|loss| loss.accepted)
    }

    /// The plan in sentences; never empty.
    pub fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.doubt_about_settings.iter().map(|doubt| format!("{doubt}.")).collect();
        for moves in self.moves.chunk_by(|one, next| one.collection == next.collection) {
            let PlannedMove { collection, from, to } = &moves[0];
            let files = plural(moves.len() as u64, "file");
            lines.push(format!("{collection}: move {files} to where Milvus reads them, for example {from} to {to}."));
        }
        for copies in self.copies.chunk_by(|one, next| one.collection == next.collection) {
            let files = copies.len() as u64;
            let bytes = copies.iter().map(|copy| copy.bytes).sum::<u64>();
            let replaced = match copies.iter().filter(|copy| copy.replaces).count() {
                0 => String::new(),
                count => format!(", overwriting {}", plural(count as u64, "damaged file")),
            };
            let name = &copies[0].collection;
            let files = plural(files, "file");
            let bytes = byte_size(bytes);
            lines.push(format!("{name}: copy {files} ({bytes}) from the archive{replaced}."));
        }
        if self.copies.iter().any(|copy| copy.lists_files) {
            lines.push(
                "Then copy the missing files that the restored manifests and snapshots list. Those files are not \
                 counted above. Whether the archive has all of them is known only at that step."
                    .into(),
            );
        }
        lines.extend(self.losses.iter().map(PlannedLoss::describe));

        if !self.keys.is_empty() {
            let running = if self.milvus_running { " Milvus is running, and must be stopped first." } else { "" };
            lines.push(format!(
                "Save and then change {} in Milvus's metadata.{running}",
                plural(self.keys.len() as u64, "key")
            ));
        }
        lines.extend(self.unchecked.iter().map(|why| format!("The check is incomplete: {why}.")));
        if lines.is_empty() {
            lines.push(format!("Nothing to heal: no damaged file was found in {}.", self.bucket));
        }
        lines
    }

    /// Refuses to give up what can be had, or what only seems to be lost.
    pub(super) fn check_request(&self, request: &HealRequest) -> Result<()> {
        for id in &request.give_up_segments {
            if !self.losses.iter().any(|loss| loss.remedy == Remedy::GiveUpSegment && loss.segment == Some(*id)) {
                let has_copies = self.copies.iter().any(|copy| copy.segment == Some(*id));
                let why = match self.losses.iter().find(|loss| loss.segment == Some(*id)).and_then(PlannedLoss::flag) {
                    Some(flag) => format!("all its rows can be read, and {flag} loses no rows"),
                    None if has_copies => "the archive has copies of its damaged files".into(),
                    None if !self.moves.is_empty() => "none of its files is lost".into(),
                    None => "no damage was found in it".into(),
                };
                return Err(Error::new(ErrorKind::Request, format!("refusing to drop segment {id}: {why}"))
                    .advise(format!("run the command without --give-up-segment {id}")));
            }
        }
        if let Some(doubt) = &self.doubt_about_segment {
            return Err(Error::new(ErrorKind::Request, doubt).advise("use a release of Eyrie that knows this Milvus"));
        }
        match &self.doubt_about_settings {
            Some(doubt) if self.losses.iter().any(|loss| loss.accepted) => Err(Error::new(ErrorKind::Request, doubt)
                .advise("correct the settings; if all files are really lost, drop the collections in Milvus")),
            _ => Ok(()),
        }
    }

    fn add_copies(&mut self, collection: &DamagedCollection, segment: &DamagedSegment, copies: &FoundCopies) {
        for file in &segment.files {
            let Some(Ok(entry)) = copies.get(&file.path) else { continue };
            self.copies.push(PlannedCopy {
                collection: collection.name.clone(),
                segment: segment.id.map(|id| id.0),
                path: file.path.clone(),
                bytes: entry.len,
                replaces: file.found_bytes.is_some(),
                found_bytes: file.found_bytes,
                lists_files: file.class == ObjectClass::Document,
            });
        }
    }

    /// Files that differ from the archive's, where either may be the right one.
    fn add_doubts(&mut self, collection: &DamagedCollection, segment: &DamagedSegment, copies: &FoundCopies) {
        for file in segment.files.iter().filter(|file| is_in_doubt(file, copies)) {
            self.unchecked.push(format!(
                "{} of {} differs from the archive's copy, and it is not known which version is correct",
                file.path, collection.name
            ));
        }
    }

    fn add_losses(
        &mut self,
        collection: &DamagedCollection,
        segment: &DamagedSegment,
        copies: &FoundCopies,
        request: &HealRequest,
    ) {
        let why = |file: &DamagedFile| {
            let why = copies.get(&file.path)?.as_ref().err()?;
            (!is_in_doubt(file, copies)).then(|| why.to_string())
        };
        let lost: Vec<&DamagedFile> = segment.files.iter().filter(|file| why(file).is_some()).collect();
        let is_given_up = segment.live.is_some_and(|path| request.give_up_segments.contains(&path.segment.0));
        let mut remedies = remedy::choose(segment, &lost);
        if is_given_up && remedies.iter().any(|(remedy, _)| *remedy == Remedy::None) {
            remedies = vec![(Remedy::GiveUpSegment, lost)];
        }

        for (remedy, files) in remedies {
            let loses_segment = remedy == Remedy::GiveUpSegment;
            self.losses.push(PlannedLoss {
                root: collection.root.clone(),
                collection: collection.name.clone(),
                segment: segment.id.map(|id| id.0),
                remedy,
                rows: if loses_segment { segment.rows } else { 0 },
                deletes: if loses_segment { segment.deletes_of_others } else { 0 },
                growing: loses_segment && segment.growing,
                accepted: match remedy {
                    Remedy::RebuildIndex => request.rebuild_indexes,
                    Remedy::ForgetStatistics => request.forget_statistics,
                    Remedy::GiveUpSegment => is_given_up,
                    Remedy::None => false,
                },
                why: why(files[0]).unwrap_or_default(),
                files: files.into_iter().cloned().collect(),
            });
        }
    }
}

impl PlannedLoss {
    /// The flag of `eyrie backup heal` that accepts it.
    pub fn flag(&self) -> Option<String> {
        match self.remedy {
            Remedy::RebuildIndex => Some("--rebuild-indexes".into()),
            Remedy::ForgetStatistics => Some("--forget-statistics".into()),
            Remedy::GiveUpSegment => self.segment.map(|id| format!("--give-up-segment {id}")),
            Remedy::None => None,
        }
    }

    /// Whether the other loss is gone with this one.
    pub(super) fn covers(&self, other: &Self) -> bool {
        (&self.root, self.segment) == (&other.root, other.segment)
            && (self.remedy == other.remedy || self.remedy == Remedy::GiveUpSegment)
    }

    /// The files, and the remedy with its cost.
    pub(super) fn describe(&self) -> String {
        let others = match self.files.len() - 1 {
            0 => String::new(),
            count => format!(", and {}", plural(count as u64, "more file")),
        };
        let damage = format!("{}: no copy of {} ({}){others}.", self.collection, self.files[0], self.why);
        match self.flag() {
            Some(_) if self.accepted => format!("{damage} Accepted: {}.", self.describe_remedy()),
            Some(flag) => format!("{damage} Smallest loss, with {flag}: {}.", self.describe_remedy()),
            None => format!("{damage} {}.", self.describe_remedy()),
        }
    }

    pub(super) fn describe_remedy(&self) -> String {
        let segment = self.segment.map_or_else(String::new, |id| format!("segment {id}"));
        let count = |number: i64, unit| plural(number.unsigned_abs(), unit);
        match self.remedy {
            Remedy::RebuildIndex => format!("Milvus rebuilds the index of {segment}; no row is lost"),
            Remedy::ForgetStatistics => format!("{segment} keeps only its merged statistics; no row is lost"),
            Remedy::GiveUpSegment if self.deletes > 0 => {
                format!("{segment} is dropped; the rows removed by its {} reappear", count(self.deletes, "delete"))
            }
            Remedy::GiveUpSegment => {
                let unflushed = if self.growing { " and its unflushed rows" } else { "" };
                format!("{segment} is dropped, with its {}{unflushed}", count(self.rows, "row"))
            }
            Remedy::None => advise_on_snapshots(self.files.iter()).unwrap_or_else(|| {
                "No repair is known: in Milvus, recreate the item that the file belongs to, or restore an earlier \
                 point in time"
                    .into()
            }),
        }
    }
}

/// Milvus may have written the name again since it was archived, or the archive's copy is the short one.
fn is_in_doubt(file: &DamagedFile, copies: &FoundCopies) -> bool {
    file.fault == Fault::OtherContent
        && matches!(copies.get(&file.path), Some(Err(NoCopy::Unproven | NoCopy::OtherSize)))
}
