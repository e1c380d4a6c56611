//! The names of the bucket: lookups, listings, and what is not exported yet. Only changed names are in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use eyrie_paged::{PagedMap, PagedSet};

use super::Object;
use crate::bucket::PendingExport;
use crate::cache::Wanted;
use crate::limits::{ORIGIN_NAMES_AT_ONCE, READ_AHEAD_NAMES, READ_AHEAD_OBJECTS};
use crate::origin::{Origin, OriginObject};

pub(crate) struct Names {
    origin: Arc<dyn Origin>,
    /// Each written or deleted name with its version, which is above 0. Deleted names stay, without an object.
    changed: BTreeMap<Arc<str>, (u64, Option<Arc<Object>>)>,
    /// The changed names that are not exported.
    pending: BTreeSet<Arc<str>>,
    export: Export,
}

/// How far the origin's objects are exported. Their version is 0.
enum Export {
    /// Nothing is exported in this run; earlier ones have exported these.
    Earlier(PagedSet<String>),
    /// These unchanged objects are left, with their sizes and the sum of those.
    Begun(PagedMap<String, u64>, u64),
}

/// One page of a listing.
#[derive(Default)]
pub(crate) struct Page {
    pub(crate) objects: Vec<(String, Arc<Object>)>,
    pub(crate) prefixes: Vec<String>,
    /// The last name, if more follow.
    pub(crate) next: Option<String>,
}

impl Names {
    pub(super) fn new(origin: Arc<dyn Origin>) -> Self {
        Self { origin, changed: BTreeMap::new(), pending: BTreeSet::new(), export: Export::Earlier(PagedSet::new()) }
    }

    pub(crate) fn get(&self, key: &str) -> Option<Arc<Object>> {
        match self.changed.get(key) {
            Some((_, object)) => object.clone(),
            None => self.origin.objects_from(key, 1).pop().filter(|found| found.key == key).map(|one| named(one).1),
        }
    }

    pub(crate) fn has_had(&self, key: &str) -> bool {
        self.changed.contains_key(key) || self.get(key).is_some()
    }

    /// Returns the written object that is replaced.
    pub(super) fn set(&mut self, key: &str, version: u64, object: Option<Arc<Object>>) -> Option<Arc<Object>> {
        self.export.remove(key);
        let key = Arc::<str>::from(key);
        self.pending.insert(key.clone());
        self.changed.insert(key, (version, object))?.1
    }

    pub(crate) fn newest_version(&self) -> u64 {
        self.changed.values().map(|(version, _)| *version).max().unwrap_or(0)
    }

    /// Has no effect if the object has changed since that version.
    pub(super) fn set_exported(&mut self, key: &str, version: u64) {
        match (self.changed.get(key), &mut self.export) {
            (Some((current, _)), _) if *current == version => {
                self.pending.remove(key);
            }
            (Some(_), _) => {}
            (None, Export::Earlier(exported)) => exported.extend([key.to_owned()]),
            (None, begun) => begun.remove(key),
        }
    }

    /// Finds what is left to export: what is not recorded as exported, and what `is_missing` nevertheless.
    pub(crate) fn begin_export(&mut self, is_missing: impl Fn(&str, u64) -> bool) {
        let missing =
            self.changed.iter().filter(|(key, (_, one))| one.as_ref().is_some_and(|one| is_missing(key, one.len)));
        self.pending.extend(missing.map(|(key, _)| key.clone()));

        let is_left = |one: &OriginObject| !self.export.has(&one.key) || is_missing(&one.key, one.len);
        let mut left = PagedMap::new();
        let mut bytes = 0;
        for object in self.unchanged_from("").filter(is_left) {
            bytes += object.len;
            left.insert(object.key, object.len);
        }
        self.export = Export::Begun(left, bytes);
    }

    pub(crate) fn has_exports(&self) -> bool {
        let of_origin = match &self.export {
            Export::Earlier(exported) => !exported.is_empty(),
            Export::Begun(..) => true,
        };
        of_origin || self.pending.len() < self.changed.len()
    }

    /// The writes and deletions that are not exported.
    pub(crate) fn pending_changes(&self) -> impl Iterator<Item = PendingExport> {
        self.pending.iter().map(|key| {
            let (version, object) = self.changed[key].clone();
            PendingExport { key: key.to_string(), object, version }
        })
    }

    /// The first unchanged object of the origin after this name that is not exported.
    pub(crate) fn next_only_in_origin(&self, after: &str) -> Option<PendingExport> {
        let key = match &self.export {
            Export::Begun(left, _) => left.iter_from(after).map(|(key, _)| key).find(|key| key != after),
            Export::Earlier(exported) => {
                self.unchanged_from(after).map(|one| one.key).find(|key| key != after && !exported.contains(key))
            }
        }?;
        Some(PendingExport { object: Some(self.get(&key)?), key, version: 0 })
    }

