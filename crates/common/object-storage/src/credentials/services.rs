//! Calls the services and programs that give credentials, and keeps their answers, which the libraries drop.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use parking_lot::Mutex;
use reqsign_core::{CommandExecute, CommandOutput, Context, Env, HttpSend, StaticEnv};
use reqsign_file_read_tokio::TokioFileRead;

use super::chain::Standing;
use crate::backends::http::{cause, is_transient, local_client};
use crate::limits::{CREDENTIALS_CALL_LIMIT, CREDENTIALS_PROCESS_LIMIT};
use crate::store_error::StoreError;

/// Characters of a refusal that a message shows.
const ANSWER_CHARS_MAX: usize = 400;

/// Variables, files, programs and HTTP, for the providers of credentials.
pub(super) struct Services {
    pub(super) context: Context,
    last_failure: Arc<Mutex<Option<Failure>>>,
}

/// How a request for credentials has failed.
#[derive(Debug)]
pub(super) enum Failure {
    NoResponse(String),
    Refused { status: StatusCode, text: String },
}

impl Services {
    /// # Errors
    /// `AWS_ENDPOINT_URL_STS` is invalid.
    pub(super) fn new(http: &reqwest::Client, env: &StaticEnv) -> Result<Self, StoreError> {
        let parse = |url: String| {
            url.parse().map_err(|_| StoreError::config(format!("AWS_ENDPOINT_URL_STS is not a URL: {url}")))
        };
        let sts = env.var("AWS_ENDPOINT_URL_STS").map(parse).transpose()?;
        let last_failure = Arc::<Mutex<Option<Failure>>>::default();
        let sender = Sender { http: http.clone(), local: local_client()?, last_failure: last_failure.clone(), sts };
        let context = Context::new().with_file_read(TokioFileRead).with_env(env.clone()).with_http_send(sender);
        Ok(Self { context: context.with_command_execute(Shell { path: env.var("PATH") }), last_failure })
    }

    /// The failure of the last request, if it has failed since the last call.
    pub(super) fn take_failure(&self) -> Option<Failure> {
        self.last_failure.lock().take()
    }

    /// Whether any of these variables is set.
    pub(super) fn has_any(&self, variables: &[&str]) -> bool {
        variables.iter().any(|name| self.context.env_var(name).is_some())
    }

    /// The standing of the metadata service of Google or Azure, which an agent on the node provides to pods.
    pub(super) fn standing_of_machine(&self) -> Standing {
        if self.has_any(&["KUBERNETES_SERVICE_HOST"]) { Standing::AmbientInPod } else { Standing::Ambient }
    }
}

impl Failure {
    /// Azure's metadata service responds with 410 while it is updated, and AWS's token service with 400 if the issuer of a
    /// token does not respond.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::NoResponse(_) => true,
            Self::Refused { status, text } => {
                is_transient(*status) || *status == StatusCode::GONE || text.contains("IDPCommunicationError")
            }
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoResponse(cause) => f.write_str(cause),
            Self::Refused { status, text } => write!(f, "HTTP status {}: {text}", status.as_u16()),
        }
    }
}

/// Runs `az`, and the program of `credential_process`.
#[derive(Debug)]
struct Shell {
    path: Option<String>,
}

impl CommandExecute for Shell {
    async fn command_execute(&self, program: &str, args: &[&str]) -> reqsign_core::Result<CommandOutput> {
        // the library has split the line at all spaces, also at those in quotes
        let line = [&[program], args].concat().join(" ");
        let mut command = tokio::process::Command::new("sh");
        command.envs(self.path.iter().map(|path| ("PATH", path)));
        let run = command.args(["-c", &line]).kill_on_drop(true).output();
        let output = match tokio::time::timeout(CREDENTIALS_PROCESS_LIMIT, run).await {
            Ok(output) => output.map_err(|error| reqsign_core::Error::config_invalid(error.to_string()))?,
            Err(_) => return Err(reqsign_core::Error::config_invalid("the program did not finish in time")),
        };
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(reqsign_core::Error::config_invalid(format!("{}: {}", output.status, said.trim())));
        }
        Ok(CommandOutput { status: 0, stdout: output.stdout, stderr: output.stderr })
    }
}

/// Sends the requests of the providers.
struct Sender {
    http: reqwest::Client,
    local: reqwest::Client,
    last_failure: Arc<Mutex<Option<Failure>>>,
    /// Takes the place of AWS's token service.
    sts: Option<http::Uri>,
}

impl fmt::Debug for Sender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sender")
    }
}

impl Sender {
    async fn exchange(&self, mut request: http::Request<Bytes>) -> reqwest::Result<http::Response<Bytes>> {
        let is_for_sts =
            request.uri().host().is_some_and(|host| host.starts_with("sts.") && host.contains(".amazonaws."));
        if is_for_sts && let Some(sts) = &self.sts {
            let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
            *request.uri_mut() = format!("{sts}{query}").parse().unwrap_or_else(|_| sts.clone());
        }

        // Services of the machine or the cluster use plain HTTP; those of the clouds don't.
        let client = if request.uri().scheme_str() == Some("http") { &self.local } else { &self.http };
        let response = client.execute(reqwest::Request::try_from(request)?).await?;
        let mut received = http::Response::new(Bytes::new());
        *received.status_mut() = response.status();
        *received.headers_mut() = response.headers().clone();
        *received.body_mut() = response.bytes().await?;
        Ok(received)
    }
}

impl HttpSend for Sender {
    async fn http_send(&self, request: http::Request<Bytes>) -> reqsign_core::Result<http::Response<Bytes>> {
        let outcome = match tokio::time::timeout(CREDENTIALS_CALL_LIMIT, self.exchange(request)).await {
            Ok(outcome) => outcome.map_err(cause),
            Err(_) => Err("no response in time".to_owned()),
        };
        *self.last_failure.lock() = match &outcome {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Some(Failure::Refused { status: response.status(), text: shorten(response.body()) }),
            Err(cause) => Some(Failure::NoResponse(cause.clone())),
        };
        outcome.map_err(reqsign_core::Error::unexpected)
    }
}

/// The text of a refusal, in one line.
fn shorten(body: &[u8]) -> String {
    let json = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
    let described = json["error_description"].as_str().or(json["error"]["message"].as_str());
    let text = described.map_or_else(|| String::from_utf8_lossy(body), Into::into);
    text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(ANSWER_CHARS_MAX).collect()
}
