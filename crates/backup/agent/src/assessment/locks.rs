//! Finds copies whose setting `object-lock` has no effect.

use async_recursion::async_recursion as boxed;
use eyrie_archive::Archive;
use eyrie_archive::config::Config;
use eyrie_capture::maintenance::locks::find_lock;
use eyrie_catalog::Catalog;
use eyrie_catalog::assessment::{Finding, LockFault};
use eyrie_object_storage::bucket::LockEvidence;

/// The finding about the archive of a configuration, or about the replica with this name whose configuration it is.
#[boxed]
pub(super) async fn examine(
    config: &Config,
    archive: &Archive,
    catalog: &Catalog,
    replica: Option<&str>,
) -> Option<Finding> {
    config.archive.object_lock?;
    let evidence = find_lock(archive, catalog).await.unwrap_or_else(|error| LockEvidence::Unreadable(error.what()));
    judge_lock(evidence, replica).map(Finding::NotLocked)
}

/// `None` if the copy is locked.
pub fn judge_lock(evidence: LockEvidence, replica: Option<&str>) -> Option<LockFault> {
    let replica = replica.map(str::to_owned);
    match evidence {
        LockEvidence::Locked => None,
        LockEvidence::NotLocked => Some(LockFault { replica, unreadable: None }),
        LockEvidence::Unreadable(cause) => Some(LockFault { replica, unreadable: Some(cause) }),
    }
}

/// A sentence without a full stop.
pub fn describe_lock_fault(fault: &LockFault) -> String {
    let copy = fault.replica.as_ref().map_or("the archive".to_owned(), |name| format!("the replica {name}"));
    match &fault.unreadable {
        None => {
            format!("{copy} is NOT locked: `object-lock` is set, but the server reports no lock on its newest files")
        }
        Some(cause) => format!("{copy} may not be locked: its Object Lock cannot be read ({cause})"),
    }
}

/// The next step, without a full stop.
pub fn advise_on_lock(fault: &LockFault) -> &'static str {
    match fault.unreadable {
        None => {
            "if you have just set `object-lock`, or no agent runs, start the agent again. Otherwise this server ignores \
             Object Lock: use another one, or remove the setting (docs/buckets.md)"
        }
        Some(_) => "check that the bucket's credentials have the permission s3:GetObjectRetention",
    }
}
