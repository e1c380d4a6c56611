//! The part of an expiry that runs beside the backup's main loop: the deletions, and the copies of a repack.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded::catalog::{Fence, Writer};
use eyrie_catalog::names::PackId;
use eyrie_catalog::{Catalog, Seq};

use super::Survey;
use super::repack::{Moves, RepackCount};
use super::sweep::{Deleted, Deleter, Sweep};
use crate::objects::Mirror;

/// The state from which a repack is planned.
pub(crate) struct Repacking {
    pub(crate) survey: Survey,
    pub(crate) catalog: Catalog,
    /// The packs in which the writer is about to record objects.
    pub(crate) pending: BTreeSet<PackId>,
}

/// What the writer has to record afterwards.
pub(crate) struct Background {
    /// Each expiry, whether all its files were to be deleted, and the result.
    pub(crate) sweeps: Vec<(Seq, bool, Deleted)>,
    moves: Option<(Survey, Result<Moves>)>,
}

impl Background {
    /// Deletes the files, and then stores new packs.
    pub(crate) async fn run(
        mut fence: Fence,
        sweeps: Vec<Sweep>,
        repacking: Option<Repacking>,
        reporter: Reporter,
    ) -> Self {
        let mut ended = Self { sweeps: Vec::new(), moves: None };
        for sweep in sweeps {
            let mut done = Deleted::default();
            if let Err(error) = delete_all(&mut fence, &sweep, &reporter, &mut done).await {
                done.unfinished = Some(error.to_string());
            }
            ended.sweeps.push((sweep.expired, sweep.is_complete, done));
        }

        if let Some(Repacking { survey, catalog, pending }) = repacking
            && ended.sweeps.iter().all(|(.., done)| done.unfinished.is_none())
            && let Some(index) = survey.complete_index(&catalog)
        {
            let moves = Moves::store(fence.bucket(), &catalog, index, pending).await;
            ended.moves = Some((survey, moves));
        }
        ended
    }

    /// Records the new packs. After the inner error, nothing was recorded, and the backup can continue.
    #[boxed]
    pub(crate) async fn record_moves(
        self,
        writer: &mut Writer,
        mirror: Option<&mut Mirror>,
    ) -> Result<Result<RepackCount>> {
        let (mut survey, moves) = match self.moves {
            Some((survey, Ok(moves))) if !moves.is_empty() => (survey, moves),
            Some((_, Err(error))) => return Ok(Err(error)),
            _ => return Ok(Ok(RepackCount::default())),
        };
        if let Err(error) = survey.catch_up(writer.bucket(), writer.catalog()).await {
            return Ok(Err(error));
        }

        let (count, moved) = moves.record(writer, &survey.index).await?;
        if let Some(mirror) = mirror {
            for (before, after) in moved {
                mirror.note_move(&before, &after);
            }
        }
        Ok(Ok(count))
    }
}

async fn delete_all(fence: &mut Fence, sweep: &Sweep, reporter: &Reporter, done: &mut Deleted) -> Result<()> {
    let files = sweep.list_files(fence.bucket()).await?;
    Deleter::Task(fence).run(files, reporter, done).await
}
