//! Go's formatting rules as used in etcdctl's output: quoting, durations, numbers, sizes, JSON.
//!
//! Pure functions without any knowledge of etcd.

pub(crate) mod duration;
pub(crate) mod json;
pub(crate) mod number;
pub(crate) mod quote;
pub mod size;

pub(crate) use eyrie_text::os_error;

use self::quote::quote;

/// Why a text is not a number, a boolean or a duration. The messages are those of Go's `strconv` and `time`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("strconv.{function}: parsing {}: invalid syntax", quote(.text.as_bytes()))]
    Syntax { function: &'static str, text: String },
    #[error("strconv.{function}: parsing {}: value out of range", quote(.text.as_bytes()))]
    Range { function: &'static str, text: String },
    #[error("time: invalid duration {}", quote(.text.as_bytes()))]
    InvalidDuration { text: String },
    #[error("time: missing unit in duration {}", quote(.text.as_bytes()))]
    MissingUnit { text: String },
    #[error("time: unknown unit {} in duration {}", quote(.unit.as_bytes()), quote(.text.as_bytes()))]
    UnknownUnit { unit: String, text: String },
}
