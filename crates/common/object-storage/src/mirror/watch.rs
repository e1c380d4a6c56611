//! Continuous mirroring in repeated rounds.

use std::time::Duration;

use eyrie_basics::Backoff;
use tokio::time::Instant;

use super::Event;
use super::plan::MirrorPlan;
use super::run::{Options, Report, mirror};
use crate::bucket::Bucket;
use crate::limits::{WATCH_PAUSE_MAX, WATCH_REST_FACTOR};
use crate::progress::Reporter;
use crate::{Error, ErrorKind, Result};

/// The result of a round.
pub enum Round {
    /// The round ran. Single objects may have failed.
    Done(Box<(MirrorPlan, Report)>),
    /// A side could not be listed. The next round starts after the pause.
    Failed {
        /// The cause.
        error: Error,
        /// Time until the next round.
        pause: Duration,
    },
}

/// Mirrors at intervals of `every` until `stop` completes, and calls `ended` after each round. A running round is
/// cancelled at its next await point, and objects copied so far are kept.
///
/// Changes are found by listing. The pause is at least [`WATCH_REST_FACTOR`] times the duration of the last listing,
/// and doubles with every failed round.
///
/// # Errors
/// Invalid settings and missing permissions; in the first round also a rejected plan and a missing source.
pub async fn watch(
    source: &Bucket,
    target: &Bucket,
    options: &Options,
    every: Duration,
    reporter: &Reporter<Event>,
    ended: &(dyn Fn(Round) + Sync),
    stop: impl Future<Output = ()>,
) -> Result<()> {
    let mut stop = std::pin::pin!(stop);
    let mut backoff = Backoff::new(every.saturating_mul(2), WATCH_PAUSE_MAX);
    let mut first = true;
    loop {
        let began = Instant::now();
        let round = tokio::select! {
            round = mirror(source, target, options, reporter) => round,
            () = &mut stop => return Ok(()),
        };
        let took = began.elapsed();
        let pause = match round {
            Ok(round) => {
                backoff.reset();
                ended(Round::Done(Box::new(round)));
                every.max(took * WATCH_REST_FACTOR)
            }
            Err(error) if is_final(&error, first) => return Err(error),
            Err(error) => {
                let pause = backoff.next_pause();
                ended(Round::Failed { error, pause });
                pause
            }
        };
        first = false;
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = &mut stop => return Ok(()),
        }
    }
}

fn is_final(error: &Error, first: bool) -> bool {
    match error.kind {
        ErrorKind::Config | ErrorKind::Denied => true,
        // An empty source may fill again. Until then nothing is deleted.
        ErrorKind::EmptySource | ErrorKind::NotFound => first,
        _ => false,
    }
}
