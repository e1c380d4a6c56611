//! Takes the first identity of a list that has credentials, and decides what the failure of one means.

use reqsign_core::{ProvideCredential, ProvideCredentialDyn};

use super::services::{Failure, Services};
use crate::ErrorKind;
use crate::backends::http::chain;
use crate::store_error::StoreError;

/// Advice for an identity that its provider refuses.
const CORRECT_IDENTITY: &str = "correct or renew this identity, or name another one, then run again";

/// One way to get credentials.
pub(super) struct Candidate<C> {
    /// The name of this source in messages.
    what: String,
    standing: Standing,
    provider: Box<dyn ProvideCredentialDyn<Credential = C>>,
}

/// Whether the user has chosen a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// A setting, a variable or a file names it.
    Named,
    /// The identity's provider knows whether it is named, and otherwise returns nothing.
    NamedIfPresent,
    /// The machine may have it, and nobody has asked for it.
    Ambient,
    /// Like `Ambient`, for a service that may not respond yet, in the first seconds of a pod.
    AmbientInPod,
}

/// The error if no candidate has credentials.
pub(super) struct Lack {
    /// The places that were searched.
    pub(super) searched: &'static str,
    pub(super) advice: &'static str,
}

impl<C> Candidate<C> {
    pub(super) fn new(
        what: impl Into<String>,
        standing: Standing,
        provider: impl ProvideCredential<Credential = C>,
    ) -> Self {
        Self { what: what.into(), standing, provider: Box::new(provider) }
    }
}

/// Asks the candidates in order.
///
/// # Errors
/// A named candidate has failed, a service has failed transiently, or no candidate has credentials.
pub(super) async fn find<C: Send + Sync + Unpin + 'static>(
    services: &Services,
    candidates: Vec<Candidate<C>>,
    lack: &Lack,
) -> Result<C, StoreError> {
    let mut cause = format!("no credentials found: {}", lack.searched);
    let mut may_come = false;
    for Candidate { what, standing, provider } in candidates {
        services.take_failure();
        let error = match provider.provide_credential_dyn(&services.context).await {
            Ok(Some(credential)) => return Ok(credential),
            outcome => outcome.err(),
        };
        let failure = services.take_failure();
        let answer = failure.as_ref().map(Failure::to_string).or_else(|| error.as_ref().map(|error| chain(error)));
        let failed = |answer: &str| format!("{what} returned no credentials: {answer}");

        let is_named = matches!(standing, Standing::Named | Standing::NamedIfPresent);
        let is_silent = matches!(failure, Some(Failure::NoResponse(_)));
        if is_silent && !is_named {
            may_come |= standing == Standing::AmbientInPod;
            continue;
        }
        let is_transient = failure.as_ref().is_some_and(Failure::is_transient) || error.as_ref().is_some_and(is_busy);
        match answer {
            Some(answer) if is_transient => return Err(StoreError::transient(failed(&answer))),
            Some(answer) if is_named => return Err(refuse(failed(&answer))),
            Some(answer) => cause = format!("{cause}. {}", failed(&answer)),
            None if standing == Standing::Named => return Err(refuse(failed("its settings are incomplete"))),
            None => {}
        }
    }
    let error = StoreError::permanent(ErrorKind::Denied, format!("{cause}. No data was changed"));
    Err(StoreError { passing: may_come, ..error.advising(lack.advice) })
}

/// The error for a named identity that cannot be used.
pub(super) fn refuse(cause: String) -> StoreError {
    StoreError::permanent(ErrorKind::Denied, cause).advising(CORRECT_IDENTITY)
}

/// AWS's token service reports throttling with the status 400.
fn is_busy(error: &reqsign_core::Error) -> bool {
    error.kind() == reqsign_core::ErrorKind::RateLimited
}
