//! Errors of requests to the source, with advice on how to resolve them.

use eyrie_api::client::CallError;
use eyrie_archive::config::unusable_settings;
use eyrie_archive::{Error, ErrorKind};
use tonic::{Code, Status};

/// No endpoint responds. `doing` is a verb.
pub fn unreachable(doing: &str, endpoints: &str, cause: impl Into<String>) -> Error {
    unavailable(format!("cannot {doing}, because etcd at {endpoints} is not available"), endpoints, cause.into())
}

fn unavailable(what: String, endpoints: &str, cause: String) -> Error {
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
        CallError::Deadline(Some(cause)) | CallError::Broken(cause) => cause.plain.clone(),
        CallError::Status(status) if !status.message().is_empty() => status.message().into(),
        CallError::Status(_) | CallError::Local(_) => error.text(),
    }
}

fn classify(doing: &str, endpoints: &str, error: &CallError) -> Error {
    let cause = plain_cause(error);
    let denied = |cause: String| Error::new(ErrorKind::SourceDenied, cause).context(format!("etcd refused to {doing}"));
    match error {
        // of several endpoints, only the last failure is known
        _ if error.disconnection().is_some_and(|cause| cause.is_refused) && !endpoints.contains(',') => {
            unavailable(format!("etcd at {endpoints} is not running"), endpoints, cause)
        }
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
    use std::time::Duration;

    use eyrie_api::client::{Address, Client, Config};
    use eyrie_text::Explain;
    use eyrie_tls::{Tls, TlsFiles};

    use super::*;

    async fn fail_to_connect(endpoint: &str) -> CallError {
        let config = Config::new(vec![Address::new(endpoint)], Tls::read(&TlsFiles::default()).unwrap());
        let deadline = tokio::time::Instant::now() + Duration::from_secs(1);
        Client::new(config).await.unwrap().channel(Some(deadline)).await.unwrap_err()
    }

    #[tokio::test]
    async fn a_refused_connection_has_one_plain_cause_and_keeps_the_original() {
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let refused = fail_to_connect(&closed).await;
        let one = of_call("read a key", "a:2379", &refused);
        assert_eq!(one.what(), "etcd at a:2379 is not running: connection refused");
        assert!(one.list_causes().concat().contains("Error while dialing"), "{:?}", one.list_causes());

        let several = of_call("read a key", "a:2379,b:2379", &refused);
        assert_eq!(several.context, "cannot read a key, because etcd at a:2379,b:2379 is not available");
    }

    #[tokio::test]
    async fn a_plain_cause_keeps_what_the_user_needs() {
        assert_eq!(plain_cause(&fail_to_connect("a").await), "address a: missing port in address");
        assert_eq!(plain_cause(&CallError::Status(Status::unavailable("overloaded"))), "overloaded");
    }
}
