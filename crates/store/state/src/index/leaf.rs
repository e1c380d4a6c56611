//! Neighbouring keys with their histories, in a few allocations.
//!
//! Keys mostly share long prefixes, such as `/registry/pods/` or Milvus's `by-dev/meta/`. A leaf stores it once:
//! ```text
//! prefix  by-dev/meta/datacoord-meta/s/4712
//! rests   83/1|83/2|90/7     ends  4, 8, 12     histories  h, h, h
//! ```

use std::ops::Range;

use smallvec::SmallVec;

use super::history::{Compacted, History, Mark};
use super::tree::Tally;

/// Maximum number of keys in a leaf. Larger leaves take a little less memory, but more time to insert a key.
pub(super) const KEYS_MAX: usize = 32;
/// Maximum size of the rests in bytes, so that an insertion moves little. A single key may be longer: it is all prefix.
const RESTS_LEN_MAX: usize = 4 << 10;

/// See the module. The keys are in order, each once.
#[derive(Debug, Default)]
pub(super) struct Leaf {
    prefix: SmallVec<[u8; 16]>,
    rests: Vec<u8>,
    ends: Vec<u32>,
    histories: Vec<History>,
}

/// A key of the index.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key<'a> {
    prefix: &'a [u8],
    rest: &'a [u8],
}

impl Key<'_> {
    /// A copy in one piece.
    pub(crate) fn to_vec(self) -> Vec<u8> {
        [self.prefix, self.rest].concat()
    }
}

