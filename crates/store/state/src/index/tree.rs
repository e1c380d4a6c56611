//! The leaves of the index in key order: a B+ tree that knows how many keys exist below each of its entries.
//!
//! ```text
//! bounds    ""        "pods/k"     "services/"
//! tallies   900, r7   1024, r52    310, r9         live keys, last revision that created or deleted one
//! children  branch    branch       branch          on the lowest level: leaves
//! ```
//! A count at some revision takes the tally of every entry whose keys have existed unchanged since. So it visits the two ends
//! of its range, and the leaves in which keys were created or deleted later.

use std::ops::{Bound, Range};

use smallvec::SmallVec;

use super::leaf::Leaf;

/// A branch with this many entries is split. Small in tests, so that few keys make a deep tree.
const ENTRIES_MAX: usize = if cfg!(test) { 4 } else { 32 };

/// The lowest key that a leaf may have. A short one lies in the branch itself, which saves a cache miss per comparison.
pub(super) type LeafBound = SmallVec<[u8; 24]>;

/// What a count needs to know of some keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Tally {
    /// Number of keys whose newest change is not a tombstone.
    pub(super) live: usize,
    /// No later revision has created or deleted one of the keys.
    pub(super) settled_at: i64,
}

/// Each leaf has the keys from its own bound to that of the next leaf. The first bound is empty.
#[derive(Debug)]
pub(super) struct LeafTree {
    root: Branch,
}

/// Has at least one entry.
#[derive(Debug)]
struct Branch {
    bounds: Vec<LeafBound>,
    tallies: Vec<Tally>,
    children: Children,
}

#[derive(Debug)]
enum Children {
    Leaves(Vec<Leaf>),
    Branches(Vec<Branch>),
}

/// Neighbouring keys of a range.
pub(super) enum Stretch<'a> {
    /// Keys that need no visit, and the number of live ones among them.
    Counted(usize),
    /// The keys in these places of a leaf.
    Keys(&'a Leaf, Range<usize>),
}

/// The stretches of a range, in key order.
pub(super) struct Stretches<'a> {
    path: SmallVec<[Level<'a>; 6]>,
    from: &'a [u8],
    to: Bound<&'a [u8]>,
    counts_before: i64,
}

/// The entries of one branch that a range touches.
struct Level<'a> {
    branch: &'a Branch,
    left: Range<usize>,
    /// The entries in which the range begins and ends, if it does so in this branch.
    first: Option<usize>,
    last: Option<usize>,
}

impl Default for LeafTree {
    fn default() -> Self {
        Self::of(Vec::new())
    }
}

impl LeafTree {
    /// A tree of leaves that are in order and not empty.
    pub(super) fn of(leaves: Vec<Leaf>) -> Self {
        let mut leaves = leaves.into_iter();
        let first = (LeafBound::new(), leaves.next().unwrap_or_default());
        let others = leaves.map(|leaf| (leaf.key(0).to_vec().into(), leaf));
        let entries = std::iter::once(first).chain(others).map(|(bound, leaf)| (bound, leaf.tally(), leaf));

        let mut level = group(entries, Children::Leaves);
        while level.len() > 1 {
            level = group(level.into_iter().map(Branch::into_entry), Children::Branches);
        }
        Self { root: level.remove(0) }
    }

    /// The tally of all keys.
    pub(super) fn tally(&self) -> Tally {
        self.root.tally()
    }

    /// The last leaf that may have keys up to this one, with its bound, and the bound of the next leaf.
    pub(super) fn find(&self, key: Bound<&[u8]>) -> (&[u8], &Leaf, Option<&[u8]>) {
        let mut branch = &self.root;
        let mut next = None;
        loop {
            let at = branch.place(key);
            next = branch.bounds.get(at + 1).or(next);
            match &branch.children {
                Children::Branches(branches) => branch = &branches[at],
                Children::Leaves(leaves) => return (&branch.bounds[at], &leaves[at], next.map(|next| &**next)),
            }
        }
    }

