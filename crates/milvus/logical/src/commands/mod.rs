//! One module for each operation on logical backups.

pub mod archived;
pub mod check;
pub mod copy;
pub mod create;
pub mod restore;
pub mod salvage;
pub mod scheduled;
pub mod secondary;
pub mod verify;
