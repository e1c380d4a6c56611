//! Decides whether a store that does not serve Milvus's collections here may count as lost.

use eyrie_text::printable;
use serde::{Deserialize, Serialize};

use super::diagnosis::refusal;
use crate::Result;

/// How to try a restore without touching the archived Milvus.
pub const REHEARSAL_ADVICE: &str = "To rehearse, run `eyrie backup drill` or `eyrie backup open`, or `eyrie backup restore` with \
     a new bucket in --to-bucket and a new queue in --to-queue";

/// What shows that such a store still exists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignsOfLife {
    /// The backup that has archived Milvus's store while this command was watching.
    pub follower: Option<String>,
    /// An endpoint that accepts connections, or that this process is forbidden to try.
    pub listener: Option<String>,
}

impl SignsOfLife {
    /// Refuses while the archive grows. `why` says what this command has seen of the store.
    ///
    /// # Errors
    /// A backup follows the store.
    pub fn check_no_follower(&self, why: &str) -> Result<()> {
        let Some(follower) = self.follower.as_ref().map(printable) else { return Ok(()) };
        let cause =
            format!("Milvus's store is not lost: the backup {follower} is archiving it right now. From here, {why}");
        Err(refusal(cause).advise(format!(
            "do not start a second Milvus on the same bucket or queue: each deletes the other's data. {REHEARSAL_ADVICE}. To \
             replace the running Milvus, stop Milvus and its backup first"
        )))
    }

    /// Refuses while a server is at the store's address. `rollback` says how to replace the store nevertheless.
    ///
    /// # Errors
    /// There is such a server.
    pub fn check_no_listener(&self, why: &str, rollback: &str) -> Result<()> {
        let Some(listener) = self.listener.as_ref().map(printable) else { return Ok(()) };
        Err(refusal(format!("a server is at {listener}, so Milvus's store may be intact, but {why}")).advise(format!(
            "check the endpoints, certificates and password in the section `source`, and that most members of the store \
             run. If their data is lost or damaged, stop Milvus and {rollback}"
        )))
    }
}
