//! Notifications: a webhook that receives JSON, or a program that receives it on standard input.
//!
//! A notification waits in the [outbox] until its receiver has taken it, and never delays the backup.

pub(crate) mod heartbeat;
mod outbox;
mod services;

use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, Instant};

use eyrie_archive::config::{AgentSection, Config, Target};
use eyrie_basics::UnixMillis;
use eyrie_catalog::assessment::AlarmKind;
use eyrie_object_storage::bucket::cause;
use eyrie_object_storage::ids;
use futures::future::join_all;
use serde::{Deserialize, Serialize};

pub(crate) use self::outbox::Notifications;
use self::services::Service;
use crate::error::AgentError;
use crate::limits::NOTICE_LIMIT;

/// A notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notice {
    /// Machine-readable event name.
    pub event: String,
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarm: Option<AlarmKind>,
    /// Distinguishes alarms of one kind, and jobs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    subject: String,
}

/// Severity of a notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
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

impl Notice {
    fn new(event: &'static str, severity: Severity, text: String, archive: String) -> Self {
        Self {
            event: event.into(),
            severity,
            text,
            archive,
            host: ids::host().to_owned(),
            at_ms: UnixMillis::now().unsigned(),
            alarm: None,
            subject: String::new(),
        }
    }

    fn is_of_same_matter(&self, other: &Self) -> bool {
        (self.alarm, &self.subject) == (other.alarm, &other.subject)
            && (self.alarm.is_some() || self.event == other.event)
    }
}

/// Sends the event `test` to each receiver of `agent.notify`, and one heartbeat. Returns a description of each, with its result.
pub async fn send_test_notice(config: &Config) -> Vec<(String, Result<(), AgentError>)> {
    let text = "This is a test of `agent.notify`. It says nothing about the state of the backup.";
    let notice = Notice::new("test", Severity::Info, text.into(), config.archive.url.to_string());
    let test = async |target| (describe_receiver(target), deliver(target, &notice).await);
    let mut results = join_all(config.agent.notify.iter().map(test)).await;
    if let Some(target) = config.agent.heartbeat_target() {
        results.push((heartbeat::describe(&target), heartbeat::beat(&target).await));
    }
    results
}

/// Names everything that learns of an alarm.
pub(crate) fn list_receivers(agent: &AgentSection) -> Vec<String> {
    let heartbeat = agent.heartbeat_target().as_ref().map(heartbeat::describe);
    agent.notify.iter().map(describe_receiver).chain(heartbeat).collect()
}

/// Names a receiver without the parts that may be secret: the path of a webhook, and the arguments of a program.
fn describe_receiver(target: &Target) -> String {
    match (find_address(target).ok().flatten(), target.command.first()) {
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
    match find_address(target)? {
        Some(url) => post(url, &body, notice).await,
        None => command(&target.command, &body, notice).await,
    }
}

/// `None` for a command.
fn find_address(target: &Target) -> Result<Option<reqwest::Url>, AgentError> {
    let secret = target.webhook_from.as_ref().map(|source| source.resolve()).transpose();
    let secret = secret.map_err(|error| AgentError::Config(error.cause))?;
    let address = target.webhook.as_deref().or(secret.as_ref().map(|secret| secret.reveal()));
    let url = address.map(|address| reqwest::Url::parse(address.trim())).transpose();
    url.map_err(|_| AgentError::Config("the webhook's address is not a URL".into()))
}

/// The client's errors contain the URL, which may be a secret.
fn hide_address(error: reqwest::Error) -> AgentError {
    AgentError::other(cause(error))
}

fn build_client(url: &reqwest::Url) -> Result<reqwest::Client, AgentError> {
    let builder = || begin_client().timeout(NOTICE_LIMIT).redirect(keeping_body());
    // it fails on a system without certificates, which plain HTTP does not need
    let client = match builder().build() {
        Err(_) if url.scheme() == "http" => builder().tls_certs_only([]).build(),
        built => built,
    };
    client.map_err(hide_address)
}

async fn post(mut url: reqwest::Url, plain: &[u8], notice: &Notice) -> Result<(), AgentError> {
    let service = Service::of(&url);
    let body = match service {
        Some(service) => service.prepare(&mut url, notice, UnixMillis::now().unsigned())?.to_string().into_bytes(),
        None => plain.to_vec(),
    };

    let request = build_client(&url)?.post(url).header("content-type", "application/json").body(body);
    let response = request.send().await.map_err(hide_address)?;

    let status = response.status();
    let refusal = match service {
        Some(service) => service.find_refusal(&response.text().await.map_err(hide_address)?),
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
    let event = notice.event.clone();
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
        let why = post(address.parse().unwrap(), b"{}", &notice).await.unwrap_err().to_string();
        assert!(why.contains("refused") && !why.contains(':'), "{why}");
    }
}
