//! The configured values: either from flags and environment variables, or from a file. Each is checked against its
//! type.

use std::collections::BTreeMap;
use std::path::Path;

use super::flags::{self, Flag, FlagSupport, Kind};
use super::{feature_gates, values};

/// The configured values by canonical flag name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct FlagValues {
    values: BTreeMap<&'static str, GivenValue>,
    /// Whether the values come from a configuration file.
    pub(super) is_from_file: bool,
    /// Notes to log once logging is set up.
    pub(crate) notes: Vec<Note>,
}

/// A value, and the name under which it was given.
#[derive(Debug, PartialEq, Eq)]
struct GivenValue {
    flag: &'static str,
    text: String,
}

/// A note that does not prevent the start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Note {
    /// A flag without effect was given.
    NoEffect(&'static str, &'static str),
    /// A feature gate without effect was set.
    GateNoEffect(&'static str, &'static str),
    /// An `ETCD_` variable does not correspond to any flag.
    UnknownVariable(String),
    /// A key of the configuration file does not correspond to any flag.
    UnknownKey(String),
    /// A key of the file that would switch off what a map of TLS settings switches on.
    OverruledKey(String),
    /// These flags and variables were ignored because a file was given.
    FileOnly(Vec<String>),
}

/// Why the program exits before the start, and how.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Print this message and the usage; exit code 2.
    Usage(String),
    /// `failed to verify flags`; exit code 1.
    Verify(String),
    /// A variable and a flag are both set; exit code 1.
    Conflict(String),
    /// Print the help; exit code 0.
    Help,
    /// Print the version; exit code 0.
    Version,
}

impl Stop {
    /// A failed verification with this message.
    pub(super) fn verify(why: impl std::fmt::Display) -> Self {
        Self::Verify(why.to_string())
    }
}

impl FlagValues {
    /// The value of the flag with this canonical name.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.text.as_str())
    }

    /// Sets the data directory that is used when none was given.
    pub(super) fn set_data_dir(&mut self, text: String) {
        self.values.insert("data-dir", GivenValue { flag: "data-dir", text });
    }

    /// Sets a value. Feature gates are added to those that are set already.
    ///
    /// # Errors
    /// The flag was given under its older name with another value.
    fn set(&mut self, flag: &'static Flag, text: String) -> Result<(), String> {
        self.note_no_effect(flag, &text);
        let mut value = GivenValue { flag: flag.name, text };
        if let Some(before) = self.values.get(flag.canonical()) {
            if before.flag != value.flag && !values::are_equal(flag.kind, &before.text, &value.text) {
                return Err(format!(
                    "cannot specify both flags: --{}={} and --{}={} at the same time, please just use --{}",
                    before.flag,
                    before.text,
                    value.flag,
                    value.text,
                    flag.canonical()
                ));
            }
            if flag.kind == Kind::Gates {
                value.text = format!("{},{}", before.text, value.text);
            }
        }
        self.values.insert(flag.canonical(), value);
        Ok(())
    }

    /// Notes a flag or feature gate that has no effect, unless its value is the default.
    fn note_no_effect(&mut self, flag: &'static Flag, text: &str) {
        let meaning = flags::find(flag.canonical()).map_or(&flag.meaning, |flag| &flag.meaning);
        let why = match meaning {
            FlagSupport::NoEffect(why) => Some(*why),
            FlagSupport::Gate(name) => feature_gates::find(name).and_then(|gate| gate.no_effect()),
            _ => None,
        };
        let mut notes: Vec<Note> = Vec::new();
        notes.extend(why.filter(|_| text != flag.default).map(|why| Note::NoEffect(flag.name, why)));
        if flag.kind == Kind::Gates {
            let given = feature_gates::parse(text).unwrap_or_default();
            let changed = feature_gates::GATES.iter().filter(|gate| given.get(gate.name) == Some(&!gate.default()));
            notes.extend(changed.filter_map(|gate| Some(Note::GateNoEffect(gate.name, gate.no_effect()?))));
        }
        notes.retain(|note| !self.notes.contains(note));
        self.notes.extend(notes);
    }
}

