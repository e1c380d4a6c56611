//! Errors of requests to the source, with advice on how to resolve them.

use eyrie_api::client::CallError;
use tonic::{Code, Status};

use crate::{Error, ErrorKind};

/// No endpoint responds. `doing` is a verb.
pub fn unreachable(doing: &str, endpoints: &str, cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::SourceUnavailable, cause).context(format!("no endpoint responds ({doing})")).advise(format!(
        "check that etcd is running and that the endpoints are correct (etcdctl --endpoints={endpoints} endpoint health)"
    ))
}

/// Classifies a failed request. `doing` is a verb.
pub(super) fn of_call(doing: &str, endpoints: &str, error: &CallError) -> Error {
    let classified = classify(doing, endpoints, error);
    match error {
        CallError::Status(status) => classified.caused_by(Status::clone(status)),
        CallError::Deadline(_) | CallError::Broken(_) | CallError::Local(_) => classified.caused_by(error.text()),
    }
}

fn classify(doing: &str, endpoints: &str, error: &CallError) -> Error {
    let cause = error.text();
    let denied = |cause: String| Error::new(ErrorKind::SourceDenied, cause).context(format!("etcd refused to {doing}"));
    match error {
        CallError::Deadline(problem) => {
            unreachable(doing, endpoints, problem.clone().unwrap_or_else(|| "no response in time".into()))
        }
        CallError::Broken(_) => unreachable(doing, endpoints, cause),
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

/// The source can't be used as configured.
pub(super) fn unusable_settings(cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::SourceConfig, cause).context("cannot use the source as configured")
}
