//! The section `replicas` of `eyrie.yaml`.

use eyrie_catalog::{Period, Policy};
use eyrie_object_storage::bucket::BucketConfig;
use serde::{Deserialize, Serialize};

use super::{Config, invalid};
use crate::Result;

/// An additional copy of the archive, which the agent keeps up to date.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct ReplicaSection {
    /// The replica's name in commands, alarms and metrics.
    pub name: String,
    /// The replica's bucket.
    pub archive: BucketConfig,
    /// The replica's retention policy; default: the policy of the archive. An omitted key keeps what the archive's policy keeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Policy>,
    /// The agent deletes nothing in the replica. Run `expire --replica` with separate credentials to delete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub append_only: bool,
    /// The pause between two copies to the replica.
    #[serde(default = "default_interval")]
    pub every: Period,
    /// The agent raises an alarm when the replica is behind by more than this period.
    #[serde(default = "default_max_lag")]
    pub max_lag: Period,
}

fn default_interval() -> Period {
    "10s".parse().expect("the default is a period")
}

fn default_max_lag() -> Period {
    "10m".parse().expect("the default is a period")
}

impl Config {
    /// The replica of this name.
    ///
    /// # Errors
    /// There is none.
    pub fn replica(&self, name: &str) -> Result<&ReplicaSection> {
        self.replicas.iter().find(|replica| replica.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.replicas.iter().map(|replica| replica.name.as_str()).collect();
            let next = match names[..] {
                [] => "add the replica to the section `replicas`, or pass the replica's address instead".to_owned(),
                _ => format!("use one of these names: {}", names.join(", ")),
            };
            invalid(format!("the section `replicas` has no replica named {name}")).advise(next)
        })
    }

    /// The configuration with a replica in the place of the archive.
    #[must_use]
    pub fn of_replica(&self, replica: &ReplicaSection) -> Self {
        let retention = replica.retention.clone().or_else(|| self.retention.clone());
        Self {
            archive: replica.archive.clone(),
            append_only: replica.append_only,
            retention,
            is_of_replica: true,
            replicas: Vec::new(),
            ..self.clone()
        }
    }

    /// An archived configuration, for a backup that continues in this bucket. If the bucket is one of its replicas, also one
    /// that has become the archive since, the policy of the lost archive must not shorten that history.
    pub fn continue_in(self, bucket: &BucketConfig, is_replica: bool) -> Self {
        let url = bucket.url.absolute();
        let is_same = |other: &BucketConfig| other.url == url && other.endpoint == bucket.endpoint;
        let has_moved = self.archive.url != url;
        let was_replica =
            self.replicas.iter().any(|replica| is_same(&replica.archive) || has_moved && replica.archive.url == url);

        if is_replica || was_replica {
            self.promote_replica(bucket)
        } else if has_moved && !self.replicas.is_empty() {
            // it may be a replica under another address, and it has its policy stored
            Self { retention: None, ..self }
        } else {
            self
        }
    }

    /// The configuration in which the replica in this bucket has become the archive.
    fn promote_replica(&self, bucket: &BucketConfig) -> Self {
        let url = bucket.url.absolute();
        let matching: Vec<_> = self.replicas.iter().filter(|replica| replica.archive.url == url).collect();
        if let [replica] = matching[..] {
            return self.of_replica(replica);
        }

        // the replica has its policy stored
        let append_only = self.replicas.iter().any(|replica| replica.append_only);
        Self {
            archive: BucketConfig { url, ..bucket.clone() },
            retention: None,
            append_only,
            replicas: Vec::new(),
            ..self.clone()
        }
    }

    /// A key that the policy of a replica omits in this text keeps at least what the archive keeps.
    pub(super) fn complete_policies_of_replicas(&mut self, text: &str) {
        let Some(of_archive) = self.retention.as_ref().filter(|_| !self.replicas.is_empty()) else { return };
        let written: yaml_serde::Value = yaml_serde::from_str(text).unwrap_or_default();
        for (at, replica) in self.replicas.iter_mut().enumerate() {
            let is_omitted = |key: &str| written["replicas"][at]["retention"][key].is_null();
            replica.retention.iter_mut().for_each(|policy| policy.raise_to(of_archive, is_omitted));
        }
    }

    pub(super) fn check_replicas(&self) -> Result<()> {
        for (at, replica) in self.replicas.iter().enumerate() {
            self.check_replica(replica, &self.replicas[..at])
                .map_err(|error| error.context(format!("the replica `{}`", replica.name)))?;
        }
        Ok(())
    }

    fn check_replica(&self, replica: &ReplicaSection, earlier: &[ReplicaSection]) -> Result<()> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if replica.name.is_empty() || !replica.name.bytes().all(is_allowed) {
            return Err(invalid("`name` must consist of letters, digits and -_."));
        }
        if earlier.iter().any(|other| other.name == replica.name) {
            return Err(invalid("another replica has the same name"));
        }

        let own = &replica.archive;
        let mut others = earlier.iter().map(|other| &other.archive).chain([&self.archive]);
        if others.any(|other| other.url == own.url && other.endpoint == own.endpoint) {
            return Err(invalid("its address is also the address of the archive or of another replica").advise(
                "set a separate address for the replica. If this replica has become the archive, remove it from \
                 `replicas`",
            ));
        }
        if replica.max_lag <= replica.every {
            return Err(invalid("`max-lag` must be longer than `every`"));
        }
        Ok(replica.retention.iter().try_for_each(Policy::check)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policy_of_a_replica_keeps_what_the_archive_keeps_unless_it_says_otherwise() {
        let config = Config::parse(
            "source: {endpoints: [a]}\narchive: /a\nretention: {tail: 30d, keep-last: 9, fulls: [{every: 7d, keep: 365d}]}\n\
             replicas: [{name: b, archive: /b, retention: {min-age: 2d}}, {name: c, archive: /c, retention: {tail: 1d}}]",
        );
        let config = config.unwrap();
        let [archive, b, c] = [&config.retention, &config.replicas[0].retention, &config.replicas[1].retention]
            .map(|policy| policy.as_ref().unwrap());
        assert!(b.covers(archive) && b.covers(&Policy::default()));
        assert_eq!((c.tail.to_string().as_str(), c.keep_last), ("1d", 9));
    }
}
