//! Takes a full snapshot when the source's users, roles or authentication change: only snapshots contain them.

use std::time::Instant;

use eyrie_archive::{ErrorKind, Result};
use eyrie_catalog::record::AuthState;
use futures::FutureExt;
use tokio::task::JoinHandle;

use super::run::Run;
use crate::limits::{AUTH_CHECK_EVERY, AUTH_SNAPSHOT_EVERY};

/// The state of the periodic check.
#[derive(Debug, Default)]
pub(super) struct LoginWatch {
    pub(super) request: Option<JoinHandle<Result<Option<AuthState>>>>,
    checked_at: Option<Instant>,
    /// When a change last caused a full snapshot.
    snapshot_at: Option<Instant>,
}

impl Run<'_> {
    /// Compares the source's authentication with that of the newest full snapshot.
    ///
    /// # Errors
    /// The source now requires a login that this backup does not have. Its watch would continue, but every later
    /// revision would be restored without the login.
    pub(super) fn watch_logins(&mut self) -> Result<()> {
        let is_taking = self.is_taking_full();
        let logins = &mut self.logins;
        if logins.request.is_none() && logins.checked_at.is_none_or(|at| at.elapsed() >= AUTH_CHECK_EVERY) {
            let source = self.backup.source.clone();
            logins.checked_at = Some(Instant::now());
            logins.request = Some(tokio::spawn(async move { source.auth_state().await }));
        }

        let response = logins.request.take_if(|request| request.is_finished()).and_then(FutureExt::now_or_never);
        let current = match response {
            Some(Ok(Ok(Some(current)))) => current,
            Some(Ok(Err(error))) if error.kind == ErrorKind::SourceDenied => return Err(error),
            // the watch reports a source that does not respond
            _ => return Ok(()),
        };

        let archived = self.writer.catalog().current().newest_full().and_then(|full| full.taken.auth);
        let is_allowed = logins.snapshot_at.is_none_or(|at| at.elapsed() >= AUTH_SNAPSHOT_EVERY);
        // the change that matters most does not wait
        let is_urgent =
            archived.is_some_and(|archived| current.enabled && !archived.enabled) && self.full_failed_at.is_none();
        if archived != Some(current) && !is_taking && (is_allowed || is_urgent) {
            logins.snapshot_at = Some(Instant::now());
            self.full_wanted = true;
        }
        Ok(())
    }
}
