//! Lets `verify`, `expire` and `drill` change an archive without disturbing its backup.
//!
//! ```text
//! no backup runs:  the command writes as a guest; a backup that starts replaces it, and the command begins again
//! a backup runs:   command ─▶ requests/NAME.request ─▶ the backup executes it ─▶ requests/NAME.response ─▶ command
//! ```

pub(crate) mod files;

use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use eyrie_archive::limits::WRITER_QUIET;
use eyrie_archive::running_backup::{is_active, refuse_migration};
use eyrie_archive::unguarded::catalog::{Writer, is_dead, is_guest};
use eyrie_archive::unguarded::index::rebuild::Rebuilt;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::retention::check_forget;
use eyrie_catalog::{Catalog, Policy, RecordBody, WriterId};
use serde::{Deserialize, Serialize};

use self::files::Delivery;

/// Time for an active backup to accept a request: several of its polls.
const ACCEPT_LIMIT: Duration = Duration::from_secs(15);
/// Like `ACCEPT_LIMIT`, for a writer that has been silent for long. It has probably ended, but may only lack its source.
const ACCEPT_LIMIT_IF_SILENT: Duration = Duration::from_secs(5);
/// How long a command waits for another guest before it takes over; that one then begins again.
const GUEST_WAIT: Duration = Duration::from_secs(10);
/// Pause between two checks whether that guest has ended.
const GUEST_POLL: Duration = Duration::from_millis(250);
/// Changes of the writer after which a command gives up.
const WRITER_CHANGES_MAX: u32 = 8;

/// What a command requests from the running backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Append the records of `verify`, `drill`, `hold`, `release`, `keys` and `forget`, or of the deletions for `expire`.
    Record(Vec<RecordBody>),
    /// Apply this retention policy.
    Expire(Policy),
    /// Start to copy these damaged objects again.
    Repair(Vec<String>),
    /// Record this index; the result is whether it was still valid.
    RecordIndex(Box<Rebuilt>),
}

/// How a request is executed.
pub(crate) enum Route {
    /// No backup runs: the caller executes it with this writer.
    Direct(Box<Writer>),
    /// The running backup has executed it, with this result.
    Served(serde_json::Value),
}

/// Records the results of verifications and drills, directly or through the running backup. Skips those about a chain
/// that retention has deleted since.
///
/// # Errors
/// The archive can't be written; [`ErrorKind::WriterActive`] if its writer does not respond.
#[boxed]
pub async fn record(archive: &Archive, records: Vec<RecordBody>) -> Result<()> {
    let request = Request::Record(records.clone());
    let mut attempts = Attempts::default();
    loop {
        let Route::Direct(mut writer) = route(archive, &request).await? else { return Ok(()) };
        let outcome = append_results(&mut writer, records.clone()).await;
        if let Some(outcome) = attempts.finish(&mut writer, outcome) {
            return outcome;
        }
    }
}

/// Appends the records of other commands, unless they no longer apply.
///
/// # Errors
/// A record is rejected, or the archive can't be written.
pub async fn append_results(writer: &mut Writer, records: Vec<RecordBody>) -> Result<()> {
    for record in records {
        if still_applies(writer.catalog(), &record)? {
            writer.append(record).await?;
        }
    }
    Ok(())
}

/// The catalog may have changed since the command read it. A rejection does not end a running backup.
fn still_applies(catalog: &Catalog, record: &RecordBody) -> Result<bool> {
    let rejected = |error: eyrie_catalog::Error| {
        let mut error = Error::from(error);
        error.kind = ErrorKind::RecordRejected;
        error
    };
    match record {
        RecordBody::Verified(verified) => Ok(catalog.full(verified.full).is_some()),
        RecordBody::Drilled(drilled) => Ok(catalog.full(drilled.full).is_some()),
        RecordBody::ObjectsMirrored(repair) if repair.objects == 0 && repair.mirrored_to.is_none() => Ok(true),
        RecordBody::Held(held) => catalog.check_hold(*held).map_err(rejected),
        RecordBody::Released(_) | RecordBody::Acknowledged(_) | RecordBody::Accepted(_) => Ok(true),
        RecordBody::KeysChanged(changed) => super::keys::check_not_in_use(catalog, changed).map(|()| true),
        RecordBody::Expired(forgotten) if forgotten.objects.is_none() => {
            check_forget(catalog, forgotten).map(|()| true).map_err(rejected)
        }
        RecordBody::Swept(swept) => Ok(catalog.unswept().any(|(seq, _)| seq == swept.expired)),
        _ => Err(Error::new(ErrorKind::RecordRejected, "only a backup writes records of this kind")),
    }
}

