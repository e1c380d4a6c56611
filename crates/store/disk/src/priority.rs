//! Low scheduling priority for background threads.
//!
//! A thread that computes for milliseconds delays every thread woken meanwhile. On a busy machine each hand-over of a
//! write between threads (client I/O, WAL, apply) pays for that. The scheduler lets a woken thread preempt only a
//! thread of much lower weight.

/// Added to the nice value; corresponds to a tenth of the weight. Enough for immediate preemption, but not so little
/// that a briefly held lock is held for long on a machine without a free core.
const NICE_STEP: i32 = 10;

/// Lowers the priority of the calling thread, and of threads that it starts later, below the rest of the process.
///
/// Irreversible, so call it only on threads dedicated to background work. Has no effect if the system refuses.
pub fn lower_thread_priority() {
    let _ = rustix::process::nice(NICE_STEP);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_thread_and_its_children_have_low_priority() {
        let own = || rustix::process::nice(0).unwrap();
        let before = own();
        let (lowered, child) = std::thread::spawn(move || {
            lower_thread_priority();
            (own(), std::thread::spawn(own).join().unwrap())
        })
        .join()
        .unwrap();
        assert_eq!((lowered, child), ((before + NICE_STEP).min(19), (before + NICE_STEP).min(19)));
        assert_eq!(own(), before);
    }
}
