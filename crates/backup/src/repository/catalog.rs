//! The backup catalog in a bucket. Reads do not depend on a consistent listing; there is one writer at a time.
//!
//! ```text
//! read:    list catalog/ ─▶ Load ─▶ get, get, … ─▶ Reading                    (any process, any time)
//! write:   Reading ─▶ take over ─▶ append, append, … ─▶ Conflict: another writer took over, stop
//! ```
//! A record is created only if its name is free. So of two writers, one fails at its next record. All files that a
//! record references are durable before the record is created.

use std::path::Path;
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::record::{Opened, WriterTookOver};
use eyrie_archive::{
    ArchiveId, Catalog, Link, Load, Reading, RecordBody, Sha256, Step, StoredPath, UnixMillis, WriterId,
};
use eyrie_object_storage::bucket::{Bucket, Created};
use eyrie_object_storage::ids;
use eyrie_object_storage::time::TimeMs;
use futures::{StreamExt, TryStreamExt};

use crate::limits::{CATALOG_READS, CLOCKS_APART_SECS, PIN_EVERY, STILL_HERE_EVERY, WRITER_QUIET};
use crate::repository::pin::PinFile;
use crate::{Error, ErrorKind, Result};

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
    pub fn pinned(&self) -> Option<Link> {
        self.pin.as_ref().and_then(|pin| pin.read().ok().flatten())
    }
}

/// Reads the catalog.
///
/// # Errors
/// The bucket failed, or there is no readable record. Partial damage is reported in the [`Reading`].
#[boxed]
pub async fn read(bucket: &Bucket, pin: Option<Link>) -> Result<Reading> {
    let listed: Vec<String> =
        match bucket.list(eyrie_archive::names::CATALOG).map_ok(|entry| entry.key).try_collect().await {
            Ok(listed) => listed,
            // a directory that does not exist yet is empty
            Err(error) if error.is_not_found() => Vec::new(),
            Err(error) => return Err(error.into()),
        };
    let mut load = Load::new(listed.iter().map(String::as_str), pin);
    loop {
        match load.step() {
            Step::Get(names) => {
                let reads = names.into_iter().map(|name| async move {
                    let content = match bucket.read(name.as_str()).await {
                        Ok(bytes) => Some(bytes.to_vec()),
                        Err(error) if error.is_not_found() => None,
                        Err(error) => return Err(error),
                    };
                    Ok((name, content))
                });
                let mut contents = futures::stream::iter(reads).buffer_unordered(CATALOG_READS);
                while let Some((name, content)) = contents.try_next().await? {
                    load.give(&name, content);
                }
            }
            Step::Done(reading) => return reading.map_err(|cause| unreadable(bucket, &cause)),
        }
    }
}

/// The catalog with the records that were written since it was read, with one request each; `None` if there are none.
///
/// # Errors
/// As [`read`].
#[boxed]
pub async fn read_newer(bucket: &Bucket, known: &Reading) -> Result<Option<Reading>> {
    let (name, mut newer) = (eyrie_archive::names::record, None::<Reading>);
    loop {
        let head = newer.as_ref().unwrap_or(known).catalog.head().seq;
        match bucket.read(name(head.next()).as_str()).await {
            Ok(bytes) if newer.get_or_insert_with(|| known.clone()).catalog.follow(bytes.to_vec()) => {}
            Err(error) if !error.is_not_found() => return Err(error.into()),
            // the next record is also missing if retention has deleted it, or if the archive is gone
            Err(_) if newer.is_some() || bucket.stat(name(head).as_str()).await?.is_some() => return Ok(newer),
            _ => return read(bucket, Some(known.catalog.head())).await.map(Some),
        }
    }
}

fn unreadable(bucket: &Bucket, cause: &eyrie_archive::Error) -> Error {
    let error = Error::from(cause.clone()).context(format!("the archive in {bucket} cannot be used"));
    if error.kind != ErrorKind::ArchiveVanished {
        return error;
    }
    error.advise(format!(
        "check the address; if the archive was really deleted, remove {} from the folder `pins` in `state` (by default \
         ~/.local/state/eyrie) to start a new one",
        PinFile::name(bucket)
    ))
}

/// The only writer of an archive.
#[derive(Debug)]
pub struct Writer {
    bucket: Bucket,
    catalog: Catalog,
    me: WriterId,
    /// Set when another writer's record was found; no further writes are made.
    fenced: bool,
    pin: Option<PinFile>,
    pinned_at: Option<Instant>,
    pin_error: Option<String>,
    wrote_at: Instant,
}

