//! The sizes of the requests in a period. A request is known by its time; since Milvus 2.6, each shard's part has its own.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::UnixMillis;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::Body;
use eyrie_text::plural;

use super::UndoRequest;
use super::journal::{Journal, Recorded};
use super::other_undos::{refuse_redo, span};
use super::row_log::RowLogReader;

/// The keys of one request. An upsert has both kinds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RequestSize {
    pub(super) deleted: u64,
    pub(super) inserted: u64,
}

impl RequestSize {
    pub(super) fn rows(self) -> u64 {
        self.deleted.max(self.inserted)
    }
}

/// The requests to take back, unless they are all of the period.
pub(super) async fn select_requests(
    request: &UndoRequest,
    log: &mut RowLogReader,
    journal: &Journal,
    recorded: &Recorded,
) -> Result<Option<BTreeSet<HybridTs>>> {
    if let Some(requests) = journal.find_reversed()? {
        return Ok(Some(requests));
    }
    if request.is_reversal {
        let cause = format!(
            "no journal of an undo with this period was found in the archive or in {}",
            journal.folder.display()
        );
        return Err(Error::new(ErrorKind::Request, cause).advise(
            "run this command on the machine where that undo ran, as the same user. Or, to undo all writes of the \
             period, including the application's, pass --inserts instead of --of-undo",
        ));
    }

    let finished = journal.list_finished()?;
    if !journal.is_resumed() && request.min_rows <= 1 {
        refuse_redo(&finished, request)?;
    }

    // An interrupted undo goes on with its own requests.
    if request.min_rows <= 1 || recorded.selected.is_some() {
        return Ok(recorded.selected.clone());
    }
    if journal.is_resumed() {
        return Err(Error::new(ErrorKind::Request, "an undo of all requests of this period was interrupted")
            .advise("finish that undo first: run it without --min-rows. You can revert it afterwards"));
    }

    // An undo writes large requests, also for a mistake of small ones.
    let mut sizes = read_sizes(log, (request.from_ms, request.to_ms)).await?;
    sizes.retain(|time, _| finished.iter().all(|undo| !undo.times.contains(time)));
    if let Some(largest) = sizes.values().map(|size| size.rows()).max().filter(|rows| *rows < request.min_rows) {
        let cause = format!(
            "--min-rows excludes every request of this period: the largest request has {}",
            plural(largest, "row")
        );
        return Err(Error::new(ErrorKind::Request, cause).advise(
            "lower or remove --min-rows. Milvus splits each request by shard, and splits a delete with a filter also \
             by segment",
        ));
    }
    Ok(Some(sizes.into_iter().filter(|(_, size)| size.rows() >= request.min_rows).map(|(time, _)| time).collect()))
}

pub(super) async fn read_sizes(
    log: &mut RowLogReader,
    period: (UnixMillis, UnixMillis),
) -> Result<BTreeMap<HybridTs, RequestSize>> {
    let mut sizes: BTreeMap<HybridTs, RequestSize> = BTreeMap::new();
    log.scan(period.0, period.1, &mut |_, message| {
        match message.body {
            _ if !span(period).contains(&message.time) => {}
            Body::Delete(rows) => sizes.entry(message.time).or_default().deleted += rows.count,
            Body::Insert(rows) => sizes.entry(message.time).or_default().inserted += rows.count,
            _ => {}
        }
        Ok(())
    })
    .await?;
    Ok(sizes)
}
