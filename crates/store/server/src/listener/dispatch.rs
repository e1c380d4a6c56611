//! Dispatches the requests of one port: gRPC to its service, everything else to the HTTP pages.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use eyrie_api::health::health_server::HealthServer;
use eyrie_api::pb::auth_server::AuthServer;
use eyrie_api::pb::cluster_server::ClusterServer;
use eyrie_api::pb::kv_server::KvServer;
use eyrie_api::pb::lease_server::LeaseServer;
use eyrie_api::pb::maintenance_server::MaintenanceServer;
use eyrie_api::sites::Sites;
use eyrie_api::v3electionpb::election_server::ElectionServer;
use eyrie_api::v3lockpb::lock_server::LockServer;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response, Version};
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Service, ServiceExt};

use crate::config::{Config, EtcdRelease};
use crate::errors::ServeError;
use crate::grpc::election::ElectionService;
use crate::grpc::health::HealthService;
use crate::grpc::lock::LockService;
use crate::grpc::require_leader::{require_leader, wait_for_leader};
use crate::grpc::wait_queue::WaitQueue;
use crate::grpc::{
    AuthService, Call, ClusterService, KvFastPath, KvService, LeaseService, MaintenanceService, ResponseBody,
    ResponseBudget, authenticate,
};
use crate::lifecycle::{Phase, end_at};
use crate::limits::GRPC_OVERHEAD_BYTES;
use crate::listener::restrictions;
use crate::request_body::{RequestBody, is_grpc, too_large};
use crate::store::Store;
use crate::telemetry::metrics::GrpcCounted;
use crate::tls::ClientIdentity;
use crate::watch::{WatchService, WatchSettings};

const GRPC_STATUS: &str = "grpc-status";

/// All gRPC services of a member. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Services {
    store: Store,
    lease_service: Arc<LeaseService>,
    watch_settings: WatchSettings,
    message_bytes_max: usize,
    kv: KvServer<KvService>,
    watch: WatchService<Store>,
    lock: LockServer<LockService>,
    election: ElectionServer<ElectionService>,
    health: HealthServer<HealthService>,
    lease: LeaseServer<LeaseService>,
    cluster: ClusterServer<ClusterService>,
    maintenance: MaintenanceServer<MaintenanceService>,
    auth: AuthServer<AuthService>,
}

impl std::fmt::Debug for Services {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Services").finish_non_exhaustive()
    }
}

impl Services {
    pub(crate) fn new(store: &Store, config: &Config) -> Self {
        let message_bytes_max = config.max_request_bytes + GRPC_OVERHEAD_BYTES;
        Self::assemble(store.clone(), Arc::new(LeaseService::new(store.clone())), config.into(), message_bytes_max)
    }

    /// These services for another caller.
    fn with_caller(&self, store: Store) -> Self {
        let lease = Arc::new(self.lease_service.with(store.clone()));
        Self::assemble(store, lease, self.watch_settings, self.message_bytes_max)
    }

    fn assemble(
        store: Store,
        lease: Arc<LeaseService>,
        watch_settings: WatchSettings,
        message_bytes_max: usize,
    ) -> Self {
        let kv = KvService { store: store.clone() };
        let watch = WatchService::new(store.hub().clone(), store.clone(), watch_settings);
        let queue = WaitQueue::new(kv.clone(), Arc::clone(&lease), watch.clone());
        Self {
            lease_service: lease.clone(),
            watch_settings,
            message_bytes_max,
            kv: KvServer::new(kv).max_decoding_message_size(message_bytes_max),
            watch: watch.max_decoding_message_size(message_bytes_max),
            lock: LockServer::new(LockService { queue: queue.clone() }).max_decoding_message_size(message_bytes_max),
            election: ElectionServer::new(ElectionService { queue }).max_decoding_message_size(message_bytes_max),
            health: HealthServer::new(HealthService { lifecycle: store.shared().lifecycle.clone() })
                .max_decoding_message_size(message_bytes_max),
            lease: LeaseServer::from_arc(lease).max_decoding_message_size(message_bytes_max),
            cluster: ClusterServer::new(ClusterService { store: store.clone() })
                .max_decoding_message_size(message_bytes_max),
            maintenance: MaintenanceServer::new(MaintenanceService { store: store.clone() })
                .max_decoding_message_size(message_bytes_max),
            auth: AuthServer::new(AuthService { store: store.clone() }).max_decoding_message_size(message_bytes_max),
            store,
        }
    }

