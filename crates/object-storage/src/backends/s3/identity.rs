//! Finds credentials, and refreshes them when they have expired or the store rejects them.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use reqsign_aws_v4::{
    AssumeRoleWithWebIdentityCredentialProvider, Credential, ECSCredentialProvider, EnvCredentialProvider,
    IMDSv2CredentialProvider, ProcessCredentialProvider, ProfileCredentialProvider, SSOCredentialProvider,
};
use reqsign_core::{
    CommandExecute, CommandOutput, Context, Env, HttpSend, OsEnv, ProvideCredentialDyn, SigningCredential,
};
use reqsign_file_read_tokio::TokioFileRead;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::other_clouds::{Alibaba, Tencent};
use crate::ErrorKind;
use crate::backends::http::{chain, local_client};
use crate::bucket::BucketConfig;
use crate::limits::{CREDENTIALS_CALL_LIMIT, CREDENTIALS_PAUSE, CREDENTIALS_PROCESS_LIMIT};
use crate::secret::SecretSource;
use crate::store_error::StoreError;

/// Error if no credentials are found.
const NO_CREDENTIALS: &str = "no credentials found: neither `access-key` and `secret-key` in the configuration, nor AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment, nor an identity of this machine";

const GIVE_CREDENTIALS: &str =
    "set `access-key` and `secret-key`, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, then run again";

/// The identity that signs the requests to a bucket.
pub(super) struct Identity {
    source: Source,
    held: Mutex<Option<Held>>,
}

struct Held {
    credential: Credential,
    since: Instant,
}

enum Source {
    /// From the configuration. Files are read again, because credentials may be rotated.
    Settings(Settings),
    /// From the default credential chain of the AWS tools.
    Machine(Box<Machine>),
}

struct Settings {
    access_key: SecretSource,
    secret_key: SecretSource,
    session_token: Option<SecretSource>,
}

impl Identity {
    /// Uses the configured credentials, or else those of the machine. Nothing is read yet.
    ///
    /// # Errors
    /// If only one of access key and secret key is configured.
    pub(super) fn of(config: &BucketConfig, http: &reqwest::Client) -> Result<Self, StoreError> {
        let source = match (&config.access_key, &config.secret_key) {
            (Some(access_key), Some(secret_key)) => Source::Settings(Settings {
                access_key: access_key.clone(),
                secret_key: secret_key.clone(),
                session_token: config.session_token.clone(),
            }),
            (None, None) if config.session_token.is_some() => {
                return Err(StoreError::config("`session-token` is given without `access-key` and `secret-key`"));
            }
            (None, None) => Source::Machine(Box::new(Machine::new(http, OsEnv)?)),
            _ => return Err(StoreError::config("only one of `access-key` and `secret-key` is given; set both")),
        };
        Ok(Self { source, held: Mutex::new(None) })
    }

    /// The access key, for comparisons. Empty for the machine's identity, which all buckets share.
    ///
    /// # Errors
    /// If a configured secret can't be read.
    pub(super) fn name(&self) -> Result<String, StoreError> {
        match &self.source {
            Source::Settings(settings) => Ok(settings.read()?.access_key_id),
            Source::Machine(_) => Ok(String::new()),
        }
    }

    /// Returns the credentials for signing.
    ///
    /// # Errors
    /// If there are none, or if the credentials service does not respond.
    pub(super) async fn credential(&self) -> Result<Credential, StoreError> {
        let mut held = self.held.lock().await;
        if let Some(held) = &*held
            && held.credential.is_valid()
        {
            return Ok(held.credential.clone());
        }
        self.read(&mut held).await
    }

    /// Returns credentials that differ from `rejected`, if available.
    ///
    /// # Errors
    /// See [`Identity::credential`].
    pub(super) async fn other_than(&self, rejected: &Credential) -> Result<Option<Credential>, StoreError> {
        let is_other = |credential: &Credential| {
            (&credential.access_key_id, &credential.secret_access_key, &credential.session_token)
                != (&rejected.access_key_id, &rejected.secret_access_key, &rejected.session_token)
        };
        let mut held = self.held.lock().await;
        if let Some(held) = &*held {
            if is_other(&held.credential) {
                return Ok(Some(held.credential.clone()));
            }
            // Reading files is cheap, but services must not be queried for every object without read permission.
            if matches!(self.source, Source::Machine(_)) && held.since.elapsed() < CREDENTIALS_PAUSE {
                return Ok(None);
            }
        }
        Ok(Some(self.read(&mut held).await?).filter(is_other))
    }

    async fn read(&self, held: &mut Option<Held>) -> Result<Credential, StoreError> {
        let credential = match &self.source {
            Source::Settings(settings) => {
                settings.read().map_err(|error| StoreError { kind: ErrorKind::Denied, ..error })?
            }
            Source::Machine(machine) => machine.credential().await?,
        };
        *held = Some(Held { credential: credential.clone(), since: Instant::now() });
        Ok(credential)
    }
}

impl Settings {
    fn read(&self) -> Result<Credential, StoreError> {
        Ok(Credential {
            access_key_id: self.access_key.reveal()?,
            secret_access_key: self.secret_key.reveal()?,
            session_token: self.session_token.as_ref().map(SecretSource::reveal).transpose()?,
            expires_in: None,
        })
    }
}

type Provider = Box<dyn ProvideCredentialDyn<Credential = Credential>>;

