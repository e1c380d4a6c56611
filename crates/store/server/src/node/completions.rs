//! Delivers responses from the node's threads to the client I/O threads, in batches.
//!
//! Waking a task in another thread's runtime costs a system call. So the apply thread, and the raft thread for reads,
//! put all responses for a client I/O thread in its queue and wake it once; a task there delivers them, which needs no
//! system calls.

use std::cell::Cell;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::types::batch_queue::BatchQueue;

thread_local! {
    static IO_THREAD: Cell<Option<usize>> = const { Cell::new(None) };
}

/// The number of the calling I/O thread: client threads first, then the one for peers. `None` on other threads.
pub(crate) fn io_thread() -> Option<usize> {
    IO_THREAD.get()
}

/// Gives the calling I/O thread its number.
pub(crate) fn number_io_thread(number: usize) {
    IO_THREAD.set(Some(number));
}

/// A response with its receiver.
type Completion<T> = (oneshot::Sender<T>, T);

/// One queue per client I/O thread.
pub(crate) struct CompletionQueues<T>(Vec<BatchQueue<Completion<T>>>);

/// The receiver of a response, and its client I/O thread.
pub(crate) struct Waiter<T> {
    sender: oneshot::Sender<T>,
    thread: Option<usize>,
}

impl<T> Waiter<T> {
    /// A receiver on the current client I/O thread.
    pub(crate) fn new() -> (Self, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender, thread: io_thread() }, receiver)
    }

    /// The receiver was dropped.
    pub(crate) fn is_gone(&self) -> bool {
        self.sender.is_closed()
    }

    /// Delivers the response directly, which may cost a system call.
    pub(crate) fn answer(self, answer: T) {
        // An error means that the receiver was dropped.
        let _ = self.sender.send(answer);
    }
}

impl<T> CompletionQueues<T> {
    /// Queues for `threads` client I/O threads.
    pub(crate) fn new(threads: usize) -> Self {
        Self((0..threads).map(|_| BatchQueue::default()).collect())
    }

    /// Delivers many responses. Receivers on the calling thread, and outside the client I/O threads, get theirs directly.
    pub(crate) fn answer(&self, due: impl IntoIterator<Item = (Waiter<T>, T)>) {
        let here = io_thread();
        let mut by_thread: Vec<Vec<Completion<T>>> = self.0.iter().map(|_| Vec::new()).collect();
        for (waiter, answer) in due {
            match waiter.thread.filter(|thread| Some(*thread) != here).and_then(|thread| by_thread.get_mut(thread)) {
                Some(answers) => answers.push((waiter.sender, answer)),
                None => waiter.answer(answer),
            }
        }
        for (queue, answers) in self.0.iter().zip(by_thread) {
            if queue.add(answers) {
                queue.wake();
            }
        }
    }

    /// Delivers the responses in queue `number`, forever. Runs on that client I/O thread.
    pub(crate) async fn deliver(self: Arc<Self>, number: usize) {
        number_io_thread(number);
        let Some(queue) = self.0.get(number) else { return };
        loop {
            for (sender, answer) in queue.take().await {
                let _ = sender.send(answer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_waiter_gets_its_own_answer_on_a_client_thread_and_elsewhere() {
        let queues = Arc::new(CompletionQueues::new(1));
        let (elsewhere, answered_elsewhere) = Waiter::new();
        let delivering = tokio::spawn(queues.clone().deliver(0));
        tokio::task::yield_now().await;
        let (here, mut answered): (Vec<_>, Vec<_>) = (0..100).map(|_| Waiter::new()).unzip();
        let due = here.into_iter().zip(0..).chain([(elsewhere, 1000)]);
        let answering = queues.clone();
        let due: Vec<_> = due.collect();
        std::thread::spawn(move || answering.answer(due)).join().expect("it ends");
        assert_eq!(answered_elsewhere.await, Ok(1000));
        for (expected, answered) in answered.iter_mut().enumerate() {
            assert_eq!(answered.await, Ok(expected as i32));
        }
        delivering.abort();
    }
}
