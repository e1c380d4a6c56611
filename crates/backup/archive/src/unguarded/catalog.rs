//! The backup catalog in a bucket. Reads do not depend on a consistent listing; there is one writer at a time.
//!
//! ```text
//! read:    list catalog/ ─▶ Load ─▶ get, get, … ─▶ Reading                    (any process, any time)
//! write:   Reading ─▶ take over ─▶ append, append, … ─▶ Conflict: another writer took over, stop
//! ```
//! A record is created only if its name is free. So of two writers, one fails at its next record. All files that a
//! record references are durable before the record is created.

mod activity;
mod listing;
mod old_pin;
mod reading;

use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_catalog::limits::FORMAT;
use eyrie_catalog::record::{Migrated, Opened, WriterTookOver};
use eyrie_catalog::{ArchiveId, Catalog, Damage, Link, Policy, Reading, RecordBody, StoredPath, UnixMillis, WriterId};
use eyrie_object_storage::bucket::{Bucket, Created};
use eyrie_object_storage::ids;

pub use self::activity::{Fence, check_inactive, guest_id, is_dead, is_guest};
pub(crate) use self::listing::collect as collect_listing;
use self::reading::unreadable;
pub use self::reading::{copied_records, copy_name, list, load_history, read_file, read_record};
pub(crate) use self::reading::{read, read_newer, read_recent};
use crate::limits::{PIN_EVERY, STILL_HERE_EVERY, WRITER_QUIET};
use crate::pin::PinFile;
use crate::{Error, ErrorKind, Result};

/// Attempts to write a record while a guest writes its own. A guest stops at its first conflict, so one success is
/// enough.
const ATTEMPTS_AGAINST_GUEST: u32 = 200;

/// Options for becoming the writer.
#[derive(Debug, Clone, Default)]
pub struct OpenOptions {
    /// Take over even if another writer appears to be active.
    pub take_over: bool,
    /// Continue even if the catalog is damaged; a checkpoint is written first.
    pub accept_damage: bool,
    /// Fail if there is no archive instead of creating one.
    pub must_exist: bool,
    /// File outside the archive that stores the newest known record.
    pub pin: Option<PinFile>,
}

impl OpenOptions {
    /// The newest record seen earlier. An unreadable pin file counts as absent; [`Writer::take_pin_error`] returns
    /// the error.
    fn pinned(&self) -> Option<Link> {
        self.pin.as_ref().and_then(|pin| pin.read().ok().flatten())
    }
}

/// The only writer of an archive. It writes the newest format, and migrates an older archive when it takes over.
#[derive(Debug)]
pub struct Writer {
    bucket: Bucket,
    catalog: Catalog,
    me: WriterId,
    /// Why no further writes are made: another writer's record was found.
    fenced: Option<Error>,
    /// Whether the writer was told to take over from an active writer.
    displaces: bool,
    /// Whether the writer moves old entries into history files, and keeps only their summaries in memory.
    closes_history: bool,
    pin: Option<PinFile>,
    pinned_at: Option<Instant>,
    pin_error: Option<Error>,
    wrote_at: Instant,
    /// A restore would have the writes up to this time, as far as this writer knows.
    safe_until_ms: Option<UnixMillis>,
}

impl Writer {
    /// Opens the archive, or creates one described by `opened`, and becomes its writer. Its catalog is that of
    /// [`Archive::read_recent_catalog`](crate::Archive::read_recent_catalog) until [`Writer::load_history`] is called, and again after the next checkpoint.
    ///
    /// # Errors
    /// The archive can't be used. [`ErrorKind::WriterActive`] if another writer appears to be active, unless
    /// `take_over` is set.
    #[boxed]
    pub async fn open(bucket: &Bucket, opened: &Opened, options: &OpenOptions) -> Result<Self> {
        let writer = match read_recent(bucket, options.pinned()).await {
            Ok(reading) => Self::take_over(bucket, reading, ids::writer_id(), Some(&opened.sealed_to), options).await,
            Err(error) if error.kind == ErrorKind::NoArchive && !options.must_exist => {
                Self::create(bucket, opened, ids::writer_id(), options).await
            }
            Err(error) => Err(error),
        };
        Ok(Self { closes_history: true, ..writer? })
    }

