//! The tests of `./scripts/test --all`: they need root or further programs, or take minutes.

mod ci_script;
mod every_command;
