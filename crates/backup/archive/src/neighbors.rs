//! Reads many objects so that neighbors in a pack share one request.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use eyrie_catalog::Entry;
use eyrie_catalog::names::{self, PackId};
use eyrie_object_storage::bucket::{Bucket, Reading, Stat};
use eyrie_paged::{Item, PagedMap};
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::OnceCell;

use super::HeldFiles;
use super::leases::Read;
use crate::limits::{PACK_READ_GAP_MAX, PACK_READ_LEN_MAX, PACK_READ_OBJECTS_MAX};
use crate::unguarded::download;
use crate::{Error, Result};

/// An object to read from the archive.
pub struct StoredObject {
    /// The object's entry in the index.
    pub entry: Entry,
    /// The object's bytes in its pack, and what is read together with them.
    shared: Option<(Range<u64>, Arc<SharedRead>)>,
}

/// A range of a pack. The first object that needs it reads it, and the last one frees it.
struct SharedRead {
    pack: PackId,
    range: Range<u64>,
    bytes: OnceCell<Result<Bytes>>,
}

/// Sorts any number of objects, each with a value of the caller, so that those of a pack follow each other.
pub fn in_reading_order<T: Item + 'static>(
    objects: impl Iterator<Item = (Entry, T)>,
) -> Box<dyn Iterator<Item = (StoredObject, T)>> {
    // A pack sorts by its first object, not by its random ID, so that the table is filled nearly in order.
    let mut first_of_pack = BTreeMap::new();
    let mut sorted = PagedMap::new();
    for (number, (entry, value)) in objects.enumerate() {
        let place = match names::packed_at(&entry.stored.path) {
            Some(at) => (*first_of_pack.entry(at.pack).or_insert(number), at.offset, number),
            None => (number, 0, number),
        };
        sorted.insert(place, (entry, value));
    }

    let mut sorted = sorted.into_iter().map(|(_, object)| object).peekable();
    let groups = std::iter::from_fn(move || {
        let (entry, value) = sorted.next()?;
        let Some((pack, mut range)) = place_of(&entry) else { return Some(vec![(StoredObject::alone(entry), value)]) };

        let mut group = vec![(entry, value)];
        while group.len() < PACK_READ_OBJECTS_MAX
            && let Some((_, next)) = sorted.peek().and_then(|(entry, _)| place_of(entry)).filter(|(of, _)| *of == pack)
            && next.start.saturating_sub(range.end) <= PACK_READ_GAP_MAX
            && next.end - range.start <= PACK_READ_LEN_MAX
        {
            range.end = range.end.max(next.end);
            group.extend(sorted.next());
        }

        let read = Arc::new(SharedRead { pack, range, bytes: OnceCell::new() });
        let with_read = |(entry, value): (Entry, T)| {
            let shared = place_of(&entry).map(|(_, own)| (own, read.clone()));
            (StoredObject { entry, shared }, value)
        };
        Some(group.into_iter().map(with_read).collect())
    });
    Box::new(groups.flatten())
}

impl StoredObject {
    /// An object with a request of its own.
    pub fn alone(entry: Entry) -> Self {
        Self { entry, shared: None }
    }

    /// Like [`HeldFiles::stream_object`].
    ///
    /// # Errors
    /// The file is missing or has another length, no private key matches, or the bucket failed.
    pub async fn stream(&self, files: &HeldFiles) -> Result<BoxStream<'static, Result<Bytes>>> {
        let stored = self.open(files.bucket_for(Read::Object(&self.entry)).await).await?;
        Ok(files.hold_during(&self.entry, download::object_stream(stored, &self.entry, &files.identities).await?))
    }

    async fn open(&self, archive: &Bucket) -> Result<Reading> {
        let Some((own, read)) = &self.shared else { return download::open_stored(archive, &self.entry.stored).await };
        let all = read.bytes.get_or_init(|| read.fetch(archive)).await.clone()?;

        let start = own.start - read.range.start;
        let end = own.end - read.range.start;
        if end > all.len() as u64 {
            return Err(Error::damaged(&self.entry.stored.path, "size mismatch"));
        }
        let len = end - start;
        let bytes = all.slice(start as usize..end as usize);
        let stat = Stat { len, ..Stat::default() };
        Ok(Reading { stat, len, bytes: futures::stream::iter([Ok(bytes)]).boxed() })
    }
}

impl SharedRead {
    /// Returns fewer bytes if the pack is too short.
    async fn fetch(&self, archive: &Bucket) -> Result<Bytes> {
        Ok(archive.read_part(names::pack(self.pack).as_str(), self.range.clone()).await?)
    }
}

/// The pack of an object and its bytes there; `None` if it has a file of its own.
fn place_of(entry: &Entry) -> Option<(PackId, Range<u64>)> {
    let at = names::packed_at(&entry.stored.path)?;
    Some((at.pack, at.offset..at.offset.saturating_add(entry.stored.len)))
}
