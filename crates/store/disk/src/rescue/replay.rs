//! Applies log entries to a recovered state with the store's own state machine, and tracks how far that is exact.

use std::collections::BTreeSet;

use bytes::Bytes;
use eyrie_state::record::{AUTH_REVISION, LeaseRow};
use eyrie_state::{
    Author, AuthoredCommand, Bucket, Change, Command, DeleteRange, FatalError, KeyRange, LeaseId, LogIndex, MemTables,
    Member, MemberId, Position, Put, State, TableOp, Tables, Term, member_json, member_key,
};
use eyrie_text::plural;

use super::database::{self, Database, History};
use super::last_writes::{self, Comparison, Write};
use super::limits::LOST_LEASE_TTL_SECS;
use super::log::{Action, Founding, LogEntry};
use super::merge::ClusterLog;
use super::report::StoreFormat;
use crate::etcd::requests;

/// A recovered state, and what is known about it.
pub(super) struct Replay {
    pub state: State<MemTables>,
    format: StoreFormat,
    /// Index and term of the last entry that was applied or skipped.
    pub position: (u64, u64),
    /// Whether the store had exactly this state.
    pub is_exact: bool,
    /// Every write up to this revision is in the state.
    pub exact_revision: Option<i64>,
    /// Whether the log continues the database.
    pub uses_log: bool,
    /// Records of etcd's database that nothing has confirmed.
    pub unverified: BTreeSet<Position>,
    /// Whether no copy of the users and roles was left.
    pub are_users_lost: bool,
    pub uncommitted_applied: usize,
    pub doubtful_keys: BTreeSet<Bytes>,
    pub missing: Vec<String>,
    pub notes: Vec<String>,
}

impl Replay {
    /// The empty store before the first entry of a cluster.
    pub(super) fn empty(format: StoreFormat, founding: Option<&Founding>) -> Result<Self, FatalError> {
        let mut database = Database::default();
        let member = |id: &u64| {
            let id = MemberId(*id);
            let member = Member { id, name: String::new(), peer_urls: vec![], client_urls: vec![], learner: false };
            (member_key(id).into(), member_json(&member).into())
        };
        database.buckets.insert(Bucket::Members, founding.iter().flat_map(|start| &start.voters).map(member).collect());
        database.buckets.insert(Bucket::Auth, vec![(AUTH_REVISION.into(), 1_u64.to_be_bytes().to_vec().into())]);
        database.applied = founding.map(|start| (start.index, 1));
        Self::of(format, &database)
    }

    /// The state in a database, which is taken as exact.
    pub(super) fn of(format: StoreFormat, database: &Database) -> Result<Self, FatalError> {
        let mut ops = Vec::new();
        for (at, (tombstone, record)) in &database.history {
            ops.push(TableOp::PutRecord { at: *at, tombstone: *tombstone, record: record.clone() });
        }
        for (bucket, rows) in &database.buckets {
            ops.extend(rows.iter().cloned().map(|(key, value)| TableOp::Put { bucket: *bucket, key, value }));
        }
        let mut tables = MemTables::default();
        tables.stage(Change { applied: None, ops })?;

        let state = State::open(tables)?;
        Ok(Self {
            exact_revision: Some(state.revision().0),
            state,
            format,
            position: database.applied.unwrap_or_default(),
            is_exact: true,
            uses_log: true,
            unverified: BTreeSet::new(),
            are_users_lost: false,
            uncommitted_applied: 0,
            doubtful_keys: BTreeSet::new(),
            missing: Vec::new(),
            notes: Vec::new(),
        })
    }

    pub(super) fn revision(&self) -> i64 {
        self.state.revision().0
    }

    pub(super) fn history(&self) -> History {
        database::history_of(self.state.tables())
    }

    pub(super) fn voters(&self) -> Vec<u64> {
        self.state.members().filter(|member| !member.learner).map(|member| member.id.0).collect()
    }

