//! When leases end. The state machine knows which exist; the leader proposes the revocation of those that have expired.
//!
//! A lease never ends before the time that its last renewal promised:
//!
//! - Only the leader hears of renewals. So every member restarts all clocks when it applies the first entry of a term, and
//!   decides only as the leader of that term. What it proposes is valid in that term only.
//! - A checkpoint tells later leaders that less time is left. A renewal is answered only after it has cleared that.
//! - A lease does not expire while its renewal waits for an answer.
//! - The clock stops while the process does not run, since nobody could renew a lease then.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eyrie_state::{CommandKind, CommandResponse, Lease, LeaseId, RequestError, Term};

/// A tick that is late by this many intervals indicates a pause.
const OVERDUE_TICKS: u32 = 3;

/// All leases with their expiry times. Times are relative to any fixed point.
#[derive(Debug)]
pub struct LeaseClock {
    /// Interval of the calls of [`LeaseClock::tick`].
    interval: Duration,
    /// What a lease gains in a new term: time for its client to find the leader.
    grace: Duration,
    /// The time for leases at the last tick, and the caller's time then.
    last_tick: (Duration, Duration),
    term: Term,
    leases: BTreeMap<LeaseId, Deadline>,
    by_deadline: BTreeSet<(Duration, LeaseId)>,
    /// The number of renewals that wait, by lease.
    renewing: BTreeMap<LeaseId, usize>,
    last_checkpoint: Checkpoint,
}

#[derive(Debug, Clone, Copy)]
struct Deadline {
    at: Duration,
    ttl: Duration,
    /// The last checkpoint of this lease that the log may have, unless it is known to be cleared.
    checkpoint: Option<Checkpoint>,
}

/// Identifies a round of checkpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint(u64);

/// The caller's term is not the one whose first entry was applied last, so the expiry times are not the caller's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OtherTerm;

/// The outcome of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// There is no such lease, or it has expired.
    Missing,
    /// The client may be promised this TTL.
    Done(Duration),
    /// First propose a checkpoint of zero seconds, and call [`LeaseClock::checkpoint_cleared`] when it is applied. Then
    /// the client may be promised this TTL.
    AfterClearing(Duration, Checkpoint),
}

impl LeaseClock {
    /// A clock without leases that is ticked at this interval.
    pub fn new(interval: Duration, grace: Duration, now: Duration) -> Self {
        Self {
            interval,
            grace,
            last_tick: (Duration::ZERO, now),
            term: Term(0),
            leases: BTreeMap::new(),
            by_deadline: BTreeSet::new(),
            renewing: BTreeMap::new(),
            last_checkpoint: Checkpoint(0),
        }
    }

