//! Reads and writes an archive's files without the pin and the hold. Only `capture` needs that, to write, verify, repair
//! and delete files. Every other reader uses [`Archive::choose`].
//!
//! The functions of these modules take a bucket, and an [`Archive`] gives its bucket only to a caller that asks for
//! [`Archive::unguarded`].

pub mod catalog;
pub mod download;
pub mod index;
pub mod key_rings;
pub mod pack;
pub mod row_files;
pub mod upload;

use eyrie_catalog::{Catalog, Link};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;

use self::catalog::OpenOptions;
use crate::config::Config;
use crate::{Archive, Result};

/// The capability to reach an archive past its pin and its holds.
#[derive(Debug, Clone, Copy)]
pub struct Unguarded<'a>(&'a Archive);

impl Archive {
    /// Gives up the guards. Retention may then delete what the caller reads, and a lost end of the catalog goes unnoticed.
    pub fn unguarded(&self) -> Unguarded<'_> {
        Unguarded(self)
    }
}

impl<'a> Unguarded<'a> {
    pub fn bucket(self) -> &'a Bucket {
        &self.0.bucket
    }

    /// A clone of the archive that must have this record, whatever its pin says from now on. The caller reports if the record
    /// is missing.
    #[must_use]
    pub fn expecting(self, record: Option<Link>) -> Archive {
        self.0.replace_pin(record)
    }

    /// Moves the pin to the newest record of this catalog; back to an older record only if that is `accepted`.
    ///
    /// # Errors
    /// The pin file can't be written.
    pub fn move_pin(self, catalog: &Catalog, accepted: bool) -> Result<()> {
        self.0.pin.iter().try_for_each(|pin| pin.keep(catalog, accepted))
    }
}

/// The archive in this bucket, without a pin and without private keys, which the catalog does not need.
pub fn open(bucket: &Bucket) -> Archive {
    open_with_keys(bucket.clone(), &Identities::default())
}

/// The archive in this bucket, without a pin.
pub fn open_with_keys(bucket: Bucket, identities: &Identities) -> Archive {
    Archive::new(bucket, identities, None)
}

/// The archive in this bucket, with the pin and the temporary folder of a configuration, and without private keys.
pub fn open_with_pin(config: &Config, bucket: Bucket) -> Archive {
    Archive::with_config(config, bucket, &Identities::default())
}

/// The archive that a writer with these options opens. The writer reports what contradicts the pin.
pub fn open_for_writer(bucket: &Bucket, options: &OpenOptions) -> Archive {
    Archive::new(bucket.clone(), &Identities::default(), options.pin.clone()).silence()
}
