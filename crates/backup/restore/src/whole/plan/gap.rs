//! Keeps the missing objects of one collection from taking the others back in time.
//!
//! The default is the last complete revision. With the row log, that has all later writes, even those of the missing
//! objects. Where it has not, the user chooses, and the first advice is the newest revision with what exists.

use eyrie_archive::detour::Detour;
use eyrie_archive::findings::{PartialRestore, Remedy, RowWarning, Warning};
use eyrie_archive::key_space::KeySpace;
use eyrie_archive::{Error, ErrorKind, Result, When};
use eyrie_catalog::{Completeness, PointInTime, Revision};
use eyrie_milvus_formats::history::{Deployments, Subject};
use eyrie_milvus_formats::wal::is_beyond_log;

use super::fallback::Attempt;
use super::prepare::{PreparedRestore, plan_once};
use crate::render::Operation;
use crate::whole::Request;

/// Milvus forgets an import after three hours. Over a longer period, equal keys do not show that there was none.
const COMPARED_PERIOD_MAX_MS: u64 = 3_600_000;

impl Attempt<'_> {
    /// Fails if this plan is the default, and lacks data of collections that are complete at a later revision.
    pub(super) async fn refuse_setback(&self, detour: &Detour, prepared: &PreparedRestore) -> Result<()> {
        let Some(newer) = self.find_incomplete_point(prepared) else { return Ok(()) };
        if has_all_later_data(detour, prepared, newer.revision).await.unwrap_or(false) {
            return Ok(());
        }

        // An advice that fails would leave the user with less than this plan.
        let request = Request { partial: true, ..self.request.clone() };
        let Ok(partial) = plan_once(&Attempt { request: &request, ..*self }, detour, &[]).await else { return Ok(()) };
        let databases = partial.plan.milvus.iter().flat_map(|milvus| &milvus.databases);
        if databases.map(|database| database.collections.len()).sum::<usize>()
            <= partial.objects.findings.count_incomplete()
        {
            return Ok(());
        }

        let lack = describe_lack(&partial);
        let cause = format!(
            "the newest point in time is incomplete: {lack}. The last complete point in time, revision {} ({}), \
             would also roll back the other collections. Nothing was changed",
            prepared.plan.revision, prepared.plan.at_ms
        );
        let remedy = Remedy::RestoreAroundGap { is_bucket_used: newer.is_bucket_used };
        Err(Error::new(ErrorKind::ObjectsMissing, cause).advise(remedy))
    }

    /// The newer point that a plan has passed over because it lacks objects, unless the user has chosen.
    fn find_incomplete_point(&self, prepared: &PreparedRestore) -> Option<PartialRestore> {
        let request = self.request;
        // A drill must fail where the restore that it tests would refuse.
        let is_restore_or_drill = request.replaces_source() || request.operation() == Operation::Drill;
        if !is_restore_or_drill
            || request.key_changes().is_none()
            || request.partial
            || request.point.when != When::Default
        {
            return None;
        }

        prepared.plan.warnings.iter().find_map(|warning| match warning {
            Warning::NotNewest { verdict, partial, .. } if verdict.state == Completeness::ObjectsMissing => *partial,
            _ => None,
        })
    }
}

/// What a partial restore of the newest point in time is missing.
fn describe_lack(partial: &PreparedRestore) -> String {
    let of_snapshots = partial.plan.warnings.iter().filter_map(|warning| match warning {
        Warning::SnapshotIncomplete { name, .. } => Some(format!(
            "files of the snapshot {name} are missing (if Milvus is still running, drop that snapshot, so that later \
             points in time do not need these files)"
        )),
        _ => None,
    });
    let of_collections = partial.objects.findings.has_lost().then(|| partial.objects.findings.describe_lost());
    let lacks: Vec<String> = of_collections.into_iter().chain(of_snapshots).collect();
    if lacks.is_empty() {
        return "the backup has recorded missing objects, but no collection is known to need them".into();
    }
    lacks.join("; ")
}

/// Whether only writes have followed the planned revision, and the plan replays them all.
async fn has_all_later_data(detour: &Detour, prepared: &PreparedRestore, newest: Revision) -> Result<bool> {
    let Some(rows) = prepared.rows.as_ref().map(|rows| &rows.archived) else { return Ok(false) };
    let is_loss = |warning: &RowWarning| !matches!(warning, RowWarning::RescuedWithoutKeys(_));
    if !rows.unread.is_empty() || rows.warnings.iter().any(is_loss) {
        return Ok(false);
    }

    let Detour { archive, catalog, .. } = detour;
    let read = async |revision| {
        let point = archive.choose_metadata(catalog, PointInTime::Revision(revision), Some(prepared.plan.timeline));
        point.await?.hold().await.keys().await
    };
    let planned = read(prepared.plan.revision).await?;
    let newest = read(newest).await?;

    let changes = Deployments::of(planned.iter()).differences(&Deployments::of(newest.iter()));
    Ok(newest.at_ms.since(planned.at_ms) <= COMPARED_PERIOD_MAX_MS
        && newest.at_ms.since(rows.until_ms) <= eyrie_catalog::limits::ROWS_CURRENT_MS
        && changes.iter().all(|change| change.kind == Subject::Rows)
        && list_structure(&planned).eq(list_structure(&newest)))
}

fn list_structure(keys: &KeySpace) -> impl Iterator<Item = (&[u8], &[u8])> {
    keys.iter().filter(|(key, _)| is_beyond_log(key))
}