    /// Gives each lease its TTL, or the time of its checkpoint. To be called with the state at start, after a snapshot,
    /// and before the first entry of `term` is applied.
    pub fn restart<'a>(&mut self, term: Term, leases: impl IntoIterator<Item = &'a Lease>, now: Duration) {
        self.term = term;
        self.leases.clear();
        self.by_deadline.clear();
        self.last_checkpoint.0 += 1;

        let start = self.time(now) + self.grace;
        for lease in leases {
            let ttl = seconds(lease.ttl_secs);
            let checkpoint = (lease.remaining_secs > 0).then_some(self.last_checkpoint);
            let left = if checkpoint.is_some() { seconds(lease.remaining_secs) } else { ttl };
            self.set(lease.id, Deadline { at: start + left, ttl, checkpoint });
        }
    }

    /// Whether [`LeaseClock::applied`] would do anything with this outcome.
    pub fn is_affected_by(outcome: &Result<CommandResponse, RequestError>) -> bool {
        matches!(outcome, Ok(CommandResponse::LeaseGrant { .. } | CommandResponse::LeaseRevoke))
    }

    /// Follows an applied command: a grant adds a lease, a revocation removes it.
    pub fn applied(&mut self, kind: CommandKind, outcome: &Result<CommandResponse, RequestError>, now: Duration) {
        match (outcome, kind) {
            (Ok(CommandResponse::LeaseGrant { id, ttl_secs }), _) => {
                let ttl = seconds(*ttl_secs);
                self.set(*id, Deadline { at: self.time(now) + ttl, ttl, checkpoint: None });
            }
            (Ok(CommandResponse::LeaseRevoke), CommandKind::LeaseRevoke(id)) => self.remove(id),
            _ => {}
        }
    }

    /// Advances the clock.
    pub fn tick(&mut self, now: Duration) {
        self.last_tick = (self.time(now), now);
    }

    /// Up to `most` leases that had expired at the last tick, for the leader of `term`.
    pub fn expired(&self, term: Term, most: usize) -> Vec<LeaseId> {
        if term != self.term {
            return Vec::new();
        }
        let due = self.by_deadline.iter().take_while(|(at, _)| *at <= self.last_tick.0).map(|(_, id)| *id);
        due.filter(|id| !self.renewing.contains_key(id)).take(most).collect()
    }

    /// A renewal has arrived, and waits until the leadership is confirmed. Returns whether it holds the lease, which it
    /// does unless that has expired. Then [`LeaseClock::end_hold`] must follow.
    pub fn hold(&mut self, id: LeaseId, now: Duration) -> bool {
        let is_held = self.live(id, now).is_some();
        if is_held {
            *self.renewing.entry(id).or_default() += 1;
        }
        is_held
    }

    /// A renewal that held its lease was answered or has failed. The next one gets the whole TTL to arrive.
    pub fn end_hold(&mut self, id: LeaseId, now: Duration) {
        self.extend(id, now);
        match self.renewing.get_mut(&id) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.renewing.remove(&id)),
        }
    }

    /// Renews a lease, as the leader of `term` whose leadership was confirmed after the request had arrived.
    ///
    /// # Errors
    /// Another term has begun.
    pub fn renew(&mut self, term: Term, id: LeaseId, now: Duration) -> Result<Renewal, OtherTerm> {
        self.check(term)?;
        Ok(match self.extend(id, now) {
            None => Renewal::Missing,
            Some(Deadline { ttl, checkpoint: None, .. }) => Renewal::Done(ttl),
            Some(Deadline { ttl, checkpoint: Some(checkpoint), .. }) => Renewal::AfterClearing(ttl, checkpoint),
        })
    }

    /// Remaining TTL (zero when expired) and granted TTL of a lease, for the leader of `term`.
    ///
    /// # Errors
    /// Another term has begun.
    pub fn times(&self, term: Term, id: LeaseId, now: Duration) -> Result<Option<(Duration, Duration)>, OtherTerm> {
        self.check(term)?;
        Ok(self.leases.get(&id).map(|deadline| (deadline.at.saturating_sub(self.time(now)), deadline.ttl)))
    }

    /// All leases, the next to expire first.
    pub fn by_expiry(&self) -> Vec<LeaseId> {
        self.by_deadline.iter().map(|(_, id)| *id).collect()
    }

    /// The remaining seconds of all leases with more than `long` left, for the leader of `term`. The caller must queue
    /// its proposals before this clock renews a lease, so that they precede what clears them.
    pub fn checkpoints(&mut self, term: Term, long: Duration, now: Duration) -> Vec<(LeaseId, i64)> {
        if term != self.term {
            return Vec::new();
        }
        self.last_checkpoint.0 += 1;

        let time = self.time(now);
        let long = self.leases.iter_mut().filter(|(_, deadline)| deadline.at > time + long);
        long.map(|(id, deadline)| {
            deadline.checkpoint = Some(self.last_checkpoint);
            let left = (deadline.at - time).min(deadline.ttl);
            let rounded_up = left.as_secs() + u64::from(left.subsec_nanos() > 0);
            (*id, i64::try_from(rounded_up).unwrap_or(i64::MAX))
        })
        .collect()
    }

    /// The checkpoint of a lease was cleared. A later one stays.
    pub fn checkpoint_cleared(&mut self, id: LeaseId, checkpoint: Checkpoint) {
        if let Some(deadline) = self.leases.get_mut(&id) {
            deadline.checkpoint.take_if(|last| *last == checkpoint);
        }
    }

    fn check(&self, term: Term) -> Result<(), OtherTerm> {
        if term == self.term { Ok(()) } else { Err(OtherTerm) }
    }

    /// The time for leases. After a pause, only one interval has passed. It is never before that of the last tick.
    fn time(&self, now: Duration) -> Duration {
        let (time, at) = self.last_tick;
        let since = now.saturating_sub(at);
        time + if since > self.interval * OVERDUE_TICKS { self.interval } else { since }
    }

    fn live(&self, id: LeaseId, now: Duration) -> Option<Deadline> {
        let is_live = |deadline: &Deadline| deadline.at > self.time(now) || self.renewing.contains_key(&id);
        self.leases.get(&id).copied().filter(is_live)
    }

    fn extend(&mut self, id: LeaseId, now: Duration) -> Option<Deadline> {
        let mut deadline = self.live(id, now)?;
        deadline.at = self.time(now) + deadline.ttl;
        self.set(id, deadline);
        Some(deadline)
    }

    fn set(&mut self, id: LeaseId, deadline: Deadline) {
        if let Some(old) = self.leases.insert(id, deadline) {
            self.by_deadline.remove(&(old.at, id));
        }
        self.by_deadline.insert((deadline.at, id));
    }

    fn remove(&mut self, id: LeaseId) {
        if let Some(old) = self.leases.remove(&id) {
            self.by_deadline.remove(&(old.at, id));
        }
    }
}

