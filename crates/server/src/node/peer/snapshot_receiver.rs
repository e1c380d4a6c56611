//! Receives snapshots from a peer: one at a time, on a separate thread.
//!
//! ```text
//! connection ─▶ chunks ─▶ thread: Incoming ─▶ complete ─▶ Raft accepts or rejects it ─▶ response
//!      └ breaks: the part is kept ─▶ the sender requests the offset ─▶ a new connection sends the rest
//! ```
//! The snapshot is built beside the current tables, and replaces them only when it is complete. The thread ends, and an
//! incomplete snapshot is deleted, when no data arrives for `limits::SNAPSHOT_PART_KEPT`.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use eyrie_api::peer::SnapshotPiece;
use eyrie_disk::transfer::Incoming;
use eyrie_raft::{Input, Message};
use eyrie_state::{LogIndex, Term};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tonic::{Status, Streaming};

use crate::limits::{SNAPSHOT_LET_GO_MAX, SNAPSHOT_PART_KEPT, SNAPSHOT_PIECES_WAITING_MAX, SNAPSHOT_RESUME_PAUSE};
use crate::log_info;
use crate::node::{ArrivedSnapshot, MemberState};

/// Identifies a snapshot: the sender, its process, and a number within that process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) from: u64,
    pub(crate) instance: u64,
    pub(crate) number: u64,
}

/// How much of a snapshot has been received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReceivedOffset {
    Whole,
    Pieces(u64),
}

/// See the module.
#[derive(Default)]
pub(crate) struct SnapshotReceiver {
    now: Mutex<Now>,
    /// Closes the current connection, which may be dead, because its offset was requested.
    let_go: Notify,
}

#[derive(Default)]
struct Now {
    /// The snapshot that is being received.
    busy: Option<Name>,
    /// The interrupted snapshot, and the number of chunks kept of it.
    part: Option<(Name, u64)>,
    /// The last complete snapshot.
    whole: Option<Name>,
    /// The queue and handle of the thread, if it runs.
    thread: Option<(SyncSender<ReceivedChunk>, JoinHandle<()>)>,
}

impl Now {
    /// Resets the state if the thread has panicked.
    fn look(&mut self) {
        if self.thread.as_ref().is_some_and(|(_, thread)| thread.is_finished()) {
            *self = Self { whole: self.whole, ..Self::default() };
        }
    }
}

/// The part of a snapshot that one connection sends.
struct ReceivedChunk {
    shared: Arc<MemberState>,
    name: Name,
    /// Number of its first chunk; 0 starts a new snapshot.
    first: u64,
    message: Message,
    pieces: mpsc::Receiver<Bytes>,
    outcome: oneshot::Sender<Result<(), String>>,
}

/// The connection's side of a [`ReceivedChunk`].
pub(crate) struct Arrival {
    arrivals: Arc<SnapshotReceiver>,
    give: Option<mpsc::Sender<Bytes>>,
    pub(crate) outcome: oneshot::Receiver<Result<(), String>>,
}

impl SnapshotReceiver {
    /// Starts receiving the chunks from number `first` on.
    ///
    /// # Errors
    /// Another snapshot is being received, or the chunks before `first` are missing.
    pub(crate) fn begin(
        self: &Arc<Self>,
        shared: &Arc<MemberState>,
        name: Name,
        first: u64,
        message: Message,
    ) -> Result<Arrival, Status> {
        let mut now = self.now.lock();
        now.look();
        if now.busy.is_some() {
            return Err(Status::resource_exhausted("another snapshot is being received"));
        }
        if first > 0 && now.part != Some((name, first)) {
            return Err(Status::out_of_range("the previously received part of the snapshot is gone"));
        }
        let (give, pieces) = mpsc::channel(SNAPSHOT_PIECES_WAITING_MAX);
        let (tell, outcome) = oneshot::channel();
        let stretch = ReceivedChunk { shared: shared.clone(), name, first, message, pieces, outcome: tell };
        if now.thread.is_none() {
            let (orders, taken) = sync_channel(1);
            let arrivals = Arc::downgrade(self);
            let body = move || take_in_all(&arrivals, &taken);
            let started = std::thread::Builder::new().name("snapshot-take".into()).spawn(body);
            let thread =
                started.map_err(|error| Status::resource_exhausted(format!("cannot start a thread: {error}")))?;
            now.thread = Some((orders, thread));
        }
        // The queue has room for one, which is taken before `busy` is cleared.
        let ordered = now.thread.as_ref().is_some_and(|(orders, _)| orders.try_send(stretch).is_ok());
        if !ordered {
            return Err(Status::unavailable("the thread that receives snapshots has stopped"));
        }
        (now.busy, now.part) = (Some(name), None);
        Ok(Arrival { arrivals: self.clone(), give: Some(give), outcome })
    }

