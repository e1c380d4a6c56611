//! The JSON gateway: converts each `POST /v3/...` to an in-process gRPC call.
//!
//! ```text
//! JSON ─ body, request ─▶ message ─ codec ─▶ gRPC services ─ codec ─▶ message ─ response ─▶ JSON
//! ```
//!
//! Responses, errors and status codes are identical to those of etcd 3.5's gateway. Paths are in `routes`; the types of
//! messages come from the descriptors.

mod body;
mod json;
mod request;
mod response;
mod routes;
mod websocket;

use axum::body::Body as HttpBody;
use axum::response::Response;
use bytes::Bytes;
use eyrie_api::unary::{AnyMessage, Outgoing};
use futures::stream::{self, BoxStream, StreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor};
use tokio::time::Instant;
use tonic::{Status, Streaming};
use tower::util::{BoxCloneSyncService, MapErr};

use self::body::{Messages, Unreadable};
use crate::http::plain;
use crate::limits::SHORT_JSON_BYTES_MAX;
use crate::offload::{Lane, offload};
use crate::request_timeout::read_timeout;

/// A service for gRPC requests: this member's services, or a channel to another member.
pub type GrpcService =
    BoxCloneSyncService<http::Request<tonic::body::Body>, http::Response<tonic::body::Body>, BoxError>;

/// Why a service did not respond.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

const GRPC_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");

/// Handles a request below `/v3/`.
pub(super) async fn answer(
    service: GrpcService,
    request: http::Request<HttpBody>,
    request_bytes_max: usize,
) -> Response {
    match routes::find(request.uri().path()) {
        Some((_, method)) if request.method() == Method::GET && websocket::is_requested(request.headers()) => {
            websocket::accept(service, request, !method.is_client_streaming(), request_bytes_max)
        }
        _ => answer_post(service, request, request_bytes_max).await,
    }
}

