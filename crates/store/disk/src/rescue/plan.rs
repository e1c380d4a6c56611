//! Chooses the newest state that can be recovered. No I/O.
//!
//! ```text
//! 1  the log from its first entry        exact, and verified by checksums
//! 2  each complete database + the log    exact; gaps are first closed from step 1 and from other members
//! 3  a damaged database, if it is newer  what is left of it, corrected by the log
//! 4  the log after its gaps              unconditional writes only
//! ```

use std::cmp::Reverse;
use std::collections::BTreeSet;

use eyrie_state::{Bucket, FatalError, MemTables, Position, record};
use eyrie_text::plural;

use super::database::{self, BEGIN, Database, Gap, History, has_other_keys, is_same_history};
use super::limits::{FOREIGN_DIFFERENCES_MIN, LOST_LEASE_TTL_SECS};
use super::log::Origin;
use super::merge::{ClusterLog, check_same_store};
use super::read::Directory;
use super::replay::{Replay, add_lost_leases};
use super::report::{RescueReport, StoreFormat};
use super::{RescueRequest, last_writes, verdict};
use crate::{Error, ErrorKind};

const AUTH_BUCKETS: [Bucket; 3] = [Bucket::Auth, Bucket::AuthUsers, Bucket::AuthRoles];

/// The IDs of cluster and member, if the log still has them.
type Owner = Option<(u64, u64)>;

/// A database, with what other copies say about it.
struct Candidate {
    database: Database,
    /// Which directory it is from.
    directory: usize,
    owner: Owner,
    /// Records that are equal in an independent copy.
    confirmed: BTreeSet<Position>,
    /// Records that differ in another copy, and that nothing confirms.
    disputed: Vec<Position>,
}

struct Planner<'a> {
    format: StoreFormat,
    log: ClusterLog<'a>,
    candidates: Vec<Candidate>,
}

/// Recovers the store from what is left of its directories.
pub(super) fn recover(
    mut directories: Vec<Directory>,
    request: &RescueRequest,
) -> Result<(RescueReport, MemTables), Error> {
    check_same_store(&directories)?;
    let described: Vec<_> = directories.iter().map(verdict::describe).collect();
    let format = directories.iter().find(|dir| dir.has_data()).map_or(StoreFormat::Eyrie, |dir| dir.format);

    let mut candidates = Vec::new();
    for (directory, dir) in directories.iter_mut().enumerate() {
        let owner = dir.log.owner;
        let new = |database| Candidate { database, directory, owner, confirmed: BTreeSet::new(), disputed: Vec::new() };
        candidates.extend(dir.databases.drain(..).map(new));
    }
    let applied: Vec<(u64, u64)> = candidates.iter().filter_map(|candidate| candidate.database.applied).collect();
    let newest = candidates.iter().map(|candidate| candidate.database.newest()).max().unwrap_or(1);
    let log = ClusterLog::new(directories.iter().map(|dir| &dir.log).collect(), &applied);

    let mut planner = Planner { format, log, candidates };
    let replay = planner.recover(request).map_err(|cause| Error::new(ErrorKind::NotRescuable, cause.to_string()))?;
    verdict::judge(replay, &planner.log, described, newest, request)
}

