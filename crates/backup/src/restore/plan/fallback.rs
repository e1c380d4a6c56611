//! Plans a restore with whatever is intact: first with other files of the archive or of its copies, then with a whole
//! replica if that gives more.

use std::time::Instant;

use eyrie_archive::{
    Catalog, EndBound, PointInTime, Reading, Revision, Scope, StoredPath, Timeline, TimelineId, UnixMillis,
};
use eyrie_object_storage::progress::Reporter;

use super::prepare::{PreparedRestore, plan_once};
use crate::findings::Warning;
use crate::render::Operation;
use crate::repository::Archive;
use crate::repository::detour::Detour;
use crate::restore::request::Request;
use crate::{Error, ErrorKind, Result};

/// A request that is being planned.
pub(super) struct Attempt<'a> {
    pub(super) request: &'a Request,
    pub(super) may_skip_index: bool,
    pub(super) reporter: &'a Reporter,
    pub(super) began: Instant,
}

impl Attempt<'_> {
    /// The plan for this archive; for a replica of it, if damage makes that the better one.
    pub(super) async fn plan_in_any_copy(&self, archive: &Archive, reading: Reading) -> Result<PreparedRestore> {
        let has_lost_records = !reading.damage.is_empty();
        let (mut best, catalog) = self.plan_in_one_copy(archive, reading).await?;
        let is_affected = match &best {
            Err(error) if archive.may_avoid(error) => true,
            Err(error) if matches!(error.kind, ErrorKind::IndexDamaged | ErrorKind::ObjectsMissing) => true,
            Err(error) if error.kind != ErrorKind::NotRestorable => false,
            Ok(prepared) if prepared.lacks_objects() => true,
            _ => has_lost_records || catalog.damaged().next().is_some(),
        };
        // an opened point goes on reading its archive, and whoever names a replica does not want its origin
        if !is_affected || self.request.operation() == Operation::Open || catalog.replica().is_some() {
            return best;
        }

        for copy in archive.other_copies().await {
            if copy.reading.catalog.replica().is_none_or(|replica| replica.of != *catalog.archive()) {
                continue;
            }
            let mut replica = Archive::without_pin(copy.bucket.clone(), &archive.identities);
            replica.scratch.clone_from(&archive.scratch);
            let Ok((Ok(mut other), _)) = self.plan_in_one_copy(&replica, copy.reading.clone()).await else { continue };
            if !self.is_requested(&other, &catalog) {
                continue;
            }

            let (place, revision, at_ms) = (&copy.bucket, other.plan.revision, other.plan.at_ms);
            let offer = format!(
                "its replica in {place} is behind, but has revision {revision} ({at_ms}): add --replica with its name"
            );
            let is_better = match &best {
                Ok(own) => other.has_more_than(own),
                Err(_) => self.is_current(&other, &copy.reading.catalog, &catalog),
            };
            match &mut best {
                _ if is_better => {
                    let what = format!("the archive is damaged, so everything is restored from its replica in {place}");
                    other.plan.warnings.push(Warning::DamageAvoided(vec![what]));
                    best = Ok(other);
                }
                Ok(own) if other.rows_until() > own.rows_until() || own.lacks_objects() && !other.lacks_objects() => {
                    let what = format!("a replica has ROWS THAT THIS RESTORE LACKS. The archive is damaged; {offer}");
                    own.plan.warnings.push(Warning::DamageAvoided(vec![what]));
                }
                Ok(_) => {}
                Err(error) => error.cause = format!("the archive is damaged; {offer}. In the archive, {}", error.cause),
            }
        }
        best
    }

    /// In a replica that has lost a record, also tries what was copied afterwards.
    async fn plan_in_one_copy(
        &self,
        archive: &Archive,
        reading: Reading,
    ) -> Result<(Result<PreparedRestore>, Catalog)> {
        let stranded = reading.catalog.with_stranded_copies();
        let stranded = stranded.map(|catalog| Reading { catalog, damage: reading.damage.clone() });
        let (own, catalog) = self.plan_around_damage(archive, reading).await?;
        let Some(stranded) = stranded.filter(|stranded| !stranded.damage.is_empty()) else { return Ok((own, catalog)) };

        Ok(match self.plan_around_damage(archive, stranded).await? {
            (Ok(later), with_copies) if own.as_ref().ok().is_none_or(|own| later.position() > own.position()) => {
                (Ok(later), with_copies)
            }
            _ => (own, catalog),
        })
    }

    /// Returns the last attempt, and the catalog with the damage that was found.
    async fn plan_around_damage(
        &self,
        archive: &Archive,
        reading: Reading,
    ) -> Result<(Result<PreparedRestore>, Catalog)> {
        let mut detour = Detour::new(archive, reading.catalog, self.request.point.with_scope(Scope::MetadataOnly));
        detour.review_known_damage().await?;
        let mut first_error = None;
        loop {
            let planned = plan_once(self, &detour, &reading.damage).await;
            let has_met_damage = match &planned {
                Ok(prepared) => prepared.rows.as_ref().is_some_and(|rows| rows.archived.is_damaged),
                Err(error) => archive.may_avoid(error),
            };
            if !(has_met_damage && detour.find_way().await?) {
                // without the damaged file, the catalog only knows that the point is not there
                let explain =
                    |error: Error| first_error.filter(|_| error.kind == ErrorKind::NotRestorable).unwrap_or(error);
                return Ok((planned.map_err(explain), detour.catalog));
            }
            first_error = first_error.or(planned.err());
        }
    }

    /// Whether a replica's plan has the point that the request means in the archive. A replica that is behind may have
    /// another current timeline, or an earlier hold of the same label.
    fn is_requested(&self, other: &PreparedRestore, own: &Catalog) -> bool {
        let point = &self.request.point;
        if point.at() == PointInTime::Latest {
            return true;
        }
        let damaged: Vec<StoredPath> = own.damaged().map(|(path, _)| path.clone()).collect();
        let (timeline, revision) = other.position();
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

    /// Whether a replica is not known to be behind for this request. Only the user may accept an older `latest`.
    fn is_current(&self, other: &PreparedRestore, replica: &Catalog, own: &Catalog) -> bool {
        let point = &self.request.point;
        let line = point.timeline.and_then(|id| own.timeline(id)).unwrap_or(own.current());
        let rows_end = |line: &Timeline| line.rows.logs.last().map(|log| (log.start.began_ms, log.mark.parts));
        let has_all_rows = replica.timeline(line.id).and_then(rows_end) >= rows_end(line);
        let has_all_revisions = other.position() >= (line.id, line.newest_revision().unwrap_or_default());
        point.at() != PointInTime::Latest || has_all_revisions && has_all_rows
    }
}

impl PreparedRestore {
    fn position(&self) -> (TimelineId, Revision) {
        (self.plan.timeline, self.plan.revision)
    }

    fn rows_until(&self) -> Option<UnixMillis> {
        self.plan.rows.as_ref().map(|rows| rows.until_ms)
    }

    /// Whether it has everything that the other one has, and more.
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
