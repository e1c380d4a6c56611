//! The other copies of an archive: its replicas, or its origin. A file is found there by its hash.

use eyrie_catalog::record::Stored;
use eyrie_catalog::{Entry, Reading, names};
use eyrie_object_storage::bucket::{Bucket, BucketConfig};
use eyrie_text::Explain;
use tokio::sync::OnceCell;

use super::Archive;
use super::pin::PinFile;
use crate::Result;
use crate::unguarded::download;
use crate::unguarded::index::Lookup;

/// The copies. None is contacted before a file is damaged.
#[derive(Default)]
pub(crate) struct OtherCopies {
    pub(crate) configs: Vec<BucketConfig>,
    pub(crate) opened: OnceCell<Vec<OtherCopy>>,
}

/// A copy whose catalog could be read.
pub struct OtherCopy {
    /// Reads it with the same private keys.
    pub archive: Archive,
    /// The copy's catalog.
    pub reading: Reading,
    lookup: Lookup,
}

impl Archive {
    /// The archive's other copies that can be read. It warns of the others.
    pub async fn other_copies(&self) -> &[OtherCopy] {
        let open_all = async || {
            let mut opened = Vec::new();
            for config in &self.copies.configs {
                match OtherCopy::open(self, config).await {
                    Ok(copy) => opened.push(copy),
                    Err(error) => {
                        self.warn(format!("the other copy in {} cannot be used: {}", config.url, error.what()))
                    }
                }
            }
            opened
        };
        self.copies.opened.get_or_init(open_all).await
    }
}

impl OtherCopy {
    async fn open(of: &Archive, config: &BucketConfig) -> Result<Self> {
        let bucket = Bucket::open(config)?;
        let pin = of.pin.as_ref().map(|pin| pin.beside(&bucket));
        // the copy's own warnings would be taken for those of the archive
        let mut archive = Archive::new(bucket, &of.identities, pin).silence();
        archive.leasing = of.leasing;
        archive.scratch.clone_from(&of.scratch);
        archive.lease_time = of.for_view().lease_time;

        if let Some(Err(error)) = archive.pin.as_ref().map(PinFile::read) {
            of.warn_of_pin(error.explain(&of.flags));
        }
        let reading = archive.read_catalog().await?;
        if let Some(damage) = reading.damage.iter().find(|damage| super::differs_from_pin(damage)) {
            of.warn_of_pin(format!("the catalog of the other copy in {archive} is damaged: {damage}"));
        }
        Ok(Self { lookup: archive.open_lookup(&reading.catalog), archive, reading })
    }

    /// The copy's intact file with the bytes of a snapshot, a segment or a file of a row log.
    pub(crate) async fn find_file(&self, wanted: &Stored) -> Option<Stored> {
        // a file that its catalog no longer names may still exist
        let file = self.reading.catalog.metadata_files().find(|file| file.hash == wanted.hash).unwrap_or(wanted);
        self.has_intact(file).await.then(|| file.clone())
    }

    /// The entry with the place where this copy would have the same content. Its `source` may be any name.
    pub(crate) async fn locate(&self, entry: &Entry) -> Entry {
        let versions = match names::object_source(&entry.stored.path) {
            Some(source) => self.lookup.versions(&source).await.unwrap_or_default(),
            None => Vec::new(),
        };
        let equal = versions.into_iter().rfind(|other| other.has_same_content(entry));
        Entry { stored: equal.map_or_else(|| entry.stored.clone(), |other| other.stored), ..entry.clone() }
    }

    pub(crate) async fn has_intact(&self, file: &Stored) -> bool {
        matches!(download::find_fault(&self.archive.bucket, file).await, Ok(None))
    }
}