/// Reads the arguments, the variables and, if given, the configuration file.
///
/// # Errors
/// [`Stop`] if the program must exit.
pub(crate) fn read(
    args: &[String],
    variables: &[(String, String)],
    open: impl Fn(&Path) -> std::io::Result<String>,
) -> Result<FlagValues, Stop> {
    let mut given = arguments(args)?;
    if given.get("version") == Some("true") {
        return Err(Stop::Version);
    }
    let from_variable = variables.iter().find(|(name, value)| name == "ETCD_CONFIG_FILE" && !value.is_empty());
    let file = given.get("config-file").map(str::to_owned).or_else(|| from_variable.map(|(_, value)| value.clone()));
    let Some(path) = file.filter(|path| !path.is_empty()) else {
        environment(&mut given, variables)?;
        return Ok(given);
    };
    if let Some((_, value)) = from_variable.filter(|(_, value)| *value == path) {
        eyrie_text::variable(value)
            .map_err(|why| Stop::Verify(format!("invalid value {value:?} for ETCD_CONFIG_FILE: {why}")))?;
    }
    eyrie_text::path(&path).map_err(|why| Stop::Verify(format!("open {path}: {why}")))?;
    let text = open(Path::new(&path)).map_err(|error| Stop::Verify(format!("open {path}: {error}")))?;
    let mut ignored: Vec<String> = given
        .values
        .values()
        .filter(|value| value.flag != "config-file")
        .map(|value| format!("--{}", value.flag))
        .collect();
    ignored.extend(
        variables.iter().filter(|(name, _)| name != "ETCD_CONFIG_FILE" && is_flags(name)).map(|(name, _)| name.clone()),
    );
    let mut given = super::file::read(&path, &text)?;
    given.is_from_file = true;
    if !ignored.is_empty() {
        given.notes.push(Note::FileOnly(ignored));
    }
    Ok(given)
}

/// Parses arguments in the syntax of Go's `flag` package.
fn arguments(args: &[String]) -> Result<FlagValues, Stop> {
    let mut given = FlagValues::default();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let name = match arg.strip_prefix('-') {
            // The first positional argument ends the flags, and etcd accepts none.
            None | Some("") => return Err(Stop::Verify(format!("'{arg}' is not a valid flag"))),
            Some("-") => match args.next() {
                Some(word) => return Err(Stop::Verify(format!("'{word}' is not a valid flag"))),
                None => break,
            },
            Some(name) => name.strip_prefix('-').unwrap_or(name),
        };
        if name.starts_with('-') || name.starts_with('=') {
            return Err(Stop::Usage(format!("bad flag syntax: {arg}")));
        }
        let (name, value) = match name.split_once('=') {
            Some((name, value)) => (name, Some(value.to_string())),
            None => (name, None),
        };
        if name == "help" || name == "h" {
            return Err(Stop::Help);
        }
        let Some(flag) = flags::find(name) else {
            let near = flags::nearest_of(name, flags::all().map(|flag| flag.name));
            let hint = near.map(|near| format!("\nDid you mean --{near}?")).unwrap_or_default();
            return Err(Stop::Usage(format!("flag provided but not defined: -{name}{hint}")));
        };
        let value = match (value, flag.kind) {
            (Some(value), _) => value,
            (None, Kind::Bool) => "true".to_string(),
            (None, _) => args.next().cloned().ok_or_else(|| Stop::Usage(format!("flag needs an argument: -{name}")))?,
        };
        let value = respell(flag, value);
        values::check(flag.kind, &value).map_err(|why| match (describe_late_error(flag, &value), flag.kind) {
            (Some(message), _) => Stop::Verify(message),
            (None, Kind::Bool) => Stop::Usage(format!("invalid boolean value {value:?} for -{name}: {why}")),
            (None, kind) => Stop::Usage(format!("invalid value {value:?} for flag -{name}: {why}{}", choices(kind))),
        })?;
        let wrong = |why| Stop::Usage(format!("invalid value {value:?} for flag -{name}: {why}"));
        flag.check_paths(&value).map_err(wrong)?;
        given.set(flag, value).map_err(Stop::Verify)?;
    }
    Ok(given)
}