impl Planner<'_> {
    fn recover(&mut self, request: &RescueRequest) -> Result<Replay, FatalError> {
        let (mut exact, assumed) = match self.replay_from_founding()? {
            Some(replay) if replay.is_exact => (Some(replay), None),
            other => (None, other),
        };
        self.repair_databases(exact.as_ref());

        // An exact state from one database can complete a newer one, which is then tried in the second round.
        let mut damaged = None;
        self.candidates.sort_by_key(|candidate| (candidate.disputed.len(), Reverse(candidate.database.applied)));
        let mut is_tried = vec![false; self.candidates.len()];
        for _ in 0..2 {
            exact.iter().for_each(|exact| self.splice_databases(exact));
            for (candidate, is_tried) in self.candidates.iter().zip(&mut is_tried) {
                let may_improve = exact.as_ref().is_none_or(|best| self.may_improve(best, &candidate.database));
                if !candidate.database.is_complete() || !may_improve || std::mem::replace(is_tried, true) {
                    continue;
                }
                let replay = self.replay_from_complete(candidate)?;
                let best = if replay.is_exact { &mut exact } else { &mut damaged };
                if best.as_ref().is_none_or(|best: &Replay| rank(&replay) > rank(best)) {
                    *best = Some(replay);
                }
            }
        }

        let mut replay = match exact {
            Some(exact) if request.exact_only => exact,
            exact => self.choose_inexact(exact, damaged, assumed)?,
        };
        if replay.uses_log && !request.exact_only {
            replay.advance_over_gaps(&self.log)?;
        }
        if replay.uses_log && request.uncommitted {
            replay.apply_uncommitted(&self.log)?;
        }
        Ok(replay)
    }

    /// Replays the log from the cluster's first entry, unless the store had data before it.
    fn replay_from_founding(&self) -> Result<Option<Replay>, FatalError> {
        let Some(founding) = self.log.founding().filter(|founding| founding.origin != Origin::Restored) else {
            return Ok(None);
        };
        let mut replay = Replay::empty(self.format, Some(founding))?;
        replay.advance(&self.log)?;
        replay.notes.push(format!("the log was replayed from its beginning to entry {}", replay.position.0));

        let history = replay.history();
        let same = |candidate: &Candidate| is_same_history(&history, &candidate.database.history);
        let evidence: Vec<bool> = self.candidates.iter().filter_map(same).collect();
        let is_older = |candidate: &Candidate| has_other_keys(&history, &candidate.database.history);
        if evidence.contains(&false) || self.candidates.iter().any(is_older) {
            return Ok(None);
        }
        if founding.origin == Origin::Unknown && evidence.is_empty() {
            if self.log.highest_compaction() > replay.revision() {
                return Ok(None);
            }
            replay.doubt_conditional_writes(&self.log);
            let why = "nothing shows that the store began empty: if it was restored or migrated, the keys of that time \
                       are missing, and transactions may have taken another branch than they did";
            replay.lose_exactness(None, why.into());
        }
        Ok(Some(replay))
    }

    /// Verifies and completes each database with the others, and with a replay of the log.
    fn repair_databases(&mut self, exact: Option<&Replay>) {
        let verified = exact.map(Replay::history).unwrap_or_default();
        // A record that one database has got from another is no second copy of it.
        let unchecked = self.candidates.iter().filter(|candidate| !candidate.database.has_checksums);
        let originals: Vec<(Owner, History)> =
            unchecked.map(|candidate| (candidate.owner, candidate.database.history.clone())).collect();

        for index in 0..self.candidates.len() {
            let mut candidate = self.candidates.remove(index);
            let others: Vec<&Candidate> =
                self.candidates.iter().filter(|other| other.directory != candidate.directory).collect();
            others.iter().for_each(|other| candidate.database.complete_from(&other.database));

            if !candidate.database.has_checksums {
                candidate.verify(&verified, &originals);
            }
            self.candidates.insert(index, candidate);
        }
    }

    /// Puts an exact history in place of the beginning of each database that has gaps.
    fn splice_databases(&mut self, exact: &Replay) {
        for candidate in self.candidates.iter_mut().filter(|candidate| !candidate.database.gaps.is_empty()) {
            let history = exact.history();
            candidate.database.splice(&history, exact.revision());
            let is_verified =
                |at: &Position| !exact.unverified.contains(at) && candidate.database.history.get(at) == history.get(at);
            candidate.confirmed.extend(history.keys().copied().filter(is_verified));
        }
    }

    fn may_improve(&self, best: &Replay, database: &Database) -> bool {
        let reach = database.applied.map_or(0, |(index, _)| self.log.reach(index));
        reach > best.position.0 || database.newest() > best.revision()
    }

    fn replay_from_complete(&self, candidate: &Candidate) -> Result<Replay, FatalError> {
        let Candidate { database, disputed, .. } = candidate;
        let mut replay = Replay::of(self.format, database)?;
        let name = &database.name;
        let revision = replay.revision();
        replay.notes.push(format!("revisions up to {revision} are from {name}"));

        let applied = self.log.entries_up_to(replay.position.0);
        let comparison = replay.compare(&database.history, &applied);
        replay.unverified = candidate.unverified(&comparison.confirmed);
        let differences = comparison.corrections.len();
        if differences > 0
            && (database.has_checksums || differences >= comparison.confirmed.len().max(FOREIGN_DIFFERENCES_MIN))
        {
            replay.uses_log = false;
            replay
                .missing
                .push(format!("the log contradicts {name}, and was not used: the two may belong to different stores"));
            return Ok(replay);
        }

        if differences > 0 {
            replay.correct(&comparison)?;
            let why = format!(
                "{name} differs from the log in {}; the log's values were used",
                plural(differences as u64, "key")
            );
            replay.lose_exactness(None, why);
        }
        let doubt = |at: &Position| {
            let (tombstone, bytes) = database.history.get(at)?;
            record::key_value(bytes, true).ok().filter(|_| *tombstone || replay.unverified.contains(at))
        };
        let doubted: Vec<_> = disputed.iter().filter_map(doubt).collect();
        if !doubted.is_empty() {
            replay.lose_exactness(
                None,
                format!("the members' databases disagree about {}", plural(doubted.len() as u64, "key")),
            );
            replay.doubtful_keys.extend(doubted.into_iter().map(|pair| pair.key));
        }
        if !database.has_checksums && self.is_ahead_of_its_position(database) {
            replay.lose_exactness(None, format!("{name} contains writes that follow its recorded position in the log"));
        }

        if replay.is_exact {
            replay.advance(&self.log)?;
        }
        Ok(replay)
    }

    /// Whether only an entry after the database's position has written its newest value.
    fn is_ahead_of_its_position(&self, database: &Database) -> bool {
        let newest = database.history.values().rev().find(|(tombstone, _)| !tombstone);
        let pair = newest.and_then(|(_, bytes)| record::key_value(bytes, false).ok());
        let (Some(pair), Some((index, _))) = (pair, database.applied) else { return false };

        let committed = &self.log.committed;
        !last_writes::puts(committed.range(..=index).rev().map(|(_, entry)| *entry), &pair)
            && last_writes::puts(committed.range(index + 1..).map(|(_, entry)| *entry), &pair)
    }

    /// The newest of the exact state and the inexact ones. `damaged` is from a database that seemed complete.
    fn choose_inexact(
        &self,
        exact: Option<Replay>,
        damaged: Option<Replay>,
        assumed: Option<Replay>,
    ) -> Result<Replay, FatalError> {
        let best = match (exact, damaged) {
            (Some(exact), Some(damaged)) if damaged.position.0 <= exact.position.0 => Some(exact),
            (exact, damaged) => damaged.or(exact),
        };

        let is_newer = |database: &Database| match (&best, database.applied) {
            (None, _) => true,
            (Some(best), Some((index, _))) => index > best.position.0,
            (Some(best), None) => database.newest() > best.revision(),
        };
        let newer = self
            .candidates
            .iter()
            .filter(|candidate| !candidate.database.is_complete() && is_newer(&candidate.database));
        let newest = newer
            .max_by_key(|Candidate { database, .. }| (database.newest(), database.applied, database.history.len()));
        match (newest, best.or(assumed)) {
            (Some(candidate), best) => self.replay_from_damaged(candidate, best.as_ref()),
            (None, Some(best)) => Ok(best),
            (None, None) => {
                let mut replay = Replay::empty(self.format, self.log.founding())?;
                let why = "no database is left, and the log does not begin with an empty store: keys, leases and users \
                           that the log does not mention are missing";
                replay.lose_exactness(None, why.into());
                Ok(replay)
            }
        }
    }

    /// `older` is the best other state.
    fn replay_from_damaged(&self, candidate: &Candidate, older: Option<&Replay>) -> Result<Replay, FatalError> {
        let mut database = candidate.database.clone();
        self.candidates.iter().for_each(|other| database.fill_from(&other.database.history));

        let mut missing = describe_gaps(&database);
        let exact_revision = database.exact_revision();
        let has_users = |database: &Database| AUTH_BUCKETS.iter().all(|bucket| database.buckets.contains_key(bucket));
        let has_copy = older.is_some() || self.candidates.iter().any(|other| has_users(&other.database));
        self.replace_lost_buckets(&mut database, older, &mut missing);

        let mut replay = Replay::of(self.format, &database)?;
        replay.are_users_lost = !has_copy;
        replay.notes.push(format!("revisions up to {} are from what is left of {}", replay.revision(), database.name));
        (replay.is_exact, replay.exact_revision, replay.missing) = (false, exact_revision, missing);

        // Without its position, the database is compared with the complete log, if that is at least as new.
        if database.applied.is_none() {
            let last = self.log.committed.last_key_value().map(|(index, entry)| (*index, entry.term));
            replay.position = last.unwrap_or_default();
            replay.uses_log = self.log.has_intact_end();
        }
        let applied = if replay.uses_log { self.log.entries_up_to(replay.position.0) } else { Vec::new() };
        let comparison = replay.compare(&database.history, &applied);
        replay.unverified = candidate.unverified(&comparison.confirmed);
        replay.correct(&comparison)?;
        if !comparison.corrections.is_empty() {
            replay.notes.push(format!(
                "the log supplied the last write of {}",
                plural(comparison.corrections.len() as u64, "key")
            ));
        }
        Ok(replay)
    }

    /// Takes lost small buckets from an older state, or leaves them empty.
    fn replace_lost_buckets(&self, database: &mut Database, older: Option<&Replay>, missing: &mut Vec<String>) {
        let groups: [(&[Bucket], &str); 3] =
            [(&AUTH_BUCKETS, "users and roles"), (&[Bucket::Lease], "leases"), (&[Bucket::Members], "members")];
        for (buckets, what) in groups {
            let has_all = |database: &Database| buckets.iter().all(|bucket| database.buckets.contains_key(bucket));
            if has_all(database) {
                continue;
            }

            let copies = self.candidates.iter().map(|other| &other.database).filter(|other| has_all(other));
            let copy = copies.max_by_key(|other| other.applied);
            for bucket in buckets {
                let of_older = older.map(|older| database::rows_of(older.state.tables(), *bucket));
                let rows = copy.map(|copy| copy.buckets[bucket].clone()).or(of_older);
                database.buckets.insert(*bucket, rows.unwrap_or_default());
            }
            missing.push(match copy.is_some() || older.is_some() {
                true => format!("the {what} come from an older state: later changes may be missing"),
                false => format!("the {what} are lost"),
            });
        }

        let leases = add_lost_leases(database);
        if leases > 0 {
            missing.push(format!(
                "{} that keys refer to had to be recreated, with a TTL of {LOST_LEASE_TTL_SECS} s",
                plural(leases as u64, "lease")
            ));
        }
    }
}