    /// Records that the state is exact only up to a revision, and why.
    pub(super) fn lose_exactness(&mut self, exact_revision: Option<i64>, why: String) {
        self.is_exact = false;
        self.exact_revision = self.exact_revision.min(exact_revision);
        self.missing.push(why);
    }

    /// Applies entries up to the first that is missing, or whose effect is not certain.
    pub(super) fn advance(&mut self, log: &ClusterLog<'_>) -> Result<(), FatalError> {
        while let Some((entry, is_committed)) = self.next_entry(log) {
            match &entry.action {
                Action::Nothing => {}
                Action::Unknown(_) => break,
                Action::Apply(request) if self.is_refusal_uncertain(request) => break,
                Action::Apply(request) => {
                    self.apply(self.with_etcds_author(request))?;
                    self.uncommitted_applied += usize::from(!is_committed);
                }
            }
            self.position = (self.position.0 + 1, entry.term);
        }

        if self.is_exact {
            self.exact_revision = Some(self.revision());
        }
        Ok(())
    }

    /// Applies all remaining committed entries, although writes before them are missing. A transaction with conditions
    /// is skipped: on this state it could take the branch that it did not take.
    pub(super) fn advance_over_gaps(&mut self, log: &ClusterLog<'_>) -> Result<(), FatalError> {
        let mut lost = 0;
        let mut skipped = 0;
        let mut applied = 0;
        let first = self.position.0 + 1;
        loop {
            let later = log.committed.range(self.position.0 + 1..).next().map(|(index, entry)| (*index, *entry, true));
            let next = || self.next_entry(log).map(|(entry, is_committed)| (self.position.0 + 1, entry, is_committed));
            let Some((index, entry, is_committed)) = later.or_else(next) else { break };
            lost += index - self.position.0 - 1;
            self.position = (index, entry.term);

            let Action::Apply(request) = &entry.action else {
                skipped += usize::from(entry.action != Action::Nothing);
                continue;
            };
            let writes = last_writes::touched_keys(&entry.action);
            if self.apply_on_inexact_state(request)? {
                applied += 1;
                self.uncommitted_applied += usize::from(!is_committed);
            } else if !writes.is_empty() {
                skipped += 1;
                self.doubtful_keys.extend(writes.iter().map(first_key));
            }
        }

        self.is_exact &= applied == 0;
        if lost > 0 {
            let last = self.position.0;
            self.missing.push(format!("the log is missing {} between {first} and {last}", plural(lost, "entry")));
        }
        if skipped > 0 {
            let requests = plural(skipped as u64, "request");
            self.missing
                .push(format!("{requests} after the damage cannot be replayed: the outcome depended on lost data"));
        }
        Ok(())
    }

    /// Applies the entries that are not known to be committed.
    pub(super) fn apply_uncommitted(&mut self, log: &ClusterLog<'_>) -> Result<(), FatalError> {
        let was_exact = self.is_exact && self.missing.is_empty();
        let mut applied = 0;
        for entry in log.uncommitted(self.position) {
            applied += match &entry.action {
                Action::Nothing => 0,
                Action::Unknown(_) => break,
                Action::Apply(request) if was_exact => self.apply(self.with_etcds_author(request)).map(|_| 1)?,
                Action::Apply(request) => usize::from(self.apply_on_inexact_state(request)?),
            };
            self.position = (self.position.0 + 1, entry.term);
        }

        if applied > 0 {
            self.uncommitted_applied += applied;
            let why = format!(
                "--uncommitted has applied {} that the cluster may have discarded",
                plural(applied as u64, "request")
            );
            self.lose_exactness(self.exact_revision, why);
        }
        Ok(())
    }

    /// Marks the keys of all requests whose effect depends on the state.
    pub(super) fn doubt_conditional_writes(&mut self, log: &ClusterLog<'_>) {
        for entry in log.committed.values() {
            if matches!(&entry.action, Action::Apply(request) if !last_writes::is_unconditional(&request.command)) {
                self.doubtful_keys.extend(last_writes::touched_keys(&entry.action).iter().map(first_key));
            }
        }
    }

