//! The tests of `./scripts/test --all`: they need root or further programs, or take minutes.

mod agent_upgrade;
mod rolling_upgrade;
