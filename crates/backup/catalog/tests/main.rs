//! The integration tests of this package, as one program: each further one would be compiled and linked by itself.

mod catalog;
mod codec;
mod common;
mod keys;
mod losses;
mod moments;
mod plans;
mod random_history;
mod retention;
mod retention_bounds;
mod rows;
