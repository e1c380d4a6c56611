//! Moves the objects of mostly unused packs to new ones, as they are stored: no private key is needed.
//!
//! ```text
//! read a pack, compare hashes ─▶ store new packs, read them back ─▶ index file ─▶ record `Repacked`
//! ```
//! The old packs then count as replaced files. A later expiry deletes them, when no reader can need them.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;
use eyrie_archive::unguarded::catalog::{self, Writer};
use eyrie_archive::unguarded::index::store_sorted;
use eyrie_archive::unguarded::pack::PackWriter;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::names::{self, PackId};
use eyrie_catalog::packs::each_pack;
use eyrie_catalog::record::{Repacked, Stored};
use eyrie_catalog::retention::plan_repack;
use eyrie_catalog::{Catalog, Entry, Index, Line, RecordBody, Sha256, SourcePath, StoredPath};
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::{PagedList, Sorter};
use serde::{Deserialize, Serialize};

use crate::maintenance::compute;
use crate::maintenance::packs::{intact_bytes, read_pack};

/// What a retention run has repacked, or would.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RepackCount {
    /// The packs that are replaced.
    pub packs: u64,
    /// The objects that move.
    pub objects: u64,
}

/// New packs that are stored, and not recorded yet.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    /// The packs that they replace.
    old_packs: Vec<Stored>,
    /// Each object's former name and its new entry, sorted by path.
    objects: PagedList<(SourcePath, (StoredPath, Entry))>,
}

/// The entries of the packs to replace. The writer is about to record objects in the packs `pending`.
#[boxed]
pub(super) async fn select(
    bucket: &Bucket,
    catalog: &Catalog,
    index: &Index,
    pending: BTreeSet<PackId>,
) -> Result<PagedList<(PackId, Entry)>> {
    // like deletions, this waits for the first verification
    if catalog.last_verified().is_none() {
        return Ok(PagedList::new());
    }
    // what a rebuilt index lacks may be among the objects of a pack that look unused
    let mut holes = catalog.timelines().flat_map(|line| line.holes.values());
    if holes.any(|hole| hole.found.kind().may_hide_objects()) {
        return Ok(PagedList::new());
    }
    let listed = catalog::list(bucket, names::PACKS).await?.into_iter();
    let lengths: BTreeMap<_, _> = listed.filter_map(|file| Some((names::pack_id(&file.key)?, file.stat.len))).collect();
    if lengths.is_empty() {
        return Ok(PagedList::new());
    }
    let catalog = catalog.clone();
    let index = index.clone();
    compute(move || plan_repack(&catalog, &index, &lengths, &pending, UnixMillis::now())).await
}

impl Moves {
    /// Stores the new packs. A pack with a damaged object stays as it is, for verification and repair.
    #[boxed]
    pub(crate) async fn store(
        bucket: &Bucket,
        catalog: &Catalog,
        index: &Index,
        pending: BTreeSet<PackId>,
    ) -> Result<Self> {
        let mut old_packs = Vec::new();
        let mut moved = Sorter::default();
        let mut new = NewPack::default();
        for (pack, entries) in each_pack(select(bucket, catalog, index, pending).await?) {
            let Some(bytes) = read_pack(bucket, pack).await? else { continue };
            let contents: Option<Vec<&[u8]>> =
                entries.iter().map(|entry| intact_bytes(&bytes, &entry.stored)).collect();
            let Some(contents) = contents else { continue };

            for (entry, content) in entries.iter().zip(contents) {
                let packed = new.writer.add(entry, content)?;
                new.objects.push(packed.stored.clone());
                moved.push(entry.source.clone(), (entry.stored.path.clone(), packed));
                if new.writer.is_full() {
                    std::mem::take(&mut new).store(bucket).await?;
                }
            }
            let len = bytes.len() as u64;
            let hash = Sha256::of(&bytes).into();
            old_packs.push(Stored { path: names::pack(pack), len, hash, locked_until_ms: None });
        }

        if !new.writer.is_empty() {
            new.store(bucket).await?;
        }
        Ok(Self { old_packs, objects: moved.finish() })
    }

    /// Whether nothing has moved.
    pub(crate) fn is_empty(&self) -> bool {
        self.old_packs.is_empty()
    }

    /// Records the moves of the objects that `index`, the writer's present one, still has at their former places.
    /// Returns each one's entry before and after.
    #[boxed]
    pub(crate) async fn record(
        self,
        writer: &mut Writer,
        index: &Index,
    ) -> Result<(RepackCount, PagedList<(Entry, Entry)>)> {
        let catalog = writer.catalog();
        let mut moves = PagedList::new();
        if self.is_empty() || index.len() as u64 != catalog.totals().objects {
            return Ok((RepackCount::default(), moves));
        }
        for (source, (former, packed)) in self.objects {
            let is_unchanged = |entry: &Entry| entry.stored.path == former && entry.stored.hash == packed.stored.hash;
            if let Some(entry) = index.versions(&source).find(is_unchanged) {
                moves.push((entry, Entry { uses: Vec::new(), ..packed }));
            }
        }

        let lines: PagedList<Line> = moves.iter().map(|(_, packed)| Line::Mirrored(packed)).collect();
        let piece = store_sorted(writer.bucket(), catalog, lines.into_iter()).await?;
        let count = RepackCount { packs: self.old_packs.len() as u64, objects: moves.len() as u64 };
        writer.append(RecordBody::Repacked(Repacked { piece, packs: self.old_packs })).await?;
        Ok((count, moves))
    }
}

#[derive(Default)]
struct NewPack {
    writer: PackWriter,
    objects: Vec<Stored>,
}

impl NewPack {
    /// Reads it back, since it will be the only copy.
    async fn store(self, bucket: &Bucket) -> Result<()> {
        let id = self.writer.id();
        self.writer.store(bucket).await?;
        let bytes = read_pack(bucket, id).await?.unwrap_or_default();
        if self.objects.iter().all(|stored| intact_bytes(&bytes, stored).is_some()) {
            return Ok(());
        }
        let cause = format!(
            "the new pack {} had different content when it was read back. The old packs stay in use",
            names::pack(id)
        );
        Err(Error::new(ErrorKind::Internal, cause))
    }
}
