//! Compares a large point in time with the object index while it is served already.
//!
//! The comparison is the plan of a restore of its objects, so it finds what that would find. An interrupted one begins
//! again at the next start.

use std::path::Path;

use async_recursion::async_recursion as boxed;
use eyrie_archive::findings::Warning;
use eyrie_archive::{Archive, Error, ErrorKind, RequestedPoint, Result, threads};
use eyrie_catalog::{PointInTime, Sha256};
use eyrie_milvus_formats::ObjectRoot;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use serde::Serialize;
use tokio::sync::oneshot;

use super::directory::{self, OpenedState};
use super::served::EntryTable;
use super::{OpenRequest, Opened};
use crate::whole::{self, Changes, InstanceSelection, ObjectMode, ObjectsTarget, Request};

/// The result of the comparison.
#[derive(Debug, Clone, Serialize)]
pub struct CheckedObjects {
    /// Number of objects that are served from the archive.
    pub objects: u64,
    /// The size of the served objects in bytes.
    pub bytes: u64,
    /// Whether objects are known or suspected to be missing or wrong.
    pub lacks_objects: bool,
    /// Which ones, and why.
    pub warnings: Vec<String>,
}

impl Opened {
    /// Makes the comparison, unless that is done. Of `request`, only the settings count, not the point in time.
    ///
    /// # Errors
    /// The archive can't be read, or the directory can't be written. Objects are still served.
    #[boxed(?Send)]
    pub async fn check_objects(&self, request: OpenRequest) -> Result<Option<CheckedObjects>> {
        if self.objects.served.totals().is_some() {
            return Ok(None);
        }
        let archive = self.objects.archive.clone();
        let path = self.path().to_owned();
        let request = self.restore_request(request);

        // planning computes for minutes without a pause, which would delay requests
        let runtime = tokio::runtime::Handle::current();
        let (mut sender, receiver) = oneshot::channel();
        let work = move || {
            let compared = runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = sender.closed() => None,
                    compared = compare(&archive, request, &path) => Some(compared),
                }
            });
            if let Some(compared) = compared {
                drop(sender.send(compared));
            }
        };
        let failed =
            |cause: &dyn std::fmt::Display| Error::new(ErrorKind::Internal, format!("a thread failed: {cause}"));
        threads::configure("check").spawn(work).map_err(|cause| failed(&cause))?;
        let (checked, table, objects_sha256) = receiver.await.map_err(|cause| failed(&cause))??;

        let lacks_objects = self.state.lacks_objects || checked.lacks_objects;
        self.directory.write_state(&OpenedState {
            objects_sha256,
            lacks_objects,
            unchecked: None,
            ..self.state.clone()
        })?;
        self.objects.served.set_complete(table);
        Ok(Some(CheckedObjects { lacks_objects, ..checked }))
    }

    fn restore_request(&self, request: OpenRequest) -> Request {
        let at = self.state.root_path.as_deref().map(ObjectRoot::bucket);
        let target = ObjectsTarget { bucket: Bucket::memory(), at, from: request.objects_from, into_existing: false };
        let which = match &self.state.milvus[..] {
            [only] => InstanceSelection::One(only.root.clone()),
            _ => InstanceSelection::Archived,
        };
        Request {
            point: RequestedPoint::named(PointInTime::Revision(self.state.revision), Some(self.state.timeline)),
            metadata: None,
            objects: ObjectMode::Restore(target),
            shard: None,
            changes: Some(Changes { which, ..Changes::default() }),
            bump_revision: 0,
            partial: true,
            scratch: self.objects.archive.scratch.clone(),
            disable_auth: false,
            invocation: request.invocation,
        }
    }
}

/// Writes the list of objects into the directory `path`, and also returns its hash.
async fn compare(archive: &Archive, request: Request, path: &Path) -> Result<(CheckedObjects, EntryTable, Sha256)> {
    let mut restore = whole::prepare(archive, request, whole::Clearance::PrivateTargets, &Reporter::none()).await?;
    // the keys are served already, so it is too late to have Milvus rebuild an index
    let lacks_indexes = restore.plan().warnings.iter().any(|warning| matches!(warning, Warning::IndexesMissing { .. }));
    let lacks_objects = restore.lacks_objects() || lacks_indexes;
    let warnings = if lacks_objects {
        [restore.plan().warnings.lines(), restore.lost_objects().lines()].concat()
    } else {
        Vec::new()
    };

    let objects = restore.take_unchanged();
    drop(restore);
    let table = EntryTable::of(objects)?;
    let hash = directory::write_objects(path, &table)?;
    Ok((
        CheckedObjects { objects: table.entries.len() as u64, bytes: table.bytes, lacks_objects, warnings },
        table,
        hash,
    ))
}
