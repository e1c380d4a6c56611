//! One connection to the broker that owns a topic: the login, the lookup, and errors.
//!
//! It never reconnects or repeats by itself. Both would hide what the reader and the writer must prove.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use magnetar_proto::frame::{encode_command, encode_payload};
use magnetar_proto::pb::base_command::Type;
use magnetar_proto::pb::command_lookup_topic_response::LookupType;
use magnetar_proto::pb::{
    BaseCommand, CommandConnect, CommandLookupTopic, CommandLookupTopicResponse, CommandPong, MessageMetadata,
    ServerError,
};
use prost::Message as _;

use super::PulsarConfig;
use crate::network::{Credentials, Socket, race};
use crate::{Error, ErrorKind, Result, limits};

/// The version of Pulsar 2.8, which has exclusive producers.
const PROTOCOL_VERSION: i32 = 17;
/// The `maxMessageSize` of a broker that does not name it.
const DEFAULT_MESSAGE_BYTES: usize = 5 << 20;

/// A connection with one producer or consumer. After an error, it must be dropped.
pub(super) struct Connection {
    socket: Socket,
    last_request: u64,
    /// The largest message that the broker takes.
    pub(super) message_bytes_max: usize,
}

/// A command of the broker.
pub(super) struct Frame {
    pub(super) command: BaseCommand,
    /// The entry that follows the command `Message`.
    pub(super) entry: Bytes,
}

/// An error that the broker has named.
pub(super) struct Refusal {
    pub(super) code: ServerError,
    text: String,
}

impl Connection {
    /// Connects to any of `brokers`.
    pub(super) async fn open(config: &PulsarConfig) -> Result<Self> {
        Self::open_any(config, &read_credentials(config).await?, None).await
    }

    /// Connects to the broker that owns a topic, or would own it. Creates nothing.
    pub(super) async fn open_to_owner(config: &PulsarConfig, topic: &str) -> Result<Self> {
        let credentials = read_credentials(config).await?;
        let mut connection = Self::open_any(config, &credentials, None).await?;
        let mut is_authoritative = false;

        for _ in 0..limits::PULSAR_REDIRECTS_MAX {
            let found = connection.look_up(topic, is_authoritative).await?;
            let url = if config.tls.is_some() { found.broker_service_url_tls() } else { found.broker_service_url() };
            // behind a proxy with TLS, brokers may have none
            let url =
                if url.is_empty() && found.proxy_through_service_url() { found.broker_service_url() } else { url };
            let Some((_, address)) = url.split_once("://") else {
                return Err(Error::config(format!(
                    "{} returned no broker for {topic}; check `tls`",
                    connection.socket.name
                )));
            };

            connection = match found.proxy_through_service_url() {
                true => Self::open_any(config, &credentials, Some(address)).await?,
                false if connection.socket.address == address => connection,
                false => Self::log_in(address, config, &credentials, None).await?,
            };
            if found.response() == LookupType::Connect {
                return Ok(connection);
            }
            is_authoritative = found.authoritative();
        }
        Err(Error::unavailable(format!("no broker of {config} serves {topic}")))
    }

    /// Returns the ID for the next request.
    pub(super) fn begin_request(&mut self) -> u64 {
        self.last_request += 1;
        self.last_request
    }

    /// Sends a request, and returns the next command. Nothing else may be on its way.
    pub(super) async fn call(&mut self, request: BaseCommand) -> Result<Result<BaseCommand, Refusal>> {
        self.send(&request).await?;
        let command = self.receive(limits::BROKER_TRANSFER_TIMEOUT).await?.command;
        Ok(Refusal::find(&command).map_or(Ok(command), Err))
    }

    pub(super) async fn send(&mut self, command: &BaseCommand) -> Result<()> {
        let mut frame = BytesMut::new();
        encode_command(&mut frame, command).map_err(|error| Error::of(ErrorKind::Config, error))?;
        self.socket.send(&frame).await
    }

    pub(super) async fn send_entry(
        &mut self,
        command: &BaseCommand,
        metadata: &MessageMetadata,
        body: &[u8],
    ) -> Result<()> {
        let mut frame = BytesMut::new();
        encode_payload(&mut frame, command, metadata, body).map_err(|error| Error::of(ErrorKind::Config, error))?;
        self.socket.send(&frame).await
    }

