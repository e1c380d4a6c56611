//! The files of a request, for both sides.
//!
//! A request's name begins with a hash of the writer that it is for, so no other writer executes it. The response file
//! is created only if its name is free: by the writer to accept the request, or by the sender to withdraw it.

use std::time::{Duration, Instant};

use eyrie_archive::running_backup::FOLDER;
use eyrie_archive::unguarded::catalog::{self, is_dead};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::{Sha256, WriterId};
use eyrie_object_storage::bucket::{Bucket, Created};
use eyrie_object_storage::ids;
use eyrie_text::{Advice, ArchiveFlags, safe_text};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Request;
use crate::maintenance::if_found;

const REQUEST: &str = ".request";
const RESPONSE: &str = ".response";

/// Interval at which the sender reads the response.
const RESPONSE_POLL: Duration = Duration::from_millis(200);
/// Interval at which the writer shows that it still works on a request.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(3);
/// Time without a heartbeat after which the sender stops waiting.
const HEARTBEAT_LIMIT: Duration = Duration::from_secs(30);
/// Largest request or response: the plan of an expiry has an item for each file of the archive.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// The content of a response file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Response {
    Withdrawn,
    /// The number increases with each heartbeat.
    Working(u64),
    Done(Value),
    Failed {
        what: String,
        next: String,
        /// `next` as [`Advice`], whose commands get the flags of the sender.
        remedy: Option<Advice>,
    },
}

/// What became of a request.
#[derive(Debug)]
pub(super) enum Delivery {
    /// The writer executed it, with this result.
    Done(Value),
    /// The writer did not accept it, and never will.
    Withdrawn,
    /// The writer accepted it and stopped responding.
    Interrupted,
}

/// Sends a request and waits for its result. Withdraws it if it is not accepted within `limit`.
pub(super) async fn send(bucket: &Bucket, to: &WriterId, request: &Request, limit: Duration) -> Result<Delivery> {
    let name = format!("{}{}", prefix(to), ids::random_hex(8));
    bucket.put(&format!("{name}{REQUEST}"), encode(request)).await?;
    let delivery = await_response(bucket, to, &format!("{name}{RESPONSE}"), limit).await;

    // The request goes first, so that a writer that comes late finds none. The writer removes what is left.
    if bucket.delete(&format!("{name}{REQUEST}")).await.is_ok() {
        let _ = bucket.delete_updated(&format!("{name}{RESPONSE}")).await;
    }
    delivery
}

async fn await_response(bucket: &Bucket, to: &WriterId, file: &str, limit: Duration) -> Result<Delivery> {
    let mut heartbeat = None;
    let mut changed_at = Instant::now();
    loop {
        tokio::time::sleep(RESPONSE_POLL).await;
        let has_exited = is_dead(to);
        let bytes = bucket.read_updated(file, FILE_BYTES_MAX).await?;
        let response = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());

        match response {
            Some(Response::Done(result)) => return Ok(Delivery::Done(result)),
            Some(Response::Failed { what, next, remedy }) => {
                return Err(read_failure(what, next, remedy).context(format!("the archive's writer {to} reports")));
            }
            Some(Response::Working(count)) if heartbeat != Some(count) => {
                heartbeat = Some(count);
                changed_at = Instant::now();
            }
            None if heartbeat.is_none() && (has_exited || changed_at.elapsed() >= limit) => {
                if bucket.create(file, encode(&Response::Withdrawn)).await? != Created::Conflict {
                    return Ok(Delivery::Withdrawn);
                }
                heartbeat = Some(u64::MAX);
            }
            _ if has_exited || changed_at.elapsed() >= HEARTBEAT_LIMIT => return Ok(Delivery::Interrupted),
            _ => {}
        }
    }
}

/// The error that a response stands for.
fn read_failure(what: String, next: String, remedy: Option<Advice>) -> Error {
    Error::new(ErrorKind::Internal, what).advise(remedy.unwrap_or_else(|| next.into()))
}

/// The names of all files of requests and responses.
pub(crate) async fn list(bucket: &Bucket) -> Result<Vec<String>> {
    Ok(catalog::list(bucket, FOLDER).await?.into_iter().map(|entry| entry.key).collect())
}

/// Whether the file is a request to this writer.
pub(crate) fn is_request_to(writer: &WriterId, file: &str) -> bool {
    file.starts_with(&prefix(writer)) && file.ends_with(REQUEST)
}

/// Accepts the request in `file` unless it was withdrawn, executes it, and stores the result.
pub(crate) async fn respond<F>(bucket: &Bucket, file: &str, execute: impl FnOnce(Request) -> F) -> Result<()>
where
    F: Future<Output = Result<Value>>,
{
    let response_file = format!("{}{RESPONSE}", file.trim_end_matches(REQUEST));
    if bucket.create(&response_file, encode(&Response::Working(0))).await? == Created::Conflict {
        return Ok(());
    }
    let Some(bytes) = if_found(bucket.read_max(file, FILE_BYTES_MAX).await)? else {
        return Ok(bucket.delete(&response_file).await?);
    };

    let (ended, mut has_ended) = tokio::sync::oneshot::channel::<()>();
    let work = async {
        let _ended = ended;
        execute(serde_json::from_slice(&bytes).map_err(unknown_request)?).await
    };
    // a heartbeat is never cancelled: it could arrive after the result, and replace it
    let heartbeats = async {
        let mut count = 0;
        while tokio::time::timeout(HEARTBEAT_EVERY, &mut has_ended).await.is_err() {
            count += 1;
            let _ = bucket.update(&response_file, encode(&Response::Working(count)).into()).await;
        }
    };
    let response = tokio::join!(work, heartbeats).0.map_or_else(|error| describe_failure(&error), Response::Done);
    Ok(bucket.update(&response_file, encode(&response).into()).await?)
}

fn describe_failure(error: &Error) -> Response {
    Response::Failed {
        what: safe_text(&error.what()),
        next: error.next_step(ArchiveFlags::NONE),
        remedy: error.advice(),
    }
}

fn unknown_request(cause: serde_json::Error) -> Error {
    Error::new(ErrorKind::Request, format!("the request cannot be read: {cause}"))
        .advise("use the same release of eyrie as the running backup")
        .caused_by(cause)
}

fn prefix(writer: &WriterId) -> String {
    format!("{FOLDER}{}-", &Sha256::of(writer.as_str().as_bytes()).to_string()[..16])
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("values with string keys always serialize to JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receive(file: &[u8]) -> Error {
        let Response::Failed { what, next, remedy } = serde_json::from_slice(file).unwrap() else { unreachable!() };
        read_failure(what, next, remedy)
    }

    #[test]
    fn the_advice_in_a_response_gets_the_flags_of_the_sender() {
        let sent = describe_failure(&Error::new(ErrorKind::IndexDamaged, "damaged"));
        let flags = [("--archive", "far".to_owned())].into_iter().collect();
        assert_eq!(receive(&encode(&sent)).next_step(&flags), "run `eyrie backup verify --repair --archive far`");
    }
}
