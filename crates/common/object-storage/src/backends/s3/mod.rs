//! S3 and compatible stores: MinIO, Ceph, Alibaba OSS, Backblaze B2 and others.
//!
//! ```text
//!   store       calls of the ObjectStore trait       upload    multipart uploads
//!     └ client  signs and sends one request
//!         └ place  addresses and regions             response  errors, listings and results
//! ```
//! Names are preserved byte for byte. Names with a component `.` or `..` are not supported, because URLs can't contain
//! them.

mod client;
mod delete;
mod earlier;
mod lock;
mod place;
mod response;
#[cfg(test)]
mod stand_in;
mod store;
#[cfg(test)]
mod tests;
mod unfinished;
mod upload;

pub(crate) use self::earlier::EarlierState;
pub(crate) use self::place::no_address;
pub(crate) use self::store::S3;
