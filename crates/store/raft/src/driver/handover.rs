//! A leader that stops transfers its leadership first, so that the cluster does not wait for an election timeout.

use std::time::Duration;

use super::{Driver, Host, ProposalError};

/// This member still answers for this part of an election timeout after another one leads, which is about a round trip: other
/// members may learn of it later, and the outcomes of what they sent here would be unknown.
const GRACES_PER_ELECTION_TIMEOUT: u32 = 10;

/// What a stopping member waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handover {
    /// Another leader, until this time: then the others elect one without this member's help.
    Transfer(Duration),
    /// Late requests, until this time.
    Draining(Duration),
    /// Nothing.
    Done,
}

impl<H: Host> Driver<H> {
    /// The member that would lead best in place of this one, among those that `is_connected`.
    pub fn successor(&self, is_connected: impl Fn(u64) -> bool) -> Option<u64> {
        let own = self.node.id();
        let others = self.node.progress().into_iter().filter(|member| member.member != own);
        let able = others.filter(|member| member.voter && member.active && is_connected(member.member));
        able.max_by_key(|member| member.matched).map(|member| member.member)
    }

    /// Fails all proposals without a log position, accepts no more, and transfers leadership to `successor`. The member stops
    /// once [`Driver::is_stopped`].
    pub fn stop(&mut self, successor: Option<u64>, now: Duration) {
        self.now = now;
        self.fail_waiting(ProposalError::Stopped);
        self.fail_forwarded(|_, _| true, ProposalError::Stopped);
        self.handover = Some(match successor.filter(|_| self.node.status().is_leader) {
            Some(successor) => {
                self.node.transfer_leader(successor);
                Handover::Transfer(now + self.settings.election_timeout)
            }
            None => Handover::Done,
        });
    }

    /// Whether a stopping member has nothing more to wait for.
    pub fn is_stopped(&mut self, now: Duration) -> bool {
        let status = self.node.status();
        let another_leads = !status.is_leader && status.leader != 0;
        let grace = self.settings.election_timeout / GRACES_PER_ELECTION_TIMEOUT;
        self.handover = self.handover.map(|handover| match handover {
            Handover::Transfer(_) if another_leads => Handover::Draining(now + grace),
            Handover::Transfer(until) | Handover::Draining(until) if now >= until => Handover::Done,
            other => other,
        });
        self.handover == Some(Handover::Done)
    }
}
