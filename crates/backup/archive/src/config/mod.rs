//! `eyrie.yaml`: source, archive, encryption and schedules.
//!
//! Parsed once and validated at start. `example.yaml` beside this file shows the usual keys.

mod agent;
mod caller;
mod milvus;
mod replica;
mod schedule;
mod source;
mod verification;

use std::path::{Path, PathBuf};
use std::time::Duration;

use eyrie_catalog::{Catalog, Policy};
use eyrie_milvus_formats::logical::LogicalSection;
use eyrie_object_storage::bucket::{BucketConfig, SecretSource};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

pub use self::agent::{AgentSection, ConsoleSection, Target};
pub use self::caller::Caller;
pub use self::milvus::{MilvusSection, QueueConfig};
pub use self::replica::ReplicaSection;
pub use self::schedule::{When, Zone};
pub use self::source::{SourceConfig, unusable_settings};
pub use self::verification::{ArchiveVolume, Volume, verification_reads_per_month};
use crate::limits::{IDLE_AGE_MAX_MS, IDLE_AGE_MS, SEGMENT_AGE, SEGMENT_LEN};
use crate::{Error, ErrorKind, Result};

/// The complete configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Config {
    /// The etcd cluster to back up.
    pub source: SourceSection,
    /// The Milvus whose objects are copied. Without this section, only metadata is backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub milvus: Option<MilvusSection>,
    /// The bucket of the archive.
    pub archive: BucketConfig,
    /// The backup deletes nothing in the archive. Run `expire` with separate credentials to delete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub append_only: bool,
    /// Replicas: additional copies of the archive, which the agent keeps up to date.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaSection>,
    /// Public keys (`age1…`) to encrypt to. Empty: no encryption.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// Allows a backup without recipients to create an archive, or to continue an encrypted one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_unencrypted: bool,
    /// Whether `archive` and `retention` are those of an entry in `replicas`.
    #[serde(skip)]
    pub is_of_replica: bool,
    /// Whether a new archive needs recipients or `allow_unencrypted`. Every command of the user sets it.
    #[serde(skip)]
    pub requires_choice_of_encryption: bool,
    /// Size and age limits of the change log.
    #[serde(default)]
    pub tail: TailSection,
    /// The retention policy; default: the policy that is stored in the archive, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Policy>,
    /// Logical backups, taken by the agent and shown by `list`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logical: Option<LogicalSection>,
    /// Schedules of `eyrie agent`.
    #[serde(default)]
    pub agent: AgentSection,
    /// The web console.
    #[serde(default)]
    pub console: ConsoleSection,
    /// Directory for local state; default: `$STATE_DIRECTORY`, or `~/.local/state/eyrie`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<PathBuf>,
    /// Not a setting.
    #[serde(skip)]
    pub caller: Caller,
}

/// The source of the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct SourceSection {
    /// Client URLs of etcd, preferably of all members: a list, or a comma-separated string.
    #[serde(deserialize_with = "endpoints")]
    pub endpoints: Vec<String>,
    /// CA certificate of the servers (PEM); default: the system's CA certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Client certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<PathBuf>,
    /// Private key of the client certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// Skips verification of server certificates. For tests only.
    #[serde(default)]
    pub insecure_skip_verify: bool,
    /// A user with the role root, if etcd's authentication is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The password of `user`: `!file /path` or `!env NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<SecretSource>,
    /// Directory for the temporary file of a full snapshot; default: the system's temporary directory.
    #[serde(default, alias = "spool", skip_serializing_if = "Option::is_none")]
    pub temp_dir: Option<PathBuf>,
}

fn endpoints<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    struct Endpoints;
    impl<'de> Visitor<'de> for Endpoints {
        type Value = Vec<String>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a list of client URLs")
        }

        fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Vec<String>, E> {
            Ok(eyrie_text::list(text))
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<String>, A::Error> {
            let mut all = Vec::new();
            while let Some(text) = items.next_element::<String>()? {
                all.extend(eyrie_text::list(&text));
            }
            Ok(all)
        }
    }
    from.deserialize_any(Endpoints)
}