    /// Handles one gRPC request; one that still waits at shutdown fails with `Unavailable`.
    async fn respond(self, request: Request<Body>) -> Response<Body> {
        let stream_ends = stream_ends(request.uri().path());
        let retry = self
            .store
            .is_learner()
            .then(|| restrictions::retry_of_old_client(split(request.uri().path()), request.headers()));
        let ended = self.store.shared().lifecycle.reached(stream_ends.unwrap_or(Phase::Stopped));
        tokio::select! {
            biased;
            () = ended => Status::from(ServeError::Stopped).into_http(),
            response = self.handle(request, stream_ends) => restrictions::reword(response, retry.flatten()),
        }
    }

    async fn handle(mut self, request: Request<Body>, stream_ends: Option<Phase>) -> Response<Body> {
        if let Some(refusal) = restrictions::refuse(&self.store, split(request.uri().path())) {
            return Status::from(refusal).into_http();
        }
        let wants_leader = wants_leader(request.headers());
        // Go's client signs in before it opens a stream, with the stream's headers.
        let is_for_stream = stream_ends.is_some() || request.uri().path() == "/etcdserverpb.Auth/Authenticate";
        if wants_leader && !wait_for_leader(&self.store, is_for_stream).await {
            return Status::from(ServeError::NoLeader).into_http();
        }
        // Authenticates all calls but those on the fast path, which does this itself.
        match authenticate(&self.store, request.uri().path(), request.headers(), request.extensions()).await {
            Ok(None) => {}
            Ok(Some(caller)) => self = self.with_caller(caller),
            Err(error) => return Status::from(error).into_http(),
        }
        let (service, method) = split(request.uri().path());
        let service = service.to_owned();
        let method = method.to_owned();
        if !restrictions::is_served_by_learners(&service, &method)
            && let Err(refusal) = self.store.refuse_if_learner()
        {
            return Status::from(refusal).into_http();
        }
        if self.store.release() >= EtcdRelease::V3_6 && has_invalid_client_version(request.headers()) {
            return Status::from(ServeError::InvalidClientVersion).into_http();
        }
        let response = match service.as_str() {
            "etcdserverpb.KV" => match Call::of_uncompressed(&request) {
                Some(call) => {
                    let kv = KvService { store: self.store.clone() };
                    // Calls of the JSON gateway have no connection.
                    let budget = request.extensions().get().cloned().unwrap_or_default();
                    call.respond(kv, request.into_body(), self.message_bytes_max, budget).await.map(Body::new)
                }
                None => infallible(self.kv.call(request).await),
            },
            "etcdserverpb.Watch" => infallible(self.watch.call(request).await),
            "v3lockpb.Lock" => infallible(self.lock.call(request).await),
            "v3electionpb.Election" => infallible(self.election.call(request).await),
            "grpc.health.v1.Health" => infallible(self.health.call(request).await),
            "etcdserverpb.Lease" => infallible(self.lease.call(request).await),
            "etcdserverpb.Cluster" => infallible(self.cluster.call(request).await),
            "etcdserverpb.Maintenance" => infallible(self.maintenance.call(request).await),
            "etcdserverpb.Auth" => infallible(self.auth.call(request).await),
            _ => return Status::unimplemented(format!("unknown service {service}")).into_http(),
        };
        let response = self.with_go_texts(response, &service, &method);
        match stream_ends {
            Some(phase) => {
                let response = if wants_leader { require_leader(&self.store, response) } else { response };
                let shared = self.store.shared();
                let response = end_at(shared.lifecycle.reached(phase), response);
                // Clients must not go on following a member that has stopped serving beside another store.
                let follows_store = phase == Phase::Draining && service != "grpc.health.v1.Health";
                if follows_store { end_at(shared.rival.wait_until_seen(), response) } else { response }
            }
            None => response,
        }
    }

    /// Replaces error texts of the gRPC library with those that Go clients know.
    fn with_go_texts(&self, response: Response<Body>, service: &str, method: &str) -> Response<Body> {
        if !response.headers().contains_key(GRPC_STATUS) {
            return response;
        }
        let Some(status) = Status::from_header_map(response.headers()) else { return response };
        let message = status.message();
        match status.code() {
            Code::Unimplemented if message.is_empty() => {
                Status::unimplemented(format!("unknown method {method} for service {service}")).into_http()
            }
            Code::OutOfRange if message.starts_with("Error, decoded message length too large") => {
                let found = message.split_whitespace().find_map(|word| word.parse().ok()).unwrap_or(0);
                too_large(found, self.message_bytes_max).into_http()
            }
            Code::Internal if message.starts_with("failed to decode Protobuf message") => {
                Status::internal(format!("grpc: error unmarshalling request: {message}")).into_http()
            }
            _ => response,
        }
    }
}

impl<B> Service<Request<B>> for Services
where
    B: http_body::Body<Data = bytes::Bytes> + Send + 'static,
    B::Error: Into<tonic::codegen::StdError> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let services = self.clone();
        let request = request.map(Body::new);
        Box::pin(async move { Ok(services.respond(request).await) })
    }
}