async fn answer_post(service: GrpcService, request: http::Request<HttpBody>, request_bytes_max: usize) -> Response {
    let Some((path, method)) = routes::find(request.uri().path()) else {
        return plain(StatusCode::NOT_FOUND, "Not Found\n");
    };
    if request.method() != Method::POST {
        return plain(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    }
    let deadline = match read_timeout(request.headers()) {
        Ok(timeout) => timeout.map(|timeout| Instant::now() + timeout),
        Err(status) => return response::failure(&status),
    };
    let request = request.map(|body| Messages::new(body, method.input(), request_bytes_max));
    let answered = within(deadline, call(service, path, method, request, deadline)).await;
    answered.unwrap_or_else(|status| response::failure(&status))
}

async fn call(
    service: GrpcService,
    path: &'static str,
    method: MethodDescriptor,
    request: http::Request<Messages>,
    deadline: Option<Instant>,
) -> Result<Response, Status> {
    let metadata = tonic::metadata::MetadataMap::from_headers(metadata(request.headers()));
    let messages = messages(path, &method, request.into_body()).await?;
    let request = tonic::Request::from_parts(metadata, tonic::Extensions::default(), messages);
    let path = http::uri::PathAndQuery::from_static(path);
    let service = BoxCloneSyncService::new(MapErr::new(service, Status::from_error));
    let mut client = tonic::client::Grpc::new(service).max_decoding_message_size(usize::MAX);
    client.ready().await?;
    if method.is_server_streaming() {
        return Ok(lines(client.streaming(request, path, AnyMessage).await?, method.output(), deadline).await);
    }
    let answer = client.client_streaming(request, path, AnyMessage).await?;
    let mut response = convert(method.output(), answer.into_inner(), response::success).await?;
    response.headers_mut().insert(GRPC_CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(response)
}

/// Reads the request; of a stream only the first message, so that an invalid one is an HTTP error.
async fn messages(
    path: &str,
    method: &MethodDescriptor,
    mut messages: Messages,
) -> Result<BoxStream<'static, Outgoing>, Status> {
    let status = |why: Unreadable, invalid: fn(String) -> Status| match why {
        Unreadable::Invalid(text) => invalid(text),
        Unreadable::Rejected(status) => status,
    };
    if !method.is_client_streaming() {
        let message = messages.only().await.map_err(|why| status(why, Status::invalid_argument))?;
        return Ok(stream::iter([Outgoing::encoded(message.unwrap_or_default())]).boxed());
    }

    let first = messages.next().await.map_err(|why| status(why, Status::unknown))?;
    // Like etcd, stop reading at the first invalid message, and let the response continue.
    let rest = stream::unfold(messages, |mut messages| async { Some((messages.next().await.ok()??, messages)) });
    // A watch continues after its last request; a keep-alive stream ends with it.
    let open_end = stream::pending().take(usize::from(path == "/etcdserverpb.Watch/Watch"));
    Ok(stream::iter(first).chain(rest).chain(open_end).map(Outgoing::encoded).boxed())
}

/// Waits for the first message, since a call that fails at once is an HTTP error, and streams the rest, one JSON line
/// for each message.
async fn lines(
    answer: tonic::Response<Streaming<Bytes>>,
    descriptor: MessageDescriptor,
    deadline: Option<Instant>,
) -> Response {
    // A service that has no messages to send may respond with a status only.
    let begun = !answer.metadata().contains_key("grpc-status");
    let mut answer = answer.into_inner();
    let mut response = match next_line(&mut answer, &descriptor).await {
        Ok(first) => {
            let rest = stream::unfold(Some((answer, descriptor)), move |state| async move {
                let (mut answer, descriptor) = state?;
                match within(deadline, next_line(&mut answer, &descriptor)).await {
                    Ok(line) => Some((line?, Some((answer, descriptor)))),
                    Err(status) => Some((response::error_line(&status), None)),
                }
            });
            let lines = stream::iter(first).chain(rest);
            response::json(StatusCode::OK, HttpBody::from_stream(lines.map(Ok::<_, std::convert::Infallible>)))
        }
        Err(status) => response::json(response::http_status(status.code()), response::error_line(&status)),
    };
    if begun {
        response.headers_mut().insert(GRPC_CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    }
    response
}

async fn next_line(answer: &mut Streaming<Bytes>, descriptor: &MessageDescriptor) -> Result<Option<Bytes>, Status> {
    let Some(message) = answer.message().await? else { return Ok(None) };
    convert(descriptor.clone(), message, response::result_line).await.map(Some)
}

/// Converts an encoded response to JSON.
async fn convert<T: Send + 'static>(
    descriptor: MessageDescriptor,
    message: Bytes,
    to_json: fn(DynamicMessage) -> T,
) -> Result<T, Status> {
    let converted = run_conversion(message.len(), move || DynamicMessage::decode(descriptor, message).map(to_json));
    converted.await?.map_err(|error| Status::internal(error.to_string()))
}

/// Runs a conversion of this many bytes; a long one on another thread.
async fn run_conversion<T: Send + 'static>(len: usize, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    if len <= SHORT_JSON_BYTES_MAX { Ok(work()) } else { Ok(offload(Lane::Encoding, work).await?) }
}

/// Headers that are passed to the service: the token, and all with the prefix `Grpc-Metadata-`.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut out = HeaderMap::new();
    for (name, value) in headers {
        if name == header::AUTHORIZATION {
            out.append(name, value.clone());
        } else if let Some(rest) = name.as_str().strip_prefix("grpc-metadata-")
            && let Ok(name) = HeaderName::from_bytes(rest.as_bytes())
            && !["content-type", "te", "grpc-timeout", "grpc-encoding"].contains(&rest)
        {
            out.append(name, value.clone());
        }
    }
    out
}

async fn within<T>(deadline: Option<Instant>, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    match deadline {
        None => work.await,
        Some(deadline) if deadline <= Instant::now() => Err(deadline_exceeded()),
        Some(deadline) => tokio::time::timeout_at(deadline, work).await.unwrap_or_else(|_| Err(deadline_exceeded())),
    }
}

fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}
