//! Collects the values of file, environment and `--set` by v2 key, each with its source.

use std::collections::BTreeMap;
use std::path::Path;

use eyrie_text::yaml::{self, Kind, Node};

use super::invalid;
use super::keys::{
    ALWAYS_ON, CROSS_STORAGE, KEYS, Key, MEANT, OUTDATED, SECTIONS_WITHOUT_EFFECT, USE_IAM, V1_ALSO, V1_WITHOUT_EFFECT,
    WITHOUT_EFFECT,
};
use super::settings::Settings;
use crate::Result;

/// Configuration input.
#[derive(Debug, Clone, Default)]
pub struct ConfigSources {
    /// Name (for messages) and content of the configuration file.
    pub file: Option<(String, String)>,
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// `--set KEY=VALUE` arguments.
    pub set: Vec<String>,
}

impl ConfigSources {
    /// Reads a file, if one is given, and the environment variables whose names begin with `prefix`, without that.
    ///
    /// # Errors
    /// The file can't be read as text.
    pub fn load(path: Option<&Path>, prefix: &str, set: Vec<String>) -> Result<ConfigSources> {
        let env = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.to_str()?.strip_prefix(prefix)?.to_owned(), value.into_string().ok()?))
        });
        Ok(ConfigSources { file: path.map(file).transpose()?, env: env.collect(), set })
    }
}

/// A parsed configuration.
#[derive(Debug, Clone)]
pub struct Read {
    /// The validated settings.
    pub settings: Settings,
    /// Warnings for the user.
    pub warnings: Vec<String>,
    /// Whether the file uses the v1 format.
    pub first_generation: bool,
    /// All values that are not defaults, by v2 key.
    pub given: BTreeMap<&'static str, String>,
}

/// Values by v2 key, each with its source.
pub(super) type Values = BTreeMap<&'static str, (String, String)>;

/// Reads a configuration file; returns its name and content for [`ConfigSources::file`].
///
/// # Errors
/// The file can't be read as text.
pub fn file(path: &Path) -> Result<(String, String)> {
    let place = path.display().to_string();
    let wrong = |why: String| invalid(&place, why);
    eyrie_text::path(&place).map_err(|error| wrong(error.to_string()))?;
    let text = eyrie_text::read(path).map_err(|error| {
        // Accept an empty file: milvus-backup requires one even if all settings come from the environment.
        let by_variables = match std::fs::metadata(path).is_ok_and(|meta| meta.len() == 0) {
            true => ". If environment variables provide all settings, omit the file or add a comment line (#) to it",
            false => "",
        };
        wrong(format!("{error}{by_variables}"))
    })?;
    Ok((place, text))
}

/// Parses and validates the configuration.
///
/// # Errors
/// The file is not valid YAML, or a value is invalid.
pub fn read(given: &ConfigSources) -> Result<Read> {
    let mut gather = Gather { values: Values::new(), warnings: Vec::new(), ignored: Vec::new(), first: true };
    if let Some((name, text)) = &given.file {
        gather.file(name, text)?;
    }
    gather.environment(&given.env)?;
    for set in given.set.iter().flat_map(|list| split_assignments(list)) {
        gather.set(set)?;
    }
    gather.name_ignored();
    let not_default = gather.values.iter().map(|(name, (value, _))| (*name, value.clone())).collect();
    for key in KEYS {
        if let (Some(default), false) = (key.default, gather.values.contains_key(key.name)) {
            gather.values.insert(key.name, (default.to_owned(), "the default".to_owned()));
        }
    }
    let settings = Settings::of(&gather.values)?;
    Ok(Read { settings, warnings: gather.warnings, first_generation: gather.first, given: not_default })
}

struct Gather {
    values: Values,
    warnings: Vec<String>,
    /// Keys that were given, and have no effect.
    ignored: Vec<&'static str>,
    first: bool,
}

