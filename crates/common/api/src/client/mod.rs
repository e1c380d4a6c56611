//! An etcd client with several endpoints; its errors use etcd's wording.
//!
//! Reads are retried while a server is unavailable; a write is processed at most once. An expired auth token is renewed once
//! per call, which is safe because the server did not process the rejected request.

mod address;
mod connect;
mod failure;
mod login;
mod page;
mod range;
mod session;

use std::sync::PoisonError;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use prost::bytes::Bytes;

pub use address::{Address, AddressError};
pub use connect::{ConnectError, dial, root_cause};
pub use failure::{CallError, Disconnection};
pub use page::{Page, page, read_certificate};
pub use range::{RangeReader, prefix_end};
pub use session::Session;

/// The text of `Unavailable` after which clients repeat any call, since it was not executed.
pub const NO_CONNECTION: &str = "there is no connection available";
use eyrie_tls::Tls;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::unary::{self, Call, Unary};

/// Maximum number of attempts for a read.
const READ_ATTEMPTS_MAX: u32 = 100;
/// Delay before a read is retried.
const READ_RETRY_PAUSE: Duration = Duration::from_millis(25);
/// Delay after a connection broke during a read.
const BROKEN_PAUSE: Duration = Duration::from_millis(100);
/// The client version in requests (`client-api-version`), which servers count.
const API_VERSION: &str = "3.7";

/// Client configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// Server addresses.
    pub endpoints: Vec<Address>,
    /// Timeout of a connection attempt, and of authentication. With zero, authentication has no limit, as in etcd's client.
    pub dial_timeout: Duration,
    /// Interval between keep-alive pings; zero for no pings.
    pub keepalive_time: Duration,
    /// Timeout of a keep-alive ping; zero for gRPC's default.
    pub keepalive_timeout: Duration,
    /// TLS settings.
    pub tls: Tls,
    /// User to authenticate as.
    pub user: Option<User>,
    /// Token for all requests, instead of one that the server issues to the user.
    pub token: Option<AsciiMetadataValue>,
    /// Maximum size in bytes of the request of a unary call. `None` leaves the limit to the server.
    pub request_bytes_max: Option<usize>,
    /// Maximum size of a response in bytes; see [`Client::reply_bytes_max`].
    pub reply_bytes_max: usize,
    /// Called for every failed attempt of a unary call.
    pub report: fn(&FailedAttempt<'_>),
}

impl Config {
    /// etcdctl's defaults: a connect timeout and keep-alive interval of two seconds, no user, no size limits, and no
    /// reports of failed attempts.
    pub fn new(endpoints: Vec<Address>, tls: Tls) -> Config {
        Config {
            endpoints,
            dial_timeout: Duration::from_secs(2),
            keepalive_time: Duration::from_secs(2),
            keepalive_timeout: Duration::from_secs(6),
            tls,
            user: None,
            token: None,
            request_bytes_max: None,
            reply_bytes_max: usize::MAX,
            report: |_| {},
        }
    }
}

/// A user name and password. The password is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub password: String,
}

impl std::fmt::Debug for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("User").field("name", &self.name).field("password", &"***").finish()
    }
}

/// A failed attempt of a unary call.
#[derive(Clone, Copy, Debug)]
pub struct FailedAttempt<'a> {
    /// Identifies the client and its first endpoint.
    pub target: &'a str,
    /// Number of the attempt, from 0.
    pub attempt: u32,
    /// The error in gRPC's format.
    pub error: &'a str,
}

/// Whether a call may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// Read-only: can be retried.
    Read,
    /// Changes data: never sent twice.
    Write,
}

/// The deadline of a call; `None` for no limit.
pub type Deadline = Option<Instant>;

/// An etcd client. It connects on first use.
pub struct Client {
    config: Config,
    channel: Mutex<Option<Channel>>,
    token: std::sync::Mutex<Option<AsciiMetadataValue>>,
    target: String,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client. Authenticates if a user is configured; otherwise no connection is made yet.
    ///
    /// # Errors
    /// Authentication failed or timed out.
    #[boxed]
    pub async fn new(config: Config) -> Result<Client, CallError> {
        let shown = config.endpoints.first().map(|address| address.shown().to_owned()).unwrap_or_default();
        let mut client = Client { channel: Mutex::new(None), token: None.into(), target: String::new(), config };
        // etcd logs the client's memory address here; this one also identifies the client.
        client.target = format!("etcd-endpoints://{:p}/{shown}", &raw const client.channel);
        client.log_in().await?;
        Ok(client)
    }

    /// Requests a new auth token if authentication is enabled. Unary calls do this automatically; callers that open
    /// streams must do it when the server returns `invalid auth token`.
    ///
    /// # Errors
    /// Authentication failed or timed out.
    #[boxed]
    pub async fn log_in(&self) -> Result<(), CallError> {
        let token = login::token(self).await?;
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = token;
        Ok(())
    }

    fn token(&self) -> Option<AsciiMetadataValue> {
        let issued = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        self.config.token.as_ref().or(issued.as_ref()).cloned()
    }

    /// Returns a client with the same configuration and token, and its own connection.
    pub fn apart(&self) -> Client {
        Client {
            config: self.config.clone(),
            channel: Mutex::new(None),
            token: self.token().into(),
            target: self.target.clone(),
        }
    }

