//! Log lines as etcd's Go client writes them to standard error: one JSON object per line.
//!
//! There are two formats: the client's default logger (RFC 3339 time) and zap's production logger (seconds as a
//! number).

use std::time::{SystemTime, UNIX_EPOCH};

use eyrie_api::client::FailedAttempt;
use eyrie_basics::UnixMillis;

use crate::go::json;
use crate::screen::error_line;

/// The logger whose format is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Logger {
    ClientDefault,
    /// The production logger that some commands pass to their client.
    Production,
}

impl Logger {
    /// The callback for failed attempts of a unary call.
    pub(crate) fn report(self) -> fn(&FailedAttempt<'_>) {
        match self {
            Logger::ClientDefault => |failed| attempt_failed(Logger::ClientDefault, failed),
            Logger::Production => |failed| attempt_failed(Logger::Production, failed),
        }
    }
}

fn attempt_failed(logger: Logger, failed: &FailedAttempt<'_>) {
    error_line(
        head(logger, "warn", "v3/retry_interceptor.go:62", "retrying of unary invoker failed")
            .raw("target", zap_string(&without_password(failed.target)))
            .value("attempt", failed.attempt)
            .raw("error", zap_string(failed.error))
            .end(),
    );
}

/// Writes a log line of the client (`logger` is `client`).
pub(crate) fn client(level: &str, caller: &str, message: &str, fields: &[(&str, &str)]) {
    write(head(Logger::Production, level, caller, message), fields);
}

/// Writes a log line of a command (without logger name).
pub(crate) fn command(level: &str, caller: &str, message: &str, fields: &[(&str, &str)]) {
    let object = json::Object::new()
        .raw("level", zap_string(level))
        .raw("ts", seconds())
        .raw("caller", zap_string(caller))
        .raw("msg", zap_string(message));
    write(object, fields);
}

/// A target has its endpoint in the place of a URL's path, where no password is expected.
fn without_password(target: &str) -> String {
    target.splitn(4, '/').map(eyrie_text::hide_secrets).collect::<Vec<_>>().join("/")
}

fn write(object: json::Object, fields: &[(&str, &str)]) {
    let object = fields.iter().fold(object, |object, (name, value)| object.raw(name, zap_string(value)));
    error_line(object.end());
}

fn head(logger: Logger, level: &str, caller: &str, message: &str) -> json::Object {
    let (ts, name) = match logger {
        Logger::ClientDefault => (format!("\"{}\"", UnixMillis::now().to_rfc3339_millis()), "\"etcd-client\""),
        Logger::Production => (seconds(), "\"client\""),
    };
    json::Object::new()
        .raw("level", zap_string(level))
        .raw("ts", ts)
        .raw("logger", name)
        .raw("caller", zap_string(caller))
        .raw("msg", zap_string(message))
}

fn now() -> std::time::Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn seconds() -> String {
    now().as_secs_f64().to_string()
}

/// Quotes a string like zap, which unlike `encoding/json` does not escape `<`, `>` and `&`.
fn zap_string(text: &str) -> String {
    json::string(text).replace("\\u003c", "<").replace("\\u003e", ">").replace("\\u0026", "&")
}
