//! Raw output to standard output and standard error.
//!
//! If the reader has closed the pipe (`etcdctl watch | head`), the program exits silently, as with SIGPIPE.

use std::io::Write;

use indicatif::{ProgressBar, ProgressStyle};

/// Exit code after the reader closed the pipe (128 + SIGPIPE).
const CLOSED_PIPE: i32 = 141;

/// Writes bytes to standard output and flushes it.
pub(crate) fn out(bytes: impl AsRef<[u8]>) {
    let mut stdout = std::io::stdout().lock();
    if stdout.write_all(bytes.as_ref()).and_then(|()| stdout.flush()).is_err() {
        std::process::exit(CLOSED_PIPE);
    }
}

/// The columns of the terminal, if standard output is one.
pub(crate) fn width() -> Option<usize> {
    Some(rustix::termios::tcgetwinsize(std::io::stdout()).ok()?.ws_col.into()).filter(|columns| *columns > 0)
}

/// A progress bar for bytes. It shows only if standard error is a terminal, and disappears on drop.
pub fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{msg}[{wide_bar}] {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left");
    ProgressBar::no_length().with_style(style.expect("the template is valid").progress_chars("=> "))
}

/// Writes one line to standard output.
pub(crate) fn line(bytes: impl AsRef<[u8]>) {
    let bytes = bytes.as_ref();
    let mut whole = Vec::with_capacity(bytes.len() + 1);
    whole.extend_from_slice(bytes);
    whole.push(b'\n');
    out(whole);
}

/// Writes one line to standard error, without secrets and control characters; write errors are ignored.
pub(crate) fn error_line(text: impl AsRef<[u8]>) {
    let line = eyrie_text::safe_text(&String::from_utf8_lossy(text.as_ref())) + "\n";
    let _ = std::io::stderr().lock().write_all(line.as_bytes());
}
