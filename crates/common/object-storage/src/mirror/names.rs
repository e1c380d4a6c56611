//! Determines which objects of the source the target can store under their own names. Pure.
//!
//! Object stores accept nearly any name, folders only file paths. Objects with unsupported names are reported and
//! skipped, never renamed.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{Gap, Side};
use crate::bucket::Entry;

/// The target's restrictions on names.
pub(super) struct Rules<'a> {
    /// Returns why the target can't store an object of this name, if so.
    pub(super) cannot_hold: &'a dyn Fn(&str) -> Option<&'static str>,
    /// Whether names are file paths, so that `a` and `a/b` can't both exist.
    pub(super) is_tree: bool,
}

/// The objects of a source, grouped by whether the target can store them.
#[derive(Debug, Default)]
pub(super) struct Sorted {
    /// Objects to copy.
    pub(super) fitting: Vec<Entry>,
    /// Objects that the target can't store.
    pub(super) gaps: Vec<Gap>,
    /// Number of folder markers that a target folder does not need.
    pub(super) markers: u64,
}

/// Groups the objects of the source for a target that contains `target`.
pub(super) fn sort(source: Vec<Entry>, target: &[Entry], rules: &Rules<'_>) -> Sorted {
    let mut sorted = Sorted::default();
    for entry in source {
        match (rules.cannot_hold)(&entry.key) {
            None => sorted.fitting.push(entry),
            Some(_) if rules.is_tree && entry.is_folder_marker() => sorted.markers += 1,
            Some(why) => sorted.gaps.push(gap(entry.key, why)),
        }
    }
    if rules.is_tree {
        let in_the_way = in_the_way(&sorted.fitting, target);
        sorted.leave_out(&in_the_way);
        let folders = files_and_folders(&sorted.fitting);
        sorted.leave_out(&folders);
    }
    sorted
}

impl Sorted {
    /// Moves the objects with these names to the gaps, with the given reasons.
    fn leave_out(&mut self, names: &BTreeMap<String, String>) {
        if names.is_empty() {
            return;
        }
        for entry in std::mem::take(&mut self.fitting) {
            match names.get(&entry.key) {
                Some(why) => self.gaps.push(gap(entry.key, why)),
                None => self.fitting.push(entry),
            }
        }
    }
}

fn gap(name: String, why: &str) -> Gap {
    Gap { side: Side::Source, name, why: format!("DST cannot store this name: {why}") }
}

/// Objects that conflict with the target, which has a file where a folder is needed or vice versa.
fn in_the_way(source: &[Entry], target: &[Entry]) -> BTreeMap<String, String> {
    let files: BTreeSet<&str> = target.iter().map(|entry| &*entry.key).collect();
    let folders: BTreeSet<&str> = target.iter().flat_map(|entry| folders_of(&entry.key)).collect();
    let why = |name: &str| {
        if let Some(file) = folders_of(name).find(|folder| files.contains(folder)) {
            return Some(format!("`{file}` is a file at the target, not a folder"));
        }
        (folders.contains(name)).then(|| "a folder has this name at the target".to_owned())
    };
    source.iter().filter_map(|entry| Some((entry.key.clone(), why(&entry.key)?))).collect()
}

/// Names that are both a file and a folder in the source. The folder is kept, because it can contain many objects.
fn files_and_folders(source: &[Entry]) -> BTreeMap<String, String> {
    let names: BTreeSet<&str> = source.iter().map(|entry| &*entry.key).collect();
    let both = source.iter().flat_map(|entry| folders_of(&entry.key)).filter(|folder| names.contains(folder));
    both.map(|name| {
        (name.to_owned(), "SRC also has objects below this name, and a file cannot contain other files".to_owned())
    })
    .collect()
}

/// The parent folders of a path, outermost first.
pub(super) fn folders_of(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(slash, _)| &path[..slash])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::Stat;

    fn entries(keys: &[&str]) -> Vec<Entry> {
        let stat = |len| Stat { len, ..Stat::default() };
        keys.iter()
            .map(|key| Entry { key: (*key).to_owned(), stat: stat(u64::from(!key.starts_with("empty"))) })
            .collect()
    }

    /// Sorts names for a folder that contains `target`: fitting names, gaps and number of markers.
    fn folder(source: &[&str], target: &[&str]) -> (Vec<String>, Vec<String>, u64) {
        let cannot_hold = |name: &str| name.split('/').any(str::is_empty).then_some("an empty part");
        let rules = Rules { cannot_hold: &cannot_hold, is_tree: true };
        let sorted = sort(entries(source), &entries(target), &rules);
        let fitting = sorted.fitting.into_iter().map(|entry| entry.key).collect();
        (fitting, sorted.gaps.into_iter().map(|gap| gap.name).collect(), sorted.markers)
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn an_object_store_holds_all() {
        let source = ["/c", "a", "a/b", "c", "empty/", "notes/"];
        let sorted = sort(entries(&source), &entries(&["a/b/c"]), &Rules { cannot_hold: &|_| None, is_tree: false });
        assert_eq!((sorted.fitting.len(), sorted.gaps.len(), sorted.markers), (6, 0, 0));
    }

    #[test]
    fn a_folder_holds_paths_and_needs_no_markers() {
        let (fitting, gaps, markers) = folder(&["/c", "c", "empty/", "notes/"], &[]);
        assert_eq!((fitting, gaps, markers), (names(&["c"]), names(&["/c", "notes/"]), 1));
    }

    #[test]
    fn of_a_file_and_a_folder_the_folder_stays() {
        let (fitting, gaps, _) = folder(&["a", "a/b", "a/b/c", "a/d", "a0", "ab"], &[]);
        assert_eq!((fitting, gaps), (names(&["a/b/c", "a/d", "a0", "ab"]), names(&["a", "a/b"])));
    }

    #[test]
    fn what_the_target_has_stays_as_it_is() {
        let source = ["a", "a/b", "f", "g/h", "x"];
        let (fitting, gaps, _) = folder(&source, &["a", "f/other", "g"]);
        assert_eq!((fitting, gaps), (names(&["a", "x"]), names(&["a/b", "f", "g/h"])));
    }
}