    /// Returns a client for a single endpoint, with otherwise the same configuration and token.
    pub fn to_endpoint(&self, endpoint: Address) -> Client {
        let mut client = self.apart();
        client.config.endpoints = vec![endpoint];
        client
    }

    /// The configured endpoints.
    pub fn endpoints(&self) -> &[Address] {
        &self.config.endpoints
    }

    /// Maximum size of a response in bytes, which callers set on the generated client that they create for a stream.
    pub fn reply_bytes_max(&self) -> usize {
        self.config.reply_bytes_max
    }

    /// Makes a unary call and reports every failed attempt.
    ///
    /// # Errors
    /// The request is too large, the server returned an error, or the deadline passed.
    pub async fn call<T: Unary>(
        &self,
        deadline: Deadline,
        repeat: Repeat,
        message: T,
    ) -> Result<T::Response, CallError> {
        let len = message.encoded_len();
        Ok(unary::decode(self.attempts(deadline, repeat, Call::new(message), len).await?)?)
    }

    #[boxed]
    async fn attempts(&self, deadline: Deadline, repeat: Repeat, call: Call, len: usize) -> Result<Bytes, CallError> {
        if let Some(max) = self.config.request_bytes_max.filter(|max| len > *max) {
            let text = format!("trying to send message larger than max ({len} vs. {max})");
            return Err(Status::resource_exhausted(text).into());
        }
        let mut attempt = 0;
        let mut last_error = None;
        let mut renewed = self.config.user.is_none();
        loop {
            let error = match self.attempt(deadline, call.clone()).await {
                Ok(reply) => return Ok(reply),
                // A read can be retried after a broken connection.
                Err(CallError::Broken(why)) if repeat == Repeat::Read => {
                    last_error = Some(why);
                    self.forget().await;
                    tokio::time::sleep(BROKEN_PAUSE).await;
                    continue;
                }
                Err(CallError::Deadline(why)) => CallError::Deadline(why.or(last_error.take())),
                Err(error) => error,
            };
            self.failed(attempt, &error);
            attempt += 1;
            if !renewed && error.is_old_login() {
                renewed = true;
                self.log_in().await?;
                continue;
            }
            // The member has not processed the request, and another one may.
            let is_turned_away = error.code() == Some(Code::Unavailable) && error.message() == NO_CONNECTION;
            let elsewhere = is_turned_away || error.is_from_learner() && self.config.endpoints.len() > 1;
            // The users have changed while the request of a certificate's user was under way.
            let is_overtaken = self.config.user.is_none() && error.is_old_revision_of_users();
            let again = elsewhere || is_overtaken || repeat == Repeat::Read && error.code() == Some(Code::Unavailable);
            if !again || attempt >= READ_ATTEMPTS_MAX {
                return Err(error);
            }
            self.forget().await;
            tokio::time::sleep(READ_RETRY_PAUSE).await;
        }
    }

    fn failed(&self, attempt: u32, error: &CallError) {
        let failed = FailedAttempt { target: &self.target, attempt, error: &error.wire_text() };
        (self.config.report)(&failed);
    }

    async fn attempt(&self, deadline: Deadline, call: Call) -> Result<Bytes, CallError> {
        let channel = self.channel(deadline).await?;
        let mut request = self.request(call);
        let Some(at) = deadline else {
            return unary::send(channel, request, self.config.reply_bytes_max).await.map_err(CallError::from);
        };

        // The server counts a call that ends at its deadline as failed, and any other that the client ends as canceled.
        request.set_timeout(at.saturating_duration_since(Instant::now()));
        match tokio::time::timeout_at(at, unary::send(channel, request, self.config.reply_bytes_max)).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(error)) if Instant::now() < at => Err(error.into()),
            _ => Err(CallError::Deadline(None)),
        }
    }

    /// Returns the connection, opening it on first use. Waits until an endpoint responds.
    ///
    /// # Errors
    /// The deadline passed first.
    #[boxed]
    pub async fn channel(&self, deadline: Deadline) -> Result<Channel, CallError> {
        let mut place = self.channel.lock().await;
        ensure_time_left(deadline)?;
        if let Some(channel) = &*place {
            return Ok(channel.clone());
        }

        let channel = connect::any(&self.config, deadline).await?;
        *place = Some(channel.clone());
        ensure_time_left(deadline)?;
        Ok(channel)
    }

    /// Drops the connection, so that the next call selects an endpoint again.
    pub async fn forget(&self) {
        *self.channel.lock().await = None;
    }

    /// Creates a request with the client version and auth token.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("client-api-version", AsciiMetadataValue::from_static(API_VERSION));
        if let Some(token) = self.token() {
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// Creates a request that a member without a leader rejects.
    pub fn request_with_leader<T>(&self, message: T) -> Request<T> {
        let mut request = self.request(message);
        request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
        request
    }
}

/// A timer fires up to a millisecond late, and by then a server nearby has executed the request.
fn ensure_time_left(deadline: Deadline) -> Result<(), CallError> {
    if deadline.is_some_and(|at| at <= Instant::now()) { Err(CallError::Deadline(None)) } else { Ok(()) }
}
