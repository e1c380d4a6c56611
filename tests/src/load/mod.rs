//! Load that records every acknowledged write, and the check that none was lost.
//!
//! ```text
//! writers ─────acknowledged writes──▶ book ◀──events── watcher, resumed after every crash
//!         ──attempt (no answer)─────▶  │
//!                                      ▼
//!            check: each revision is one acknowledged or attempted write; each acknowledged one has its revision;
//!                   the watcher received the same history as one who asks for all of it at the end
//! ```

mod book;
mod dice;
mod wire;
mod writers;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
pub use book::{Change, Effect, Event, ExpectedState, LeaseEnd};
pub use dice::Rng;
pub use wire::Wire;
pub use writers::{Ledger, keep_writing, scripted, watch_on};

/// After a crash: lets the watcher catch up and checks all acknowledged writes.
///
/// # Errors
/// The first violated guarantee, in words.
pub async fn check(wire: &Wire, ledger: &Ledger) -> Result<()> {
    let now = wire.revision().await?;
    let told = ledger.lock().newest_acknowledged();
    ensure!(now >= told, "the revision went back: {now}, but {told} was acknowledged");
    let received = ledger.lock().newest_received();
    ensure!(now >= received, "the revision went back: {now}, but a watcher received {received}");
    let news = wire.history(received + 1, now).await.context("resume the watch")?;
    let leases = {
        let mut book = ledger.lock();
        book.hear(news)?;
        book.settle(now)?;
        book.leases()
    };
    for (id, keys, ttl) in leases {
        let (granted, left, attached) = wire.lease(id).await?;
        ensure!(granted == ttl && left > 0, "lease {id} granted with {ttl} s is now granted {granted}, left {left}");
        for key in keys {
            ensure!(attached.contains(&key), "lease {id} lost its key {}", String::from_utf8_lossy(&key));
        }
    }
    Ok(())
}

/// At the end: the history from revision `from` on, asked for at once, is what the resumed watcher received piece by piece, and gives
/// the keys that are there.
///
/// # Errors
/// The first difference, in words.
pub async fn check_history(wire: &Wire, ledger: &Ledger, from: i64) -> Result<()> {
    let now = wire.revision().await?;
    let whole = wire.history(from, now).await?;
    let (received, keys) = {
        let book = ledger.lock();
        (book.received().iter().filter(|e| e.revision >= from).cloned().collect::<Vec<_>>(), book.keys())
    };
    ensure!(
        whole.len() == received.len(),
        "the watcher received {} events, the history has {}",
        received.len(),
        whole.len()
    );
    for (once, again) in received.iter().zip(&whole) {
        ensure!(once == again, "the watcher received {once:?}, the history has {again:?}");
    }
    let there = wire.all().await?;
    ensure!(there == keys, "the keys are not what the history makes of them");
    Ok(())
}

/// No call of a test waits longer for an answer.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(10);
