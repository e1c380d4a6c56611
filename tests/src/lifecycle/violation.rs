//! A broken invariant.

use std::fmt;

/// What the program did wrong. Any other error of a history is a fault of the test or of the machine.
#[derive(Debug)]
pub(super) struct Violation {
    /// The same for all histories with this fault, so that shrinking does not drift to another one.
    pub(super) kind: &'static str,
    pub(super) detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind, self.detail.trim_end())
    }
}

impl std::error::Error for Violation {}

/// Returns a [`Violation`] of this kind unless the condition holds.
macro_rules! require {
    ($condition:expr, $kind:expr, $($detail:tt)+) => {
        if !$condition {
            $crate::lifecycle::violation::violate!($kind, $($detail)+);
        }
    };
}

/// Returns a [`Violation`] of this kind.
macro_rules! violate {
    ($kind:expr, $($detail:tt)+) => {
        return Err($crate::lifecycle::violation::Violation { kind: $kind, detail: format!($($detail)+) }.into())
    };
}

pub(super) use {require, violate};