/// Limits of change-log segments and full snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct TailSection {
    /// A change-log segment is closed at this size.
    pub segment_bytes: usize,
    /// A change-log segment is closed at this age.
    pub segment_age_ms: u64,
    /// The age at which a segment is closed while only Milvus's clock and checkpoints change.
    pub idle_age_ms: u64,
    /// Hours between two full snapshots during continuous backup; 0: only when the change log can't be continued.
    pub full_every_hours: u64,
    /// Reads the changes of a busy source in batches from the source's history, instead of with a live watch.
    #[serde(alias = "strides")]
    pub batch_reads: bool,
}

impl Default for TailSection {
    fn default() -> Self {
        let age = u64::try_from(SEGMENT_AGE.as_millis()).unwrap_or(1000);
        Self {
            segment_bytes: SEGMENT_LEN,
            segment_age_ms: age,
            idle_age_ms: IDLE_AGE_MS,
            full_every_hours: 6,
            batch_reads: true,
        }
    }
}

impl Config {
    /// Parses YAML.
    ///
    /// # Errors
    /// [`ErrorKind::Config`], with the position of the error.
    pub fn parse(text: &str) -> Result<Self> {
        Self::parse_with(text, ToString::to_string)
    }

    /// Like `parse`, for a text that the program has made from the user's. Its positions would mislead.
    ///
    /// # Errors
    /// [`ErrorKind::Config`], with the name of the setting.
    pub fn parse_generated(text: &str) -> Result<Self> {
        Self::parse_with(text, eyrie_text::yaml::Error::without_position)
    }

    fn parse_with(text: &str, describe: fn(&eyrie_text::yaml::Error) -> String) -> Result<Self> {
        let mut config: Self =
            eyrie_text::yaml::parse(text).map_err(|error| invalid(with_nearest(&describe(&error))))?;
        config.complete_policies_of_replicas(text);
        config.check()?;
        Ok(config)
    }

    /// The retention policy for an archive with this catalog.
    pub fn policy_for(&self, catalog: &Catalog) -> Policy {
        match (&self.retention, self.find_longer_policy(catalog)) {
            (Some(configured), Some(mut longer)) => {
                longer.raise_to(configured, |_| true);
                longer
            }
            (configured, _) => configured.as_ref().or(catalog.retention()).cloned().unwrap_or_else(Policy::keeping_all),
        }
    }

    /// Whether the configured policy waits for a confirmation, because it would delete history that a replica kept.
    pub fn would_shorten(&self, catalog: &Catalog) -> bool {
        self.find_longer_policy(catalog).is_some()
    }

    fn find_longer_policy(&self, catalog: &Catalog) -> Option<Policy> {
        let configured = self.retention.as_ref().filter(|_| !self.is_of_replica)?;
        catalog.policy_of_replica().filter(|stored| !configured.covers(stored))
    }

    /// Whether a large loss at the source counts until it is acknowledged.
    pub fn keeps_before_loss(&self) -> bool {
        self.retention.as_ref().is_none_or(|policy| policy.keep_before_loss)
    }

