//! The identity that signs the requests to a bucket. S3, Google and Azure follow one policy:
//!
//! - An identity that the user has named is used, or is an error with the provider's answer. No other one takes its place.
//! - A failure that providers document as transient is transient here, so that the caller repeats its request.
//! - Credentials are loaded again when they expire, or when the store rejects them.
//!
//! `aws`, `google` and `azure` list the candidates of each cloud, and `chain` applies the policy to such a list.

pub(crate) mod aws;
mod aws_profile;
pub(crate) mod azure;
mod chain;
pub(crate) mod google;
mod other_clouds;
mod services;
#[cfg(test)]
mod tests;

use async_trait::async_trait;
use reqsign_core::{Env, OsEnv, SigningCredential, StaticEnv};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::limits::CREDENTIALS_PAUSE;
use crate::store_error::StoreError;

/// The variables and the home folder of this process. An empty variable counts as unset.
pub(crate) fn read_environment() -> StaticEnv {
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    StaticEnv { home_dir: OsEnv.home_dir(), envs: variables.filter(|(_, value)| !value.is_empty()).collect() }
}

/// The credentials of one cloud.
pub(crate) trait Credential: SigningCredential {
    /// Whether a store would treat both alike.
    fn is_same(&self, other: &Self) -> bool;
}

/// Where credentials come from.
#[async_trait]
pub(crate) trait Source<C>: Send + Sync {
    /// Makes one attempt.
    async fn load(&self) -> Result<C, StoreError>;

    /// Whether loading may call a service, which must not happen for every request that a store rejects.
    fn calls_service(&self) -> bool;
}

/// Keeps the credentials of a source while they are valid.
pub(crate) struct Identity<C> {
    source: Box<dyn Source<C>>,
    held: Mutex<Option<Held<C>>>,
}

struct Held<C> {
    credential: C,
    since: Instant,
}

impl<C: Credential> Identity<C> {
    /// Loads nothing yet.
    pub(crate) fn new(source: impl Source<C> + 'static) -> Self {
        Self { source: Box::new(source), held: Mutex::new(None) }
    }

    /// Returns the credentials for signing.
    ///
    /// # Errors
    /// There are none, or their service has failed.
    pub(crate) async fn credential(&self) -> Result<C, StoreError> {
        let mut held = self.held.lock().await;
        match &*held {
            Some(held) if held.credential.is_valid() => Ok(held.credential.clone()),
            _ => self.load(&mut held).await,
        }
    }

    /// Returns credentials that differ from `rejected`, if available.
    ///
    /// # Errors
    /// See [`Identity::credential`].
    pub(crate) async fn other_than(&self, rejected: &C) -> Result<Option<C>, StoreError> {
        let mut held = self.held.lock().await;
        if let Some(held) = &*held {
            if !held.credential.is_same(rejected) {
                return Ok(Some(held.credential.clone()));
            }
            if self.source.calls_service() && held.since.elapsed() < CREDENTIALS_PAUSE {
                return Ok(None);
            }
        }
        Ok(Some(self.load(&mut held).await?).filter(|loaded| !loaded.is_same(rejected)))
    }

    async fn load(&self, held: &mut Option<Held<C>>) -> Result<C, StoreError> {
        let credential = self.source.load().await?;
        *held = Some(Held { credential: credential.clone(), since: Instant::now() });
        Ok(credential)
    }
}