impl Candidate {
    /// Checks the records of etcd's database against a replay of the log, and against all databases as they were read.
    fn verify(&mut self, verified: &History, originals: &[(Owner, History)]) {
        for (at, record) in &mut self.database.history {
            let copies: Vec<_> =
                originals.iter().filter_map(|(owner, history)| Some((*owner, history.get(at)?))).collect();
            let shared_by = |are_two: fn(Owner, Owner) -> bool| {
                let is_shared =
                    |one: &&(Owner, _)| copies.iter().any(|other| are_two(one.0, other.0) && one.1 == other.1);
                copies.iter().find(is_shared).map(|(_, copy)| *copy)
            };

            if let Some(right) = verified.get(at).or_else(|| shared_by(are_two_members)) {
                record.clone_from(right);
                self.confirmed.insert(*at);
            } else if copies.iter().any(|(owner, copy)| *owner != self.owner && **copy != *record) {
                if let Some(likely) = shared_by(|one, other| one != other) {
                    record.clone_from(likely);
                }
                self.disputed.push(*at);
            }
        }

        if self.database.gaps.is_empty()
            && let Some(at) = self.database.find_broken_version()
        {
            self.database.gaps.push(Gap { after: BEGIN, before: at });
        }
    }

    /// The last records of the keys that neither a copy nor the log has confirmed.
    fn unverified(&self, confirmed_keys: &BTreeSet<bytes::Bytes>) -> BTreeSet<Position> {
        if self.database.has_checksums {
            return BTreeSet::new();
        }
        let live = database::live_records(&self.database.history).into_iter();
        live.filter(|(key, at)| !confirmed_keys.contains(key) && !self.confirmed.contains(at))
            .map(|(_, at)| at)
            .collect()
    }
}

