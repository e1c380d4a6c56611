//! The tests of `./scripts/test --all`: they need root or further programs, or take minutes.

mod disaster;
mod disaster_rounds;
mod life;
mod logical;
mod salvage;
