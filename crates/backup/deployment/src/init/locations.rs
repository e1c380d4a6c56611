//! Notices that an agent reads another store, bucket or queue than Milvus now uses.

use std::collections::BTreeMap;

use eyrie_text::{command_name, printable};
use serde::{Deserialize, Serialize};
use yaml_serde::Value;

use super::{Record, config, parse_config};
use crate::{Error, Result};
use eyrie_milvus_settings::MilvusSettings;

/// The settings of `eyrie.yaml` that say where Milvus has its data.
const KEYS: [&str; 9] = [
    "source.endpoints",
    "milvus.root",
    "milvus.bucket.url",
    "milvus.bucket.endpoint",
    "milvus.root-path",
    "milvus.queue.type",
    "milvus.queue.path",
    "milvus.queue.brokers",
    "milvus.queue.namespace",
];

/// The value of `milvus.bucket.url` for a Milvus that hides the name of its bucket. It differs only from a folder.
const UNNAMED_BUCKET: &str = "a bucket";

/// The values that these settings must have for a Milvus. It has no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locations(BTreeMap<String, Vec<String>>);

/// A setting that has no common value in two sets of locations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The setting's key in `eyrie.yaml`.
    pub key: String,
    /// The value in the first set, as text for the user.
    pub own: String,
    pub other: String,
}

impl Locations {
    /// The locations of Milvus's present settings.
    pub fn of(settings: &MilvusSettings) -> Self {
        let mut locations = Self::read(&config::describe_milvus(settings));
        if settings.etcd.embedded_dir.is_some() {
            // an agent reaches it under another name than Milvus
            locations.0.remove(KEYS[0]);
        }
        locations
    }

    /// The locations that the text of an `eyrie.yaml` names.
    pub fn of_config(config: &str) -> Self {
        Self::read(&parse_config(config))
    }

    /// Only those that are the same from wherever they are reached: no addresses, and no folders.
    #[must_use]
    pub fn keep_names(mut self) -> Self {
        let is_name = |key: &str, value: &str| match key {
            "milvus.bucket.url" => is_bucket(value),
            _ => ["milvus.root", "milvus.root-path", "milvus.queue.type"].contains(&key),
        };
        self.0.retain(|key, values| values.iter().all(|value| is_name(key, value)));
        self
    }

    /// These locations, and those of `other` that they do not have.
    #[must_use]
    pub fn or(mut self, other: &Self) -> Self {
        self.0.retain(|_, values| *values != [UNNAMED_BUCKET]);
        Self(other.0.clone().into_iter().chain(self.0).collect())
    }

    /// Only those with certain keys.
    pub(crate) fn keep(mut self, is_kept: impl Fn(&str) -> bool) -> Self {
        self.0.retain(|key, _| is_kept(key));
        self
    }

    /// Adds that the objects are in a bucket whose name is not known.
    pub(crate) fn with_unnamed_bucket(mut self) -> Self {
        self.0.insert("milvus.bucket.url".to_owned(), vec![UNNAMED_BUCKET.to_owned()]);
        self
    }

    /// The settings that both have, with other values. Of a list of addresses, one common address is enough.
    pub fn compare(&self, other: &Self) -> Vec<Difference> {
        let describe = |(key, own): (&String, &Vec<String>)| {
            let others = other.0.get(key)?;
            let is_same = own.iter().any(|own| others.iter().any(|other| may_be_same(own, other)));
            let [own, other] = [own, others].map(|values| match values.join(",") {
                text if text.is_empty() => "empty".to_owned(),
                text => printable(text).to_string(),
            });
            (!is_same).then(|| Difference { key: key.clone(), own, other })
        };
        self.0.iter().filter_map(describe).collect()
    }

    /// The differences from an agent's locations that have arisen since Milvus had the `earlier` ones.
    pub fn find_moves(&self, earlier: &Self, agent: &Self) -> Vec<Difference> {
        let changed = self.compare(earlier);
        let mut moves = self.compare(agent);
        moves.retain(|difference| changed.iter().any(|change| change.key == difference.key));
        moves
    }

    /// Compares Milvus's with the text of an `eyrie.yaml`.
    ///
    /// # Errors
    /// It names another location.
    pub fn check(&self, config: &str) -> Result<()> {
        let advice = concat!(
            "if Milvus has moved, run `",
            command_name!("init"),
            "` with --replace. If you have changed the agent's eyrie.yaml, run `init` without --replace, which tests \
             the change and accepts it"
        );
        refuse(&self.compare(&Self::of_config(config)), advice)
    }

