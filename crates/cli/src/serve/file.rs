//! The configuration file: YAML or JSON with flag names as keys, and some settings in nested maps.

use eyrie_text::yaml::{self, Kind as ScalarKind, Node};

use super::flag_values::{FlagValues, Note, Stop, from_file};
use super::flags::{self, Flag, Kind};

/// A key that has the value of a flag with another name.
type KeyOfFlag = (&'static str, &'static str);

/// Keys that are spelled differently from their flags.
const OTHER_NAMES: [KeyOfFlag; 1] = [("experimental-snapshot-catch-up-entries", "snapshot-catchup-entries")];

/// Fields of etcd's Go structure that its file can set too. They restrict access, so they must not be ignored.
const GO_FIELDS: [(&str, &str); 3] = [
    ("clienttlsinfo", "client-transport-security"),
    ("peertlsinfo", "peer-transport-security"),
    ("hostwhitelist", "host-whitelist"),
];

/// The nested maps, and the flag for each of their keys. A dot leads to a map inside.
const MAPS: [(&str, &[KeyOfFlag]); 4] = [
    (
        "client-transport-security",
        &[
            ("cert-file", "cert-file"),
            ("key-file", "key-file"),
            ("client-cert-file", "client-cert-file"),
            ("client-key-file", "client-key-file"),
            ("client-cert-auth", "client-cert-auth"),
            ("trusted-ca-file", "trusted-ca-file"),
            ("auto-tls", "auto-tls"),
            ("crl-file", "client-crl-file"),
            ("allowed-cn", "client-cert-allowed-cn"),
            ("allowed-cns", "client-cert-allowed-cn"),
            ("allowed-hostname", "client-cert-allowed-hostname"),
            ("allowed-hostnames", "client-cert-allowed-hostname"),
        ],
    ),
    (
        "peer-transport-security",
        &[
            ("cert-file", "peer-cert-file"),
            ("key-file", "peer-key-file"),
            ("client-cert-file", "peer-client-cert-file"),
            ("client-key-file", "peer-client-key-file"),
            ("client-cert-auth", "peer-client-cert-auth"),
            ("trusted-ca-file", "peer-trusted-ca-file"),
            ("auto-tls", "peer-auto-tls"),
            ("crl-file", "peer-crl-file"),
            ("allowed-cn", "peer-cert-allowed-cn"),
            ("allowed-cns", "peer-cert-allowed-cn"),
            ("allowed-hostname", "peer-cert-allowed-hostname"),
            ("allowed-hostnames", "peer-cert-allowed-hostname"),
            ("skip-client-san-verification", "peer-skip-client-san-verification"),
        ],
    ),
    ("socket-options", &[("reuse-port", "socket-reuse-port"), ("reuse-address", "socket-reuse-address")]),
    (
        "discovery-config",
        &[
            ("token", "discovery-token"),
            ("endpoints", "discovery-endpoints"),
            ("dial-timeout", "discovery-dial-timeout"),
            ("request-timeout", "discovery-request-timeout"),
            ("keepalive-time", "discovery-keepalive-time"),
            ("keepalive-timeout", "discovery-keepalive-timeout"),
            ("secure.cert", "discovery-cert"),
            ("secure.key", "discovery-key"),
            ("secure.cacert", "discovery-cacert"),
            ("secure.insecure-transport", "discovery-insecure-transport"),
            ("secure.insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
            ("auth.username", "discovery-user"),
            ("auth.password", "discovery-password"),
        ],
    ),
];

/// Parses the text of the file at `path`. Unknown keys are noted, because they may belong to another release of etcd.
///
/// # Errors
/// The invalid line or value, or the misspelt key with the likely one.
pub(super) fn read(path: &str, text: &str) -> Result<FlagValues, Stop> {
    let map = match yaml::node(text).map_err(|error| Stop::verify(format!("{path}: {error}")))? {
        Node::Map(map) => map,
        Node::Scalar { kind: ScalarKind::Null, .. } => return Ok(FlagValues::default()),
        _ => return Err(Stop::verify(format!("{path}: the file must be a map of flag names to values"))),
    };
    let mut given = FlagValues::default();
    let mut settings = Vec::new();
    for (key, value) in map {
        // etcd ignores the case of keys
        let key = key.to_ascii_lowercase();
        let name = OTHER_NAMES.iter().find(|(other, _)| *other == key).map_or(key.as_str(), |(_, name)| *name);
        if let Some((map, keys)) = MAPS.iter().find(|(name, _)| *name == key) {
            nested((&mut given, &mut settings), path, map, keys, "", value)?;
        } else if let Some(flag) = flags::find(name) {
            settings.extend(Setting::read(path, flag, key.clone(), &value)?);
        } else {
            let names = flags::all().map(|flag| flag.name).chain(MAPS.iter().map(|(name, _)| *name));
            let field = GO_FIELDS.iter().find(|(field, _)| *field == key).map(|(_, name)| *name);
            unknown(&mut given, path, &key, field.or_else(|| flags::misspelt(&key, names)))?;
        }
    }

    for setting in &settings {
        if setting.yields_to_another(&settings).map_err(|why| Stop::verify(format!("{path}: {why}")))? {
            given.notes.push(Note::OverruledKey(setting.key.clone()));
        } else {
            from_file(&mut given, path, setting.flag, &setting.key, setting.text.clone())?;
        }
    }
    Ok(given)
}

/// A key of the file with a value.
struct Setting {
    flag: &'static Flag,
    /// With the names of the maps around it.
    key: String,
    text: String,
}

impl Setting {
    /// `None` if the value is empty.
    fn read(path: &str, flag: &'static Flag, key: String, value: &Node) -> Result<Option<Self>, Stop> {
        let text = scalar(value, flag.kind).map_err(|why| Stop::verify(format!("{path}: key {key}: {why}")))?;
        Ok(text.map(|text| Self { flag, key, text }))
    }

    /// Whether another key of the file has the last word about the same flag of TLS. etcd reads those only in their
    /// maps, so a key outside of them must never take security away.
    fn yields_to_another(&self, all: &[Self]) -> Result<bool, String> {
        let has_flag = |keys: &[KeyOfFlag]| keys.iter().any(|(_, flag)| *flag == self.flag.canonical());
        let Some((map, _)) = MAPS.iter().find(|(map, keys)| map.ends_with("-security") && has_flag(keys)) else {
            return Ok(false);
        };
        let is_inside = |setting: &Self| setting.key.starts_with(map);
        let is_off = |setting: &Self| matches!(setting.text.as_str(), "" | "false");

        let is_other = |other: &&Self| other.flag.canonical() == self.flag.canonical() && other.text != self.text;
        let is_ignored_by_etcd = !is_off(self) && !is_inside(self);
        let asks_for_certificates =
            |setting: &Self| setting.key == format!("{map}.client-cert-auth") && !is_off(setting);
        let is_only_ca = self.key.ends_with("trusted-ca-file")
            && all.iter().any(asks_for_certificates)
            && !all.iter().any(|other| is_inside(other) && other.flag.canonical() == self.flag.canonical());
        if is_ignored_by_etcd && is_only_ca {
            return Err(format!("etcd ignores the key {}; remove it, or set {map}.trusted-ca-file", self.key));
        }

        match all.iter().filter(is_other).max_by_key(|other| (is_inside(other), !is_off(other))) {
            Some(other) if is_off(self) && !is_off(other) && is_inside(other) => Ok(true),
            Some(other) if is_off(other) && (is_inside(self) || !is_inside(other) && other.key != self.key) => {
                Ok(false)
            }
            Some(other) if other.key != self.key => {
                Err(format!("the keys {} and {} contradict each other; keep one", self.key, other.key))
            }
            _ if self.key.ends_with("skip-client-san-verification")
                && is_ignored_by_etcd
                && all.iter().any(is_inside) =>
            {
                Err(format!("etcd ignores the key {}; remove it, or set {map}.skip-client-san-verification", self.key))
            }
            _ => Ok(false),
        }
    }
}

/// Reads a map whose keys begin with `above`: that of the setting `name`, or one inside.
fn nested(
    (given, settings): (&mut FlagValues, &mut Vec<Setting>),
    path: &str,
    name: &str,
    keys: &[KeyOfFlag],
    above: &str,
    value: Node,
) -> Result<(), Stop> {
    let map = match value {
        Node::Map(map) => map,
        Node::Scalar { kind: ScalarKind::Null, .. } => return Ok(()),
        _ => {
            let key = format!("{name}.{above}");
            return Err(Stop::verify(format!("{path}: {} must be a map", key.trim_end_matches('.'))));
        }
    };
    for (key, value) in map {
        let key = key.to_ascii_lowercase();
        let below = format!("{above}{key}.");
        let full = format!("{above}{key}");
        if let Some((_, flag)) = keys.iter().find(|(key, _)| *key == full) {
            match flags::find(flag) {
                Some(flag) => settings.extend(Setting::read(path, flag, format!("{name}.{full}"), &value)?),
                None => unknown(given, path, &format!("{name}.{full}"), None)?,
            }
        } else if keys.iter().any(|(key, _)| key.starts_with(&below)) {
            nested((given, settings), path, name, keys, &below, value)?;
        } else {
            let names = keys.iter().filter_map(|(key, _)| key.strip_prefix(above));
            // a key of etcd 2, which later releases ignore
            let meant = if key == "ca-file" { None } else { flags::misspelt(&key, names) };
            unknown(given, path, &format!("{name}.{full}"), meant)?;
        }
    }
    Ok(())
}

/// Converts a value to its command-line form; `None` if it is empty. Strings keep their source text.
fn scalar(value: &Node, kind: Kind) -> Result<Option<String>, String> {
    let (text, found) = match value {
        Node::Scalar { text, kind } => (text, *kind),
        Node::List(items) => {
            let items = items.iter().map(|item| scalar(item, kind)).collect::<Result<Option<Vec<_>>, _>>()?;
            return Ok(Some(items.unwrap_or_default().join(",")));
        }
        Node::Map(_) => return Err("a map is not allowed here".into()),
        Node::Tagged(..) => {
            return Err("a tag (!) is not allowed here; put a value that begins with ! in quotes".into());
        }
    };
    let number = || eyrie_text::integer(text).map(|number| number.to_string());
    Ok(match (kind, found) {
        (_, ScalarKind::Null) => None,
        (Kind::Text, _) => Some(text.clone()),
        _ if text.is_empty() => None,
        // As in Go, a duration without a unit is in nanoseconds.
        (Kind::Duration, ScalarKind::Number) => {
            number().map(|nanos| if nanos == "0" { nanos } else { format!("{nanos}ns") })
        }
        (Kind::Int | Kind::Uint, _) => number(),
        (Kind::Bool, _) => eyrie_text::truth(text).map(|truth| truth.to_string()),
        _ => None,
    }
    .or_else(|| (found != ScalarKind::Null && !text.is_empty()).then(|| text.clone())))
}

/// Notes an unknown key.
///
/// # Errors
/// The key is a misspelling of `meant`, so ignoring it would ignore the user's setting.
fn unknown(given: &mut FlagValues, path: &str, key: &str, meant: Option<&str>) -> Result<(), Stop> {
    if let Some(meant) = meant {
        return Err(Stop::verify(format!("{path}: unknown key {key}; did you mean {meant}?")));
    }
    given.notes.push(Note::UnknownKey(key.to_owned()));
    Ok(())
}
