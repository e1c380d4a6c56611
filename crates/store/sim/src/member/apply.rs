//! Applies committed entries and responds to waiting clients.

use anyhow::{Context as _, Result, ensure};
use eyrie_raft::{Entry, EntryKind, MembershipChange, SnapshotMark, VoteChange};
use eyrie_state::{
    Applied, AuthoredCommand, Command, CommandKind, CommandResponse, LogIndex, MemTables, OpOutput, Range, State, Term,
};
use eyrie_tests::history::Value;
use eyrie_tests::history::names::text;

use super::{Context, Effect, Read, Reply, RequestId, Running, ToApply, Waiter};
use crate::disk::Disk;
use crate::flaw::Flaw;

/// The members' states are compared after every so many entries.
const CHECK_STATE_EVERY: u64 = 50;
/// The member that a flaw of a single member affects.
const FLAWED: u64 = 2;
/// A flaw of a single member affects one entry in so many.
const FLAWED_EVERY: u64 = 7;

impl Running {
    pub(super) fn apply_when_due(&mut self, context: &mut Context<'_>) {
        if !self.apply_is_due && !self.to_apply.is_empty() {
            self.apply_is_due = true;
            context
                .effects
                .push(Effect::Apply(context.applies_from.saturating_sub(context.now) + 10 + context.rng.below(300)));
        }
    }

    /// Applies one batch of committed entries, or installs a snapshot.
    pub(crate) fn apply(&mut self, disk: &mut Disk, context: &mut Context<'_>) -> Result<()> {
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
        let index = entry.index;
        let term = entry.term;
        if Term(term) != self.state.applied().1 {
            self.begin_term(Term(term), context)?;
        }
        let (change, command) = match entry.kind {
            EntryKind::Membership => MembershipChange::decode(&entry.data).map(|(one, rest)| (Some(one), rest))?,
            EntryKind::Normal => (None, entry.data),
        };
        let checksum = crc32c::crc32c(&command);
        let outcome = if command.is_empty() {
            self.state.apply_noop(LogIndex(index), Term(term))?;
            None
        } else {
            Some(self.apply_command(index, term, AuthoredCommand::decode(command)?, context)?)
        };
        self.applied = index;

        if let Some(change) = change {
            let is_accepted = outcome.as_ref().is_some_and(|applied| applied.outcome.is_ok());
            self.follow_change(index, is_accepted.then_some(change), context);
        }
        self.answer_waiter(index, term, checksum, outcome.as_ref(), context)?;
        if let Some(applied) = outcome.filter(|applied| !applied.events.is_empty()) {
            self.watch.publish(applied.revision);
            if !self.hides_events(index, context) {
                context.effects.push(Effect::Changed(applied.revision.0, applied.events));
            }
        }
        self.check_state(index, context)
    }

    fn apply_command(
        &mut self,
        index: u64,
        term: u64,
        mut proposal: AuthoredCommand,
        context: &mut Context<'_>,
    ) -> Result<Applied> {
        if context.flaw == Some(Flaw::StoresOtherValues) && self.id == FLAWED {
            change_value(&mut proposal.command, index);
        }
        let kind = CommandKind::of(&proposal.command);
        let is_write = matches!(kind, CommandKind::Put | CommandKind::Delete | CommandKind::Txn);
        if context.flaw == Some(Flaw::LosesWrites) && is_write && index.is_multiple_of(FLAWED_EVERY) {
            // The response that it would have had.
            let applied = State::open(self.state.tables().clone())?.apply(LogIndex(index), Term(term), proposal)?;
            self.state.apply_noop(LogIndex(index), Term(term))?;
            return Ok(Applied { events: vec![], ..applied });
        }

        let is_awaited = self.pending.has_waiter(index, term);
        let applied = if is_awaited || !proposal.command.asks_for_pairs() || context.flaw == Some(Flaw::AnswersNobody) {
            let (mut applied, ranges) = self.state.apply_deferring(LogIndex(index), Term(term), proposal)?;
            applied.fill_ranges(&ranges, |range| self.state.plan_deferred(range).run())?;
            applied
        } else {
            self.state.apply_unanswered(LogIndex(index), Term(term), proposal)?
        };
        ensure!(is_awaited || !has_pairs(&applied), "member {} has read pairs for entry {index}, for nobody", self.id);

        self.leases.clock.applied(kind, &applied.outcome, context.time());
        if let (CommandKind::LeaseRevoke(id), Ok(_)) = (kind, &applied.outcome) {
            context.invariants.check_revoked(id, context.now)?;
        }
        Ok(applied)
    }

    fn follow_change(&mut self, index: u64, change: Option<MembershipChange>, context: &mut Context<'_>) {
        self.changes.push((index, change));
        self.update_peers();
        if change == Some(MembershipChange { member: self.id, vote: VoteChange::Removed }) {
            context.effects.push(Effect::Removed);
        }
        self.wake(context);
    }

    /// A client gets the outcome of its own command, which has this checksum.
    fn answer_waiter(
        &mut self,
        index: u64,
        term: u64,
        checksum: u32,
        outcome: Option<&Applied>,
        context: &mut Context<'_>,
    ) -> Result<()> {
        let mut replaced = Vec::new();
        let waiter = self.pending.take(index, term, |waiter| replaced.push(waiter));
        replaced.into_iter().for_each(|waiter| self.answer(waiter, Reply::Unknown, context));

        let Some(waiter) = waiter else { return Ok(()) };
        if let Waiter::Client(request, proposed) = waiter {
            ensure!(proposed == checksum, "request {request} gets the outcome of another one, that of entry {index}");
        }
        self.answer(waiter, outcome.cloned().map_or(Reply::Unknown, Reply::Applied), context);
        Ok(())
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
        if index.is_multiple_of(CHECK_STATE_EVERY) && !context.invariants.disabled {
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
        self.update_peers();
        self.restart_leases(Term(mark.term), context);
        self.watch.skip_to(self.state.revision());
        self.pending.skip_to(applied).into_iter().for_each(|waiter| self.answer(waiter, Reply::Unknown, context));

        context.effects.push(Effect::Watches(self.state.revision().0 + 1));
        context.effects.push(Effect::Note(format!("{} installed the snapshot of {applied}", self.id)));
        self.wake(context);
        self.check_state(applied, context)
    }

    pub(super) fn respond_to_reads(&mut self, context: &mut Context<'_>) -> Result<()> {
        let applied = self.applied;
        let due: Vec<_> = self.reads.extract_if(.., |(index, ..)| *index <= applied).collect();
        for (_, read) in due {
            match read {
                Read::Range(request, range) => context.effects.push(self.read(request, &range)?),
                Read::Renewal(renewing) => self.renew(renewing, context),
            }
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

fn has_pairs(applied: &Applied) -> bool {
    let Ok(CommandResponse::Txn(txn)) = &applied.outcome else { return false };
    txn.answers.iter().any(|output| matches!(output, OpOutput::Range { answer, .. } if !answer.kvs.is_empty()))
}

fn change_value(command: &mut Command, index: u64) {
    if let Command::Put(put) = command
        && index.is_multiple_of(FLAWED_EVERY)
    {
        put.value = text(9_000_000 + index as Value);
    }
}
