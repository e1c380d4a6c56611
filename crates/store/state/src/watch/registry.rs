//! Watch groups, and the lookup of the groups that match the events of a revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use smallvec::SmallVec;

use super::filter::{Keys, WatchFilter};
use super::interval_map::IntervalMap;
use crate::response::Event;

/// Identifies a group of watchers with equal filters. Ids are reused after the group is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u32);

/// The events of one revision that match a group, as ascending indexes into the revision's events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Match {
    pub group: GroupId,
    /// Event indexes; never empty.
    pub events: SmallVec<[u32; 4]>,
}

/// All groups. Deterministic: the same calls in the same order return the same results.
#[derive(Debug, Default)]
pub struct Registry {
    by_filter: BTreeMap<WatchFilter, GroupId>,
    groups: Vec<Option<Group>>,
    free: Vec<GroupId>,
    exact: BTreeMap<Bytes, Groups>,
    spans: IntervalMap<Groups>,
    members: usize,
}

/// Most keys and ranges are watched with a single filter.
type Groups = SmallVec<[GroupId; 2]>;

#[derive(Debug)]
struct Group {
    filter: WatchFilter,
    members: usize,
}

impl Registry {
    /// Adds a watcher. Returns its group and whether the group is new.
    pub fn join(&mut self, filter: &WatchFilter) -> (GroupId, bool) {
        self.members += 1;
        if let Some(&id) = self.by_filter.get(filter) {
            self.group_mut(id).members += 1;
            return (id, false);
        }
        let group = Some(Group { filter: filter.clone(), members: 1 });
        let id = match self.free.pop() {
            Some(id) => {
                self.groups[id.0 as usize] = group;
                id
            }
            None => {
                self.groups.push(group);
                GroupId(self.groups.len() as u32 - 1)
            }
        };
        self.by_filter.insert(filter.clone(), id);
        match &filter.keys {
            Keys::One(key) => self.exact.entry(key.clone()).or_default().push(id),
            Keys::Span(span) => self.spans.entry(span).push(id),
        }
        (id, true)
    }

    /// Removes a watcher. Returns whether it was the last one of its group.
    ///
    /// # Panics
    /// If the group does not exist.
    pub fn leave(&mut self, id: GroupId) -> bool {
        self.members -= 1;
        let group = self.group_mut(id);
        group.members -= 1;
        if group.members > 0 {
            return false;
        }
        let filter = self.groups[id.0 as usize].take().expect("a group that was just counted").filter;
        self.by_filter.remove(&filter);
        self.free.push(id);
        match &filter.keys {
            Keys::One(key) => {
                let groups = self.exact.get_mut(key).expect("an exact group is indexed by its key");
                groups.retain(|other| *other != id);
                if groups.is_empty() {
                    self.exact.remove(key);
                }
            }
            Keys::Span(span) => {
                let groups = self.spans.get_mut(span).expect("a span group is indexed by its span");
                groups.retain(|other| *other != id);
                if groups.is_empty() {
                    self.spans.remove(span);
                }
            }
        }
        true
    }

    /// Whether there are no watchers.
    pub fn is_empty(&self) -> bool {
        self.members == 0
    }

    /// Number of watchers.
    pub fn members(&self) -> usize {
        self.members
    }

    /// Number of watchers in this group.
    ///
    /// # Panics
    /// If the group does not exist.
    pub fn members_of(&self, id: GroupId) -> usize {
        self.groups[id.0 as usize].as_ref().expect("a group that exists").members
    }

    /// The filter of a group.
    ///
    /// # Panics
    /// If the group does not exist.
    pub fn filter(&self, id: GroupId) -> &WatchFilter {
        &self.groups[id.0 as usize].as_ref().expect("a group that exists").filter
    }

    /// Returns the groups that match any of these events, ordered by group.
    pub fn matches(&self, events: &[Event]) -> SmallVec<[Match; 4]> {
        if let [event] = events {
            let mut out = SmallVec::new();
            self.groups_of(&event.kv.key, event.delete, &mut |group| {
                out.push(Match { group, events: SmallVec::from_elem(0, 1) });
            });
            out.sort_unstable_by_key(|found: &Match| found.group);
            return out;
        }
        let mut pairs: Vec<(GroupId, u32)> = Vec::new();
        for (index, event) in events.iter().enumerate() {
            self.groups_of(&event.kv.key, event.delete, &mut |group| pairs.push((group, index as u32)));
        }
        pairs.sort_unstable();
        pairs
            .chunk_by(|a, b| a.0 == b.0)
            .map(|run| Match { group: run[0].0, events: run.iter().map(|(_, index)| *index).collect() })
            .collect()
    }

    /// Visits the groups that match a change of this type to this key, in unspecified but deterministic order.
    pub fn groups_of(&self, key: &[u8], delete: bool, found: &mut impl FnMut(GroupId)) {
        let mut filtered = |groups: &Groups| {
            for &id in groups {
                if self.filter(id).filters().pass(delete) {
                    found(id);
                }
            }
        };
        if let Some(groups) = self.exact.get(key) {
            filtered(groups);
        }
        self.spans.containing(key, &mut filtered);
    }

    fn group_mut(&mut self, id: GroupId) -> &mut Group {
        self.groups[id.0 as usize].as_mut().expect("a group that exists")
    }
}
