//! One simulated member: the real driver, state machine and decisions, with a simulated log and apply step.
//!
//! ```text
//! inputs ─▶ Driver ─▶ actions: send, write (takes time), apply (takes time), reply
//! ```
//! Each step is an event of its own, and a crash may come between any two.

mod apply;
mod leases;
mod log;
mod messages;
mod peers;
mod progress;
mod running;

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use eyrie_cluster::roster::Mark;
use eyrie_cluster::{Roster, forced};
use eyrie_raft::recovery::{entries_needed, membership_at_start};
use eyrie_raft::{Driver, Entry, LogStart, Membership, RaftNode, RaftTiming};
use eyrie_state::{Bucket, Change, MemTables, Member as Row, MemberId, State, TableOp, Tables};
use eyrie_tests::load::Rng;

pub(crate) use self::messages::{Effect, Packet, Received, Reply, Request, RequestId, Sender};
pub(crate) use self::running::Running;
use self::running::{Read, ToApply, Waiter};
use crate::disk::{Corrupt, Disk};
use crate::flaw::Flaw;
use crate::invariants::Invariants;
use crate::limits::{ELECTION_TICKS, MEMBER_BYTES_MAX, Scale};
use crate::network::Time;

/// Keys that one compaction step examines.
const COMPACTION_STEP: usize = 4;

/// What a step of a member may use of the simulation.
pub(crate) struct Context<'a> {
    pub(crate) now: Time,
    pub(crate) scale: Scale,
    pub(crate) rng: &'a mut Rng,
    pub(crate) invariants: &'a mut Invariants,
    pub(crate) effects: &'a mut Vec<Effect>,
    pub(crate) flaw: Option<Flaw>,
    /// Most writes take less than this.
    pub(crate) write_time: Time,
    /// The member applies nothing before this time.
    pub(crate) applies_from: Time,
}

impl Context<'_> {
    fn time(&self) -> Duration {
        self.scale.of(self.now)
    }
}

/// A member. What is not in `running` survives a crash.
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) disk: Disk,
    /// The member's own disk, while it runs on an empty one.
    pub(crate) own_disk: Option<Disk>,
    /// The number of its starts: events of earlier runs are ignored.
    pub(crate) run: u64,
    pub(crate) running: Option<Running>,
    /// The member's data is corrupt or lost: it does not start again.
    pub(crate) is_unfit: bool,
    /// The member applies nothing before this time.
    pub(crate) applies_from: Time,
}

