//! Notices that an agent reads another store, bucket or queue than Milvus now uses.

use std::collections::BTreeMap;

use eyrie_text::printable;
use serde::{Deserialize, Serialize};
use serde_yaml_ng::Value;

use super::config;
use crate::settings::MilvusSettings;
use crate::{Error, ErrorKind, Result};

/// The settings of `eyrie.yaml` that say where Milvus has its data.
const KEYS: [&str; 8] = [
    "source.endpoints",
    "milvus.root",
    "milvus.bucket.url",
    "milvus.bucket.endpoint",
    "milvus.root-path",
    "milvus.queue.type",
    "milvus.queue.path",
    "milvus.queue.brokers",
];

/// The values that these settings must have for a Milvus. It has no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locations(BTreeMap<String, Vec<String>>);

impl Locations {
    /// Those of Milvus's present settings.
    pub fn of(settings: &MilvusSettings) -> Self {
        let mut written = Value::Mapping(serde_yaml_ng::Mapping::new());
        config::fill_in(&mut written, settings, "".as_ref());
        let mut locations = Self::read(&written);
        if settings.etcd.embedded_dir.is_some() {
            // an agent reaches it under another name than Milvus
            locations.0.remove(KEYS[0]);
        }
        locations
    }

    /// Compares them with the text of an `eyrie.yaml`. Of a list of addresses, one common address is enough.
    ///
    /// # Errors
    /// It names another location.
    pub fn check(&self, config: &str) -> Result<()> {
        let installed = Self::read(&serde_yaml_ng::from_str(config).unwrap_or_default());
        let describe = |(key, used): (&String, &Vec<String>)| {
            let known = installed.0.get(key)?;
            let is_same = known.iter().any(|known| used.iter().any(|used| simplify(known) == simplify(used)));
            let [known, used] = [known, used].map(|values| printable(values.join(",")));
            (!is_same).then(|| format!("its `{key}` is {known}, and Milvus uses {used}"))
        };
        let differences: Vec<String> = self.0.iter().filter_map(describe).collect();
        if differences.is_empty() {
            return Ok(());
        }

        let cause = format!("the agent does NOT back up the data of this Milvus: {}", differences.join("; "));
        Err(Error::new(ErrorKind::Unsupported, cause).advise(
            "run `eyrie backup init` with --replace; or correct these settings in the agent's eyrie.yaml, and restart it",
        ))
    }

    fn read(config: &Value) -> Self {
        let find = |key: &str| {
            // a bucket may be only its address
            let value = key.split('.').fold(config, |value, name| match value {
                Value::String(_) if name == "url" => value,
                _ => &value[name],
            });
            let values = value.as_sequence().map_or(std::slice::from_ref(value), Vec::as_slice);
            let texts: Vec<String> = values.iter().filter_map(Value::as_str).map(str::to_owned).collect();
            (!texts.is_empty()).then(|| (key.to_owned(), texts))
        };
        Self(KEYS.into_iter().filter_map(find).collect())
    }
}

fn simplify(location: &str) -> &str {
    let schemes = ["http://", "https://", "file://"];
    schemes.iter().find_map(|scheme| location.strip_prefix(scheme)).unwrap_or(location).trim_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Layers, Mode};

    fn check(milvus: &str, agent: &str) -> Result<(), String> {
        let mut layers = Layers::default();
        layers.add_yaml("user.yaml", milvus).unwrap();
        Locations::of(&layers.resolve(Mode::Standalone).unwrap()).check(agent).map_err(|error| error.to_string())
    }

    #[test]
    fn an_agent_with_the_former_bucket_or_store_is_refused() {
        let milvus = "{etcd: {endpoints: 'a:2379,b:2379'}, minio: {address: s, bucketName: new, rootPath: files}}";
        let agent = "{source: {endpoints: ['http://b:2379']}, milvus: {bucket: 's3://new/', root-path: files}}";
        assert_eq!(check(milvus, agent), Ok(()));
        assert_eq!(check(milvus, "milvus: {config: /milvus.yaml}"), Ok(()));

        for (now, before) in [("s3://new", "s3://old"), ("b:2379", "c:2379"), ("files", "other")] {
            let refusal = check(milvus, &agent.replace(now, before)).unwrap_err();
            assert!(refusal.contains(now) && refusal.contains(before), "{refusal}");
        }
        let other_server = "milvus: {bucket: {url: 's3://new', endpoint: 'http://t:9000', secret-key: !file k}}";
        assert!(check(milvus, other_server).unwrap_err().contains("milvus.bucket.endpoint"));
    }
}