    /// Becomes the writer of an existing archive.
    ///
    /// # Errors
    /// As [`Writer::open`]; also if there is no archive.
    #[boxed]
    pub async fn join(bucket: &Bucket, options: &OpenOptions) -> Result<Self> {
        let reading = read(bucket, options.pinned()).await?;
        Self::take_over(bucket, reading, ids::writer_id(), None, options).await
    }

    /// Becomes the writer as a guest, whom any backup replaces without waiting.
    ///
    /// # Errors
    /// As [`Writer::open`].
    #[boxed]
    pub async fn visit(bucket: &Bucket, reading: Reading, options: &OpenOptions) -> Result<Self> {
        Self::take_over(bucket, reading, guest_id(), None, options).await
    }

    async fn take_over(
        bucket: &Bucket,
        reading: Reading,
        me: WriterId,
        sealed_to: Option<&Vec<String>>,
        options: &OpenOptions,
    ) -> Result<Self> {
        let damaged = !reading.damage.is_empty();
        let accepted =
            reading.damage.iter().filter_map(Damage::lost_range).take(eyrie_catalog::limits::NAMED_MAX).collect();
        // the records before an unusable checkpoint have the same state
        let is_harmless = reading.damage.iter().all(Damage::is_of_checkpoint);
        let catalog = if options.accept_damage && !is_harmless && !is_guest(&me) {
            reading.catalog.promoted_with_stranded_copies()
        } else if is_harmless || options.accept_damage {
            reading.catalog
        } else {
            reading.whole().map_err(|cause| unreadable(bucket, &cause))?
        };
        if !options.take_over {
            check_inactive(&catalog)?;
        }
        let sealed_to = sealed_to.unwrap_or(&catalog.sealed_to().to_vec()).clone();
        let mut writer = Self::new(bucket, catalog, me, options);
        let why = if options.take_over { "asked to take over" } else { "a new run" };
        writer
            .append(RecordBody::WriterTookOver(WriterTookOver { accepted, ..writer.takeover(why, sealed_to) }))
            .await?;
        if damaged {
            writer.checkpoint().await?;
        }
        if writer.catalog.needs_migration() {
            writer.append(RecordBody::Migrated(Migrated { format: FORMAT })).await?;
        }
        writer.keep_pin(damaged);
        Ok(writer)
    }

    fn new(bucket: &Bucket, catalog: Catalog, me: WriterId, options: &OpenOptions) -> Self {
        let pin = options.pin.clone();
        let pin_error = pin.as_ref().and_then(|pin| pin.read().err());
        let bucket = bucket.clone();
        let wrote_at = Instant::now();
        Self {
            bucket,
            catalog,
            me,
            fenced: None,
            displaces: options.take_over,
            closes_history: false,
            pin,
            pinned_at: None,
            pin_error,
            safe_until_ms: None,
            wrote_at,
        }
    }

    fn take_over_record(&self, why: &str) -> RecordBody {
        RecordBody::WriterTookOver(self.takeover(why, self.catalog.sealed_to().to_vec()))
    }

    fn takeover(&self, why: &str, sealed_to: Vec<String>) -> WriterTookOver {
        WriterTookOver {
            fence: self.catalog.fence().saturating_add(1),
            was: self.catalog.writer().clone(),
            why: why.into(),
            sealed_to,
            program: Some(eyrie_text::build::name()),
            retention: None,
            accepted: Vec::new(),
        }
    }

