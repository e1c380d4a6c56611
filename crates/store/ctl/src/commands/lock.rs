//! `lock`: holds a named lock while a command runs, or until a signal arrives.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::process::Command;
use std::time::Duration;

use eyrie_api::client::{CallError, Session};
use tokio::time::Instant;

use super::concurrency::{Place, leave, read, take_place, wait_turn};
use super::watch::exit_text;
use crate::context::{Context, Link};
use crate::exit::{self, CommandResult, Failure};
use crate::signal::interrupted;

/// The time for releasing a lock, if the command timeout is shorter. A lock that stays blocks others until its lease ends.
const RELEASE_TIME_MIN: Duration = Duration::from_secs(5);

/// `lock NAME [COMMAND …]`
pub(crate) async fn run(mut context: Context) -> CommandResult {
    if context.parsed.args.is_empty() {
        return Err(Failure::args("lock takes a lock name argument and an optional command to execute"));
    }
    let link = context.connect().await?;
    let mut session = Session::begin(&link.client, context.parsed.int("ttl")).await?;
    let stop = interrupted();
    tokio::pin!(stop);
    let place = take_place(&link.client, &context.parsed.args[0], b"", session.lease).await?;
    tokio::select! {
        turn = wait_turn(&link.client, &place) => turn?,
        () = &mut stop => {
            release(&link, &place).await?;
            return Err(Failure::error("context canceled"));
        }
    }
    let held = read(&link.client, &place.key).await?;
    let revision = held.header.as_ref().map(|header| header.revision).unwrap_or_default();
    if held.kvs.is_empty() {
        return Err(Failure::error("mutex: session is expired"));
    }
    if context.parsed.args.len() > 1 {
        return execute(&link, &place, revision, context.parsed.args[1..].to_vec()).await;
    }
    link.printer.get(&held)?;
    tokio::select! {
        () = stop => Ok(release(&link, &place).await?),
        () = session.ended() => Err(Failure::error("session expired")),
    }
}

/// Runs the command, then releases the lock; returns the command's exit status.
async fn execute(link: &Link, place: &Place, revision: i64, words: Vec<Vec<u8>>) -> CommandResult {
    let words: Vec<OsString> = words.into_iter().map(OsString::from_vec).collect();
    let shown = words[0].to_string_lossy().into_owned();
    let mut command = Command::new(&words[0]);
    command
        .args(&words[1..])
        .env("ETCD_LOCK_KEY", OsString::from_vec(place.key.to_vec()))
        .env("ETCD_LOCK_REV", revision.to_string())
        .stdin(std::process::Stdio::null());
    let ended = tokio::task::spawn_blocking(move || command.status()).await;
    let left = release(link, place).await;
    match ended {
        Ok(Ok(status)) if status.success() => Ok(left?),
        Ok(Ok(status)) => Err(Failure::new(status.code().unwrap_or(exit::ERROR), exit_text(status))),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::NotFound && !shown.contains('/') => {
            Err(Failure::error(format!("exec: \"{shown}\": executable file not found in $PATH")))
        }
        Ok(Err(error)) => Err(Failure::error(format!("fork/exec {shown}: {}", crate::go::os_error(&error)))),
        Err(error) => Err(Failure::error(error.to_string())),
    }
}

async fn release(link: &Link, place: &Place) -> Result<(), CallError> {
    leave(&link.client, place, link.deadline().max(Some(Instant::now() + RELEASE_TIME_MIN))).await
}
