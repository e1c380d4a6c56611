//! `--timeout`: how long a command waits for a data directory that another process has locked.

use std::time::{Duration, Instant};

use eyrie_ctl::cli::Parsed;
use eyrie_disk::{Error, ErrorKind};
use serde_json::json;

use super::zap;

const PLACE: &str = "utl/lock.rs";
/// Interval between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// Calls `open` until it does not find a lock, or until the time of `--timeout` has passed.
///
/// # Errors
/// The last error of `open`.
pub(super) fn wait<T>(parsed: &Parsed, open: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
    let timeout = parsed.duration("timeout");
    let began = Instant::now();
    let mut waits = false;
    loop {
        match open() {
            Err(error) if error.kind == ErrorKind::InUse && (timeout.is_zero() || began.elapsed() < timeout) => {
                if !waits {
                    let fields = [("error", json!(error.to_string()))];
                    zap::line("warn", PLACE, "waiting for another process to release the data directory", &fields);
                }
                waits = true;
                std::thread::sleep(PAUSE);
            }
            result => return result,
        }
    }
}
