//! Decides whether a store that does not serve Milvus's collections here may count as lost.

use eyrie_text::{advice, command, command_name, printable, shell_word};
use serde::{Deserialize, Serialize};

use super::diagnosis::refusal;
use crate::Result;

/// What shows that such a store still exists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignsOfLife {
    /// The backup that has archived Milvus's store while this command was watching.
    pub follower: Option<String>,
    /// An endpoint that accepts connections, or that this process is forbidden to try.
    pub listener: Option<String>,
    /// The store's data directory on this machine, if that has data.
    pub data_dir: Option<String>,
}

impl SignsOfLife {
    /// Refuses while the archive grows. `failure` says why the store cannot be read; without one, another store responds.
    ///
    /// # Errors
    /// A backup follows the store.
    pub fn check_no_follower(&self, failure: Option<&str>) -> Result<()> {
        let Some(follower) = self.follower.as_ref().map(printable) else { return Ok(()) };
        let why = failure.map_or("a different etcd responds".to_owned(), |why| format!("etcd cannot be read ({why})"));
        let cause = format!(
            "Milvus's etcd is not lost: the agent {follower} is backing it up right now. From this machine, {why}"
        );
        Err(refusal(cause).advise(advice!(
            "do not start a second Milvus on the same bucket or queue: each Milvus deletes the other's data. To test \
             a restore, run `{}` or `{}`, or `{}` with a new bucket in --to-bucket and a new queue in --to-queue. To \
             replace the running Milvus, stop Milvus and its backup first",
            command!("drill"),
            command_name!("open").to_owned(),
            command!("restore")
        )))
    }

    /// Refuses a store that cannot be read, but listens. `rollback` says how to replace the store nevertheless.
    ///
    /// # Errors
    /// The store may be intact.
    pub fn check_no_listener(&self, why: &str, rollback: &str) -> Result<()> {
        let Some(listener) = self.listener.as_ref().map(printable) else { return Ok(()) };
        Err(refusal(format!(
            "Milvus's etcd may be intact: there is a server at {listener}, but it cannot be read ({why})"
        ))
        .advise(format!(
            "check the endpoints, certificates and password in the section `source`, and check that a majority of \
             etcd's members is running. If their data is lost or damaged, stop Milvus and {rollback}"
        )))
    }

    /// Refuses a store that does not run, but has its data.
    ///
    /// # Errors
    /// The store may be intact.
    pub fn check_no_data(&self, why: &str) -> Result<()> {
        let Some(dir) = &self.data_dir else { return Ok(()) };
        let cause = format!(
            "etcd does not respond ({why}), but there is data in {}, so you may need no restore",
            printable(dir)
        );
        Err(refusal(cause).advise(format!(
            "start etcd. If that data is damaged, or no longer belongs to Milvus, run `mv {dir} {dir}.old-$(date \
             +%s)`, and then this command again. Or pass --at latest",
            dir = shell_word(dir)
        )))
    }
}