fn seconds(secs: i64) -> Duration {
    Duration::from_secs(u64::try_from(secs).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use eyrie_state::{Command, MemTables, State};

    use super::*;
    use crate::testing::{apply, cluster_of};

    const ID: LeaseId = LeaseId(7);
    const TERM: Term = Term(2);

    /// A lease of 10 s that gains 1 s in each term, on a clock that ticks every second.
    fn granted() -> (State<MemTables>, LeaseClock) {
        let mut state = cluster_of(1);
        apply(&mut state, Command::LeaseGrant { id: ID, ttl_secs: 10 });
        let mut clock = LeaseClock::new(seconds(1), seconds(1), seconds(0));
        clock.restart(TERM, state.leases(), seconds(0));
        (state, clock)
    }

    fn tick_through(clock: &mut LeaseClock, secs: std::ops::RangeInclusive<i64>) {
        secs.for_each(|now| clock.tick(seconds(now)));
    }

    #[test]
    fn a_lease_expires_at_its_deadline_and_is_not_renewed_afterwards() {
        let (_, mut clock) = granted();
        tick_through(&mut clock, 1..=10);
        assert_eq!(clock.expired(TERM, 9), []);
        clock.tick(seconds(11));
        assert_eq!(clock.expired(TERM, 9), [ID]);
        assert!(!clock.hold(ID, seconds(11)));
        assert_eq!(clock.renew(TERM, ID, seconds(11)), Ok(Renewal::Missing));

        clock.applied(CommandKind::LeaseRevoke(ID), &Ok(CommandResponse::LeaseRevoke), seconds(11));
        assert_eq!(clock.by_expiry(), []);
    }

    #[test]
    fn a_new_leader_decides_nothing_before_it_has_restarted_the_clocks() {
        let (state, mut clock) = granted();
        tick_through(&mut clock, 1..=20);
        let next = Term(3);
        assert_eq!(clock.expired(next, 9), []);
        assert_eq!(clock.renew(next, ID, seconds(20)), Err(OtherTerm));

        clock.restart(next, state.leases(), seconds(20));
        assert_eq!(clock.times(next, ID, seconds(20)), Ok(Some((seconds(11), seconds(10)))));
    }

    #[test]
    fn a_pause_of_the_process_counts_as_one_tick() {
        let (_, mut clock) = granted();
        clock.tick(seconds(600));
        assert_eq!(clock.times(TERM, ID, seconds(600)), Ok(Some((seconds(10), seconds(10)))));
    }

    #[test]
    fn a_waiting_renewal_keeps_its_lease() {
        let (_, mut clock) = granted();
        assert!(clock.hold(ID, seconds(1)));
        tick_through(&mut clock, 1..=30);
        assert_eq!(clock.expired(TERM, 9), []);
        assert_eq!(clock.renew(TERM, ID, seconds(30)), Ok(Renewal::Done(seconds(10))));

        clock.end_hold(ID, seconds(30));
        tick_through(&mut clock, 31..=40);
        assert_eq!(clock.expired(TERM, 9), [ID]);
    }

    #[test]
    fn a_renewal_clears_the_checkpoint_that_came_before_it() {
        let (_, mut clock) = granted();
        tick_through(&mut clock, 1..=4);
        let now = Duration::from_millis(4_500);
        assert_eq!(clock.checkpoints(TERM, seconds(2), now), [(ID, 7)], "6.5 s, rounded up");
        let Ok(Renewal::AfterClearing(_, first)) = clock.renew(TERM, ID, now) else { panic!("it has a checkpoint") };

        clock.checkpoints(TERM, seconds(2), now);
        clock.checkpoint_cleared(ID, first);
        let Ok(Renewal::AfterClearing(_, second)) = clock.renew(TERM, ID, now) else { panic!("a later one stays") };
        clock.checkpoint_cleared(ID, second);
        assert_eq!(clock.renew(TERM, ID, now), Ok(Renewal::Done(seconds(10))));
    }
}
