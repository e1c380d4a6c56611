//! Begins some histories with an archive of format 1, and migrates it after one of their steps. No complete point may be lost.

use anyhow::Result;

use super::listing::Claim;
use super::steps::Step;
use super::violation::require;
use super::world::World;

/// One in this many histories begins with format 1.
const OLD_FORMAT_EVERY: usize = 3;
/// One in this many steps is followed by the migration.
const MIGRATE_EVERY: usize = 11;

impl World {
    pub(super) fn choose_format(&mut self, steps: &[Step]) -> Result<()> {
        let is_chosen =
            steps.iter().find(|step| !step.action.is_setting()).is_some_and(|step| step.choice % OLD_FORMAT_EVERY == 1);
        self.has_format_1 = self.features.has_format_2 && is_chosen;
        self.write_config()
    }

    pub(super) fn migrate_after(&mut self, step: Step) -> Result<()> {
        let is_chosen = self.has_format_1 && step.choice % MIGRATE_EVERY == 3 && !self.oracle.listing.ranges.is_empty();
        if !is_chosen || self.paused.is_some() || !self.is_writer_responsive() || !self.damage.is_without_trace() {
            return Ok(());
        }
        self.refresh_listing()?;
        let complete = self.oracle.listing.points_with(Claim::Complete);
        let outcome = self.shell.run("backup migrate --config eyrie.yaml")?;
        require!(outcome.code == 0, "migrate fails", "{}", outcome.summary);
        require!(self.newest_record()?.contains("\"v\":3"), "migrate has no effect", "{}", outcome.summary);
        self.has_format_1 = false;
        self.saved_archive = None;

        self.refresh_listing()?;
        let listing = &self.oracle.listing;
        for point in complete {
            require!(listing.claim_at(point) == Some(Claim::Complete), "migrate loses a point", "{point}\n{listing}");
        }
        Ok(())
    }
}
