//! All names of the bucket in memory: lookups, listings, and which changes are not exported yet.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::Object;
use crate::bucket::PendingExport;
use crate::cache::Wanted;
use crate::limits::{READ_AHEAD_NAMES, READ_AHEAD_OBJECTS};

/// The names.
#[derive(Default)]
pub(crate) struct Names {
    /// Each name with its version, which is 0 for the origin's objects. Deleted names stay, without an object.
    all: BTreeMap<Arc<str>, (u64, Option<Arc<Object>>)>,
    pending: BTreeSet<Arc<str>>,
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
    pub(crate) fn get(&self, key: &str) -> Option<Arc<Object>> {
        self.all.get(key)?.1.clone()
    }

    pub(crate) fn has_had(&self, key: &str) -> bool {
        self.all.contains_key(key)
    }

    /// Returns the replaced object.
    pub(super) fn set(&mut self, key: &str, version: u64, object: Option<Arc<Object>>) -> Option<Arc<Object>> {
        let key = Arc::<str>::from(key);
        self.pending.insert(key.clone());
        self.all.insert(key, (version, object))?.1
    }

    pub(crate) fn newest_version(&self) -> u64 {
        self.all.values().map(|(version, _)| *version).max().unwrap_or(0)
    }

    /// Has no effect if the object has changed since that version.
    pub(super) fn set_exported(&mut self, key: &str, version: u64) {
        if self.all.get(key).is_some_and(|(current, _)| *current == version) {
            self.pending.remove(key);
        }
    }

    /// Marks objects as not exported.
    pub(crate) fn export_again(&mut self, is_missing: impl Fn(&str, u64) -> bool) {
        let missing =
            self.all.iter().filter(|(key, (_, one))| one.as_ref().is_some_and(|one| is_missing(key, one.len)));
        self.pending.extend(missing.map(|(key, _)| key.clone()));
    }

    pub(crate) fn has_exports(&self) -> bool {
        self.pending.len() < self.all.len()
    }

    pub(crate) fn pending(&self) -> impl Iterator<Item = PendingExport> {
        self.pending.iter().map(|key| {
            let (version, object) = self.all[key].clone();
            PendingExport { key: key.to_string(), object, version }
        })
    }

    /// Lists up to `max` objects and common prefixes that follow `after`.
    pub(crate) fn list(&self, prefix: &str, delimiter: &str, after: &str, max: usize) -> Page {
        let (mut page, mut last) = (Page::default(), after);
        let mut rest = self.from(prefix.max(after));
        while let Some((key, object)) = rest.next().filter(|(key, _)| key.starts_with(prefix)) {
            let end = key[prefix.len()..].find(delimiter).filter(|_| !delimiter.is_empty());
            let common = end.map(|at| &key[..prefix.len() + at + delimiter.len()]);
            let name = common.unwrap_or(key);
            if key > after && name != last {
                if page.objects.len() + page.prefixes.len() == max {
                    page.next = (max > 0).then(|| last.to_owned());
                    break;
                }
                match common {
                    Some(common) => page.prefixes.push(common.to_owned()),
                    None => page.objects.push((key.to_owned(), object.clone())),
                }
                last = name;
            }
            let behind = common.filter(|_| name == last).map(|common| format!("{common}{}", char::MAX));
            if let Some(behind) = behind.filter(|behind| behind.as_str() > key) {
                rest = self.from(&behind);
            }
        }
        page
    }

    /// How to read an object of the origin.
    pub(crate) fn wanted(&self, key: &str, object: &Object) -> Wanted {
        let is_unchanged = self.all.get(key).is_some_and(|(version, _)| *version == 0);
        Wanted { key: key.to_owned(), len: object.len, exported: is_unchanged && !self.pending.contains(key) }
    }

    /// The origin's objects that follow a numbered one in its folder: `a_9` precedes `a_10`.
    pub(crate) fn following(&self, key: &str) -> Vec<Wanted> {
        let stem = key.trim_end_matches(|letter: char| letter.is_ascii_digit());
        let number = |key: &str| key[stem.len()..].parse::<u64>().ok();
        let Some(current) = number(key) else { return Vec::new() };
        let others = self.from(stem).take_while(|(other, _)| other.starts_with(stem)).take(READ_AHEAD_NAMES);
        let mut next: Vec<_> =
            others.filter(|(other, one)| one.is_of_origin() && number(other) > Some(current)).collect();
        next.sort_by_key(|(other, _)| number(other));
        next.into_iter().take(READ_AHEAD_OBJECTS).map(|(key, object)| self.wanted(key, object)).collect()
    }

    fn from<'a>(&'a self, first: &str) -> impl Iterator<Item = (&'a str, &'a Arc<Object>)> + use<'a> {
        let rest = self.all.range::<str, _>((Bound::Included(first), Bound::Unbounded));
        rest.filter_map(|(key, (_, object))| Some((&**key, object.as_ref()?)))
    }
}
