//! The tiers of `scripts/test`. What a test may use depends on its tier, even on a machine that has everything.

use std::io::{Error, Result};

/// Each tier has the tests of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// Needs only Cargo.
    Quick,
    /// Needs an ordinary user with Python.
    Standard,
    /// May need root, and any package.
    All,
}

impl Tier {
    /// The tier that `scripts/test` runs. A test that is run in another way may use everything.
    #[must_use]
    pub fn current() -> Self {
        match std::env::var("EYRIE_TIER").as_deref() {
            Ok("quick") => Self::Quick,
            Ok("standard") => Self::Standard,
            _ => Self::All,
        }
    }

    /// Fails if a lower tier is running. `what` is the thing that only this tier has.
    pub fn require(self, what: &str) -> Result<()> {
        if Self::current() >= self {
            return Ok(());
        }
        let prefix = if self == Self::All { "heavy_" } else { "peer_" };
        Err(Error::other(format!("this tier does not have {what}: begin the name of the test with `{prefix}`")))
    }
}
