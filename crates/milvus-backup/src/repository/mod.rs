//! The files of logical backups in their bucket.

pub(crate) mod checksums;
pub(crate) mod exported;
pub(crate) mod external;
pub(crate) mod journal;
pub mod lock;
pub mod object_roots;
pub(crate) mod sealing;
pub mod store;
