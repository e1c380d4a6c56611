//! Reads passwords from the terminal without echo, or from standard input.

use std::io::{self, BufRead};

use rustix::process::{Signal, getpid, kill_process};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

use crate::exit::Failure;
use crate::screen::out;

/// Linux's `_POSIX_VDISABLE`.
const DISABLED_KEY: u8 = 0;

/// Prompts for a password. The input is hidden if standard input is a terminal.
///
/// # Errors
/// Standard input can't be read.
pub(crate) fn ask(prompt: &str) -> io::Result<String> {
    out(prompt);
    let line = read_hidden_line();
    out("\n");
    line
}

/// Prompts for a password twice and compares the inputs.
///
/// # Errors
/// The password is empty, or the inputs differ.
pub(crate) fn ask_twice(user: &str) -> Result<String, Failure> {
    let failed = |error: io::Error| Failure::args(format!("failed to ask password: {error}"));
    let first = ask(&format!("Password of {user}: ")).map_err(failed)?;
    if first.is_empty() {
        return Err(Failure::args("empty password"));
    }
    let second = ask(&format!("Type password of {user} again for confirmation: ")).map_err(failed)?;
    if first != second {
        return Err(Failure::args("given passwords are different"));
    }
    Ok(first)
}

/// The first word of the first line of standard input; empty if there is none.
pub(crate) fn word_from_stdin() -> String {
    let mut line = String::new();
    let _ = io::stdin().lock().read_line(&mut line);
    line.split_whitespace().next().unwrap_or_default().to_owned()
}

/// Reads a line from standard input, without its end. A terminal does not show it, and gets its settings back afterwards.
///
/// # Errors
/// Standard input can't be read, or the user has typed Ctrl-C and the process has survived the signal.
pub fn read_hidden_line() -> io::Result<String> {
    let Ok(original) = tcgetattr(io::stdin()) else { return read_line() };

    // Ctrl-C ends the line, and becomes a signal only when the echo is back.
    let interrupt = original.special_codes[SpecialCodeIndex::VINTR];
    let mut hidden = original.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ICANON);
    hidden.special_codes[SpecialCodeIndex::VINTR] = DISABLED_KEY;
    hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;

    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    let last_key = io::stdin().lock().fill_buf().map(|typed| typed.last().copied());
    let line = match last_key {
        Ok(None) => Ok(String::new()),
        Ok(Some(key)) if key == interrupt => Err(io::ErrorKind::Interrupted.into()),
        _ => read_line(),
    };
    tcsetattr(io::stdin(), OptionalActions::Now, &original)?;

    if last_key.is_ok_and(|key| key == Some(interrupt)) {
        kill_process(getpid(), Signal::INT)?;
    }
    line
}

fn read_line() -> io::Result<String> {
    io::stdin().lines().next().unwrap_or_else(|| Ok(String::new())).map(|line| line.trim_end_matches('\r').to_owned())
}
