//! Merges files and environment variables as Milvus does.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_text::yaml::{Kind, Node};
use serde_yaml_ng::Value;

use super::EffectiveSettings;
use crate::{Error, ErrorKind, Result};

/// The settings that installations give as variables.
const USUAL: [&str; 35] = [
    "common.chanNamePrefix.cluster",
    "common.security.authorizationEnabled",
    "common.security.defaultRootPassword",
    "common.security.tlsMode",
    "common.storageType",
    "etcd.auth.enabled",
    "etcd.auth.password",
    "etcd.auth.userName",
    "etcd.data.dir",
    "etcd.endpoints",
    "etcd.rootPath",
    "etcd.use.embed",
    "kafka.brokerList",
    "localStorage.path",
    "minio.accessKeyID",
    "minio.address",
    "minio.bucketName",
    "minio.cloudProvider",
    "minio.port",
    "minio.region",
    "minio.rootPath",
    "minio.secretAccessKey",
    "minio.useIAM",
    "minio.useSSL",
    "mq.type",
    "msgChannel.chanNamePrefix.cluster",
    "pulsar.address",
    "pulsar.authParams",
    "pulsar.authPlugin",
    "pulsar.namespace",
    "pulsar.port",
    "pulsar.tenant",
    "pulsar.webport",
    "rocksmq.path",
    "woodpecker.storage.type",
];

/// Settings from several sources. A later file overrides an earlier one, and variables override all files.
///
/// As in Milvus, names are compared without case, `.`, `_` and `/`: `ETCD_ROOT_PATH` sets `etcd.rootPath`.
#[derive(Clone, Default)]
pub struct Layers {
    files: BTreeMap<String, String>,
    /// The names in the files, as they are written there.
    names: BTreeSet<String>,
    variables: BTreeMap<String, String>,
    /// Variables with the prefix `MILVUS_CONF_`, which override the others.
    prefixed: BTreeMap<String, String>,
}

impl Layers {
    /// Adds the text of a file. `name` is for errors.
    ///
    /// # Errors
    /// The text is not YAML.
    pub fn add_yaml(&mut self, name: &str, text: &str) -> Result<()> {
        // The strict reader keeps the digits of `00123`, but refuses characters that Milvus accepts, also in comments.
        let node = eyrie_text::yaml::node(text).or_else(|why| {
            serde_yaml_ng::from_str::<Value>(text).map(|value| node_of(&value)).map_err(|_| {
                Error::new(ErrorKind::Unsupported, format!("cannot read Milvus's settings in {name}: {why}"))
                    .advise("correct that file")
            })
        })?;
        self.add_node("", &node);
        Ok(())
    }

    /// Adds a variable of Milvus's environment.
    pub fn add_variable(&mut self, name: &str, value: &str) {
        match name.strip_prefix("MILVUS_CONF_") {
            Some(name) => self.prefixed.insert(normalize(name), value.to_owned()),
            None => self.variables.insert(normalize(name), value.to_owned()),
        };
    }

    /// The value of a setting such as `minio.port`. The items of a list are separated by commas.
    pub fn get(&self, name: &str) -> Option<&str> {
        let name = normalize(name);
        [&self.prefixed, &self.variables, &self.files]
            .into_iter()
            .find_map(|layer| layer.get(&name))
            .map(String::as_str)
    }

    /// All settings that the files name, and the usual ones that only variables set. The name of a variable does not show
    /// where its sections end.
    pub fn effective(&self) -> EffectiveSettings {
        let mut settings = EffectiveSettings::default();
        for name in USUAL.into_iter().chain(self.names.iter().map(String::as_str)).filter(|name| !name.is_empty()) {
            self.get(name).into_iter().for_each(|value| settings.set(name, value));
        }
        settings
    }

    fn add_node(&mut self, name: &str, node: &Node) {
        let value = match node {
            Node::Map(entries) => {
                for (key, child) in entries {
                    self.add_node(&format!("{name}.{key}"), child);
                }
                return;
            }
            Node::Tagged(_, inner) => return self.add_node(name, inner),
            Node::List(items) => items.iter().filter_map(Node::text).collect::<Vec<_>>().join(","),
            Node::Scalar { kind: Kind::Null, .. } => String::new(),
            Node::Scalar { text, .. } => text.clone(),
        };
        self.names.insert(name.trim_start_matches('.').to_owned());
        self.files.insert(normalize(name), value);
    }
}

fn normalize(name: &str) -> String {
    let name = name.to_lowercase();
    name.strip_prefix("milvus.").unwrap_or(&name).replace(['.', '_', '/'], "")
}

fn node_of(value: &Value) -> Node {
    let scalar = |text: String| Node::Scalar { text, kind: Kind::Text };
    match value {
        Value::Null => scalar(String::new()),
        Value::Bool(value) => scalar(value.to_string()),
        Value::Number(value) => scalar(value.to_string()),
        Value::String(value) => scalar(value.clone()),
        Value::Sequence(items) => Node::List(items.iter().map(node_of).collect()),
        Value::Mapping(entries) => Node::Map(
            entries.iter().filter_map(|(key, value)| Some((key.as_str()?.to_owned(), node_of(value)))).collect(),
        ),
        Value::Tagged(tagged) => node_of(&tagged.value),
    }
}
