//! Writes to the log that have been requested and are not known to be durable.
//!
//! Writes are requested in order; the log reports up to which number all are durable. A [`Ready`](crate::Ready) that writes
//! nothing is complete as soon as all before it are.

use std::collections::VecDeque;

use crate::Message;

/// See the module.
#[derive(Debug, Default)]
pub struct InFlightWrites {
    requested: VecDeque<Requested>,
    bytes: u64,
}

#[derive(Debug)]
struct Requested {
    number: u64,
    /// `None`: it writes nothing.
    bytes: Option<u64>,
    messages: Vec<Message>,
}

/// Writes that are durable now.
#[derive(Debug, Default)]
pub struct CompletedWrites {
    /// The number of the last one.
    pub up_to: Option<u64>,
    /// Messages that had to wait for them, in order.
    pub messages: Vec<Message>,
}

impl InFlightWrites {
    /// Adds number `number`, which writes `bytes`, if anything. `messages` may be sent once it is complete. Numbers only grow.
    pub fn add(&mut self, number: u64, bytes: Option<u64>, messages: Vec<Message>) {
        self.bytes += bytes.unwrap_or(0);
        self.requested.push_back(Requested { number, bytes, messages });
    }

    /// Completes all writes up to `durable`, and what writes nothing behind them.
    pub fn complete(&mut self, durable: Option<u64>) -> CompletedWrites {
        let mut completed = CompletedWrites::default();
        while let Some(next) = self.requested.front() {
            let is_durable = durable.is_some_and(|up_to| next.number <= up_to);
            if next.bytes.is_some() && !is_durable {
                break;
            }
            let Some(next) = self.requested.pop_front() else { break };
            self.bytes -= next.bytes.unwrap_or(0);
            completed.up_to = Some(next.number);
            completed.messages.extend(next.messages);
        }
        completed
    }

    /// How many are incomplete, including those that write nothing.
    pub fn count(&self) -> usize {
        self.requested.len()
    }

    /// Bytes of writes that are not known to be durable.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_writes_nothing_waits_only_for_the_writes_before_it() {
        let mut writes = InFlightWrites::default();
        writes.add(1, None, vec![]);
        writes.add(2, Some(10), vec![]);
        writes.add(3, None, vec![]);
        writes.add(4, Some(20), vec![]);
        assert_eq!(writes.complete(None).up_to, Some(1));
        assert_eq!(writes.complete(None).up_to, None);
        assert_eq!(writes.bytes(), 30);
        assert_eq!(writes.complete(Some(2)).up_to, Some(3), "the third waited for the second");
        assert_eq!(writes.bytes(), 20);
        assert_eq!(writes.complete(Some(4)).up_to, Some(4));
        assert_eq!(writes.bytes(), 0);
    }
}
