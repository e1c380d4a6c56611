//! Notifications: a webhook that receives JSON, or a program that receives it on standard input.
//!
//! Notifications never delay a backup: each receiver has a bounded queue; when it is full, they are counted and
//! dropped.

mod services;

use std::io::Write;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use eyrie_archive::config::{Config, Target};
use eyrie_archive::progress::Reporter;
use eyrie_basics::UnixMillis;
use eyrie_object_storage::bucket::cause;
use eyrie_object_storage::ids;
use futures::future::join_all;
use serde::Serialize;
use tokio::sync::mpsc;

use self::services::Service;
use crate::alarms::AlarmKind;
use crate::error::AgentError;
use crate::limits::{NOTICE_ATTEMPTS, NOTICE_LIMIT, NOTICES_WAITING};
use crate::status::Status;

/// A notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Notice {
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
    /// The alarm that begins or ends with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alarm: Option<AlarmKind>,
    /// Distinguishes alarms of one kind, and jobs.
    #[serde(skip)]
    subject: String,
}

/// Severity of a notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Severity {
    /// A success or a recovery.
    Info,
    /// A failure that is retried automatically.
    Warning,
    /// An operator must act.
    Critical,
}

/// Queues of notifications to send, one for each receiver, so that a broken one does not delay the others.
#[derive(Debug, Clone)]
pub(crate) struct Notifications {
    queues: Vec<mpsc::Sender<Notice>>,
    archive: String,
    status: Arc<Status>,
}

impl Notice {
    fn new(event: &'static str, severity: Severity, text: String, archive: String) -> Self {
        Self {
            event,
            severity,
            text,
            archive,
            host: ids::host().to_owned(),
            at_ms: UnixMillis::now().unsigned(),
            alarm: None,
            subject: String::new(),
        }
    }
}

impl Notifications {
    /// Starts delivery to `targets`. The task ends when all clones are dropped and the queues are empty.
    pub(crate) fn begin(
        targets: &[Target],
        archive: String,
        status: &Arc<Status>,
        reporter: &Reporter,
    ) -> (Self, tokio::task::JoinHandle<Vec<()>>) {
        let mut queues = Vec::new();
        let mut deliveries = Vec::new();
        for target in targets {
            let (queue, waiting) = mpsc::channel(NOTICES_WAITING);
            queues.push(queue);
            deliveries.push(deliver_all(target.clone(), waiting, status.clone(), reporter.clone()));
        }
        (Self { queues, archive, status: status.clone() }, tokio::spawn(join_all(deliveries)))
    }

    /// Queues a notification without blocking. An alarm comes with its subject.
    pub(crate) fn send(
        &self,
        event: &'static str,
        severity: Severity,
        text: String,
        alarm: Option<(AlarmKind, String)>,
    ) {
        let (alarm, subject) = alarm.unzip();
        let subject = subject.unwrap_or_default();
        self.enqueue(&Notice { alarm, subject, ..Notice::new(event, severity, text, self.archive.clone()) });
    }

    /// Like `send`, for a result of a job that no alarm reports.
    pub(crate) fn send_of_job(&self, event: &'static str, severity: Severity, text: String, job: &str) {
        self.enqueue(&Notice { subject: job.to_owned(), ..Notice::new(event, severity, text, self.archive.clone()) });
    }

    fn enqueue(&self, notice: &Notice) {
        for queue in &self.queues {
            if queue.try_send(notice.clone()).is_err() {
                self.status.metrics.notices_failed.inc();
            }
        }
    }
}

/// Sends the event `test` to each receiver of `agent.notify`. Returns a description of each, with its result.
pub async fn send_test_notice(config: &Config) -> Vec<(String, Result<(), AgentError>)> {
    let text = "This is a test of `agent.notify`. It says nothing about the state of the backup.";
    let notice = Notice::new("test", Severity::Info, text.into(), config.archive.url.to_string());
    join_all(config.agent.notify.iter().map(async |target| (describe_receiver(target), deliver(target, &notice).await)))
        .await
}

async fn deliver_all(target: Target, mut waiting: mpsc::Receiver<Notice>, status: Arc<Status>, reporter: Reporter) {
    while let Some(notice) = waiting.recv().await {
        if let Err(why) = deliver(&target, &notice).await {
            reporter.warn(format!(
                "cannot deliver the notification {} to {}: {why}",
                notice.event,
                describe_receiver(&target)
            ));
            status.metrics.notices_failed.inc();
        }
    }
}

