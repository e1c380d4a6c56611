//! Declaration and parsing of flags, compatible with pflag.
//!
//! Independent of the individual commands.

use std::collections::HashMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::Duration;

use crate::go::quote::quote;
use crate::go::{ParseError, duration, number};

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Boolean; `true` if given without a value.
    Bool,
    /// Signed number in any Go notation.
    Int,
    /// Unsigned number in any Go notation.
    Uint,
    /// String.
    Text,
    /// Path of a file or directory; one that the shell should have expanded (`~/x`) is refused.
    Path,
    /// Duration in Go's format.
    Duration,
    /// Comma-separated list; repeated flags append to it.
    List,
}

/// Why the flags of a command line are not valid. The messages are pflag's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FlagError {
    #[error("bad flag syntax: --{0}")]
    Syntax(String),
    #[error("unknown flag: --{0}")]
    Unknown(String),
    #[error("unknown shorthand flag: '{letter}' in -{word}")]
    UnknownShorthand { letter: char, word: String },
    #[error("flag needs an argument: {0}")]
    MissingValue(String),
    #[error("invalid argument {} for \"{name}\" flag: {source}", quote(.value))]
    InvalidValue { name: String, value: Vec<u8>, source: ParseError },
    #[error("--{name} {path}: {source}")]
    InvalidPath { name: &'static str, path: String, source: eyrie_text::Flaw },
}

/// The declaration of a flag.
#[derive(Debug)]
pub struct Flag {
    /// Long name, without dashes.
    pub name: &'static str,
    /// One-letter name.
    pub short: Option<char>,
    /// Type of the value.
    pub kind: Kind,
    /// Value if the flag is not given.
    pub default: &'static str,
    /// Description for the help page.
    pub usage: &'static str,
    /// Whether the command needs it.
    pub required: bool,
    /// Whether the flag is left out of help pages.
    pub hidden: bool,
}

impl Flag {
    const fn new(name: &'static str, kind: Kind, default: &'static str, usage: &'static str) -> Flag {
        Flag { name, short: None, kind, default, usage, required: false, hidden: false }
    }

    /// A boolean that defaults to false.
    pub const fn bool(name: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Bool, "false", usage)
    }

    /// A boolean that defaults to true.
    pub const fn yes(name: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Bool, "true", usage)
    }

    /// A number.
    pub const fn int(name: &'static str, default: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Int, default, usage)
    }

    /// An unsigned number that defaults to 0.
    pub const fn uint(name: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Uint, "0", usage)
    }

    /// A path without a default.
    pub const fn path(name: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Path, "", usage)
    }

    /// A string.
    pub const fn text(name: &'static str, default: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Text, default, usage)
    }

    pub const fn duration(name: &'static str, default: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Duration, default, usage)
    }

    pub const fn list(name: &'static str, default: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::List, default, usage)
    }

    /// Adds a one-letter name.
    pub const fn short(mut self, short: char) -> Flag {
        self.short = Some(short);
        self
    }

    /// Makes the flag mandatory.
    pub const fn required(mut self) -> Flag {
        self.required = true;
        self
    }

    /// Leaves the flag out of help pages.
    pub const fn hidden(mut self) -> Flag {
        self.hidden = true;
        self
    }

    /// Checks a value; errors are pflag's.
    fn check(&self, value: &[u8]) -> Result<(), FlagError> {
        let text = String::from_utf8_lossy(value);
        let checked = match self.kind {
            Kind::Bool => number::parse_bool(&text).map(drop),
            Kind::Int => number::parse_int(&text, 0).map(drop),
            Kind::Uint => number::parse_uint(&text, 0).map(drop),
            Kind::Duration => duration::parse(&text).map(drop),
            Kind::Path => {
                let invalid = |source| FlagError::InvalidPath { name: self.name, path: text.to_string(), source };
                return eyrie_text::path(&text).map_err(invalid);
            }
            Kind::Text | Kind::List => Ok(()),
        };
        checked.map_err(|source| {
            let name = self.short.map_or(format!("--{}", self.name), |short| format!("-{short}, --{}", self.name));
            FlagError::InvalidValue { name, value: value.to_vec(), source }
        })
    }
}

/// The help flag, which every command has.
pub(crate) const HELP: Flag = Flag::bool("help", "").short('h');

