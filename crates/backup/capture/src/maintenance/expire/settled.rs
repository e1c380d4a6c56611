//! Tells from the catalog alone that a scheduled expiry would delete no data, and need not read the object index.

use async_recursion::async_recursion as boxed;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::retention::{self, Kept};
use eyrie_catalog::{Policy, UnixMillis};

use super::ExpiryResult;
use crate::limits::EXPIRY_SKIPPED_MAX_MS;

/// An expiry that has left nothing for later.
#[derive(Debug)]
pub struct SettledExpiry {
    at: UnixMillis,
    kept: Vec<Kept>,
    /// Another process deletes the files.
    is_deferred: bool,
}

impl SettledExpiry {
    /// `None` if the next run may have work although the same revisions are kept.
    pub fn of(outcome: &ExpiryResult) -> Option<Self> {
        let prepared = &outcome.prepared;
        let is_settled = outcome.unfinished.is_none()
            && outcome.left.is_empty()
            && prepared.objects_later == 0
            && prepared.objects_unknown.is_none()
            && prepared.repacked.packs == 0;
        let is_deferred = outcome.deferred_by.is_some();
        is_settled.then(|| Self { at: UnixMillis::now(), kept: prepared.plan.kept.clone(), is_deferred })
    }

    /// Whether every revision that it kept is still kept, and with them their objects. Old records and replaced files
    /// then wait for the next complete run, at most a day.
    ///
    /// # Errors
    /// The catalog can't be read, or the policy is invalid.
    #[boxed]
    pub async fn still_holds(&self, archive: &Archive, policy: &Policy) -> Result<bool> {
        if UnixMillis::now().0.abs_diff(self.at.0) > EXPIRY_SKIPPED_MAX_MS {
            return Ok(false);
        }
        let reading = archive.read_catalog().await?;
        let catalog = &reading.catalog;
        let has_other_work = !reading.damage.is_empty()
            || catalog.lost_records().next().is_some()
            || (!self.is_deferred && catalog.unswept().next().is_some())
            || (policy.is_storable() && catalog.retention() != Some(policy));

        let plan = retention::plan(catalog, policy, UnixMillis::now())?;
        let expired = plan.record();
        let is_kept = |old: &Kept| {
            plan.kept.iter().any(|new| new.timeline == old.timeline && new.from <= old.from && new.to >= old.to)
        };
        let deletes_data = !(expired.fulls.is_empty() && expired.tails.is_empty() && expired.rows.is_empty());
        Ok(!has_other_work && !deletes_data && self.kept.iter().all(is_kept))
    }
}
