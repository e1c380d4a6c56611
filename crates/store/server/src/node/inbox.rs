//! Where requests wait for the raft loop: many threads put in, one takes all at once.
//!
//! Under low load, the I/O thread that received a request is asked to run the loop itself, after everything else that it has
//! received. Else the raft thread is woken.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::thread::Thread;
use std::time::Duration;

use eyrie_raft::{Host, Input};
use eyrie_state::{CommandResponse, RequestError, Revision};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::errors::ServeError;
use crate::limits::{PROPOSALS_WAITING_MAX, QUIET_BATCH_MAX, QUIET_ROUNDS_MIN, READERS_WAITING_MAX};
use crate::node::completions::{Waiter, io_thread};

/// The outcome of a proposal: what the state machine answered once it was applied.
pub(crate) type Outcome = Result<(Revision, Result<CommandResponse, RequestError>), ServeError>;
/// The index that a reader must wait for.
pub(crate) type ReadIndexResult = Result<u64, ServeError>;
/// A command on its way into the log.
pub(crate) type Proposal = eyrie_raft::Proposal<Waiter<Outcome>>;
/// A reader that waits for its read index.
pub(crate) type Reader = Waiter<ReadIndexResult>;

/// The types that the driver works with.
pub(crate) struct Member;

impl Host for Member {
    type Proposer = Waiter<Outcome>;
    type Reader = Reader;
    type Snapshot = ArrivedSnapshot;
}

/// Tables from the leader: complete, beside those in use.
pub(crate) struct ArrivedSnapshot {
    /// The file.
    pub(crate) path: PathBuf,
    /// Receives whether they were installed.
    pub(crate) done: oneshot::Sender<bool>,
}

/// One thing for the raft loop to do.
pub(crate) enum Item {
    /// An input for the driver.
    Input(Input<Member>),
    /// Finish and stop.
    Stop,
}

#[derive(Default)]
struct Waiting {
    items: Vec<Item>,
    /// How many of them came from other members.
    from_peers: usize,
    /// Proposals that the driver has taken and not appended yet.
    in_driver: usize,
    readers: Vec<Reader>,
    /// This many readers wake the thread; `None`: no number does.
    readers_awaited: Option<usize>,
    closed: bool,
    /// Who may run the raft loop, because little arrives.
    runners: Runners,
    /// Small rounds that must follow before the member counts as idle.
    busy_rounds: usize,
    /// The I/O thread that was asked to take the items.
    assigned_thread: Option<usize>,
}

/// The threads that may run the raft loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Runners {
    #[default]
    RaftThread,
    /// Client threads too.
    Clients,
    /// The thread for peers too.
    Everyone,
}

/// Who has to be woken after an item was added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wake {
    None,
    RaftThread,
    IoThread(usize),
}

impl Waiting {
    /// Who has to be woken after items were added where `before` items waited already. `io_thread`: the thread that added
    /// them, if it may run the loop.
    fn wake(&mut self, before: usize, io_thread: Option<usize>) -> Wake {
        match (self.assigned_thread, io_thread) {
            (None, Some(thread)) if before == 0 => {
                self.assigned_thread = Some(thread);
                Wake::IoThread(thread)
            }
            (None, _) if before == 0 => Wake::RaftThread,
            (None, _) => Wake::None,
            // That thread takes this item too, unless it is busy or there is enough for the raft thread.
            (assigned_thread, _) if assigned_thread == io_thread && self.items.len() <= QUIET_BATCH_MAX => Wake::None,
            (Some(_), _) => {
                self.assigned_thread = None;
                Wake::RaftThread
            }
        }
    }
}

/// See the module.
pub(crate) struct Inbox {
    waiting: Mutex<Waiting>,
    raft_thread: OnceLock<Thread>,
    /// One per I/O thread.
    io_threads: Vec<Notify>,
}

impl Inbox {
    /// An inbox for a member with this number of I/O threads.
    pub(crate) fn new(io_threads: usize) -> Self {
        Self {
            waiting: Mutex::default(),
            raft_thread: OnceLock::new(),
            io_threads: (0..io_threads).map(|_| Notify::new()).collect(),
        }
    }

    /// Makes the calling thread the raft thread.
    pub(crate) fn register_raft_thread(&self) {
        let _ = self.raft_thread.set(std::thread::current());
    }