    /// Lets the large tables of this process use `source.temp-dir`.
    pub fn apply_temp_dir(&self) {
        eyrie_paged::set_directory(self.temp_dir());
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ErrorKind::Config`], with the name of the invalid setting.
    pub fn check(&self) -> Result<()> {
        if self.source.endpoints.is_empty() {
            return Err(invalid("`source.endpoints` is empty"));
        }
        check_endpoints(&self.source.endpoints).map_err(|error| error.context("`source.endpoints`"))?;
        check_path("source.ca-file", self.source.ca_file.as_deref())?;
        check_path("source.cert-file", self.source.cert_file.as_deref())?;
        check_path("source.key-file", self.source.key_file.as_deref())?;
        check_path("source.temp-dir", self.source.temp_dir.as_deref())?;
        check_path("agent.drill-scratch", self.agent.drill_scratch.as_deref())?;
        check_path("state", self.state.as_deref())?;
        check_pair(["source.user", "source.password"], [self.source.user.is_some(), self.source.password.is_some()])?;
        if self.tail.segment_bytes < 1024 || self.tail.segment_bytes > 256 << 20 {
            return Err(invalid("`tail.segment-bytes` must be between 1 KiB and 256 MiB"));
        }
        if self.tail.segment_age_ms < 50 || self.tail.segment_age_ms > 600_000 {
            return Err(invalid("`tail.segment-age-ms` must be between 50 and 600000"));
        }
        if self.tail.idle_age_ms > IDLE_AGE_MAX_MS {
            return Err(invalid(format!("`tail.idle-age-ms` must be at most {IDLE_AGE_MAX_MS}")));
        }
        let ConsoleSection { cert_file, key_file, .. } = &self.console;
        check_pair(["console.cert-file", "console.key-file"], [cert_file.is_some(), key_file.is_some()])?;
        self.milvus.iter().try_for_each(MilvusSection::check)?;
        self.retention.iter().try_for_each(Policy::check)?;
        self.check_replicas()?;
        if let Some(logical) = &self.logical {
            logical.check().map_err(invalid)?;
        } else if !self.agent.logical.is_never() {
            return Err(invalid("`agent.logical` is a schedule, but the section `logical` is missing"));
        }
        if self.agent.heal && !self.recipients.is_empty() && self.agent.drill_identity.is_none() {
            return Err(invalid("`agent.heal` needs the private key of the archive in `agent.drill-identity`"));
        }
        self.agent.check()
    }

    /// How long changes of Milvus's clock and checkpoints may wait. It stays well below the limits for the backup's lag.
    pub fn idle_age(&self) -> Duration {
        let unflushed_ms =
            self.milvus.as_ref().and_then(|milvus| milvus.max_unflushed).map(eyrie_catalog::Period::millis);
        let limit_ms = self.agent.healthy_lag_secs.saturating_mul(1000).min(unflushed_ms.unwrap_or(u64::MAX));
        Duration::from_millis(self.tail.idle_age_ms.min(limit_ms / 4))
    }

    /// The `etcd.rootPath` of the one Milvus that is meant, if it is set.
    pub fn milvus_root(&self) -> Option<&str> {
        self.milvus.as_ref()?.root.as_deref()
    }

    /// The directory for temporary files.
    pub fn temp_dir(&self) -> PathBuf {
        self.source.temp_dir.clone().unwrap_or_else(std::env::temp_dir)
    }
}

/// An error of the configuration.
pub fn invalid(cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::Config, cause)
}

/// Validates endpoints: an IPv6 address needs brackets.
///
/// # Errors
/// [`ErrorKind::Config`], with the correct spelling.
pub fn check_endpoints(endpoints: &[String]) -> Result<()> {
    match endpoints.iter().find_map(|typed| Some((typed, eyrie_text::bracketed(typed)?))) {
        Some((typed, right)) => Err(invalid(format!("{typed} has an IPv6 address without brackets; write {right}"))),
        None => Ok(()),
    }
}

/// Validates the path in the setting `name`, if that is set.
fn check_path(name: &str, path: Option<&Path>) -> Result<()> {
    let text = path.and_then(Path::to_str).unwrap_or_default();
    eyrie_text::path(text).map_err(|why| invalid(why.to_string()).context(format!("`{name}: {text}`")))
}

/// Validates two settings that need each other.
fn check_pair([first, second]: [&str; 2], are_set: [bool; 2]) -> Result<()> {
    if are_set[0] == are_set[1] {
        return Ok(());
    }
    Err(invalid(format!("only one of `{first}` and `{second}` is set; set both or neither")))
}

/// Adds the most similar valid key to an error about an unknown key.
fn with_nearest(error: &str) -> String {
    let mut quoted = error.split('`').skip(1).step_by(2);
    let (true, Some(wrong)) = (error.contains("unknown field"), quoted.next()) else { return error.to_owned() };
    let near = quoted.map(|known| (strsim::levenshtein(wrong, known), known)).min();
    match near.filter(|(steps, known)| *steps <= 1 + known.len() / 5) {
        Some((_, known)) => format!("{error} (did you mean `{known}`?)"),
        None => error.to_owned(),
    }
}

impl TailSection {
    /// [`TailSection::segment_age_ms`] as a duration.
    pub fn segment_age(&self) -> Duration {
        Duration::from_millis(self.segment_age_ms)
    }