/// Names a receiver without the parts that may be secret: the path of a webhook, and the arguments of a program.
pub(crate) fn describe_receiver(target: &Target) -> String {
    let secret = target.webhook_from.as_ref().and_then(|source| source.resolve().ok());
    let address = target.webhook.as_deref().or(secret.as_ref().map(|secret| secret.reveal()));
    let url = address.and_then(|address| reqwest::Url::parse(address).ok());
    match (url, target.command.first()) {
        (Some(url), _) => format!("the webhook at {}", url.origin().ascii_serialization()),
        (None, Some(program)) => format!("the command {program}"),
        (None, None) => "the webhook".into(),
    }
}

/// The builder of an HTTP client, with the cryptography that it needs.
pub(crate) fn begin_client() -> reqwest::ClientBuilder {
    // an error means that a provider is already installed
    let _ = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder()
}

async fn deliver(target: &Target, notice: &Notice) -> Result<(), AgentError> {
    let json = serde_json::to_string(notice).map_err(AgentError::other)?;
    let body = eyrie_text::safe_json(&json).into_bytes();
    let mut attempt = 1;
    loop {
        let outcome = match (&target.webhook, &target.webhook_from) {
            (Some(address), _) => post(address, &body, notice).await,
            (None, Some(source)) => match source.resolve() {
                Ok(secret) => post(secret.reveal(), &body, notice).await,
                Err(error) => Err(AgentError::Config(error.cause)),
            },
            (None, None) => command(&target.command, &body, notice).await,
        };
        if outcome.is_ok() || attempt >= NOTICE_ATTEMPTS {
            return outcome;
        }
        tokio::time::sleep(Duration::from_secs(u64::from(attempt))).await;
        attempt += 1;
    }
}

async fn post(address: &str, plain: &[u8], notice: &Notice) -> Result<(), AgentError> {
    let mut url = reqwest::Url::parse(address.trim())
        .map_err(|_| AgentError::Config("the webhook's address is not a URL".into()))?;
    let service = Service::of(&url);
    let body = match service {
        Some(service) => service.prepare(&mut url, notice, UnixMillis::now().unsigned())?.to_string().into_bytes(),
        None => plain.to_vec(),
    };

    // the client's errors contain the URL, which may be a secret
    let failed = |error: reqwest::Error| AgentError::other(cause(error));
    let builder = || begin_client().timeout(NOTICE_LIMIT).redirect(keeping_body());
    // it fails on a system without certificates, which plain HTTP does not need
    let client = match builder().build() {
        Err(_) if url.scheme() == "http" => builder().tls_certs_only([]).build(),
        built => built,
    };
    let client = client.map_err(failed)?;
    let response =
        client.post(url).header("content-type", "application/json").body(body).send().await.map_err(failed)?;

    let status = response.status();
    let refusal = match service {
        Some(service) => service.find_refusal(&response.text().await.map_err(failed)?),
        None => None,
    };
    let detail = match refusal {
        Some(why) => format!(", with the error: {why}"),
        None if status.is_redirection() => {
            "; this redirect would drop the notification, so configure the new address".to_owned()
        }
        None if status.is_success() => return Ok(()),
        None => String::new(),
    };
    Err(AgentError::Rejected(format!("the webhook returned {status}{detail}")))
}

/// After any other redirect, the request would be repeated without its body.
fn keeping_body() -> reqwest::redirect::Policy {
    reqwest::redirect::Policy::custom(|attempt| match attempt.status().as_u16() {
        307 | 308 => reqwest::redirect::Policy::default().redirect(attempt),
        _ => attempt.stop(),
    })
}

/// Runs the program on a separate thread, and kills it at the time limit.
async fn command(command: &[String], body: &[u8], notice: &Notice) -> Result<(), AgentError> {
    let (program, arguments) = command.split_first().ok_or_else(|| AgentError::Config("no command is set".into()))?;
    let program = program.clone();
    let arguments = arguments.to_vec();
    let body = body.to_vec();
    let event = notice.event;
    let run = move || {
        let failed = |error: std::io::Error| AgentError::other(error).context(program.as_str());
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
                Some(ended) => return Err(AgentError::Rejected(format!("{program} failed: {ended}"))),
                None if began.elapsed() > NOTICE_LIMIT => {
                    let _ = child.kill().and_then(|()| child.wait());
                    let why = format!("{program} did not finish within {} s and was killed", NOTICE_LIMIT.as_secs());
                    return Err(AgentError::Unfinished(why));
                }
                None => std::thread::sleep(Duration::from_millis(50)),
            }
        }
    };
    tokio::task::spawn_blocking(run).await.map_err(AgentError::other)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stopped_receiver_is_reported_without_a_chain_of_causes() {
        // holds the port, but does not listen
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = format!("http://{}", socket.local_addr().unwrap());

        let notice = Notice::new("test", Severity::Info, String::new(), String::new());
        let why = post(&address, b"{}", &notice).await.unwrap_err().to_string();
        assert!(why.contains("refused") && !why.contains(':'), "{why}");
    }
}
