//! Restores for an older Milvus release than the archived one: only what it can read.

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_milvus_formats::wal::LogPositions;
use eyrie_milvus_formats::{Layout, NamedRelease, ReleaseFault, downgrade};

use super::milvus::MilvusInstance;
use crate::whole::live_keys::LiveKeys;
use crate::whole::request::Request;
use crate::whole::rows::OldQueueUse;

/// Verifies that the target release can read all `wanted` instances, and returns notes on what is affected if it is older.
pub(super) fn check_downgrade(
    request: &Request,
    keys: &LiveKeys,
    found: &[MilvusInstance],
    wanted: usize,
) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    let Some(changes) = &request.changes else { return Ok(notes) };
    let Some(to) = changes.release else { return Ok(notes) };
    if found.len() < wanted {
        let cause = format!(
            "these keys contain a Milvus with an unknown layout, so it is unknown whether Milvus {to} can read it"
        );
        return Err(
            Error::new(ErrorKind::Request, cause).advise("select the Milvus to restore with --milvus-root PATH")
        );
    }

    for layout in found.iter().map(|one| &one.layout).filter(|layout| !changes.is_downgrade(layout)) {
        notes.extend(check_woodpecker(keys, layout, to)?);
    }
    for layout in found.iter().map(|one| &one.layout).filter(|layout| changes.is_downgrade(layout)) {
        let from = layout.release();
        downgrade::check(layout, keys.pairs(), to.line).map_err(|why| {
            Error::new(ErrorKind::Request, why.to_string()).caused_by(why).advise(format!(
                "restore for Milvus {from} (--for-milvus {from}), and copy its collections to the older Milvus \
                 with a client"
            ))
        })?;
        if changes.queue_use == OldQueueUse::Keep {
            let cause = format!("Milvus {to} cannot read the message queue of Milvus {from}");
            return Err(Error::new(ErrorKind::Request, cause).advise("omit --keep-queue"));
        }
        notes.push(format!(
            "Milvus {to} will use data written by Milvus {from}. The older release can read all of this \
             metadata, but the Milvus project does not support downgrades. Start Milvus on an empty message \
             queue, and use the newest patch release. If a collection does not load, build its indexes again"
        ));
    }
    Ok(notes)
}

/// Milvus 2.6 has changed its Woodpecker in a patch release. An earlier one starts on the later logs without an error, and
/// serves none of their rows. Returns a note if it is unknown which Woodpecker the target has.
fn check_woodpecker(keys: &LiveKeys, layout: &Layout, to: NamedRelease) -> Result<Option<String>> {
    let target = to.to_string();
    let may_be_early = to.may_precede(layout) && ReleaseFault::HasEarlyWoodpecker.may_affect_version(&target);
    if !may_be_early || !LogPositions::read(&layout.roots, keys.pairs()).has_later_woodpecker() {
        return Ok(None);
    }

    let from = layout.last_started.clone().unwrap_or_else(|| layout.release().to_string());
    if ReleaseFault::HasEarlyWoodpecker.affects_version(&target) {
        let cause = format!("Milvus {to} cannot read the logs of the later Woodpecker in Milvus {from}");
        return Err(Error::new(ErrorKind::Request, cause).advise(format!(
            "restore for Milvus {from} (--for-milvus {from}), and copy its collections to the older Milvus with a client"
        )));
    }
    Ok(Some(format!(
        "start Milvus {from} or later. Milvus 2.6.23 and earlier cannot read the logs of its Woodpecker, and would lose \
         the unflushed rows without an error"
    )))
}
