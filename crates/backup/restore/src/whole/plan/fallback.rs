//! Plans a restore with whatever is intact: first with other files of the archive or of its copies, then with a whole
//! replica if that gives more.

use std::time::{Duration, Instant};

use eyrie_archive::detour::Detour;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::{Catalog, PointInTime, Reading, Scope, names};
use eyrie_object_storage::progress::Reporter;

use super::prepare::{PreparedRestore, plan_once};
use super::replica_plan::ReplicaPlan;
use crate::render::Operation;
use crate::whole::Clearance;
use crate::whole::request::Request;

/// How long a restore from an archive without known damage waits for the catalogs of the replicas.
const REPLICAS_LIMIT: Duration = Duration::from_secs(5);

/// A request that is being planned.
pub(super) struct Attempt<'a> {
    pub(super) request: &'a Request,
    pub(super) clearance: &'a Clearance,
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
        if self.request.operation() == Operation::Open || catalog.replica().is_some() {
            return best;
        }
        let may_be_later = match &best {
            Ok(_) => self.request.point.at() == PointInTime::Latest,
            Err(error) => error.kind == ErrorKind::NotRestorable,
        };
        if !(is_affected || may_be_later && has_lost_its_end(archive, &catalog).await) {
            return best;
        }

        for copy in archive.other_copies().await {
            if copy.reading.catalog.replica().is_none_or(|replica| replica.of != *catalog.archive()) {
                continue;
            }
            let Ok((Ok(other), _)) = self.plan_in_one_copy(&copy.archive, copy.reading.clone()).await else { continue };
            let candidate = ReplicaPlan { plan: other, catalog: &copy.reading.catalog, place: &copy.archive };
            best = candidate.compete(best, &catalog);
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
                if let Ok(prepared) = &planned
                    && let Err(refusal) = self.refuse_setback(&detour, prepared).await
                {
                    return Ok((Err(refusal), detour.catalog));
                }
                // without the damaged file, the catalog only knows that the point is not there
                let explain =
                    |error: Error| first_error.filter(|_| error.kind == ErrorKind::NotRestorable).unwrap_or(error);
                return Ok((planned.map_err(explain), detour.catalog));
            }
            first_error = first_error.or(planned.err());
        }
    }
}

/// Whether a replica has copied later records than the archive has. A machine without a pin has no other way to know.
async fn has_lost_its_end(archive: &Archive, catalog: &Catalog) -> bool {
    let Ok(copies) = tokio::time::timeout(REPLICAS_LIMIT, archive.other_copies()).await else { return false };
    let replicas = copies.iter().filter_map(|copy| copy.reading.catalog.replica());
    let positions = replicas.filter(|replica| replica.of == *catalog.archive()).filter_map(|replica| replica.position);
    match positions.map(|position| position.head.seq).max().filter(|seq| *seq > catalog.head().seq) {
        // a running backup may have written it since the catalog was read
        Some(seq) => matches!(archive.stat(&names::record(seq)).await, Ok(None)),
        None => false,
    }
}
