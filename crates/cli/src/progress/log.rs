//! Time and level for the lines of a daemon, as the store's log has them.

use std::io::IsTerminal;

use eyrie_basics::UnixMillis;
use serde_json::Value;

/// Prints a message of a daemon to standard error; with time and level, unless that is a terminal.
pub(crate) fn print(message: &str) {
    if std::io::stderr().is_terminal() {
        eprintln!("{message}");
    } else {
        eprintln!("{}", line(message, UnixMillis::now()));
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

/// A message on one line. Its level is that of its prefix.
fn line(message: &str, now: UnixMillis) -> String {
    let (level, text) = match message.split_once(": ") {
        Some(("Error", text)) => ("error", text),
        Some(("Warning", text)) => ("warn", text),
        _ => ("info", message),
    };
    format!("{}\t{level}\t{}", now.to_rfc3339_millis(), text.lines().map(str::trim).collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_one_line_with_time_and_level() {
        let line = line("Warning: it failed.\n  Next: wait.", UnixMillis(1_795_305_600_007));
        assert_eq!(line, "2026-11-22T00:00:00.007Z\twarn\tit failed. Next: wait.");
    }
}