/// Like [`record`], but the pin is only compared, not moved: the next refresh of a plain copy would remove a pinned record.
///
/// # Errors
/// As [`record`].
pub async fn record_without_pinning(archive: &Archive, records: Vec<RecordBody>) -> Result<()> {
    record(&archive.unguarded().expecting(archive.pinned()).taking_over(false), records).await
}

/// Counts how often a guest was replaced.
#[derive(Default)]
pub(crate) struct Attempts(u32);

impl Attempts {
    /// The final outcome of a guest's work; `None` if it was replaced and should begin again.
    pub(crate) fn finish<T>(&mut self, writer: &mut Writer, outcome: Result<T>) -> Option<Result<T>> {
        writer.keep_pin(false);
        self.0 += 1;
        let was_replaced = outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::TakenOver);
        (!was_replaced || !is_guest(writer.me()) || self.0 >= WRITER_CHANGES_MAX).then_some(outcome)
    }
}

/// Sends a request to the running backup, or becomes the writer if there is none.
#[boxed]
pub(crate) async fn route(archive: &Archive, request: &Request) -> Result<Route> {
    let bucket = archive.unguarded().bucket();
    let options = &archive.writer_options();
    if options.take_over {
        return Ok(Route::Direct(Box::new(Writer::join(bucket, options).await?)));
    }
    let began = Instant::now();
    let mut unresponsive: Option<(WriterId, Delivery)> = None;
    let mut changes = 0;

    while changes < WRITER_CHANGES_MAX {
        let reading = archive.read_catalog().await?;
        let writer = reading.catalog.writer().clone();
        let is_active = is_active(&reading.catalog);
        if is_guest(&writer) && is_active && began.elapsed() < GUEST_WAIT {
            tokio::time::sleep(GUEST_POLL).await;
            continue;
        }

        changes += 1;
        match unresponsive.take().filter(|(asked, _)| *asked == writer) {
            Some((_, delivery)) if is_active => return Err(no_response(&reading.catalog, &delivery)),
            None if !is_guest(&writer) && !is_dead(&writer) => {
                let limit = if is_active { ACCEPT_LIMIT } else { ACCEPT_LIMIT_IF_SILENT };
                // beside an archive of an earlier format, only find out whether a backup runs
                let is_old = reading.catalog.needs_migration();
                let nothing = Request::Record(Vec::new());
                match files::send(bucket, &writer, if is_old { &nothing } else { request }, limit).await? {
                    Delivery::Done(_) if is_old => return Err(refuse_migration(&reading.catalog)),
                    Delivery::Done(result) => return Ok(Route::Served(result)),
                    delivery => unresponsive = Some((writer, delivery)),
                }
            }
            _ => match Writer::visit(bucket, reading, options).await {
                Err(error) if error.kind == ErrorKind::TakenOver => {}
                visited => return visited.map(|writer| Route::Direct(Box::new(writer))),
            },
        }
    }
    let cause =
        format!("the writer of the archive changed {WRITER_CHANGES_MAX} times while this command waited for it");
    Err(Error::new(ErrorKind::Internal, cause))
}

fn no_response(catalog: &Catalog, delivery: &Delivery) -> Error {
    let writer = catalog.writer();
    let silent_secs = UnixMillis::now().since(catalog.head_at_ms()) / 1000;
    if matches!(delivery, Delivery::Interrupted) {
        let cause = format!("the archive's writer {writer} accepted the request, but stopped responding");
        return Error::new(ErrorKind::Internal, cause)
            .advise("resume or stop that process, then run this command again");
    }

    let cause = format!(
        "the archive is being written by {writer}, which did not respond within {} s; its last record is {silent_secs} s \
         old",
        ACCEPT_LIMIT.as_secs()
    );
    Error::new(ErrorKind::WriterActive, cause).advise(format!(
        "if that process is paused, resume it. If it has ended, wait {} s. Then run this command again",
        WRITER_QUIET.as_secs().saturating_sub(silent_secs)
    ))
}
