//! Copies the archive to a replica after some of the steps. The replica has no retention, and is never damaged:
//!
//! 1. It has every complete point of an intact archive.
//! 2. Its complete points stay complete, whatever happens to the archive.
//! 3. They restore to the model's bytes.

use anyhow::Result;
use eyrie_test_support::says;

use super::listing::{Claim, Listing};
use super::probe::Probe;
use super::steps::{Step, choose};
use super::violation::{require, violate};
use super::world::World;

/// One in this many steps is followed by a copy.
const COPY_EVERY: usize = 7;

impl World {
    pub(super) fn copy_after(&mut self, step: Step) -> Result<()> {
        if step.choice % COPY_EVERY == 1 { self.copy_and_check(step.choice / COPY_EVERY) } else { Ok(()) }
    }

    pub(super) fn copy_and_check(&mut self, choice: usize) -> Result<()> {
        if !self.features.has_holds_and_replicas || self.oracle.listing.ranges.is_empty() {
            return Ok(());
        }
        self.refresh_listing()?;
        let copied = self.shell.run("backup copy --config eyrie.yaml --to ./replica")?;
        let is_intact = self.damage.is_without_trace();
        // the replica still lists a file that was damaged before it was copied, also after the archive has expired it
        let damage = || copied.stdout.lines().filter(|line| line.contains("DAMAGE")).map(str::to_owned);
        let is_old = !self.copied_damage.is_empty() && damage().all(|line| self.copied_damage.contains(&line));
        let has_old_damage = is_old && copied.code == 1 && says!(copied.stdout, "no_intact_copy");
        require!(copied.code == 0 || !is_intact || has_old_damage, "copy fails", "{}", copied.summary);
        self.copied_damage.extend(damage());

        let listed = self.shell.run_unrecorded("backup list --config eyrie.yaml --archive ./replica -w json")?;
        let now = Listing::parse(&listed.stdout).unwrap_or_default();
        let before = std::mem::replace(&mut self.replica, now.clone());
        let lacking = |other: &Listing| {
            other.points_with(Claim::Complete).into_iter().find(|point| now.claim_at(*point) != Some(Claim::Complete))
        };
        if let Some(point) = lacking(&before) {
            violate!("a replica loses a complete point", "{point}\nbefore, {before}\nnow, {now}");
        }
        if let Some(point) = lacking(&self.oracle.listing).filter(|_| is_intact) {
            violate!("a replica lacks a complete point", "{point}\narchive: {}\nreplica: {now}", self.oracle.listing);
        }

        let Some(point) = choose(now.points_with(Claim::Complete).into_iter().rev(), choice) else { return Ok(()) };
        match self.probe_replica(point)? {
            Probe::Restored(restored) if restored.wrong_objects.is_empty() => Ok(()),
            Probe::Restored(restored) => {
                violate!("a replica gives wrong objects", "{:#?}\n{}{now}", restored.wrong_objects, restored.summary)
            }
            Probe::Failed(summary) => violate!("a complete point of a replica cannot be restored", "{summary}{now}"),
        }
    }
}