impl Gather {
    fn file(&mut self, name: &str, text: &str) -> Result<()> {
        let wrong = |why: String| invalid(name, why);
        let mut flat = Vec::new();
        flatten(&yaml::node(text).map_err(|error| wrong(error.to_string()))?, String::new(), &mut flat)
            .map_err(wrong)?;
        let flat = self.without_null(flat, name);
        let version = flat.iter().find(|(key, _)| key.eq_ignore_ascii_case("configVersion"));
        self.first = match version.map(|(_, value)| value.as_str()) {
            None | Some("" | "v1" | "1") => true,
            Some("v2" | "2") => false,
            Some(other) => {
                return Err(wrong(format!("`configVersion: {other}` is unknown; supported versions are v1 and v2")));
            }
        };
        for (key, value) in flat {
            self.take(&key, value, &format!("`{key}` in {name}"))?;
        }
        Ok(())
    }

    /// Treats `null` and `~` as unset. Exceptions, taken as text: a bucket name, and one half of a credential pair
    /// whose other half is set.
    fn without_null(&mut self, flat: Vec<(String, String, Kind)>, file: &str) -> Vec<(String, String)> {
        let given = |key: &str| flat.iter().any(|(k, _, kind)| k.eq_ignore_ascii_case(key) && *kind != Kind::Null);
        let mut values = Vec::with_capacity(flat.len());
        for (key, text, kind) in &flat {
            let (above, last) = key.rsplit_once('.').unwrap_or(("", key));
            let last = last.to_ascii_lowercase();
            let partner = NAMES_AND_SECRETS.iter().find_map(|(name, secret)| match last.as_str() {
                typed if typed == *name => Some(secret),
                typed if typed == *secret => Some(name),
                _ => None,
            });
            let is_text =
                last.ends_with("bucketname") || partner.is_some_and(|other| given(&format!("{above}.{other}")));
            if *kind != Kind::Null || text.is_empty() {
                values.push((key.clone(), text.clone()));
            } else if is_text {
                self.warnings.push(format!(
                    "`{key}` in {file}: `{text}` is read as text; put the value in quotes, or remove the key to leave \
                     it unset"
                ));
                values.push((key.clone(), text.clone()));
            } else {
                values.push((key.clone(), String::new()));
            }
        }
        values
    }

    /// Stores a value under its v2 key; warns about unknown, outdated and misplaced keys.
    fn take(&mut self, typed: &str, value: String, place: &str) -> Result<()> {
        let is = |name: &str| name.eq_ignore_ascii_case(typed);
        let of_generation = |key: &&Key| if self.first { !key.v1.is_empty() && is(key.v1) } else { is(key.name) };
        if let Some(key) = KEYS.iter().find(of_generation) {
            self.put(key.name, value, place);
        } else if let Some((_, name)) = V1_ALSO.iter().find(|(v1, _)| self.first && is(v1)) {
            self.put(name, value, place);
        } else if let Some((_, _, name)) = USE_IAM.iter().find(|(v1, ..)| is(v1)) {
            self.use_iam(name, &value, place)?;
        } else if is(CROSS_STORAGE) {
            self.cross_storage(&value, place)?;
        } else if let Some(name) = V1_WITHOUT_EFFECT.iter().find(|known| is(known)) {
            self.ignored.push(name);
        } else if let Some(section) = find_ignored_section(typed) {
            self.ignored.push(section);
        } else if is_always_on(typed) {
            // It asks for nothing further.
        } else if is("configVersion") {
            // It has decided how the other keys are read.
        } else if is("milvus.authorization") {
            let (user, password) = value.split_once(':').ok_or_else(|| invalid(place, "expected user:password"))?;
            self.put("milvus.user", user.to_owned(), place);
            self.put("milvus.password", password.to_owned(), place);
            self.warnings
                .push(format!("{place}: unknown key; its value is used for `milvus.user` and `milvus.password`"));
        } else if let Some((_, v1, v2)) = MEANT.iter().find(|(typed, ..)| is(typed)) {
            self.put(v2, value, place);
            let right = if self.first { v1 } else { v2 };
            self.warnings.push(format!("{place}: unknown key; its value is used for `{right}`"));
        } else if OUTDATED.iter().any(|known| is(known)) {
            self.warnings.push(format!("{place}: this key no longer has any effect"));
        } else if let Some(key) = KEYS.iter().find(|key| is(key.name) || (!key.v1.is_empty() && is(key.v1))) {
            let (right, mine) = if self.first { (key.v1, "v1") } else { (key.name, "v2") };
            let right = if right.is_empty() { "not available".to_owned() } else { format!("`{right}`") };
            self.put(key.name, value, place);
            self.warnings
                .push(format!("{place}: this key is {right} in configVersion {mine}; its value is used anyway"));
        } else {
            let last = typed.rsplit('.').next().unwrap_or_default();
            let name = |key: &'static Key| if self.first { key.v1 } else { key.name };
            let near = KEYS.iter().map(name).find(|name| {
                name.rsplit('.').next().is_some_and(|other| !name.is_empty() && other.eq_ignore_ascii_case(last))
            });
            let near = near.map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();

            // Without a space after the colon, the value becomes a part of the key.
            let hidden = typed.split_once([':', '=']).map(|(key, _)| place.replace(typed, &format!("{key}:***")));
            self.warnings.push(format!("{}: unknown key, ignored{near}", hidden.as_deref().unwrap_or(place)));
        }
        Ok(())
    }

