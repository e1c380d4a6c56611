//! Applies committed entries and responds to waiting clients.

use anyhow::{Context as _, Result, ensure};
use eyrie_raft::{Entry, EntryKind, MembershipChange, SnapshotMark};
use eyrie_state::{Applied, AuthoredCommand, Command, LogIndex, MemTables, Range, State, Term};
use eyrie_tests::history::Value;
use eyrie_tests::history::names::text;

use super::{Context, Effect, Reply, RequestId, Running, ToApply};
use crate::disk::Disk;
use crate::flaw::Flaw;

/// The members' states are compared after every so many entries.
const CHECK_STATE_EVERY: u64 = 5;
/// The member that a flaw of a single member affects.
const FLAWED: u64 = 2;
/// Such a flaw affects one entry in so many.
const FLAWED_EVERY: u64 = 7;

impl Running {
    pub(super) fn apply_when_due(&mut self, context: &mut Context<'_>) {
        if !self.apply_is_due && !self.to_apply.is_empty() {
            self.apply_is_due = true;
            context.effects.push(Effect::Apply(10 + context.rng.below(300)));
        }
    }

    pub(super) fn apply(&mut self, disk: &mut Disk, context: &mut Context<'_>) -> Result<()> {
        self.apply_is_due = false;
        let batch = 1 + context.rng.below(12) as usize;
        match self.to_apply.pop_front() {
            Some(ToApply::Install(mark, tables, from)) => {
                self.install(&mark, tables, disk, context)?;
                self.snapshot_done(from, true, context);
            }
            Some(ToApply::Entries(mut entries)) => {
                for entry in entries.drain(..batch.min(entries.len())).collect::<Vec<_>>() {
                    self.apply_entry(entry, context)?;
                }
                if !entries.is_empty() {
                    self.to_apply.push_front(ToApply::Entries(entries));
                }
            }
            None => {}
        }
        self.respond_to_reads(context)?;
        self.apply_when_due(context);
        Ok(())
    }

    fn apply_entry(&mut self, entry: Entry, context: &mut Context<'_>) -> Result<()> {
        let (index, term) = (entry.index, entry.term);
        let outcome = match entry.kind {
            _ if entry.data.is_empty() => {
                self.state.apply_noop(LogIndex(index), Term(term))?;
                None
            }
            EntryKind::Normal => {
                Some(self.apply_command(index, term, AuthoredCommand::decode(entry.data)?, context)?)
            }
            EntryKind::Membership => Some(self.apply_change(index, term, &entry.data, context)?),
        };
        self.applied = index;
        let unknown = |request| context.effects.push(Effect::Respond(request, Reply::Unknown));
        if let Some(request) = self.pending.take(index, term, unknown) {
            let reply = outcome.clone().map_or(Reply::Unknown, Reply::Applied);
            context.effects.push(Effect::Respond(request, reply));
        }
        if let Some(applied) = outcome
            && !applied.events.is_empty()
            && !self.hides_events(index, context)
        {
            context.effects.push(Effect::Changed(applied.revision.0, applied.events));
        }
        if !self.changes.is_empty() {
            self.wake(context);
        }
        self.check_state(index, context)
    }

    fn apply_command(
        &mut self,
        index: u64,
        term: u64,
        mut proposal: AuthoredCommand,
        context: &Context<'_>,
    ) -> Result<Applied> {
        if context.flaw == Some(Flaw::StoresOtherValues) && self.id == FLAWED {
            change_value(&mut proposal.command, index);
        }
        if context.flaw == Some(Flaw::LosesWrites) && index.is_multiple_of(FLAWED_EVERY) {
            // The response that it would have had.
            let applied = State::open(self.state.tables().clone())?.apply(LogIndex(index), Term(term), proposal)?;
            self.state.apply_noop(LogIndex(index), Term(term))?;
            return Ok(Applied { events: vec![], ..applied });
        }
        Ok(self.state.apply(LogIndex(index), Term(term), proposal)?)
    }

    fn apply_change(&mut self, index: u64, term: u64, data: &[u8], context: &mut Context<'_>) -> Result<Applied> {
        let (change, command) = MembershipChange::decode(data)?;
        let proposal = AuthoredCommand::decode(command)?;
        let removed = match proposal.command {
            Command::MemberRemove { id } => Some(id.0),
            _ => None,
        };
        let applied = self.state.apply(LogIndex(index), Term(term), proposal)?;
        self.changes.push((index, applied.outcome.is_ok().then_some(change)));
        if applied.outcome.is_ok() && removed == Some(self.id) {
            context.effects.push(Effect::Removed);
        }
        Ok(applied)
    }

    /// Whether a planted flaw hides the events of an entry from watchers.
    fn hides_events(&self, index: u64, context: &Context<'_>) -> bool {
        self.id == FLAWED
            && match context.flaw {
                Some(Flaw::OmitsEvents) => index.is_multiple_of(FLAWED_EVERY),
                // Only what it stores is to be wrong.
                Some(Flaw::StoresOtherValues) => true,
                _ => false,
            }
    }

    fn check_state(&self, index: u64, context: &mut Context<'_>) -> Result<()> {
        if index.is_multiple_of(CHECK_STATE_EVERY) {
            let hash = self.state.hash_kv(None)?.run()?;
            context.invariants.check_state(self.id, index, hash.revision.0, hash.hash)?;
        }
        Ok(())
    }

    fn install(
        &mut self,
        mark: &SnapshotMark,
        tables: MemTables,
        disk: &mut Disk,
        context: &mut Context<'_>,
    ) -> Result<()> {
        disk.install_snapshot();
        self.state = State::open(tables).context("open the tables of a snapshot")?;
        let applied = self.state.applied().0.0;
        ensure!(applied == mark.index, "a snapshot of {} contains {applied}", mark.index);
        self.applied = applied;
        let unknown = self.pending.skip_to(applied).into_iter();
        context.effects.extend(unknown.map(|request| Effect::Respond(request, Reply::Unknown)));
        context.effects.push(Effect::Watches(self.state.revision().0 + 1));
        context.effects.push(Effect::Note(format!("{} installed the snapshot of {applied}", self.id)));
        self.wake(context);
        self.check_state(applied, context)
    }

    pub(super) fn respond_to_reads(&mut self, context: &mut Context<'_>) -> Result<()> {
        let applied = self.applied;
        let due: Vec<_> = self.reads.extract_if(.., |(index, ..)| *index <= applied).collect();
        for (_, request, range) in due {
            context.effects.push(self.read(request, &range)?);
        }
        Ok(())
    }

    pub(super) fn read(&self, request: RequestId, range: &Range) -> Result<Effect> {
        let reply = match self.state.plan_range(range) {
            Ok(plan) => Reply::Read(plan.revision().0, plan.run()?),
            Err(error) => Reply::Refused(error.to_string()),
        };
        Ok(Effect::Respond(request, reply))
    }
}

fn change_value(command: &mut Command, index: u64) {
    if let Command::Put(put) = command
        && index.is_multiple_of(FLAWED_EVERY)
    {
        put.value = text(9_000_000 + index as Value);
    }
}
