//! Copies an archive to a replica, in rounds that the crate `catalog` plans.
//!
//! ```text
//! read the origin ─▶ plan ─▶ copy files, each checked against its hash ─▶ records; the last one commits the round
//! ```
//! The origin is only read, and no private key is needed. The copier writes as a guest, so a backup that continues
//! the replica replaces it at once.

mod cached_index;
mod pack_transfer;
mod round;
pub(crate) mod transfer;

use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::running_backup::{is_active, is_backup_running, refuse_migration};
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::catalog::{self, OpenOptions, Writer, is_guest};
use eyrie_archive::{Archive, Error, ErrorKind, Result, progress, traces};
use eyrie_catalog::holds::Label;
use eyrie_catalog::limits::RECORD_BYTES_MAX;
use eyrie_catalog::record::Opened;
use eyrie_catalog::replica::{self, Unusable};
use eyrie_catalog::{Catalog, Cause, Policy, Reading, RecordBody, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use eyrie_text::{advice, command, command_name};
use serde::Serialize;

use self::round::{ObjectState, Round};
use super::expire::{self, ExpiryResult};
use super::requests::append_results;
use super::verify::{CheckDepth, verify};

/// Time after which files that were damaged in the origin are read again.
const UNUSABLE_RETRY_AFTER: Duration = Duration::from_secs(600);
/// Interval at which a sample of the replica's files is looked up.
const PROBE_EVERY: Duration = Duration::from_secs(300);
/// Rounds in a row that the origin's retention or another command may interrupt.
const ATTEMPTS_MAX: u32 = 8;

/// The result of a round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct CopyReport {
    /// Files that were copied.
    pub files: u64,
    /// The size of the copied files in bytes.
    pub bytes: u64,
    /// Damaged files of the replica that are intact again.
    pub repaired: u64,
    /// Files that were not copied because they are damaged in the origin, each with its damage.
    pub unusable: Vec<String>,
    /// The files of `unusable` that the replica's catalog does not list as damaged, and that last: data of the origin that
    /// the replica lacks.
    #[serde(skip)]
    pub lacking: Vec<String>,
    /// The holds whose points the replica can't restore. Each has an entry in `lacking`.
    #[serde(skip)]
    pub lost_holds: Vec<Label>,
}

/// Keeps one replica up to date. Between rounds, it remembers both catalogs and both object indexes, so
/// that a round compares only what has changed.
#[derive(Debug)]
pub struct Copier {
    origin: Archive,
    replica: Bucket,
    options: OpenOptions,
    reading: Option<Reading>,
    writer: Option<Writer>,
    objects: ObjectState,
    unusable: Unusable,
    unusable_since: Instant,
    /// When the replica's files were last looked up.
    probed_at: Option<Instant>,
    /// What was wrong with them, and could not be repaired.
    fault: Option<String>,
}

impl Copier {
    /// Creates a copier without accessing either bucket. `options` are those of the replica.
    pub fn new(origin: Archive, replica: Bucket, options: OpenOptions) -> Self {
        Self {
            origin,
            replica,
            options,
            reading: None,
            writer: None,
            objects: ObjectState::default(),
            unusable: Unusable::new(),
            unusable_since: Instant::now(),
            probed_at: None,
            fault: None,
        }
    }

    /// Continues with other connections, for example after secrets were replaced.
    pub fn reconnect(&mut self, origin: Bucket, replica: Bucket) {
        self.origin.reconnect(origin);
        self.replica = replica;
        (self.reading, self.writer) = (None, None);
    }

    /// The replica, with the pin of this configuration and without private keys.
    pub fn replica(&self, config: &Config) -> Archive {
        unguarded::open_with_pin(config, self.replica.clone())
    }

    /// The address of the replica.
    pub fn address(&self) -> String {
        self.replica.to_string()
    }

