//! Carries the user's changes of `eyrie.yaml`, and of the agent's Compose file, over into new ones.

use yaml_serde::{Mapping, Value};

use super::config::HEADER;
use super::{AgentFiles, Record, parse_config, to_yaml};

/// The sections that describe one connection each. Changes of one are dropped when it leads somewhere else.
const CONNECTIONS: [&str; 4] = ["source", "archive", "milvus.bucket", "milvus.queue"];
/// The keys that a flag can remove. Without a record, they do not count as the user's.
const OF_FLAGS: [&str; 4] = ["recipients", "milvus.queue", "agent.drill", "agent.drill-identity"];
/// The keys whose values were the same in every file of release 0.2.0, which has left no record.
const CONSTANT: [&str; 4] =
    ["agent.listen", "agent.drill", "services.eyrie-agent.restart", "services.eyrie-agent.stop_grace_period"];
/// The keys that a new file has only if a flag or the installed file has them.
const ASKED_FOR: [&str; 4] = ["milvus.user", "milvus.password", "agent.notify", "agent.heartbeat-from"];

/// The keys that the user had changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Edits {
    /// The changed keys that the new configuration has too.
    pub kept: Vec<String>,
    /// The changed keys that have got a new value from Milvus's settings or from a flag.
    pub dropped: Vec<String>,
    /// The changed keys that are new, and that the user may have deleted before there was a record.
    pub added: Vec<String>,
}

/// Changes `fresh` as the user has changed `installed`, and keeps the secrets that these changes refer to.
pub fn carry_over(installed: &AgentFiles, fresh: &mut AgentFiles) -> Edits {
    let mut merged = parse_config(&fresh.config);
    let edits = Edits::apply(&Record::of(&installed.secrets).written, &installed.config, &mut merged);
    if !edits.kept.is_empty() {
        fresh.config = format!("{HEADER}{}", to_yaml(&merged));
    }
    for (name, secret) in installed.secrets.iter().filter(|(name, _)| fresh.config.contains(&format!("/{name}\n"))) {
        fresh.secrets.entry(name.clone()).or_insert_with(|| secret.clone());
    }
    edits
}

impl Edits {
    /// Makes the changes from the text `written` to `edited` in `fresh`. `written` is empty if it is not known.
    pub(super) fn apply(written: &str, edited: &str, fresh: &mut Value) -> Self {
        let mut edits = Self::default();
        let edited = parse_config(edited);
        let written = match parse_config(written) {
            Value::Null => edits.guess_written("", &edited, fresh),
            known => known,
        };
        edits.merge("", &written, &edited, fresh);
        edits
    }

    /// The part of a configuration that `init` may have written. Its values that change count as dropped.
    fn guess_written(&mut self, section: &str, edited: &Value, fresh: &Value) -> Value {
        let mut written = Mapping::new();
        for (key, value) in edited.as_mapping().into_iter().flatten() {
            let name = join(section, key);
            let guess = match fresh.get(key) {
                None if !OF_FLAGS.contains(&name.as_str()) => continue,
                Some(_) if name == "agent.notify" => continue,
                Some(new) if new.is_mapping() && value.is_mapping() => self.guess_written(&name, value, new),
                // the mounts that a new file lacks may be the user's
                Some(Value::Sequence(new)) if key == "volumes" => {
                    let is_replaced = |old: &&Value| new.iter().any(|mount| mount["target"] == old["target"]);
                    value.as_sequence().into_iter().flatten().filter(is_replaced).cloned().collect()
                }
                Some(new) if new == value || CONSTANT.contains(&name.as_str()) => new.clone(),
                _ => {
                    self.dropped.push(name);
                    value.clone()
                }
            };
            written.insert(key.clone(), guess);
        }

        let new_keys = fresh
            .as_mapping()
            .into_iter()
            .flatten()
            .filter(|(key, _)| edited.is_mapping() && edited.get(key).is_none());
        self.added.extend(new_keys.map(|(key, _)| join(section, key)));
        written.into()
    }

