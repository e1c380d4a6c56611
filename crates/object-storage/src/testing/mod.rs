//! Injected faults for tests, and the tests that every store must pass.

#[cfg(test)]
pub(crate) mod cloud_tests;
#[cfg(test)]
pub(crate) mod conformance;
pub mod faults;
#[cfg(test)]
mod heavy_foreign_tests;
#[cfg(test)]
pub(crate) mod peer_s3_tests;
pub(crate) mod self_signed;
#[cfg(test)]
pub(crate) mod server_tests;
