//! The objects to copy between two archives, in any number.

use eyrie_paged::{PagedList, Sorter};
use serde::{Deserialize, Serialize};

use crate::{
    ids::StoredPath,
    index::Entry,
    names::PackId,
    packs::{ByPack, pack_of},
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectCopy {
    /// The object's name in the archive that is read.
    pub from: StoredPath,
    /// The object's entry in the one that is written, without uses.
    pub to: Entry,
}

/// Objects to copy, by how the target stores them.
#[derive(Debug, Clone, Default)]
pub struct ObjectCopies {
    /// The objects with a file of their own.
    pub single: PagedList<ObjectCopy>,
    /// The objects in packs.
    pub packed: ByPack<ObjectCopy>,
    /// The stored size of the objects in bytes.
    pub bytes: u64,
}

/// Collects [`ObjectCopies`].
#[derive(Debug, Default)]
pub struct CopyCollector {
    single: PagedList<ObjectCopy>,
    packed: Sorter<PackId, ObjectCopy>,
    bytes: u64,
}

impl ObjectCopies {
    /// Number of objects.
    pub fn count(&self) -> u64 {
        (self.single.len() + self.packed.len()) as u64
    }

    /// The objects' names in the target.
    pub fn targets(&self) -> impl Iterator<Item = StoredPath> {
        self.single.iter().chain(self.packed.iter().map(|(_, copy)| copy)).map(|copy| copy.to.stored.path)
    }
}

impl CopyCollector {
    /// Adds an object.
    pub fn add(&mut self, from: StoredPath, to: &Entry) {
        self.bytes = self.bytes.saturating_add(to.stored.len);
        let copy = ObjectCopy { from, to: Entry { uses: Vec::new(), ..to.clone() } };
        match pack_of(&to.stored) {
            Some(pack) => self.packed.push(pack, copy),
            None => self.single.push(copy),
        }
    }

    /// Groups them by pack.
    pub fn finish(self) -> ObjectCopies {
        ObjectCopies { single: self.single, packed: self.packed.finish(), bytes: self.bytes }
    }
}