    /// How much of a snapshot has been received. Closes its previous connection first.
    ///
    /// # Errors
    /// The previous connection has not ended in time, or another snapshot is being received.
    pub(crate) async fn place(&self, name: Name) -> Result<ReceivedOffset, Status> {
        let end = Instant::now() + SNAPSHOT_LET_GO_MAX;
        loop {
            {
                let mut now = self.now.lock();
                now.look();
                match now.busy {
                    None if now.whole == Some(name) => return Ok(ReceivedOffset::Whole),
                    None => {
                        let part = now.part.filter(|(kept, _)| *kept == name);
                        return Ok(ReceivedOffset::Pieces(part.map_or(0, |(_, pieces)| pieces)));
                    }
                    Some(busy) if busy != name => {
                        return Err(Status::resource_exhausted("another snapshot is being received"));
                    }
                    Some(_) if Instant::now() > end => {
                        return Err(Status::unavailable("the received part of the snapshot is still being written"));
                    }
                    Some(_) => self.let_go.notify_waiters(),
                }
            }
            tokio::time::sleep(SNAPSHOT_RESUME_PAUSE / 10).await;
        }
    }

    /// Records the end of a connection's part: complete, failed, or interrupted with `part` chunks kept.
    fn ended(&self, name: Name, whole: bool, part: Option<u64>) {
        let mut now = self.now.lock();
        now.busy = None;
        now.part = part.map(|pieces| (name, pieces));
        if whole {
            now.whole = Some(name);
        }
    }

    /// Whether the thread may end, because nothing was queued meanwhile.
    fn may_end(&self) -> bool {
        let mut now = self.now.lock();
        if now.busy.is_some() {
            return false;
        }
        (now.thread, now.part) = (None, None);
        true
    }
}

impl Arrival {
    /// Passes on the chunks of a connection until it ends, breaks, or must be closed.
    pub(crate) async fn hear(&mut self, mut stream: Streaming<SnapshotPiece>) {
        let Some(give) = self.give.take() else { return };
        let arrivals = self.arrivals.clone();
        loop {
            let let_go = arrivals.let_go.notified();
            let piece = tokio::select! {
                piece = stream.message() => piece,
                () = let_go => return,
            };
            let Ok(Some(piece)) = piece else { return };
            if give.send(piece.piece).await.is_err() {
                return;
            }
        }
    }
}

fn take_in_all(arrivals: &Weak<SnapshotReceiver>, stretches: &Receiver<ReceivedChunk>) {
    let mut part: Option<Incoming> = None;
    loop {
        let stretch = stretches.recv_timeout(SNAPSHOT_PART_KEPT);
        let Some(arrivals) = arrivals.upgrade() else { return };
        let Ok(mut stretch) = stretch else {
            if arrivals.may_end() {
                return;
            }
            continue;
        };
        let (shared, name) = (stretch.shared.clone(), stretch.name);
        shared.metrics.server.snapshot_apply_in_progress.inc();
        // Drop an older part first: the new one uses the same file name.
        let begun = part.take().filter(|part| stretch.first > 0 && part.pieces() == stretch.first);
        let taken = take_in(&shared.data_dir, begun, &mut stretch);
        shared.metrics.server.snapshot_apply_in_progress.dec();
        let outcome = match taken {
            Ok(Taken::Part(incoming)) => {
                arrivals.ended(name, false, Some(incoming.pieces()));
                part = Some(incoming);
                Err("the connection was lost; the received part is kept for a while so that the transfer can resume"
                    .into())
            }
            Ok(Taken::Whole(whole)) => {
                let judged = judge(&shared, stretch.message, whole);
                arrivals.ended(name, judged.is_ok(), None);
                judged
            }
            Err(why) => {
                arrivals.ended(name, false, None);
                Err(why)
            }
        };
        let _ = stretch.outcome.send(outcome);
    }
}

enum Taken {
    Whole(PathBuf),
    Part(Incoming),
}

fn take_in(dir: &Path, part: Option<Incoming>, stretch: &mut ReceivedChunk) -> Result<Taken, String> {
    let mark = stretch.message.snapshot().ok_or("the message has no snapshot")?;
    let (peer, pieces) = (format!("{:x}", stretch.name.from), stretch.first);
    let fault = |fault: eyrie_disk::Error| fault.to_string();
    let mut incoming = match part {
        Some(part) => {
            log_info!(
                "continuing to receive an interrupted snapshot",
                "remote-peer-id" = &peer,
                "index" = &mark.index,
                "pieces" = &pieces
            );
            part
        }
        None if pieces > 0 => return Err("the previously received part of the snapshot is gone".into()),
        None => {
            log_info!("receiving a snapshot", "remote-peer-id" = &peer, "index" = &mark.index);
            Incoming::begin(dir).map_err(fault)?
        }
    };
    while let Some(piece) = stretch.pieces.blocking_recv() {
        incoming.take(&piece).map_err(fault)?;
    }
    if incoming.is_ended() {
        incoming.finish((LogIndex(mark.index), Term(mark.term))).map(Taken::Whole).map_err(fault)
    } else {
        Ok(Taken::Part(incoming))
    }
}

/// Passes a complete snapshot to Raft, and waits until it is installed or rejected.
fn judge(shared: &MemberState, message: Message, whole: PathBuf) -> Result<(), String> {
    let (done, outcome) = oneshot::channel();
    shared.inbox.put_from_peer(vec![Input::Snapshot(Box::new(message), ArrivedSnapshot { path: whole, done })]);
    match outcome.blocking_recv() {
        Ok(true) => Ok(()),
        Ok(false) => Err("the snapshot is no longer needed".into()),
        Err(_) => Err("the member is stopping".into()),
    }
}
