//! The log: one line per event, in etcd's format.
//!
//! ```text
//! {"level":"info","ts":"2026-11-22T07:30:00.123Z","caller":"server/node.rs:42","msg":"became leader","term":2}
//! ```
//!
//! [`info!`](crate::telemetry::log::info) and the other macros cost one atomic load when their level is disabled. Lines
//! are written under a lock, so lines of different threads never mix. The code that handles an event logs it, not the
//! code that passes it on.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use eyrie_basics::UnixMillis;
use parking_lot::Mutex;
use serde::Serialize;

/// The severity of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Level {
    /// Details for debugging.
    Debug = 0,
    /// Normal operation.
    Info = 1,
    /// A possible problem.
    Warn = 2,
    /// An operation failed; the member continues.
    Error = 3,
    /// The member stops.
    Fatal = 4,
}

impl Level {
    /// Parses a `--log-level` with etcd's names; `panic` and `dpanic` mean `error`.
    pub fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "debug" => Level::Debug,
            "info" => Level::Info,
            "warn" => Level::Warn,
            "error" | "dpanic" | "panic" => Level::Error,
            "fatal" => Level::Fatal,
            _ => return None,
        })
    }

    fn name(self) -> &'static str {
        match self {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
            Level::Fatal => "fatal",
        }
    }
}

/// The format of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// One JSON object per line.
    Json,
    /// Columns separated by tabs.
    Console,
}

/// Where lines are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A file; lines are appended.
    File(PathBuf),
}

/// The log settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// Events below this are dropped.
    pub level: Level,
    /// The format of all outputs.
    pub format: Format,
    /// The outputs; each gets all lines.
    pub outputs: Vec<Output>,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { level: Level::Info, format: Format::Json, outputs: vec![Output::Stderr] }
    }
}

/// Sets level, format and outputs for the process. Before that, lines from level info go to standard error as JSON.
///
/// # Errors
/// A log file cannot be opened; nothing has changed then.
pub fn init(config: &LogConfig) -> Result<(), std::io::Error> {
    let sinks = config.outputs.iter().map(Sink::open).collect::<Result<Vec<_>, _>>()?;
    *SINKS.lock() = sinks;
    CONSOLE.store(config.format == Format::Console, Ordering::Relaxed);
    LEVEL.store(config.level as u8, Ordering::Relaxed);
    Ok(())
}

/// Whether events of this level are written.
#[inline]
pub fn enabled(level: Level) -> bool {
    level as u8 >= LEVEL.load(Ordering::Relaxed)
}

static LEVEL: AtomicU8 = AtomicU8::new(Level::Info as u8);
static CONSOLE: AtomicBool = AtomicBool::new(false);
static SINKS: Mutex<Vec<Sink>> = Mutex::new(Vec::new());

/// `info!("message", "key" = value, ...)`: normal operation. Values can be anything that serde can serialise.
#[macro_export]
#[doc(hidden)]
macro_rules! log_info { ($($rest:tt)*) => { $crate::log_at!($crate::log::Level::Info, $($rest)*) }; }
/// `warn!`: a possible problem.
#[macro_export]
#[doc(hidden)]
macro_rules! log_warn { ($($rest:tt)*) => { $crate::log_at!($crate::log::Level::Warn, $($rest)*) }; }
/// `error!`: an operation failed; the member continues.
#[macro_export]
#[doc(hidden)]
macro_rules! log_error { ($($rest:tt)*) => { $crate::log_at!($crate::log::Level::Error, $($rest)*) }; }
/// `debug!`: details for debugging.
#[macro_export]
#[doc(hidden)]
macro_rules! log_debug { ($($rest:tt)*) => { $crate::log_at!($crate::log::Level::Debug, $($rest)*) }; }
/// `fatal!`: why the member stops. Only writes the line; the caller stops the member.
#[macro_export]
#[doc(hidden)]
macro_rules! log_fatal { ($($rest:tt)*) => { $crate::log_at!($crate::log::Level::Fatal, $($rest)*) }; }

#[macro_export]
#[doc(hidden)]
macro_rules! log_at {
    ($level:expr, $message:expr $(, $key:literal = $value:expr)* $(,)?) => {
        if $crate::log::enabled($level) {
            $crate::log::write($level, file!(), line!(), $message.as_ref(), &[$(($key, &$crate::log::field(&$value))),*]);
        }
    };
}

pub use crate::{log_debug as debug, log_error as error, log_fatal as fatal, log_info as info, log_warn as warn};

/// Formats a value as JSON. One that cannot be serialised becomes `null`, so that the line is still written.
#[doc(hidden)]
pub fn field<T: Serialize + ?Sized>(value: &T) -> String {
    serde_json::to_string(value).unwrap_or_else(|_| "null".into())
}

