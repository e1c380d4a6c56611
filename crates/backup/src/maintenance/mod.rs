//! Maintains an archive: verification and retention.

pub mod expire;
pub mod requests;
pub mod verify;
