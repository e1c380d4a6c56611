//! A progress bar for commands that write a new database.

use std::io::IsTerminal;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

const UPDATE_EVERY: Duration = Duration::from_millis(250);

/// Runs `work`. On a terminal, shows the bytes that this process writes meanwhile, of about `expected`.
pub(super) fn while_writing<T>(expected: u64, work: impl FnOnce() -> T) -> T {
    let Some(before) = written() else { return work() };
    if !std::io::stderr().is_terminal() {
        return work();
    }
    std::thread::scope(|scope| {
        let (_running, ended) = sync_channel::<()>(0);
        scope.spawn(move || {
            let bar = eyrie_ctl::progress_bar().with_message("estimated ");
            while ended.recv_timeout(UPDATE_EVERY) == Err(RecvTimeoutError::Timeout) {
                let done = written().unwrap_or(before) - before;
                bar.set_length(expected.max(done));
                bar.set_position(done);
            }
        });
        work()
    })
}

/// The size of a file; 0 if it is not known.
pub(super) fn file_len(file: &Path) -> u64 {
    file.metadata().map_or(0, |file| file.len())
}

fn written() -> Option<u64> {
    std::fs::read_to_string("/proc/self/io").ok()?.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok())
}
