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

use crate::limits::{SNAPSHOT_DISCONNECT_MAX, SNAPSHOT_PART_KEPT, SNAPSHOT_PIECES_WAITING_MAX, SNAPSHOT_RESUME_PAUSE};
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
    state: Mutex<ReceiverState>,
    /// Closes the current connection, which may be dead, because its offset was requested.
    disconnect: Notify,
}

#[derive(Default)]
struct ReceiverState {
    /// The snapshot that is being received.
    busy: Option<Name>,
    /// The interrupted snapshot, and the number of chunks kept of it.
    part: Option<(Name, u64)>,
    /// The last complete snapshot.
    complete: Option<Name>,
    /// The queue and handle of the thread, if it runs.
    thread: Option<(SyncSender<ReceivedChunk>, JoinHandle<()>)>,
}

impl ReceiverState {
    /// Resets the state if the thread has panicked.
    fn reset_after_panic(&mut self) {
        if self.thread.as_ref().is_some_and(|(_, thread)| thread.is_finished()) {
            *self = Self { complete: self.complete, ..Self::default() };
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
    outcome: oneshot::Sender<Result<(), Status>>,
}

/// The connection's side of a [`ReceivedChunk`].
pub(crate) struct SnapshotConnection {
    receiver: Arc<SnapshotReceiver>,
    piece_sender: Option<mpsc::Sender<Bytes>>,
    pub(crate) outcome: oneshot::Receiver<Result<(), Status>>,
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
    ) -> Result<SnapshotConnection, Status> {
        let mut state = self.state.lock();
        state.reset_after_panic();
        if state.busy.is_some() {
            return Err(Status::resource_exhausted("another snapshot is being received"));
        }
        if first > 0 && state.part != Some((name, first)) {
            return Err(Status::out_of_range("the previously received part of the snapshot is gone"));
        }
        let (piece_sender, pieces) = mpsc::channel(SNAPSHOT_PIECES_WAITING_MAX);
        let (outcome_sender, outcome) = oneshot::channel();
        let chunk = ReceivedChunk { shared: shared.clone(), name, first, message, pieces, outcome: outcome_sender };
        if state.thread.is_none() {
            let (queue, taken) = sync_channel(1);
            let receiver = Arc::downgrade(self);
            let body = move || receive_all(&receiver, &taken);
            let started = std::thread::Builder::new().name("snapshot-take".into()).spawn(body);
            let thread =
                started.map_err(|error| Status::resource_exhausted(format!("cannot start a thread: {error}")))?;
            state.thread = Some((queue, thread));
        }
        // The queue has room for one, which is taken before `busy` is cleared.
        let is_queued = state.thread.as_ref().is_some_and(|(queue, _)| queue.try_send(chunk).is_ok());
        if !is_queued {
            return Err(Status::unavailable("the thread that receives snapshots has stopped"));
        }
        (state.busy, state.part) = (Some(name), None);
        Ok(SnapshotConnection { receiver: self.clone(), piece_sender: Some(piece_sender), outcome })
    }

    /// How much of a snapshot has been received. Closes its previous connection first.
    ///
    /// # Errors
    /// The previous connection has not ended in time, or another snapshot is being received.
    pub(crate) async fn place(&self, name: Name) -> Result<ReceivedOffset, Status> {
        let end = Instant::now() + SNAPSHOT_DISCONNECT_MAX;
        loop {
            {
                let mut state = self.state.lock();
                state.reset_after_panic();
                match state.busy {
                    None if state.complete == Some(name) => return Ok(ReceivedOffset::Whole),
                    None => {
                        let part = state.part.filter(|(kept, _)| *kept == name);
                        return Ok(ReceivedOffset::Pieces(part.map_or(0, |(_, pieces)| pieces)));
                    }
                    Some(busy) if busy != name => {
                        return Err(Status::resource_exhausted("another snapshot is being received"));
                    }
                    Some(_) if Instant::now() > end => {
                        return Err(Status::unavailable("the received part of the snapshot is still being written"));
                    }
                    Some(_) => self.disconnect.notify_waiters(),
                }
            }
            tokio::time::sleep(SNAPSHOT_RESUME_PAUSE / 10).await;
        }
    }

    /// Records the end of a connection's part: complete, failed, or interrupted with `part` chunks kept.
    fn ended(&self, name: Name, complete: bool, part: Option<u64>) {
        let mut state = self.state.lock();
        state.busy = None;
        state.part = part.map(|pieces| (name, pieces));
        if complete {
            state.complete = Some(name);
        }
    }

    /// Whether the thread may end, because nothing was queued meanwhile.
    fn may_end(&self) -> bool {
        let mut state = self.state.lock();
        if state.busy.is_some() {
            return false;
        }
        (state.thread, state.part) = (None, None);
        true
    }
}

impl SnapshotConnection {
    /// Passes on the chunks of a connection until it ends, breaks, or must be closed.
    pub(crate) async fn receive(&mut self, mut stream: Streaming<SnapshotPiece>) {
        let Some(piece_sender) = self.piece_sender.take() else { return };
        let receiver = self.receiver.clone();
        loop {
            let disconnect = receiver.disconnect.notified();
            let piece = tokio::select! {
                piece = stream.message() => piece,
                () = disconnect => return,
            };
            let Ok(Some(piece)) = piece else { return };
            if piece_sender.send(piece.piece).await.is_err() {
                return;
            }
        }
    }
}

fn receive_all(receiver: &Weak<SnapshotReceiver>, chunks: &Receiver<ReceivedChunk>) {
    let mut part: Option<Incoming> = None;
    loop {
        let chunk = chunks.recv_timeout(SNAPSHOT_PART_KEPT);
        let Some(receiver) = receiver.upgrade() else { return };
        let Ok(mut chunk) = chunk else {
            if receiver.may_end() {
                return;
            }
            continue;
        };
        let shared = chunk.shared.clone();
        let name = chunk.name;
        shared.metrics.server.snapshot_apply_in_progress.inc();
        // Drop an older part first: the new one uses the same file name.
        let begun = part.take().filter(|part| chunk.first > 0 && part.pieces() == chunk.first);
        let taken = receive_chunk(&shared.data_dir, begun, &mut chunk);
        shared.metrics.server.snapshot_apply_in_progress.dec();
        let outcome = match taken {
            Ok(Taken::Part(incoming)) => {
                receiver.ended(name, false, Some(incoming.pieces()));
                part = Some(incoming);
                Err("the connection was lost; the received part is kept for a while so that the transfer can resume"
                    .into())
            }
            Ok(Taken::Whole(complete)) => {
                let installed = offer_to_raft(&shared, chunk.message, complete);
                receiver.ended(name, installed.is_ok(), None);
                installed
            }
            Err(why) => {
                receiver.ended(name, false, None);
                Err(why)
            }
        };
        let _ = chunk.outcome.send(outcome.map_err(Status::failed_precondition));
    }
}

enum Taken {
    Whole(PathBuf),
    Part(Incoming),
}

fn receive_chunk(dir: &Path, part: Option<Incoming>, chunk: &mut ReceivedChunk) -> Result<Taken, String> {
    let mark = chunk.message.snapshot().ok_or("the message has no snapshot")?;
    let peer = format!("{:x}", chunk.name.from);
    let pieces = chunk.first;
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
    while let Some(piece) = chunk.pieces.blocking_recv() {
        incoming.take(&piece).map_err(fault)?;
    }
    if incoming.is_ended() {
        incoming.finish((LogIndex(mark.index), Term(mark.term))).map(Taken::Whole).map_err(fault)
    } else {
        Ok(Taken::Part(incoming))
    }
}

/// Passes a complete snapshot to Raft, and waits until it is installed or rejected.
fn offer_to_raft(shared: &MemberState, message: Message, complete: PathBuf) -> Result<(), String> {
    let (done, outcome) = oneshot::channel();
    shared.inbox.put_from_peer(vec![Input::Snapshot(Box::new(message), ArrivedSnapshot { path: complete, done })]);
    match outcome.blocking_recv() {
        Ok(true) => Ok(()),
        Ok(false) => Err("the snapshot is no longer needed".into()),
        Err(_) => Err("the member is stopping".into()),
    }
}
