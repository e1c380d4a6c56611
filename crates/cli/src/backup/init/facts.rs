//! What `init` has found and done. These lines wait until the result is known, so that the result comes first.

use std::sync::{Mutex, PoisonError};

use crate::output::{is_verbose, line};

/// Each line, and whether it is a detail.
static HELD: Mutex<Vec<(String, bool)>> = Mutex::new(Vec::new());

/// Notes a line for the report.
pub(super) fn note(text: impl Into<String>) {
    hold(text.into(), false);
}

/// Notes a line that the report has only with `-v`, or if Milvus is not protected.
pub(super) fn note_detail(text: impl Into<String>) {
    hold(text.into(), true);
}

/// Prints the lines that were noted since the last call.
pub(super) fn print(has_details: bool) {
    let held = std::mem::take(&mut *HELD.lock().unwrap_or_else(PoisonError::into_inner));
    held.iter().filter(|(_, is_detail)| has_details || !is_detail).for_each(|(text, _)| line(text));
}

fn hold(text: String, is_detail: bool) {
    if is_verbose() {
        line(&text);
    } else {
        HELD.lock().unwrap_or_else(PoisonError::into_inner).push((text, is_detail));
    }
}
