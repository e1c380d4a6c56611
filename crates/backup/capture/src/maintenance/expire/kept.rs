//! Reads the snapshots that the newest points in time need, before retention deletes those that could stand in for them.

use std::collections::BTreeMap;

use eyrie_archive::findings::Remedy;
use eyrie_archive::unguarded::download;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::retention::ExpirePlan;
use eyrie_catalog::{Catalog, PointInTime, RestoreRequest, Scope};
use eyrie_object_storage::bucket::Bucket;

/// # Errors
/// One of them was damaged after its verification, or the bucket failed.
pub(super) async fn check_snapshots(bucket: &Bucket, catalog: &Catalog, plan: &ExpirePlan) -> Result<()> {
    if plan.record().fulls.is_empty() {
        return Ok(());
    }
    let resolve = |scope| catalog.resolve(RestoreRequest { at: PointInTime::Latest, timeline: None, scope }).ok();
    let points = [Scope::MetadataOnly, Scope::Everything].into_iter().filter_map(resolve);
    let snapshots: BTreeMap<_, _> = points.map(|point| (point.full.seq, point.full.taken.stored)).collect();

    for file in snapshots.values() {
        if let Some(what) = download::find_fault(bucket, file).await? {
            let cause = format!("retention has deleted nothing, because {} is damaged: {what}", file.path);
            return Err(Error::new(ErrorKind::Damaged, cause).advise(Remedy::RepairData));
        }
    }
    Ok(())
}
