//! Reads the metadata of the Milvus instances that use a bucket, with the documents that it names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use eyrie_archive::change::{Event, read_history};
use eyrie_archive::key_space::KeySpace;
use eyrie_archive::limits::DOCUMENT_BYTES_MAX;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_disk::snapshot::SnapshotFile;
use eyrie_milvus_formats::instance::Instance;
use eyrie_milvus_formats::{Layout, ObjectRef, find_root};
use eyrie_source::milvus_bucket::MilvusBucket;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};

/// A snapshot ends with a hash of 32 bytes, after a database whose length is a multiple of this.
const SNAPSHOT_BLOCK_LEN: u64 = 512;

/// Decodes keys. It remembers the documents, so that a second reading requests only new ones.
#[derive(Debug)]
pub(super) struct MetadataReader<'a> {
    milvus: &'a MilvusBucket,
    documents: BTreeMap<String, Bytes>,
}

impl<'a> MetadataReader<'a> {
    pub(super) fn new(milvus: &'a MilvusBucket) -> Self {
        Self { milvus, documents: BTreeMap::new() }
    }

    /// The instances that the settings select. A missing document is skipped: it is a missing object.
    pub(super) fn read<B: AsRef<[u8]>>(
        &mut self,
        pairs: impl Iterator<Item = (B, B)> + Clone,
    ) -> BoxFuture<'_, Result<Vec<Instance>>> {
        let layouts = select(Layout::detect(pairs.clone()), self.milvus.root.as_deref());
        let read = |layout| Instance::read(layout, self.milvus.objects_at.clone(), pairs.clone());
        let mut instances: Vec<Instance> = layouts.into_iter().map(read).collect();
        Box::pin(async move {
            for instance in &mut instances {
                self.add_documents(instance).await?;
            }
            Ok(instances)
        })
    }

    async fn add_documents(&mut self, instance: &mut Instance) -> Result<()> {
        let mut tried = BTreeSet::new();
        loop {
            // a document may list further documents
            let unread: Vec<ObjectRef> =
                instance.references.unread().filter(|one| tried.insert(one.path.clone())).collect();
            if unread.is_empty() {
                return Ok(());
            }

            let new = unread.iter().filter(|one| !self.documents.contains_key(&one.path));
            let reads: Vec<_> = new.map(|one| read_document(self.milvus, one.path.clone())).collect();
            let read: Vec<_> =
                futures::stream::iter(reads).buffer_unordered(self.milvus.parallel).try_collect().await?;
            self.documents.extend(read.into_iter().flatten());

            for document in unread {
                if let Some(bytes) = self.documents.get(&document.path) {
                    instance.references.read_document(&document.name, bytes);
                }
            }
        }
    }
}

/// The Milvus instances among the keys: the one at `root`, or else all.
pub(crate) fn layouts_of(keys: &KeySpace, root: Option<&str>) -> Vec<Layout> {
    select(Layout::detect(keys.iter()), root)
}

fn select(mut layouts: Vec<Layout>, root: Option<&str>) -> Vec<Layout> {
    if let Some(wanted) = root {
        let found = find_root(layouts.iter().map(|layout| layout.roots.root.as_str()), wanted).map(str::to_owned);
        layouts.retain(|layout| Some(&layout.roots.root) == found.as_ref());
    }
    layouts
}

/// The live keys of a snapshot file, or of a database without a hash.
pub(super) fn read_snapshot(path: &Path) -> Result<KeySpace> {
    let invalid = |fault: eyrie_disk::Error| {
        Error::new(ErrorKind::LocalFile, &fault.what)
            .context(format!("cannot read {}", path.display()))
            .advise("pass a file written by `etcdctl snapshot save`")
            .caused_by(fault)
    };
    let len = std::fs::metadata(path).map_err(|cause| Error::local("read", path, cause))?.len();
    let file = SnapshotFile::open_for_restore(path, len.is_multiple_of(SNAPSHOT_BLOCK_LEN)).map_err(invalid)?;

    let mut keys = KeySpace::default();
    let read = read_history(&file, |changes| {
        keys.revision = changes.revision;
        for event in changes.events {
            match event {
                Event::Put { key, value, .. } => drop(keys.pairs.insert(key, value)),
                Event::Delete { key } => drop(keys.pairs.remove(&key)),
            }
        }
    });
    read.map_err(invalid)?;
    Ok(keys)
}

async fn read_document(milvus: &MilvusBucket, path: String) -> Result<Option<(String, Bytes)>> {
    match milvus.bucket.read_max(&path, DOCUMENT_BYTES_MAX).await {
        Ok(bytes) => Ok(Some((path, bytes))),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
