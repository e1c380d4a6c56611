//! Refuses a target bucket in which the restored Milvus would not find the paths that its keys contain.

use super::milvus::{MilvusInstance, has_manifests};
use super::planner::Planner;
use crate::render::Operation;
use crate::restore::request::ObjectMode;
use crate::{Error, ErrorKind, Result};

impl Planner<'_> {
    /// Refuses a prefix in the address of the target bucket, which the paths in the keys would not have.
    pub(super) fn refuse_prefix(&self, found: &[MilvusInstance]) -> Result<()> {
        let request = self.request;
        let ObjectMode::Restore(to) = &request.objects else { return Ok(()) };
        let is_for_milvus = request.changes.is_some() && request.operation() == Operation::Restore;
        if !is_for_milvus || to.bucket.prefix().is_empty() || !found.iter().any(|one| has_manifests(&one.catalog)) {
            return Ok(());
        }

        let cause = format!(
            "Milvus would not find its segments of storage version 3 in {}: their paths begin at the top of a bucket. \
             Nothing was changed",
            to.bucket
        );
        let next =
            format!("end --to-bucket with the bucket's name, and add --to-bucket-root {}files", to.bucket.prefix());
        Err(Error::new(ErrorKind::Request, cause).advise(next))
    }
}