    /// Maps v1's `useIAM` to an authentication type. An explicit `false` matters for the backup storage, which would
    /// otherwise inherit the type of milvus.storage.
    fn use_iam(&mut self, name: &'static str, value: &str, place: &str) -> Result<()> {
        let wrong = || invalid(place, format!("`{value}` is neither true nor false"));
        if !value.is_empty() {
            let iam = eyrie_text::truth(value).ok_or_else(wrong)?;
            self.put(name, if iam { "iam" } else { "static" }.into(), place);
        }
        Ok(())
    }

    fn cross_storage(&mut self, value: &str, place: &str) -> Result<()> {
        let wrong = || invalid(place, format!("`{value}` is neither true nor false"));
        if !value.is_empty() && eyrie_text::truth(value).ok_or_else(wrong)? {
            self.put("transfer.mode", "streaming".into(), place);
        }
        Ok(())
    }

    /// Names in one warning the settings that differ from their defaults, and have no effect.
    fn name_ignored(&mut self) {
        for key in KEYS.iter().filter(|key| WITHOUT_EFFECT.iter().any(|start| key.name.starts_with(start))) {
            if self.values.get(key.name).is_some_and(|(value, _)| Some(value.as_str()) != key.default) {
                self.ignored.push(if self.first { key.v1 } else { key.name });
            }
        }
        self.ignored.dedup();
        if !self.ignored.is_empty() {
            self.warnings.push(format!("Eyrie ignores these settings of milvus-backup: {}", self.ignored.join(", ")));
        }
    }

    fn environment(&mut self, env: &BTreeMap<String, String>) -> Result<()> {
        for key in KEYS {
            let variable = if self.first { key.v1_env } else { key.v2_env };
            let Some(value) = env.get(variable).filter(|value| !variable.is_empty() && !value.is_empty()) else {
                continue;
            };
            // Kubernetes sets NAME_PORT=tcp://… for a service named `milvus` or `minio`.
            if value.starts_with("tcp://") {
                self.warnings.push(format!(
                    "the environment variable {variable} is {value}, which Kubernetes sets for a service; ignored"
                ));
                continue;
            }
            let place = format!("the environment variable {variable}");
            eyrie_text::variable(value).map_err(|why| invalid(&place, why.to_string()))?;
            self.put(key.name, value.clone(), &place);
        }
        let known = if self.first { USE_IAM } else { &[] };
        for (_, variable, name) in known {
            if let Some(value) = env.get(*variable) {
                self.use_iam(name, value, &format!("the environment variable {variable}"))?;
            }
        }
        Ok(())
    }

    fn set(&mut self, typed: &str) -> Result<()> {
        let place = format!("--set {}", typed.split(['=', ':', ' ']).next().unwrap_or_default());
        let wrong = |why: &str| invalid(&place, why);
        let (key, value) = typed.split_once('=').ok_or_else(|| wrong("expected KEY=VALUE"))?;
        let is = |name: &str| !name.is_empty() && name.eq_ignore_ascii_case(key.trim());
        if let Some((_, _, name)) = USE_IAM.iter().find(|(v1, variable, _)| is(v1) || is(variable)) {
            return self.use_iam(name, value, &place);
        }
        if is(CROSS_STORAGE) {
            return self.cross_storage(value, &place);
        }
        let section = find_ignored_section(key.trim());
        if section.is_some() || is_always_on(key.trim()) {
            self.ignored.extend(section);
            return Ok(());
        }
        let name = find_key(key).ok_or_else(|| wrong("unknown key"))?;
        self.put(name, value.to_owned(), &place);
        Ok(())
    }