/// Parsed positional arguments and flags.
#[derive(Debug, Default)]
pub struct Parsed {
    /// Positional arguments in order.
    pub args: Vec<Vec<u8>>,
    /// Number of arguments before `--`, if present.
    pub dash: Option<usize>,
    given: HashMap<&'static str, Vec<Vec<u8>>>,
    defaults: HashMap<&'static str, &'static str>,
}

/// Parses arguments with the accepted flags.
///
/// # Errors
/// pflag's error text for the first invalid argument.
pub(crate) fn parse(flags: &[&'static Flag], words: &[Vec<u8>]) -> Result<Parsed, FlagError> {
    let defaults = flags.iter().map(|flag| (flag.name, flag.default)).collect();
    let mut parsed = Parsed { defaults, ..Parsed::default() };
    let mut rest = words;
    while let Some((word, after)) = rest.split_first() {
        rest = after;
        if word == b"--" {
            parsed.dash = Some(parsed.args.len());
            parsed.args.extend_from_slice(rest);
            break;
        } else if let Some(long) = word.strip_prefix(b"--") {
            rest = parse_long(flags, long, rest, &mut parsed)?;
        } else if word.len() > 1 && word[0] == b'-' {
            rest = parse_short(flags, &word[1..], rest, &mut parsed)?;
        } else {
            parsed.args.push(word.clone());
        }
    }
    Ok(parsed)
}

fn parse_long<'a>(
    flags: &[&'static Flag],
    word: &[u8],
    rest: &'a [Vec<u8>],
    parsed: &mut Parsed,
) -> Result<&'a [Vec<u8>], FlagError> {
    let (name, value) = match word.iter().position(|byte| *byte == b'=') {
        Some(at) => (&word[..at], Some(word[at + 1..].to_vec())),
        None => (word, None),
    };
    let name = String::from_utf8_lossy(name);
    if name.is_empty() || name.starts_with('-') {
        return Err(FlagError::Syntax(String::from_utf8_lossy(word).into()));
    }
    let flag = flags.iter().find(|flag| flag.name == name).ok_or_else(|| FlagError::Unknown(name.to_string()))?;
    let (value, rest) = match (value, rest.split_first()) {
        (Some(value), _) => (value, rest),
        (None, _) if flag.kind == Kind::Bool => (b"true".to_vec(), rest),
        (None, Some((value, rest))) => (value.clone(), rest),
        (None, None) => return Err(FlagError::MissingValue(format!("--{name}"))),
    };
    parsed.set(flag, value)?;
    Ok(rest)
}

fn parse_short<'a>(
    flags: &[&'static Flag],
    word: &[u8],
    mut rest: &'a [Vec<u8>],
    parsed: &mut Parsed,
) -> Result<&'a [Vec<u8>], FlagError> {
    let mut letters = word;
    while let Some((letter, after)) = letters.split_first() {
        let letter = char::from(*letter);
        let whole = String::from_utf8_lossy(letters);
        let flag = flags
            .iter()
            .find(|flag| flag.short == Some(letter))
            .ok_or_else(|| FlagError::UnknownShorthand { letter, word: whole.to_string() })?;
        letters = &[];
        let value = if after.len() > 1 && after[0] == b'=' {
            after[1..].to_vec()
        } else if flag.kind == Kind::Bool {
            letters = after;
            b"true".to_vec()
        } else if !after.is_empty() {
            after.to_vec()
        } else if let Some((value, later)) = rest.split_first() {
            rest = later;
            value.clone()
        } else {
            return Err(FlagError::MissingValue(format!("'{letter}' in -{whole}")));
        };
        parsed.set(flag, value)?;
    }
    Ok(rest)
}

impl Parsed {
    /// Sets a flag, as if it had been given as an argument.
    ///
    /// # Errors
    /// pflag's error text if the value is not valid.
    pub(crate) fn set(&mut self, flag: &Flag, value: Vec<u8>) -> Result<(), FlagError> {
        flag.check(&value)?;
        self.given.entry(flag.name).or_default().push(value);
        Ok(())
    }

    /// Whether the flag was set.
    pub fn changed(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    /// A flag's value as bytes.
    pub(crate) fn bytes(&self, name: &str) -> Vec<u8> {
        match self.given.get(name).and_then(|values| values.last()) {
            Some(value) => value.clone(),
            None => self.defaults.get(name).copied().unwrap_or_default().as_bytes().to_vec(),
        }
    }

    /// A flag's value as text; invalid UTF-8 is replaced.
    pub fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(&self.bytes(name)).into_owned()
    }

