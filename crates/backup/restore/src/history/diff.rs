//! What differs between two key spaces. All keys of both are in memory.

use std::fmt;

use eyrie_archive::key_space::KeySpace;
use eyrie_milvus_formats::history::{Deployments, MilvusEvent};
use eyrie_milvus_formats::{Layout, LossImpact, ObjectRoot, References, find_root};
use eyrie_paged::PagedMap;
use eyrie_text::{byte_size, plural, printable};
use serde::Serialize;

use crate::limits::DIFFERENT_KEYS_SHOWN;

/// The net changes from one key space to another.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Differences {
    pub milvus: Vec<Difference>,
    /// In the objects that Milvus's metadata needs.
    pub objects: ObjectDifferences,
    /// In keys of other programs.
    pub keys: KeyDifferences,
}

/// A difference in Milvus.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// A description on one line, without control characters.
    pub text: String,
    /// The details.
    #[serde(flatten)]
    pub event: MilvusEvent,
}

/// Objects that only one side needs. Sizes are those in the metadata, which has none for index files; 0 if it lacks
/// that of a log.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct ObjectDifferences {
    /// Number of objects that only the second side needs.
    pub added: u64,
    /// The size of the added objects.
    pub added_bytes: u64,
    /// Number of objects that only the first side needs.
    pub removed: u64,
    /// The size of the removed objects.
    pub removed_bytes: u64,
}

/// Keys whose existence or value differs.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct KeyDifferences {
    /// Only on the second side.
    pub added: Vec<String>,
    /// With different values.
    pub changed: Vec<String>,
    /// Only on the first side.
    pub removed: Vec<String>,
}

impl Differences {
    /// Compares everything, or only the Milvus at `root`.
    pub fn between(old: &KeySpace, new: &KeySpace, root: Option<&str>) -> Self {
        let is_wanted = |of: &str| root.is_none_or(|root| find_root([of], root).is_some());
        let old_milvus = Deployments::of(old.iter());
        let new_milvus = Deployments::of(new.iter());
        let mut milvus = Difference::between(&old_milvus, &new_milvus);
        milvus.retain(|one| is_wanted(&one.event.root));
        let old_objects = objects(old, is_wanted);
        let new_objects = objects(new, is_wanted);
        let (added, added_bytes) = only_in(&new_objects, &old_objects);
        let (removed, removed_bytes) = only_in(&old_objects, &new_objects);
        let is_other = |key: &[u8]| root.is_none() && !old_milvus.owns(key) && !new_milvus.owns(key);
        let objects = ObjectDifferences { added, added_bytes, removed, removed_bytes };
        Self { milvus, objects, keys: KeyDifferences::between(old, new, is_other) }
    }

    /// Compares only the keys with a prefix, also those of Milvus.
    pub fn of_keys(old: &KeySpace, new: &KeySpace, prefix: &[u8]) -> Self {
        Self { keys: KeyDifferences::between(old, new, |key| key.starts_with(prefix)), ..Self::default() }
    }
}

impl Difference {
    /// All differences between two states. With several deployments, the texts name theirs.
    pub fn between(old: &Deployments, new: &Deployments) -> Vec<Self> {
        let has_several = old.roots().len().max(new.roots().len()) > 1;
        let described = |event: MilvusEvent| {
            let text = if has_several { format!("{}: {event}", event.root) } else { event.to_string() };
            Self { text: printable(text), event }
        };
        old.differences(new).into_iter().map(described).collect()
    }
}

impl KeyDifferences {
    fn between(old: &KeySpace, new: &KeySpace, is_wanted: impl Fn(&[u8]) -> bool) -> Self {
        let mut keys = Self::default();
        for (key, value) in old.iter().filter(|(key, _)| is_wanted(key)) {
            match new.pairs.get(key) {
                None => keys.removed.push(printable(key)),
                Some(other) if other != value => keys.changed.push(printable(key)),
                Some(_) => {}
            }
        }
        keys.added
            .extend(new.pairs.keys().filter(|key| is_wanted(key) && !old.pairs.contains_key(*key)).map(printable));
        keys
    }
}

/// The size of each needed object; `None` for a log whose size Milvus has not recorded.
fn objects(space: &KeySpace, is_wanted: impl Fn(&str) -> bool) -> PagedMap<String, Option<u64>> {
    let mut all = PagedMap::new();
    for layout in Layout::detect(space.iter()).into_iter().filter(|layout| is_wanted(&layout.roots.root)) {
        let references = References::of(layout.roots, ObjectRoot::bucket(""), space.iter());
        let needed = references.iter().filter(|one| matches!(one.need, LossImpact::Required | LossImpact::Rebuilt));
        all.extend(needed.map(|one| (one.path, one.size.or((one.need == LossImpact::Rebuilt).then_some(0)))));
    }
    all
}

/// The number and size of the objects that only one side needs. The size is 0 unless it is known for all.
fn only_in(one: &PagedMap<String, Option<u64>>, other: &PagedMap<String, Option<u64>>) -> (u64, u64) {
    let only = one.iter().filter(|(path, _)| !other.contains_key(path));
    let add = |bytes: Option<u64>, len: Option<u64>| Some(bytes?.saturating_add(len?));
    let (count, bytes) = only.fold((0, Some(0)), |(count, bytes), (_, len)| (count + 1, add(bytes, len)));
    (count, bytes.unwrap_or(0))
}

impl fmt::Display for Differences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::default() {
            return writeln!(f, "  no differences");
        }
        self.milvus.iter().try_for_each(|one| writeln!(f, "  {}", one.text))?;
        let ObjectDifferences { added, added_bytes, removed, removed_bytes } = self.objects;
        if added + removed > 0 {
            let size = |count: u64, bytes: u64| match bytes {
                0 if count > 0 => "size not known".to_owned(),
                _ => format!("{} of binlogs", byte_size(bytes)),
            };
            let added_size = size(added, added_bytes);
            let removed_size = size(removed, removed_bytes);
            writeln!(f, "  objects: {added} added ({added_size}), {removed} removed ({removed_size})")?;
        }
        for (how, keys) in
            [("added", &self.keys.added), ("changed", &self.keys.changed), ("removed", &self.keys.removed)]
        {
            keys.iter().take(DIFFERENT_KEYS_SHOWN).try_for_each(|key| writeln!(f, "  key {how}: {key}"))?;
            if let more @ 1.. = keys.len().saturating_sub(DIFFERENT_KEYS_SHOWN) {
                writeln!(f, "  {} {how}; -w json lists all keys", plural(more as u64, "more key"))?;
            }
        }
        Ok(())
    }
}
