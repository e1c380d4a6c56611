//! The stores below a bucket. Each makes one attempt per call.

pub(crate) mod azure;
pub(crate) mod file;
pub(crate) mod http;
pub(crate) mod memory;
pub(crate) mod remote;
pub(crate) mod remote_names;
mod remote_signing;
mod remote_traffic;
pub(crate) mod s3;
pub(crate) mod xml;