/// The handlers of one port.
#[derive(Clone)]
pub(crate) struct Dispatch {
    pub(crate) services: GrpcCounted<Services>,
    /// `None` where only HTTP pages are served.
    pub(crate) fast_path: Option<KvFastPath>,
    /// `None` where only gRPC is served.
    pub(crate) pages: Option<axum::Router>,
}

impl Dispatch {
    /// The future is boxed, because spawning its task would copy it many times.
    pub(crate) fn call(
        self: &Arc<Self>,
        request: Request<RequestBody>,
        sites: Sites,
        budget: Arc<ResponseBudget>,
    ) -> BoxFuture<'static, Result<Response<ResponseBody>, Infallible>> {
        if let (Some(fast_path), Some(call)) = (&self.fast_path, Call::of(&request))
            && fast_path.is_open()
        {
            return Box::pin(fast_path.clone().respond(call, request, budget));
        }
        match reject_other_site(sites, &request) {
            Some(rejection) => Box::pin(std::future::ready(Ok(rejection))),
            None => Box::pin(self.clone().serve_generic(request, budget)),
        }
    }

    async fn serve_generic(
        self: Arc<Self>,
        mut request: Request<RequestBody>,
        budget: Arc<ResponseBudget>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        if self.fast_path.is_some() && is_grpc(request.headers()) {
            request.extensions_mut().insert(budget);
            let Ok(response) = self.services.clone().call(request).await;
            return Ok(response.map(ResponseBody::Generic));
        }
        match &self.pages {
            Some(pages) => {
                // Calls of the JSON gateway authenticate with a token only, never with a certificate.
                request.extensions_mut().remove::<ClientIdentity>();
                let Ok(response) = pages.clone().oneshot(request.map(axum::body::Body::new)).await;
                Ok(response.map(|body| ResponseBody::Generic(Body::new(body))))
            }
            None => Ok(not_found()),
        }
    }
}

fn reject_other_site(sites: Sites, request: &Request<RequestBody>) -> Option<Response<ResponseBody>> {
    // gRPC clients send all kinds of host names, and browsers do not speak HTTP/2 without TLS.
    let is_grpc_client = || request.version() == Version::HTTP_2 && is_grpc(request.headers());
    let sites = if sites == Sites::Loopback && is_grpc_client() { Sites::SameOrigin } else { sites };
    let rejection = sites.check(request.uri(), request.headers()).err()?;

    let mut response = Response::new(ResponseBody::Generic(Body::new(format!("{rejection}\n"))));
    *response.status_mut() = http::StatusCode::FORBIDDEN;
    Some(response)
}

fn not_found() -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::default());
    *response.status_mut() = http::StatusCode::NOT_FOUND;
    response
}

fn infallible(response: Result<Response<Body>, Infallible>) -> Response<Body> {
    let Ok(response) = response;
    response
}

/// For streaming calls: the phase in which the stream ends at shutdown. Streams that never end by themselves are not
/// waited for.
fn stream_ends(path: &str) -> Option<Phase> {
    match path {
        "/etcdserverpb.Watch/Watch"
        | "/etcdserverpb.Lease/LeaseKeepAlive"
        | "/v3electionpb.Election/Observe"
        | "/grpc.health.v1.Health/Watch" => Some(Phase::Draining),
        "/etcdserverpb.KV/RangeStream" | "/etcdserverpb.Maintenance/Snapshot" => Some(Phase::Stopped),
        _ => None,
    }
}

fn wants_leader(headers: &HeaderMap) -> bool {
    headers.get("hasleader").is_some_and(|value: &HeaderValue| value == "true")
}

fn has_invalid_client_version(headers: &HeaderMap) -> bool {
    headers.get("client-api-version").is_some_and(|version| std::str::from_utf8(version.as_bytes()).is_err())
}

/// `/package.Service/Method`.
fn split(path: &str) -> (&str, &str) {
    let path = path.strip_prefix('/').unwrap_or(path);
    path.rsplit_once('/').unwrap_or((path, ""))
}

#[cfg(test)]
mod tests {
    use eyrie_api::DESCRIPTORS;
    use prost::Message;

    use super::{split, stream_ends};

    #[test]
    fn paths_are_split_into_service_and_method() {
        assert_eq!(split("/etcdserverpb.KV/Range"), ("etcdserverpb.KV", "Range"));
        assert_eq!(split("/nonsense"), ("nonsense", ""));
    }

    #[test]
    fn every_stream_ends_when_the_member_shuts_down() {
        let files = prost_types::FileDescriptorSet::decode(DESCRIPTORS).expect("our own descriptors");
        for file in &files.file {
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    assert_eq!(stream_ends(&path).is_some(), method.server_streaming(), "{path}");
                }
            }
        }
    }
}