    /// Compares Milvus's with the text of an installed `eyrie.yaml`, and returns the differences that the user has made.
    ///
    /// # Errors
    /// Milvus has moved since the last run of `init`, and the configuration has not followed.
    pub fn find_edits(&self, config: &str, record: &Record) -> Result<Vec<Difference>> {
        let installed = Self::of_config(config);
        // beside a reference to Milvus's own file, every location is the user's
        let is_known = !record.written.is_empty() || !parse_config(config)["milvus"]["config"].is_null();
        let has_moved = |key: &String| {
            let is_same = |first: &Self, second: &Self| first.0.get(key) == second.0.get(key);
            !is_known || !is_same(self, &record.milvus) && is_same(&installed, &record.agent)
        };

        let (moves, edits): (Vec<_>, Vec<_>) =
            self.compare(&installed).into_iter().partition(|one| has_moved(&one.key));
        let advice = "add --replace. If the agent's settings are correct and Eyrie has misread Milvus's settings, also \
                      pass the correct values with --set";
        refuse(&moves, advice)?;
        Ok(edits)
    }

    /// Also accepts what an agent has named while Milvus had the same locations as now.
    pub(super) fn with_substitutes(mut self, milvus: &Self, agent: &Self) -> Self {
        for (key, values) in self.0.iter_mut().filter(|(key, values)| milvus.0.get(*key) == Some(values)) {
            let substitutes = agent.0.get(key).into_iter().flatten().filter(|value| !values.contains(value));
            values.extend(substitutes.cloned().collect::<Vec<_>>());
        }
        self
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

/// The differences are those of Milvus from its agent.
fn refuse(differences: &[Difference], advice: &str) -> Result<()> {
    if differences.is_empty() {
        return Ok(());
    }
    let describe =
        |one: &Difference| format!("the agent's `{}` is {}, but Milvus uses {}", one.key, one.other, one.own);
    let differences: Vec<String> = differences.iter().map(describe).collect();
    let cause = format!("the agent does NOT back up the data of this Milvus: {}", differences.join("; "));
    Err(Error::unsupported(cause).advise(advice))
}

fn may_be_same(one: &str, other: &str) -> bool {
    simplify(one) == simplify(other)
        || one == UNNAMED_BUCKET && is_bucket(other)
        || other == UNNAMED_BUCKET && is_bucket(one)
}

fn is_bucket(url: &str) -> bool {
    url.contains("://") && !url.starts_with("file:")
}

fn simplify(location: &str) -> &str {
    let schemes = ["http://", "https://", "file://"];
    schemes.iter().find_map(|scheme| location.strip_prefix(scheme)).unwrap_or(location).trim_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;
    use eyrie_milvus_settings::{Layers, Mode};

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

    #[test]
    fn an_edit_is_accepted_until_milvus_moves() {
        let at = |path: &str| format!("milvus: {{root-path: {path}}}");
        let locations = |path: &str| Locations::of_config(&at(path));
        let first = Record { written: at("a"), milvus: locations("a"), agent: locations("a"), ..Record::default() };
        assert_eq!(locations("a").find_edits(&at("mine"), &first).unwrap().len(), 1);
        assert!(locations("b").find_edits(&at("a"), &first).is_err());
        assert!(locations("a").find_edits(&at("mine"), &Record::default()).is_err());

        let tested = Record { agent: locations("mine"), ..first.clone() };
        let accepted = |now: &str, record: &Record| locations(now).with_substitutes(&record.milvus, &record.agent);
        assert!(accepted("a", &first).check(&at("mine")).is_err());
        assert!(accepted("a", &tested).check(&at("mine")).is_ok());
        assert!(accepted("b", &tested).check(&at("mine")).is_err());
        assert!(locations("b").find_edits(&at("mine"), &tested).is_err());
    }

    #[test]
    fn another_name_for_the_same_place_is_no_move() {
        let at = |endpoint: &str| Locations::of_config(&format!("source: {{endpoints: ['{endpoint}']}}"));
        assert!(at("etcd:2379").find_moves(&at("etcd:2379"), &at("localhost:2379")).is_empty());
        assert!(at("localhost:2379").find_moves(&at("etcd:2379"), &at("localhost:2379")).is_empty());
        assert_eq!(at("new:2379").find_moves(&at("etcd:2379"), &at("localhost:2379")).len(), 1);
    }
}
