//! The gateway over a WebSocket, as in etcd: the client's messages are the body of a `POST`, and each line of the response is a
//! message.

use std::convert::Infallible;

use axum::body::Body as HttpBody;
use axum::response::Response;
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use super::{GrpcService, answer_post, body};
use crate::http::plain;

/// A browser cannot set `Authorization`, so it offers the subprotocols `Bearer` and its token.
const BEARER: &str = "Bearer";
/// The library's default is 128 KiB for each connection.
const READ_BUFFER_BYTES: usize = 4096;

/// Whether a request asks for a WebSocket.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    headers.get(header::UPGRADE).is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Responds to the handshake, and serves the call in a task. `has_one_request`: the call is no stream of requests.
pub(super) fn accept(
    service: GrpcService,
    mut request: Request<HttpBody>,
    has_one_request: bool,
    request_bytes_max: usize,
) -> Response {
    let mut response = match create_response_with_body(&request, HttpBody::empty) {
        Ok(response) => response,
        Err(error) => return plain(StatusCode::BAD_REQUEST, format!("{error}\n")),
    };
    let upgrade = hyper::upgrade::on(&mut request);
    let (mut head, _) = request.into_parts();
    head.method = Method::POST;
    // one of the extensions makes the connection count as open
    let extensions = std::mem::take(&mut head.extensions);
    if let Some(token) = find_token(&head.headers) {
        head.headers.insert(header::AUTHORIZATION, token);
        response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }

    tokio::spawn(async move {
        let _extensions = extensions;
        let Ok(connection) = upgrade.await else { return };
        let limit = Some(body::limit_text(request_bytes_max));
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .max_message_size(limit)
            .max_frame_size(limit);
        let socket = WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, Some(config)).await;
        let (mut outgoing, mut incoming) = socket.split();
        let (to_body, chunks) = mpsc::channel::<Result<Bytes, Infallible>>(1);
        let request = Request::from_parts(head, HttpBody::from_stream(ReceiverStream::new(chunks)));

        let receiving = async {
            let mut to_body = Some(to_body);
            while let Some(Ok(message)) = incoming.next().await {
                if let Some(sender) = to_body.as_ref().filter(|_| message.is_text() || message.is_binary()) {
                    let has_ended = sender.send(Ok([&message.into_data()[..], b"\n"].concat().into())).await.is_err();
                    to_body.take_if(|_| has_ended || has_one_request);
                }
            }
        };
        let sending = async {
            let mut lines = answer_post(service, request, request_bytes_max).await.into_body().into_data_stream();
            while let Some(Ok(line)) = lines.next().await {
                if outgoing.send(Message::text(String::from_utf8_lossy(&line).trim_end())).await.is_err() {
                    return;
                }
            }
            // a client that has gone needs no closing message
            let _ = outgoing.close().await;
        };
        tokio::select! {
            () = receiving => {}
            () = sending => {}
        }
    });
    response
}

fn find_token(headers: &HeaderMap) -> Option<HeaderValue> {
    let (scheme, token) = headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?.split_once(',')?;
    HeaderValue::from_str(token.trim()).ok().filter(|_| scheme.trim() == BEARER)
}
