//! The sections `agent` and `console` of `eyrie.yaml`.

use std::net::SocketAddr;
use std::path::PathBuf;

use eyrie_object_storage::bucket::SecretSource;
use serde::{Deserialize, Serialize};

use super::schedule::{When, Zone};
use crate::Result;
use crate::config::invalid;

/// The agent's scheduled jobs, endpoints and notifications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct AgentSection {
    /// Listen address for metrics and health checks.
    pub listen: SocketAddr,
    /// Time zone of the schedules.
    pub time_zone: Zone,
    /// Takes a full snapshot. The agent uses this schedule instead of `tail.full-every-hours`.
    #[serde(deserialize_with = "full")]
    pub full: When,
    /// Checks that every file exists with its recorded length, and copies damaged objects again from the source.
    #[serde(deserialize_with = "reconcile")]
    pub reconcile: When,
    /// Does what `reconcile` does, and reads all metadata and a sample of the objects.
    #[serde(deserialize_with = "verify")]
    pub verify: When,
    /// Does what `reconcile` does, and reads every byte, in slices between the other jobs.
    #[serde(deserialize_with = "verify_data")]
    pub verify_data: When,
    /// Applies the retention policy.
    #[serde(deserialize_with = "expire")]
    pub expire: When,
    /// Restore drill: restores the latest point in time into a temporary directory and starts a store there. Off by
    /// default, because a drill needs disk space and, for an encrypted archive, the private key. One drill also runs
    /// without a schedule when Milvus has another release.
    #[serde(deserialize_with = "drill")]
    pub drill: When,
    /// Takes a logical backup and applies its retention, as set in the section `logical`. Off by default.
    #[serde(deserialize_with = "logical")]
    pub logical: When,
    /// Checks Milvus's bucket against Milvus's metadata. This job needs the section `milvus`.
    #[serde(deserialize_with = "bucket")]
    pub bucket: When,
    /// Whether the job `bucket` restores damaged files from the archive.
    pub heal: bool,
    /// The private key for drills and for healing: `!file /path` or `!env NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill_identity: Option<SecretSource>,
    /// Command to run against the restored store, passed to `sh -c`. `drill --help` lists its environment variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill_command: Option<String>,
    /// Directory for drills, with space for three times the metadata. Default: the directory for temporary files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill_scratch: Option<PathBuf>,
    /// The bytes of rows that a drill may read to compare the archive with the running Milvus; 0 for no comparison.
    /// Default: 1 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill_compare_bytes: Option<u64>,
    /// Percentage of objects that `verify` reads; see [`AgentSection::sampled_percent`] for the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sample_percent: Option<u8>,
    /// The agent reports itself unhealthy when the archive lags behind the source by more than this many seconds.
    pub healthy_lag_secs: u64,
    /// Receivers of a notification when an alarm begins or ends.
    pub notify: Vec<Target>,
    /// A URL that gets a `GET` request every minute while all is well, as Healthchecks.io and Uptime Kuma take it. That
    /// service raises the alarm when the agent or its machine is gone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<String>,
    /// In place of `heartbeat`, if the URL is a secret: `!file /path` or `!env NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat_from: Option<SecretSource>,
}

/// A receiver of notifications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Target {
    /// URL that receives JSON by `POST`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// In place of `webhook`, if the URL is a secret: `!file /path` or `!env NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_from: Option<SecretSource>,
    /// A program and its arguments. The program receives the notification as JSON on standard input.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
}

/// The web console.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct ConsoleSection {
    /// Whether the agent serves the console.
    pub enabled: bool,
    /// The console's address. Default: port 9280 on loopback, or a free port if 9280 is in use.
    pub listen: Option<SocketAddr>,
    /// The token for read-only access.
    pub read_token: Option<SecretSource>,
    /// The token for reading, and for running, pausing and cancelling jobs.
    pub admin_token: Option<SecretSource>,
    /// The certificate, for TLS.
    pub cert_file: Option<PathBuf>,
    /// The private key of the certificate.
    pub key_file: Option<PathBuf>,
    /// The private key of an encrypted archive, so that the console can show the archive's content.
    pub identity: Option<SecretSource>,
}

