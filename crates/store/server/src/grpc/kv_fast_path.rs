//! The fast path for the most frequent calls: `Range`, `Put`, `DeleteRange` and `Txn` of service `KV`.
//!
//! These calls are unary with small messages, so the generic gRPC layers cost more than the call itself. The fast path
//! reads the message directly from the request body, and responds with one data frame and trailers. Requests with
//! unusual features (another content type, the header `hasleader`) and those of the JSON gateway pass the checks of the
//! generic path first, and then [`Call::respond`].

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use eyrie_api::{mvccpb, pb};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Version, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use prost::Message;
use tonic::Status;
use tonic::codegen::StdError;

use crate::config::EtcdRelease;
use crate::errors::ServeError;
use crate::grpc::authenticate;
use crate::grpc::kv::KvService;
use crate::grpc::{ResponseBudget, txn_size};
use crate::limits::{RESPONSE_BYTES_MAX, SHORT_READ_BYTES_MAX};
use crate::offload::{Lane, offload};
use crate::request_body::{HEAD_LEN, RequestBody, exceeded_limit, message_len, too_large};
use crate::telemetry::metrics::{GrpcStats, RunningCall};

/// The service for the caller; `None` when no authentication is required.
type Authenticated = Result<Option<KvService>, Status>;
type Authenticating = Pin<Box<dyn Future<Output = Authenticated> + Send>>;

/// About what a pair or an operation takes in a response beside its key and value.
const PAIR_BYTES: usize = 32;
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
    /// The call, if this request can take the fast path. One that a browser may have sent cannot.
    pub(crate) fn of<B>(request: &Request<B>) -> Option<Self> {
        let call = Self::at(request.uri().path())?;
        let is_unusual =
            |name: &HeaderName| matches!(name.as_str(), "grpc-encoding" | "hasleader" | "origin" | "sec-fetch-site");
        let supported = request.version() == Version::HTTP_2
            && request.headers().get(header::CONTENT_TYPE) == Some(&GRPC)
            && !request.headers().keys().any(is_unusual);
        supported.then_some(call)
    }

    /// The call, if [`Call::respond`] can serve this request. The gRPC library rejects compressed ones.
    pub(crate) fn of_uncompressed<B>(request: &Request<B>) -> Option<Self> {
        let is_compressed = request.headers().get("grpc-encoding").is_some_and(|encoding| encoding != "identity");
        if is_compressed { None } else { Self::at(request.uri().path()) }
    }

    /// Serves a request whose caller is admitted.
    pub(crate) async fn respond(
        self,
        kv: KvService,
        mut body: tonic::body::Body,
        message_bytes_max: usize,
        budget: Arc<ResponseBudget>,
    ) -> Response<ResponseBody> {
        let response = async { self.execute(&kv, &read_message(&mut body, message_bytes_max).await?, &budget).await };
        response.await.map_or_else(Status::into_http, success)
    }

    fn at(path: &str) -> Option<Self> {
        match path {
            "/etcdserverpb.KV/Range" => Some(Call::Range),
            "/etcdserverpb.KV/Put" => Some(Call::Put),
            "/etcdserverpb.KV/DeleteRange" => Some(Call::DeleteRange),
            "/etcdserverpb.KV/Txn" => Some(Call::Txn),
            _ => None,
        }
    }

    /// Returns the response with its header.
    async fn execute(self, kv: &KvService, message: &Bytes, budget: &Arc<ResponseBudget>) -> Result<Bytes, Status> {
        let finishing = match self.run(kv, message).await? {
            Encoded::Small(data) => return Ok(data),
            Encoded::Large(response) => Box::pin(self.finish_large(kv, message, response, budget)),
        };
        finishing.await
    }

    /// While the client does not read earlier responses, drops the result of a read, and repeats the read later.
    async fn finish_large(
        self,
        kv: &KvService,
        request: &Bytes,
        mut response: LargeResponse,
        budget: &Arc<ResponseBudget>,
    ) -> Result<Bytes, Status> {
        if response.is_repeatable && !budget.has_room() {
            drop(response);
            let _turn = budget.wait_for_room().await;
            response = match self.run(kv, request).await? {
                Encoded::Small(data) => return Ok(data),
                Encoded::Large(response) => response,
            };
        }

        let reservation = budget.reserve(response.estimated_bytes);
        Ok(reservation.attach(offload(Lane::Encoding, response.encode).await??))
    }

    /// Each request is decoded in a statement of its own, so that the future does not contain it.
    async fn run(self, kv: &KvService, message: &Bytes) -> Result<Encoded, Status> {
        Ok(match self {
            Call::Range => {
                let reading = kv.range(decoded(message)?);
                let response = reading.await?;
                encode(pairs_bytes(&response.kvs), response, true)
            }
            Call::Put => {
                let writing = kv.put(decoded(message)?);
                let response = writing.await?;
                encode(pairs_bytes(response.prev_kv.as_slice()), response, false)
            }
            // Boxed, to keep the future of the two frequent calls small.
            Call::DeleteRange => {
                let deleting = Box::pin(kv.delete_range(decoded(message)?));
                let response = deleting.await?;
                encode(pairs_bytes(&response.prev_kvs), response, false)
            }
            Call::Txn => {
                txn_size::check(message, kv.store.txn_ops_max())?;
                let request: pb::TxnRequest = decoded(message)?;
                let is_repeatable = is_read_only(&request);
                let response = Box::pin(kv.txn(request)).await?;
                encode(txn_bytes(&response), response, is_repeatable)
            }
        })
    }
}

