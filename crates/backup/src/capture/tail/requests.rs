//! Serves the requests of other processes, which can't write to the archive while this run does.

use super::run::Run;
use crate::Result;

/// The state of the requests.
#[derive(Debug, Default)]
pub(super) struct Requests {}

impl Run<'_> {
    /// Called after each event of the main loop, and at least every tick.
    pub(super) async fn serve_requests(&mut self) -> Result<()> {
        let _ = &mut self.requests;
        Ok(())
    }
}
