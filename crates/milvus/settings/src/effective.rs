//! All settings of a Milvus by their full names, without secrets, as an archive keeps them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use yaml_serde::{Mapping, Value};

/// Stands for a secret in a file that is read again.
const WITHHELD: &str = "withheld";

/// The settings of a Milvus.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectiveSettings {
    /// The values, by names such as `minio.port`. The items of a list are separated by commas.
    pub values: BTreeMap<String, String>,
    /// The names of those that are set, and whose values are secret.
    pub secrets: BTreeSet<String>,
}

impl EffectiveSettings {
    /// Sets a value, or notes that it is secret.
    pub fn set(&mut self, name: &str, value: &str) {
        let lowercase = name.to_lowercase();
        let has_secret_name = eyrie_text::suggests_secret(name) && !lowercase.ends_with("length")
            || ["credential", "authparams", "headers", "key.pem"].iter().any(|word| lowercase.contains(word));
        // a path or a name has no part that could be a secret
        let has_secret_part =
            value.contains(['=', ':']) && eyrie_text::suggests_secret(value) || value.contains("PRIVATE KEY");
        let is_secret =
            has_secret_name || value == WITHHELD || has_secret_part || eyrie_text::may_contain_secret(value);

        self.values.retain(|known, _| !known.eq_ignore_ascii_case(name));
        if is_secret && !value.is_empty() {
            self.secrets.insert(name.to_owned());
        } else {
            self.values.insert(name.to_owned(), value.to_owned());
        }
    }

    /// The value of a setting, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.values.iter().find(|(known, _)| known.eq_ignore_ascii_case(name))?;
        (!value.is_empty()).then_some(value.as_str())
    }

    /// The values as a file for Milvus, which reads every value as text.
    pub fn to_yaml(&self) -> String {
        let mut tree = Mapping::new();
        self.values.iter().for_each(|(name, value)| insert(&mut tree, name, value));
        yaml_serde::to_string(&tree).expect("values with text as keys can be written")
    }

    /// Like `to_yaml`, but with a mark for each secret, so that reading the file gives these settings again.
    pub fn to_yaml_with_marks(&self) -> String {
        let mut marked = self.clone();
        marked.values.extend(self.secrets.iter().map(|name| (name.clone(), WITHHELD.to_owned())));
        marked.to_yaml()
    }
}

/// A name may be both a value and the section of others. Those then keep their dots.
fn insert(tree: &mut Mapping, name: &str, value: &str) {
    if let Some((section, rest)) = name.split_once('.')
        && let Value::Mapping(inner) = tree.entry(section.into()).or_insert_with(|| Mapping::new().into())
    {
        return insert(inner, rest, value);
    }
    tree.insert(name.into(), value.into());
}

#[cfg(test)]
mod tests {
    use crate::Layers;

    fn read(text: &str, variables: &[(&str, &str)]) -> super::EffectiveSettings {
        let mut layers = Layers::default();
        layers.add_yaml("milvus.yaml", text).unwrap();
        variables.iter().for_each(|(name, value)| layers.add_variable(name, value));
        layers.effective()
    }

    #[test]
    fn variables_count_and_secrets_are_only_named() {
        let text = "minio: {port: 9000, secretAccessKey: hunter2}\nproxy: {minPasswordLength: 6}\npulsar: {address: 'a://b:c@d'}";
        let settings = read(text, &[("MINIO_PORT", "9001"), ("ETCD_ROOT_PATH", "shop"), ("HOME", "/root")]);

        let values: Vec<_> = settings.values.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(values, ["etcd.rootPath=shop", "minio.port=9001", "proxy.minPasswordLength=6"]);
        assert_eq!(Vec::from_iter(&settings.secrets), ["minio.secretAccessKey", "pulsar.address"]);
        assert_eq!(read(&settings.to_yaml_with_marks(), &[]), settings);
        assert!(!settings.to_yaml().contains("secretAccessKey"));
    }

    #[test]
    fn a_path_is_no_secret_but_headers_are() {
        let settings = read("rocksmq: {path: /data/token-search}\ntrace: {otlp: {headers: QmVhcmVy}}", &[]);
        assert_eq!(settings.get("rocksmq.path"), Some("/data/token-search"));
        assert_eq!(Vec::from_iter(&settings.secrets), ["trace.otlp.headers"]);
    }

    #[test]
    fn an_address_with_credentials_or_parameters_is_a_secret() {
        for address in [
            "https://host/v1?key=canary",
            "https://host/api?code=canary",
            "https://user:can/ary@host",
            "a:2379,root:canary@b:2379",
            "https://hooks.example.com/services/canary",
        ] {
            let settings = read(&format!("trace: {{url: '{address}', plain: 'http://host:1/a'}}"), &[]);
            assert_eq!(Vec::from_iter(&settings.secrets), ["trace.url"], "{address}");
        }
    }

    #[test]
    fn a_private_key_is_a_secret_under_any_name() {
        let settings = read("kafka: {producer: {ssl.key.pem: QUJD, other: '-----BEGIN EC PRIVATE KEY-----'}}", &[]);
        assert_eq!(Vec::from_iter(&settings.secrets), ["kafka.producer.other", "kafka.producer.ssl.key.pem"]);
    }
}