    /// Returns the next command that is not about the connection itself. Pings do not extend `limit`.
    pub(super) async fn receive(&mut self, limit: Duration) -> Result<Frame> {
        let deadline = tokio::time::Instant::now() + limit;
        loop {
            let frame = self.socket.receive(limit).await?;
            let frame = decode_frame(frame).ok_or_else(|| self.fail("has sent an invalid command"))?;
            match frame.command.r#type() {
                Type::Ping => {
                    self.send(&BaseCommand { pong: Some(CommandPong {}), ..command(Type::Pong) }).await?;
                }
                Type::Pong | Type::ActiveConsumerChange | Type::ReachedEndOfTopic => {}
                Type::CloseConsumer | Type::CloseProducer => return Err(self.fail("has unloaded the topic")),
                _ => return Ok(frame),
            }
            if tokio::time::Instant::now() >= deadline {
                return Err(self.fail(&format!("did not respond within {} s", limit.as_secs())));
            }
        }
    }

    /// A failure that another connection may not have.
    pub(super) fn fail(&self, what: &str) -> Error {
        Error::unavailable(format!("{} {what}", self.socket.name))
    }

    /// Converts a refusal that concerns `subject`.
    pub(super) fn explain(&self, refusal: &Refusal, subject: &str) -> Error {
        let kind = match refusal.code {
            ServerError::AuthenticationError | ServerError::AuthorizationError => ErrorKind::Denied,
            ServerError::TopicNotFound
            | ServerError::InvalidTopicName
            | ServerError::IncompatibleSchema
            | ServerError::NotAllowedError
            | ServerError::TopicTerminatedError
            | ServerError::UnsupportedVersionError => ErrorKind::Config,
            _ => ErrorKind::Unavailable,
        };
        let text = eyrie_text::printable(refusal.text.lines().next().unwrap_or_default());
        Error::new(kind, format!("{} has refused {subject}: {text} ({:?})", self.socket.name, refusal.code))
    }

    /// With `target`, the broker behind a proxy.
    async fn open_any(config: &PulsarConfig, credentials: &Credentials, target: Option<&str>) -> Result<Self> {
        let mut attempts = Vec::new();
        for address in &config.brokers {
            attempts.push(Self::log_in(address, config, credentials, target));
        }
        race(attempts.into_iter()).await
    }

    async fn log_in(
        address: &str,
        config: &PulsarConfig,
        credentials: &Credentials,
        target: Option<&str>,
    ) -> Result<Self> {
        let socket = Socket::connect("Pulsar", address, credentials).await?;
        let mut connection = Self { socket, last_request: 0, message_bytes_max: DEFAULT_MESSAGE_BYTES };

        let has_certificate = config.tls.as_ref().is_some_and(|tls| tls.cert_file.is_some());
        let method = if credentials.secret.is_some() { Some("token") } else { has_certificate.then_some("tls") };
        let connect = CommandConnect {
            client_version: "eyrie".into(),
            protocol_version: Some(PROTOCOL_VERSION),
            auth_method_name: method.map(str::to_owned),
            auth_data: credentials.secret.as_ref().map(|token| token.reveal().to_owned().into()),
            proxy_to_broker_url: target.map(str::to_owned),
            ..CommandConnect::default()
        };
        connection.send(&BaseCommand { connect: Some(connect), ..command(Type::Connect) }).await?;

        let response = connection.receive(limits::BROKER_REQUEST_TIMEOUT).await?.command;
        if let Some(refusal) = Refusal::find(&response) {
            return Err(connection.explain(&refusal, "the credentials"));
        }
        let connected = response.connected.ok_or_else(|| connection.fail("has not confirmed the authentication"))?;
        if let Some(limit) = connected.max_message_size.and_then(|limit| limit.try_into().ok()) {
            connection.message_bytes_max = limit;
        }
        Ok(connection)
    }

    async fn look_up(&mut self, topic: &str, is_authoritative: bool) -> Result<CommandLookupTopicResponse> {
        let lookup = CommandLookupTopic {
            topic: topic.to_owned(),
            request_id: self.begin_request(),
            authoritative: Some(is_authoritative),
            ..CommandLookupTopic::default()
        };
        let response = self.call(BaseCommand { lookup_topic: Some(lookup), ..command(Type::Lookup) }).await?;
        let response = response.map_err(|refusal| self.explain(&refusal, topic))?;
        response.lookup_topic_response.ok_or_else(|| self.fail("has not responded to a topic lookup"))
    }
}

impl Refusal {
    /// The error in any kind of response.
    pub(super) fn find(command: &BaseCommand) -> Option<Self> {
        let new = |code, text: &str| Self { code, text: text.to_owned() };
        let of_request = command.error.as_ref().map(|error| new(error.error(), &error.message));
        let of_send = || command.send_error.as_ref().map(|error| new(error.error(), &error.message));
        let of_lookup = || {
            let failed =
                command.lookup_topic_response.as_ref().filter(|found| found.response() == LookupType::Failed)?;
            Some(new(failed.error(), failed.message()))
        };
        let of_partitions = || {
            let failed = command.partition_metadata_response.as_ref().filter(|found| found.error.is_some())?;
            Some(new(failed.error(), failed.message()))
        };
        of_request.or_else(of_send).or_else(of_lookup).or_else(of_partitions)
    }
}

/// A command of this type, still without its content.
pub(super) fn command(kind: Type) -> BaseCommand {
    BaseCommand { r#type: kind.into(), ..BaseCommand::default() }
}

pub(super) async fn read_credentials(config: &PulsarConfig) -> Result<Credentials> {
    Credentials::read(config.tls.as_ref(), config.token.as_ref()).await
}

/// The library's decoder ends at 5 MiB, and Milvus's chart lets messages have 100.
fn decode_frame(mut frame: Bytes) -> Option<Frame> {
    let len = frame.try_get_u32().ok()? as usize;
    let command = BaseCommand::decode(frame.get(..len)?).ok()?;
    Some(Frame { command, entry: frame.split_off(len) })
}
