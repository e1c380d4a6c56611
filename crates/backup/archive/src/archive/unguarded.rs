//! The ways past the pin and the hold, for the crate that writes, repairs and deletes an archive's files.

use eyrie_catalog::{Catalog, Link};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;

use super::Archive;
use super::catalog::OpenOptions;
use super::leases::LeaseTime;
use crate::Result;
use crate::config::Config;

/// What only upkeep may do with an [`Archive`]. These methods are a trait's, because only a crate that can name a trait
/// can call them, and `eyrie-guards` does not list it.
pub trait Unguarded: Sized {
    /// An archive of which this machine remembers nothing, so that a loss of its newest records goes unnoticed.
    fn without_pin(bucket: Bucket, identities: &Identities) -> Self;

    /// The same without private keys, which the catalog does not need.
    fn of(bucket: &Bucket) -> Self {
        Self::without_pin(bucket.clone(), &Identities::default())
    }

    /// The archive in this bucket, with the pin and the temporary folder of a configuration, and without private keys.
    fn in_bucket(config: &Config, bucket: Bucket) -> Self;

    /// The archive that a writer with these options opens. The writer reports what contradicts the pin.
    fn of_writer(bucket: &Bucket, options: &OpenOptions) -> Self;

    /// The same archive, which must have this record, whatever its pin says from now on. The caller reports if it has not.
    #[must_use]
    fn expecting(&self, record: Option<Link>) -> Self;

    /// The same archive, which holds each point before it reads its data, as that of a configuration does.
    #[must_use]
    fn holding_at_once(self) -> Self;

    /// Moves its pin to the newest record of this catalog; back to an older one only if that is `accepted`.
    ///
    /// # Errors
    /// The pin file can't be written.
    fn move_pin(&self, catalog: &Catalog, accepted: bool) -> Result<()>;

    /// Its bucket.
    fn bucket(&self) -> &Bucket;
}

impl Unguarded for Archive {
    fn without_pin(bucket: Bucket, identities: &Identities) -> Self {
        Self::new(bucket, identities, None)
    }

    fn in_bucket(config: &Config, bucket: Bucket) -> Self {
        Self::with_config(config, bucket, &Identities::default())
    }

    fn of_writer(bucket: &Bucket, options: &OpenOptions) -> Self {
        Self::new(bucket.clone(), &Identities::default(), options.pin.clone()).silence()
    }

    fn expecting(&self, record: Option<Link>) -> Self {
        self.replace_pin(record)
    }

    fn holding_at_once(mut self) -> Self {
        self.lease_time = LeaseTime::AtOnce;
        self
    }

    fn move_pin(&self, catalog: &Catalog, accepted: bool) -> Result<()> {
        self.pin.iter().try_for_each(|pin| pin.keep(catalog, accepted))
    }

    fn bucket(&self) -> &Bucket {
        &self.bucket
    }
}