    /// The replica's catalog; `None` before the first round, and after an error.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.writer.as_ref().map(Writer::catalog)
    }

    /// Brings the replica up to the origin's present state. Creates it if its bucket has no archive.
    ///
    /// # Errors
    /// The replica then has the state of the previous round. [`ErrorKind::Request`] if it does not belong to the origin.
    #[boxed(?Send)]
    pub async fn copy(&mut self, reporter: &Reporter) -> Result<CopyReport> {
        if self.unusable_since.elapsed() >= UNUSABLE_RETRY_AFTER {
            self.unusable.clear();
            self.unusable_since = Instant::now();
        }

        let mut report = CopyReport::default();
        let mut has_verified = false;
        for _ in 0..ATTEMPTS_MAX {
            match self.attempt(&mut report, reporter).await {
                Ok(true) => {
                    if self.probed_at.is_none_or(|at| at.elapsed() >= PROBE_EVERY) {
                        self.probe().await?;
                        if self.fault.is_some() && !std::mem::replace(&mut has_verified, true) {
                            self.record_lost_files(reporter).await?;
                            continue;
                        }
                        self.probed_at = Some(Instant::now());
                    }
                    report.lacking.extend(self.fault.clone());
                    for (label, description) in self.catalog().into_iter().flat_map(find_lost_holds) {
                        report.lost_holds.push(label);
                        report.lacking.push(description);
                    }
                    report.unusable.extend(report.lacking.iter().cloned());
                    return Ok(report);
                }
                Ok(false) => {}
                Err(error) if error.kind == ErrorKind::TakenOver => {}
                Err(error) => {
                    return Err(error.context(format!(
                        "cannot copy {} to {}",
                        self.origin.unguarded().bucket(),
                        self.replica
                    )));
                }
            }
        }
        let cause = format!("the copy to {} was interrupted {ATTEMPTS_MAX} times by other commands", self.replica);
        Err(Error::new(ErrorKind::Internal, cause))
    }

    /// A round only compares catalogs, so it does not notice that the replica's bucket was emptied.
    async fn probe(&mut self) -> Result<()> {
        let Some(catalog) = self.catalog() else { return Ok(()) };
        let found =
            unguarded::open_for_writer(&self.replica, &self.options).probe(catalog).await.map_err(about_replica)?;
        self.fault = found.map(|files| format!("in the replica, {files}"));
        Ok(())
    }

    /// Records all files that the replica has lost, so that the next round copies them again.
    async fn record_lost_files(&mut self, reporter: &Reporter) -> Result<()> {
        self.fault.iter().for_each(|fault| reporter.warn(format!("{fault}; checking all files of the replica now")));
        let replica = unguarded::open_for_writer(&self.replica, &self.options);
        let report =
            verify(&replica, CheckDepth::Structure, &progress::Reporter::none()).await.map_err(about_replica)?;
        self.record(report.records()).await
    }

    /// Records the results of a verification of the replica.
    ///
    /// # Errors
    /// The replica can't be written.
    #[boxed(?Send)]
    pub async fn record(&mut self, results: Vec<RecordBody>) -> Result<()> {
        let mut writer = self.take_writer().await?;
        append_results(&mut writer, results).await?;
        self.writer = Some(writer);
        Ok(())
    }

    /// Applies a retention policy to the replica.
    ///
    /// # Errors
    /// As [`expire::expire`].
    #[boxed(?Send)]
    pub async fn expire(&mut self, policy: &Policy) -> Result<ExpiryResult> {
        // the writer in memory does not notice records that were lost since it has read them
        self.writer = None;
        let mut writer = self.take_writer().await?;
        let outcome = expire::expire(&mut writer, policy, &progress::Reporter::none()).await?;
        self.writer = Some(writer);
        Ok(outcome)
    }

    /// Returns `false` if the origin has deleted files of the plan meanwhile.
    async fn attempt(&mut self, report: &mut CopyReport, reporter: &Reporter) -> Result<bool> {
        let known = self.reading.take();
        let reading = self.read_origin(known).await?;
        let origin = &reading.catalog;
        let mut writer = self.join(origin).await?;

        let round = Round {
            origin: &self.origin,
            catalog: origin,
            writer: &mut writer,
            objects: &mut self.objects,
            unusable: &mut self.unusable,
            report,
            reporter,
        };
        let is_done = round.run().await?;

        writer.keep_pin(false);
        if let Some(problem) = writer.take_pin_error() {
            reporter.warn(problem.to_string());
        }
        (self.reading, self.writer) = (Some(reading), Some(writer));
        Ok(is_done)
    }

    /// A catalog with lost records may lack objects without saying so, and is not copied.
    async fn read_origin(&self, known: Option<Reading>) -> Result<Reading> {
        let reading = match known {
            Some(known) => self.origin.read_newer_catalog(&known).await?.unwrap_or(known),
            None => self.origin.read_catalog().await?,
        };

        let damage = reading.damage.iter().find(|damage| !damage.is_of_checkpoint());
        let lost = || reading.catalog.lost_records().next().map(|seq| format!("catalog record {seq} is lost"));
        match damage.map(ToString::to_string).or_else(lost) {
            None => Ok(reading),
            Some(what) => {
                Err(Error::new(ErrorKind::CatalogDamaged, format!("the original archive is damaged: {what}")).advise(
                    concat!("run `", command_name!("verify"), "` on the original archive; the replica keeps its data"),
                ))
            }
        }
    }

    async fn read_replica(&self) -> Result<Reading> {
        unguarded::open_for_writer(&self.replica, &self.options).read_catalog().await
    }

    /// Becomes the replica's writer. Writes nothing unless the replica belongs to this origin.
    async fn join(&mut self, origin: &Catalog) -> Result<Writer> {
        let mut writer = match self.current_writer().await? {
            Some(writer) => {
                self.check_lineage(origin, writer.catalog()).await?;
                writer
            }
            None => match self.read_replica().await {
                Err(error) if error.kind == ErrorKind::NoArchive => self.create(origin).await?,
                reading => {
                    let reading = reading.map_err(about_replica)?;
                    self.check_lineage(origin, &reading.catalog).await?;
                    // the origin's agent also copies to this replica
                    if reading.catalog.needs_migration() && origin.needs_migration() && is_backup_running(origin) {
                        return Err(refuse_migration(origin));
                    }
                    self.visit(reading).await?
                }
            },
        };

        if writer.catalog().replica().is_none() {
            let record = replica::first_record(origin, writer.catalog());
            writer.append(record).await?;
        }
        Ok(writer)
    }

    async fn create(&self, origin: &Catalog) -> Result<Writer> {
        traces::check_unused(&self.replica, false).await.map_err(about_replica)?;
        let source = origin.current().source.clone();
        let opened =
            Opened { source, sealed_to: origin.sealed_to().to_vec(), program: Some(eyrie_text::build::name()) };
        Writer::create_as_guest(&self.replica, &opened, &self.options).await
    }

    async fn visit(&self, reading: Reading) -> Result<Writer> {
        // a round may need a name again that is about to be deleted
        let catalog = &reading.catalog;
        if catalog.unswept().next().is_some() && is_active(catalog) && is_guest(catalog.writer()) {
            let cause = format!("{} is applying the retention policy to the replica", catalog.writer());
            return Err(Error::new(ErrorKind::WriterActive, cause).advise("wait until that process has ended"));
        }

        Writer::visit(&self.replica, reading, &self.options).await.map_err(|error| match error.kind {
            ErrorKind::CatalogDamaged => about_replica(error.advise(advice!(
                "to continue despite the damage, run `{}` with --accept-damage; to see the damage, run `{}`",
                command_name!("copy").to_owned(),
                command!("verify")
            ))),
            ErrorKind::WriterActive => error.advise("make sure that no backup uses the replica as its archive"),
            _ => error,
        })
    }

    async fn check_lineage(&self, origin: &Catalog, replica: &Catalog) -> Result<()> {
        check_continuity(&self.origin, origin, replica).await?;
        // a backup is about to record its first snapshot here
        if replica.replica().is_some() || is_guest(replica.writer()) { Ok(()) } else { Err(no_replica()) }
    }

    /// The writer of the last round, unless another one has written since.
    async fn current_writer(&mut self) -> Result<Option<Writer>> {
        let Some(writer) = self.writer.take() else { return Ok(None) };
        match writer.fence().check().await {
            Err(error) if error.kind == ErrorKind::TakenOver => Ok(None),
            checked => checked.map(|()| Some(writer)),
        }
    }

    /// A writer for work that does not need the origin.
    async fn take_writer(&mut self) -> Result<Writer> {
        if let Some(writer) = self.current_writer().await? {
            return Ok(writer);
        }
        let reading = self.read_replica().await?;
        if reading.catalog.replica().is_none() {
            return Err(no_replica().context(&self.replica));
        }
        self.visit(reading).await
    }
}