    /// Changes the leaf that may have this key. `change` must keep the leaf's tally right.
    pub(super) fn update<R>(&mut self, key: &[u8], change: impl FnOnce(&mut Leaf, &mut Tally) -> R) -> R {
        self.root.update(key, change).0
    }

    /// Adds a leaf that is not empty. Its first key becomes its bound.
    pub(super) fn insert(&mut self, leaf: Leaf) {
        if let Some(second) = self.root.insert(leaf.key(0).to_vec().into(), leaf) {
            let empty = Branch { bounds: Vec::new(), tallies: Vec::new(), children: Children::Branches(Vec::new()) };
            let halves = [std::mem::replace(&mut self.root, empty), second];
            self.root = group(halves.into_iter().map(Branch::into_entry), Children::Branches).remove(0);
        }
    }

    /// Takes out the leaf with this bound, which is not the first. The leaf before it gets its range.
    pub(super) fn remove(&mut self, bound: &[u8]) -> Leaf {
        let leaf = self.root.remove(bound);
        while let Children::Branches(branches) = &mut self.root.children
            && branches.len() == 1
        {
            self.root = branches.remove(0);
        }
        leaf
    }

    /// The keys from `from` to `to`. Keys that were settled before the revision `counts_before` may be only counted.
    pub(super) fn stretches<'a>(&'a self, from: &'a [u8], to: Bound<&'a [u8]>, counts_before: i64) -> Stretches<'a> {
        let mut stretches = Stretches { path: SmallVec::new(), from, to, counts_before };
        if !matches!(to, Bound::Excluded(to) if to <= from) {
            stretches.enter(&self.root, true, to != Bound::Unbounded);
        }
        stretches
    }
}

/// Makes branches of entries that are in order. Each branch has room for a further entry.
fn group<C>(entries: impl Iterator<Item = (LeafBound, Tally, C)>, wrap: fn(Vec<C>) -> Children) -> Vec<Branch> {
    let mut entries = entries.peekable();
    let mut branches = Vec::new();
    while entries.peek().is_some() {
        let (bounds, tallies, children) = entries.by_ref().take(ENTRIES_MAX - 2).collect();
        branches.push(Branch { bounds, tallies, children: wrap(children) });
    }
    branches
}

impl Branch {
    fn into_entry(self) -> (LeafBound, Tally, Self) {
        (self.bounds[0].clone(), self.tally(), self)
    }

    fn tally(&self) -> Tally {
        self.tallies.iter().copied().sum()
    }

    /// The last entry that may have keys up to this one.
    fn place(&self, key: Bound<&[u8]>) -> usize {
        let later = &self.bounds[1..];
        match key {
            Bound::Included(key) => later.partition_point(|bound| **bound <= *key),
            Bound::Excluded(key) => later.partition_point(|bound| **bound < *key),
            Bound::Unbounded => later.len(),
        }
    }

    /// Also returns the leaf's tally before and after the change.
    fn update<R>(&mut self, key: &[u8], change: impl FnOnce(&mut Leaf, &mut Tally) -> R) -> (R, Tally, Tally) {
        let at = self.place(Bound::Included(key));
        let tally = &mut self.tallies[at];
        match &mut self.children {
            Children::Leaves(leaves) => {
                let before = *tally;
                (change(&mut leaves[at], tally), before, *tally)
            }
            Children::Branches(branches) => {
                let (result, before, after) = branches[at].update(key, change);
                tally.live = tally.live + after.live - before.live;
                tally.settled_at = tally.settled_at.max(after.settled_at);
                (result, before, after)
            }
        }
    }