    /// Adds a request of a client.
    ///
    /// # Errors
    /// [`ServeError::TooManyRequests`] when full, [`ServeError::Stopped`] after [`Inbox::close`].
    pub(crate) fn put(&self, input: Input<Member>) -> Result<(), ServeError> {
        let wake = {
            let mut waiting = self.waiting.lock();
            if waiting.closed {
                return Err(ServeError::Stopped);
            }
            if waiting.items.len() - waiting.from_peers + waiting.in_driver >= PROPOSALS_WAITING_MAX {
                return Err(ServeError::TooManyRequests);
            }
            waiting.items.push(Item::Input(input));
            let before = waiting.items.len() - 1;
            let may_run = waiting.runners >= Runners::Clients;
            waiting.wake(before, io_thread().filter(|_| may_run))
        };
        self.wake_one(wake);
        Ok(())
    }

    /// Asks the member to finish and stop; there is always room for that.
    pub(crate) fn stop(&self) {
        self.waiting.lock().items.push(Item::Stop);
        self.wake();
    }

    /// Adds a reader. The thread is woken once as many wait as it asked for ([`Inbox::await_readers`]).
    ///
    /// # Errors
    /// [`ServeError::TooManyRequests`] when full, [`ServeError::Stopped`] after [`Inbox::close`].
    pub(crate) fn put_reader(&self, reader: Reader) -> Result<(), ServeError> {
        let enough = {
            let mut waiting = self.waiting.lock();
            if waiting.closed {
                return Err(ServeError::Stopped);
            }
            if waiting.readers.len() >= READERS_WAITING_MAX {
                return Err(ServeError::TooManyRequests);
            }
            waiting.readers.push(reader);
            waiting.readers_awaited == Some(waiting.readers.len())
        };
        if enough {
            self.wake();
        }
        Ok(())
    }

    /// From now on this many readers wake the thread; `None`: no number does. Returns whether as many wait already.
    pub(crate) fn await_readers(&self, count: Option<usize>) -> bool {
        let mut waiting = self.waiting.lock();
        waiting.readers_awaited = count;
        count.is_some_and(|count| waiting.readers.len() >= count)
    }

    /// Takes all readers.
    pub(crate) fn take_readers(&self) -> Vec<Reader> {
        std::mem::take(&mut self.waiting.lock().readers)
    }

    /// Adds what other members sent. Their number is not limited here: the connection waits while [`Inbox::peer_backlog`] is
    /// long. Returns whether the thread still runs.
    pub(crate) fn put_from_peer(&self, inputs: Vec<Input<Member>>) -> bool {
        let wake = {
            let mut waiting = self.waiting.lock();
            if waiting.closed {
                return false;
            }
            if inputs.is_empty() {
                return true;
            }
            let before = waiting.items.len();
            waiting.from_peers += inputs.len();
            waiting.items.extend(inputs.into_iter().map(Item::Input));
            let may_run = waiting.runners == Runners::Everyone;
            waiting.wake(before, io_thread().filter(|_| may_run))
        };
        self.wake_one(wake);
        true
    }

    /// How much from other members waits here.
    pub(crate) fn peer_backlog(&self) -> usize {
        self.waiting.lock().from_peers
    }

    /// Wakes the raft thread.
    pub(crate) fn wake(&self) {
        if let Some(thread) = self.raft_thread.get() {
            thread.unpark();
        }
    }

    /// Asks for an iteration after a write to the log. While little arrives, the thread for peers runs it: it sends what follows.
    pub(crate) fn wake_after_write(&self) {
        let mut waiting = self.waiting.lock();
        let is_quiet = waiting.runners == Runners::Everyone && waiting.items.is_empty();
        let wake = waiting.wake(0, self.io_threads.len().checked_sub(1).filter(|_| is_quiet));
        drop(waiting);
        self.wake_one(wake);
    }

    fn wake_one(&self, wake: Wake) {
        match wake {
            Wake::None => {}
            Wake::RaftThread => self.wake(),
            Wake::IoThread(thread) => match self.io_threads.get(thread) {
                Some(thread) => thread.notify_one(),
                None => self.wake(),
            },
        }
    }

    /// Returns when I/O thread `thread` is asked to run the raft loop.
    pub(crate) async fn assigned_thread(&self, thread: usize) {
        match self.io_threads.get(thread) {
            Some(thread) => thread.notified().await,
            None => std::future::pending().await,
        }
    }

