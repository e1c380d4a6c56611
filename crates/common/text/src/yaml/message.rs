//! Words the errors of the parser for users. No message quotes a value, which may be a secret in the wrong place.

use serde::de::IgnoredAny;
use serde_path_to_error::{Path, Segment};
use serde_saphyr::granit_parser::ErrorKind::RecursionLimitExceeded;
use serde_saphyr::{Error as Fault, ExternalMessageSource, MessageFormatter, UserMessageFormatter};

use super::{Error, Kind, Node, node};
use crate::{Flaw, flaws};

const SETTINGS: &str = "settings of the form `key: value`";

/// The cause of `fault` with its key and its line, or a more precise cause if one is found.
pub(super) fn explain(text: &str, fault: &Fault, path: &Path) -> Error {
    let place = fault.location().map(|at| format!(" at line {} column {}", at.line(), at.column())).unwrap_or_default();
    if let Some(flaw) = flaws::quoted(text) {
        return flaw.into();
    }
    if is_over_limit(fault) {
        return Error::Invalid(format!(
            "the file is too complex{place}: close the open brackets, or use fewer aliases (*name)"
        ));
    }

    match serde_saphyr::from_str_with_options::<IgnoredAny>(text, super::options()) {
        Err(Fault::MultipleDocuments { .. }) => {
            let advice = "keep only one of the parts separated by `---`";
            return Flaw::new(None, "there is more than one document in the file", advice).into();
        }
        Err(fault @ (Fault::ExternalMessage { .. } | Fault::UnknownAnchor { .. })) => {
            return explain_syntax(text, &fault);
        }
        _ => {}
    }
    // probably, the path is wrong
    if matches!(node::read(text), Ok(Node::Scalar { kind, .. }) if kind != Kind::Null) {
        return Error::Invalid("the file has no settings: no line has the form `key: value`".into());
    }

    // an unknown key is the end of its own path
    let is_unknown = matches!(fault.original_error(), Fault::SerdeUnknownField { .. });
    let known = path.iter().take(path.iter().len().saturating_sub(is_unknown.into()));
    let names = known.filter(|segment| !matches!(segment, Segment::Unknown)).map(ToString::to_string);
    let key = names.collect::<Vec<_>>().join(".").replace(".[", "[");
    let separator = if key.is_empty() { "" } else { ": " };
    Error::Invalid(format!("{key}{separator}{}{place}", describe(fault.original_error())))
}

fn is_over_limit(fault: &Fault) -> bool {
    match fault.original_error() {
        Fault::Budget { .. } | Fault::AliasReplayLimitExceeded { .. } | Fault::AliasReplayStackDepthExceeded { .. } => {
            true
        }
        Fault::ExternalMessage { source, .. } => {
            matches!(&**source, ExternalMessageSource::Parser(scan) if matches!(scan.kind(), RecursionLimitExceeded))
        }
        _ => false,
    }
}

fn explain_syntax(text: &str, fault: &Fault) -> Error {
    if let Some(flaw) = flaws::of_yaml(text).or_else(|| flaws::settings(text).err()) {
        return flaw.into();
    }
    let line = fault.location().and_then(|at| text.lines().nth(usize::try_from(at.line()).ok()?.checked_sub(1)?));
    let value = line.and_then(|line| line.split_once(": ")).map(|(_, value)| value.trim_start());
    let needs_quotes = value.is_some_and(|value| value.starts_with(['@', '`', '%', '*', '&']));
    let advice = if needs_quotes { ": a value that begins with one of @ ` % * & must be in quotes" } else { "" };
    Error::Invalid(format!("{}{advice}", fault.render_with_formatter(&UserMessageFormatter)))
}

fn describe(fault: &Fault) -> String {
    let list = |names: &[&str]| names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ");
    match fault {
        Fault::SerdeUnknownField { field, .. } if field == "<<" => {
            "unknown field `<<`: merge keys are not supported, so write out the settings".into()
        }
        Fault::SerdeUnknownField { field, expected, .. } => {
            format!("unknown field `{}`, expected one of {}", without_value(field), list(expected))
        }
        Fault::DuplicateMappingKey { key: Some(key), .. } => format!("duplicate key `{}`", without_value(key)),
        Fault::SerdeUnknownVariant { expected, .. } => format!("expected one of {}", list(expected)),
        Fault::SerdeInvalidType { expected, .. } | Fault::SerdeInvalidValue { expected, .. } => {
            format!("expected {}", name_type(expected))
        }
        Fault::InvalidScalar { ty: expected, .. } | Fault::Unexpected { expected, .. } => {
            format!("expected {}", name_type(expected))
        }
        other => UserMessageFormatter.format_message(other).into_owned(),
    }
}

/// Without a space after the colon, the value becomes a part of the key.
fn without_value(key: &str) -> String {
    key.find([':', '=', ' ']).map_or_else(|| key.to_owned(), |end| format!("{}***", &key[..=end]))
}

/// The term that users know for a type of Rust or an event of the parser.
fn name_type(name: &str) -> &str {
    match name {
        "u8" | "u16" | "u32" | "u64" | "usize" | "i8" | "i16" | "i32" | "i64" | "isize" => "a whole number",
        "floating point" => "a number",
        "boolean" => "true or false",
        "string scalar" => "a single value",
        "sequence start" | "a sequence" => "a list",
        "mapping start" | "a map" => SETTINGS,
        _ if name.starts_with("struct ") => SETTINGS,
        _ => name,
    }
}