enum Encoded {
    /// The response with its header.
    Small(Bytes),
    Large(LargeResponse),
}

/// A response that takes too long to encode on a client thread.
struct LargeResponse {
    estimated_bytes: usize,
    encode: Box<dyn FnOnce() -> Result<Bytes, Status> + Send>,
    /// Whether the request changes nothing.
    is_repeatable: bool,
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

    /// Whether the fast path may serve now. A member that turns calls away decides that on the generic path.
    pub(crate) fn is_open(&self) -> bool {
        !self.0.kv.store.is_restricted()
    }

    /// Authenticates the caller and returns the service for it; `None` while authentication is disabled.
    fn caller(&self, request: &Request<RequestBody>) -> Option<Authenticating> {
        let store = &self.0.kv.store;
        if !store.shared().authenticator.is_on() {
            return None;
        }
        let store = store.clone();
        let uri = request.uri().clone();
        let headers = request.headers().clone();
        let extensions = request.extensions().clone();
        Some(Box::pin(async move {
            let authenticated = authenticate(&store, uri.path(), &headers, &extensions).await?;
            Ok(authenticated.map(|store| KvService { store }))
        }))
    }

    /// Executes one call. The future contains only the body of the request, because it is moved several times.
    pub(crate) fn respond(
        self,
        call: Call,
        request: Request<RequestBody>,
        budget: Arc<ResponseBudget>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> + Send {
        let mut stats = self.0.stats.begin_at(self.0.methods[call as usize], request.headers());
        let mut caller = self.caller(&request);
        let mut body = request.into_body();

        async move {
            match self.execute(call, &mut body, &mut stats, &mut caller, &budget).await {
                Ok(data) => {
                    stats.sent(data.len() - HEAD_LEN);
                    stats.end(0);
                    Ok(success(data))
                }
                Err(status) => {
                    stats.end(i32::from(status.code()) as usize);
                    Ok(status.into_http())
                }
            }
        }
    }

    /// Borrows its arguments, because the future would contain two copies of each that it owns.
    async fn execute(
        &self,
        call: Call,
        body: &mut RequestBody,
        stats: &mut RunningCall,
        caller: &mut Option<Authenticating>,
        budget: &Arc<ResponseBudget>,
    ) -> Result<Bytes, Status> {
        let caller = match caller {
            Some(caller) => caller.await?.map(Box::new),
            None => None,
        };
        let message = read_message(body, self.0.message_bytes_max).await?;
        stats.received(message.len());

        let kv = caller.as_deref().unwrap_or(&self.0.kv);
        if call != Call::Range {
            kv.store.refuse_if_learner()?;
        }
        if stats.has_invalid_client_version && kv.store.release() >= EtcdRelease::V3_6 {
            return Err(ServeError::InvalidClientVersion.into());
        }
        call.execute(kv, &message, budget).await
    }
}

fn decoded<M: Message + Default>(message: &Bytes) -> Result<M, Status> {
    M::decode(message.clone()).map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))
}

