//! No command makes bytes unreachable that were intact and needed before it: what a partial restore of the newest point
//! gives before a command, it gives afterwards too. For complete points of an intact archive, the oracle checks more.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result};

use super::listing::{Claim, Listing, Point};
use super::probe::{Probe, flags_of};
use super::steps::{Step, choose};
use super::storage::Storage;
use super::violation::require;
use super::world::{RETENTION, World};
use crate::files::files;

/// What an operator might run on a damaged replica.
const LONE_COMMANDS: [&str; 5] =
    ["verify --read-data --record", "expire", "verify --read-data --record --repair", "expire", "expire"];
/// The folders of which one is damaged.
const FOLDERS: [&str; 7] = ["index", "packs", "objects", "index", "full", "tail", "catalog"];

/// What a partial restore gave.
pub(super) struct Reachable {
    point: Point,
    /// The versions of the objects.
    objects: BTreeSet<u64>,
    /// The flags that select the archive.
    archive: &'static str,
}

impl World {
    pub(super) fn find_reachable_before(&mut self, step: Step) -> Result<Option<Reachable>> {
        if !step.action.is_command() {
            return Ok(None);
        }
        self.refresh_listing()?;
        match self.oracle.listing.newest() {
            Some((point, claim)) if claim != Claim::Complete || !self.damage.is_empty() => {
                Ok(self.find_reachable(point, "")?.ok())
            }
            _ => Ok(None),
        }
    }

    pub(super) fn check_still_reachable(&mut self, before: Option<Reachable>) -> Result<()> {
        let listing = &self.oracle.listing;
        let is_needed = |point| {
            let has_successor = listing.newest().is_some_and(|(newest, _)| newest > point);
            !has_successor || !matches!(listing.claim_at(point), None | Some(Claim::Expired))
        };
        before.filter(|before| is_needed(before.point)).map_or(Ok(()), |before| self.compare_with(&before))
    }

    /// Damages a file in a copy of the replica that knows no origin, and runs the commands that might delete something.
    pub(super) fn damage_lone_replica(&mut self, choice: usize) -> Result<()> {
        self.copy_and_check(choice)?;
        let Some((point, _)) = self.replica.newest() else { return Ok(()) };
        let dir = self.shell.dir.clone();
        let lone = self.shell.dir.join("lone");
        let config = format!("archive: {}\nstate: {0}/state\n{RETENTION}\n", lone.display());
        self.shell.record(format!("rm -rf lone; cp -r replica lone; cat > lone.yaml <<END\n{config}END"));
        let _ = fs::remove_dir_all(&lone);
        for (name, bytes) in files(&dir.join("replica"))? {
            fs::create_dir_all(lone.join(&name).parent().context("its folder")?)?;
            fs::write(lone.join(name), bytes)?;
        }
        fs::write(dir.join("lone.yaml"), format!("source: {{endpoints: ['{}']}}\n{config}", self.source.endpoint()))?;

        let storage = Storage::Folder(lone);
        let names = storage.list(FOLDERS[choice % FOLDERS.len()])?.into_keys();
        let Some(name) = choose(names, choice / FOLDERS.len()) else { return Ok(()) };
        self.spoil(&storage, &name, &storage.read(&name)?, choice)?;
        let Ok(before) = self.find_reachable(point, " --config lone.yaml")? else { return Ok(()) };

        for command in LONE_COMMANDS {
            let keys = if command.contains("--repair") { self.identities() } else { String::new() };
            self.shell.run(&format!("backup {command} --config lone.yaml{keys}"))?;
            if command == "expire" {
                self.shell.record("sleep 1.1");
                std::thread::sleep(std::time::Duration::from_millis(1100));
            }
        }
        self.compare_with(&before)
    }

    fn compare_with(&mut self, before: &Reachable) -> Result<()> {
        let found = self.find_reachable(before.point, before.archive)?;
        let lost = match &found {
            Ok(now) => before.objects.difference(&now.objects).map(|version| format!("version {version}")).collect(),
            Err(summary) => vec![summary.clone()],
        };
        let listing: &Listing = if before.archive.is_empty() { &self.oracle.listing } else { &self.replica };
        require!(lost.is_empty(), "a command makes needed bytes unreachable", "{}: {lost:#?}\n{listing}", before.point);
        Ok(())
    }

    /// The inner error has the output of a restore that failed.
    fn find_reachable(&mut self, point: Point, archive: &'static str) -> Result<Result<Reachable, String>> {
        let flags = format!("{} --partial{archive}{}", flags_of(point), self.identities());
        Ok(match self.restore_to_scratch(&flags)? {
            Probe::Restored(restored) => Ok(Reachable { point, objects: restored.right_objects, archive }),
            Probe::Failed(summary) => Err(summary),
        })
    }
}
