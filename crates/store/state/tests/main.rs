//! The integration tests of this package, as one program: each further one would be compiled and linked by itself.

mod model;
mod reference_model;
mod script;
mod scripts;