fn success(data: Bytes) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Unary { data: Some(data), trailers: true });
    response.headers_mut().insert(header::CONTENT_TYPE, GRPC);
    response
}

fn encode<M: Message + 'static>(estimated_bytes: usize, response: M, is_repeatable: bool) -> Encoded {
    if estimated_bytes <= SHORT_READ_BYTES_MAX {
        return Encoded::Small(framed(&response, response.encoded_len()));
    }

    let encode = Box::new(move || {
        let len = response.encoded_len();
        if len > RESPONSE_BYTES_MAX {
            let text = format!("grpc: trying to send message larger than max ({len} vs. {RESPONSE_BYTES_MAX})");
            return Err(Status::resource_exhausted(text));
        }
        Ok(framed(&response, len))
    });
    Encoded::Large(LargeResponse { estimated_bytes, encode, is_repeatable })
}

fn is_read_only(txn: &pb::TxnRequest) -> bool {
    let is_range = |op: &pb::RequestOp| matches!(op.request, Some(pb::request_op::Request::RequestRange(_)));
    txn.success.iter().chain(&txn.failure).all(is_range)
}

fn pairs_bytes(pairs: &[mvccpb::KeyValue]) -> usize {
    pairs.iter().map(|pair| PAIR_BYTES + pair.key.len() + pair.value.len()).sum()
}

fn txn_bytes(response: &pb::TxnResponse) -> usize {
    use pb::response_op::Response;
    let content = |op: &pb::ResponseOp| match &op.response {
        Some(Response::ResponseRange(range)) => pairs_bytes(&range.kvs),
        Some(Response::ResponsePut(put)) => pairs_bytes(put.prev_kv.as_slice()),
        Some(Response::ResponseDeleteRange(delete)) => pairs_bytes(&delete.prev_kvs),
        Some(Response::ResponseTxn(nested)) => txn_bytes(nested),
        None => 0,
    };
    response.responses.iter().map(|op| PAIR_BYTES + content(op)).sum()
}

fn framed<M: Message>(answer: &M, len: usize) -> Bytes {
    // `BytesMut` would take a call for each byte of a number.
    let mut out = Vec::with_capacity(HEAD_LEN + len);
    out.push(0);
    out.extend_from_slice(&u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes());
    answer.encode_raw(&mut out);
    out.into()
}

/// Reads the single message of a request body. It is usually the first chunk, which is not copied then.
async fn read_message<B>(body: &mut B, bytes_max: usize) -> Result<Bytes, Status>
where
    B: Body<Data = Bytes, Error: Into<StdError>> + Unpin,
{
    let mut buffer = BytesMut::new();
    loop {
        let frame = body.frame().await.ok_or_else(|| Status::internal("grpc: the request ended before its message"))?;
        let Ok(chunk) = frame.map_err(|error| interrupted(error.into()))?.into_data() else { continue };
        if buffer.is_empty()
            && let Some(end) = message_end(&chunk, bytes_max)?
            && end <= chunk.len()
        {
            return Ok(chunk.slice(HEAD_LEN..end));
        }

        buffer.extend_from_slice(&chunk);
        match message_end(&buffer, bytes_max)? {
            Some(end) if end <= buffer.len() => return Ok(buffer.freeze().slice(HEAD_LEN..end)),
            Some(end) => buffer.reserve(end - buffer.len()),
            None => {}
        }
    }
}

/// Checks the header of a message, and returns where the message ends; `None` while the header is incomplete.
fn message_end(received: &[u8], bytes_max: usize) -> Result<Option<usize>, Status> {
    if received.len() < HEAD_LEN {
        return Ok(None);
    }
    if received[0] != 0 {
        return Err(Status::unimplemented("grpc: Decompressor is not installed for grpc-encoding \"\""));
    }
    let len = message_len(received);
    if len > bytes_max { Err(too_large(len, bytes_max)) } else { Ok(Some(HEAD_LEN + len)) }
}

fn interrupted(error: StdError) -> Status {
    let text = format!("the request was interrupted: {error}");
    exceeded_limit(error).unwrap_or_else(|| Status::cancelled(text))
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
