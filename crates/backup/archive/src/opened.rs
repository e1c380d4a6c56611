//! An opened archive: its bucket, the keys that decrypt it, its pin, and the leases of its readers.

use std::collections::BTreeSet;
use std::fmt;
use std::io::Write;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_catalog::{Damage, Link, PointInTime, Reading, TimelineId};
use eyrie_object_storage::bucket::{Bucket, BucketConfig};
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_text::{ArchiveFlags, Explain};

use super::copies::OtherCopies;
use super::leases::{LeaseTime, Leases, Leasing};
use super::pin::PinFile;
use super::readers::{WAIT_LIMIT, lock};
use super::rows::RowCache;
use crate::config::Config;
use crate::limits::READING_SHARED_FOR;
use crate::unguarded::catalog::{self, OpenOptions};
use crate::unguarded::key_rings;
use crate::{Error, Result, damage};

/// An archive with everything that is needed to read it. Clones are cheap.
///
/// Every reading of its catalog is compared with the pin, and no data is read before one was. The data of a point is
/// read through [`Archive::choose`].
#[derive(Clone)]
pub struct Archive {
    pub(crate) bucket: Bucket,
    /// The private keys, if it is encrypted.
    pub identities: Identities,
    /// A folder for temporary files.
    pub scratch: PathBuf,
    /// The files of the row log that its readers have downloaded.
    pub row_cache: RowCache,
    pub(crate) pin: Option<PinFile>,
    /// A record that it must have, instead of the pin's.
    expected: Option<Link>,
    /// Whether a command that writes to it stops a running backup, instead of asking that to write.
    takes_over: bool,
    /// Gets its warnings, except those about the pin.
    reporter: Option<Reporter>,
    /// Whether the archive's owner reports a contradiction of the pin. Only upkeep can ask for that.
    is_silent: bool,
    /// Whether the archive is a replica, by the last reading that was compared with the pin.
    pub(crate) reviewed: Arc<Mutex<Option<bool>>>,
    /// Where an intact copy of a damaged file may be.
    pub(crate) copies: Arc<OtherCopies>,
    /// Whether a reader uses other files in the place of a damaged one.
    pub(crate) avoids_damage: bool,
    /// Set if the steps of a command share one reading of the catalog.
    pub(crate) shared: Option<SharedReading>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) lease_time: LeaseTime,
    pub(crate) leasing: Leasing,
    /// The flags with which the user has named it.
    pub flags: ArchiveFlags,
}

/// The last reading of a catalog, and when it began.
pub(crate) type SharedReading = Arc<Mutex<Option<(Instant, Reading)>>>;

impl Archive {
    /// The archive of a configuration. Makes no request.
    ///
    /// # Errors
    /// Its settings are invalid.
    pub fn open(config: &Config, identities: &Identities) -> Result<Self> {
        let archive = Self::with_config(config, Bucket::open(&config.archive)?, identities);
        // an earlier state is older than the replicas
        if config.archive.as_of.is_some() {
            return Ok(archive);
        }
        Ok(archive.with_copies(config.replicas.iter().map(|replica| replica.archive.clone()).collect()))
    }

    /// The archive in any bucket, such as a replica, with the folders of a configuration and without private keys.
    ///
    /// # Errors
    /// The bucket's settings are invalid.
    pub fn open_at(config: &Config, bucket: &BucketConfig) -> Result<Self> {
        Ok(Self::with_config(config, Bucket::open(bucket)?, &Identities::default()))
    }

    pub(crate) fn with_config(config: &Config, bucket: Bucket, identities: &Identities) -> Self {
        // an earlier state lacks the newest record that this machine has seen
        let pin = (!bucket.is_earlier_state()).then(|| config.pin(&bucket));
        Self {
            scratch: config.temp_dir(),
            lease_time: LeaseTime::choose(config),
            leasing: config.caller.leasing,
            flags: config.caller.flags.clone(),
            ..Self::new(bucket, identities, pin)
        }
    }

    pub(crate) fn new(bucket: Bucket, identities: &Identities, pin: Option<PinFile>) -> Self {
        Self {
            identities: key_rings::attach(identities, &bucket),
            bucket,
            scratch: std::env::temp_dir(),
            row_cache: RowCache::default(),
            pin,
            expected: None,
            takes_over: false,
            reporter: None,
            is_silent: false,
            reviewed: Arc::default(),
            copies: Arc::default(),
            avoids_damage: true,
            shared: None,
            leases: Arc::default(),
            lease_time: LeaseTime::AtExecution,
            leasing: Leasing::default(),
            flags: ArchiveFlags::default(),
        }
    }

    /// A silent clone with this record in the place of the pin. Its readings do not count as comparisons with the pin.
    pub(crate) fn replace_pin(&self, expected: Option<Link>) -> Self {
        Self { pin: None, expected, shared: None, reviewed: Arc::default(), reporter: None, ..self.clone() }.silence()
    }

    pub(crate) fn silence(self) -> Self {
        Self { is_silent: true, ..self }
    }

    /// Holds each point before its data is read, as the archive of a configuration does.
    #[must_use]
    pub fn holding_at_once(self) -> Self {
        Self { lease_time: LeaseTime::AtOnce, ..self }
    }

    /// Sends its warnings to this reporter. Those about the pin go to standard error.
    #[must_use]
    pub fn reporting_to(self, reporter: Reporter) -> Self {
        Self { reporter: Some(reporter), ..self }
    }

