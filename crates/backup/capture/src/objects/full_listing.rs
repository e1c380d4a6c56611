//! Lists everything below Milvus's root path while its metadata is not understood or its objects lie elsewhere, and
//! says what that costs.

use std::time::Duration;

use eyrie_archive::Result;
use eyrie_archive::wording::{duration, plural};
use eyrie_catalog::SourcePath;
use eyrie_milvus_formats::{ObjectRoot, Release};
use eyrie_object_storage::bucket::Bucket;
use eyrie_source::milvus_bucket::own_names::OWN_NAMES;
use eyrie_text::{byte_size, printable};
use futures::TryStreamExt;
use tokio::time::Instant;

use super::tracker::{FullListing, Stamp};
use super::{Finished, Mirror};
use crate::limits::{FULL_LISTING_PAUSE_FACTOR, FULL_LISTING_PAUSE_MIN};

/// The pace of the listings, and what was said about them.
#[derive(Debug, Default)]
pub(super) struct FullListings {
    next_at: Option<Instant>,
    next_search_at: Option<Instant>,
    is_reported: bool,
    is_elsewhere_reported: bool,
}

impl Mirror {
    /// Starts a listing if revisions wait for one or a search is due, and the last one is long enough ago.
    pub(super) fn list_everything_if_due(&mut self) {
        let Some(root) = self.tracker.references().first().map(|one| one.objects_at().clone()) else { return };
        let is_due = |at: Option<Instant>| at.is_none_or(|at| Instant::now() >= at);
        let is_search = is_due(self.full_listings.next_search_at) && self.tracker.begin_search();
        if !(is_search || is_due(self.full_listings.next_at) && self.tracker.begin_full_listing()) {
            return;
        }

        let bucket = self.copier.from.clone();
        let archive = find_inside(&self.copier.from, &self.copier.to);
        self.jobs.spawn(async move {
            let began = Instant::now();
            let listed = list_everything(&bucket, &root, archive.as_deref()).await;
            let took = began.elapsed();
            if is_search { Finished::Search(listed, took) } else { Finished::FullListing(listed, took) }
        });
    }

    pub(super) fn take_in_search(&mut self, listed: Result<FullListing>, took: Duration) {
        self.full_listings.next_search_at = Some(Instant::now() + pause_after(took));
        match listed {
            Ok(listed) => self.tracker.take_search(&listed),
            Err(error) => {
                if self.tracker.fail_search() {
                    self.note_failure(error.context("cannot list Milvus's objects"));
                }
            }
        }
    }

    pub(super) fn take_in_full_listing(&mut self, listed: Result<FullListing>, took: Duration) {
        let pause = pause_after(took);
        self.full_listings.next_at = Some(Instant::now() + pause);
        match listed {
            Ok(listed) => self.tracker.take_full_listing(listed),
            Err(error) => {
                self.note_failure(error.context("cannot list Milvus's objects"));
                return self.tracker.repeat_full_listing();
            }
        }

        let report = self.tracker.doubt().zip(self.tracker.unexplained_totals());
        if !self.full_listings.is_reported
            && let Some((doubt, (count, len))) = &report
        {
            let delay = duration(u64::try_from((pause + took).as_millis()).unwrap_or(u64::MAX));
            let message = format!(
                "this version of eyrie knows Milvus {}, but does not recognize the following: {}. The backup is still \
                 complete, because it archives everything under Milvus's root path. This adds {} ({}), and a listing \
                 of the bucket after each change. The listing delays each point in time by up to {delay}. A newer \
                 version of eyrie may avoid this cost",
                Release::KNOWN,
                printable(doubt),
                plural(*count, "object"),
                byte_size(*len),
            );
            self.messages.push(("milvus-release", message.into()));
        }
        self.full_listings.is_reported |= report.is_some();
        self.report_elsewhere();
    }

    fn report_elsewhere(&mut self) {
        let Some(path) = self.tracker.example_elsewhere() else { return };
        if std::mem::replace(&mut self.full_listings.is_elsewhere_reported, true) {
            return;
        }
        let (count, len) = self.tracker.unexplained_totals().unwrap_or_default();
        let message = format!(
            "files with the names of required objects, such as {}, are in an unexpected place under Milvus's root \
             path. The backup therefore archives everything under the root path, and a restore writes these objects to \
             both places. This adds {} ({}), and a listing after each change. If Milvus sees its local storage under \
             another path, set milvus.settings to Milvus's configuration file. Otherwise a newer version of eyrie may \
             avoid this cost",
            printable(path),
            plural(count, "object"),
            byte_size(len),
        );
        self.messages.push(("objects", message.into()));
    }
}

fn pause_after(listing: Duration) -> Duration {
    FULL_LISTING_PAUSE_MIN.max(listing * FULL_LISTING_PAUSE_FACTOR)
}

/// Leaves out what Milvus certainly does not need from a backup. `archive` is the archive's folder, if it is in there.
async fn list_everything(bucket: &Bucket, root: &ObjectRoot, archive: Option<&str>) -> Result<FullListing> {
    let prefix = root.prefix();
    let is_own = |path: &str| {
        let below = path.strip_prefix(&prefix).unwrap_or(path);
        OWN_NAMES.iter().any(|name| below.starts_with(name)) || archive.is_some_and(|folder| path.starts_with(folder))
    };

    let mut all = FullListing::new();
    let mut listing = bucket.list(&prefix);
    loop {
        let entry = match listing.try_next().await {
            Ok(Some(entry)) => entry,
            Ok(None) => return Ok(all),
            Err(error) if error.is_not_found() && all.is_empty() => return Ok(all),
            Err(error) => return Err(error.into()),
        };
        let is_unneeded = root.is_of_queue(&entry.key) || root.is_of_cache(&entry.key) || is_own(&entry.key);
        if !is_unneeded && SourcePath::new(entry.key.as_str()).is_ok() {
            let version = format!("{:?} {:?}", entry.stat.etag, entry.stat.modified);
            all.insert(entry.key, Stamp { len: entry.stat.len, version });
        }
    }
}

/// The folder of `inner` in `outer`, if it is in there.
fn find_inside(outer: &Bucket, inner: &Bucket) -> Option<String> {
    let folder = inner.to_string().strip_prefix(&format!("{outer}/"))?.to_owned();
    (outer.server() == inner.server()).then(|| format!("{folder}/"))
}
