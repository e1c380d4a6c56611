//! Damage to the archive, and the commands that verify, repair, delete and test it.

use anyhow::Result;

use super::listing::{Claim, Point};
use super::probe::{Probe, flags_of};
use super::steps::choose;
use super::storage::Storage;
use super::violation::{require, violate};
use super::world::World;

/// More than the configured retention of the change log, which is the shortest possible one.
const RETENTION_PASSED_SECS: i64 = 120;

/// The kind of a file in the archive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileKind {
    Object,
    Index,
    /// A full snapshot or a change-log segment.
    Metadata,
    Record,
    /// A file of the row log.
    Rows,
}

/// What the test has done to the archive since it was last found intact.
#[derive(Default)]
pub(super) struct Damage {
    files: Vec<DamagedFile>,
    /// A record was damaged at any time, so writers need `--accept-damage`.
    pub(super) has_lost_record: bool,
    /// An index file was damaged at any time. A rebuild cannot always confirm what it listed.
    pub(super) has_lost_index_file: bool,
    /// The catalog was rebuilt at any time.
    pub(super) has_rebuilt_catalog: bool,
    /// A file of the row log was damaged at any time.
    pub(super) has_lost_rows: bool,
}

struct DamagedFile {
    kind: FileKind,
    name: String,
    original: Vec<u8>,
    /// A verification has read the file and recorded its result, so every output must take the damage into account.
    is_seen: bool,
}

impl Damage {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Whether there is no damage, and none has left traces.
    pub(super) fn is_without_trace(&self) -> bool {
        self.is_empty() && !self.has_lost_record && !self.has_lost_index_file
    }

    pub(super) fn is_all_seen(&self) -> bool {
        self.files.iter().all(|file| file.is_seen)
    }

    /// Whether `take` can make a complete point without a repair. It cannot rebuild the index without private keys.
    pub(super) fn allows_take(&self, is_encrypted: bool) -> bool {
        !self.has(FileKind::Object) && !(is_encrypted && (self.has(FileKind::Index) || self.has(FileKind::Record)))
    }

    /// Whether a record or an index file is damaged. A writer may then stop and ask for an operator.
    pub(super) fn affects_catalog_or_index(&self) -> bool {
        self.has(FileKind::Index) || self.has(FileKind::Record)
    }

    pub(super) fn forget_files(&mut self) {
        self.files.clear();
    }

    fn has(&self, kind: FileKind) -> bool {
        self.files.iter().any(|file| file.kind == kind)
    }
}

impl World {
    /// Deletes a file, changes one of its bytes, or cuts it short.
    pub(super) fn damage_file(&mut self, kind: FileKind, choice: usize) -> Result<()> {
        let folders: &[&str] = match kind {
            FileKind::Object => &["objects", "packs"],
            FileKind::Index => &["index"],
            FileKind::Metadata => &["full", "tail"],
            FileKind::Record => &["catalog"],
            FileKind::Rows => &["rows"],
        };
        let mut names = folders.iter().map(|folder| self.archive_files(folder)).collect::<Result<Vec<_>>>()?.concat();
        names.retain(|name| self.damage.files.iter().all(|file| file.name != *name));
        let Some(name) = choose(names, choice / 3) else { return Ok(()) };
        let Ok(original) = self.storage.read(&name) else { return Ok(()) };

        self.spoil(&self.storage, &name, &original, choice)?;
        self.note_damage(kind, name, original)
    }

    pub(super) fn note_damage(&mut self, kind: FileKind, name: String, original: Vec<u8>) -> Result<()> {
        self.damage.files.push(DamagedFile { kind, name, original, is_seen: false });
        self.damage.has_lost_record |= kind == FileKind::Record;
        self.damage.has_lost_index_file |= kind == FileKind::Index;
        self.damage.has_lost_rows |= kind == FileKind::Rows;
        self.check_after_damage(kind)
    }

