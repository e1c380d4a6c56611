//! Sends a snapshot of the tables to a member for which the log no longer has all entries.
//!
//! The sender reads a consistent snapshot while writes continue, at low priority. After an interruption it requests the
//! received offset (see `snapshot_receiver`) and continues from there with the same snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use eyrie_api::client::root_cause;
use eyrie_api::peer::peer_client::PeerClient;
use eyrie_api::peer::{SnapshotPiece, SnapshotPlaceRequest};
use eyrie_disk::lower_thread_priority;
use eyrie_disk::tables::Snapshot;
use eyrie_disk::transfer::Outgoing;
use eyrie_raft::{Input, Message, SnapshotMark};
use eyrie_state::{Bucket, Member, Tables, parse_member_json};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::limits::{SNAPSHOT_PIECES_WAITING_MAX, SNAPSHOT_RESUME_MAX, SNAPSHOT_RESUME_PAUSE};
use crate::node::MemberState;
use crate::node::background::StreamThrottle;
use crate::node::peer::Link;
use crate::node::peer::member::membership;
use crate::{log_info, log_warn};

/// The number of the next snapshot in this process.
static NUMBER: AtomicU64 = AtomicU64::new(1);

/// Sends the snapshot that `message` announces, and reports the result to Raft.
pub(super) async fn send(shared: Arc<MemberState>, link: Arc<Link>, message: Message) {
    let peer = format!("{:x}", link.member);
    let sent = send_all(&shared, &link, message).await;
    match &sent {
        Ok(index) => log_info!("sent a snapshot", "remote-peer-id" = &peer, "index" = index),
        Err(error) => {
            log_warn!("failed to send a snapshot; will retry", "remote-peer-id" = &peer, "error" = error);
        }
    }
    shared.inbox.put_from_peer(vec![Input::SnapshotSent(link.member, sent.is_ok())]);
}

/// A snapshot that is being sent.
struct Sending {
    shared: Arc<MemberState>,
    link: Arc<Link>,
    /// The Raft message, with the snapshot's actual position.
    raft: Bytes,
    number: u64,
}

/// Why a connection ended before everything was sent.
enum Broken {
    /// The connection broke: a new one may continue.
    Connection(String),
    /// The transfer failed or was rejected: do not retry.
    Permanent(String),
}

async fn send_all(shared: &Arc<MemberState>, link: &Arc<Link>, message: Message) -> Result<u64, String> {
    let view = shared.state.read().tables().records();
    let mark = mark(&view)?;
    let raft = message.with_snapshot(&mark).encode().map_err(|error| error.to_string())?.into();
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let sending = Sending { shared: shared.clone(), link: link.clone(), raft, number };
    let mut outgoing = Outgoing::new(view);
    let mut first = 0;
    let mut moved = Instant::now();
    loop {
        let (back, ended) = sending.send_from(outgoing, first).await;
        let why = match ended {
            Ok(()) => return Ok(mark.index),
            Err(Broken::Permanent(why)) => return Err(why),
            Err(Broken::Connection(why)) => why,
        };
        outgoing = back.ok_or_else(|| why.clone())?;
        let Some(next) = sending.place(&why, first).await? else { return Ok(mark.index) };
        let peer = format!("{:x}", link.member);
        let index = mark.index;
        log_info!(
            "resuming an interrupted snapshot transfer",
            "remote-peer-id" = &peer,
            "index" = &index,
            "pieces" = &next,
            "error" = &why
        );
        if next > first {
            (first, moved) = (next, Instant::now());
        } else if moved.elapsed() > SNAPSHOT_RESUME_MAX {
            return Err(why);
        }
    }
}

