//! The tests of `./scripts/test --all`: they need root or further programs, or take minutes.

mod alerts;
mod deploy;
mod init;
pub(crate) mod machine;
mod pods;
