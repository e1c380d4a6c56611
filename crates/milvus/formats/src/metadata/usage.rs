//! Attributes the objects of a bucket to databases, collections and kinds of files.
//!
//! The result never permits a deletion: an unreferenced object may be an upload in progress, or another Milvus's.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::data::object::{FOLDERS, ObjectClass, ObjectRoot};
use crate::ids::{CollectionId, PartitionId, canonical_number};
use crate::metadata::consistency::Sum;
use crate::metadata::instance::Instance;
use crate::metadata::references::LossImpact;

/// What fills a bucket. `total` is the sum of `in_use`, `dropped`, `unreferenced`, `recent` and `other`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Usage {
    /// All objects.
    pub total: Sum,
    /// Objects of existing collections, snapshots and file resources.
    pub in_use: Sum,
    /// Objects of dropped or compacted segments, indexes and collections, which wait for garbage collection.
    pub dropped: Sum,
    /// Objects in Milvus's folders that no metadata names, without the recent ones.
    pub unreferenced: Sum,
    /// Unreferenced objects that were just written, so that metadata may name them soon.
    pub recent: Sum,
    /// Objects outside of Milvus's folders of data, by folder.
    pub other: BTreeMap<String, Sum>,
    /// `in_use` by database.
    pub databases: BTreeMap<String, Sum>,
    /// `in_use` by kind of file.
    pub kinds: BTreeMap<ObjectClass, Sum>,
    /// `unreferenced` by folder.
    pub unreferenced_folders: BTreeMap<String, Sum>,
    /// The collections, also those of which only objects are left; the largest first.
    pub collections: Vec<CollectionUsage>,
}

/// The objects of one collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CollectionUsage {
    pub id: CollectionId,
    /// The collection's name with the database; `None` if it no longer exists.
    pub name: Option<String>,
    /// The objects that it needs.
    pub in_use: Sum,
    /// The objects in use, by kind of file.
    pub kinds: BTreeMap<ObjectClass, Sum>,
    /// The collection's part of [`Usage::dropped`].
    pub dropped: Sum,
    /// The collection's part of [`Usage::unreferenced`], as far as paths tell.
    pub unreferenced: Sum,
}

/// Counts the objects of a listing.
#[derive(Debug)]
pub struct UsageCounter {
    prefix: String,
    /// By path; that of a folder ends with a slash.
    referenced: BTreeMap<String, Reference>,
    names: BTreeMap<CollectionId, String>,
    partitions: BTreeMap<PartitionId, CollectionId>,
    collections: BTreeMap<CollectionId, CollectionUsage>,
    usage: Usage,
}

#[derive(Clone, Copy, Debug)]
struct Reference {
    collection: Option<CollectionId>,
    class: ObjectClass,
    is_in_use: bool,
}

impl UsageCounter {
    /// Prepares to count the bucket of these instances.
    pub fn new(instances: &[Instance], objects_at: &ObjectRoot) -> UsageCounter {
        let mut referenced = BTreeMap::new();
        let mut names = BTreeMap::new();
        let mut partitions = BTreeMap::new();
        for instance in instances {
            for object in instance.references.iter() {
                let is_in_use = instance.needs(&object) || object.need == LossImpact::Rebuilt;
                let reference = Reference { collection: object.collection, class: object.class, is_in_use };
                referenced.entry(object.path).or_insert(reference).is_in_use |= is_in_use;
            }
            for (id, collection) in instance.catalog.collections.iter().filter(|(id, _)| instance.has_collection(**id))
            {
                names.insert(*id, instance.catalog.name_of(*id));
                partitions.extend(collection.partitions.keys().map(|partition| (*partition, *id)));
            }
        }
        UsageCounter {
            prefix: objects_at.prefix(),
            referenced,
            names,
            partitions,
            collections: Default::default(),
            usage: Default::default(),
        }
    }

    /// Counts an object.
    pub fn add(&mut self, path: &str, bytes: u64, is_recent: bool) {
        count(&mut self.usage.total, bytes);
        let mut folders = path.match_indices('/').map(|(at, _)| &path[..=at]);
        let reference = self.referenced.get(path).or_else(|| folders.find_map(|folder| self.referenced.get(folder)));
        match reference.copied() {
            Some(reference) if reference.is_in_use => self.add_in_use(reference, bytes),
            Some(reference) => {
                count(&mut self.usage.dropped, bytes);
                reference.collection.into_iter().for_each(|id| count(&mut self.collection(id).dropped, bytes));
            }
            None => self.add_unreferenced(path, bytes, is_recent),
        }
    }

    /// The result.
    pub fn finish(self) -> Usage {
        let mut collections: Vec<CollectionUsage> = self.collections.into_values().collect();
        collections.sort_by_key(|one| std::cmp::Reverse(one.in_use.bytes + one.dropped.bytes + one.unreferenced.bytes));
        Usage { collections, ..self.usage }
    }

    fn add_in_use(&mut self, reference: Reference, bytes: u64) {
        count(&mut self.usage.in_use, bytes);
        count(self.usage.kinds.entry(reference.class).or_default(), bytes);
        let Some(id) = reference.collection else { return };

        let collection = self.collection(id);
        count(&mut collection.in_use, bytes);
        count(collection.kinds.entry(reference.class).or_default(), bytes);
        if let Some((database, _)) = self.names.get(&id).and_then(|name| name.split_once('.')) {
            count(self.usage.databases.entry(database.to_owned()).or_default(), bytes);
        }
    }

    fn add_unreferenced(&mut self, path: &str, bytes: u64, is_recent: bool) {
        let below = path.strip_prefix(&*self.prefix);
        let parts: Vec<&str> = below.unwrap_or(path).split('/').collect();
        let prefix = if below.is_some() { self.prefix.as_str() } else { "" };
        let folder = if parts.len() > 1 { format!("{prefix}{}/", parts[0]) } else { format!("{prefix}*") };
        if below.is_none() || !FOLDERS.contains(&parts[0]) {
            return count(self.usage.other.entry(folder).or_default(), bytes);
        }
        if is_recent {
            return count(&mut self.usage.recent, bytes);
        }

        count(&mut self.usage.unreferenced, bytes);
        count(self.usage.unreferenced_folders.entry(folder).or_default(), bytes);
        let number = |at: usize| parts.get(at).copied().and_then(canonical_number);
        let owner = match parts[0] {
            "index_files" => number(3).and_then(|partition| self.partitions.get(&PartitionId(partition)).copied()),
            "text_log" | "json_key_index_log" => number(3).map(CollectionId),
            "json_stats" => number(4).map(CollectionId),
            _ => number(1).map(CollectionId),
        };
        if let Some(id) = owner {
            count(&mut self.collection(id).unreferenced, bytes);
        }
    }

    fn collection(&mut self, id: CollectionId) -> &mut CollectionUsage {
        self.collections.entry(id).or_insert_with(|| CollectionUsage {
            id,
            name: self.names.get(&id).cloned(),
            in_use: Default::default(),
            kinds: Default::default(),
            dropped: Default::default(),
            unreferenced: Default::default(),
        })
    }
}

fn count(sum: &mut Sum, bytes: u64) {
    sum.objects += 1;
    sum.bytes = sum.bytes.saturating_add(bytes);
}
