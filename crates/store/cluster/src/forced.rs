//! Continuing alone, after all other members are permanently lost.
//!
//! ```text
//! checks ─▶ tables: the only voter ─▶ tables: the log's entries up to its last membership change, without those changes
//! ```
//! The log is not rewritten, and each step is a change of the tables. After a crash, the same plan does what is left.

use eyrie_raft::{Entry, EntryKind};
use eyrie_state::{
    Applied, AuthoredCommand, Bucket, DecodeError, FatalError, LogIndex, Member, MemberId, State, TableOp, Tables,
    Term, member_json, member_key, record,
};

/// What has to change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForcedPlan<'a> {
    /// The members that are given up.
    pub others: Vec<Member>,
    /// The rows that make this member the only voter. To be written at once.
    pub rows: Vec<TableOp>,
    /// The entries for [`apply_without_changes`], afterwards. Consensus would add members again with them.
    pub entries: &'a [Entry],
}

/// Why a member cannot continue alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The member was removed from the cluster.
    Removed,
    /// The member was added, but has not received the cluster's data yet.
    NoData,
}

/// Why an entry was not applied.
#[derive(Debug)]
pub enum ApplyError {
    /// The entry with this index cannot be read.
    Unreadable(u64, DecodeError),
    /// The state machine has stopped.
    Fatal(FatalError),
}

impl ForcedPlan<'_> {
    /// Whether the member is the only voter already, and will remain so.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.entries.is_empty()
    }
}

/// Plans the change for the member `own`, whose tables contain `members` and the entries up to `applied`.
///
/// # Errors
/// Nothing must be changed.
pub fn plan<'a>(own: MemberId, members: &[Member], applied: u64, log: &'a [Entry]) -> Result<ForcedPlan<'a>, Refusal> {
    let member = members.iter().find(|member| member.id == own).ok_or(Refusal::Removed)?;
    let others: Vec<Member> = members.iter().filter(|member| member.id != own).cloned().collect();
    if applied == 0 && !others.is_empty() {
        return Err(Refusal::NoData);
    }

    let key = |id: MemberId| member_key(id).into_bytes().into();
    let mut rows = Vec::new();
    for other in &others {
        rows.push(TableOp::Delete { bucket: Bucket::Members, key: key(other.id) });
        rows.push(TableOp::Put {
            bucket: Bucket::MembersRemoved,
            key: key(other.id),
            value: record::MEMBER_REMOVED.into(),
        });
    }
    if member.learner {
        let value = member_json(&Member { learner: false, ..member.clone() }).into_bytes().into();
        rows.push(TableOp::Put { bucket: Bucket::Members, key: key(own), value });
    }

    let unapplied = &log[log.partition_point(|entry| entry.index <= applied)..];
    let count = unapplied.iter().rposition(|entry| entry.kind == EntryKind::Membership).map_or(0, |last| last + 1);
    Ok(ForcedPlan { others, rows, entries: &unapplied[..count] })
}

/// Applies an entry of the plan; a membership change does nothing. Returns the outcome of a command.
///
/// # Errors
/// The member must stop.
pub fn apply_without_changes<T: Tables>(state: &mut State<T>, entry: &Entry) -> Result<Option<Applied>, ApplyError> {
    let index = LogIndex(entry.index);
    let term = Term(entry.term);
    if entry.kind == EntryKind::Membership || entry.data.is_empty() {
        return state.apply_noop(index, term).map(|()| None).map_err(ApplyError::Fatal);
    }
    let command =
        AuthoredCommand::decode(entry.data.clone()).map_err(|error| ApplyError::Unreadable(index.0, error))?;
    state.apply_unanswered(index, term, command).map(Some).map_err(ApplyError::Fatal)
}

#[cfg(test)]
mod tests {
    use eyrie_state::{Change, Command, Put};

    use super::*;
    use crate::testing::{member, tables};

    #[test]
    fn a_learner_becomes_the_only_voter_and_keeps_the_writes_in_its_log() {
        let own = MemberId(2);
        let members = [member(1), Member { learner: true, ..member(2) }];
        let put = Command::Put(Put { key: "k".into(), ..Put::default() }).encode();
        let entry = |index, kind| Entry { index, term: 1, kind, data: put.clone().into() };
        let log = [entry(2, EntryKind::Normal), entry(3, EntryKind::Membership), entry(4, EntryKind::Normal)];

        let first = plan(own, &members, 1, &log).unwrap();
        let mut tables = tables(&members);
        tables.stage(Change { applied: None, ops: first.rows }).unwrap();
        let mut state = State::open(tables).unwrap();
        apply_without_changes(&mut state, &first.entries[0]).unwrap();

        let left: Vec<Member> = state.members().cloned().collect();
        let after_crash = plan(own, &left, 2, &log).unwrap();
        assert_eq!((&after_crash.rows[..], after_crash.entries), (&[][..], &log[1..2]));
        assert_eq!((left, state.key_count()), (vec![member(2)], 1));
    }

    #[test]
    fn a_member_without_data_or_membership_is_refused() {
        assert_eq!(plan(MemberId(2), &[member(1), member(2)], 0, &[]), Err(Refusal::NoData));
        assert_eq!(plan(MemberId(2), &[member(1)], 5, &[]), Err(Refusal::Removed));
    }
}