impl Writer {
    /// Opens the archive, or creates one described by `opened`, and becomes its writer.
    ///
    /// # Errors
    /// The archive can't be used. [`ErrorKind::WriterActive`] if another writer appears to be active, unless
    /// `take_over` is set.
    #[boxed]
    pub async fn open(bucket: &Bucket, opened: &Opened, options: &OpenOptions) -> Result<Self> {
        match read(bucket, options.pinned()).await {
            Ok(reading) => Self::take_over(bucket, reading, Some(&opened.sealed_to), options).await,
            Err(error) if error.kind == ErrorKind::NoArchive && !options.must_exist => {
                Self::create(bucket, opened, options).await
            }
            Err(error) => Err(error),
        }
    }

    /// Becomes the writer of an existing archive.
    ///
    /// # Errors
    /// As [`Writer::open`]; also if there is no archive.
    #[boxed]
    pub async fn join(bucket: &Bucket, options: &OpenOptions) -> Result<Self> {
        let reading = read(bucket, options.pinned()).await?;
        Self::take_over(bucket, reading, None, options).await
    }

    async fn take_over(
        bucket: &Bucket,
        reading: Reading,
        sealed_to: Option<&Vec<String>>,
        options: &OpenOptions,
    ) -> Result<Self> {
        let damaged = !reading.damage.is_empty();
        let catalog = if damaged && options.accept_damage {
            reading.catalog
        } else {
            reading.whole().map_err(|cause| unreadable(bucket, &cause))?
        };
        if !options.take_over {
            check_inactive(&catalog)?;
        }
        let sealed_to = sealed_to.unwrap_or(&catalog.sealed_to().to_vec()).clone();
        let mut writer = Self::new(bucket, catalog, ids::writer_id(), options);
        let why = if options.take_over { "asked to take over" } else { "a new run" };
        writer.append(writer.take_over_record(why, sealed_to)).await?;
        if damaged {
            writer.checkpoint().await?;
        }
        writer.keep_pin(damaged);
        Ok(writer)
    }

    fn new(bucket: &Bucket, catalog: Catalog, me: WriterId, options: &OpenOptions) -> Self {
        let pin = options.pin.clone();
        let pin_error = pin.as_ref().and_then(|pin| pin.read().err()).map(|error| error.to_string());
        let (bucket, wrote_at) = (bucket.clone(), Instant::now());
        Self { bucket, catalog, me, fenced: false, pin, pinned_at: None, pin_error, wrote_at }
    }

    fn take_over_record(&self, why: &str, sealed_to: Vec<String>) -> RecordBody {
        RecordBody::WriterTookOver(WriterTookOver {
            fence: self.catalog.fence().saturating_add(1),
            was: self.catalog.writer().clone(),
            why: why.into(),
            sealed_to,
        })
    }