    /// Sleeps until the raft thread is woken, at most for `max_wait`. To be called by that thread.
    pub(crate) fn sleep(&self, max_wait: Duration) {
        if !max_wait.is_zero() {
            std::thread::park_timeout(max_wait);
        }
    }

    /// Takes everything. `in_driver` proposals wait in the driver. `runners` may run the loop next, if little has arrived.
    pub(crate) fn take(&self, in_driver: usize, runners: Runners) -> Vec<Item> {
        let mut waiting = self.waiting.lock();
        waiting.from_peers = 0;
        waiting.in_driver = in_driver;
        waiting.assigned_thread = None;
        waiting.busy_rounds = match runners {
            _ if waiting.items.len() <= QUIET_BATCH_MAX => waiting.busy_rounds.saturating_sub(1),
            Runners::Clients => QUIET_ROUNDS_MIN,
            Runners::Everyone | Runners::RaftThread => 1,
        };
        waiting.runners = if waiting.busy_rounds == 0 { runners } else { Runners::RaftThread };
        std::mem::take(&mut waiting.items)
    }

    /// Takes the waiters of proposals from before `cutoff`.
    pub(crate) fn overdue(&self, cutoff: Duration) -> Vec<Waiter<Outcome>> {
        let mut waiting = self.waiting.lock();
        let due = |item: &mut Item| matches!(item, Item::Input(Input::Propose(proposal)) if proposal.since < cutoff);
        waiting.items.extract_if(.., due).filter_map(waiter_of).collect()
    }

    /// Whether the thread has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.waiting.lock().closed
    }

    /// Accepts nothing more. Returns the waiters of all proposals; readers learn that the member has stopped.
    pub(crate) fn close(&self) -> Vec<Waiter<Outcome>> {
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        waiting.from_peers = 0;
        waiting.readers.clear();
        std::mem::take(&mut waiting.items).into_iter().filter_map(waiter_of).collect()
    }
}

fn waiter_of(item: Item) -> Option<Waiter<Outcome>> {
    match item {
        Item::Input(Input::Propose(proposal)) => Some(proposal.waiter),
        Item::Input(_) | Item::Stop => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thread_that_brought_few_items_takes_them() {
        let mut waiting = Waiting::default();
        let mut add = |io_thread| {
            waiting.items.push(Item::Stop);
            let before = waiting.items.len() - 1;
            waiting.wake(before, io_thread)
        };
        assert_eq!(add(Some(1)), Wake::IoThread(1));
        assert_eq!(add(Some(1)), Wake::None, "that thread takes both");
        assert_eq!(add(Some(0)), Wake::RaftThread, "thread 1 may be busy");
        assert_eq!(add(Some(1)), Wake::None, "the raft thread takes all");
    }

    #[test]
    fn one_small_round_under_load_makes_no_client_thread_wait_for_the_disk() {
        let inbox = Inbox::new(1);
        let round = |items| {
            (0..items).for_each(|_| inbox.stop());
            inbox.take(0, Runners::Clients);
            inbox.waiting.lock().runners
        };
        assert_eq!([1, 100, 1].map(round), [Runners::Clients, Runners::RaftThread, Runners::RaftThread]);
        assert_eq!([1; QUIET_ROUNDS_MIN].map(round).last(), Some(&Runners::Clients));
    }

    #[test]
    fn many_items_are_left_to_the_raft_thread() {
        let mut waiting = Waiting::default();
        let mut woken = Vec::new();
        for before in 0..=QUIET_BATCH_MAX {
            waiting.items.push(Item::Stop);
            woken.push(waiting.wake(before, Some(0)));
        }
        assert_eq!((woken[0], woken[QUIET_BATCH_MAX]), (Wake::IoThread(0), Wake::RaftThread));

        let inbox = Inbox::new(1);
        let runners = |inbox: &Inbox| inbox.waiting.lock().runners;
        for (count, expected) in [(1, Runners::Everyone), (QUIET_BATCH_MAX + 1, Runners::RaftThread)] {
            (0..count).for_each(|_| inbox.stop());
            assert_eq!(inbox.take(0, Runners::Everyone).len(), count);
            assert_eq!(runners(&inbox), expected);
        }
    }
}
