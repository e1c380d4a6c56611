//! A member's part in leases: renewals, expiry and checkpoints, in the order in which the server takes these steps.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use eyrie_cluster::LeaseClock;
use eyrie_cluster::leases::{Checkpoint, Renewal};
use eyrie_state::{Command, LeaseId, Term};

use super::{Context, Effect, Read, Reply, RequestId, Running, Waiter};
use crate::flaw::Flaw;
use crate::limits::{ELECTION_TICKS, TICK};

/// Ticks between two checks for expired leases.
pub(super) const LEASE_TICKS: u64 = 5;
/// Ticks between two checkpoints, and the least remaining time that gets one.
pub(super) const CHECKPOINT_TICKS: u64 = 70;

/// See the module.
pub(super) struct Leases {
    pub(super) clock: LeaseClock,
    /// Renewals that arrived in time and are not answered.
    waiting: BTreeMap<RequestId, LeaseId>,
    /// The term for which the clock was restarted last.
    term: Term,
}

/// A renewal on the leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Renewing {
    request: RequestId,
    id: LeaseId,
    term: Term,
}

impl Leases {
    pub(super) fn new(context: &Context<'_>) -> Self {
        let interval = context.scale.of(TICK * LEASE_TICKS);
        let grace = context.scale.of(TICK * ELECTION_TICKS as u64);
        Self { clock: LeaseClock::new(interval, grace, context.time()), waiting: BTreeMap::new(), term: Term(0) }
    }
}

impl Running {
    pub(super) fn restart_leases(&mut self, term: Term, context: &Context<'_>) {
        self.leases.term = term;
        self.leases.clock.restart(term, self.state.leases(), context.time());
    }

    /// Restarts the clocks before the first entry of a term. Its leader must keep the promises of earlier ones.
    pub(super) fn begin_term(&mut self, term: Term, context: &Context<'_>) -> Result<()> {
        self.restart_leases(term, context);
        for id in self.leases.clock.by_expiry().into_iter().filter(|_| self.own_term() == Some(term)) {
            if let Ok(Some((left, _))) = self.leases.clock.times(term, id, context.time()) {
                context.invariants.check_deadline(
                    term.0,
                    id,
                    context.now + left.as_micros() as u64 / context.scale.0,
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn expire_leases(&mut self, context: &mut Context<'_>) -> Result<()> {
        self.leases.clock.tick(context.time());
        let Some(term) = self.own_term() else { return Ok(()) };
        let decided_in = if context.flaw == Some(Flaw::ExpiresBeforeRestart) { self.leases.term } else { term };

        for id in self.leases.clock.expired(decided_in, usize::MAX) {
            let is_renewing = self.leases.waiting.values().any(|waiting| *waiting == id);
            ensure!(!is_renewing, "lease {} expires on member {} while its renewal waits there", id.0, self.id);
            self.propose_own(&Command::LeaseRevoke { id }, Some(term), Waiter::Nobody, context);
        }
        Ok(())
    }

    pub(super) fn checkpoint_leases(&mut self, context: &mut Context<'_>) {
        let Some(term) = self.own_term() else { return };
        let remaining = self.leases.clock.checkpoints(term, context.scale.of(TICK * CHECKPOINT_TICKS), context.time());
        if !remaining.is_empty() {
            self.propose_own(&Command::LeaseCheckpoint { remaining }, Some(term), Waiter::Nobody, context);
        }
    }

    /// A renewal arrives: it holds its lease, and waits until the leadership is confirmed.
    pub(super) fn begin_renewal(&mut self, request: RequestId, id: LeaseId, context: &mut Context<'_>) {
        let Some(term) = self.own_term() else {
            return context.effects.push(Effect::Respond(request, Reply::Refused("not the leader".into())));
        };
        if self.leases.clock.hold(id, context.time()) {
            self.leases.waiting.insert(request, id);
            if context.flaw == Some(Flaw::ExpiresDuringRenewal) {
                self.leases.clock.end_hold(id, context.time());
            }
        }
        self.readers.push(Read::Renewal(Renewing { request, id, term }));
    }

    /// The read index of a renewal is applied.
    pub(super) fn renew(&mut self, renewing: Renewing, context: &mut Context<'_>) {
        let Renewing { id, term, .. } = renewing;
        let is_leading = self.own_term() == Some(term);
        match is_leading.then(|| self.leases.clock.renew(term, id, context.time()).ok()).flatten() {
            None => self.end_renewal(renewing, Reply::Unknown, context),
            Some(Renewal::Missing) => self.end_renewal(renewing, Reply::Renewed(false), context),
            Some(Renewal::AfterClearing(_, checkpoint)) if context.flaw != Some(Flaw::KeepsCheckpoint) => {
                let clear = Command::LeaseCheckpoint { remaining: vec![(id, 0)] };
                self.propose_own(&clear, Some(term), Waiter::Clearing(renewing, checkpoint), context);
            }
            Some(Renewal::Done(_) | Renewal::AfterClearing(..)) => {
                self.end_renewal(renewing, Reply::Renewed(true), context)
            }
        }
    }

    /// The proposal that clears a checkpoint has this outcome.
    pub(super) fn cleared(
        &mut self,
        renewing: Renewing,
        checkpoint: Checkpoint,
        reply: &Reply,
        context: &mut Context<'_>,
    ) {
        if matches!(reply, Reply::Applied(_)) {
            self.leases.clock.checkpoint_cleared(renewing.id, checkpoint);
            self.end_renewal(renewing, Reply::Renewed(true), context);
        } else {
            self.end_renewal(renewing, Reply::Unknown, context);
        }
    }

    fn end_renewal(&mut self, Renewing { request, id, .. }: Renewing, reply: Reply, context: &mut Context<'_>) {
        if self.leases.waiting.remove(&request).is_some() && context.flaw != Some(Flaw::ExpiresDuringRenewal) {
            self.leases.clock.end_hold(id, context.time());
        }
        context.effects.push(Effect::Respond(request, reply));
    }
}
