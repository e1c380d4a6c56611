//! The fast path for the most frequent calls: `Range`, `Put`, `DeleteRange` and `Txn` of service `KV`.
//!
//! These calls are unary with small messages, so the generic gRPC layers cost more than the call itself. The fast path
//! reads the message directly from the request body, and responds with one data frame and trailers. Requests with
//! unusual features (compression, another content type, the header `hasleader`) take the generic path.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::Message;
use tonic::Status;

use crate::config::EtcdRelease;
use crate::errors::ServeError;
use crate::grpc::authenticate;
use crate::grpc::kv::KvService;
use crate::telemetry::metrics::{GrpcStats, RunningCall};

/// The service for the caller; `None` when no authentication is required.
type Authenticated = Result<Option<KvService>, Status>;
type Authenticating = Pin<Box<dyn Future<Output = Authenticated> + Send>>;

/// The gRPC message header: compression flag and length.
const HEAD_LEN: usize = 5;
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const OK: HeaderValue = HeaderValue::from_static("0");

/// The calls with a fast path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Call {
    Range = 0,
    Put = 1,
    DeleteRange = 2,
    Txn = 3,
}

impl Call {
    /// The call, if this request can take the fast path.
    pub(crate) fn of<B>(request: &Request<B>) -> Option<Self> {
        let call = match request.uri().path() {
            "/etcdserverpb.KV/Range" => Call::Range,
            "/etcdserverpb.KV/Put" => Call::Put,
            "/etcdserverpb.KV/DeleteRange" => Call::DeleteRange,
            "/etcdserverpb.KV/Txn" => Call::Txn,
            _ => return None,
        };
        let supported = request.headers().get(header::CONTENT_TYPE) == Some(&GRPC)
            && !request.headers().keys().any(|name| matches!(name.as_str(), "grpc-encoding" | "hasleader"));
        supported.then_some(call)
    }
}

/// The fast path. Cheap to clone.
#[derive(Clone)]
pub(crate) struct KvFastPath(Arc<Inner>);

struct Inner {
    kv: KvService,
    stats: Arc<GrpcStats>,
    /// Index of each call in the statistics.
    methods: [usize; 4],
    message_bytes_max: usize,
}

impl KvFastPath {
    /// # Panics
    /// Never: the statistics contain all methods of the API.
    pub(crate) fn new(kv: KvService, stats: Arc<GrpcStats>, message_bytes_max: usize) -> Self {
        let methods = ["Range", "Put", "DeleteRange", "Txn"]
            .map(|name| stats.method(&format!("/etcdserverpb.KV/{name}")).expect("service KV has this method"));
        Self(Arc::new(Inner { kv, stats, methods, message_bytes_max }))
    }

    /// Authenticates the caller and returns the service for it; `None` while authentication is disabled.
    fn caller(&self, request: &Request<Incoming>) -> Option<Authenticating> {
        let store = &self.0.kv.store;
        if !store.shared().authenticator.is_on() {
            return None;
        }
        let (store, uri) = (store.clone(), request.uri().clone());
        let (headers, extensions) = (request.headers().clone(), request.extensions().clone());
        Some(Box::pin(async move {
            let authenticated = authenticate(&store, uri.path(), &headers, &extensions).await?;
            Ok(authenticated.map(|store| KvService { store }))
        }))
    }