    /// Stores the policy that was chosen for the archive, unless it has that one.
    ///
    /// # Errors
    /// As [`Writer::append`].
    pub async fn store_policy(&mut self, policy: &Policy) -> Result<()> {
        if self.catalog.retention() == Some(policy) || !policy.is_storable() {
            return Ok(());
        }
        let took = self.takeover("stores the retention policy", self.catalog.sealed_to().to_vec());
        self.append(RecordBody::WriterTookOver(WriterTookOver { retention: Some(policy.clone()), ..took })).await
    }

    /// Creates an archive as a guest.
    ///
    /// # Errors
    /// The bucket failed, or another writer came first.
    pub async fn create_as_guest(bucket: &Bucket, opened: &Opened, options: &OpenOptions) -> Result<Self> {
        Self::create(bucket, opened, guest_id(), options).await
    }

    async fn create(bucket: &Bucket, opened: &Opened, me: WriterId, options: &OpenOptions) -> Result<Self> {
        let archive = ArchiveId::new(ids::random_hex(16)).expect("hex digits are a valid archive id");
        let draft = Catalog::open(archive, me.clone(), UnixMillis::now(), opened.clone())?;
        match bucket.create(draft.name().as_str(), draft.bytes().to_vec()).await? {
            Created::New | Created::Same => {
                let mut writer = Self::new(bucket, Catalog::begin(draft)?, me, options);
                writer.keep_pin(false);
                Ok(writer)
            }
            Created::Conflict => Err(taken_over(bucket, &me, &draft.name()).await),
        }
    }

    /// Appends a record. On return, the record is durable.
    ///
    /// # Errors
    /// [`ErrorKind::TakenOver`] if another writer took over; this writer then never writes again.
    /// [`ErrorKind::RecordRejected`] if the record contradicts the catalog. After any other error, it is unknown
    /// whether the record was written: open the archive again.
    #[boxed]
    pub async fn append(&mut self, what: RecordBody) -> Result<()> {
        self.write(what).await?;
        if self.catalog.checkpoint_due() {
            self.check_not_emptied().await?;
            self.close_history().await?;
            self.checkpoint().await?;
        }
        if self.pinned_at.is_none_or(|at| at.elapsed() >= PIN_EVERY) {
            self.keep_pin(false);
        }
        Ok(())
    }

    /// Verifies that no other writer took over, and renews this writer's sign of activity. Call it before deleting
    /// files.
    ///
    /// # Errors
    /// [`ErrorKind::TakenOver`].
    #[boxed]
    pub async fn still_here(&mut self) -> Result<()> {
        if self.wrote_at.elapsed() >= STILL_HERE_EVERY {
            return self.append(self.take_over_record("still at work")).await;
        }
        match &self.fenced {
            Some(error) => Err(error.clone()),
            None => self.fence().check().await,
        }
    }

    /// A check for a takeover that another task can run.
    pub fn fence(&self) -> Fence {
        Fence { bucket: self.bucket.clone(), writer: self.me.clone(), head: self.catalog.head().seq }
    }

    /// Updates the pin file with the newest record. [`Writer::take_pin_error`] returns an error, if any.
    pub fn keep_pin(&mut self, accepted: bool) {
        self.pinned_at = Some(Instant::now());
        if let Some(pin) = &self.pin
            && let Err(error) = pin.keep(&self.catalog, accepted)
        {
            self.pin_error = Some(error);
        }
    }

    /// Returns the error of the pin file, once.
    pub fn take_pin_error(&mut self) -> Option<Error> {
        self.pin_error.take()
    }

    /// Writes a checkpoint of the catalog state, from which readers start.
    ///
    /// # Errors
    /// As [`Writer::append`].
    #[boxed]
    pub async fn checkpoint(&mut self) -> Result<()> {
        let (name, bytes) = self.catalog.checkpoint_file();
        let record = self.catalog.checkpoint_record(&bytes);
        // Not `create`: an interrupted writer may have left a checkpoint with another timestamp. No record references
        // it.
        self.bucket.put(name.as_str(), bytes).await?;
        self.write(record).await
    }

