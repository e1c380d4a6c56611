//! Makes the plan of a restore, and keeps what its execution needs.

use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::{Catalog, Entry, RecoveryPoint, RestoreRequest, Scope, Seq};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;

use super::planner::Planner;
use super::{MovedFiles, RestorePlan, instances, metadata};
use crate::repository::{catalog, point_in_time};
use crate::restore::live_keys::LiveKeys;
use crate::restore::request::{InstanceSelection, ObjectMode, Request};
use crate::restore::system_buckets::SystemBuckets;
use crate::{ErrorKind, Result};

/// A validated restore. Nothing is written yet.
#[derive(Debug)]
pub struct PreparedRestore {
    pub(in crate::restore) archive: Bucket,
    pub(in crate::restore) identities: Identities,
    pub(in crate::restore) request: Request,
    pub(in crate::restore) plan: RestorePlan,
    pub(in crate::restore) keys: LiveKeys,
    pub(in crate::restore) buckets: SystemBuckets,
    /// The objects to copy, with their names in the target bucket.
    pub(in crate::restore) copies: Vec<(Entry, String)>,
    pub(in crate::restore) moved: MovedFiles,
    pub(in crate::restore) wanted: Vec<Entry>,
    /// Steps for the message queue before Milvus starts.
    pub(in crate::restore) queue_steps: Vec<String>,
    pub(in crate::restore) full: Seq,
    pub(in crate::restore) began: Instant,
}

impl PreparedRestore {
    /// The plan.
    pub fn plan(&self) -> &RestorePlan {
        &self.plan
    }

    /// The archive's entries of the objects that must exist afterwards.
    pub fn wanted(&self) -> &[Entry] {
        &self.wanted
    }

    /// The record of the full snapshot.
    pub fn full(&self) -> Seq {
        self.full
    }

    /// Takes the objects that would be copied unchanged out of the plan, with their names in the target bucket.
    pub(crate) fn split_off_unchanged(mut self) -> (Self, Vec<(Entry, String)>) {
        let unchanged = self.copies.extract_if(.., |(entry, _)| self.moved.get(&entry.source).is_none()).collect();
        (self, unchanged)
    }

    /// Removes all object copies from the plan.
    #[must_use]
    pub fn without_copies(mut self) -> Self {
        self.copies.clear();
        self
    }
}

/// Reads everything that is needed and validates the request. Writes only temporary files.
///
/// # Errors
/// What is missing, conflicting or wrong, and how to correct the request.
#[boxed(?Send)]
pub async fn prepare(
    archive: &Bucket,
    identities: &Identities,
    request: Request,
    reporter: &Reporter,
) -> Result<PreparedRestore> {
    let began = Instant::now();
    if let Some(to) = &request.metadata {
        to.check_unused()?;
    }
    reporter.step("reading the catalog");
    let reading = catalog::read(archive, request.pin).await?;
    let point = recovery_point(archive, identities, &reading.catalog, &request).await?;
    reporter.step("reading the metadata");
    let metadata = metadata::read(archive, &point, identities, &request.scratch, reporter).await?;
    let damage = reading.damage.iter().map(|damage| format!("the archive's catalog is damaged: {damage}"));
    let notes = damage.collect();
    let planner = Planner { archive, identities, request: &request, catalog: &reading.catalog, point: &point, notes };
    let prepared = planner.plan(metadata, reporter, began).await?;
    if let Some(to) = &request.metadata {
        to.has_marker(&prepared.plan)?;
    }
    Ok(prepared)
}

/// Resolves the requested point in time.
async fn recovery_point(
    archive: &Bucket,
    identities: &Identities,
    catalog: &Catalog,
    request: &Request,
) -> Result<RecoveryPoint> {
    let scope = match (&request.objects, request.partial) {
        (ObjectMode::Restore(_), false) => Scope::Everything,
        (ObjectMode::Restore(_), true) => Scope::Partial,
        _ => Scope::MetadataOnly,
    };
    let wanted = RestoreRequest { at: request.at, timeline: request.timeline, scope };
    let error = match point_in_time::resolve(archive, catalog, identities, wanted).await {
        Err(error) if error.kind == ErrorKind::ObjectsMissing => error,
        resolved => return resolved,
    };
    match request.changes.as_ref().map(|changes| &changes.which) {
        // the missing objects may belong to another instance; the planner checks those of this one
        Some(InstanceSelection::One(_)) => {
            let wanted = RestoreRequest { scope: Scope::Partial, ..wanted };
            let point = point_in_time::resolve(archive, catalog, identities, wanted).await?;
            Ok(RecoveryPoint { lacks: None, ..point })
        }
        _ => Err(instances::or_select_one(error, catalog, request.timeline)),
    }
}
