//! Time and level for the lines of a daemon, as the store's log has them.

use std::io::IsTerminal;

use eyrie_basics::UnixMillis;
use serde_json::Value;

/// How severe a message is.
#[derive(Clone, Copy)]
pub(crate) enum Level {
    Info,
    Warning,
    Error,
}

impl Level {
    /// A message as it is shown outside of a log.
    pub(super) fn label(self, message: &str) -> String {
        match self {
            Self::Info => message.to_owned(),
            Self::Warning => format!("Warning: {message}"),
            Self::Error => format!("Error: {message}"),
        }
    }
}

/// Prints a message of a daemon to standard error; with time and level, unless that is a terminal.
pub(crate) fn print(level: Level, message: &str) {
    if std::io::stderr().is_terminal() {
        eprintln!("{}", level.label(message));
    } else {
        eprintln!("{}", line(level, message, UnixMillis::now()));
    }
}

/// Adds `ts` and `level` to a JSON event.
pub(super) fn stamp(event: &mut Value, now: UnixMillis) {
    let level = if matches!(event["event"].as_str(), Some("warned" | "failed")) { "warn" } else { "info" };
    if let Some(fields) = event.as_object_mut() {
        fields.entry("level").or_insert(level.into());
        fields.entry("ts").or_insert(now.to_rfc3339_millis().into());
    }
}

/// A message on one line.
fn line(level: Level, text: &str, now: UnixMillis) -> String {
    let level = match level {
        Level::Info => "info",
        Level::Warning => "warn",
        Level::Error => "error",
    };
    format!("{}\t{level}\t{}", now.to_rfc3339_millis(), text.lines().map(str::trim).collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_one_line_with_time_and_level() {
        let line = line(Level::Warning, "it failed.\n  Next: wait.", UnixMillis(1_795_305_600_007));
        assert_eq!(line, "2026-11-22T00:00:00.007Z\twarn\tit failed. Next: wait.");
    }
}
