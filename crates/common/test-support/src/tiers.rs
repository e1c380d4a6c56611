//! The tiers of tests. What a test may use depends on its tier, even on a machine that has everything.

use std::io::{Error, Result};
use std::path::Path;

/// Each tier has the tests of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// `cargo test`: needs only Cargo.
    Quick,
    /// `scripts/test`: needs an ordinary user with Python.
    Standard,
    /// `scripts/test --all`: may need root, and any package.
    All,
}

impl Tier {
    /// The tier of this process. The programs of higher tiers may use everything, unless `scripts/test` limits them.
    #[must_use]
    pub fn current() -> Self {
        if std::env::current_exe().is_ok_and(|program| belongs_to_cargo_test(&program)) {
            return Self::Quick;
        }
        match std::env::var("EYRIE_TIER").as_deref() {
            Ok("standard") => Self::Standard,
            _ => Self::All,
        }
    }

    /// Fails if a lower tier is running. `what` is the thing that only this tier has.
    pub fn require(self, what: &str) -> Result<()> {
        let remedy = match Self::current() {
            current if current >= self => return Ok(()),
            Self::Quick => "move the test to its package's test program `peers`",
            Self::Standard | Self::All => "begin the name of the test with `heavy_`",
        };
        Err(Error::other(format!("this tier does not have {what}: {remedy}")))
    }
}

/// Cargo names a program of tests `deps/TARGET-HASH`.
fn belongs_to_cargo_test(program: &Path) -> bool {
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with("quick") || name.starts_with("eyrie")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_test_of_cargo_test_gets_no_peer() {
        assert!(crate::peers::old_etcd().is_err_and(|error| error.to_string().contains("test program `peers`")));
    }
}
