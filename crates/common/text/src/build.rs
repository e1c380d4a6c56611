//! The version of Eyrie and the commit from which it was built.
//!
//! The program sets the commit when it starts. If it were compiled in here, each commit would rebuild every crate.

use std::sync::OnceLock;

/// Eyrie's version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Sets the commit. Only the first call counts.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The abbreviated commit, or `unknown` for a build from sources without Git's history.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}

/// How stored files name the program that wrote them, such as `eyrie 0.3.0 (1a2b3c4d5e6f)`.
pub fn name() -> String {
    format!("eyrie {VERSION} ({})", commit())
}
