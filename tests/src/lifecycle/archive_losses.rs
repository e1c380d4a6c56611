//! Losses of more than one file: the archive's newest files, its catalog, or the machine of the backup.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use rustix::process::Signal;

use super::archive_steps::FileKind;
use super::program::poll;
use super::violation::require;
use super::world::World;

/// The agent reads the archive about once a minute.
const LOST_RECORDS_LIMIT: Duration = Duration::from_secs(150);

/// An archive at one time.
pub(super) struct SavedArchive {
    files: BTreeMap<String, Vec<u8>>,
    timeline: i64,
}

impl World {
    /// The storage takes a snapshot, to which it can fall back.
    pub(super) fn save_archive(&mut self) -> Result<()> {
        if !self.damage.is_without_trace() || self.oracle.listing.ranges.is_empty() {
            return Ok(());
        }
        self.shell.record("# the archive's storage takes a snapshot");
        let storage = &self.storage;
        let mut saved = BTreeMap::new();
        // a file is stored before its record
        for folder in ["catalog", ""] {
            let names = self.archive_files(folder)?.into_iter();
            let names = names.filter(|name| !folder.is_empty() || !name.starts_with("catalog/"));
            saved.extend(names.filter_map(|name| storage.read(&name).ok().map(|content| (name, content))));
        }
        self.saved_archive = Some(SavedArchive { files: saved, timeline: self.oracle.listing.timeline });
        Ok(())
    }

    /// The archive loses what was written after that snapshot. An agent that was healthy must protect new changes again.
    pub(super) fn roll_back_archive(&mut self) -> Result<()> {
        let saved = self.saved_archive.take().filter(|_| self.damage.is_without_trace());
        let Some(SavedArchive { files: saved, timeline }) = saved else { return Ok(()) };
        let names = self.archive_files("")?;
        let Some(record) = names.iter().find(|name| name.starts_with("catalog/") && !saved.contains_key(*name)) else {
            return Ok(());
        };
        // an operator must look for lost records that may have the only copy of something, a hold, or a failed drill
        let is_same_history = timeline == self.oracle.listing.timeline && !self.model.has_had_large_loss();
        let needs_operator = !is_same_history || !self.held.is_empty() || self.has_failed_drill;
        let must_continue =
            !needs_operator && self.is_agent_free_of_alarms() && self.paused.is_none() && self.can_be_archived();

        self.shell.record("# the archive's storage falls back to its snapshot");
        self.signal_writer(Signal::STOP, "STOP")?;
        for name in self.archive_files("")?.iter().filter(|name| !saved.contains_key(*name)) {
            self.storage.remove(name)?;
        }
        for (name, content) in saved.iter().filter(|(name, _)| !names.contains(name)) {
            self.storage.write(name, content)?;
        }
        self.signal_writer(Signal::CONT, "CONT")?;
        self.note_damage(FileKind::Record, record.clone(), Vec::new())?;
        if !must_continue {
            return Ok(());
        }

        self.insert(0)?;
        let is_archived = poll(LOST_RECORDS_LIMIT, || {
            std::thread::sleep(Duration::from_secs(1));
            self.check_writer_runs()?;
            self.refresh_listing()?;
            Ok(self.compare_newest_with_source()?.is_none().then_some(()))
        })?;
        let output = self.writer.as_ref().map(|writer| writer.process.output_end()).unwrap_or_default();
        require!(
            is_archived.is_some(),
            "the agent does not continue after lost records",
            "{output}{}",
            self.oracle.listing
        );
        Ok(())
    }

    /// The catalog is lost, and is rebuilt: with all private keys, or with only the one that is configured.
    pub(super) fn rebuild_catalog(&mut self, choice: usize) -> Result<()> {
        if !self.features.has_rebuild || self.paused.is_some() || !self.damage.is_without_trace() {
            return Ok(());
        }
        self.stop_writer(Signal::TERM, "TERM")?;
        self.refresh_listing()?;
        let Some(first) = self.archive_files("catalog")?.into_iter().next() else { return Ok(()) };
        if self.oracle.listing.newest_complete().is_none() {
            return Ok(());
        }

        self.shell.record("# the archive loses catalog/ and checkpoint/");
        for name in [self.archive_files("catalog")?, self.archive_files("checkpoint")?].concat() {
            self.storage.remove(&name)?;
        }
        let rebuild = |identities: &str| self.shell.run(&format!("backup rebuild --config eyrie.yaml{identities}"));
        let mut outcome = match self.recipient.filter(|_| !choice.is_multiple_of(3)) {
            Some(index) => rebuild(&format!(" --identity {index}.key"))?,
            None => rebuild(&self.identities())?,
        };
        if self.archive_files("catalog")?.is_empty() {
            outcome = rebuild(&self.identities())?;
        }
        require!(!self.archive_files("catalog")?.is_empty(), "a catalog is not rebuilt", "{}", outcome.summary);
        self.saved_archive = None;
        self.note_damage(FileKind::Record, first, Vec::new())?;
        self.oracle.has_found_damage = true;
        self.held.clear();
        // the rebuild has read every file that the new catalog names
        self.damage.forget_files();
        self.damage.has_rebuilt_catalog = true;
        Ok(())
    }

    /// Later commands run on the other of two machines, which knows the archive as it last saw it, or not at all.
    pub(super) fn change_machine(&mut self) -> Result<()> {
        self.machine = 1 - self.machine;
        self.write_config()
    }

    fn signal_writer(&self, signal: Signal, name: &str) -> Result<()> {
        self.writer.as_ref().map_or(Ok(()), |writer| self.shell.signal(&writer.process, signal, name))
    }
}