/// Copies of one member's directory share its damage, and a directory without its log may be a copy of any other.
fn are_two_members(one: Owner, other: Owner) -> bool {
    one.is_some() && other.is_some() && one != other
}

/// Later is better, and of equal states the better verified one.
fn rank(replay: &Replay) -> (i64, u64, Reverse<usize>) {
    (replay.revision(), replay.position.0, Reverse(replay.unverified.len()))
}

fn describe_gaps(database: &Database) -> Vec<String> {
    let name = &database.name;
    let first = database.gaps.iter().map(|gap| gap.after.main).min();
    let last = database.gaps.iter().map(|gap| gap.before).max();
    let effect = "keys may be missing, have an older value, or exist although they were deleted";

    let mut missing = Vec::new();
    if let (Some(first), Some(last)) = (first, last) {
        let end = if last == database::END { "its last".to_owned() } else { last.main.to_string() };
        missing.push(format!("{name} has lost writes between revision {} and {end}: {effect}", first.max(1)));
    }
    if database.applied.is_none() || database.compacted().is_none() {
        missing.push(format!("{name} has lost its position in the log, or its compaction revision"));
    }
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_that_one_member_supplies_to_another_is_not_confirmed_by_it() {
        let at = Position { main: 2, sub: 0 };
        let candidate = |member: u8| {
            let mut database = Database::new("db", false);
            database.applied = Some((5, 2));
            database.buckets.insert(Bucket::Meta, Vec::new());
            let owner = Some((1, member.into()));
            Candidate { database, directory: member.into(), owner, confirmed: BTreeSet::new(), disputed: Vec::new() }
        };
        let mut candidates = vec![candidate(0), candidate(1)];
        candidates[0].database.gaps.push(Gap::ALL);
        candidates[1].database.push(at, false, "only here".into());

        let mut planner = Planner { format: StoreFormat::Etcd, log: ClusterLog::new(Vec::new(), &[]), candidates };
        planner.repair_databases(None);
        for candidate in &planner.candidates {
            assert!(candidate.database.history.contains_key(&at) && candidate.confirmed.is_empty());
        }
    }
}