impl Default for ConsoleSection {
    fn default() -> Self {
        Self {
            enabled: true,
            listen: Default::default(),
            read_token: Default::default(),
            admin_token: Default::default(),
            cert_file: Default::default(),
            key_file: Default::default(),
            identity: Default::default(),
        }
    }
}

impl ConsoleSection {
    /// The address to try.
    pub fn address(&self) -> SocketAddr {
        self.listen.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 9280)))
    }
}

impl Default for AgentSection {
    fn default() -> Self {
        let when = |text| When::parse(text).expect("the defaults are schedules");
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 9180)),
            time_zone: Zone::Utc,
            full: when("0 */6 * * *"),
            reconcile: when("20 1-23/6 * * *"),
            verify: when("40 2 * * *"),
            verify_data: when("40 3 1 * *"),
            expire: when("50 * * * *"),
            drill: when("never"),
            logical: when("never"),
            bucket: when("35 * * * *"),
            heal: false,
            drill_identity: None,
            drill_command: None,
            drill_scratch: None,
            drill_compare_bytes: None,
            sample_percent: None,
            healthy_lag_secs: 120,
            notify: Vec::new(),
            heartbeat: None,
            heartbeat_from: None,
        }
    }
}

impl AgentSection {
    /// The percentage of objects that `verify` reads. By default 1, which adds a third to the monthly reading of all
    /// data; 5 if either verification has another schedule, since the sample may then be all that is read.
    pub fn sampled_percent(&self) -> u8 {
        let default = Self::default();
        let has_default_schedules = self.verify == default.verify && self.verify_data == default.verify_data;
        self.sample_percent.unwrap_or(if has_default_schedules { 1 } else { 5 })
    }

    /// The receiver of the heartbeat.
    pub fn heartbeat_target(&self) -> Option<Target> {
        let target =
            Target { webhook: self.heartbeat.clone(), webhook_from: self.heartbeat_from.clone(), command: Vec::new() };
        (target.webhook.is_some() || target.webhook_from.is_some()).then_some(target)
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ErrorKind::Config`](crate::ErrorKind::Config), with the name of the invalid setting.
    pub fn check(&self) -> Result<()> {
        if self.sampled_percent() > 100 {
            return Err(invalid("`agent.sample-percent` is more than 100"));
        }
        if self.healthy_lag_secs < 5 {
            return Err(invalid("`agent.healthy-lag-secs` must be at least 5"));
        }
        if self.heartbeat.is_some() && self.heartbeat_from.is_some() {
            return Err(invalid("set only one of `agent.heartbeat` and `agent.heartbeat-from`"));
        }
        let ways = |target: &Target| {
            [target.webhook.is_some(), target.webhook_from.is_some(), !target.command.is_empty()].map(usize::from)
        };
        if self.notify.iter().any(|target| ways(target).iter().sum::<usize>() != 1) {
            return Err(invalid(
                "each entry of `agent.notify` needs exactly one of `webhook`, `webhook-from` and `command`",
            ));
        }
        Ok(())
    }
}

/// Deserializes schedules so that errors name the key; serde omits it for untagged values.
macro_rules! schedules {
    ($($name:ident = $key:literal),*) => {
        $(fn $name<'de, D: serde::Deserializer<'de>>(from: D) -> Result<When, D::Error> {
            let text = String::deserialize(from)?;
            When::parse(&text).map_err(|why| serde::de::Error::custom(format!("`agent.{}`: {}", $key, why.what())))
        })*
    };
}

schedules!(
    bucket = "bucket",
    drill = "drill",
    logical = "logical",
    full = "full",
    reconcile = "reconcile",
    verify = "verify",
    verify_data = "verify-data",
    expire = "expire"
);
