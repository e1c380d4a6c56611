//! The part of `eyrie-repository` whose readers compare the catalog with the pin, and hold their point.
//!
//! `restore`, `agent`, `console` and `cli` depend on this crate under the name `eyrie_archive`, and not on the one behind
//! it. They reach only what is listed here, with the public methods of its types. List nothing that reads an archive's data
//! without the pin and the hold. `docs/design/backup-crates.md` says when a lease is late or missing.
//!
//! A command reads a point like this:
//!
//! ```
//! # use eyrie_guards::{Archive, RequestedPoint, Result};
//! async fn count_keys(archive: &Archive, wanted: RequestedPoint) -> Result<usize> {
//!     let catalog = archive.read_catalog().await?.catalog;
//!     let chosen = archive.choose_metadata(&catalog, wanted.at(), wanted.timeline).await?;
//!     Ok(chosen.hold().await.keys().await?.pairs.len())
//! }
//! ```
//! [`HeldPoint::files`] reads the objects that [`Archive::objects_at`] lists, and the files of the catalog's row logs
//! (`Timeline::rows`). A point that is not held has no data:
//!
//! ```compile_fail,E0599
//! fn read(chosen: eyrie_guards::ChosenPoint) {
//!     let _ = chosen.keys();
//! }
//! ```
//! An archive does not give its bucket away, and none is made without a pin:
//!
//! ```compile_fail,E0599
//! use eyrie_guards::*;
//! let _ = Archive::bucket;
//! ```
//! ```compile_fail,E0599
//! use eyrie_guards::*;
//! let _ = Archive::without_pin;
//! ```
//! The readers of files take no bucket that a command has opened by itself:
//!
//! ```compile_fail,E0432
//! use eyrie_guards::archive::download::object;
//! ```

pub use eyrie_archive::{
    Archive, ChosenPoint, Error, ErrorKind, HeldFiles, HeldPoint, Point, RequestedPoint, Result, When, WritesEnd,
    change, config, findings, limits, milvus_bucket, progress, queue, receipt, scratch, source, threads,
    without_milvus, wording, write_checks,
};

/// What surrounds [`Archive`] and [`HeldPoint`].
pub mod archive {
    pub use eyrie_archive::archive::{
        blocks, cut_files, detour, differs_from_pin, installation, neighbors, open_tasks, pin, point_in_time,
        point_objects, relocation, running_backup, secrets, setup, state_file, traces, typed_time, undo_files,
        zeroed_logs,
    };

    /// Key spaces, and temporary files.
    pub mod archive_reader {
        pub use eyrie_archive::archive::archive_reader::{
            KeySpace, create_temporary, invalid_database, nameless, temporary_fault,
        };
    }

    /// What a command asks about a writer.
    pub mod catalog {
        pub use eyrie_archive::archive::catalog::is_dead;
    }

    /// Checks of contents, and the meaning of errors.
    pub mod download {
        pub use eyrie_archive::archive::download::{
            Check, FROZEN, count_prefetchable, is_damage, is_for_other_keys, joined, verified,
        };
    }

    /// The object index, as an [`Archive`](crate::Archive) returns it.
    pub mod index {
        pub use eyrie_archive::archive::index::rebuild::Reading;
        pub use eyrie_archive::archive::index::{Lookup, is_damage};
    }

    /// The names of key rings.
    pub mod key_rings {
        pub use eyrie_archive::archive::key_rings::ring_name;
    }

    /// Leases that outlast an [`Archive`](crate::Archive).
    pub mod readers {
        pub use eyrie_archive::archive::leases::{Leasing, finish_releases};
        pub use eyrie_archive::archive::readers::{
            RENEW_EVERY, check_point, hold_for_recovery, release_for_recovery, renew_for_recovery,
        };
    }

    /// The row log, as [`HeldFiles`](crate::HeldFiles) returns it.
    pub mod rows {
        pub use eyrie_archive::archive::rows::{
            FetchedRows, PartReader, RowCache, RowCount, TemporaryRows, last_of, millis_of,
        };
    }
}
