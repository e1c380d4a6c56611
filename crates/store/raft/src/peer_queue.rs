//! Messages that wait to be sent to one peer.

use std::collections::VecDeque;

/// Bytes that each message needs in addition to its content.
const MESSAGE_OVERHEAD_BYTES: usize = 32;

/// A queue that takes a message of any size while it is below its limit. So it never has more than the limit and one
/// message, and no message is too large to be sent.
#[derive(Debug)]
pub struct PeerQueue<T> {
    messages: VecDeque<(usize, T)>,
    bytes: usize,
    bytes_max: usize,
}

impl<T> PeerQueue<T> {
    /// An empty queue that is full at `bytes_max`.
    pub fn new(bytes_max: usize) -> Self {
        Self { messages: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// Adds a message of this size. Returns `false`, and drops it, if the queue is full.
    pub fn push(&mut self, bytes: usize, message: T) -> bool {
        if self.bytes >= self.bytes_max {
            return false;
        }
        self.bytes += bytes + MESSAGE_OVERHEAD_BYTES;
        self.messages.push_back((bytes + MESSAGE_OVERHEAD_BYTES, message));
        true
    }

    /// Takes the oldest messages that together have at most `bytes_max`; a larger one alone.
    pub fn take_batch(&mut self, bytes_max: usize) -> Vec<T> {
        let mut batch = Vec::new();
        let mut taken = 0;
        while let Some((bytes, message)) =
            self.messages.pop_front_if(|(next, _)| taken == 0 || taken + *next <= bytes_max)
        {
            taken += bytes;
            batch.push(message);
        }
        self.bytes -= taken;
        batch
    }

    /// Drops all messages.
    pub fn clear(&mut self) {
        self.messages.clear();
        self.bytes = 0;
    }

    /// The size of all messages.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_above_the_limit_is_sent_alone() {
        let mut queue = PeerQueue::new(1_000);
        assert!(queue.push(10, "small") && queue.push(5_000, "large"));
        assert!(!queue.push(10, "dropped"));
        assert_eq!(queue.take_batch(500), ["small"]);
        assert_eq!(queue.take_batch(500), ["large"]);
        assert!(queue.push(10, "one") && queue.push(10, "two"));
        assert_eq!((queue.take_batch(500), queue.bytes()), (vec!["one", "two"], 0));
    }
}
