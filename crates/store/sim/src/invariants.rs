//! Invariants that must hold at all times. The first violation ends the run.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use eyrie_raft::{Entry, RaftStatus};
use eyrie_state::LeaseId;

use crate::network::Time;

/// Everything that the invariants depend on.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    /// Disables the checks, so that the history checks must find violations.
    pub(crate) disabled: bool,
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// Term and checksum of each committed entry.
    committed: BTreeMap<u64, (u64, u32)>,
    /// Revision and hash of the state after an entry.
    hashes: BTreeMap<u64, (i64, u32)>,
    /// For each lease: until when it was promised, and when its revocation was first applied.
    leases: BTreeMap<LeaseId, (Time, Option<Time>)>,
    promises: usize,
}

/// What the invariants were checked on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counts {
    /// Terms with a leader.
    pub leaders: usize,
    /// Committed entries.
    pub committed: usize,
    /// Entries after which the members' hashes were compared.
    pub hashes: usize,
    /// Acknowledged grants and renewals of leases.
    pub promises: usize,
}

impl Invariants {
    /// Invariants that check nothing.
    pub(crate) fn disabled() -> Self {
        Self { disabled: true, ..Self::default() }
    }

    /// There is at most one leader per term.
    pub(crate) fn check_leader(&mut self, member: u64, status: RaftStatus) -> Result<()> {
        if status.is_leader && !self.disabled {
            let known = *self.leaders.entry(status.term).or_insert(member);
            ensure!(known == member, "members {known} and {member} both lead in term {}", status.term);
        }
        Ok(())
    }

    /// Committed entries never change and are equal on all members.
    pub(crate) fn check_committed(&mut self, member: u64, entry: &Entry) -> Result<()> {
        let content = (entry.term, crc32c::crc32c(&entry.data));
        let known = *self.committed.entry(entry.index).or_insert(content);
        ensure!(
            known == content || self.disabled,
            "entry {} was committed as {known:?}, but as {content:?} on member {member}",
            entry.index
        );
        Ok(())
    }

    /// Members with the same applied index have the same state.
    pub(crate) fn check_state(&mut self, member: u64, index: u64, revision: i64, hash: u32) -> Result<()> {
        let state = (revision, hash);
        let known = *self.hashes.entry(index).or_insert(state);
        ensure!(
            known == state || self.disabled,
            "the state after entry {index} was {known:?}, but is {state:?} on member {member}",
        );
        Ok(())
    }

    /// A client was promised that its lease lasts until this time.
    pub(crate) fn check_promised(&mut self, id: LeaseId, until: Time) -> Result<()> {
        self.promises += 1;
        let (promised, _) = self.leases.entry(id).or_default();
        *promised = until.max(*promised);
        self.check_lease(id)
    }

    /// The revocation of a lease was applied. Clients never revoke, so it has expired.
    pub(crate) fn check_revoked(&mut self, id: LeaseId, now: Time) -> Result<()> {
        self.leases.entry(id).or_default().1.get_or_insert(now);
        self.check_lease(id)
    }

    /// The leader of a new term would let a lease expire at this time, unless it is renewed.
    pub(crate) fn check_deadline(&self, term: u64, id: LeaseId, deadline: Time) -> Result<()> {
        let is_newest = self.leaders.last_key_value().is_some_and(|(newest, _)| *newest == term);
        let promised = self.leases.get(&id).map_or(0, |(promised, _)| *promised);
        ensure!(
            deadline >= promised || !is_newest,
            "lease {} was promised until {promised}, but the leader of term {term} ends it at {deadline}",
            id.0
        );
        Ok(())
    }

    fn check_lease(&self, id: LeaseId) -> Result<()> {
        let (promised, revoked) = self.leases[&id];
        let early = revoked.filter(|revoked| *revoked < promised && !self.disabled);
        ensure!(early.is_none(), "lease {} was promised until {promised}, but ended at {}", id.0, early.unwrap_or(0));
        Ok(())
    }

    /// Index and term of the last committed entry.
    pub(crate) fn last_committed(&self) -> (u64, u64) {
        self.committed.last_key_value().map_or((0, 0), |(index, (term, _))| (*index, *term))
    }

    /// A member continues alone, and may lead in a term that it has not heard of.
    pub(crate) fn forget_leaders(&mut self) {
        self.leaders.clear();
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            leaders: self.leaders.len(),
            committed: self.committed.len(),
            hashes: self.hashes.len(),
            promises: self.promises,
        }
    }
}