    /// Does one of these three things to a file with this content.
    pub(super) fn spoil(&self, storage: &Storage, name: &str, original: &[u8], choice: usize) -> Result<()> {
        let middle = original.len() / 2;
        let shown = storage.address(name);
        if choice.is_multiple_of(3) || original.is_empty() {
            self.shell.record(format!("rm {shown}"));
            storage.remove(name)
        } else if choice % 3 == 1 {
            let mut bytes = original.to_vec();
            bytes[middle] ^= 1;
            self.shell
                .record(format!("printf '\\x{:02x}' | dd of={shown} bs=1 seek={middle} conv=notrunc", bytes[middle]));
            storage.write(name, &bytes)
        } else {
            self.shell.record(format!("truncate -s {middle} {shown}"));
            storage.write(name, &original[..middle])
        }
    }

    /// Verifies, usually every byte; half of the time by a job if an agent runs.
    pub(super) fn verify(&mut self, choice: usize) -> Result<()> {
        if choice % 2 == 1 && self.agent().is_some() {
            // the job repairs, too
            if self.run_job("verify-data")?.is_some_and(|result| result == "ok" || result == "damaged") {
                self.note_verification(false);
            }
            return Ok(());
        }
        self.run_verify(if choice % 8 == 6 { "" } else { " --read-data" })
    }

    pub(super) fn repair(&mut self) -> Result<()> {
        let is_repairable = |file: &DamagedFile| {
            let name = file.name.strip_prefix("objects/");
            let at_source = name.and_then(|name| self.source.read_object(name.split('%').next()?));
            at_source.is_some_and(|bytes| bytes == file.original)
        };
        let is_alone = self.writer.is_none() && self.paused.is_none();
        let must_succeed = is_alone && self.keys.is_empty() && self.damage.files.iter().all(is_repairable);

        self.run_verify(&format!(" --read-data --repair{}", self.identities()))?;
        let listing = &self.oracle.listing;
        require!(self.damage.is_empty() || !must_succeed, "a repair does not use intact objects", "before, {listing}");
        Ok(())
    }

    /// Applies retention, usually after some minutes have passed; half of the time by a job if an agent runs.
    pub(super) fn expire(&mut self, choice: usize) -> Result<()> {
        if !choice.is_multiple_of(3) && self.can_advance_clock(RETENTION_PASSED_SECS) {
            self.advance_clock(RETENTION_PASSED_SECS)?;
        }
        self.refresh_listing()?;
        self.oracle.has_expired = true;
        if choice % 2 == 1 && self.agent().is_some() {
            return self.run_job("expire").map(drop);
        }

        let take_over = self.paused.is_some() && self.writer.is_none();
        let outcome = self
            .shell
            .run(&format!("backup expire --config eyrie.yaml{}", if take_over { " --take-over" } else { "" }))?;
        if take_over {
            self.retire_writers(true)?;
        }
        let must_succeed = self.damage.is_empty() && !self.damage.has_lost_record && self.is_writer_responsive();
        let has_archive = !self.oracle.listing.ranges.is_empty();
        require!(outcome.code == 0 || !(must_succeed && has_archive), "expire fails", "{}", outcome.summary);
        Ok(())
    }

    /// Restores without `--at`, to a scratch folder. After the loss of all collections, that is the last point before it.
    pub(super) fn restore_latest(&mut self) -> Result<()> {
        self.refresh_listing()?;
        let expected = self.oracle.listing.newest_complete();
        let probe = self.probe_latest()?;
        let is_before_loss = match (&probe, expected) {
            (Probe::Restored(restored), Some(newest)) if restored.point < newest => {
                matches!(self.probe(newest)?, Probe::Restored(newest) if newest.state.collections.is_empty())
                    && !restored.state.collections.is_empty()
            }
            _ => false,
        };
        self.refresh_listing()?;
        let listing = &self.oracle.listing;

        match probe {
            Probe::Restored(restored) => {
                let summary = &restored.summary;
                let is_newest = Some(restored.point) >= expected;
                require!(
                    is_newest || is_before_loss || !self.damage.is_all_seen(),
                    "latest is not the newest point",
                    "{summary}{listing}"
                );
                let is_emptied =
                    restored.state.collections.is_empty() && self.oracle.has_point_before_loss(restored.point);
                require!(!is_emptied, "latest is an emptied store", "{summary}{listing}");
            }
            Probe::Failed(summary) => {
                require!(!self.must_restore_latest(expected), "latest is refused", "{summary}{listing}")
            }
        }
        Ok(())
    }