impl Sending {
    /// Sends the chunks from number `first` on over one connection. Returns the snapshot if it can be sent again.
    async fn send_from(&self, mut outgoing: Outgoing, first: u64) -> (Option<Outgoing>, Result<(), Broken>) {
        let channel = match self.dial().await {
            Ok(channel) => channel,
            // If the first connection fails, Raft tries again with a newer snapshot.
            Err(why) if first == 0 => return (None, Err(Broken::Permanent(why))),
            Err(why) => return (Some(outgoing), Err(Broken::Connection(why))),
        };
        let (give, take) = mpsc::channel(SNAPSHOT_PIECES_WAITING_MAX);
        let hello = Some(self.shared.peers.hello(self.link.member));
        let head = SnapshotPiece { hello, raft: self.raft.clone(), number: self.number, first, piece: Bytes::new() };
        if give.try_send(head).is_err() {
            return (None, Err(Broken::Permanent("cannot send the first message".into())));
        }
        let mut throttle = StreamThrottle::new(self.shared.clone());
        let reading = move || {
            // Client writes and heartbeats have priority.
            lower_thread_priority();
            // If this ends early, the end marker is missing, and the receiver waits for the rest.
            let sent = outgoing.send(first, |bytes| {
                let len = bytes.len();
                let sent = give.blocking_send(SnapshotPiece { piece: bytes, ..Default::default() }).is_ok();
                throttle.record(len);
                sent
            });
            (outgoing, sent)
        };
        let reader = match std::thread::Builder::new().name("snapshot-send".into()).spawn(reading) {
            Ok(reader) => reader,
            Err(error) => return (None, Err(Broken::Permanent(format!("cannot start a thread: {error}")))),
        };
        let answer = PeerClient::new(channel).snapshot(ReceiverStream::new(take)).await;
        let read = tokio::task::spawn_blocking(move || reader.join()).await;
        let Ok(Ok((outgoing, read))) = read else {
            return (None, Err(Broken::Permanent("internal error: the thread that reads the tables panicked".into())));
        };
        let ended = match (answer, read) {
            (Ok(_), _) => Ok(()),
            (Err(_), Err(fault)) if fault.kind != eyrie_disk::ErrorKind::Disconnected => {
                Err(Broken::Permanent(fault.to_string()))
            }
            (Err(status), _) if is_broken(&status) => Err(Broken::Connection(root_cause(&status).to_string())),
            (Err(status), _) => Err(Broken::Permanent(status.message().to_owned())),
        };
        (Some(outgoing), ended)
    }

    /// Waits for the received offset: the number of the first missing chunk, or `None` if the snapshot is complete.
    ///
    /// # Errors
    /// The receiver did not respond in time, or has nothing of the snapshot any more.
    async fn place(&self, why: &str, before: u64) -> Result<Option<u64>, String> {
        let begun = Instant::now();
        loop {
            tokio::time::sleep(SNAPSHOT_RESUME_PAUSE).await;
            let term_is_over = !self.shared.progress.raft_status().is_leader;
            if begun.elapsed() > SNAPSHOT_RESUME_MAX || self.link.is_closed() || term_is_over {
                return Err(why.to_owned());
            }
            let asked = match self.dial().await {
                Ok(channel) => self.ask(channel).await,
                Err(_) => continue,
            };
            match asked {
                Ok(answer) if answer.whole => return Ok(None),
                // The last connection made no progress, or the received part is gone.
                Ok(answer) if answer.pieces == 0 || answer.pieces < before => return Err(why.to_owned()),
                Ok(answer) => return Ok(Some(answer.pieces)),
                Err(status) if is_broken(&status) || status.code() == Code::ResourceExhausted => {}
                Err(status) => return Err(format!("{why}; then: {}", status.message())),
            }
        }
    }

    async fn ask(&self, channel: Channel) -> Result<eyrie_api::peer::SnapshotPlaceResponse, Status> {
        let hello = Some(self.shared.peers.hello(self.link.member));
        let mut client = PeerClient::new(channel);
        let asked = client.snapshot_place(SnapshotPlaceRequest { hello, number: self.number });
        let answer = tokio::time::timeout(self.shared.peers.dialer.timeouts.connection, asked).await;
        answer.unwrap_or_else(|_| Err(Status::unavailable("no response in time"))).map(tonic::Response::into_inner)
    }

    async fn dial(&self) -> Result<Channel, String> {
        self.shared.peers.dialer.connect(&self.link).await.map_err(|error| root_cause(&error).to_string())
    }
}

/// Whether a call failed because of the connection, not because the peer rejected it.
fn is_broken(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled | Code::DeadlineExceeded
    )
}

/// The log position of a snapshot, and the membership in its rows.
fn mark(view: &Snapshot) -> Result<SnapshotMark, String> {
    let (index, term) = view.applied();
    let mut members: Vec<Member> = Vec::new();
    let mut wrong = None;
    view.bucket(Bucket::Members, &mut |_, row| match parse_member_json(row) {
        Ok(member) => members.push(member),
        Err(what) => wrong = Some(what.to_string()),
    })
    .map_err(|fault| fault.to_string())?;
    match wrong {
        Some(what) => Err(what),
        None => Ok(SnapshotMark { index: index.0, term: term.0, membership: membership(&members) }),
    }
}
