//! Maintains an archive: verification, repair and retention.

pub mod expire;
pub mod repair;
pub mod requests;
pub mod verify;
