//! Deletes a point in time or a timeline on request, directly or through the running backup.

use async_recursion::async_recursion as boxed;
use eyrie_archive::progress::Reporter;
use eyrie_archive::readers::with_readers;
use eyrie_archive::{Archive, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::retention::{ForgetPlan, plan_forget};
use eyrie_catalog::{Catalog, RecordBody, Revision, TimelineId};

use super::expire::{self, Deleted};
use super::requests::{self, Request, Route, append_results};

/// Plans the deletion of a timeline, or of one of its revisions. Changes nothing.
///
/// # Errors
/// There is nothing to delete, or it is held or needed.
#[boxed]
pub async fn prepare(
    archive: &Archive,
    catalog: &Catalog,
    timeline: TimelineId,
    revision: Option<Revision>,
) -> Result<ForgetPlan> {
    Ok(plan_forget(
        &*with_readers(archive.unguarded().bucket(), catalog, UnixMillis::now()).await?,
        timeline,
        revision,
    )?)
}

/// Records the plan, and deletes its files. Returns `None` if a running backup has recorded it, and deletes them later.
///
/// # Errors
/// The archive can't be written, or has changed so that the plan is no longer allowed.
#[boxed]
pub async fn run(archive: &Archive, plan: &ForgetPlan) -> Result<Option<Deleted>> {
    let records = vec![RecordBody::Expired(plan.expired.clone())];
    let Route::Direct(mut writer) = requests::route(archive, &Request::Record(records.clone())).await? else {
        return Ok(None);
    };
    append_results(&mut writer, records).await?;

    let mut done = Deleted::default();
    if let Err(error) = expire::finish(&mut writer, &Reporter::none(), &mut done).await {
        done.unfinished = Some(error.what());
    }
    writer.keep_pin(false);
    Ok(Some(done))
}