    /// The interval between full snapshots, if set.
    pub fn full_every(&self) -> Option<Duration> {
        (self.full_every_hours > 0).then(|| Duration::from_secs(self.full_every_hours * 3600))
    }
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    #[test]
    fn the_example_in_the_documentation_is_read() {
        let page = include_str!("../../../../../docs/backup.md");
        let example = page.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
        for example in [example, include_str!("example.yaml")] {
            let config = Config::parse(example).unwrap();
            assert_eq!(config.source.endpoints.len(), 3);
            assert_eq!(config.tail, TailSection::default());
            assert!(config.milvus.is_some() && config.source.password.is_some());
            let again = Config::parse(&yaml_serde::to_string(&config).unwrap()).unwrap();
            assert_eq!(again, config);
        }
    }

    #[test]
    fn older_names_mean_the_same_as_new_ones() {
        let parse = |dir: &str, batches: &str| {
            let source = format!("source: {{endpoints: [a], {dir}: /var/tmp}}");
            Config::parse(&format!("{source}\narchive: 'memory:'\ntail: {{{batches}: false}}")).unwrap()
        };
        let config = parse("temp-dir", "batch-reads");
        assert_eq!((config.temp_dir(), config.tail.batch_reads), ("/var/tmp".into(), false));
        assert_eq!(parse("spool", "strides"), config);
    }

    #[test]
    fn a_bucket_may_be_its_address_alone() {
        let short = "source: {endpoints: [a]}\narchive: s3://backups/milvus\nmilvus: {bucket: s3://milvus-bucket}";
        let long = "source: {endpoints: [a]}\narchive: {url: s3://backups/milvus}\nmilvus: {bucket: {url: s3://milvus-bucket}}";
        assert_eq!(Config::parse(short).unwrap(), Config::parse(long).unwrap());
        let wrong = Config::parse("source: {endpoints: [a]}\narchive: [s3://backups/milvus]").unwrap_err().to_string();
        assert_says!(wrong, "address_is_expected");
    }

    #[test]
    fn endpoints_may_have_spaces_and_numbers_quotes() {
        let of = |text: &str| {
            Config::parse(&format!("source: {{endpoints: {text}}}\narchive: 'memory:'")).map(|c| c.source.endpoints)
        };
        for text in ["[a:2379, b:2379]", "'a:2379, b:2379,'", "['a:2379 ,', ' b:2379']"] {
            assert_eq!(of(text).unwrap(), ["a:2379", "b:2379"], "{text}");
        }
        assert!(of("'http://fd00::1:2379'").unwrap_err().to_string().contains("http://[fd00::1]:2379"));
        let numbers = "source: {endpoints: [a]}\narchive: {url: 'memory:', parallel: \"3\", region: 0012}\ntail: {strides: 'false'}";
        let config = Config::parse(numbers).unwrap();
        assert_eq!(
            (config.archive.parallel, config.archive.region.as_deref(), config.tail.batch_reads),
            (3, Some("0012"), false)
        );
    }

    #[test]
    fn what_cannot_be_right_is_named() {
        let why = |text: &str| Config::parse(text).unwrap_err().to_string();
        assert!(why("source: {endpoints: []}\narchive: {url: 'memory:'}").contains("source.endpoints"));
        assert!(why("source: {endpoints: [a]}\narchive: {url: 'memory:'}\nrecipient: x").contains("recipient"));
        assert!(why("source: {endpoints: [a], user: root}\narchive: {url: 'memory:'}").contains("source.password"));
        let secret = why("source: {endpoints: [a], user: root, password: hunter2}\narchive: {url: 'memory:'}");
        assert!(!secret.contains("hunter2"), "{secret}");
        let typing = why("source: {endpoints: [a]}\narchive: {url: 'memory:'}\nretention: {keep-lst: 3}");
        assert_says!(typing, "nearest_key", "keep-last");
        let never = why("source: {endpoints: [a]}\narchive: {url: 'memory:'}\nagent: {full: '61 * * * *'}");
        assert!(never.contains("agent.full"), "{never}");
        let home = why("source: {endpoints: [a]}\narchive: {url: 'memory:'}\nstate: ~/eyrie");
        assert!(home.contains("`state: ~/eyrie`"), "{home}");
        assert_says!(home, "tilde_is_refused");
        let root = why("source: {endpoints: [a]}\narchive: ~/archive");
        assert_says!(root, "tilde_is_refused");
    }
}