fn environment(given: &mut FlagValues, variables: &[(String, String)]) -> Result<(), Stop> {
    let mut found = Vec::new();
    for (name, value) in variables.iter().filter(|(name, _)| name.starts_with("ETCD_")) {
        match flags::all().find(|flag| flag.variable() == *name) {
            None => given.notes.push(Note::UnknownVariable(name.clone())),
            Some(flag) if given.get(flag.canonical()).is_some() => return Err(Stop::Conflict(name.clone())),
            Some(_) if value.is_empty() => {}
            Some(flag) => found.push((flag, name, value)),
        }
    }
    for (flag, name, value) in found {
        usable(flag, value)
            .map_err(|why| Stop::Verify(format!("invalid value {} for {name}: {why}", shown(flag, value))))?;
        let value = respell(flag, value.clone());
        check_type(flag, name, &value).map_err(Stop::Verify)?;
        given.set(flag, value).map_err(Stop::Verify)?;
    }
    Ok(())
}

/// Rejects values with quotes or line ends that were not removed and would be part of the value.
fn usable(flag: &Flag, value: &str) -> Result<(), eyrie_text::Flaw> {
    eyrie_text::variable(value)?;
    flag.check_paths(value)
}

/// Formats a value for a message and hides secrets.
fn shown(flag: &Flag, value: &str) -> String {
    if flag.name.contains("password") { "***".into() } else { format!("{value:?}") }
}

/// Sets one value from the configuration file at `path`.
pub(super) fn from_file(
    given: &mut FlagValues,
    path: &str,
    flag: &'static Flag,
    key: &str,
    value: String,
) -> Result<(), Stop> {
    let refuse = |why: String| Stop::Verify(format!("{path}: {why}"));
    let value = respell(flag, value);
    check_type(flag, &format!("key {key}"), &value).map_err(refuse)?;
    flag.check_paths(&value).map_err(|why| refuse(format!("invalid value {value:?} for key {key}: {why}")))?;
    given.set(flag, value).map_err(refuse)
}

/// The usual form of a value that etcd also accepts in another one.
fn respell(flag: &Flag, value: String) -> String {
    match flag.kind {
        _ if flag.name == "log-level" && value.is_empty() => "info".to_owned(),
        _ if flag.name == "log-level" => value.to_lowercase(),
        Kind::Int | Kind::Uint if value.to_lowercase().starts_with("0x") => {
            eyrie_text::integer(&value.to_lowercase()).map_or(value, |number| number.to_string())
        }
        _ => value,
    }
}

/// Checks the value of a variable or of a key in the file; `origin` names that.
fn check_type(flag: &Flag, origin: &str, value: &str) -> Result<(), String> {
    let describe =
        |why: values::ValueError| format!("invalid value {value:?} for {origin}: {why}{}", choices(flag.kind));
    values::check(flag.kind, value).map_err(|why| describe_late_error(flag, value).unwrap_or_else(|| describe(why)))
}

/// The message for a flag whose value etcd checks only during verification.
fn describe_late_error(flag: &Flag, value: &str) -> Option<String> {
    match flag.name {
        "logger" => Some(format!("unknown logger option {value:?}")),
        "log-level" => Some(format!("unrecognized level: {value:?}")),
        "log-format" => Some(format!("unknown log format: {value:?}")),
        "auto-compaction-mode" => Some(format!("unknown auto-compaction-mode {value:?}")),
        _ => None,
    }
}

fn choices(kind: Kind) -> String {
    match kind {
        Kind::OneOf(names) => {
            let names: Vec<_> = names.iter().filter(|name| !name.is_empty()).copied().collect();
            format!(" (one of {})", names.join(", "))
        }
        _ => String::new(),
    }
}

fn is_flags(variable: &str) -> bool {
    flags::all().any(|flag| flag.variable() == variable)
}
