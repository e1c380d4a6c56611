//! The integration tests of this package, as one program.

mod dist;
mod fuzz;
