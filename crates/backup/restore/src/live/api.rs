//! Asks the running Milvus: whether it works, whether it accepts the login, and with which settings it has started.

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::MilvusSection;
use eyrie_deployment::settings::{RunningSettings, VisibleSettings};
use eyrie_milvus_client::search::connect_ready;
use eyrie_milvus_settings::{MilvusSettings, read_settings};
use reqwest::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::MILVUS_PROBE_LIMIT;

/// The default port of Milvus's `/healthz`.
const HEALTH_PORT: u16 = 9091;

/// The result of a request to Milvus's API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApiState {
    /// Milvus has listed its collections.
    Ready,
    /// Nothing listens at its address, for this reason.
    Down(String),
    /// Milvus has rejected the login, or needs one.
    Denied(String),
    /// The request has failed in another way, such as for a certificate.
    Failed(String),
}

/// What a Milvus says about its settings.
#[derive(Debug)]
pub enum SettingsReport {
    /// The settings with which it has started.
    Shown(RunningSettings),
    /// Milvus hides its addresses, or shows them only to root. This is what it shows.
    Hidden(VisibleSettings),
    /// Milvus does not respond, or has no such report.
    Absent,
}

impl SettingsReport {
    fn parse(status: StatusCode, body: &[u8]) -> Self {
        match status {
            StatusCode::OK if body.starts_with(b"{") => {
                RunningSettings::parse(body).map_or_else(|| Self::Hidden(VisibleSettings::parse(body)), Self::Shown)
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Self::Hidden(VisibleSettings::default()),
            _ => Self::Absent,
        }
    }
}

/// The Milvus of `milvus.address`.
#[derive(Debug)]
pub struct RunningMilvus<'a>(pub &'a MilvusSection);

impl RunningMilvus<'_> {
    /// Sends one request with the configured login and certificates.
    #[boxed(?Send)]
    pub async fn check_api(&self) -> ApiState {
        let settings = match self.0.connection() {
            Ok(settings) => settings,
            Err(error) => return ApiState::Failed(error.what()),
        };
        if let Err(why) = self.connect().await {
            return ApiState::Down(why);
        }
        match timeout(MILVUS_PROBE_LIMIT * 2, connect_ready(&settings)).await {
            Ok(Ok(_)) => ApiState::Ready,
            Ok(Err(error)) if error.kind == eyrie_milvus_logical::ErrorKind::Denied => ApiState::Denied(error.what()),
            Ok(Err(error)) => ApiState::Failed(error.what()),
            Err(_) => ApiState::Failed("no response".to_owned()),
        }
    }

    /// The settings with which it has started, if it reports them.
    #[boxed(?Send)]
    pub async fn read_running_settings(&self) -> Option<RunningSettings> {
        match self.read_report().await {
            SettingsReport::Shown(running) => Some(running),
            SettingsReport::Hidden(_) | SettingsReport::Absent => None,
        }
    }

    /// What it says about its settings.
    #[boxed(?Send)]
    pub async fn read_report(&self) -> SettingsReport {
        let Some((status, body)) = self.get(RunningSettings::PATH).await else { return SettingsReport::Absent };
        match SettingsReport::parse(status, &body) {
            SettingsReport::Shown(running) => {
                self.keep_if_own(running).map_or(SettingsReport::Absent, SettingsReport::Shown)
            }
            SettingsReport::Hidden(visible) if visible.port().is_some_and(|port| !self.is_own(port)) => {
                SettingsReport::Absent
            }
            other => other,
        }
    }

    fn keep_if_own(&self, running: RunningSettings) -> Option<RunningSettings> {
        self.is_own(running.resolve(eyrie_milvus_settings::Mode::Standalone)?.port).then_some(running)
    }

    /// The port for health checks may be that of another Milvus on the same host.
    fn is_own(&self, port: u16) -> bool {
        [self.0.host_and_port().map(|(_, port)| port), self.read_file().map(|file| file.port)].contains(&Some(port))
    }

    /// The settings in the file of `milvus.settings`, if that can be read.
    pub fn read_file(&self) -> Option<MilvusSettings> {
        read_settings(self.0.settings.as_deref()?).ok()
    }

    /// Whether Milvus's API takes connections, and it calls itself healthy.
    #[boxed(?Send)]
    pub async fn is_healthy(&self) -> bool {
        self.connect().await.is_ok()
            && self.get("/healthz").await.is_some_and(|(status, body)| status.is_success() && body == b"OK")
    }

    /// Opens a connection to its API, and closes it.
    ///
    /// # Errors
    /// Nothing accepts the connection, for this reason.
    pub async fn connect(&self) -> Result<(), String> {
        let (host, port) = self.0.host_and_port().ok_or("`milvus.address` is not set")?;
        match timeout(MILVUS_PROBE_LIMIT, TcpStream::connect(format!("{host}:{port}"))).await {
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
                Err(format!("{host}:{port}: connection refused"))
            }
            Ok(connected) => connected.map(drop).map_err(|error| format!("{host}:{port}: {error}")),
            Err(_) => Err(format!("{host}:{port}: no response")),
        }
    }

    async fn get(&self, path: &str) -> Option<(StatusCode, Vec<u8>)> {
        let (host, _) = self.0.host_and_port()?;
        let port = self.read_file().map_or(HEALTH_PORT, |settings| settings.health_port);
        // an error means that a provider is already installed
        let _ = rustls::crypto::ring::default_provider().install_default();
        let builder = reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
        let client = builder.tls_certs_only([]).timeout(MILVUS_PROBE_LIMIT).build().ok()?;
        let response = client.get(format!("http://{host}:{port}{path}")).send().await.ok()?;
        Some((response.status(), response.bytes().await.ok()?.to_vec()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_addresses_differ_from_a_missing_report() {
        let report =
            |etcd: &str| format!(r#"{{"etcdendpoints": "{etcd}[FileSource]", "etcdrootpath": "by-dev[FileSource]"}}"#);
        let parse = |status, body: &str| SettingsReport::parse(status, body.as_bytes());

        assert!(matches!(parse(StatusCode::OK, &report("etcd:2379")), SettingsReport::Shown(_)));
        assert!(matches!(parse(StatusCode::OK, &report("*****")), SettingsReport::Hidden(_)));
        assert!(matches!(parse(StatusCode::UNAUTHORIZED, ""), SettingsReport::Hidden(_)));
        assert!(matches!(parse(StatusCode::NOT_FOUND, ""), SettingsReport::Absent));
        assert!(matches!(parse(StatusCode::OK, "<html>"), SettingsReport::Absent));
    }
}
