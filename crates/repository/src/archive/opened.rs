//! An opened archive: its bucket, the keys that decrypt it, its pin, and the leases of its readers.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::{Link, PointInTime, Reading, Revision, TimelineId};
use eyrie_object_storage::bucket::{Bucket, BucketConfig};
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;

use super::catalog::{self, OpenOptions};
use super::copies::OtherCopies;
use super::pin::PinFile;
use super::readers::ReaderLease;
use super::rows::RowCache;
use super::{download, key_rings};
use crate::config::Config;
use crate::limits::READING_SHARED_FOR;
use crate::{Error, Result};

/// An archive with everything that is needed to read it. Clones are cheap.
#[derive(Clone)]
pub struct Archive {
    /// Its bucket.
    pub bucket: Bucket,
    /// The private keys, if it is encrypted.
    pub identities: Identities,
    /// A folder for temporary files.
    pub scratch: PathBuf,
    /// The files of the row log that its readers have downloaded.
    pub row_cache: RowCache,
    pin: Option<PinFile>,
    /// A record that it must have, instead of the pin's.
    expected: Option<Link>,
    /// Whether a command that writes to it stops a running backup, instead of asking that to write.
    takes_over: bool,
    /// Gets the warning about an unreadable pin, once.
    reporter: Reporter,
    pin_warning: Arc<Once>,
    /// Where an intact copy of a damaged file may be.
    pub(super) copies: Arc<OtherCopies>,
    /// Whether a reader uses other files in the place of a damaged one.
    avoids_damage: bool,
    /// Set if the steps of a command share one reading of the catalog.
    shared: Option<SharedReading>,
    /// Set if the leases last until the end of the command.
    kept_leases: Option<Arc<tokio::sync::Mutex<BTreeMap<(TimelineId, Revision), ReaderLease>>>>,
}

/// The last reading of a catalog, and when it began.
pub(super) type SharedReading = Arc<Mutex<Option<(Instant, Reading)>>>;

impl Archive {
    /// The archive of a configuration. Makes no request.
    ///
    /// # Errors
    /// Its settings are invalid.
    pub fn open(config: &Config, identities: &Identities) -> Result<Self> {
        let archive = Self::in_bucket(config, Bucket::open(&config.archive)?, identities);
        // an earlier state is older than the replicas
        if config.archive.as_of.is_some() {
            return Ok(archive);
        }
        Ok(archive.with_copies(config.replicas.iter().map(|replica| replica.archive.clone()).collect()))
    }

    /// The archive in this bucket, with the pin and the temporary folder of a configuration.
    pub fn in_bucket(config: &Config, bucket: Bucket, identities: &Identities) -> Self {
        // an earlier state lacks the newest record that this machine has seen
        let pin = config.archive.as_of.is_none().then(|| config.pin(&bucket));
        Self { pin, scratch: config.temp_dir(), ..Self::without_pin(bucket, identities) }
    }

    /// An archive of which this machine remembers nothing, so that a loss of its newest records goes unnoticed.
    pub fn without_pin(bucket: Bucket, identities: &Identities) -> Self {
        Self {
            identities: key_rings::attach(identities, &bucket),
            bucket,
            scratch: std::env::temp_dir(),
            row_cache: RowCache::default(),
            pin: None,
            expected: None,
            takes_over: false,
            reporter: Reporter::none(),
            pin_warning: Arc::new(Once::new()),
            copies: Arc::default(),
            avoids_damage: true,
            shared: None,
            kept_leases: None,
        }
    }

    /// The same without private keys, which the catalog does not need.
    pub fn of(bucket: &Bucket) -> Self {
        Self::without_pin(bucket.clone(), &Identities::default())
    }

    /// The archive that a writer with these options opens.
    pub fn of_writer(bucket: &Bucket, options: &OpenOptions) -> Self {
        Self { pin: options.pin.clone(), ..Self::of(bucket) }
    }

    /// The same archive, which must have this record, whatever its pin says from now on.
    #[must_use]
    pub fn expecting(&self, record: Option<Link>) -> Self {
        Self { pin: None, expected: record, shared: None, ..self.clone() }
    }

    /// Sends its warnings to this reporter.
    #[must_use]
    pub fn reporting_to(self, reporter: Reporter) -> Self {
        Self { reporter, ..self }
    }

    /// Lets readers use these archives for files that are damaged in this one.
    #[must_use]
    pub fn with_copies(self, copies: Vec<BucketConfig>) -> Self {
        Self { copies: Arc::new(OtherCopies::new(copies)), ..self }
    }

    /// The same archive for a test of it: damage is an error, even if other files have the same data.
    pub fn as_it_is(&self) -> Self {
        Self { copies: Arc::default(), avoids_damage: false, row_cache: RowCache::default(), ..self.clone() }
    }

    /// Lets the steps of a command that only reads share one reading of the catalog, for some seconds.
    #[must_use]
    pub fn sharing_catalog(self) -> Self {
        let shared = SharedReading::default();
        let identities = key_rings::attach_shared(&self.identities, &self.bucket, shared.clone());
        Self { identities, shared: Some(shared), ..self }
    }

    /// Keeps the downloaded files of the row log in this cache.
    pub fn with_row_cache(self, row_cache: RowCache) -> Self {
        Self { row_cache, ..self }
    }

    /// Whether readers use other files in the place of damaged ones.
    pub(crate) fn avoids_damage(&self) -> bool {
        self.avoids_damage
    }

