//! Refuses a target bucket in which the restored Milvus would not find the paths that its keys contain.

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_text::printable;

use super::milvus::{MilvusInstance, has_manifests};
use super::objects::ObjectTarget;
use crate::render::Operation;
use crate::whole::request::{ObjectMode, Request};

/// Refuses a prefix in the address of the target bucket, which the paths in the keys would not have.
pub(super) fn refuse_prefix(request: &Request, found: &[MilvusInstance]) -> Result<()> {
    let ObjectMode::Restore(to) = &request.objects else { return Ok(()) };
    let is_for_milvus = request.changes.is_some() && request.operation() == Operation::Restore;
    if !is_for_milvus || to.bucket.prefix().is_empty() || !found.iter().any(|one| has_manifests(&one.catalog)) {
        return Ok(());
    }

    let cause = format!(
        "Milvus would not find its segments of storage version 3 in {}: their paths must begin at the top of a \
         bucket",
        to.bucket
    );
    let next = format!(
        "pass only the bucket's name to --to-bucket, without a prefix, and pass --to-bucket-root {}files",
        to.bucket.prefix()
    );
    Err(Error::new(ErrorKind::Request, cause).advise(next))
}

/// Refuses another root path for the objects, if the keys keep the old one.
pub(super) fn refuse_unadapted_root(request: &Request, found: &[MilvusInstance], target: &ObjectTarget) -> Result<()> {
    let is_unadapted = request.changes.is_none() && request.metadata.is_some();
    // Milvus may see another folder under the old path.
    let is_moved = !target.at.is_folder() && target.at.prefix() != target.from.prefix();
    let has_paths = found.iter().any(|one| has_manifests(&one.catalog) || one.catalog.snapshots > 0);
    if !is_unadapted || !is_moved || !has_paths {
        return Ok(());
    }

    let cause = format!(
        "Milvus would not find its snapshots or its segments of storage version 3 under `{}`: the keys would \
         keep their old paths",
        printable(target.at.prefix())
    );
    Err(Error::new(ErrorKind::Request, cause)
        .advise("pass --for-milvus and omit --verbatim; or keep the original root path"))
}