    async fn create(bucket: &Bucket, opened: &Opened, options: &OpenOptions) -> Result<Self> {
        let me = ids::writer_id();
        let archive = ArchiveId::new(ids::random_hex(16)).expect("hex digits are a valid archive id");
        let draft = Catalog::open(archive, me.clone(), now(), opened.clone())?;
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
            let record = self.take_over_record("still at work", self.catalog.sealed_to().to_vec());
            return self.append(record).await;
        }
        let next = eyrie_archive::names::record(self.catalog.head().seq.next());
        if self.fenced || self.bucket.stat(next.as_str()).await?.is_some() {
            self.fenced = true;
            return Err(taken_over(&self.bucket, &self.me, &next).await);
        }
        Ok(())
    }

    /// Updates the pin file with the newest record. [`Writer::take_pin_error`] returns an error, if any.
    pub fn keep_pin(&mut self, accepted: bool) {
        if let Some(pin) = &self.pin {
            self.pinned_at = Some(Instant::now());
            if let Err(error) = pin.keep(&self.catalog, accepted) {
                self.pin_error = Some(error.to_string());
            }
        }
    }

    /// Returns the error of the pin file, once.
    pub fn take_pin_error(&mut self) -> Option<String> {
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

    async fn write(&mut self, what: RecordBody) -> Result<()> {
        if self.fenced {
            let next = eyrie_archive::names::record(self.catalog.head().seq.next());
            return Err(taken_over(&self.bucket, &self.me, &next).await);
        }
        self.bucket.must_still_have(eyrie_archive::names::record(self.catalog.head().seq).as_str()).await?;
        let draft = self.catalog.draft(&self.me, now(), what)?;
        match self.bucket.create(draft.name().as_str(), draft.bytes().to_vec()).await? {
            Created::New | Created::Same => {
                self.wrote_at = Instant::now();
                Ok(self.catalog.commit(draft)?)
            }
            Created::Conflict => {
                self.fenced = true;
                Err(taken_over(&self.bucket, &self.me, &draft.name()).await)
            }
        }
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
    let seq = eyrie_archive::names::record_seq(name.as_str()).map_or(0, |seq| seq.0);
    let by = match bucket.read(name.as_str()).await {
        Ok(bytes) => match eyrie_archive::codec::decode_record(&bytes) {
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

/// Fails if another writer is active. This is only a courtesy: the conditional write is what guarantees a single
/// writer.
fn check_inactive(catalog: &Catalog) -> Result<()> {
    let now = now();
    let quiet = now.since(catalog.head_at_ms());
    let by = catalog.writer();
    if u128::from(quiet) >= WRITER_QUIET.as_millis() || is_dead(by) {
        return Ok(());
    }
    let quiet_secs = now.0.saturating_sub(catalog.head_at_ms().0) / 1000;
    Err(writer_active(by, quiet_secs))
}

/// `quiet_secs`: age of the writer's last record by this machine's clock; negative if its clock is ahead.
fn writer_active(by: &WriterId, quiet_secs: i64) -> Error {
    let (age, next) = if quiet_secs < -CLOCKS_APART_SECS {
        (
            format!("{} s ahead of this machine's clock", quiet_secs.unsigned_abs()),
            "correct the clocks of both machines; or, if you know that this writer is dead, add --take-over".to_owned(),
        )
    } else {
        let (quiet_secs, limit) = (quiet_secs.max(0).unsigned_abs(), WRITER_QUIET.as_secs());
        let next = format!(
            "if this writer has ended, wait {} s more (on another machine it counts as active until then); if it is \
             running, stop it; or, if you know that it is dead, add --take-over",
            limit.saturating_sub(quiet_secs)
        );
        (format!("{quiet_secs} s old"), next)
    };
    let cause = format!("the archive is being written by {by}, whose last record is {age}");
    Error::new(ErrorKind::WriterActive, cause).advise(next)
}

/// Whether the writer was a process of this machine that has exited, or is this process.
fn is_dead(writer: &WriterId) -> bool {
    let Some((host, pid)) = ids::host_and_pid(writer) else { return false };
    host == ids::host() && (pid == std::process::id() || !Path::new(&format!("/proc/{pid}")).exists())
}

pub(crate) fn now() -> UnixMillis {
    UnixMillis(i64::try_from(TimeMs::now().0).unwrap_or(i64::MAX))
}

/// Converts a hash to the archive's type.
pub(crate) fn sha(bytes: [u8; 32]) -> Sha256 {
    Sha256(bytes)
}

#[cfg(test)]
mod tests {
    use eyrie_archive::record::Source;

    use super::*;

    #[test]
    fn a_writer_elsewhere_is_left_alone_for_a_minute_by_whatever_clock() {
        let check = |ago_secs: i64| {
            let source = Source { cluster: "00000000000000aa".into(), milvus_roots: Vec::new(), objects: false };
            let at = UnixMillis(now().0 - ago_secs * 1000);
            let (id, writer) = (ArchiveId::new("a").unwrap(), WriterId::new("elsewhere:1:a").unwrap());
            let draft = Catalog::open(id, writer, at, Opened { source, sealed_to: Vec::new() }).unwrap();
            check_inactive(&Catalog::begin(draft).unwrap()).map_err(|error| error.to_string())
        };
        assert_eq!(check(61), Ok(()));
        let why = check(20).unwrap_err();
        assert!(
            why.contains("elsewhere:1:a") && why.contains("wait 40 s more") && why.contains("--take-over"),
            "{why}"
        );
        // a clock that was set back must not cause an hour of waiting
        let why = check(-3600).unwrap_err();
        assert!(why.contains(" s ahead of") && why.contains("--take-over") && !why.contains("wait"), "{why}");
    }
}
