//! Passes values from other threads to one task, in batches.
//!
//! Waking a task in another thread's runtime costs a system call. So the task is woken only when its queue was empty,
//! and takes everything at once.

use parking_lot::Mutex;
use tokio::sync::Notify;

/// See the module. Values keep the order in which they were added.
#[derive(Debug)]
pub(crate) struct BatchQueue<T> {
    values: Mutex<Vec<T>>,
    filled: Notify,
}

impl<T> Default for BatchQueue<T> {
    fn default() -> Self {
        Self { values: Mutex::default(), filled: Notify::new() }
    }
}

impl<T> BatchQueue<T> {
    /// Adds values. Returns whether the task must be woken: [`BatchQueue::wake`] can wait until the caller has released
    /// its locks.
    #[must_use]
    pub(crate) fn add(&self, mut added: Vec<T>) -> bool {
        if added.is_empty() {
            return false;
        }
        let mut values = self.values.lock();
        let was_empty = values.is_empty();
        if was_empty {
            *values = added;
        } else {
            values.append(&mut added);
        }
        was_empty
    }

    /// Wakes the task, also when there is nothing to take.
    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Takes all values; waits for a wake-up if there are none. The result may be empty. To be called by one task.
    pub(crate) async fn take(&self) -> Vec<T> {
        let values = self.take_now();
        if !values.is_empty() {
            return values;
        }
        self.filled.notified().await;
        self.take_now()
    }

    fn take_now(&self) -> Vec<T> {
        std::mem::take(&mut self.values.lock())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn only_the_first_value_of_a_batch_needs_a_wake_up() {
        let queue = BatchQueue::default();
        assert!(!queue.add(vec![]), "nothing was added");
        assert!(queue.add(vec![1, 2]));
        assert!(!queue.add(vec![3]));
        assert_eq!(queue.take_now(), [1, 2, 3]);
        assert!(queue.add(vec![4]));
    }

    #[tokio::test]
    async fn no_value_of_another_thread_is_missed() {
        let queue = Arc::new(BatchQueue::default());
        let adding = queue.clone();
        let thread = std::thread::spawn(move || {
            for value in 0..10_000 {
                if adding.add(vec![value]) {
                    adding.wake();
                }
            }
        });
        let mut taken = Vec::new();
        while taken.len() < 10_000 {
            taken.extend(queue.take().await);
        }
        assert!(taken.into_iter().eq(0..10_000));
        thread.join().expect("the thread ends");
    }

    #[tokio::test]
    async fn a_wake_up_without_values_ends_the_wait() {
        let queue = BatchQueue::<i32>::default();
        queue.wake();
        assert!(queue.take().await.is_empty());
    }
}
