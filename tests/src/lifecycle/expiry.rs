//! Retention must delete: a backup that goes on for longer than its policy keeps anything forgets its earlier points.

use anyhow::Result;
use rustix::process::Signal;

use super::listing::{Claim, Point};
use super::violation::require;
use super::world::World;

/// Snapshots come more often than the change log expires, and for three times as long.
const ROUNDS: usize = 4;
const ROUND_SECS: i64 = 45;
/// Retention distrusts a clock that is much further from that of the archive's storage.
const CLOCK_OFFSET_MAX_SECS: i64 = 540;

impl World {
    pub(super) fn outlive_retention(&mut self, choice: usize) -> Result<()> {
        let is_in_order = self.damage.is_without_trace() && self.can_be_archived() && !self.model.has_had_large_loss();
        let is_clock_trusted = self.clock_offset_secs.abs() + ROUNDS as i64 * ROUND_SECS <= CLOCK_OFFSET_MAX_SECS;
        if !is_in_order
            || !is_clock_trusted
            || self.paused.is_some()
            || !self.can_advance_clock(ROUNDS as i64 * ROUND_SECS)
        {
            return Ok(());
        }
        self.stop_writer(Signal::TERM, "TERM")?;
        self.take()?;
        let Some(newest) = self.oracle.listing.newest_if_complete() else { return Ok(()) };

        self.oracle.has_expired = true;
        for _ in 0..ROUNDS {
            self.insert(choice)?;
            self.save_checkpoint(0)?;
            self.advance_clock(ROUND_SECS)?;
            // a promoted replica keeps its history until the user gives it up
            let expire = if self.has_promoted { "expire --shorten" } else { "expire" };
            for command in ["take", "verify --read-data", expire] {
                self.shell.run(&format!("backup {command} --config eyrie.yaml"))?;
            }
        }

        self.refresh_listing()?;
        let listing = &self.oracle.listing;
        let is_held = |point: &Point| self.held.iter().any(|held| held.timeline == point.timeline);
        let is_old = |point: &Point| point.timeline == newest.timeline && *point <= newest;
        let kept = listing.points_with(Claim::Complete).into_iter().find(|point| is_old(point) && !is_held(point));
        require!(kept.is_none(), "an old point does not expire", "{kept:?}\n{listing}");
        Ok(())
    }
}
