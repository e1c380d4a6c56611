//! Applies committed entries to the state, in order, and notifies watchers, leases and proposers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use eyrie_cluster::LeaseClock;
use eyrie_raft::{Entry, EntryKind, MembershipChange};
use eyrie_state::{Applied, AuthoredCommand, Command, CommandKind, CommandResponse, DeferredRange, LogIndex, Term};

use crate::errors::{Fatal, ServeError};
use crate::limits::{COMMANDS_PER_LOCK_MAX, REMOVED_GRACE};
use crate::log_warn;
use crate::node::MemberState;
use crate::node::inbox::Outcome;
use crate::telemetry::metrics::Mvcc;
use crate::types::DurableState;

/// See the module. Only one thread at a time may apply.
#[derive(Clone)]
pub(super) struct Applier {
    pub(super) shared: Arc<MemberState>,
    pub(super) warning_apply_duration: Duration,
    pub(super) election_timeout: Duration,
}

/// A decoded entry.
pub(super) struct Decoded {
    index: u64,
    term: u64,
    work: DecodedEntry,
}

/// The content of an entry, decoded before the state is locked.
enum DecodedEntry {
    Nothing,
    Command(AuthoredCommand),
    /// A membership change for Raft, which is only done if the state accepts the command.
    Membership(MembershipChange, AuthoredCommand),
}

struct EntryResult {
    index: u64,
    term: u64,
    /// `None` for an entry without a command.
    applied: Option<(Applied, CommandKind)>,
    /// Whether the outcome has everything that the command asks for. It does not if nobody was waiting for it.
    is_complete: bool,
    /// The ranges that the outcome still lacks.
    deferred: Vec<DeferredRange>,
}

impl EntryResult {
    /// The response, if the entry has a command that the state has accepted.
    fn response(&self) -> Option<&CommandResponse> {
        self.applied.as_ref().and_then(|(applied, _)| applied.outcome.as_ref().ok())
    }
}

