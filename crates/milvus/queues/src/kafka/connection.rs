//! One connection to one broker: versions of requests, the login, and errors.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, RequestHeader, ResponseHeader, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use rsasl::prelude::{Mechname, SASLClient, SASLConfig};

use super::KafkaSasl;
use crate::network::{Credentials, Socket};
use crate::{Error, ErrorKind, Result, limits};

/// The newest versions that are used. Later ones name topics by IDs, or add nothing that is needed here.
const VERSIONS: [(ApiKey, i16); 10] = [
    (ApiKey::Produce, 8),
    (ApiKey::Fetch, 11),
    (ApiKey::ListOffsets, 2),
    (ApiKey::Metadata, 8),
    (ApiKey::SaslHandshake, 1),
    (ApiKey::CreateTopics, 4),
    (ApiKey::DeleteTopics, 3),
    (ApiKey::InitProducerId, 1),
    (ApiKey::DescribeConfigs, 2),
    (ApiKey::SaslAuthenticate, 0),
];

/// A connection with one request at a time. After an error, it must be dropped.
pub(super) struct Connection {
    socket: Socket,
    /// The version to use, by API key.
    versions: BTreeMap<i16, i16>,
    last_request: i32,
}

impl Connection {
    pub(super) async fn open(address: &str, credentials: &Credentials, sasl: Option<&KafkaSasl>) -> Result<Self> {
        let socket = Socket::connect("Kafka", address, credentials).await?;
        let mut connection = Self { socket, versions: [(ApiVersionsRequest::KEY, 0)].into(), last_request: 0 };

        let offered = connection.call(&ApiVersionsRequest::default(), limits::BROKER_REQUEST_TIMEOUT).await?;
        check(offered.error_code, &connection.socket.name)?;
        for api in offered.api_keys {
            let newest = VERSIONS.iter().find(|(key, _)| *key as i16 == api.api_key).map(|(_, newest)| *newest);
            if let Some(newest) = newest.filter(|newest| *newest >= api.min_version) {
                connection.versions.insert(api.api_key, newest.min(api.max_version));
            }
        }

        if let (Some(sasl), Some(password)) = (sasl, &credentials.secret) {
            connection.log_in(sasl, password.reveal()).await?;
        }
        Ok(connection)
    }

    /// The version in which this request is sent; `None` if the broker does not take it.
    pub(super) fn version<R: Request>(&self) -> Option<i16> {
        self.versions.get(&R::KEY).copied()
    }

    pub(super) async fn call<R: Request + Sync>(&mut self, request: &R, limit: Duration) -> Result<R::Response> {
        let name = self.socket.name.clone();
        let unsupported = || Error::config(format!("{name} does not accept request {}", R::KEY));
        let version = self
            .version::<R>()
            .ok_or_else(|| unsupported().because("the broker and Eyrie have no protocol version in common"))?;
        self.last_request = self.last_request.wrapping_add(1);
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.last_request)
            .with_client_id(Some(StrBytes::from_static_str("eyrie")));

        let mut frame = BytesMut::new();
        frame.put_u32(0);
        let encoded = header.encode(&mut frame, R::header_version(version));
        encoded.and_then(|()| request.encode(&mut frame, version)).map_err(|error| unsupported().because(error))?;
        let len = u32::try_from(frame.len() - size_of::<u32>()).map_err(|error| unsupported().because(error))?;
        frame[..size_of::<u32>()].copy_from_slice(&len.to_be_bytes());
        self.socket.send(&frame).await?;

        let mut frame = self.socket.receive(limit).await?;
        let invalid = || Error::unavailable(format!("{name} has sent an invalid response"));
        let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version));
        if header.map_err(|error| invalid().because(error))?.correlation_id != self.last_request {
            return Err(invalid().because("the response is for another request"));
        }
        R::Response::decode(&mut frame, version).map_err(|error| invalid().because(error))
    }

    async fn log_in(&mut self, sasl: &KafkaSasl, password: &str) -> Result<()> {
        let name = self.socket.name.clone();
        let denied = || Error::denied(format!("authentication to {name} as {} failed", sasl.username));
        let mechanism = sasl.mechanism.name();
        let handshake = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
        let response = self.call(&handshake, limits::BROKER_REQUEST_TIMEOUT).await?;
        if response.error_code != 0 {
            let offered = response.mechanisms.iter().map(StrBytes::as_str).collect::<Vec<_>>().join(", ");
            return Err(denied().because(format!("the broker does not support {mechanism}, only [{offered}]")));
        }

        let config = SASLConfig::with_credentials(None, sasl.username.clone(), password.to_owned());
        let client = SASLClient::new(config.map_err(|error| denied().because(error))?);
        let mechanism = Mechname::parse(mechanism.as_bytes()).map_err(|error| denied().because(error))?;
        let mut session = client.start_suggested(&[mechanism]).map_err(|error| denied().because(error))?;

        let mut challenge = None;
        loop {
            let mut proof = Vec::new();
            let state = session.step(challenge.as_deref(), &mut proof).map_err(|error| denied().because(error))?;
            if state.has_sent_message() {
                let request = SaslAuthenticateRequest::default().with_auth_bytes(proof.into());
                let response = self.call(&request, limits::BROKER_REQUEST_TIMEOUT).await?;
                if let Some(error) = ResponseError::try_from_code(response.error_code) {
                    return Err(denied().because(error));
                }
                challenge = Some(response.auth_bytes);
            }
            if state.is_finished() {
                return Ok(());
            }
        }
    }
}

/// Converts the error code of a response about `subject`.
pub(super) fn check(code: i16, subject: &str) -> Result<()> {
    let Some(error) = ResponseError::try_from_code(code) else { return Ok(()) };
    let (kind, advice) = match error {
        ResponseError::TopicAuthorizationFailed | ResponseError::ClusterAuthorizationFailed => (ErrorKind::Denied, ""),
        ResponseError::CorruptMessage => (ErrorKind::Damaged, ""),
        ResponseError::MessageTooLarge => (ErrorKind::Config, "; raise the topic's `max.message.bytes`"),
        ResponseError::UnknownServerError | ResponseError::ReplicaNotAvailable => (ErrorKind::Unavailable, ""),
        _ if error.is_retriable() => (ErrorKind::Unavailable, ""),
        _ => (ErrorKind::Config, ""),
    };
    Err(Error::new(kind, format!("{subject}: the broker returned {error}{advice}")).caused_by(error))
}