    /// Executes one call. The future contains only the body of the request, because it is moved several times.
    pub(crate) fn respond(
        self,
        call: Call,
        request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> + Send {
        let stats = self.0.stats.begin_at(self.0.methods[call as usize], request.headers());
        let caller = self.caller(&request);
        self.execute(call, request.into_body(), stats, caller)
    }

    async fn execute(
        self,
        call: Call,
        body: Incoming,
        mut stats: RunningCall,
        caller: Option<Authenticating>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        let response = async {
            let caller = match caller {
                Some(caller) => caller.await?,
                None => None,
            };
            let message = message(body, self.0.message_bytes_max).await?;
            stats.received(message.len());
            let kv = caller.as_ref().unwrap_or(&self.0.kv);
            if call != Call::Range {
                kv.store.refuse_if_learner()?;
            }
            if stats.has_invalid_client_version && kv.store.release() >= EtcdRelease::V3_6 {
                return Err(ServeError::InvalidClientVersion.into());
            }
            match call {
                Call::Range => Ok(framed(&kv.range(decoded(message)?).await?)),
                Call::Put => Ok(framed(&kv.put(decoded(message)?).await?)),
                // Boxed, to keep the future of the two frequent calls small.
                Call::DeleteRange => Ok(framed(&Box::pin(kv.delete_range(decoded(message)?)).await?)),
                Call::Txn => Ok(framed(&Box::pin(kv.txn(decoded(message)?)).await?)),
            }
        };
        match response.await {
            Ok(data) => {
                stats.sent(data.len() - HEAD_LEN);
                stats.end(0);
                let mut response = Response::new(ResponseBody::Unary { data: Some(data), trailers: true });
                response.headers_mut().insert(header::CONTENT_TYPE, GRPC);
                Ok(response)
            }
            Err(status) => {
                let status: Status = status;
                stats.end(i32::from(status.code()) as usize);
                Ok(status.into_http())
            }
        }
    }
}

fn decoded<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))
}

fn framed<M: Message>(answer: &M) -> Bytes {
    let len = answer.encoded_len();
    // `BytesMut` would take a call for each byte of a number.
    let mut out = Vec::with_capacity(HEAD_LEN + len);
    out.push(0);
    out.extend_from_slice(&u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes());
    answer.encode_raw(&mut out);
    out.into()
}

/// Reads the single message of a request body. It is usually the first chunk, which is not copied then.
async fn message(mut body: Incoming, bytes_max: usize) -> Result<Bytes, Status> {
    let mut buffer: Option<BytesMut> = None;
    loop {
        let piece = match body.frame().await {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(piece) => piece,
                Err(_) => continue,
            },
            Some(Err(error)) => return Err(Status::cancelled(format!("the request was interrupted: {error}"))),
            None => return Err(Status::internal("grpc: the request ended before its message")),
        };
        let received: Bytes = match &mut buffer {
            None => piece,
            Some(buffer) => {
                buffer.extend_from_slice(&piece);
                if buffer.len() < HEAD_LEN || buffer.len() < HEAD_LEN + message_len(buffer) {
                    continue;
                }
                std::mem::take(buffer).freeze()
            }
        };
        if received.len() < HEAD_LEN {
            buffer = Some(BytesMut::from(&received[..]));
            continue;
        }
        let len = message_len(&received);
        if received[0] != 0 {
            return Err(Status::unimplemented("grpc: Decompressor is not installed for grpc-encoding \"\""));
        }
        if len > bytes_max {
            let text = format!("grpc: received message larger than max ({len} vs. {bytes_max})");
            return Err(Status::resource_exhausted(text));
        }
        if received.len() < HEAD_LEN + len {
            let mut room = BytesMut::with_capacity(HEAD_LEN + len);
            room.extend_from_slice(&received);
            buffer = Some(room);
            continue;
        }
        return Ok(received.slice(HEAD_LEN..HEAD_LEN + len));
    }
}

/// The message length in a gRPC message header.
fn message_len(head: &[u8]) -> usize {
    u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize
}

/// The body of a response on the client port.
pub(crate) enum ResponseBody {
    /// One message and the status OK.
    Unary { data: Option<Bytes>, trailers: bool },
    /// Any other response.
    Generic(tonic::body::Body),
}

impl Default for ResponseBody {
    fn default() -> Self {
        ResponseBody::Unary { data: None, trailers: false }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.get_mut() {
            ResponseBody::Unary { data, trailers } => {
                if let Some(data) = data.take() {
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                if !std::mem::take(trailers) {
                    return Poll::Ready(None);
                }
                let mut status = HeaderMap::with_capacity(1);
                status.insert(STATUS, OK);
                Poll::Ready(Some(Ok(Frame::trailers(status))))
            }
            ResponseBody::Generic(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ResponseBody::Unary { data, trailers } => data.is_none() && !trailers,
            ResponseBody::Generic(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            // Unknown, so that no content-length header is sent.
            ResponseBody::Unary { .. } => SizeHint::default(),
            ResponseBody::Generic(body) => body.size_hint(),
        }
    }
}