impl Applier {
    /// Applies a batch. Returns whether it contained a compaction.
    ///
    /// # Errors
    /// An entry cannot be read, or the tables are corrupt: the member must stop.
    pub(super) fn apply(&self, entries: Vec<Entry>) -> Result<bool, Fatal> {
        let mut compacted = false;
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let mut work = Vec::with_capacity(entries.len().min(COMMANDS_PER_LOCK_MAX));
            for entry in entries.by_ref().take(COMMANDS_PER_LOCK_MAX) {
                work.push(Decoded::new(entry)?);
            }
            compacted |= self.apply_decoded(work)?;
        }
        Ok(compacted)
    }

    /// Applies a few entries under one lock. Returns whether they contained a compaction.
    ///
    /// # Errors
    /// The tables are corrupt: the member must stop.
    pub(super) fn apply_decoded(&self, work: Vec<Decoded>) -> Result<bool, Fatal> {
        let begun = Instant::now();
        let count = work.len();
        let mut compacted = false;
        let mut done = Vec::with_capacity(count);
        let mut changes = Vec::new();
        {
            let mut state = self.shared.state.write();
            for Decoded { index, term, work } in work {
                if Term(term) != state.applied().1 {
                    self.shared.lessor.with(|clock, now| clock.restart(Term(term), state.leases(), now));
                }
                let result = match work {
                    DecodedEntry::Nothing => {
                        state.apply_noop(LogIndex(index), Term(term)).map_err(Fatal::halt)?;
                        EntryResult { index, term, applied: None, is_complete: true, deferred: Vec::new() }
                    }
                    DecodedEntry::Command(command) => self.apply_command(&mut state, index, term, command)?,
                    DecodedEntry::Membership(change, command) => {
                        let result = self.apply_command(&mut state, index, term, command)?;
                        changes.push((index, result.response().map(|_| change)));
                        result
                    }
                };
                if matches!(result.response(), Some(CommandResponse::Compact)) {
                    compacted = true;
                    if state.is_raised(eyrie_state::AlarmKind::NoSpace) {
                        self.shared.reclaim.request();
                    }
                }
                done.push(result);
            }
        }
        self.read_deferred(&mut done)?;

        let took = begun.elapsed();
        if took > self.warning_apply_duration * u32::try_from(count).unwrap_or(u32::MAX) {
            self.shared.metrics.server.slow_apply.inc();
            let took = format!("{took:?}");
            log_warn!("apply request took too long", "took" = &took, "commands" = &count);
        }
        // Before the entries are reported as applied: Raft must change its membership first.
        let members_changed = !changes.is_empty();
        if members_changed {
            self.shared.changes.lock().extend(changes);
        }
        self.notify(done);
        if members_changed {
            self.shared.inbox.wake();
        }
        Ok(compacted)
    }

    /// Tokens and leases follow under the lock, so that they see the state at this entry.
    fn apply_command(
        &self,
        state: &mut DurableState,
        index: u64,
        term: u64,
        command: AuthoredCommand,
    ) -> Result<EntryResult, Fatal> {
        let kind = CommandKind::of(&command.command);
        let is_complete = !command.command.asks_for_pairs() || self.shared.pending.has_waiter(index, term);
        let at = LogIndex(index);
        let of = Term(term);
        let hash_before = match command.command {
            Command::Compact { revision, .. } if self.shared.compaction_hashes.has_room() => {
                state.hash_kv(Some(revision)).ok().map(|plan| (revision, plan))
            }
            _ => None,
        };
        let applied = match is_complete {
            true if command.command.is_quick() => state.apply(at, of, command).map(|applied| (applied, Vec::new())),
            true => state.apply_deferring(at, of, command),
            false => state.apply_unanswered(at, of, command).map(|applied| (applied, Vec::new())),
        };
        let (applied, deferred) = applied.map_err(Fatal::halt)?;

        if let Ok(response) = &applied.outcome {
            self.shared.authenticator.on_applied(response, state.auth());
        }
        if let Some((revision, plan)) = hash_before.filter(|_| applied.outcome.is_ok()) {
            let pin = self.shared.pinned_revisions.pin(revision.before());
            self.shared.compaction_hashes.remember(revision, plan, pin);
        }
        if LeaseClock::is_affected_by(&applied.outcome) {
            self.shared.lessor.with(|clock, now| clock.applied(kind, &applied.outcome, now));
        }
        Ok(EntryResult { index, term, applied: Some((applied, kind)), is_complete, deferred })
    }

    /// Reads the ranges of transactions without the write lock, which would stop readers and renewals meanwhile.
    fn read_deferred(&self, done: &mut [EntryResult]) -> Result<(), Fatal> {
        for EntryResult { applied, deferred, .. } in done {
            let Some((applied, _)) = applied.as_mut().filter(|_| !deferred.is_empty()) else { continue };
            let read = |range: &DeferredRange| {
                let plan = self.shared.state.read().plan_deferred(range);
                plan.run()
            };
            applied.fill_ranges(deferred, read).map_err(Fatal::tables)?;
        }
        Ok(())
    }

    /// Notifies watchers first, proposers last: a client that has its response sees all effects of the
    /// write.
    fn notify(&self, done: Vec<EntryResult>) {
        let Some((last, term)) = done.last().map(|last| (last.index, last.term)) else { return };
        let mut outcomes: Vec<(u64, u64, Outcome)> = Vec::with_capacity(done.len());
        let mut newest = None;
        for EntryResult { index, term, applied, is_complete, .. } in done {
            let Some((applied, kind)) = applied else { continue };
            let Applied { revision, outcome, events } = applied;
            count(kind, &self.shared.metrics.mvcc);
            if outcome.is_ok() {
                self.update_peers(kind);
            }
            if !events.is_empty() {
                self.shared.watch_hub.publish(revision, events);
            }
            // A waiter that has come since must not take the outcome for complete.
            outcomes.push((index, term, if is_complete { Ok((revision, outcome)) } else { Err(ServeError::Timeout) }));
            newest = Some(revision);
        }
        newest.into_iter().for_each(|revision| self.shared.progress.set_revision(revision));
        self.shared.progress.applied_up_to(last, term);
        self.shared.pending.answer(&self.shared.completions, outcomes);
        self.shared.applied_changed.notify_waiters();
    }

    /// Updates the links to peers after a membership change. Stops this member if it was removed.
    fn update_peers(&self, kind: CommandKind) {
        let CommandKind::Membership { removed } = kind else { return };
        self.shared.update_peers();
        if removed == Some(self.shared.identity.member) {
            log_warn!("the member has been permanently removed from the cluster");
            let shared = self.shared.clone();
            let grace = REMOVED_GRACE.max(self.election_timeout);
            // Continue for a while, since others may still have to learn of the removal from this member.
            let later = move || {
                std::thread::sleep(grace);
                shared.ending.end(crate::node::peer::removal_message());
            };
            if std::thread::Builder::new().name("removed".into()).spawn(later).is_err() {
                self.shared.ending.end(crate::node::peer::removal_message());
            }
        }
    }
}

impl Decoded {
    /// # Errors
    /// The entry is corrupt, or of a later release.
    pub(super) fn new(entry: Entry) -> Result<Self, Fatal> {
        Ok(Self { index: entry.index, term: entry.term, work: read(entry)? })
    }

    /// Whether applying it takes a short, bounded time.
    pub(super) fn is_quick(&self) -> bool {
        match &self.work {
            DecodedEntry::Nothing => true,
            DecodedEntry::Command(proposal) => proposal.command.is_quick(),
            DecodedEntry::Membership(..) => false,
        }
    }
}

/// The commands of these entries that change the members.
pub(super) fn read_membership_commands(entries: &[Entry]) -> Result<Vec<eyrie_state::Command>, Fatal> {
    let mut commands = Vec::new();
    for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Membership) {
        if let DecodedEntry::Membership(_, authored) = read(entry.clone())? {
            commands.push(authored.command);
        }
    }
    Ok(commands)
}

fn read(entry: Entry) -> Result<DecodedEntry, Fatal> {
    let index = entry.index;
    let command = |data| AuthoredCommand::decode(data).map_err(|error| Fatal::entry(index, &error));
    if entry.data.is_empty() {
        return Ok(DecodedEntry::Nothing);
    }
    if entry.kind == EntryKind::Normal {
        return command(entry.data).map(DecodedEntry::Command);
    }
    let (change, data) = MembershipChange::decode(&entry.data).map_err(|error| Fatal::entry(index, &error))?;
    Ok(DecodedEntry::Membership(change, command(data)?))
}

fn count(kind: CommandKind, counts: &Mvcc) {
    match kind {
        CommandKind::Put => counts.puts.inc(),
        CommandKind::Delete => counts.deletes.inc(),
        CommandKind::Txn => counts.txns.inc(),
        CommandKind::LeaseRevoke(_) | CommandKind::Membership { .. } | CommandKind::Other => {}
    }
}
