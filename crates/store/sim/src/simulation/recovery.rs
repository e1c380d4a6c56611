//! What must happen after the faults: first a majority serves, while one member may still be broken; then all converge.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use eyrie_tests::history::Op;

use super::{FAULTS_END, Simulation, WRITE_TIME};
use crate::faults;
use crate::network::Time;
use crate::script::{Step, Target};

/// Time limit for each of the two: sixty election timeouts, in which clients give up a request and leases expire.
const PHASE_TIME_MAX: Time = 6_000_000;

/// Requests count as served after this time: a full disk has some room at first.
const SETTLING_TIME: Time = 200_000;

/// The phases of a run, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    Faults,
    Serving(Served),
    /// Nothing is broken, and clients have stopped, since this time.
    Converging(Time),
}

/// What has succeeded since the faults ended.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Served {
    /// The member that stays broken.
    victim: Option<u64>,
    is_victim_down: bool,
    /// Members that have served a linearizable read, and a write.
    reads: BTreeSet<u64>,
    writes: BTreeSet<u64>,
    has_renewed: bool,
}

impl Phase {
    pub(super) fn is_converging(&self) -> bool {
        matches!(self, Phase::Converging(_))
    }

    pub(super) fn has_victim(&self) -> bool {
        matches!(self, Phase::Serving(Served { victim: Some(_), .. }))
    }

    pub(super) fn keeps_down(&self, id: u64) -> bool {
        matches!(self, Phase::Serving(served) if served.is_victim_down && served.victim == Some(id))
    }

    pub(super) fn note_response(&mut self, member: u64, op: &Op) {
        let Phase::Serving(served) = self else { return };
        if op.answer().is_some() && !op.serializable && op.asked > (FAULTS_END + SETTLING_TIME) * 1000 {
            if op.only_reads() { &mut served.reads } else { &mut served.writes }.insert(member);
        }
    }

    pub(super) fn note_renewal(&mut self) {
        if let Phase::Serving(served) = self {
            served.has_renewed = true;
        }
    }
}

impl Simulation {
    /// Removes all faults, and then breaks one member if the others are a majority without it.
    pub(super) fn end_faults(&mut self) -> Result<()> {
        self.note("all faults end");
        self.repair_everything();
        self.phase = Phase::Serving(Served::default());

        let Some(step) = self.choose_lasting_fault() else { return Ok(()) };
        let victim = match step.target() {
            Some(Target::Member(id)) => id,
            _ => self.leader().unwrap_or(1),
        };
        if self.members.contains_key(&victim) && self.is_intact() && faults::survives_loss_of(self, victim)? {
            self.note(&format!("{victim} stays broken until the others have served"));
            let is_victim_down = matches!(step, Step::Crash { .. });
            self.phase = Phase::Serving(Served { victim: Some(victim), is_victim_down, ..Served::default() });
            faults::execute(self, step.at(Target::Member(victim)))?;
        }
        Ok(())
    }

    /// Advances to the next phase when its condition holds. Returns whether the run is complete.
    ///
    /// # Errors
    /// The phase takes too long.
    pub(super) fn has_recovered(&mut self) -> Result<bool> {
        match &self.phase {
            Phase::Faults => {}
            Phase::Serving(served) => {
                let unproven = self.unproven_members();
                let has_renewed = served.has_renewed;
                if unproven.is_empty() && has_renewed {
                    self.note("every member of the majority has served");
                    self.phase = Phase::Converging(self.now);
                    self.repair_everything();
                }
                ensure!(
                    self.now < FAULTS_END + PHASE_TIME_MAX,
                    "members {unproven:?} serve no read or no write, or nobody a renewal: {}",
                    self.describe_members()
                );
            }
            Phase::Converging(_) if self.has_converged() => return Ok(true),
            Phase::Converging(since) => {
                ensure!(self.now < since + PHASE_TIME_MAX, "the members did not converge: {}", self.describe_members());
            }
        }
        Ok(false)
    }

    /// The voters that still have to show that they serve.
    pub(super) fn unproven_members(&self) -> Vec<u64> {
        let (Phase::Serving(served), Some(running)) = (&self.phase, self.most_advanced()) else { return Vec::new() };
        let voters = running.state.members().filter(|row| !row.learner).map(|row| row.id.0);
        let is_proven = |id: &u64| served.reads.contains(id) && served.writes.contains(id);
        voters.filter(|id| Some(*id) != served.victim && !is_proven(id)).collect()
    }

    fn choose_lasting_fault(&mut self) -> Option<Step> {
        if let Some(script) = &self.script {
            return script.lasting_fault;
        }
        let target = if self.rng.below(2) == 0 { Target::Leader } else { Target::Member(self.random_member()) };
        match self.rng.below(5) {
            0 => Some(Step::Crash { target, power_cut: false, back_after: 0 }),
            1 => Some(Step::Isolate(target)),
            2 => Some(Step::FillDisk(target)),
            3 => Some(Step::FillTables(target)),
            _ => None,
        }
    }

    /// Heals the network and the disks, and starts the members that are down.
    fn repair_everything(&mut self) {
        self.write_time = WRITE_TIME;
        self.network.heal();
        faults::return_disks(self);
        for id in self.members.keys().copied().collect::<Vec<_>>() {
            faults::free_disk(self, id);
            self.start_after(id, 1_000);
        }
    }
}
