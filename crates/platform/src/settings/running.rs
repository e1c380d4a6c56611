//! The settings with which a Milvus has started, as it reports them since release 2.5.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::layers::normalize;
use super::table::FOLLOWED;
use super::{EffectiveSettings, FILES, Layers, MilvusSettings, Mode};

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
            match text.strip_suffix(']').and_then(|text| text.rsplit_once('[')) {
                Some((value, _)) if !value.starts_with("***") => settings.set(name, value),
                _ if LOCATIONS.contains(&name) => return None,
                _ => {}
            }
        }

        let is_complete = ["etcd.endpoints", "etcd.rootPath"].iter().all(|name| settings.get(name).is_some());
        is_complete.then_some(Self(settings.values))
    }

    /// Interprets them; `None` if they are invalid.
    pub fn resolve(&self, mode: Mode) -> Option<MilvusSettings> {
        let mut layers = Layers::default();
        layers.add_file(FILES[0], "", "").ok()?;
        self.0.iter().for_each(|(name, value)| layers.add_value(name.clone(), value.clone()));
        layers.resolve(mode).ok()
    }
}
