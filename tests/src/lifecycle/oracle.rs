//! The invariants that are checked after each step:
//!
//! 1. What is called complete restores to the model's bytes, and all outputs agree on it.
//! 2. A point whose data is all in the archive is not called lost.
//! 3. No command makes the newest complete point unrestorable.
//!
//! A check is repeated only if the files that it depends on have changed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::archive_steps::FileKind;
use super::listing::{Claim, Listing, Point, Range};
use super::model::{LogKind, Object, State};
use super::probe::Probe;
use super::steps::{Step, choose};
use super::violation::{require, violate};
use super::world::World;

/// How long a running backup gets if it need not reach a complete point. It calls an object missing after 4 seconds.
const INCOMPLETE_LIMIT: Duration = Duration::from_secs(12);
/// A running backup is checked when its archive has not changed for this long.
const QUIET: Duration = Duration::from_millis(400);
/// Ranges whose ends are restored when a history ends.
const FINAL_RANGES_MAX: usize = 4;

/// What the checks remember.
#[derive(Default)]
pub(super) struct Oracle {
    /// The latest output of `list`.
    pub(super) listing: Listing,
    /// Retention was applied in this step.
    pub(super) has_expired: bool,
    /// A verification of a damaged archive was recorded in this step.
    pub(super) has_found_damage: bool,
    /// The hash of the catalog's files at `listing`.
    listed_catalog: u64,
    /// The output of `list` after the previous step.
    checked_listing: Listing,
    /// The newest point that a restore has confirmed, and its number of collections.
    newest_good: Option<(Point, usize)>,
    /// The newest complete point when the source lost its collections.
    before_loss: Option<Point>,
    /// The write that each restored point had as its last.
    write_ids: BTreeMap<Point, u64>,
    /// The newest complete point at its last restore, the hash of the archive's files then, and the result.
    last_probe: Option<(Point, u64, Probe)>,
    /// The hash of the archive's files, the number of the source's states, and the machine, when `status` last ran.
    pub(super) judged: Option<(u64, usize, usize)>,
    /// The time of the last write to the queue before the last successful `take`.
    pub(super) taken_write_ms: Option<u64>,
    /// Varies the points that are sampled.
    choice: usize,
}

impl Oracle {
    /// A point must always restore to the same state.
    pub(super) fn note_restored(&mut self, point: Point, state: &State) -> Result<()> {
        let earlier = *self.write_ids.entry(point).or_insert(state.write_id);
        require!(
            earlier == state.write_id,
            "a point has changed",
            "{point} had write {earlier}, now {}",
            state.write_id
        );
        self.newest_good = self.newest_good.max(Some((point, state.collections.len())));
        Ok(())
    }

    pub(super) fn note_emptied_source(&mut self) {
        if let Some((point, 1..)) = self.newest_good {
            self.before_loss = Some(point);
        }
    }

    /// Whether the source was emptied before the timeline of `point`, and a point before that is still complete.
    pub(super) fn has_point_before_loss(&self, point: Point) -> bool {
        let is_complete = |before: Point| self.listing.claim_at(before) == Some(Claim::Complete);
        self.before_loss.is_some_and(|before| before.timeline < point.timeline && is_complete(before))
    }

    /// Whether a restore of the point has given this state.
    pub(super) fn is_known_as(&self, point: Point, state: &State) -> bool {
        point.revision == state.revision && self.write_ids.get(&point) == Some(&state.write_id)
    }
}

impl World {
    /// Waits for a running backup, unless the step is hurried, and checks the invariants.
    pub(super) fn check_after(&mut self, step: Step) -> Result<()> {
        self.oracle.choice = step.choice;
        if step.is_hurried && self.writer.is_some() {
            return Ok(());
        }
        self.wait_for_writer()?;
        self.refresh_listing()?;
        if !self.model.current().collections.is_empty() {
            self.oracle.before_loss = None;
        }

        let is_unchanged = self.oracle.listing == self.oracle.checked_listing;
        let is_reassessed = self.oracle.has_found_damage || self.oracle.has_expired;
        self.check_complete_points_stay_complete()?;
        self.check_newest_complete_point()?;
        if is_reassessed || (!is_unchanged && step.choice.is_multiple_of(2)) {
            self.check_older_complete_point()?;
        }
        let judged = self.oracle.judged;
        self.check_verdict()?;
        self.check_pages()?;
        if self.agent().is_some() || self.oracle.judged != judged {
            self.check_judges()?;
        }

        self.oracle.checked_listing = self.oracle.listing.clone();
        self.oracle.has_expired = false;
        self.oracle.has_found_damage = false;
        Ok(())
    }

    /// Restores the first and last point of the newest complete ranges.
    pub(super) fn check_at_end(&mut self) -> Result<()> {
        self.refresh_listing()?;
        let ranges: Vec<_> = self.oracle.listing.ranges_with(Claim::Complete).collect();
        let newest = ranges.iter().rev().take(FINAL_RANGES_MAX);
        let mut points: Vec<Point> = newest.flat_map(|range| [range.first, range.last]).collect();
        points.dedup();
        points.into_iter().try_for_each(|point| self.probe_complete(point).map(drop))
    }

