//! HTTP pages of the peer port, and the response to an etcd member that connects to it.

use eyrie_basics::UnixMillis;
use eyrie_state::member_json;
use http::{HeaderValue, Request, Response, StatusCode, header};
use tonic::body::Body;

use crate::cluster::peer_server::service::PeerService;
use crate::telemetry::version::page as page_of_versions;

/// Responds to every request that is not a gRPC call of a peer.
pub(super) fn respond<B>(service: &PeerService, request: &Request<B>) -> Response<Body> {
    let path = request.uri().path();
    // etcd's members name themselves in their calls
    if let Some(urls) = request.headers().get("x-peerurls").and_then(|urls| urls.to_str().ok()) {
        service.shared.rival.note_rejected(&urls.split(',').map(str::to_owned).collect::<Vec<_>>());
    }

    let mut response = match path {
        "/members" => page(StatusCode::OK, "application/json", members(service)),
        "/version" => page(StatusCode::OK, "application/json", version(service)),
        "/raft/probing" => page(StatusCode::OK, "application/json", probing(UnixMillis::now())),
        _ if path == "/raft" || path.starts_with("/raft/") => page(
            StatusCode::PRECONDITION_FAILED,
            "text/plain; charset=utf-8",
            "this is a member of an Eyrie cluster. etcd members cannot join it. Check --initial-cluster of the etcd \
             that connects here; to migrate data, use a snapshot\n"
                .into(),
        ),
        _ => page(StatusCode::NOT_FOUND, "text/plain; charset=utf-8", "404 page not found\n".into()),
    };
    let cluster = format!("{:x}", service.shared.identity.cluster.0);
    if let Ok(cluster) = HeaderValue::from_str(&cluster) {
        response.headers_mut().insert("x-etcd-cluster-id", cluster);
    }
    response
}

/// etcd's prober compares `Now` with its own clock, and logs a clock drift if the field is missing.
fn probing(now: UnixMillis) -> String {
    format!("{{\"OK\":true,\"Now\":\"{}\"}}\n", now.to_rfc3339_millis())
}

fn members(service: &PeerService) -> String {
    let rows = service.store.read(|state| state.members().map(member_json).collect::<Vec<_>>());
    format!("[{}]\n", rows.join(","))
}

fn version(service: &PeerService) -> String {
    let cluster = service.store.read(|state| state.cluster_version().map(str::to_owned));
    page_of_versions(service.store.release(), cluster.as_deref())
}

fn page(status: StatusCode, kind: &'static str, text: String) -> Response<Body> {
    let mut response = Response::new(Body::new(http_body_util::Full::new(bytes::Bytes::from(text))));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probing_page_has_the_time() {
        assert_eq!(probing(UnixMillis(1500)), "{\"OK\":true,\"Now\":\"1970-01-01T00:00:01.500Z\"}\n");
    }
}
