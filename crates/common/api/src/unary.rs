//! Unary gRPC calls, on both sides.
//!
//! tonic compiles its whole path of a call again for each type of message. Here it sees one type, and only encoding and
//! decoding are compiled per call.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes};
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::{BoxFuture, http};
use tonic::server::UnaryService;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// The request of a unary call. Implemented by generated code.
pub trait Unary: Message + 'static {
    /// `/package.Service/Method`.
    const PATH: &'static str;
    /// What the server returns.
    type Response: Message + Default;
}

include!("generated/unary.rs");

/// A request of any unary call. Cheap to clone.
#[derive(Clone)]
pub struct Call {
    path: &'static str,
    message: Outgoing,
}

impl Call {
    /// The call that takes this request.
    pub fn new<T: Unary>(message: T) -> Self {
        Self { path: T::PATH, message: Outgoing(Arc::new(message)) }
    }
}

/// Makes a call once, and returns its response for [`decode`].
///
/// # Errors
/// That of the server or the connection, or the response has more than `bytes_max` bytes.
#[boxed]
pub async fn send(channel: Channel, request: Request<Call>, bytes_max: usize) -> Result<Bytes, Status> {
    let mut grpc = tonic::client::Grpc::new(channel).max_decoding_message_size(bytes_max);
    grpc.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    let path = http::uri::PathAndQuery::from_static(request.get_ref().path);
    grpc.unary(request.map(|call| call.message), path, AnyMessage).await.map(Response::into_inner)
}

/// Decodes a received message.
///
/// # Errors
/// It is not a `T`.
pub fn decode<T: Message + Default>(bytes: Bytes) -> Result<T, Status> {
    T::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// Serves one call of a generated server.
pub(crate) fn respond<T, S>(
    mut method: S,
    request: http::Request<Body>,
    bytes_max: Option<usize>,
) -> impl Future<Output = http::Response<Body>>
where
    T: Message + Default,
    S: UnaryService<T, Response: Message + 'static, Future: Send + 'static> + Send + 'static,
{
    let method: Method = Box::new(move |request| {
        let (metadata, extensions, bytes) = request.into_parts();
        let response = method.call(Request::from_parts(metadata, extensions, decode(bytes)?));
        Ok(Box::pin(async { Ok(response.await?.map(|message| Outgoing(Arc::new(message)))) }))
    });
    respond_with(method, request, bytes_max)
}

type Method = Box<dyn FnMut(Request<Bytes>) -> Result<BoxFuture<Response<Outgoing>, Status>, Status> + Send>;

#[boxed]
async fn respond_with(
    mut method: Method,
    request: http::Request<Body>,
    bytes_max: Option<usize>,
) -> http::Response<Body> {
    let method = tower::service_fn(move |request| {
        let response = method(request);
        async { response?.await }
    });
    tonic::server::Grpc::new(AnyMessage).apply_max_message_size_config(bytes_max, None).unary(method, request).await
}

/// A message that [`AnyMessage`] sends.
#[derive(Clone)]
pub struct Outgoing(Arc<dyn Encode>);

impl Outgoing {
    /// A message that is already encoded.
    pub fn encoded(message: Bytes) -> Self {
        Self(Arc::new(Encoded(message)))
    }
}

struct Encoded(Bytes);

trait Encode: Send + Sync {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>);
}

impl<T: Message> Encode for T {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) {
        self.encode(buffer).expect("the buffer grows as needed");
    }
}

impl Encode for Encoded {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) {
        buffer.put_slice(&self.0);
    }
}

/// Sends any message, and leaves received ones encoded.
pub struct AnyMessage;

impl Codec for AnyMessage {
    type Encode = Outgoing;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for AnyMessage {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Self::Item, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.0.encode_to(buffer);
        Ok(())
    }
}

impl Decoder for AnyMessage {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