/// A copy works on two archives, and the commands in advice would otherwise mean the origin.
fn about_replica(error: Error) -> Error {
    if !matches!(error.kind, ErrorKind::CatalogDamaged | ErrorKind::Damaged) {
        return error;
    }
    error.advise_further(". To run a command on the replica, use --replica NAME or --archive ADDRESS")
}

/// Checks that a copy can continue the replica. `origin` is the catalog of `archive`, read after that of the replica.
///
/// # Errors
/// A copy would remove what only the replica has, or the archive's bucket has failed.
pub async fn check_continuity(archive: &Archive, origin: &Catalog, replica: &Catalog) -> Result<()> {
    replica::check_origin(origin, replica)?;
    replica::check_stranded_copies(origin, replica)?;
    let Some(position) = replica.replica().and_then(|known| known.position) else { return Ok(()) };
    let name = names::record(position.head.seq);
    if let Some(content) = catalog::read_file(archive.unguarded().bucket(), &name, RECORD_BYTES_MAX as u64).await? {
        replica::check_pinned_record(replica, &content)?;
    }
    Ok(())
}

fn no_replica() -> Error {
    Error::new(ErrorKind::Request, "this location contains an archive that is not a replica")
        .advise("choose an empty bucket, prefix or directory for the replica")
}

/// A replica does not copy again what its own retention has deleted.
fn find_lost_holds(replica: &Catalog) -> Vec<(Label, String)> {
    let lost = replica.holds().filter_map(|hold| {
        let verdict = replica.verdict(replica.timeline(hold.held.timeline)?, hold.held.revision);
        let label = hold.held.label;
        let description = match verdict.lost.as_ref()? {
            // a snapshot that has expired without a change log leaves no trace, like a lost record
            Cause::Expired | Cause::RecordsLost => {
                format!("the replica no longer has the point in time of the hold {label}")
            }
            Cause::Gap { .. } | Cause::Damaged { .. } => format!("in the replica, the hold {label} {verdict}"),
        };
        Some((label, description))
    });
    lost.collect()
}
