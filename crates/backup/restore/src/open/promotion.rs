//! Copies an opened bucket into a new one while it is served, and then keeps the two equal.
//!
//! Only names and contents are copied: the new bucket does not get the user metadata of objects.

use std::convert::Infallible;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use eyrie_paged::PagedMap;
use eyrie_s3_endpoint::{LayeredBucket, PendingExport};
use futures::{StreamExt, TryStreamExt};

use super::Opened;
use super::origin::ArchivedObjects;
use crate::limits::{PROMOTION_EVERY, PROMOTION_FAILURES_MAX, PROMOTION_RECORDED_AT_ONCE, PROMOTION_RETRY_PAUSE};

/// A promotion that has begun.
pub struct Promotion {
    objects: Arc<ArchivedObjects>,
    from: LayeredBucket,
    to: Bucket,
}

impl Opened {
    /// Begins a promotion into an empty bucket, or continues it. Objects that the bucket has lost are copied again.
    /// [`Opened::check_objects`] must have succeeded.
    ///
    /// # Errors
    /// The bucket can't be listed or is not empty, or a promotion into another one has begun.
    #[boxed]
    pub async fn promote(&mut self, address: String, to: Bucket) -> Result<Promotion> {
        let checked = self.directory.state()?.filter(|state| state.unchecked.is_none());
        self.state =
            checked.ok_or_else(|| Error::new(ErrorKind::Internal, "the objects to promote are not known yet"))?;

        let is_new = self.state.promoted_to.as_ref() != Some(&address);
        if let Some(other) = &self.state.promoted_to
            && is_new
            && self.bucket.has_exports()
        {
            let cause = format!("{} is being promoted to {other}", self.path().display());
            return Err(Error::new(ErrorKind::Request, cause).advise("pass that address to --promote"));
        }
        let listed = to.list("").take(if is_new { 1 } else { usize::MAX }).map_ok(|one| (one.key, one.stat.len));
        let present: PagedMap<String, u64> = match listed.try_collect().await {
            Err(error) if error.is_not_found() => PagedMap::new(),
            Err(error) if error.is_missing_bucket() => to.create_bucket().await.map(|()| PagedMap::new())?,
            listed => listed?,
        };
        if is_new && let Some(example) = present.keys().next() {
            let cause = format!("{address} is not empty: it contains {example}");
            return Err(Error::new(ErrorKind::Request, cause).advise("pass an empty bucket to --promote"));
        }
        if let Some(foreign) = present.keys().find(|key| !self.bucket.has_had(key)) {
            let cause = format!(
                "{address} contains {foreign}, which was not copied from here: the bucket is probably already in use"
            );
            let store = self.store();
            let next = format!(
                "use the bucket with `eyrie serve --data-dir {}`, or remove the objects that were not copied from here",
                store.display()
            );
            return Err(Error::new(ErrorKind::Request, cause).advise(next));
        }
        self.state.promoted_to = Some(address);
        self.directory.write_state(&self.state)?;
        self.bucket.begin_export(|key, len| present.get(key) != Some(len));
        let to = self.objects.copies.get_or_init(|| to.with_any_name()).clone();
        Ok(Promotion { objects: self.objects.clone(), from: self.bucket.clone(), to })
    }
}

impl Promotion {
    /// Copies until the future is dropped, and retries what fails. Calls `independent` when the archive is no longer
    /// needed.
    #[boxed(?Send)]
    pub async fn run(&self, reporter: &Reporter, independent: &dyn Fn()) -> Infallible {
        let (objects, bytes) = self.only_in_archive();
        reporter.found(objects, bytes);
        let mut needs_archive = true;
        loop {
            let copied = self.copy_pending(reporter).await;
            if needs_archive && self.only_in_archive().0 == 0 {
                needs_archive = false;
                independent();
            }
            if let Err(error) = &copied {
                reporter.warn(format!("a copy to {} failed, and will be retried: {error}", self.to));
            }
            tokio::time::sleep(if copied.is_ok() { PROMOTION_EVERY } else { PROMOTION_RETRY_PAUSE }).await;
        }
    }

    /// The number and the size of the objects for which the archive is still needed.
    pub fn only_in_archive(&self) -> (u64, u64) {
        self.from.only_in_origin().expect("a promotion has begun its export")
    }

    /// Copies all objects and deletions that are pending now.
    ///
    /// # Errors
    /// The first failure. It does not stop the other copies, unless many fail in a row.
    #[boxed(?Send)]
    pub async fn copy_pending(&self, reporter: &Reporter) -> Result<()> {
        let copies = self.from.pending_exports().map(|one| async { self.copy(&one).await.map(|()| one) });
        let copies = futures::stream::iter(copies).buffer_unordered(self.to.parallel());
        let mut batches = copies.ready_chunks(PROMOTION_RECORDED_AT_ONCE);
        let mut first_failure = None;
        let mut failures = 0;
        while failures < PROMOTION_FAILURES_MAX
            && let Some(batch) = batches.next().await
        {
            let mut done = Vec::new();
            for copied in batch {
                failures = if copied.is_ok() { 0 } else { failures + 1 };
                done.extend(copied.map_err(|error| first_failure.get_or_insert(error)));
            }
            let archived = done.iter().filter(|one| one.is_of_origin()).filter_map(|one| one.object.as_ref());
            archived.for_each(|object| reporter.done(1, object.len));
            self.from.set_exported(done).await.map_err(local)?;
        }
        first_failure.map_or(Ok(()), Err)
    }

    async fn copy(&self, pending: &PendingExport) -> Result<()> {
        let key = pending.key.as_str();
        match &pending.object {
            // markers of empty folders, which Milvus writes but does not need
            object if key.ends_with('/') && object.as_ref().is_none_or(|object| object.len == 0) => Ok(()),
            None => Ok(self.to.delete(key).await?),
            Some(object) => match object.written_content(0..object.len) {
                Some(content) => self.to.write_stream(key, content.map_err(local), Some(object.len)).await.map(drop),
                None => self.objects.copy(key, &self.to).await,
            },
        }
    }
}

fn local(cause: std::io::Error) -> Error {
    Error::new(ErrorKind::LocalFile, cause.to_string()).caused_by(cause)
}
