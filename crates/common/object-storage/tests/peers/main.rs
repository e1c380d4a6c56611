//! The tests that need a real object server, or root.

mod heavy_foreign;
mod heavy_owner;
mod moto;
mod server;
