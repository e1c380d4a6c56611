//! A child process that ends with its test or benchmark.

use std::fs::File;
use std::io::{Error, Result};
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::waiting::poll_until;

/// Time for a server to start, long enough for a busy machine.
const START_LIMIT: Duration = Duration::from_secs(240);
/// Short, because benchmarks measure how long a server needs to start.
const START_PAUSE_MAX: Duration = Duration::from_millis(50);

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
        let mut has_ended = false;
        let is_in_time = poll_until(START_LIMIT, START_PAUSE_MAX, || {
            has_ended = !matches!(self.try_wait(), Ok(None));
            has_ended || is_ready()
        });
        is_in_time && !has_ended
    }

    /// Kills the process if it still runs, and waits for its end.
    pub fn end(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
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
        self.end();
    }
}
