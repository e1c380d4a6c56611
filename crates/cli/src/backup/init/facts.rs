//! What `init` has found and done. These lines wait until the result is known, so that the result comes first.

use std::sync::{Mutex, PoisonError};

use crate::output::{is_verbose, line};

static HELD: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Notes a line for the report.
pub(super) fn note(text: impl Into<String>) {
    if is_verbose() {
        line(&text.into());
    } else {
        HELD.lock().unwrap_or_else(PoisonError::into_inner).push(text.into());
    }
}

/// Prints the lines that were noted since the last call.
pub(super) fn print() {
    std::mem::take(&mut *HELD.lock().unwrap_or_else(PoisonError::into_inner)).iter().for_each(|text| line(text));
}