    /// Whether other files might help with this error. A damaged header looks like one for other keys.
    pub fn may_avoid(&self, error: &Error) -> bool {
        let may_be_header = download::is_for_other_keys(error) && !self.identities.is_empty();
        self.avoids_damage && (download::is_unusable(error) || may_be_header)
    }

    pub(super) fn warn(&self, warning: String) {
        self.reporter.warn(warning);
    }

    /// Lets commands take it over from a writer that seems active.
    #[must_use]
    pub fn taking_over(self, takes_over: bool) -> Self {
        Self { takes_over, ..self }
    }

    /// Uses another connection to the same bucket.
    pub fn reconnect(&mut self, bucket: Bucket) {
        self.identities = key_rings::attach(&self.identities, &bucket);
        self.bucket = bucket;
    }

    /// Reads the whole catalog, and compares it with the pin.
    ///
    /// # Errors
    /// The bucket failed, or there is no readable record. Partial damage is reported in the [`Reading`].
    pub async fn read_catalog(&self) -> Result<Reading> {
        catalog::read(&self.bucket, self.pinned()).await
    }

    /// The same with a bounded number of requests. Ranges and verdicts are exact, but old files may be left out.
    ///
    /// # Errors
    /// As [`Archive::read_catalog`].
    pub async fn read_recent_catalog(&self) -> Result<Reading> {
        let Some(shared) = &self.shared else { return catalog::read_recent(&self.bucket, self.pinned()).await };
        let last = || shared.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, reading)) = last().as_ref().filter(|(at, _)| at.elapsed() < READING_SHARED_FOR) {
            return Ok(reading.clone());
        }
        let reading = catalog::read_recent(&self.bucket, self.pinned()).await?;
        *last() = Some((Instant::now(), reading.clone()));
        Ok(reading)
    }

    /// Reads as much of the catalog as a restore of this point in time needs.
    ///
    /// # Errors
    /// As [`Archive::read_catalog`].
    pub async fn read_catalog_for(&self, at: PointInTime, timeline: Option<TimelineId>) -> Result<Reading> {
        let reading = self.read_recent_catalog().await?;
        if reading.catalog.needs_history_at(at, timeline) { self.read_catalog().await } else { Ok(reading) }
    }

    /// Continues a reading; `None` if there is no newer record.
    ///
    /// # Errors
    /// As [`Archive::read_catalog`].
    pub async fn read_newer_catalog(&self, known: &Reading) -> Result<Option<Reading>> {
        catalog::read_newer(&self.bucket, known).await
    }

    /// Whether it is a replica, by any reading that it has.
    pub(super) async fn is_replica(&self) -> Result<bool> {
        let of = |reading: &Reading| reading.catalog.replica().is_some();
        let last = self.shared.as_ref().and_then(|shared| Some(of(&shared.lock().ok()?.as_ref()?.1)));
        match last {
            Some(is_replica) => Ok(is_replica),
            None => Ok(of(&catalog::read_recent(&self.bucket, None).await?)),
        }
    }

    /// Holds these points against retention. If that is not possible, the reporter is told, and the lease is empty.
    pub async fn hold(&self, points: &[(TimelineId, Revision)], reporter: &Reporter) -> ReaderLease {
        if self.kept_leases.is_none() {
            return ReaderLease::acquire(self, points, reporter).await;
        }
        for point in points {
            self.hold_chosen(*point, reporter).await;
        }
        ReaderLease::empty(&self.bucket)
    }

    /// The same archive for a command that plans, asks and then runs: each point is held from the moment that a plan
    /// chooses it until [`Archive::release_holds`].
    #[must_use]
    pub fn keeping_holds(&self) -> Self {
        Self { kept_leases: Some(Arc::default()), ..self.clone() }
    }

    /// Ends the holds of [`Archive::keeping_holds`], also those of its clones.
    #[boxed]
    pub async fn release_holds(&self) {
        let Some(kept) = &self.kept_leases else { return };
        let leases = std::mem::take(&mut *kept.lock().await);
        for lease in leases.into_values() {
            lease.release().await;
        }
    }

    /// Holds a point if this archive is [keeping holds](Archive::keeping_holds).
    pub async fn hold_chosen(&self, point: (TimelineId, Revision), reporter: &Reporter) {
        let Some(kept) = &self.kept_leases else { return };
        let mut kept = kept.lock().await;
        // an archive that cannot be written is tried once
        if kept.contains_key(&point) || kept.values().any(ReaderLease::is_empty) {
            return;
        }
        kept.insert(point, ReaderLease::acquire(self, &[point], reporter).await);
    }

    /// Holds these points while `work` runs.
    pub async fn holding<T>(
        &self,
        points: &[(TimelineId, Revision)],
        reporter: &Reporter,
        work: impl Future<Output = T>,
    ) -> T {
        let lease = self.hold(points, reporter).await;
        let result = work.await;
        lease.release().await;
        result
    }

    /// The options with which a command becomes its writer, and updates the pin.
    pub fn writer_options(&self) -> OpenOptions {
        OpenOptions { pin: self.pin.clone(), take_over: self.takes_over, ..OpenOptions::default() }
    }

    /// The newest record that this machine has seen. An unreadable pin is a warning, and counts as absent.
    pub fn pinned(&self) -> Option<Link> {
        let Some(pin) = &self.pin else { return self.expected };
        pin.read().unwrap_or_else(|error| {
            self.pin_warning.call_once(|| self.reporter.warn(error.to_string()));
            None
        })
    }
}

impl fmt::Debug for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Archive").field("bucket", &self.bucket).field("pin", &self.pin).finish_non_exhaustive()
    }
}