    /// Finds out what the damage has left: only that must be kept from now on.
    pub(super) fn check_after_damage(&mut self, kind: FileKind) -> Result<()> {
        if kind == FileKind::Record {
            // the numbers of lost timelines and revisions can be used again
            self.oracle.write_ids.clear();
        }
        self.oracle.before_loss = None;
        self.oracle.last_probe = None;
        self.oracle.taken_write_ms = None;
        self.refresh_listing()?;
        match self.oracle.newest_good.take() {
            Some((point, _)) if self.oracle.listing.claim_at(point) == Some(Claim::Complete) => {
                self.probe(point).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Runs `list` if the catalog has changed.
    pub(super) fn refresh_listing(&mut self) -> Result<()> {
        let catalog = self.hash_files(&["catalog", "checkpoint"])?;
        if catalog == self.oracle.listed_catalog || self.newest_record()?.is_empty() && self.damage.is_empty() {
            return Ok(());
        }
        let outcome = self.shell.run_unrecorded("backup list --config eyrie.yaml -w json")?;
        self.oracle.listed_catalog = catalog;
        self.oracle.listing = match Listing::parse(&outcome.stdout) {
            Ok(listing) => listing,
            Err(_) if outcome.code != 0 && self.damage.affects_catalog_or_index() => Listing::default(),
            Err(error) => violate!("list fails", "{error}\n{}", outcome.summary),
        };
        Ok(())
    }

    /// How the newest point differs from the present state of the source; `None` if it is complete and equal.
    pub(super) fn compare_newest_with_source(&mut self) -> Result<Option<String>> {
        let revision = self.model.current().revision;
        let Some(point) = self.oracle.listing.newest_if_complete().filter(|point| point.revision == revision) else {
            return Ok(Some(format!("revision {revision} is not the newest point, or not complete")));
        };

        self.probe_newest(point)?;
        Ok(match &self.oracle.last_probe {
            Some((.., Probe::Restored(restored))) if restored.state.write_id != self.model.current().write_id => {
                Some(format!("{point} is of an earlier history"))
            }
            Some((.., Probe::Restored(restored))) if restored.content.users != self.source.users => {
                Some(format!("{point} has the users {:?} instead of {:?}", restored.content.users, self.source.users))
            }
            _ => None,
        })
    }

    /// After `take`, a point that is said to lack certain objects must lack one.
    pub(super) fn check_point_called_incomplete(&mut self) -> Result<()> {
        let points = self.oracle.listing.points_with(Claim::ObjectsMissing);
        let point = choose(points.into_iter().rev(), self.oracle.choice / 2);
        let Some(point) = point.filter(|_| self.damage.is_empty()) else { return Ok(()) };

        let probe = self.probe_partially(point)?;
        let listing = &self.oracle.listing;
        let is_in_doubt = |object: &Object| {
            // statistics that arrive after a gap may be those of another flush
            let is_after_gap = object.kind == LogKind::Statistics && !listing.is_continuous_since(point);
            // its hash was lost with an index file, and the bucket has nothing left to compare it with
            let is_unverifiable = self.damage.has_lost_index_file && self.source.read_object(&object.name).is_none();
            (is_after_gap || is_unverifiable || self.model.may_be_unconfirmed(object))
                && listing.names_object(point, &object.name)
        };
        match probe {
            Probe::Restored(restored) if restored.state.required_objects().any(is_in_doubt) => Ok(()),
            Probe::Restored(restored) if restored.wrong_objects.is_empty() => {
                violate!("a point with all its objects is called incomplete", "{point}\n{}{listing}", restored.summary)
            }
            Probe::Restored(_) => Ok(()),
            Probe::Failed(summary) => violate!("a partial restore fails", "{summary}{listing}"),
        }
    }

    /// A running backup must archive the present state if it can.
    fn wait_for_writer(&mut self) -> Result<()> {
        let must_complete = self.can_be_archived() && self.damage.is_empty();
        let limit = if must_complete { self.shell.timeout } else { INCOMPLETE_LIMIT };
        let start = Instant::now();
        loop {
            self.check_writer_runs()?;
            if self.writer.is_none() {
                return Ok(());
            }
            let catalog = self.hash_files(&["catalog"])?;
            std::thread::sleep(QUIET);
            if catalog != self.hash_files(&["catalog"])? && start.elapsed() < limit {
                continue;
            }

            self.refresh_listing()?;
            let Some(difference) = self.compare_newest_with_source()? else { return Ok(()) };
            let revision = self.model.current().revision;
            let is_decided = |(point, claim): (Point, Claim)| {
                point.revision == revision && matches!(claim, Claim::ObjectsMissing | Claim::Doubtful)
            };
            let is_late = start.elapsed() >= limit;
            if !must_complete && (is_late || self.oracle.listing.newest().is_some_and(is_decided)) {
                return Ok(());
            }
            if is_late && let Some(writer) = &self.writer {
                let output = writer.process.output_end();
                violate!(
                    "a running backup does not archive the present state",
                    "{difference}\n{output}{}",
                    self.oracle.listing
                );
            }
        }
    }

    /// Only retention and newly found damage may end the completeness of a point.
    fn check_complete_points_stay_complete(&self) -> Result<()> {
        let Oracle { listing, checked_listing, has_expired, .. } = &self.oracle;
        if !self.damage.is_all_seen() || self.oracle.has_found_damage {
            return Ok(());
        }
        for point in checked_listing.points_with(Claim::Complete) {
            let claim = listing.claim_at(point);
            let is_expired = *has_expired && matches!(claim, None | Some(Claim::Expired | Claim::Lost));
            // the next writer rebuilds the index, and only then finds out what it cannot confirm
            let is_doubted = claim == Some(Claim::Doubtful) && self.damage.affects_catalog_or_index();
            let is_fine = claim == Some(Claim::Complete) || is_expired || is_doubted;
            require!(
                is_fine,
                "a complete point is now called lost",
                "{point}\nbefore, {checked_listing}\nnow, {listing}"
            );
        }

        if let Some(before) = self.oracle.before_loss {
            let is_kept = |range: &Range| range.last.timeline == before.timeline && range.last >= before;
            let is_doubted =
                self.damage.affects_catalog_or_index() && listing.ranges_with(Claim::Doubtful).any(is_kept);
            let is_kept = is_doubted || listing.ranges_with(Claim::Complete).any(is_kept);
            require!(is_kept, "the last point before a loss is deleted", "{before}\n{listing}");
        }
        Ok(())
    }

    /// The newest complete point restores, and is no older than the newest one that did so before.
    fn check_newest_complete_point(&mut self) -> Result<()> {
        let good = self.oracle.newest_good.map(|(point, _)| point);
        let newest = self.oracle.listing.newest_complete();
        let is_restored = newest.map(|point| self.probe_newest(point)).transpose()? == Some(true);
        let Some(good) = good else { return Ok(()) };
        if is_restored && newest >= Some(good) {
            return Ok(());
        }

        // retention relies on a newer point whose damage it cannot know
        if self.oracle.has_expired && newest > Some(good) {
            self.oracle.newest_good = None;
        } else if self.oracle.listing != self.oracle.checked_listing || self.oracle.has_expired || newest == Some(good)
        {
            let is_unconfirmed = self.damage.affects_catalog_or_index()
                || self.damage.has_lost_index_file && self.oracle.listing.claim_at(good) == Some(Claim::Doubtful);
            let probe = match self.probe(good)? {
                // without an index file or a record nothing confirms the objects, but they must all be there
                Probe::Failed(_) if is_unconfirmed => match self.probe_partially(good)? {
                    Probe::Restored(restored) if !restored.wrong_objects.is_empty() => Probe::Failed(restored.summary),
                    other => other,
                },
                other => other,
            };
            let Oracle { listing, checked_listing, .. } = &self.oracle;
            if let Probe::Failed(summary) = probe {
                violate!(
                    "the newest complete point is destroyed",
                    "{good}\n{summary}before, {checked_listing}\nnow, {listing}"
                );
            }
        }
        Ok(())
    }

    /// Restores one earlier point, preferably one that was never restored.
    fn check_older_complete_point(&mut self) -> Result<()> {
        let mut points = self.oracle.listing.points_with(Claim::Complete);
        points.pop();
        let is_new = |point: &Point| !self.oracle.write_ids.contains_key(point);
        if !self.oracle.has_expired && !self.oracle.has_found_damage && points.iter().any(is_new) {
            points.retain(is_new);
        }
        choose(points, self.oracle.choice / 3).map_or(Ok(()), |point| self.probe_complete(point).map(drop))
    }

    /// Whether the newest complete point restores. The result is reused while no file has changed.
    fn probe_newest(&mut self, point: Point) -> Result<bool> {
        let files = self.hash_files(&["full", "tail", "index", "objects", "packs"])?;
        let is_known = match &self.oracle.last_probe {
            Some((.., Probe::Failed(_))) if self.damage.is_all_seen() => false,
            // a snapshot with new users is stored before the record that makes a restore use it
            Some((.., Probe::Restored(restored))) if restored.content.users != self.source.users => false,
            Some((probed, probed_files, _)) => *probed == point && *probed_files == files,
            None => false,
        };
        if !is_known || self.oracle.has_found_damage {
            self.oracle.last_probe = Some((point, files, self.probe_complete(point)?));
        }
        Ok(matches!(self.oracle.last_probe, Some((.., Probe::Restored(_)))))
    }
}
