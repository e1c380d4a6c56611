//! Decides whether the plan for a replica takes the place of the plan for a damaged archive.

use eyrie_archive::findings::Warning;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::{Catalog, EndBound, PointInTime, Revision, Scope, StoredPath, Timeline, TimelineId, UnixMillis};

use super::prepare::PreparedRestore;

/// What a replica gives for the same request.
pub(super) struct ReplicaPlan<'a> {
    pub(super) plan: PreparedRestore,
    pub(super) catalog: &'a Catalog,
    pub(super) place: &'a Archive,
}

impl ReplicaPlan<'_> {
    /// Returns this plan if it is the better one. Otherwise `best`, which names the replica if that has anything more.
    /// `own` is the archive's catalog.
    pub(super) fn compete(self, best: Result<PreparedRestore>, own: &Catalog) -> Result<PreparedRestore> {
        if !self.is_requested(own) {
            return best;
        }
        match best {
            Ok(best) if self.plan.has_more_than(&best) => Ok(self.stand_in(own)),
            Err(_) if self.is_current(own) => Ok(self.stand_in(own)),
            Ok(mut best) => {
                let has_more_objects = best.lacks_objects() && !self.plan.lacks_objects();
                if has_more_objects || self.plan.rows_until() > best.rows_until() {
                    let what =
                        format!("a replica MAY HAVE ROWS that are missing from this restore. {}", self.offer("The"));
                    best.plan.warnings.push(Warning::DamageAvoided(vec![what]));
                }
                Ok(best)
            }
            Err(mut error) => {
                error.cause = format!("{}. In the archive, {}", self.offer("the"), error.cause);
                Err(error)
            }
        }
    }

    fn offer(&self, article: &str) -> String {
        let place = self.place;
        let revision = self.plan.plan.revision;
        let at_ms = self.plan.plan.at_ms;
        format!(
            "{article} archive is damaged. Its replica in {place} is behind, but has revision {revision} ({at_ms}). \
             To restore from the replica, pass --replica with its name"
        )
    }

    /// The plan with its warnings. The replica does not know that the archive had newer revisions.
    fn stand_in(self, own: &Catalog) -> PreparedRestore {
        let line = self.requested_timeline(own);
        let is_latest = self.plan.request.point.at() == PointInTime::Latest;
        let newest = line.newest_revision().filter(|newest| is_latest && (line.id, *newest) > self.plan.position());

        let Self { plan: mut prepared, place, .. } = self;
        let chosen = prepared.plan.revision;
        let warnings = &mut prepared.plan.warnings;
        if let Some(newest) = newest {
            warnings.retain(|warning| !matches!(warning, Warning::NotNewest { .. }));
            let verdict = Box::new(own.verdict(line, newest));
            warnings.push(Warning::NotNewest { chosen, newest, verdict, partial: None });
        }
        let what = format!("the archive is damaged, so everything is restored from its replica in {place}");
        warnings.push(Warning::DamageAvoided(vec![what]));
        prepared
    }

    /// Whether the plan has the point that the request means in the archive. A replica that is behind may have another
    /// current timeline, or an earlier hold of the same label.
    fn is_requested(&self, own: &Catalog) -> bool {
        let point = &self.plan.request.point;
        if point.at() == PointInTime::Latest {
            return true;
        }
        let damaged: Vec<StoredPath> = own.damaged().map(|(path, _)| path.clone()).collect();
        let (timeline, revision) = self.plan.position();
        match own.clone().without_damage(&damaged).resolve(point.with_scope(Scope::MetadataOnly)) {
            Ok(meant) => {
                let (first, last) = match meant.stop {
                    EndBound::Revision(revision) => (revision, revision),
                    EndBound::Time { first, last, .. } => (first, last),
                };
                timeline == meant.timeline && (first..=last).contains(&revision)
            }
            // records of the archive are lost
            Err(_) => {
                !matches!(point.at(), PointInTime::Held(_)) && timeline == point.timeline.unwrap_or(own.current().id)
            }
        }
    }

    /// Whether the replica is not known to be behind for this request. Only the user may accept an older `latest`.
    fn is_current(&self, own: &Catalog) -> bool {
        let line = self.requested_timeline(own);
        let rows_end = |line: &Timeline| line.rows.logs.last().map(|log| (log.start.began_ms, log.mark.parts));
        let has_all_rows = self.catalog.timeline(line.id).and_then(rows_end) >= rows_end(line);
        let has_all_revisions = self.plan.position() >= (line.id, line.newest_revision().unwrap_or_default());
        self.plan.request.point.at() != PointInTime::Latest || has_all_revisions && has_all_rows
    }

    fn requested_timeline<'a>(&self, own: &'a Catalog) -> &'a Timeline {
        self.plan.request.point.timeline.and_then(|id| own.timeline(id)).unwrap_or(own.current())
    }
}

impl PreparedRestore {
    pub(super) fn position(&self) -> (TimelineId, Revision) {
        (self.plan.timeline, self.plan.revision)
    }

    fn rows_until(&self) -> Option<UnixMillis> {
        self.plan.rows.as_ref().map(|rows| rows.until_ms)
    }

    /// Whether the plan has everything that the other one has, and more.
    fn has_more_than(&self, other: &Self) -> bool {
        let row_gaps = |restore: &Self| restore.rows.as_ref().map_or(0, |rows| rows.archived.skipped.len());
        let comparisons = [
            row_gaps(other).cmp(&row_gaps(self)),
            self.position().cmp(&other.position()),
            other.lacks_objects().cmp(&self.lacks_objects()),
            self.rows_until().cmp(&other.rows_until()),
        ];
        comparisons.iter().all(|one| one.is_ge()) && comparisons.iter().any(|one| one.is_gt())
    }
}