    /// Completes the catalog with its old segments and row files.
    ///
    /// # Errors
    /// The bucket failed.
    #[boxed]
    pub async fn load_history(&mut self) -> Result<()> {
        load_history(&self.bucket, &mut self.catalog).await
    }

    /// A checkpoint would give an emptied archive a catalog again, which names files that are gone.
    async fn check_not_emptied(&mut self) -> Result<()> {
        let Some((_, full)) = self.catalog.fulls().pop() else { return Ok(()) };
        for name in [eyrie_catalog::names::record(eyrie_catalog::Seq::FIRST), full.taken.stored.path.clone()] {
            if self.bucket.stat(name.as_str()).await?.is_some() {
                return Ok(());
            }
        }
        let cause = format!(
            "the files of the archive in {} were deleted while the backup was writing, so this archive protects \
             nothing",
            self.bucket
        );
        Err(self.stop_writing(Error::new(ErrorKind::ArchiveVanished, cause).advise(
            "back up to a new, empty location now. If the bucket has versioning, --as-of reads the archive as it was \
             before the deletion (docs/buckets.md)",
        )))
    }

    async fn close_history(&mut self) -> Result<()> {
        if !self.closes_history {
            return Ok(());
        }
        while let Some(closing) = self.catalog.next_closing(&ids::random_hex(4))? {
            self.bucket.put(closing.path.as_str(), closing.bytes).await?;
            self.write(closing.record).await?;
        }
        self.catalog.unload_history();
        Ok(())
    }

    /// Writes a record. If a guest has written meanwhile, a backup takes the archive back first.
    async fn write(&mut self, mut what: RecordBody) -> Result<()> {
        if let Some(error) = &self.fenced {
            return Err(error.clone());
        }
        for _ in 0..ATTEMPTS_AGAINST_GUEST {
            let is_takeover = matches!(what, RecordBody::WriterTookOver(_));
            if !is_takeover && self.catalog.writer() != &self.me {
                if !self.try_write(self.take_over_record("continues after a guest")).await? {
                    self.follow_guest().await?;
                } else if matches!(what, RecordBody::Checkpoint(_)) {
                    // its file has an earlier state; the checkpoint is still due
                    return Ok(());
                }
                continue;
            }

            // a guest may have migrated the archive meanwhile
            let is_done = matches!(what, RecordBody::Migrated(_)) && !self.catalog.needs_migration();
            if is_done || self.try_write(what.clone()).await? {
                return Ok(());
            }
            self.follow_guest().await?;
            if let RecordBody::WriterTookOver(took) = &mut what {
                took.fence = self.catalog.fence().saturating_add(1);
                took.was = self.catalog.writer().clone();
            }
        }
        Err(self.stop_writing(Error::new(ErrorKind::Internal, "other commands keep writing to the archive")))
    }

    /// Returns `false` if another writer has used the record's number.
    async fn try_write(&mut self, what: RecordBody) -> Result<bool> {
        let head = eyrie_catalog::names::record(self.catalog.head().seq);
        self.bucket.must_still_have(head.as_str()).await?;
        // after a long pause, the next number may be free because a successor's retention has deleted its record
        if self.wrote_at.elapsed() >= WRITER_QUIET && self.bucket.stat(head.as_str()).await?.is_none() {
            let cause = format!("{head}, the last record of this writer, no longer exists");
            return Err(self.stop_writing(Error::new(ErrorKind::Internal, cause)));
        }

        if self.catalog.needs_history_for(&what) {
            self.load_history().await?;
        }
        let now = UnixMillis::now();
        let draft =
            self.catalog.draft_with_loss(&self.me, now, what, self.safe_until_ms.map(|until| now.since(until)))?;
        if self.bucket.create(draft.name().as_str(), draft.bytes().to_vec()).await? == Created::Conflict {
            return Ok(false);
        }
        self.wrote_at = Instant::now();
        if matches!(draft.record().what, RecordBody::HoleFound(_)) {
            self.bucket.put(copy_name(draft.record().seq).as_str(), draft.bytes().to_vec()).await?;
        }
        self.catalog.commit(draft)?;
        Ok(true)
    }

