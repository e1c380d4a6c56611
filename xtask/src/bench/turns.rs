//! Lets two sides use the machine in short turns, so that a host whose speed varies slows both alike.
//!
//! Each side runs the same cases on a thread of its own, and only one thread runs at a time. They meet before each
//! measurement. Within a workload they alternate every [`TURN`].

use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

/// Long beside a call, and well below an election timeout: the members of the waiting side are suspended.
pub(crate) const TURN: Duration = Duration::from_millis(250);

/// One side's handle.
#[derive(Clone)]
pub(crate) struct Turns {
    shared: Arc<(Mutex<State>, Condvar)>,
    own: usize,
}

#[derive(Default)]
struct State {
    running: usize,
    /// How many meetings each side has reached. The maximum once it has ended.
    reached: [u64; 2],
}

impl Turns {
    /// The handles of two sides. The first one begins.
    pub(crate) fn pair() -> [Self; 2] {
        let shared = Arc::default();
        [0, 1].map(|own| Self { shared: Arc::clone(&shared), own })
    }

    /// Runs all of this side's work. However it ends, the other side then continues alone.
    pub(crate) fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        self.wait(self.lock());
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        let mut state = self.lock();
        state.reached[self.own] = u64::MAX;
        self.hand_over(&mut state);
        drop(state);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Waits until the other side has come as far.
    pub(crate) fn meet(&self) {
        let mut state = self.lock();
        state.reached[self.own] += 1;
        if state.reached[1 - self.own] < state.reached[self.own] {
            self.hand_over(&mut state);
            self.wait(state);
        }
    }

    /// Gives the other side a turn, unless it already waits at the next meeting.
    pub(crate) fn pass(&self) {
        let mut state = self.lock();
        if state.reached[1 - self.own] <= state.reached[self.own] {
            self.hand_over(&mut state);
            self.wait(state);
        }
    }

    fn hand_over(&self, state: &mut State) {
        state.running = 1 - self.own;
        self.shared.1.notify_all();
    }

    fn wait(&self, state: MutexGuard<'_, State>) {
        drop(self.shared.1.wait_while(state, |state| state.running != self.own));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.shared.0.lock().expect("nothing panics with this lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs two scripts, in which `|` is a meeting and `,` ends a turn. Returns their letters in the order of execution.
    fn order(scripts: [&str; 2]) -> String {
        let order = Mutex::new(String::new());
        let step = |turns: &Turns, step| match step {
            '|' => turns.meet(),
            ',' => turns.pass(),
            letter => order.lock().unwrap().push(letter),
        };
        std::thread::scope(|scope| {
            for (turns, script) in Turns::pair().into_iter().zip(scripts) {
                scope.spawn(move || turns.run(|| script.chars().for_each(|next| step(&turns, next))));
            }
        });
        order.into_inner().unwrap()
    }

    #[test]
    fn sides_alternate_and_the_faster_one_waits() {
        assert_eq!(order(["a,b|z", "A,B,C,D|Z"]), "aAbBCDZz");
    }

    #[test]
    fn a_side_continues_after_the_other_has_ended() {
        assert_eq!(order(["a|b,c|d", "A"]), "aAbcd");
    }
}