/// The default credential chain of the AWS tools, in the same order.
pub(super) struct Machine {
    context: Context,
    /// Environment variables and files. If one is invalid, the next is tried.
    local: Vec<(&'static str, Provider)>,
    /// Services named by the environment. If one fails, no other identity is used in its place.
    named: Vec<(&'static str, Provider)>,
    /// The EC2 instance metadata service.
    own: IMDSv2CredentialProvider,
    /// Whether any service has responded.
    responded: Arc<AtomicBool>,
}

impl Machine {
    pub(super) fn new(http: &reqwest::Client, env: impl Env) -> Result<Self, StoreError> {
        let responded = Arc::<AtomicBool>::default();
        let sts = env.var("AWS_ENDPOINT_URL_STS").filter(|url| !url.is_empty());
        let sts = sts
            .map(|url| url.parse().map_err(|_| StoreError::config(format!("AWS_ENDPOINT_URL_STS is not a URL: {url}"))))
            .transpose()?;
        let sender = Sender { http: http.clone(), local: local_client()?, responded: responded.clone(), sts };
        let context = Context::new().with_file_read(TokioFileRead).with_env(env).with_http_send(sender);
        let context = context.with_command_execute(Shell);
        Ok(Self {
            context,
            local: vec![
                ("the environment variables", Box::new(EnvCredentialProvider::new())),
                ("the profile in ~/.aws", Box::new(ProfileCredentialProvider::default())),
                ("the single sign-on", Box::new(SSOCredentialProvider::default())),
            ],
            named: vec![
                ("the program of `credential_process`", Box::new(ProcessCredentialProvider::new())),
                (
                    "the role of AWS_WEB_IDENTITY_TOKEN_FILE",
                    Box::new(AssumeRoleWithWebIdentityCredentialProvider::default()),
                ),
                ("the container's credentials service", Box::new(ECSCredentialProvider::default())),
                ("the identity of the variables ALIBABA_CLOUD_*", Box::new(Alibaba)),
                ("the role of TKE_ROLE_ARN", Box::new(Tencent)),
            ],
            own: IMDSv2CredentialProvider::default(),
            responded,
        })
    }

    pub(super) async fn credential(&self) -> Result<Credential, StoreError> {
        let mut wrong = None;
        for (what, provider) in &self.local {
            match provider.provide_credential_dyn(&self.context).await {
                Ok(Some(credential)) => return Ok(credential),
                Ok(None) => {}
                Err(error) => wrong = wrong.or(Some(format!("{what}: {}", chain(&error)))),
            }
        }
        for (what, provider) in &self.named {
            match provider.provide_credential_dyn(&self.context).await {
                Ok(Some(credential)) => return Ok(credential),
                Ok(None) => {}
                Err(error) => return Err(failed(what, &error)),
            }
        }
        self.responded.store(false, Ordering::Relaxed);
        match self.own.provide_credential_dyn(&self.context).await {
            Ok(Some(credential)) => Ok(credential),
            Err(error) if self.responded.load(Ordering::Relaxed) => {
                Err(failed("this machine's metadata service", &error))
            }
            Ok(None) | Err(_) => {
                let cause = wrong.map_or_else(|| NO_CREDENTIALS.into(), |wrong| format!("{NO_CREDENTIALS}. {wrong}"));
                let cause = format!("{cause}. No data was changed");
                Err(StoreError::permanent(ErrorKind::Denied, cause).advising(GIVE_CREDENTIALS))
            }
        }
    }
}

/// Converts the error of a credentials service.
fn failed(what: &str, error: &reqsign_core::Error) -> StoreError {
    let cause = format!("{what} returned no credentials: {}", chain(error));
    match error.kind() {
        reqsign_core::ErrorKind::Unexpected | reqsign_core::ErrorKind::RateLimited => StoreError::transient(cause),
        _ if error.is_retryable() => StoreError::transient(cause),
        _ => StoreError::permanent(ErrorKind::Denied, cause),
    }
}

/// Runs the program of `credential_process`.
#[derive(Debug)]
struct Shell;

impl CommandExecute for Shell {
    async fn command_execute(&self, program: &str, args: &[&str]) -> reqsign_core::Result<CommandOutput> {
        // the library has split the line at all spaces, also at those in quotes
        let line = [&[program], args].concat().join(" ");
        let mut command = tokio::process::Command::new("sh");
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

/// Sends the requests of the credential providers.
struct Sender {
    http: reqwest::Client,
    local: reqwest::Client,
    responded: Arc<AtomicBool>,
    /// Takes the place of AWS's token service.
    sts: Option<http::Uri>,
}

impl fmt::Debug for Sender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sender")
    }
}

impl HttpSend for Sender {
    async fn http_send(&self, mut request: http::Request<Bytes>) -> reqsign_core::Result<http::Response<Bytes>> {
        let wrong =
            |error: reqwest::Error| reqsign_core::Error::unexpected(chain(&error.without_url())).set_retryable(true);
        let is_for_sts =
            request.uri().host().is_some_and(|host| host.starts_with("sts.") && host.contains(".amazonaws."));
        if let Some(sts) = self.sts.as_ref().filter(|_| is_for_sts) {
            request.uri_mut().clone_from(sts);
        }

        // Services of the machine or the cluster use plain HTTP; those of AWS don't.
        let is_local = request.uri().scheme_str() == Some("http");
        let client = if is_local { &self.local } else { &self.http };
        let request = reqwest::Request::try_from(request).map_err(wrong)?;
        let exchange = async {
            let response = client.execute(request).await?;
            self.responded.store(true, Ordering::Relaxed);
            let mut parts = http::Response::new(Bytes::new());
            (*parts.status_mut(), *parts.headers_mut()) = (response.status(), response.headers().clone());
            Ok::<_, reqwest::Error>((parts, response.bytes().await?))
        };
        match tokio::time::timeout(CREDENTIALS_CALL_LIMIT, exchange).await {
            Ok(done) => done.map(|(parts, body)| parts.map(|_| body)).map_err(wrong),
            Err(_) => Err(reqsign_core::Error::unexpected("no response in time").set_retryable(true)),
        }
    }
}