    /// Applies the records that a guest has written since this writer's last one. A writer that was told to take
    /// over also applies those of any writer that come before its first.
    ///
    /// # Errors
    /// [`ErrorKind::TakenOver`] if the other writer is no guest, or this one is. [`ErrorKind::Internal`] if the guest
    /// changed which files exist, so that a run must start again.
    async fn follow_guest(&mut self) -> Result<()> {
        // a writer without a record has not acted on the catalog yet
        let has_begun = self.pinned_at.is_some();
        let is_displacing = self.displaces && !has_begun;
        loop {
            let name = eyrie_catalog::names::record(self.catalog.head().seq.next());
            let bytes = match self.bucket.read(name.as_str()).await {
                Err(error) if error.is_not_found() => return Ok(()),
                read => read?,
            };
            let record = eyrie_catalog::codec::decode_record(&bytes).ok();
            let record = record.filter(|record| is_displacing || is_guest(&record.writer) && !is_guest(&self.me));
            if record.as_ref().is_some_and(|record| self.catalog.needs_history_for(&record.what)) {
                self.load_history().await?;
            }
            let Some(record) = record.filter(|_| self.catalog.follow(bytes.to_vec())) else {
                let error = taken_over(&self.bucket, &self.me, &name).await;
                return Err(self.stop_writing(error));
            };

            use RecordBody::{
                Accepted, Acknowledged, Checkpoint, Drilled, Held, Migrated, Released, Verified, WriterTookOver,
            };
            let keeps_files = matches!(
                record.what,
                WriterTookOver(_)
                    | Verified(_)
                    | Drilled(_)
                    | Checkpoint(_)
                    | Held(_)
                    | Released(_)
                    | Migrated(_)
                    | Acknowledged(_)
                    | Accepted(_)
            );
            if has_begun && !keeps_files {
                let cause = format!("{} expired or repaired files while this backup was inactive", record.writer);
                return Err(self.stop_writing(Error::new(ErrorKind::Internal, cause)));
            }
        }
    }

    fn stop_writing(&mut self, error: Error) -> Error {
        self.fenced.insert(error).clone()
    }

    /// Takes a verdict on the present catalog, so that the next records say for the audit what a restore would lose. While
    /// a new timeline has no complete point in time, that period keeps growing.
    pub fn note_protection(&mut self, protection: &eyrie_catalog::Protection) {
        let now = UnixMillis::now();
        let loss_ms = match self.catalog.current().source.objects {
            true => protection.rows_rpo_ms(now),
            false => protection.metadata_rpo_ms(now),
        };
        self.safe_until_ms = loss_ms.map(|ms| UnixMillis(now.0.saturating_sub_unsigned(ms))).or(self.safe_until_ms);
    }

    /// The current catalog.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// The archive's bucket.
    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// The identity of this writer.
    pub fn me(&self) -> &WriterId {
        &self.me
    }
}

/// The error that names the writer of a conflicting record.
async fn taken_over(bucket: &Bucket, me: &WriterId, name: &StoredPath) -> Error {
    let seq = eyrie_catalog::names::record_seq(name.as_str()).map_or(0, |seq| seq.0);
    let by = match bucket.read(name.as_str()).await {
        Ok(bytes) => match eyrie_catalog::codec::decode_record(&bytes) {
            Ok(record) => record.writer.to_string(),
            Err(error) => format!("an unknown writer ({error})"),
        },
        Err(error) => format!("an unknown writer ({})", error.what()),
    };
    let cause = format!(
        "another writer has taken over the archive: {by} wrote record {seq}, so this writer ({me}) has stopped and \
         recorded nothing since"
    );
    Error::new(ErrorKind::TakenOver, cause)
}
