//! The few calls of Pulsar's administration that its binary protocol lacks: retention, and the list of topics and its changes.

use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, StatusCode};
use serde_json::{Value, json};

use super::PulsarConfig;
use super::connection::read_credentials;
use crate::network::{Credentials, Retries};
use crate::{BrokerTls, Channel, Error, ErrorKind, Result, Retention, limits};

/// The retention that Milvus's chart sets.
const CHART_MINUTES: u64 = 7 * 24 * 60;
const CHART_MEBIBYTES: i64 = 8 << 10;
const NO_LIMIT: i64 = -1;

pub(super) struct Admin<'c> {
    config: &'c PulsarConfig,
    credentials: Credentials,
    client: Client,
}

impl<'c> Admin<'c> {
    pub(super) async fn new(config: &'c PulsarConfig) -> Result<Self> {
        let credentials = read_credentials(config).await?;
        let tls = match &credentials.tls {
            Some(tls) => Some(tls.clone()),
            None => Credentials::read(Some(&BrokerTls::default()), None).await?.tls,
        };

        // the library would follow a redirect to the owner of a topic without the token
        let mut builder = Client::builder().no_proxy().redirect(Policy::none());
        builder = builder.connect_timeout(limits::BROKER_REQUEST_TIMEOUT).timeout(limits::BROKER_TRANSFER_TIMEOUT);
        if let Some(tls) = tls {
            builder = builder.tls_backend_preconfigured(rustls::ClientConfig::clone(&tls));
        }
        let client = builder.build().map_err(|error| Error::of(ErrorKind::Config, error))?;
        Ok(Self { config, credentials, client })
    }

    /// The shortest retention of these channels. One that does not exist has that of the namespace.
    pub(super) async fn read_retention(&self, channels: &[Channel]) -> Result<Retention> {
        let mut shortest = Retention::default();
        let mut needs_default = channels.is_empty();
        for channel in channels {
            let path = format!("{}/retention?applied=true", self.path_of(&channel.name));
            let policy = match self.call(Method::GET, &path, None).await {
                // it does not exist, or topics cannot have policies of their own
                Err(error) if error.kind == ErrorKind::Config => Value::Null,
                policy => policy?,
            };
            match parse_policy(&policy) {
                Some(retention) => shortest = shortest.min(retention),
                None => needs_default = true,
            }
        }
        Ok(if needs_default { shortest.min(self.read_default_retention().await?) } else { shortest })
    }

    /// Gives an existing topic the retention of Milvus's chart. Pulsar refuses a size that is not above the backlog quota,
    /// and then gets only the time.
    pub(super) async fn set_retention(&self, channel: &str) -> Result<()> {
        let path = format!("{}/retention", self.path_of(channel));
        let mut mebibytes = CHART_MEBIBYTES;
        let mut retries = Retries::new();
        loop {
            let policy = json!({"retentionTimeInMinutes": CHART_MINUTES, "retentionSizeInMB": mebibytes});
            match self.call(Method::POST, &path, Some(&policy)).await {
                Ok(_) => return Ok(()),
                Err(error) if error.kind == ErrorKind::Config && mebibytes != NO_LIMIT => mebibytes = NO_LIMIT,
                Err(error) => retries.pause_after(error).await?,
            }
        }
    }

    pub(super) async fn create_topic(&self, channel: &str) -> Result<()> {
        self.call(Method::PUT, &self.path_of(channel), Some(&json!({}))).await.map(drop)
    }

    /// The names of the namespace's topics, without the namespace.
    pub(super) async fn list_topics(&self) -> Result<Vec<String>> {
        let listed = self.call(Method::GET, &format!("persistent/{}", self.config.namespace), None).await?;
        let names = listed.as_array().ok_or_else(|| Error::config("Pulsar's admin API does not list its topics"))?;
        Ok(names.iter().filter_map(|name| name.as_str()?.rsplit('/').next().map(str::to_owned)).collect())
    }

    /// Also deletes the subscriptions that a killed Milvus has left.
    pub(super) async fn delete_topic(&self, channel: &str) -> Result<()> {
        self.call(Method::DELETE, &format!("{}?force=true", self.path_of(channel)), None).await.map(drop)
    }

    async fn read_default_retention(&self) -> Result<Retention> {
        let path = format!("namespaces/{}/retention", self.config.namespace);
        if let Some(retention) = parse_policy(&self.call(Method::GET, &path, None).await?) {
            return Ok(retention);
        }

        let settings = self.call(Method::GET, "brokers/configuration/runtime", None).await?;
        let number = |name: &str| settings[name].as_str()?.parse().ok();
        let limits = number("defaultRetentionTimeInMinutes").zip(number("defaultRetentionSizeInMB"));
        limits.map(to_retention).ok_or_else(|| Error::config("Pulsar's settings do not show its retention"))
    }

    fn path_of(&self, channel: &str) -> String {
        format!("persistent/{}/{channel}", self.config.namespace)
    }

    /// Returns the response, which is null if it is empty, or if what was to be created exists.
    async fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let subject = format!("Pulsar's admin API at {} (`admin` in `milvus.queue`)", self.config.admin_url());
        // the URL of a redirect may contain credentials
        let unreachable = |error: reqwest::Error| {
            Error::unavailable(format!("{subject} does not respond")).caused_by(error.without_url())
        };
        let mut url = format!("{}/admin/v2/{path}", self.config.admin_url());

        for _ in 0..limits::PULSAR_REDIRECTS_MAX {
            let mut request = self.client.request(method.clone(), &url);
            if let Some(token) = &self.credentials.secret {
                request = request.bearer_auth(token.reveal());
            }
            if let Some(body) = body {
                request = request.header(CONTENT_TYPE, "application/json").body(body.to_string());
            }
            let response = request.send().await.map_err(unreachable)?;

            let status = response.status();
            let next = response.headers().get(LOCATION).and_then(|next| next.to_str().ok());
            // the token must not leave TLS
            let is_safe =
                |next: &&str| status.is_redirection() && (next.starts_with("https:") || url.starts_with("http:"));
            if let Some(next) = next.filter(is_safe) {
                url = next.to_owned();
                continue;
            }

            let content: Value =
                serde_json::from_slice(&response.bytes().await.map_err(unreachable)?).unwrap_or_default();
            let kind = match status {
                _ if status.is_success() => return Ok(content),
                StatusCode::CONFLICT if method == Method::PUT => return Ok(Value::Null),
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ErrorKind::Denied,
                _ if status.is_server_error() => ErrorKind::Unavailable,
                _ => ErrorKind::Config,
            };
            let reason = content["reason"].as_str().and_then(|reason| reason.trim().lines().next()).unwrap_or_default();
            let cause = format!("{subject} returned {status} for {path} {}", eyrie_text::printable(reason));
            return Err(Error::new(kind, cause.trim_end()));
        }
        Err(Error::unavailable(format!("{subject} redirects too many times")))
    }
}

fn parse_policy(policy: &Value) -> Option<Retention> {
    policy["retentionTimeInMinutes"].as_i64().zip(policy["retentionSizeInMB"].as_i64()).map(to_retention)
}

/// A negative number is no limit.
fn to_retention((minutes, mebibytes): (i64, i64)) -> Retention {
    Retention {
        time: u64::try_from(minutes).ok().map(|minutes| Duration::from_secs(minutes.saturating_mul(60))),
        bytes: u64::try_from(mebibytes).ok().map(|mebibytes| mebibytes.saturating_mul(1 << 20)),
    }
}