    fn put(&mut self, name: &'static str, value: String, place: &str) {
        let value = match (name, value.as_str()) {
            ("milvus.grpc.tlsMode", "0") => "disabled".to_owned(),
            ("milvus.grpc.tlsMode", "1") => "server".to_owned(),
            ("milvus.grpc.tlsMode", "2") => "mutual".to_owned(),
            _ => value,
        };
        if value.is_empty() && !name.ends_with("rootPath") {
            // An empty value unsets the key, as in milvus-backup.
            self.values.remove(name);
            return;
        }
        self.values.insert(name, (value, place.to_owned()));
    }
}

/// The v2 name of a key of `--set`, which may have any of its names.
fn find_key(typed: &str) -> Option<&'static str> {
    let is = |name: &str| !name.is_empty() && name.eq_ignore_ascii_case(typed.trim());
    let found = KEYS.iter().find(|k| [k.name, k.v1, k.v1_env, k.v2_env].into_iter().any(is)).map(|key| key.name);
    let also = V1_ALSO.iter().find(|(name, _)| is(name)).map(|(_, name)| *name);
    let of_iam = USE_IAM.iter().find(|(v1, variable, _)| is(v1) || is(variable)).map(|(_, _, name)| *name);
    found.or(also).or(of_iam).or(is(CROSS_STORAGE).then_some("transfer.mode"))
}

fn is_always_on(key: &str) -> bool {
    ALWAYS_ON.iter().any(|known| known.eq_ignore_ascii_case(key))
}

fn find_ignored_section(key: &str) -> Option<&'static str> {
    let key = key.to_ascii_lowercase();
    SECTIONS_WITHOUT_EFFECT.iter().copied().find(|section| key.starts_with(&format!("{section}.")))
}

/// Splits `KEY=VALUE,KEY=VALUE`. A comma before anything else is a part of a value, such as a list or a password.
fn split_assignments(list: &str) -> Vec<&str> {
    let begins_assignment = |rest: &str| {
        rest.split_once('=')
            .is_some_and(|(key, _)| find_key(key).or(find_ignored_section(key)).is_some() || is_always_on(key))
    };
    let mut assignments = Vec::new();
    let mut start = 0;
    for (comma, _) in list.match_indices(',').filter(|(comma, _)| begins_assignment(&list[comma + 1..])) {
        assignments.push(&list[start..comma]);
        start = comma + 1;
    }
    assignments.push(&list[start..]);
    assignments
}

/// Credential pairs: key of the name and key of its secret, in lowercase.
const NAMES_AND_SECRETS: [(&str, &str); 3] =
    [("user", "password"), ("accesskeyid", "secretaccesskey"), ("backupaccesskeyid", "backupsecretaccesskey")];

/// Flattens a YAML node to dotted keys; lists become comma-separated values.
fn flatten(node: &Node, key: String, out: &mut Vec<(String, String, Kind)>) -> Result<(), String> {
    match node {
        Node::Map(map) => {
            for (name, value) in map {
                let key = if key.is_empty() { name.clone() } else { format!("{key}.{name}") };
                flatten(value, key, out)?;
            }
            Ok(())
        }
        Node::Scalar { kind: Kind::Null, .. } if key.is_empty() => Ok(()),
        _ if key.is_empty() => Err("expected a mapping of keys to values".into()),
        Node::Scalar { text, kind } => {
            out.push((key, text.clone(), *kind));
            Ok(())
        }
        Node::List(items) => {
            let items: Option<Vec<&str>> = items.iter().map(Node::text).collect();
            let items = items.ok_or_else(|| format!("`{key}` must be a list of plain values"))?;
            out.push((key, items.join(","), Kind::Text));
            Ok(())
        }
        Node::Tagged(..) => {
            Err(format!("`{key}` has a YAML tag (!), which is not supported; put a value that begins with ! in quotes"))
        }
    }
}
