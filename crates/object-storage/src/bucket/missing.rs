//! Recognizes and creates a bucket that does not exist.

use super::{Action, Bucket};
use crate::{Error, ErrorKind, Result};

/// How S3, Azure and GCS report a missing bucket.
const MISSING_BUCKET: [&str; 3] = ["NoSuchBucket", "ContainerNotFound", "The specified bucket does not exist"];

impl Error {
    /// Whether the store is reachable, but has no bucket of this name.
    pub fn is_missing_bucket(&self) -> bool {
        self.kind == ErrorKind::Config && MISSING_BUCKET.iter().any(|text| self.cause.contains(text))
    }
}

impl Bucket {
    /// Creates the bucket itself, with the store's default settings. Succeeds if the caller owns it already.
    ///
    /// # Errors
    /// The store is neither S3 nor Azure, or refuses.
    pub async fn create_bucket(&self) -> Result<()> {
        let advice = "create the bucket with the tools of its provider, then run the same command again";
        let created = self.attempts(Action::Create, "", || self.shared.body.create_bucket()).await;
        created.map_err(|error| error.advise(Some(advice)))
    }
}