impl Leaf {
    /// A leaf of keys in order. Each is `prefix` and one of `rests`; the first and the last may have more in common.
    pub(super) fn of<'a>(
        prefix: &[u8],
        rests: impl Iterator<Item = &'a [u8]> + Clone,
        mut histories: Vec<History>,
    ) -> Leaf {
        let (Some(first), Some(last)) = (rests.clone().next(), rests.clone().last()) else { return Leaf::default() };
        // All keys between two that share a prefix share it too.
        let common = &first[..common_len(first, last)];
        let mut leaf = Leaf {
            prefix: [prefix, common].concat().into(),
            rests: Vec::with_capacity(rests.clone().map(|rest| rest.len() - common.len()).sum()),
            ends: Vec::with_capacity(histories.len()),
            histories: Vec::new(),
        };
        for rest in rests {
            leaf.rests.extend_from_slice(&rest[common.len()..]);
            leaf.ends.push(end(leaf.rests.len()));
        }
        histories.shrink_to_fit();
        leaf.histories = histories;
        leaf
    }

    pub(super) fn len(&self) -> usize {
        self.histories.len()
    }

    pub(super) fn key(&self, at: usize) -> Key<'_> {
        Key { prefix: &self.prefix, rest: self.rest(at) }
    }

    pub(super) fn history(&self, at: usize) -> &History {
        &self.histories[at]
    }

    pub(super) fn history_mut(&mut self, at: usize) -> &mut History {
        &mut self.histories[at]
    }

    pub(super) fn tally(&self) -> Tally {
        let of_key =
            |history: &History| Tally { live: usize::from(history.live().is_some()), settled_at: history.settled_at() };
        self.histories.iter().map(of_key).sum()
    }

    /// The keys in these places.
    pub(super) fn entries(&self, places: Range<usize>) -> impl Iterator<Item = (Key<'_>, &History)> {
        places.map(|at| (self.key(at), &self.histories[at]))
    }

    /// The place of a key, or the one where it would be inserted.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(rest) = key.strip_prefix(&*self.prefix) else {
            return Err(if key < &*self.prefix { 0 } else { self.len() });
        };
        let mut from = 0;
        let mut to = self.len();
        while from < to {
            let middle = from.midpoint(to);
            match self.rest(middle).cmp(rest) {
                std::cmp::Ordering::Less => from = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => to = middle,
            }
        }
        Err(from)
    }

    /// Inserts a key where [`Leaf::find`] did not find it. Returns the keys for a new leaf behind this one, if they would be too
    /// many or too long for one.
    pub(super) fn insert(&mut self, at: usize, key: &[u8], history: History) -> Option<Leaf> {
        let common = common_len(&self.prefix, key);
        // Without the prefix, the key belongs before or behind all others.
        let longer = (self.prefix.len() - common) * self.len();
        let is_apart = longer > 0 && self.rests.len() + longer > RESTS_LEN_MAX;
        // Keys often come in order. Leaves are then full, not half empty.
        let is_next = at == self.len() && self.len() >= KEYS_MAX;
        if self.len() == 0 || is_apart || is_next {
            let new = Leaf::of(b"", std::iter::once(key), vec![history]);
            return match (self.len(), at) {
                (0, _) => {
                    *self = new;
                    None
                }
                (_, 0) => Some(std::mem::replace(self, new)),
                _ => Some(new),
            };
        }
        self.shorten_prefix(common);
        let rest = &key[common..];
        let begin = at.checked_sub(1).map_or(0, |before| self.ends[before] as usize);
        reserve(&mut self.rests, rest.len());
        reserve(&mut self.ends, 1);
        reserve(&mut self.histories, 1);
        let old_len = self.rests.len();
        let behind = begin + rest.len();
        self.rests.resize(old_len + rest.len(), 0);
        self.rests.copy_within(begin..old_len, behind);
        self.rests[begin..behind].copy_from_slice(rest);
        self.ends[at..].iter_mut().for_each(|place| *place += end(rest.len()));
        self.ends.insert(at, end(behind));
        self.histories.insert(at, history);
        (self.len() > KEYS_MAX || self.rests.len() > RESTS_LEN_MAX).then(|| self.split())
    }

    /// Compacts the histories from place `from` on, as [`super::KeyIndex::compact`] does. `visited` counts keys. Returns the
    /// first key that was not finished.
    pub(super) fn compact(
        &mut self,
        from: usize,
        revision: i64,
        budget: usize,
        visited: &mut usize,
        dropped: &mut Vec<Mark>,
    ) -> Option<Box<[u8]>> {
        let mut removed = Vec::new();
        let mut next = None;
        for at in from..self.len() {
            if *visited >= budget || dropped.len() >= budget {
                next = Some(at);
                break;
            }
            *visited += 1;
            match self.histories[at].compact(revision, budget - dropped.len(), dropped) {
                Compacted::Kept => {}
                Compacted::Removed => removed.push(at),
                Compacted::More => {
                    next = Some(at);
                    break;
                }
            }
        }
        let next = next.map(|at| self.key(at).to_vec().into());
        if !removed.is_empty() {
            self.remove(&removed);
        }
        next
    }

    /// Adds the keys of the next leaf.
    pub(super) fn append(&mut self, next: Leaf) {
        if next.len() == 0 {
            return;
        }
        let keys = self.entries(0..self.len()).chain(next.entries(0..next.len()));
        let names: Vec<_> = keys.map(|(key, _)| key.to_vec()).collect();
        let mut histories = std::mem::take(&mut self.histories);
        histories.extend(next.histories);
        *self = Leaf::of(b"", names.iter().map(Vec::as_slice), histories);
    }

    fn rest(&self, at: usize) -> &[u8] {
        let begin = at.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.rests[begin as usize..self.ends[at] as usize]
    }

    /// Removes the second half and returns it.
    fn split(&mut self) -> Leaf {
        let middle = self.len() / 2;
        let len = self.len();
        let behind = self.histories.split_off(middle);
        let second = Leaf::of(&self.prefix, (middle..len).map(|at| self.rest(at)), behind);
        let histories = std::mem::take(&mut self.histories);
        *self = Leaf::of(&self.prefix, (0..middle).map(|at| self.rest(at)), histories);
        second
    }

    /// Removes the keys in these places, which are in order.
    fn remove(&mut self, places: &[usize]) {
        let is_kept = |at: &usize| places.binary_search(at).is_err();
        let kept: Vec<_> = (0..self.len()).filter(is_kept).collect();
        let histories = std::mem::take(&mut self.histories).into_iter().enumerate();
        let histories = histories.filter(|(at, _)| is_kept(at)).map(|(_, history)| history).collect();
        *self = Leaf::of(&self.prefix, kept.iter().map(|at| self.rest(*at)), histories);
    }

    fn shorten_prefix(&mut self, len: usize) {
        let moved = &self.prefix[len..];
        if moved.is_empty() {
            return;
        }
        let mut rests = Vec::with_capacity(self.rests.len() + moved.len() * (self.len() + 1));
        for at in 0..self.len() {
            rests.extend_from_slice(moved);
            rests.extend_from_slice(self.rest(at));
        }
        (1..).zip(&mut self.ends).for_each(|(count, place)| *place += end(moved.len() * count));
        self.rests = rests;
        self.prefix = SmallVec::from_slice(&self.prefix[..len]);
    }
}

/// The common prefix of two keys.
pub(crate) fn common_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// Makes room, with little to spare: most leaves change rarely.
fn reserve<T>(vec: &mut Vec<T>, more: usize) {
    if vec.capacity() - vec.len() < more {
        vec.reserve_exact(more + vec.len() / 8);
    }
}

fn end(len: usize) -> u32 {
    u32::try_from(len).expect("keys are below 2 GiB, and a leaf has only one that is long")
}
