//! A child process that ends with its test or benchmark.

use std::fs::File;
use std::io::{Error, Result};
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Time for a server to start, long enough for a busy machine.
const START_LIMIT: Duration = Duration::from_secs(240);
const POLL_PAUSE_MIN: Duration = Duration::from_millis(20);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(500);

/// A process that is killed on drop.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts the command as it is.
    pub fn spawn(command: &mut Command) -> Result<Self> {
        let started = command.spawn().map(Self);
        started.map_err(|error| Error::new(error.kind(), format!("start {}: {error}", command.get_program().display())))
    }

    /// Starts the command without input, and with both outputs in the new file `log`.
    pub fn spawn_with_log(command: &mut Command, log: &Path) -> Result<Self> {
        let log = File::create(log)?;
        Self::spawn(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))
    }

    /// Waits until this server is ready. Returns false if it has ended, or needs too long.
    pub fn await_start(&mut self, mut is_ready: impl FnMut() -> bool) -> bool {
        let began = Instant::now();
        while began.elapsed() < START_LIMIT && matches!(self.try_wait(), Ok(None)) {
            let asked = Instant::now();
            if is_ready() {
                return true;
            }
            // A question may start a program, and would then take the processor from the server.
            std::thread::sleep(asked.elapsed().saturating_mul(3).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX));
        }
        false
    }
}

impl From<Child> for Process {
    fn from(child: Child) -> Self {
        Self(child)
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
