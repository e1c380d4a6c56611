//! Runs a program on this process's input and output, while this process handles the signals.

use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::JoinHandle;

use super::Tool;
use crate::limits::ATTACHED_POLL;
use crate::{Error, ErrorKind, Result};

/// A running program.
pub(crate) struct Attached {
    child: Child,
    /// Passes on standard error.
    errors: Option<JoinHandle<()>>,
}

impl Attached {
    /// Starts the program. A line of standard error that has `note` is cut off where the note begins.
    pub(crate) fn start(tool: &Tool, has_terminal: bool, note: Option<&'static str>) -> Result<Self> {
        let mut command = Command::new(&tool.program);
        command.args(&tool.leading).stderr(if note.is_some() { Stdio::piped() } else { Stdio::inherit() });
        if !has_terminal {
            // Ctrl-C does not reach another process group, but neither may that group read from a terminal.
            command.process_group(0).stdin(Stdio::piped());
        }
        let mut child = command.spawn().map_err(|error| tool.cannot_run(error))?;

        if let Some(mut input) = child.stdin.take() {
            std::thread::spawn(move || std::io::copy(&mut std::io::stdin(), &mut input));
        }
        let errors = child.stderr.take().zip(note);
        let errors = errors.map(|(pipe, note)| std::thread::spawn(move || copy_errors(pipe, std::io::stderr(), note)));
        Ok(Self { child, errors })
    }

    /// Waits for the program's end. For each signal that `take_signal` reports, it calls `pass_on`, and kills the program
    /// if that returns false.
    pub(crate) fn wait(mut self, take_signal: &dyn Fn() -> bool, pass_on: &dyn Fn() -> bool) -> Result<ExitStatus> {
        loop {
            let ended = self.child.try_wait().map_err(|error| Error::caused(ErrorKind::Tool, "cannot wait", error))?;
            if let Some(status) = ended {
                // the thread only copies
                let _ = self.errors.map(JoinHandle::join);
                return Ok(status);
            }
            if take_signal() && !pass_on() {
                // it may have ended already
                let _ = self.child.kill();
            }
            std::thread::sleep(ATTACHED_POLL);
        }
    }
}

/// Does not wait for the end of a line, since a prompt has none. The note arrives in one piece.
fn copy_errors(mut from: impl Read, mut to: impl Write, note: &str) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let piece = &buffer[..length];
        let start = piece.windows(note.len()).rposition(|window| window == note.as_bytes());
        let _ = to.write_all(&piece[..start.unwrap_or(length)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_note_is_left_out() {
        let mut shown = Vec::new();
        copy_errors("Continue? ".as_bytes().chain("No.\nended with 2\n".as_bytes()), &mut shown, "ended with ");
        assert_eq!(shown, b"Continue? No.\n");
    }
}
