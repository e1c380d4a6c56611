//! The tests of `./scripts/test --all`: they need root or further programs, or take minutes.

pub(crate) mod foreign_stores;
mod scale;
mod story;