    /// The number and the size of such objects, once the export has begun.
    pub(crate) fn only_in_origin(&self) -> Option<(u64, u64)> {
        match &self.export {
            Export::Begun(left, bytes) => Some((left.len() as u64, *bytes)),
            Export::Earlier(_) => None,
        }
    }

    /// Lists up to `max` objects and common prefixes that follow `after`.
    pub(crate) fn list(&self, prefix: &str, delimiter: &str, after: &str, max: usize) -> Page {
        let mut page = Page::default();
        let mut last = after.to_owned();
        let mut rest = self.from(prefix.max(after));
        while let Some((key, object)) = rest.next().filter(|(key, _)| key.starts_with(prefix)) {
            let end = if delimiter.is_empty() { None } else { key[prefix.len()..].find(delimiter) };
            let common = end.map(|at| &key[..prefix.len() + at + delimiter.len()]);
            let name = common.unwrap_or(&key);
            if key.as_str() > after && name != last {
                if page.objects.len() + page.prefixes.len() == max {
                    page.next = (max > 0).then_some(last);
                    break;
                }
                match common {
                    Some(common) => page.prefixes.push(common.to_owned()),
                    None => page.objects.push((key.clone(), object)),
                }
                name.clone_into(&mut last);
            }
            let behind = common.filter(|_| name == last).map(|common| format!("{common}{}", char::MAX));
            if let Some(behind) = behind.filter(|behind| *behind > key) {
                rest = self.from(&behind);
            }
        }
        page
    }

    /// How to read an object of the origin.
    pub(crate) fn wanted(&self, key: &str, object: &Object) -> Wanted {
        let exported = !self.changed.contains_key(key) && self.export.has(key);
        Wanted { key: key.to_owned(), block: None, len: object.len, exported, verification: object.verification }
    }

    /// The origin's objects that follow a numbered one in its folder: `a_9` precedes `a_10`.
    pub(crate) fn following(&self, key: &str) -> Vec<Wanted> {
        let stem = key.trim_end_matches(|letter: char| letter.is_ascii_digit());
        let number = |key: &str| key[stem.len()..].parse::<u64>().ok();
        let Some(current) = number(key) else { return Vec::new() };
        let others = self.unchanged_from(stem).take_while(|other| other.key.starts_with(stem)).take(READ_AHEAD_NAMES);
        let mut next: Vec<_> = others.filter(|other| number(&other.key) > Some(current)).collect();
        next.sort_by_key(|other| number(&other.key));
        next.into_iter().take(READ_AHEAD_OBJECTS).map(named).map(|(key, object)| self.wanted(&key, &object)).collect()
    }

    /// All objects from this name on.
    fn from<'a>(&'a self, first: &str) -> impl Iterator<Item = (String, Arc<Object>)> + use<'a> {
        let changed = self.changed.range::<str, _>((Bound::Included(first), Bound::Unbounded));
        let mut written = changed.filter_map(|(key, (_, object))| Some((key.to_string(), object.clone()?))).peekable();
        let mut unchanged = self.unchanged_from(first).map(named).peekable();
        std::iter::from_fn(move || match (written.peek(), unchanged.peek()) {
            (Some((one, _)), Some((other, _))) if other < one => unchanged.next(),
            (Some(_), _) => written.next(),
            (None, _) => unchanged.next(),
        })
    }

    /// The origin's objects from this name on, without those that were replaced or deleted.
    fn unchanged_from<'a>(&'a self, first: &str) -> impl Iterator<Item = OriginObject> + use<'a> {
        let mut next = first.to_owned();
        let mut len = 1;
        let batches = std::iter::from_fn(move || {
            // most callers need only a few
            len = (len * 4).min(ORIGIN_NAMES_AT_ONCE);
            let batch = self.origin.objects_from(&next, len);
            next = format!("{}\0", batch.last()?.key);
            Some(batch)
        });
        batches.flatten().filter(|object| !self.changed.contains_key(object.key.as_str()))
    }
}

impl Export {
    /// Whether an unchanged object of the origin is exported.
    fn has(&self, key: &str) -> bool {
        match self {
            Self::Earlier(exported) => exported.contains(key),
            Self::Begun(left, _) => !left.contains_key(key),
        }
    }

    /// Takes an object out of what is left.
    fn remove(&mut self, key: &str) {
        if let Self::Begun(left, bytes) = self {
            *bytes -= left.remove(key).unwrap_or(0);
        }
    }
}

fn named(object: OriginObject) -> (String, Arc<Object>) {
    let OriginObject { key, len, etag, modified_ms, verification } = object;
    let attributes = super::Attributes::default();
    (key, Arc::new(Object { len, etag, modified_ms, attributes, blobs: Vec::new(), verification }))
}