    /// The value of a boolean flag.
    pub fn bool(&self, name: &str) -> bool {
        number::parse_bool(&self.text(name)).unwrap_or_default()
    }

    /// The value of a numeric flag.
    pub(crate) fn int(&self, name: &str) -> i64 {
        number::parse_int(&self.text(name), 0).unwrap_or_default()
    }

    /// The value of an unsigned numeric flag.
    pub fn uint(&self, name: &str) -> u64 {
        number::parse_uint(&self.text(name), 0).unwrap_or_default()
    }

    /// The value of a duration flag.
    pub fn duration(&self, name: &str) -> Duration {
        duration::parse(&self.text(name)).unwrap_or_default()
    }

    /// The value of a list flag: all given values, split at commas.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        let split = |text: &str| -> Vec<String> {
            if text.is_empty() { Vec::new() } else { text.split(',').map(str::to_owned).collect() }
        };
        match self.given.get(name) {
            Some(values) => values.iter().flat_map(|value| split(&String::from_utf8_lossy(value))).collect(),
            None => split(self.defaults.get(name).copied().unwrap_or_default()),
        }
    }

    /// A positional argument as text; empty if missing.
    pub fn arg(&self, index: usize) -> String {
        self.args.get(index).map(|arg| String::from_utf8_lossy(arg).into_owned()).unwrap_or_default()
    }
    /// A positional argument as a path; empty if missing.
    pub fn arg_path(&self, index: usize) -> PathBuf {
        OsString::from_vec(self.args.get(index).cloned().unwrap_or_default()).into()
    }

    /// Required flags that were not given, by name.
    pub(super) fn missing(&self, flags: &[&'static Flag]) -> Vec<&'static str> {
        let missing = flags.iter().filter(|flag| flag.required && !self.changed(flag.name));
        let mut names: Vec<&str> = missing.map(|flag| flag.name).collect();
        names.sort_unstable();
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static PREFIX: Flag = Flag::bool("prefix", "");
    static LIMIT: Flag = Flag::int("limit", "0", "");
    static FORMAT: Flag = Flag::text("write-out", "simple", "").short('w');
    static ENDPOINTS: Flag = Flag::list("endpoints", "127.0.0.1:2379", "");

    fn read(line: &str) -> Result<Parsed, FlagError> {
        let words: Vec<Vec<u8>> = line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect();
        parse(&[&PREFIX, &LIMIT, &FORMAT, &ENDPOINTS, &HELP], &words)
    }

    #[test]
    fn flags_may_stand_anywhere_before_two_dashes() {
        let parsed = read("a --limit 3 b -wjson --prefix -- --x").unwrap();
        assert_eq!(parsed.args, [b"a".to_vec(), b"b".to_vec(), b"--x".to_vec()]);
        assert_eq!((parsed.dash, parsed.int("limit"), parsed.bool("prefix")), (Some(2), 3, true));
        assert_eq!(parsed.text("write-out"), "json");
        assert_eq!(read("-w=json").unwrap().text("write-out"), "json");
        assert_eq!(read("-w json --endpoints a,b --endpoints=c").unwrap().list("endpoints"), ["a", "b", "c"]);
        assert_eq!(read("").unwrap().list("endpoints"), ["127.0.0.1:2379"]);
    }

    #[test]
    fn mistakes_are_worded_as_pflag_words_them() {
        let error = |line: &str| read(line).unwrap_err().to_string();
        assert_eq!(error("--bogus"), "unknown flag: --bogus");
        assert_eq!(error("-x"), "unknown shorthand flag: 'x' in -x");
        assert_eq!(error("--limit"), "flag needs an argument: --limit");
        assert_eq!(error("-w"), "flag needs an argument: 'w' in -w");
        assert_eq!(error("--=x"), "bad flag syntax: --=x");
        assert_eq!(
            error("--limit abc"),
            "invalid argument \"abc\" for \"--limit\" flag: strconv.ParseInt: parsing \"abc\": invalid syntax"
        );
        assert_eq!(
            error("--prefix=maybe"),
            "invalid argument \"maybe\" for \"--prefix\" flag: strconv.ParseBool: parsing \"maybe\": invalid syntax"
        );
    }
}
