//! Checks that directories belong to one store, and combines their logs.
//!
//! Equal cluster IDs prove little: they are computed from peer URLs and a token, so every store with default settings
//! has the same one. The content is compared, too.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_state::{Bucket, Command, parse_member_key};

use super::database::is_same_history;
use super::log::{Action, Commits, Founding, LogEntry, MemberLog};
use super::read::Directory;
use crate::{Error, ErrorKind};

/// The logs of all members.
pub(super) struct ClusterLog<'a> {
    /// The entries that are known to be committed. Some may be missing.
    pub committed: BTreeMap<u64, &'a LogEntry>,
    /// The highest index that is known to be committed.
    pub commit: u64,
    logs: Vec<&'a MemberLog>,
}

impl<'a> ClusterLog<'a> {
    /// `applied` are the positions of the databases.
    pub(super) fn new(logs: Vec<&'a MemberLog>, applied: &[(u64, u64)]) -> Self {
        let mut commits = Commits::default();
        logs.iter().for_each(|log| commits.extend(&log.commits));
        for (index, term) in applied {
            // etcd stores the position without a checksum, so a log must confirm it.
            if logs.iter().any(|log| log.entries.get(index).is_some_and(|entry| entry.term == *term)) {
                commits.add(*index, *term);
            }
        }

        let entries = logs.iter().flat_map(|log| &log.entries);
        let committed = entries.filter(|(index, entry)| commits.contains(**index, entry.term));
        let commit = logs.iter().map(|log| log.commit).chain(applied.iter().map(|(index, _)| *index)).max();
        Self { committed: committed.map(|(index, entry)| (*index, entry)).collect(), commit: commit.unwrap_or(0), logs }
    }

    /// The beginning of the log. If one member shows that the store was restored, it was.
    pub(super) fn founding(&self) -> Option<&'a Founding> {
        self.logs.iter().filter_map(|log| log.founding.as_ref()).max_by_key(|founding| founding.origin)
    }

    /// The last index up to which committed entries follow `index` without a gap.
    pub(super) fn reach(&self, index: u64) -> u64 {
        (index..u64::MAX).find(|index| !self.committed.contains_key(&(index + 1))).unwrap_or(index)
    }

    /// The committed entries up to `index` that no gap separates from it, in order.
    pub(super) fn entries_up_to(&self, index: u64) -> Vec<&'a LogEntry> {
        let mut entries: Vec<_> = (1..=index).rev().map_while(|index| self.committed.get(&index).copied()).collect();
        entries.reverse();
        entries
    }

    /// The entry after `(index, term)` that a majority of the voters has. The cluster may have acknowledged it before
    /// a commit index was stored, and cannot have committed another one in its place.
    pub(super) fn next_of_majority(&self, (index, term): (u64, u64), voters: &[u64]) -> Option<&'a LogEntry> {
        let next = index + 1;
        let mut held = Vec::new();
        for log in &self.logs {
            // Nobody replaces the entries of a single voter. Those of others may have been replaced in a damaged place.
            let is_final = voters.len() == 1 || (!log.is_end_lost && log.intact_from.is_some_and(|from| from <= next));
            if is_final && let (Some(voter), Some(entry)) = (self.voter_of(log, voters), next_in(log, index, term)) {
                held.push((voter, entry));
            }
        }

        let holders = |entry: &LogEntry| {
            held.iter()
                .filter(|(_, other)| other.is_same(entry))
                .map(|(voter, _)| *voter)
                .collect::<BTreeSet<_>>()
                .len()
        };
        held.iter().map(|(_, entry)| *entry).find(|entry| holders(entry) > voters.len() / 2)
    }

    /// The entries after `(index, term)` in the log that would win an election.
    pub(super) fn uncommitted(&self, (mut index, mut term): (u64, u64)) -> Vec<&'a LogEntry> {
        let last = |log: &&&MemberLog| log.entries.last_key_value().map(|(index, entry)| (entry.term, *index));
        let continuing = self.logs.iter().filter(|log| next_in(log, index, term).is_some());
        let Some(log) = continuing.max_by_key(last).filter(|_| index >= self.commit) else { return Vec::new() };

        let mut entries = Vec::new();
        while let Some(entry) = next_in(log, index, term) {
            entries.push(entry);
            (index, term) = (index + 1, entry.term);
        }
        entries
    }

    /// The highest number of requests in one log that follow `(index, term)`, and are not known to be committed.
    /// A member that was killed within a heartbeat of an acknowledged write may have the entry, but not its commit.
    pub(super) fn count_uncommitted(&self, (index, term): (u64, u64)) -> usize {
        let count = |log: &&MemberLog| {
            let later = log.entries.range(index + 1..).filter(|(index, _)| !self.committed.contains_key(index));
            later.filter(|(_, entry)| entry.term >= term && entry.action != Action::Nothing).count()
        };
        self.logs.iter().map(count).max().unwrap_or(0)
    }

    /// The number of voters whose log has its end. Each has every entry that this voter has acknowledged.
    pub(super) fn count_intact_ends(&self, voters: &[u64]) -> usize {
        let intact = self.logs.iter().filter(|log| !log.is_end_lost);
        intact.filter_map(|log| self.voter_of(log, voters)).collect::<BTreeSet<_>>().len()
    }

    /// The store had reached this revision, even if all its databases are lost.
    pub(super) fn highest_compaction(&self) -> i64 {
        let revisions = self.committed.values().filter_map(|entry| match &entry.action {
            Action::Apply(request) => match request.command {
                Command::Compact { revision } => Some(revision.0),
                _ => None,
            },
            _ => None,
        });
        // A request for an absurd revision was refused.
        revisions.filter(|revision| *revision < i64::MAX / 4).max().unwrap_or(0)
    }

    /// Whether a log has its end, and no committed entry is known after it.
    pub(super) fn has_intact_end(&self) -> bool {
        self.logs.iter().any(|log| !log.is_end_lost && log.last_index() >= self.commit)
    }

    fn voter_of(&self, log: &MemberLog, voters: &[u64]) -> Option<u64> {
        match (log.owner, voters) {
            (Some((_, member)), _) => voters.contains(&member).then_some(member),
            (None, [only]) if self.logs.len() == 1 => Some(*only),
            (None, _) => None,
        }
    }
}