    fn merge(&mut self, section: &str, written: &Value, edited: &Value, fresh: &mut Value) {
        let (Value::Mapping(edited), Value::Mapping(fresh)) = (edited, fresh) else { return };
        // whole sections come back
        if !section.is_empty() {
            for (key, before) in written.as_mapping().into_iter().flatten() {
                let name = join(section, key);
                if !edited.contains_key(key) && fresh.get(key) == Some(before) && !ASKED_FOR.contains(&name.as_str()) {
                    fresh.shift_remove(key);
                    self.kept.push(name);
                }
            }
        }

        for (key, value) in edited {
            let name = join(section, key);
            let before = written.get(key);
            if before == Some(value) || fresh.get(key) == Some(value) {
                continue;
            }

            let is_unchanged = fresh.get(key) == before;
            let may_merge = value.is_mapping() && (is_unchanged || !CONNECTIONS.contains(&name.as_str()));
            match fresh.get_mut(key) {
                Some(inner) if may_merge && inner.is_mapping() => {
                    self.merge(&name, before.unwrap_or(&Value::Null), value, inner);
                }
                _ if is_unchanged => {
                    fresh.insert(key.clone(), value.clone());
                    self.kept.push(name);
                }
                // the user's receivers and mounts stay beside the new ones
                Some(Value::Sequence(new)) if name == "agent.notify" || key == "volumes" => {
                    let was_written =
                        |one: &Value| before.and_then(Value::as_sequence).is_some_and(|all| all.contains(one));
                    let is_taken = |one: &Value| {
                        new.iter()
                            .any(|other| other == one || one["target"].is_string() && other["target"] == one["target"])
                    };
                    let added =
                        value.as_sequence().into_iter().flatten().filter(|one| !was_written(one) && !is_taken(one));
                    new.extend(added.cloned().collect::<Vec<_>>());
                    self.kept.push(name);
                }
                _ => self.dropped.push(name),
            }
        }
    }
}

fn join(section: &str, key: &Value) -> String {
    format!("{section}.{}", key.as_str().unwrap_or_default()).trim_start_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITTEN: &str = "source: {endpoints: [old]}\nmilvus: {bucket: {url: b}, root: r}\nagent: {drill: nightly}";
    const EDITED: &str = "source: {endpoints: [old], user: u}\nmilvus: {bucket: {url: b, ca-file: /s/mine}, root: r}\n\
                          agent: {drill: never, notify: [{webhook: w}]}\nretention: {tail: 90d}";
    const MOVED: &str = "source: {endpoints: [new]}\nmilvus: {bucket: {url: b}, root: r}\nagent: {drill: nightly}";

    fn replace(written: &str, fresh: &str) -> (Edits, Value, AgentFiles) {
        let record = Record { written: written.to_owned(), ..Record::default() };
        let secrets = [(Record::NAME, record.to_text()), ("mine", "pem".into()), ("unused", "old".into())];
        let installed =
            AgentFiles { config: EDITED.into(), secrets: secrets.map(|(name, text)| (name.into(), text)).into() };
        let mut fresh = AgentFiles { config: fresh.into(), ..AgentFiles::default() };
        (carry_over(&installed, &mut fresh), parse_config(&fresh.config), fresh)
    }

    #[test]
    fn edits_stay_unless_their_connection_has_moved() {
        let (edits, config, files) = replace(WRITTEN, MOVED);
        assert_eq!(edits.kept, ["milvus.bucket.ca-file", "agent.drill", "agent.notify", "retention"]);
        assert_eq!(edits.dropped, ["source"]);
        assert_eq!(config, parse_config(&EDITED.replace("[old], user: u", "[new]")));
        assert_eq!(Vec::from_iter(files.secrets.keys()), ["mine"]);
    }

    #[test]
    fn a_deleted_key_stays_deleted() {
        let with_flushes = WRITTEN.replace("root: r", "root: r, max-unflushed: 60s");
        let (edits, config, _) = replace(&with_flushes, &with_flushes);
        assert_eq!((config, edits.dropped), (parse_config(EDITED), Vec::new()));
    }

    #[test]
    fn without_a_record_every_value_stays_or_is_named() {
        let (edits, config, _) = replace("", WRITTEN);
        assert_eq!((config, edits.dropped), (parse_config(EDITED), Vec::new()));

        let (edits, config, _) = replace("", MOVED);
        assert_eq!(edits.dropped, ["source.endpoints", "source"]);
        assert_eq!(config["source"], parse_config(MOVED)["source"]);
    }

    #[test]
    fn a_new_receiver_is_added_to_those_of_the_user() {
        let (_, config, _) = replace(WRITTEN, &MOVED.replace("nightly", "nightly, notify: [{webhook: new}]"));
        assert_eq!(config["agent"]["notify"], parse_config("[{webhook: new}, {webhook: w}]"));
    }
}