    /// Compares the state with the entries that led to it. `history` is that of the state.
    pub(super) fn compare(&self, history: &History, entries: &[&LogEntry]) -> Comparison {
        let is_permitted = |request: &AuthoredCommand| {
            let request = self.with_etcds_author(request);
            self.state.alarms().len() == 0 && self.state.permit(&request.author, &request.command).is_ok()
        };
        last_writes::compare(&database::live_keys(history), entries, is_permitted)
    }

    /// Writes the values that the log has for keys.
    pub(super) fn correct(&mut self, comparison: &Comparison) -> Result<(), FatalError> {
        for (key, value) in comparison.corrections.clone() {
            self.apply(AuthoredCommand::own(match value {
                Some(value) => Command::Put(Put { key, value, ..Put::default() }),
                None => Command::DeleteRange(DeleteRange { keys: KeyRange::One(key), prev_kv: false }),
            }))?;
        }
        Ok(())
    }

    fn next_entry<'a>(&self, log: &ClusterLog<'a>) -> Option<(&'a LogEntry, bool)> {
        match log.committed.get(&(self.position.0 + 1)) {
            _ if !self.uses_log => None,
            Some(entry) => Some((entry, true)),
            None => log.next_of_majority(self.position, &self.voters()).map(|entry| (entry, false)),
        }
    }

    /// Returns whether the request was accepted.
    fn apply(&mut self, request: AuthoredCommand) -> Result<bool, FatalError> {
        let index = LogIndex(self.state.applied().0.0 + 1);
        Ok(self.state.apply_unanswered(index, Term(self.position.1), request)?.outcome.is_ok())
    }

    /// Returns whether the request was applied and accepted.
    fn apply_on_inexact_state(&mut self, request: &AuthoredCommand) -> Result<bool, FatalError> {
        let mut request = self.with_etcds_author(request);
        // Lost entries may have changed the users.
        if let Author::User { revision, .. } = &mut request.author {
            *revision = self.state.auth().revision();
        }
        // They may also have ended an alarm.
        for alarm in self.state.alarms().collect::<Vec<_>>() {
            self.apply(AuthoredCommand::own(Command::AlarmDeactivate { member: alarm.member, kind: alarm.kind }))?;
        }

        let is_repeatable = match &request.command {
            Command::Compact { .. } => false,
            Command::Put(put) => !put.ignore_value && !put.ignore_lease,
            other => last_writes::is_unconditional(other),
        };
        Ok(is_repeatable && self.apply(request)?)
    }

    fn with_etcds_author(&self, request: &AuthoredCommand) -> AuthoredCommand {
        match self.format {
            StoreFormat::Etcd => requests::with_etcds_author(&self.state, request),
            StoreFormat::Eyrie => request.clone(),
        }
    }

    fn is_refusal_uncertain(&self, request: &AuthoredCommand) -> bool {
        self.format == StoreFormat::Etcd && requests::is_refusal_uncertain(&self.state, request)
    }
}

/// Adds the leases that keys of a damaged database are attached to, so that these keys expire. Returns their number.
pub(super) fn add_lost_leases(database: &mut Database) -> usize {
    let attached: BTreeSet<LeaseId> = database::live_keys(&database.history).values().map(|pair| pair.lease).collect();
    let rows = database.buckets.entry(Bucket::Lease).or_default();
    let known: BTreeSet<Bytes> = rows.iter().map(|(key, _)| key.clone()).collect();

    for id in attached.into_iter().filter(|id| *id != LeaseId(0) && !known.contains(&LeaseRow::key(*id)[..])) {
        let row = LeaseRow { id, ttl_secs: LOST_LEASE_TTL_SECS, remaining_secs: 0 };
        rows.push((LeaseRow::key(id).to_vec().into(), row.encode().into()));
    }
    rows.len() - known.len()
}

fn first_key(write: &Write<'_>) -> Bytes {
    match write {
        Write::Put(Put { key, .. })
        | Write::Delete(KeyRange::One(key) | KeyRange::Span(key, _) | KeyRange::From(key)) => key.clone(),
    }
}
