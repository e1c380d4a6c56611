//! The settings with which a Milvus has started, as it reports them since release 2.5.
//!
//! Since 2.5.27 and 2.6.10, a Milvus with authorization reports them only after authentication. That port is not
//! encrypted, so Eyrie sends no password there, and relies on Milvus's files.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::init::Locations;
use eyrie_milvus_settings::FOLLOWED;
use eyrie_milvus_settings::normalize;
use eyrie_milvus_settings::{EffectiveSettings, FILES, Layers, MilvusSettings, Mode};

/// If a report hides one of these, its default would look like a move of Milvus.
const LOCATIONS: [&str; 12] = [
    "common.storageType",
    "etcd.endpoints",
    "etcd.rootPath",
    "kafka.brokerList",
    "localStorage.path",
    "minio.address",
    "minio.bucketName",
    "minio.port",
    "minio.rootPath",
    "mq.type",
    "pulsar.address",
    "rocksmq.path",
];

/// The settings that are the same from wherever Milvus is reached, each after its key in `eyrie.yaml`.
const NAMES: [(&str, &str); 3] = [
    ("milvus.root", "etcd.rootPath"),
    ("milvus.bucket.url", "minio.bucketName"),
    ("milvus.root-path", "minio.rootPath"),
];

/// The settings of connections, without secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningSettings(BTreeMap<String, String>);

impl RunningSettings {
    /// The path of the report, on the port of Milvus's `/healthz`.
    pub const PATH: &str = "/api/v1/_cluster/configs";

    /// Parses the report, whose values end with their source in brackets. `None` if it is none, or hides the addresses.
    pub fn parse(report: &[u8]) -> Option<Self> {
        let reported: BTreeMap<String, String> = serde_json::from_slice(report).ok()?;
        let mut settings = EffectiveSettings::default();
        for name in FOLLOWED {
            let Some(text) = reported.get(&normalize(name)) else { continue };
            match read_value(text) {
                Some(value) => settings.set(name, value),
                None if LOCATIONS.contains(&name) => return None,
                None => {}
            }
        }

        let is_complete = ["etcd.endpoints", "etcd.rootPath"].iter().all(|name| settings.get(name).is_some());
        is_complete.then_some(Self(settings.values))
    }

    /// Whether a setting is among those that [`Self::list_other_names`] can return.
    pub fn is_name(setting: &str) -> bool {
        NAMES.iter().any(|(_, name)| *name == setting)
    }

    /// The root paths and the bucket, as `NAME=VALUE`, that differ from an agent's.
    pub fn list_other_names(&self, agent: &Locations) -> Vec<String> {
        let Some(own) = self.resolve(Mode::Standalone) else { return Vec::new() };
        let differences = Locations::of(&own).keep_names().compare(&agent.clone().keep_names());
        let differing = NAMES.iter().filter(|(key, _)| differences.iter().any(|difference| difference.key == *key));
        differing.filter_map(|(_, name)| Some(format!("{name}={}", self.0.get(*name)?))).collect()
    }

    /// Interprets them; `None` if they are invalid.
    pub fn resolve(&self, mode: Mode) -> Option<MilvusSettings> {
        let mut layers = Layers::default();
        layers.add_file(FILES[0], "", "").ok()?;
        self.0.iter().for_each(|(name, value)| layers.add_value(name.clone(), value.clone()));
        layers.resolve(mode).ok()
    }
}

/// A value of the report without its source; `None` if it is hidden.
pub(super) fn read_value(text: &str) -> Option<&str> {
    let (value, _) = text.strip_suffix(']')?.rsplit_once('[')?;
    (!value.starts_with("***")).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_that_differ_from_the_agents_are_listed() {
        let report = br#"{"etcdendpoints": "etcd:2379[FileSource]", "etcdrootpath": "by-dev[FileSource]",
            "miniobucketname": "documents[EnvironmentSource]"}"#;
        let running = RunningSettings::parse(report).unwrap();
        let agent = Locations::of_config("milvus: {root: by-dev, bucket: 's3://a-bucket'}");

        assert_eq!(running.list_other_names(&agent), ["minio.bucketName=documents"]);
    }
}
