//! Errors of requests to the source, with advice on how to resolve them.

use eyrie_api::client::CallError;
use eyrie_archive::config::unusable_settings;
use eyrie_archive::{Error, ErrorKind};
use tonic::{Code, Status};

/// The cause if no server listens at an endpoint.
const REFUSED: &str = "connection refused";

/// No endpoint responds. `doing` is a verb.
pub fn unreachable(doing: &str, endpoints: &str, cause: impl Into<String>) -> Error {
    let cause = cause.into();
    // of several endpoints, only the last failure is known
    let what = if cause == REFUSED && !endpoints.contains(',') {
        format!("etcd at {endpoints} is not running")
    } else {
        format!("cannot {doing}, because etcd at {endpoints} is not available")
    };
    Error::new(ErrorKind::SourceUnavailable, cause).context(what).advise(format!(
        "check that etcd is running and that the endpoints are correct (etcdctl --endpoints={endpoints} endpoint health)"
    ))
}

/// Classifies a failed request. `doing` is a verb.
pub(super) fn of_call(doing: &str, endpoints: &str, error: &CallError) -> Error {
    let classified = classify(doing, endpoints, error);
    match error {
        CallError::Status(status) => classified.caused_by(Status::clone(status)),
        CallError::Deadline(_) | CallError::Broken(_) | CallError::Local(_) => classified.caused_by(error.wire_text()),
    }
}

/// Why a request has failed, without the wording of gRPC.
pub(super) fn plain_cause(error: &CallError) -> String {
    match error {
        CallError::Deadline(None) => "no response in time".into(),
        CallError::Deadline(Some(text)) | CallError::Broken(text) => plain_transport_cause(text),
        CallError::Status(status) if !status.message().is_empty() => status.message().into(),
        CallError::Status(_) | CallError::Local(_) => error.text(),
    }
}

/// The client copies these texts from etcd's Go client. An unknown text is kept.
fn plain_transport_cause(text: &str) -> String {
    let inner = text.strip_prefix("connection error: desc = \"transport: ").and_then(|rest| rest.strip_suffix('"'));
    let text = inner.unwrap_or(text).trim_start_matches("error reading from server: ");
    if let Some(why) = text.strip_prefix("authentication handshake failed: ") {
        return format!("the TLS handshake failed: {why}");
    }
    if let Some(why) = text.strip_prefix("Error while dialing dial tcp: lookup ") {
        return format!("cannot resolve the host name {why}");
    }
    match text.strip_prefix("Error while dialing dial ") {
        Some(dial) if dial.ends_with(": i/o timeout") => "the connection attempt timed out".into(),
        Some(dial) => dial.rsplit_once(": connect: ").map_or(dial.trim_start_matches("tcp: "), |(_, why)| why).into(),
        None if text == "EOF" => "the server closed the connection".into(),
        None => text.into(),
    }
}

fn classify(doing: &str, endpoints: &str, error: &CallError) -> Error {
    let cause = plain_cause(error);
    let denied = |cause: String| Error::new(ErrorKind::SourceDenied, cause).context(format!("etcd refused to {doing}"));
    match error {
        CallError::Deadline(_) | CallError::Broken(_) => unreachable(doing, endpoints, cause),
        CallError::Local(_) => unusable_settings(cause),
        CallError::Status(status) => match status.code() {
            Code::Unavailable | Code::DeadlineExceeded => unreachable(doing, endpoints, cause),
            Code::PermissionDenied | Code::Unauthenticated => denied(cause),
            // etcd returns these errors with other status codes
            _ if ["user name is empty", "authentication failed", "invalid auth token", "permission denied"]
                .iter()
                .any(|text| cause.contains(text)) =>
            {
                denied(cause)
            }
            _ => Error::new(ErrorKind::SourceUnusable, cause).context(format!("etcd could not {doing}")),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed_dial(text: &str) -> CallError {
        CallError::Deadline(Some(format!("connection error: desc = \"transport: {text}\"")))
    }

    #[test]
    fn a_refused_connection_has_one_plain_cause_and_keeps_the_original() {
        let dial = "Error while dialing dial tcp a:2379: connect: connection refused";
        let one = of_call("read a key", "a:2379", &failed_dial(dial));
        assert_eq!(one.what(), "etcd at a:2379 is not running: connection refused");
        assert!(!one.to_string().contains(dial) && format!("{one:#}").contains(dial), "{one:#}");

        let several = of_call("read a key", "a:2379,b:2379", &failed_dial(dial));
        assert_eq!(several.context, "cannot read a key, because etcd at a:2379,b:2379 is not available");
    }

    #[test]
    fn a_plain_cause_keeps_what_the_user_needs() {
        for (text, expected) in [
            ("Error while dialing dial tcp a:2379: i/o timeout", "the connection attempt timed out"),
            ("Error while dialing dial tcp: lookup a: no such host", "cannot resolve the host name a: no such host"),
            ("Error while dialing dial tcp: address a: missing port", "address a: missing port"),
            ("authentication handshake failed: expired", "the TLS handshake failed: expired"),
            ("an unknown text", "an unknown text"),
        ] {
            assert_eq!(plain_cause(&failed_dial(text)), expected);
        }
        let closed = CallError::Broken("error reading from server: EOF".into());
        assert_eq!(plain_cause(&closed), "the server closed the connection");
        assert_eq!(plain_cause(&CallError::Status(Status::unavailable("overloaded"))), "overloaded");
    }
}