/// Writes one line to every output. Errors are ignored: logging never stops the member.
#[doc(hidden)]
pub fn write(level: Level, file: &str, line: u32, message: &str, fields: &[(&str, &str)]) {
    let time = UnixMillis::now().unsigned();
    let text = if CONSOLE.load(Ordering::Relaxed) {
        eyrie_text::safe_text(&console_line(level, time, file, line, message, fields))
    } else {
        eyrie_text::safe_json(&json_line(level, time, file, line, message, fields))
    };
    let mut sinks = SINKS.lock();
    if sinks.is_empty() {
        sinks.push(Sink::Stderr);
    }
    for sink in sinks.iter_mut() {
        sink.write(text.as_bytes());
    }
}

enum Sink {
    Stderr,
    Stdout,
    File(File),
}

impl Sink {
    fn open(output: &Output) -> Result<Self, std::io::Error> {
        Ok(match output {
            Output::Stderr => Sink::Stderr,
            Output::Stdout => Sink::Stdout,
            Output::File(path) => {
                let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path);
                Sink::File(file.map_err(|error| {
                    std::io::Error::new(error.kind(), format!("cannot open log file {}: {error}", path.display()))
                })?)
            }
        })
    }

    fn write(&mut self, line: &[u8]) {
        let _ = match self {
            Sink::Stderr => std::io::stderr().write_all(line),
            Sink::Stdout => {
                let mut out = std::io::stdout().lock();
                out.write_all(line).and_then(|()| out.flush())
            }
            Sink::File(file) => file.write_all(line),
        };
    }
}

fn json_line(level: Level, millis: u64, file: &str, line: u32, message: &str, fields: &[(&str, &str)]) -> String {
    let fields: String = fields.iter().map(|(key, value)| format!(",{}:{value}", field(key))).collect();
    format!(
        "{{\"level\":\"{}\",\"ts\":\"{}\",\"caller\":\"{}\",\"msg\":{}{fields}}}\n",
        level.name(),
        format_time(millis),
        format_caller(file, line),
        field(message)
    )
}

fn console_line(level: Level, millis: u64, file: &str, line: u32, message: &str, fields: &[(&str, &str)]) -> String {
    let head = format!("{}\t{}\t{}\t{message}", format_time(millis), level.name(), format_caller(file, line));
    let fields: Vec<String> = fields.iter().map(|(key, value)| format!("{}: {value}", field(key))).collect();
    if fields.is_empty() { format!("{head}\n") } else { format!("{head}\t{{{}}}\n", fields.join(", ")) }
}

/// Shortens `crates/store/server/src/node/run.rs` to `server/node/run.rs`.
fn format_caller(file: &str, line: u32) -> String {
    let below_crates = file.rsplit_once("crates/").map_or(file, |(_, rest)| rest);
    let short = below_crates.trim_start_matches("store/");
    format!("{}:{line}", short.replacen("/src/", "/", 1))
}

/// Formats a time in UTC like etcd: `2006-01-02T15:04:05.000Z`.
fn format_time(millis: u64) -> String {
    UnixMillis::from_unsigned(millis).to_rfc3339_millis()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_etcds_format() {
        let line = json_line(
            Level::Info,
            1_795_332_600_123,
            "crates/store/server/src/node/run.rs",
            42,
            "became \"leader\"",
            &[("term", &field(&2)), ("local-member-id", &field("8e9e05c52164694d")), ("urls", &field(&["a", "b"]))],
        );
        assert_eq!(
            line,
            "{\"level\":\"info\",\"ts\":\"2026-11-22T07:30:00.123Z\",\"caller\":\"server/node/run.rs:42\",\
             \"msg\":\"became \\\"leader\\\"\",\"term\":2,\"local-member-id\":\"8e9e05c52164694d\",\"urls\":[\"a\",\"b\"]}\n"
        );
        serde_json::from_str::<serde_json::Value>(&line).unwrap();
    }

    #[test]
    fn console_lines_have_columns() {
        let line = console_line(
            Level::Warn,
            0,
            "crates/cli/src/main.rs",
            7,
            "slow",
            &[("took", &field("1s")), ("n", &field(&3))],
        );
        assert_eq!(line, "1970-01-01T00:00:00.000Z\twarn\tcli/main.rs:7\tslow\t{\"took\": \"1s\", \"n\": 3}\n");
    }

    #[test]
    fn the_macros_accept_any_value() {
        let addresses = vec!["127.0.0.1:2379".to_string()];
        crate::telemetry::log::info!("listening", "addresses" = addresses, "n" = 1u64, "ok" = true);
        crate::telemetry::log::debug!(format!("dropped {}", 1));
        crate::telemetry::log::warn!("no fields");
    }

    #[test]
    fn a_file_gets_every_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        let mut sink = Sink::open(&Output::File(path.clone())).unwrap();
        sink.write(b"one\n");
        Sink::open(&Output::File(path.clone())).unwrap().write(b"two\n");
        assert_eq!(std::fs::read_to_string(path).unwrap(), "one\ntwo\n");
        let Err(error) = Sink::open(&Output::File(dir.path().join("no/such/dir"))) else { panic!("opened") };
        assert!(error.to_string().starts_with("cannot open log file"));
    }
}
