//! Which calls a member turns away, and with which answer its clients try another member.

use http::{HeaderMap, Response};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::errors::ServeError;
use crate::store::Store;

/// Why the member does not serve a method at all.
pub(super) fn refuse(store: &Store, (service, method): (&str, &str)) -> Option<ServeError> {
    if service == "grpc.health.v1.Health" || method == "Status" {
        return None;
    }
    if store.lacks_data() {
        return Some(ServeError::TryElsewhere);
    }
    // the operator must be able to look at the data, to save it, and to give up the address; linearizable reads fail later
    let helps_to_choose =
        matches!(method, "Range" | "Snapshot" | "MemberList" | "MemberRemove" | "MemberUpdate" | "Authenticate");
    (store.shared().rival.is_seen() && !helps_to_choose).then_some(ServeError::Rival)
}

/// Whether a learner serves this method. It rejects all that are not listed here.
pub(super) fn is_served_by_learners(service: &str, method: &str) -> bool {
    match service {
        // Whether a range is serializable is only known after decoding the request.
        "etcdserverpb.KV" => method == "Range",
        "etcdserverpb.Maintenance" => matches!(method, "Status" | "Snapshot"),
        "grpc.health.v1.Health" => true,
        _ => false,
    }
}

/// A learner's refusal in the form after which Go's client of 3.5 or earlier, as in Milvus, repeats this call. `None` for
/// other clients.
pub(super) fn retry_of_old_client((service, method): (&str, &str), headers: &HeaderMap) -> Option<ServeError> {
    let is_old = headers.get("client-api-version").is_some_and(|version| matches!(version.as_bytes(), b"3.4" | b"3.5"));
    let is_write = service == "etcdserverpb.KV" && method != "Range";
    is_old.then_some(if is_write { ServeError::TryElsewhere } else { ServeError::Learner(Code::Unavailable) })
}

/// Replaces a learner's refusal by `retry`.
pub(super) fn reword(response: Response<Body>, retry: Option<ServeError>) -> Response<Body> {
    let is_refusal = || {
        let refusal = Status::from(ServeError::Learner(Code::Unavailable));
        Status::from_header_map(response.headers()).is_some_and(|status| status.message() == refusal.message())
    };
    match retry {
        Some(retry) if is_refusal() => Status::from(retry).into_http(),
        _ => response,
    }
}