impl Member {
    pub(crate) fn new(id: u64, disk: Disk) -> Self {
        Self { id, disk, own_disk: None, run: 0, running: None, is_unfit: false, applies_from: 0 }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// The member, if it runs with its own disk.
    pub(crate) fn original(&self) -> Option<&Running> {
        self.running.as_ref().filter(|_| !self.disk.is_replacement)
    }

    /// Whether the member runs, and counts for the cluster's quorum if it is a voter.
    pub(crate) fn is_available(&self) -> bool {
        self.original().is_some() && self.disk.is_admitted()
    }

    /// This member as the receiver of a packet sees it.
    pub(crate) fn as_sender(&self) -> Option<Sender> {
        let roster = self.disk.roster.clone()?;
        Some(Sender { id: self.id, run: self.run, roster, is_replacement: self.disk.is_replacement })
    }

    /// Starts on what the disk contains.
    pub(crate) fn start(&mut self, context: &mut Context<'_>) -> Result<()> {
        self.run += 1;
        let (recovered, tables) = match self.disk.open() {
            Ok(opened) => opened,
            Err(Corrupt) => {
                self.is_unfit = true;
                context.effects.push(Effect::Note(format!("{} does not start: its log is corrupt", self.id)));
                return Ok(());
            }
        };
        let applied = tables.applied().0.0;
        let last_index = recovered.last_index();
        ensure!(
            recovered.start.index <= applied && applied <= last_index,
            "member {}: the tables contain {applied}, the log {} to {last_index}",
            self.id,
            recovered.start.index,
        );
        let state = State::open(tables).context("open the state")?;
        let rows: Vec<Row> = state.members().cloned().collect();
        let mut first =
            || Roster::first(MemberId(self.id), Mark(context.rng.below(u64::MAX)), &state, &recovered.entries);
        self.disk.roster = Some(self.disk.roster.take().unwrap_or_else(|| Rc::new(first())));

        let membership = membership_at_start(&recovered.start, applied, membership_of(&rows));
        let (start, entries) = entries_needed(recovered.start, recovered.entries, applied, context.rng.below(40));
        let timing =
            RaftTiming { election_ticks: ELECTION_TICKS, heartbeat_ticks: 1, seed: context.rng.below(u64::MAX) };
        let node = RaftNode::open(self.id, timing, &start, recovered.hard_state, &entries, applied, &membership)
            .with_context(|| format!("member {} opens its log", self.id))?;
        let mut driver = Driver::new(node, context.scale.settings());
        if let Some(Flaw::Driver(flaw)) = context.flaw {
            driver.plant(flaw);
        }
        driver.start()?;

        context.effects.push(Effect::Watches(state.revision().0 + 1));
        context.effects.push(Effect::Note(format!("{} starts at {applied} of {last_index}", self.id)));
        self.running = Some(Running::new(driver, state, context));
        Ok(())
    }

    /// Changes the disk as a start with `--force-new-cluster` does. With `is_interrupted`, that ends at a random step.
    pub(crate) fn continue_alone(&mut self, is_interrupted: bool, context: &mut Context<'_>) -> Result<()> {
        let (recovered, mut tables) = self.disk.open().map_err(|Corrupt| anyhow!("the log is corrupt"))?;
        let rows: Vec<Row> = State::open(tables.clone())?.members().cloned().collect();
        let plan = forced::plan(MemberId(self.id), &rows, tables.applied().0.0, &recovered.entries);
        let mut plan = plan.map_err(|refusal| anyhow!("member {} cannot continue alone: {refusal:?}", self.id))?;
        if context.flaw == Some(Flaw::ForcedLearnerStays) {
            plan.rows.retain(|row| !matches!(row, TableOp::Put { bucket: Bucket::Members, .. }));
        }

        self.disk.roster.iter_mut().for_each(|roster| Rc::make_mut(roster).continue_alone(context.rng.below(u64::MAX)));
        tables.stage(Change { applied: None, ops: plan.rows })?;
        let mut state = State::open(tables)?;
        let count = if is_interrupted { context.rng.below(plan.entries.len() as u64 + 1) as usize } else { usize::MAX };
        self.run += 1;
        context.effects.push(Effect::Watches(state.revision().0 + 1));
        plan.entries.iter().take(count).try_for_each(|entry| apply_forced(&mut state, entry, context))?;
        self.disk.commit_tables(state.tables());
        Ok(())
    }

    /// Ends at once. The operating system keeps what was written, unless the power is cut as well.
    pub(crate) fn crash(&mut self, power_cut: bool, rng: &mut Rng) {
        self.running = None;
        if power_cut {
            self.disk.power_cut(rng);
        } else {
            self.disk.sync();
        }
    }

    /// The tables become durable, a little later than the log.
    pub(crate) fn commit_tables(&mut self) {
        if let Some(running) = &self.running {
            self.disk.commit_tables(running.state.tables());
        }
    }

    /// Releases log entries that the durable tables replace, except for the last `keep`.
    pub(crate) fn release_log(&mut self, keep: u64, flaw: Option<Flaw>) -> Result<()> {
        let Some(running) = self.running.as_ref().filter(|running| running.log.is_idle()) else { return Ok(()) };
        let durable = self.disk.durable_applied();
        let log_start = self.disk.log_start();
        let node = running.node();
        let start = if flaw == Some(Flaw::CutsLogOnlyInMemory) {
            let index = durable.0.saturating_sub(keep).max(log_start);
            node.term_of(index).map(|term| LogStart { index, term, membership: node.membership() })
        } else {
            node.next_log_start(durable, log_start, keep)
        };
        start.into_iter().for_each(|start| self.disk.release_before(start));

        let bytes = self.disk.bytes_before_tables();
        ensure!(bytes <= MEMBER_BYTES_MAX, "the log of member {} keeps {bytes} bytes that its tables have", self.id);
        Ok(())
    }

    /// One compaction step.
    pub(crate) fn compact_step(&mut self) -> Result<()> {
        if let Some(running) = &mut self.running {
            running.state.compaction_step(COMPACTION_STEP).context("a compaction step")?;
        }
        Ok(())
    }

    /// Executes a step of the running member.
    pub(crate) fn step(&mut self, step: impl FnOnce(&mut Running, &mut Disk) -> Result<()>) -> Result<()> {
        self.running.as_mut().map_or(Ok(()), |running| step(running, &mut self.disk))
    }
}

fn apply_forced(state: &mut State<MemTables>, entry: &Entry, context: &mut Context<'_>) -> Result<()> {
    let applied = forced::apply_without_changes(state, entry).map_err(|error| anyhow!("{error:?}"))?;
    if let Some(applied) = applied.filter(|applied| !applied.events.is_empty()) {
        context.effects.push(Effect::Changed(applied.revision.0, applied.events));
    }
    Ok(())
}

/// Voters and learners among these.
pub(crate) fn membership_of<'a>(members: impl IntoIterator<Item = &'a Row>) -> Membership {
    Membership::of(members.into_iter().map(|member| (member.id.0, member.learner)))
}