/// The entry of a log that continues the one at `index` with `term`.
fn next_in(log: &MemberLog, index: u64, term: u64) -> Option<&LogEntry> {
    let continues = log.entries.get(&index).is_none_or(|previous| previous.term == term);
    log.entries.get(&(index + 1)).filter(|entry| continues && entry.term >= term)
}

/// Refuses directories that belong to different stores, or of which nothing shows that they belong to the same.
pub(super) fn check_same_store(directories: &[Directory]) -> Result<(), Error> {
    let refuse = |what: String| {
        Error::new(ErrorKind::NotRescuable, what)
            .advise("check one directory at a time with --dry-run, then pass only the directories of one store")
    };
    let dirs: Vec<&Directory> = directories.iter().filter(|dir| dir.has_data()).collect();

    // Directories with the same number are known to belong together.
    let mut groups: Vec<usize> = (0..dirs.len()).collect();
    for (first, one) in dirs.iter().enumerate() {
        for (second, other) in dirs.iter().enumerate().skip(first + 1) {
            let names = format!("{} and {}", one.path.display(), other.path.display());
            let is_same =
                compare(one, other).map_err(|why| refuse(format!("{names} belong to different stores: {why}")))?;
            if is_same {
                let kept = groups[first];
                let joined = groups[second];
                groups.iter_mut().filter(|group| **group == joined).for_each(|group| *group = kept);
            }
        }
    }

    match groups.iter().position(|group| *group != groups[0]) {
        None => Ok(()),
        Some(alone) => Err(refuse(format!(
            "nothing that is left in {} and {} shows that they belong to the same store",
            dirs[0].path.display(),
            dirs[alone].path.display()
        ))),
    }
}

/// Whether something shows that two directories belong together. The error says what shows the opposite.
fn compare(one: &Directory, other: &Directory) -> Result<bool, String> {
    if one.format != other.format {
        return Err("one is etcd's, the other Eyrie's".into());
    }
    if let (Some((first, _)), Some((second, _))) = (one.log.owner, other.log.owner)
        && first != second
    {
        return Err(format!("their cluster IDs are {first:x} and {second:x}"));
    }
    if let (Some(first), Some(second)) = (&one.peers, &other.peers) {
        let differs = |(member, mark)| second.founders.get(member).is_some_and(|known| known != mark);
        if first.fork != second.fork || first.founders.iter().any(differs) {
            return Err("their clusters were created separately, or one continued with --force-new-cluster".into());
        }
    }

    let mut has_common_content = compare_logs(&one.log, &other.log)?;
    for (first, second) in
        one.databases.iter().flat_map(|first| other.databases.iter().map(move |second| (first, second)))
    {
        match is_same_history(&first.history, &second.history) {
            Some(false) => return Err("their databases have different keys at the same revisions".into()),
            Some(true) => has_common_content = true,
            None => {}
        }
    }

    let are_two_members = match (one.log.owner, other.log.owner) {
        (Some(first), Some(second)) => first != second,
        _ => lists_as_peer(one, other) || lists_as_peer(other, one),
    };
    Ok(has_common_content || are_two_members)
}

/// Whether two logs have a write in common.
fn compare_logs(one: &MemberLog, other: &MemberLog) -> Result<bool, String> {
    let mut has_common_write = false;
    for (index, first) in &one.entries {
        let Some(second) = other.entries.get(index) else { continue };
        let are_committed = one.commits.contains(*index, first.term) && other.commits.contains(*index, second.term);
        if first.is_same(second) {
            has_common_write |= !super::last_writes::touched_keys(&first.action).is_empty();
        } else if first.term == second.term || are_committed {
            return Err(format!("their logs differ at entry {index}"));
        }
    }
    Ok(has_common_write)
}

/// Whether a database of `one` has several members, and the owner of `other` is among them.
fn lists_as_peer(one: &Directory, other: &Directory) -> bool {
    let Some((_, member)) = other.log.owner else { return false };
    let mut lists = one.databases.iter().filter_map(|database| database.buckets.get(&Bucket::Members));
    lists.any(|rows| {
        rows.len() > 1 && rows.iter().any(|(key, _)| parse_member_key(key).is_some_and(|id| id.0 == member))
    })
}
