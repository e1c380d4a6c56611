//! The archive of a physical backup in its bucket, and the settings, errors and findings that backup and restore share.
//!
//! ```text
//! config ─▶ Archive: bucket, private keys, pin, leases of readers
//! read:     catalog ─▶ Archive::choose ─▶ ChosenPoint ─▶ HeldPoint: download, decrypt, verify ─▶ keys, objects, rows
//! write:    content ─▶ upload: hash, compress, encrypt ─▶ file ─▶ catalog::Writer ─▶ record
//! ```
//! A file is durable before its record is written. What the records mean is decided in the pure crate `eyrie_catalog`.
//!
//! # Reading
//!
//! Two guards protect every reader. The *pin* is a file outside the archive with the newest record that this machine has seen;
//! it shows an archive that has lost its end. A *hold* is a lease file in the archive that keeps retention from deleting a point
//! while it is read. The types apply both:
//!
//! ```
//! # use eyrie_archive::{Archive, RequestedPoint, Result};
//! async fn count_keys(archive: &Archive, wanted: RequestedPoint) -> Result<usize> {
//!     let catalog = archive.read_catalog().await?.catalog;
//!     let chosen = archive.choose_metadata(&catalog, wanted.at(), wanted.timeline).await?;
//!     Ok(chosen.hold().await.keys().await?.pairs.len())
//! }
//! ```
//! [`HeldPoint::files`] reads the objects that [`Archive::objects_at`] lists, and the files of the row log. A short look at a
//! point, such as a page of the console, uses [`Archive::for_view`]. A point that is not held has no data:
//!
//! ```compile_fail,E0599
//! fn read(chosen: eyrie_archive::ChosenPoint) {
//!     let _ = chosen.keys();
//! }
//! ```
//! An archive does not give its bucket away:
//!
//! ```compile_fail,E0599
//! let _ = eyrie_archive::Archive::bucket;
//! ```
//!
//! # Writing
//!
//! Capture and maintenance ask for the capability [`unguarded`].
//!
//! # What else to use
//!
//! | for | use |
//! |---|---|
//! | what a restore warns of, leaves out or advises | `Warning`, `Loss` and `Remedy` in [`findings`] |
//! | times that users type | [`typed_time`] |
//! | temporary files with decrypted data | [`scratch`] |
//! | a thread that runs a part of the backup; the default stack is too small | [`threads`] |

pub mod blocks;
pub mod change;
pub mod config;
pub mod content;
mod copies;
pub mod cut_files;
pub mod damage;
pub mod detour;
mod error;
pub mod findings;
mod held;
pub mod installation;
pub mod key_space;
pub mod leases;
pub mod limits;
pub mod local_store;
pub mod neighbors;
pub mod open_tasks;
mod opened;
mod overview;
pub mod pin;
mod point;
pub mod point_in_time;
pub mod point_objects;
pub mod prefetch;
mod probe;
pub mod progress;
pub mod readers;
pub mod relocation;
mod restore_marker;
pub mod rows;
pub mod running_backup;
pub mod scratch;
pub mod secrets;
pub mod segment;
pub mod setup;
pub mod state_file;
pub mod threads;
pub mod traces;
pub mod typed_time;
pub mod undo_files;
pub mod unguarded;
pub mod without_milvus;
pub mod wording;
pub mod write_checks;
pub mod zeroed_logs;

pub use self::error::{Error, ErrorKind, Result};
pub use self::held::{ChosenPoint, HeldFiles, HeldPoint};
pub use self::opened::{Archive, differs_from_pin};
pub use self::overview::modified_at;
pub use self::point::{Point, RequestedPoint, When, WritesEnd};
pub use self::unguarded::catalog::is_dead;
pub use self::unguarded::index::Lookup;
pub use self::unguarded::index::rebuild::Reading as IndexReading;
pub use self::unguarded::key_rings::ring_name;