    /// Tests the newest point, and sometimes an earlier one.
    pub(super) fn drill(&mut self, choice: usize) -> Result<()> {
        self.refresh_listing()?;
        if choice % 4 == 2 && self.features.has_status {
            return self.drill_earlier_point(choice / 4);
        }
        let expected = self.oracle.listing.newest_complete();
        let outcome = self.shell.run(&format!("backup drill --config eyrie.yaml -w json{}", self.identities()))?;
        self.has_failed_drill |= outcome.code != 0;
        self.refresh_listing()?;

        let listing = &self.oracle.listing;
        let report = format!("{}{listing}", outcome.summary);
        if outcome.code != 0 {
            require!(!self.must_restore_latest(expected), "a drill of a complete point fails", "{report}");
            return Ok(());
        }
        if self.damage.is_empty() {
            let revision = outcome.event("drilled")["report"]["revision"].as_i64();
            let is_listed = listing.points_with(Claim::Complete).iter().any(|point| Some(point.revision) == revision);
            require!(is_listed, "a drill passes on a point that is not complete", "{report}");
        }
        if self.writer.is_none()
            && self.damage.is_all_seen()
            && let Probe::Failed(summary) = self.probe_default()?
        {
            violate!("a drill passes, but the default restore fails", "{summary}{report}");
        }
        Ok(())
    }

    /// Its failure is no finding about the newest point.
    fn drill_earlier_point(&mut self, choice: usize) -> Result<()> {
        let mut points = self.oracle.listing.points_with(Claim::Complete);
        points.pop();
        let Some(point) = choose(points, choice) else { return Ok(()) };
        let Probe::Restored(restored) = self.probe_complete(point)? else { return Ok(()) };

        let line = format!("backup drill --config eyrie.yaml{}{}", flags_of(point), self.identities());
        let outcome = self.shell.run(&line)?;
        let must_pass = restored.state.root.is_some() && self.damage.is_empty();
        require!(outcome.code == 0 || !must_pass, "a drill of an earlier point fails", "{}", outcome.summary);
        Ok(())
    }

    /// Whether the newest complete point is the present, and nothing speaks against restoring it.
    fn must_restore_latest(&self, newest_complete: Option<Point>) -> bool {
        let is_present = newest_complete.is_some_and(|point| self.oracle.is_known_as(point, self.model.current()));
        let is_newest = newest_complete == self.oracle.listing.newest_if_complete();
        let has_milvus = self.model.current().root.is_some();
        is_present && is_newest && has_milvus && self.damage.is_empty() && !self.model.may_have_large_loss()
    }

    fn run_verify(&mut self, flags: &str) -> Result<()> {
        let outcome = self.shell.run(&format!("backup verify --config eyrie.yaml -w json{flags}"))?;
        let report = outcome.event("verified");
        if report.is_null() {
            return Ok(());
        }

        let is_intact = report["damaged_files"] == 0 && report["catalog"].as_array().is_some_and(Vec::is_empty);
        let may_be_damaged = !self.damage.is_empty() || self.damage.has_lost_record;
        require!(is_intact || may_be_damaged, "the program has damaged the archive", "{}", outcome.summary);
        require!(is_intact || outcome.code != 0, "verify succeeds on a damaged archive", "{}", outcome.summary);
        if flags.contains("--read-data") && (report["recorded"] == true || is_intact) && outcome.code != 2 {
            self.note_verification(is_intact && report["recorded"] == true);
        }
        Ok(())
    }

    /// Every byte was read, and the archive has the result.
    fn note_verification(&mut self, is_intact: bool) {
        self.oracle.has_found_damage |= !self.damage.is_empty();
        self.damage.files.iter_mut().for_each(|file| file.is_seen = true);
        if is_intact {
            self.damage.forget_files();
        }
    }
}