    /// Returns the second half of this branch, if it had to be split.
    fn insert(&mut self, bound: LeafBound, leaf: Leaf) -> Option<Self> {
        let at = self.place(Bound::Included(&bound));
        let (bound, tally) = match &mut self.children {
            Children::Leaves(leaves) => {
                let tally = leaf.tally();
                leaves.insert(at + 1, leaf);
                (bound, tally)
            }
            Children::Branches(branches) => {
                let second = branches[at].insert(bound, leaf);
                self.tallies[at] = branches[at].tally();
                let (bound, tally, second) = second?.into_entry();
                branches.insert(at + 1, second);
                (bound, tally)
            }
        };
        self.bounds.insert(at + 1, bound);
        self.tallies.insert(at + 1, tally);
        (self.bounds.len() >= ENTRIES_MAX).then(|| self.split())
    }

    fn split(&mut self) -> Self {
        let children = match &mut self.children {
            Children::Leaves(leaves) => Children::Leaves(take_second_half(leaves)),
            Children::Branches(branches) => Children::Branches(take_second_half(branches)),
        };
        Self { bounds: take_second_half(&mut self.bounds), tallies: take_second_half(&mut self.tallies), children }
    }

    /// May leave this branch without entries. Branches are not merged, since each is small beside its leaves.
    fn remove(&mut self, bound: &[u8]) -> Leaf {
        let at = self.place(Bound::Included(bound));
        let leaf = match &mut self.children {
            Children::Leaves(leaves) => take_out(leaves, at),
            Children::Branches(branches) => {
                let leaf = branches[at].remove(bound);
                if let Some(first) = branches[at].bounds.first() {
                    self.bounds[at].clone_from(first);
                    self.tallies[at] = branches[at].tally();
                    return leaf;
                }
                take_out(branches, at);
                leaf
            }
        };
        take_out(&mut self.bounds, at);
        take_out(&mut self.tallies, at);
        leaf
    }
}

fn take_second_half<T>(items: &mut Vec<T>) -> Vec<T> {
    let second = items.split_off(items.len() / 2);
    items.shrink_to_fit();
    second
}

fn take_out<T>(items: &mut Vec<T>, at: usize) -> T {
    let item = items.remove(at);
    items.shrink_to(2 * items.len());
    item
}

impl<'a> Stretches<'a> {
    fn enter(&mut self, branch: &'a Branch, has_first: bool, has_last: bool) {
        let first = has_first.then(|| branch.place(Bound::Included(self.from)));
        let last = has_last.then(|| branch.place(self.to));
        let left = first.unwrap_or(0)..last.map_or(branch.bounds.len(), |last| last + 1);
        self.path.push(Level { branch, left, first, last });
    }

    fn places_in(&self, leaf: &Leaf, is_first: bool, is_last: bool) -> Range<usize> {
        let begin = if is_first { leaf.find(self.from).unwrap_or_else(|place| place) } else { 0 };
        let end = match self.to {
            Bound::Included(to) if is_last => leaf.find(to).map_or_else(|place| place, |place| place + 1),
            Bound::Excluded(to) if is_last => leaf.find(to).unwrap_or_else(|place| place),
            _ => leaf.len(),
        };
        begin..end
    }
}

impl<'a> Iterator for Stretches<'a> {
    type Item = Stretch<'a>;

    fn next(&mut self) -> Option<Stretch<'a>> {
        loop {
            let level = self.path.last_mut()?;
            let Some(at) = level.left.next() else {
                self.path.pop();
                continue;
            };
            let branch = level.branch;
            let is_first = level.first == Some(at);
            let is_last = level.last == Some(at);

            let tally = branch.tallies[at];
            if !is_first && !is_last && tally.settled_at < self.counts_before {
                return Some(Stretch::Counted(tally.live));
            }
            match &branch.children {
                Children::Branches(branches) => self.enter(&branches[at], is_first, is_last),
                Children::Leaves(leaves) => {
                    return Some(Stretch::Keys(&leaves[at], self.places_in(&leaves[at], is_first, is_last)));
                }
            }
        }
    }
}

impl std::iter::Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), |sum, next| Self {
            live: sum.live + next.live,
            settled_at: sum.settled_at.max(next.settled_at),
        })
    }
}
