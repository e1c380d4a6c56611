//! Injected faults for tests, and the tests that every store must pass.

#[cfg(test)]
pub(crate) mod cloud_tests;
pub mod conformance;
pub mod faults;
pub(crate) mod self_signed;

use std::sync::Arc;

use crate::backends::s3::S3;
use crate::bucket::{Bucket, BucketConfig};

/// Opens the S3 bucket `name` so that the server copies objects of more than 1 MiB in parts of 5 MiB.
///
/// # Panics
/// The settings are invalid.
pub fn open_s3_with_small_parts(config: &BucketConfig, name: &str) -> Bucket {
    let store = S3::new(config, name).expect("valid settings").with_copies_in_parts(1 << 20, 5 << 20);
    Bucket::open(config).expect("valid settings").with_body(Arc::new(store))
}