    /// Lets readers use these archives for files that are damaged in this one.
    #[must_use]
    pub fn with_copies(self, copies: Vec<BucketConfig>) -> Self {
        // a silent copy must not pass its silence on
        Self { copies: Arc::new(OtherCopies { configs: copies, ..OtherCopies::default() }), is_silent: false, ..self }
    }

    /// This archive for a test of it: damage is an error, even if other files have the same data.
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

    /// Whether other files might help with this error. A damaged header looks like one for other keys.
    pub fn may_avoid(&self, error: &Error) -> bool {
        let may_be_header = damage::is_for_other_keys(error) && !self.identities.is_empty();
        self.avoids_damage && (damage::is_unusable(error) || may_be_header)
    }

    pub(crate) fn warn(&self, warning: String) {
        if let Some(reporter) = &self.reporter {
            reporter.warn(warning);
        }
    }

    /// Lets commands take it over from a writer that seems active.
    #[must_use]
    pub fn taking_over(self, takes_over: bool) -> Self {
        Self { takes_over, ..self }
    }

    /// Uses another connection to the same bucket. One that leads elsewhere is only a warning: the pin and the leases do
    /// not apply there.
    pub fn reconnect(&mut self, bucket: Bucket) {
        let locate = |bucket: &Bucket| (PinFile::name(bucket), bucket.is_earlier_state());
        if locate(&bucket) == locate(&self.bucket) {
            self.identities = key_rings::attach(&self.identities, &bucket);
            self.bucket = bucket;
        } else {
            self.warn_of_pin(format!("the settings of {self} now lead to another server; restart to use that server"));
        }
    }

    /// Reads the whole catalog, and compares it with the pin.
    ///
    /// # Errors
    /// The bucket failed, or there is no readable record. Partial damage is reported in the [`Reading`].
    pub async fn read_catalog(&self) -> Result<Reading> {
        Ok(self.review(catalog::read(&self.bucket, self.pinned()).await?))
    }

    /// Like `read_catalog`, but with a bounded number of requests. Ranges and verdicts are exact, but old files may be left
    /// out.
    ///
    /// # Errors
    /// As [`Archive::read_catalog`].
    pub async fn read_recent_catalog(&self) -> Result<Reading> {
        let read = || async { Ok(self.review(catalog::read_recent(&self.bucket, self.pinned()).await?)) };
        let Some(shared) = &self.shared else { return read().await };
        if let Some((_, reading)) = lock(shared).as_ref().filter(|(at, _)| at.elapsed() < READING_SHARED_FOR) {
            return Ok(reading.clone());
        }
        let reading = read().await?;
        *lock(shared) = Some((Instant::now(), reading.clone()));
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
        // `known` may be another archive's reading, and so not have met the pin
        self.ensure_pin_checked().await;
        Ok(catalog::read_newer(&self.bucket, known).await?.map(|reading| self.review(reading)))
    }

    /// Warns, once, of a catalog that contradicts the pin: a command that ignores the damage must not look successful.
    pub(crate) fn review(&self, reading: Reading) -> Reading {
        *lock(&self.reviewed) = Some(reading.catalog.replica().is_some());

        if let Some(damage) = reading.damage.iter().find(|damage| differs_from_pin(damage)) {
            self.warn_of_pin(format!("the archive's catalog is damaged: {damage}"));
        }
        reading
    }

    /// Compares the catalog with the pin, if the caller has its catalog from elsewhere. After a failure, the next call tries again.
    #[boxed]
    pub(crate) async fn ensure_pin_checked(&self) {
        if self.pin.is_none() {
            return;
        }

        // reads the catalog unless a reading was reviewed
        let cause = match tokio::time::timeout(WAIT_LIMIT, self.is_replica()).await {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => error.what(),
            Err(_) => "the archive did not respond in time".to_owned(),
        };
        if self.pinned().is_some() {
            self.warn_of_pin(format!("cannot compare the catalog with the pin file: {cause}"));
        }
    }

    /// Prints to standard error, so that no command can drop the warning. A process prints each text once.
    pub(crate) fn warn_of_pin(&self, warning: String) {
        static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
        if !self.is_silent && lock(&PRINTED).insert(warning.clone()) {
            let _ = writeln!(std::io::stderr().lock(), "warning: {}", eyrie_text::safe_text(&warning));
        }
    }

    /// Whether the archive is a replica, by any reading that it has.
    pub(crate) async fn is_replica(&self) -> Result<bool> {
        let known = *lock(&self.reviewed);
        match known {
            Some(is_replica) => Ok(is_replica),
            None => Ok(self.read_recent_catalog().await?.catalog.replica().is_some()),
        }
    }

    /// The options with which a command becomes its writer, and updates the pin.
    pub fn writer_options(&self) -> OpenOptions {
        OpenOptions { pin: self.pin.clone(), take_over: self.takes_over, ..OpenOptions::default() }
    }

    /// The newest record that this machine has seen. An unreadable pin is a warning, and counts as absent.
    pub fn pinned(&self) -> Option<Link> {
        let Some(pin) = &self.pin else { return self.expected };
        pin.read().unwrap_or_else(|error| {
            self.warn_of_pin(error.explain(&self.flags));
            None
        })
    }
}

/// Whether the catalog lacks the pinned record, or has another in its place. The [`Archive`] has warned of that.
pub fn differs_from_pin(damage: &Damage) -> bool {
    matches!(damage, Damage::RolledBack { .. } | Damage::Rewritten { .. })
}

/// The archive's address.
impl fmt::Display for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.bucket, f)
    }
}

impl fmt::Debug for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Archive").field("bucket", &self.bucket).field("pin", &self.pin).finish_non_exhaustive()
    }
}
