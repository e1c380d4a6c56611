//! Notifications: a webhook that receives JSON, or a program that receives it on standard input.
//!
//! Notifications never delay a backup: they wait in a bounded queue; when it is full, they are counted and dropped.

use std::io::Write;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use eyrie_object_storage::bucket::cause;
use serde::Serialize;
use tokio::sync::mpsc;

use super::status::Status;
use crate::config::Target;
use crate::limits::{NOTICE_ATTEMPTS, NOTICE_LIMIT, NOTICES_WAITING};

/// A notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Notice {
    /// Machine-readable event name.
    pub event: &'static str,
    /// Whether an operator must act.
    pub severity: Severity,
    /// Human-readable message.
    pub text: String,
    /// Address of the archive.
    pub archive: String,
    /// Host name of the agent.
    pub host: String,
    /// Time of the event, in milliseconds since 1970.
    pub at_ms: u64,
}

/// Severity of a notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// A success or a recovery.
    Info,
    /// A failure that is retried automatically.
    Warning,
    /// An operator must act.
    Critical,
}

/// Queue of notifications to send.
#[derive(Debug, Clone)]
pub(super) struct Notifications {
    queue: mpsc::Sender<Notice>,
    status: Arc<Status>,
}

impl Notifications {
    /// Starts delivery to `targets`. The task ends when all senders are dropped and the queue is empty.
    pub(super) fn begin(targets: Vec<Target>, status: Arc<Status>) -> (Self, tokio::task::JoinHandle<()>) {
        let (queue, mut waiting) = mpsc::channel(NOTICES_WAITING);
        let counted = status.clone();
        let task = tokio::spawn(async move {
            while let Some(notice) = waiting.recv().await {
                for target in &targets {
                    if let Err(why) = deliver(target, &notice).await {
                        eprintln!("warning: cannot deliver a notification: {why}");
                        counted.notice_failed();
                    }
                }
            }
        });
        (Self { queue, status }, task)
    }

    /// Queues a notification without blocking.
    pub(super) fn send(&self, notice: Notice) {
        if self.queue.try_send(notice).is_err() {
            self.status.notice_failed();
        }
    }
}

async fn deliver(target: &Target, notice: &Notice) -> Result<(), String> {
    let body = serde_json::to_vec(notice).map_err(|error| error.to_string())?;
    let mut last = String::new();
    for attempt in 1..=NOTICE_ATTEMPTS {
        let outcome = match &target.webhook {
            None if target.webhook_from.is_none() => command(&target.command, &body, notice).await,
            _ => post(target, body.clone()).await,
        };
        match outcome {
            Ok(()) => return Ok(()),
            Err(why) => last = why,
        }
        tokio::time::sleep(Duration::from_secs(u64::from(attempt))).await;
    }
    Err(last)
}

async fn post(target: &Target, body: Vec<u8>) -> Result<(), String> {
    let secret;
    let (address, shown) = match (&target.webhook, &target.webhook_from) {
        (Some(address), _) => (address.as_str(), address.as_str()),
        (None, Some(source)) => {
            secret = source.resolve().map_err(|error| error.cause)?;
            (secret.reveal(), "the webhook")
        }
        (None, None) => return Err("no webhook address is set".into()),
    };
    // the client's errors contain the URL, which may be a secret
    let failed = |error: reqwest::Error| format!("{shown}: {}", cause(error));
    // an error means that a provider is already installed
    let _ = rustls::crypto::ring::default_provider().install_default();
    let client = reqwest::Client::builder().timeout(NOTICE_LIMIT).build().map_err(failed)?;
    let request = client.post(address).header("content-type", "application/json").body(body);
    let response = request.send().await.map_err(failed)?;
    if response.status().is_success() { Ok(()) } else { Err(format!("{shown} returned {}", response.status())) }
}

/// Runs the program on a separate thread, and kills it at the time limit.
async fn command(command: &[String], body: &[u8], notice: &Notice) -> Result<(), String> {
    let (program, arguments) = command.split_first().ok_or("no command is set")?;
    let (program, arguments, body, event) = (program.clone(), arguments.to_vec(), body.to_vec(), notice.event);
    let run = move || {
        let failed = |error: std::io::Error| format!("{program}: {error}");
        let mut command = std::process::Command::new(&program);
        command.args(arguments).env("EYRIE_EVENT", event).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut child = command.spawn().map_err(failed)?;
        if let Some(mut input) = child.stdin.take() {
            // the body fits into the pipe buffer; a program that does not read it is not an error
            let _ = input.write_all(&body);
        }
        let began = Instant::now();
        loop {
            match child.try_wait().map_err(failed)? {
                Some(ended) if ended.success() => return Ok(()),
                Some(ended) => return Err(format!("{program} failed: {ended}")),
                None if began.elapsed() > NOTICE_LIMIT => {
                    let _ = child.kill().and_then(|()| child.wait());
                    return Err(format!("{program} did not finish within {} s and was killed", NOTICE_LIMIT.as_secs()));
                }
                None => std::thread::sleep(Duration::from_millis(50)),
            }
        }
    };
    tokio::task::spawn_blocking(run).await.map_err(|error| error.to_string())?
}
