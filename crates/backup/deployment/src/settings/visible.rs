//! What a Milvus that hides its addresses still reports, as releases since 2.6.25 and 3.0.3 do: the kinds of its storage
//! and of its queue, and its folders.

use std::collections::BTreeMap;

use super::running::read_value;
use crate::init::Locations;
use eyrie_milvus_settings::normalize;
use eyrie_milvus_settings::{FILES, Layers, Mode};

const STORAGE_TYPE: &str = "common.storageType";
const LOCAL_PATH: &str = "localStorage.path";
const QUEUE_TYPE: &str = "mq.type";
const ROCKSMQ_PATH: &str = "rocksmq.path";
const PORT: &str = "proxy.port";

/// The values of those settings that a report shows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VisibleSettings(BTreeMap<&'static str, String>);

impl VisibleSettings {
    /// Reads the report at [`RunningSettings::PATH`](super::RunningSettings::PATH). Anything else shows nothing.
    pub fn parse(report: &[u8]) -> Self {
        let reported: BTreeMap<String, String> = serde_json::from_slice(report).unwrap_or_default();
        let read = |name: &'static str| Some((name, read_value(reported.get(&normalize(name))?)?.to_owned()));
        Self([STORAGE_TYPE, LOCAL_PATH, QUEUE_TYPE, ROCKSMQ_PATH, PORT].into_iter().filter_map(read).collect())
    }

    /// The port of Milvus's API.
    pub fn port(&self) -> Option<u16> {
        self.0.get(PORT)?.parse().ok()
    }

    /// The locations that follow from them alone. No default stands in for a hidden value.
    pub fn locate(&self, mode: Mode) -> Locations {
        let mut layers = Layers::default();
        let _ = layers.add_file(FILES[0], "", "");
        self.0.iter().for_each(|(name, value)| layers.add_value((*name).to_owned(), value.clone()));
        let Ok(settings) = layers.resolve(mode) else { return Locations::default() };

        let get = |name: &str| self.0.get(name).map(String::as_str).filter(|value| !value.is_empty());
        let is_local = get(STORAGE_TYPE).map(|kind| kind == "local");
        let known = Locations::of(&settings).keep(|key| match key {
            "milvus.bucket.url" => is_local == Some(true) && get(LOCAL_PATH).is_some(),
            // the default depends on the addresses of the brokers
            "milvus.queue.type" => get(QUEUE_TYPE).is_some_and(|kind| kind != "default"),
            "milvus.queue.path" => get(QUEUE_TYPE) == Some("rocksmq") && get(ROCKSMQ_PATH).is_some(),
            _ => false,
        });
        if is_local == Some(false) { known.with_unnamed_bucket() } else { known }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_differences(storage: &str, queue: &str, agent: &str) -> Vec<String> {
        let report = serde_json::json!({
            "etcdendpoints": "*****[FileSource]", "etcdrootpath": "*****[FileSource]",
            "miniobucketname": "*****[EnvironmentSource]", "pulsaraddress": "*****[FileSource]",
            "commonstoragetype": format!("{storage}[FileSource]"), "localstoragepath": "/data[FileSource]",
            "mqtype": format!("{queue}[EtcdSource]"), "rocksmqpath": "/queue[FileSource]",
        });
        let visible = VisibleSettings::parse(report.to_string().as_bytes()).locate(Mode::Standalone);
        visible.compare(&Locations::of_config(agent)).into_iter().map(|difference| difference.key).collect()
    }

    #[test]
    fn hidden_values_differ_from_nothing() {
        let agent =
            "{source: {endpoints: [e]}, milvus: {root: r, bucket: 's3://b', root-path: p, queue: {type: kafka}}}";
        assert!(list_differences("remote", "default", agent).is_empty());
        assert!(list_differences("*****", "*****", agent).is_empty());
    }

    #[test]
    fn the_kinds_and_the_folders_are_still_compared() {
        let agent = "milvus: {bucket: /data, queue: {type: rocksmq, path: /old}}";
        assert_eq!(list_differences("local", "rocksmq", agent), ["milvus.queue.path"]);
        assert_eq!(list_differences("remote", "woodpecker", agent), ["milvus.bucket.url", "milvus.queue.type"]);
    }
}
