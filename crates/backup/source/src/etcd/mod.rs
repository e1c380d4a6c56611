//! The source of metadata: any etcd-compatible store, through the public API.
//!
//! ```text
//! members (select) -> snapshot (into a temporary file) -> compare_members (do all have the same data?)
//! pages (the keys at one revision)
//! ```

mod compare_members;
mod failure;
mod live_records;
mod members;
mod pages;
mod snapshot;

use std::path::PathBuf;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use eyrie_api::client::{CallError, Client, Repeat};
use eyrie_api::pb::AuthStatusRequest;
use eyrie_api::unary::Unary;
use eyrie_archive::config::SourceConfig;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::record::AuthState;
use tokio::time::Instant;

use crate::limits::ASK_LIMIT;
pub use compare_members::{MemberComparison, MemberDigest};
pub use failure::unreachable;
pub use live_records::{LiveSummary, count_and_hash};
pub use members::Member;
pub use snapshot::{DownloadedSnapshot, TrailerCheck};

/// A client of the source. Cheap to clone.
#[derive(Clone)]
pub struct Source {
    client: Arc<Client>,
    endpoints: String,
    temp_dir: PathBuf,
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Source").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

impl Source {
    /// Reads the certificates and authenticates.
    ///
    /// # Errors
    /// Invalid files or endpoints, or a failed login.
    #[boxed]
    pub async fn connect(config: &SourceConfig) -> Result<Self> {
        let client = config.client()?;
        let endpoints = config.endpoints.join(",");
        let client =
            Client::new(client).await.map_err(|error| failure::of_call("authenticate the user", &endpoints, &error))?;
        let temp_dir =
            if config.temp_dir.as_os_str().is_empty() { std::env::temp_dir() } else { config.temp_dir.clone() };
        Ok(Self { client: Arc::new(client), endpoints, temp_dir })
    }

    /// This source with its own connections, for use on another runtime: a connection is bound to the runtime that created
    /// it.
    pub fn apart(&self) -> Self {
        Self { client: Arc::new(self.client.apart()), ..self.clone() }
    }

    /// The source's client, for calls that have no method here.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The configured endpoints, comma-separated.
    pub fn endpoints(&self) -> &str {
        &self.endpoints
    }

    /// Authenticates again, if a user is configured: the server may have lost the auth token. etcd before 3.5.6 then
    /// returns `permission denied`.
    ///
    /// # Errors
    /// The login failed, or no endpoint responds.
    pub async fn log_in_again(&self) -> Result<()> {
        self.client.log_in().await.map_err(|error| self.failed("authenticate the user", &error))
    }

    /// The state of the source's authentication; `None` if it has no call for that, like etcd 3.4.
    ///
    /// # Errors
    /// The source does not respond, or rejects the request.
    pub async fn auth_state(&self) -> Result<Option<AuthState>> {
        match self.read(AuthStatusRequest::default()).await {
            Ok(status) => Ok(Some(AuthState { enabled: status.enabled, revision: status.auth_revision })),
            Err(CallError::Status(status)) if status.code() == tonic::Code::Unimplemented => Ok(None),
            Err(error) => Err(self.failed("report the state of its authentication", &error)),
        }
    }

    /// Sends a read request. If access is denied, authenticates again and retries once.
    ///
    /// # Errors
    /// The source does not respond, or rejects the request.
    pub async fn read<T: Unary + Clone>(&self, message: T) -> Result<T::Response, CallError> {
        let refused = match self.call(message.clone()).await {
            Err(error) if self.failed("read", &error).kind == ErrorKind::SourceDenied => error,
            other => return other,
        };
        self.client.log_in().await.map_err(|_| refused)?;
        self.call(message).await
    }

    async fn call<T: Unary>(&self, message: T) -> Result<T::Response, CallError> {
        let began = Instant::now();
        let response = self.client.call(soon(), Repeat::Read, message).await;
        log::debug!(
            "etcd {}: {}: {} after {} ms",
            self.endpoints,
            T::PATH,
            response.as_ref().map_or_else(CallError::text, |_| "ok".to_owned()),
            began.elapsed().as_millis()
        );
        response
    }

    /// Classifies a failed request. `doing` is a verb.
    pub fn failed(&self, doing: &str, error: &CallError) -> Error {
        failure::of_call(doing, &self.endpoints, error)
    }
}

/// Deadline for a read request.
fn soon() -> Option<Instant> {
    Some(Instant::now() + ASK_LIMIT)
}
