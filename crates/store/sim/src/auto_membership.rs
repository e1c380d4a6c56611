//! A model of pods with `--auto-membership`: volumes are lost, the list changes, pods stop, and the network is cut.
//!
//! It runs the real decisions and the real admission. Consensus is reduced to its guarantee, which the main simulation
//! checks: a change is committed if a majority of the voters is admitted and connected.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use eyrie_cluster::Roster;
use eyrie_cluster::admission::{self, Admission, Answer};
use eyrie_cluster::auto::changes::{self, JoinRequest};
use eyrie_cluster::auto::start::{self, Archive, EmptyMember, Probe, Start};
use eyrie_cluster::replacement::Step;
use eyrie_cluster::roster::{Mark, Stage};
use eyrie_state::{ClusterId, Command, Member, MemberId};
use eyrie_tests::load::Rng;

const PODS: usize = 5;
const SIZES: [usize; 3] = [1, 3, 5];
const STEPS: usize = 600;
/// One step in so many is a fault.
const FAULT_EVERY: u64 = 12;
/// Rounds without faults in which the cluster must reach its list.
const HEALING_ROUNDS: usize = 40;

/// What happened in a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AutoMembershipCounts {
    /// Members that were replaced after the loss of their data.
    pub replaced: u64,
    /// Surplus members that were removed.
    pub removed: u64,
    /// Old volumes that were moved aside.
    pub moved_aside: u64,
    /// Runs that ended with a majority, which had reached its list.
    pub converged: u64,
}

/// Runs one seed, and adds to `counts`.
///
/// # Errors
/// A guarantee was violated.
pub fn run_auto_membership(seed: u64, counts: &mut AutoMembershipCounts) -> Result<()> {
    let mut rng = Rng::new(seed);
    let size = SIZES[rng.below(3) as usize];
    let has_archive = rng.below(2) == 0;
    let may_lose_majority = rng.below(4) == 0;
    let mut world = World {
        rng,
        size,
        has_archive,
        pods: vec![Pod::default(); PODS],
        last_number: 1000,
        counts,
        committed: None,
        voted: BTreeMap::new(),
    };

    for _ in 0..STEPS {
        let pod = world.rng.below(PODS as u64) as usize;
        if world.rng.below(FAULT_EVERY) == 0 { world.try_fault(pod, may_lose_majority) } else { world.step(pod)? }
    }
    world.heal()
}

/// The members, and those that were removed.
#[derive(Debug, Clone, Default)]
struct View {
    members: Vec<Member>,
    removed: BTreeSet<MemberId>,
    applied: u64,
}

#[derive(Debug, Clone)]
struct Volume {
    cluster: ClusterId,
    roster: Roster,
    view: View,
}

#[derive(Debug, Clone)]
struct Process {
    /// The list that it was started with.
    listed: Vec<Member>,
    empty: EmptyMember,
    /// Set when it first serves.
    surplus: Option<Vec<MemberId>>,
    has_checked_volume: bool,
}

#[derive(Debug, Clone, Default)]
struct Pod {
    process: Option<Process>,
    volume: Option<Volume>,
    is_cut_off: bool,
}

struct World<'a> {
    rng: Rng,
    /// The desired number of members.
    size: usize,
    has_archive: bool,
    pods: Vec<Pod>,
    last_number: u64,
    counts: &'a mut AutoMembershipCounts,
    /// The volume with which the cluster began; its view is the committed one.
    committed: Option<Volume>,
    /// The data directory with which each ID was admitted.
    voted: BTreeMap<MemberId, Mark>,
}

impl World<'_> {
    /// Takes back a fault that would cost the majority for good, unless the run allows that.
    fn try_fault(&mut self, pod: usize, may_lose_majority: bool) {
        let before = (self.pods.clone(), self.size);
        self.inject_fault(pod);

        let Some(committed) = &self.committed else { return };
        let voters = || committed.view.members.iter().filter(|member| !member.learner);
        let volumes = || self.pods[..self.size].iter().filter_map(|pod| pod.volume.as_ref());
        let has_data = |id| volumes().any(|volume| volume.roster.own == id && volume.roster.is_admitted());
        if !may_lose_majority && voters().filter(|voter| has_data(voter.id)).count() <= voters().count() / 2 {
            (self.pods, self.size) = before;
        }
    }

    fn inject_fault(&mut self, pod: usize) {
        match self.rng.below(8) {
            0 => self.lose_volume(pod),
            1 => [pod, (pod + 1) % PODS].into_iter().for_each(|pod| self.lose_volume(pod)),
            2 => self.pods[pod].is_cut_off = true,
            3 | 4 => self.pods.iter_mut().for_each(|pod| pod.is_cut_off = false),
            // The chart refuses a size that is no majority of the old one. The last copy is not scaled away.
            5 if self.size < 5 || self.has_archive || (0..3).any(|pod| self.is_admitted(pod)) => {
                self.size = if self.size == 3 { 5 } else { 3 };
                self.pods[self.size..].iter_mut().for_each(|pod| pod.process = None);
            }
            _ => self.pods[pod].process = None,
        }
    }

    /// Without an archive, nothing can tell of the data after its last copy is lost.
    fn lose_volume(&mut self, pod: usize) {
        let is_other_copy = |other: &usize| *other != pod && self.is_admitted(*other);
        if self.has_archive || !self.is_admitted(pod) || (0..self.size).any(|other| is_other_copy(&other)) {
            self.pods[pod] = Pod::default();
        }
    }

    fn step(&mut self, pod: usize) -> Result<()> {
        let Some(process) = self.pods[pod].process.clone() else {
            self.start(pod);
            return Ok(());
        };
        match self.pods[pod].volume.clone() {
            None => self.step_empty(pod, process)?,
            Some(volume) if !process.has_checked_volume => self.check_volume(pod, process, &volume),
            Some(volume) if !volume.roster.is_admitted() => self.introduce(pod, volume)?,
            Some(volume) => self.serve(pod, process, &volume),
        }
        Ok(())
    }

    fn start(&mut self, pod: usize) {
        if pod < self.size {
            let listed: Vec<Member> = (0..self.size).map(listed_member).collect();
            let cluster = ClusterId(self.size as u64);
            let empty =
                EmptyMember { own: listed[pod].clone(), cluster, archive: Archive::Unknown, knows_of_cluster: false };
            self.pods[pod].process = Some(Process { listed, empty, surplus: None, has_checked_volume: false });
        }
    }

    fn step_empty(&mut self, pod: usize, mut process: Process) -> Result<()> {
        let has_backup = self.has_archive && self.committed.is_some();
        process.empty.archive = if has_backup { Archive::HasData } else { Archive::Empty };
        let cluster = process.empty.cluster;

        match process.empty.decide(&self.probe(pod, &process, None)) {
            // With an outdated list, it cannot know of the members that were added.
            Start::Found if process.listed.len() < self.size => {
                self.pods[pod].process = None;
                return Ok(());
            }
            Start::Found => {
                ensure!(self.committed.is_none(), "pod {pod} founds beside data: {:?}", self.pods);
                self.create_volume(pod, cluster, process.empty.own.id, &process.listed, Stage::Founding);
            }
            Start::Take { cluster, member, members } => {
                self.create_volume(pod, cluster, member, &members, Stage::Joining)
            }
            Start::Join { cluster, replaces } => self.join(pod, cluster, replaces),
            Start::Wait(_) => {}
        }
        self.pods[pod].process = Some(Process { has_checked_volume: true, ..process });
        Ok(())
    }

    fn create_volume(&mut self, pod: usize, cluster: ClusterId, id: MemberId, members: &[Member], stage: Stage) {
        let mut roster = Roster::new(id, Mark(self.next_number()), stage);
        if stage == Stage::Founding {
            // The revision of an empty store.
            roster.founders.insert(MemberId(0), Mark(1));
        }
        let view = View { members: members.to_vec(), ..View::default() };
        self.pods[pod].volume = Some(Volume { cluster, roster, view });
    }

    /// One step of the leader.
    fn join(&mut self, pod: usize, cluster: ClusterId, replaces: Option<MemberId>) {
        let new_id = MemberId(self.next_number());
        let Some(members) = self.leader_view(pod).map(|view| view.members.clone()) else { return };
        let connected = self.connected();
        let peer_urls = &listed_member(pod).peer_urls;
        let request =
            JoinRequest { replaces, peer_urls, new_id, connected: &connected, healthy: &connected, learners_max: 1 };

        match changes::next_join_step(&members, &request) {
            Ok(Step::Done(id)) => self.create_volume(pod, cluster, id, &members, Stage::Joining),
            Ok(Step::Propose(Command::MemberRemove { id }, _)) => {
                self.counts.replaced += 1;
                self.remove(id);
            }
            Ok(Step::Propose(Command::MemberAdd(learner), _)) => self.commit(|view| view.members.push(learner)),
            Ok(Step::Propose(..)) | Err(_) => {}
        }
    }

    fn check_volume(&mut self, pod: usize, mut process: Process, volume: &Volume) {
        if start::is_obsolete(&volume.roster, volume.cluster, &self.probe(pod, &process, Some(volume.roster.own))) {
            self.counts.moved_aside += 1;
            process.empty.knows_of_cluster = true;
            self.pods[pod].volume = None;
        } else if volume.roster.is_unused() && volume.cluster != process.empty.cluster {
            self.pods[pod].volume = None;
        }
        self.pods[pod].process = Some(Process { has_checked_volume: true, ..process });
    }

    fn introduce(&mut self, pod: usize, mut own: Volume) -> Result<()> {
        let mut answers = Vec::new();
        for peer in (0..PODS).filter(|peer| *peer != pod && self.reaches(pod, *peer)).collect::<Vec<_>>() {
            let Some(volume) = &mut self.pods[peer].volume else { continue };
            if volume.cluster == own.cluster && !volume.view.removed.contains(&own.roster.own) {
                volume.roster.answer(&own.roster);
            }
            answers.push(answer(volume, Some(own.roster.own)));
        }

        match admission::consider(&mut own.roster, own.cluster, &own.view.members, &answers) {
            Admission::Admitted => {
                let mark = *self.voted.entry(own.roster.own).or_insert(own.roster.mark);
                ensure!(mark == own.roster.mark, "member {} is admitted with a second volume", own.roster.own);
                let first = self.committed.get_or_insert_with(|| own.clone());
                ensure!(first.cluster == own.cluster && first.roster.compare(&own.roster).is_ok(), "a second founding");
            }
            Admission::RanBefore(_) | Admission::Removed => self.pods[pod].process = None,
            Admission::Wait(_) => {}
        }
        self.pods[pod].volume = Some(own);
        Ok(())
    }

    fn serve(&mut self, pod: usize, mut process: Process, volume: &Volume) {
        let own = volume.roster.own;
        let Some(view) = self.leader_view(pod).cloned() else { return };
        if view.removed.contains(&own) {
            self.pods[pod].process = None;
            return;
        }

        let surplus = process.surplus.get_or_insert_with(|| changes::surplus(own, &view.members, &process.listed));
        let connected = self.connected();
        let is_down = |id: &&MemberId| !connected.contains(*id) && !view.removed.contains(*id);
        if let Some(id) = surplus.iter().find(is_down) {
            self.counts.removed += 1;
            self.remove(*id);
        }
        self.commit(|view| {
            for member in view.members.iter_mut().filter(|member| member.id == own) {
                member.learner = false;
                member.client_urls = vec![format!("http://pod-{pod}:2379")];
            }
        });
        self.pods[pod].process = Some(process);
    }

    /// Restarts all pods with the current list. With a majority, the members must become those of the list.
    fn heal(&mut self) -> Result<()> {
        for pod in &mut self.pods {
            (pod.process, pod.is_cut_off) = (None, false);
        }
        (0..PODS).for_each(|pod| self.start(pod));
        let has_majority = self.committed.is_none() || self.leader_view(0).is_some();
        for _ in 0..HEALING_ROUNDS {
            (0..self.size).try_for_each(|pod| self.step(pod))?;
        }
        if !has_majority {
            return Ok(());
        }

        let members = self.leader_view(0).map_or(&[][..], |view| &view.members);
        let is_complete = members.len() == self.size && self.connected().len() == self.size;
        ensure!(is_complete && members.iter().all(|member| !member.learner), "not as listed: {:?}", self.pods);
        self.counts.converged += 1;
        Ok(())
    }

    fn probe(&self, pod: usize, process: &Process, caller: Option<MemberId>) -> Vec<Probe> {
        let probe = |peer: usize| match (&self.pods[peer].process, &self.pods[peer].volume) {
            _ if !self.reaches(pod, peer) => Probe::Unavailable,
            (_, Some(volume)) => {
                let is_led = self.leader_view(peer).is_some() && self.connected().contains(&volume.roster.own);
                Probe::Store { answer: Box::new(answer(volume, caller)), has_leader: is_led }
            }
            (process, None) => {
                process.as_ref().and_then(|process| process.empty.offer()).map_or(Probe::Unavailable, Probe::Empty)
            }
        };
        (0..process.listed.len()).filter(|peer| *peer != pod).map(probe).collect()
    }

    fn remove(&mut self, id: MemberId) {
        self.commit(|view| {
            view.members.retain(|member| member.id != id);
            view.removed.insert(id);
        });
    }

    /// Changes the committed view, and copies it to the members that are connected.
    fn commit(&mut self, change: impl FnOnce(&mut View)) {
        let Some(committed) = &mut self.committed else { return };
        change(&mut committed.view);
        committed.view.applied += 1;

        let view = committed.view.clone();
        let connected = self.connected();
        for volume in self.pods.iter_mut().filter_map(|pod| pod.volume.as_mut()) {
            if volume.roster.is_admitted() && connected.contains(&volume.roster.own) {
                volume.view = view.clone();
            }
        }
    }

    /// The committed view, if this pod reaches a leader.
    fn leader_view(&self, pod: usize) -> Option<&View> {
        let view = &self.committed.as_ref()?.view;
        let connected = self.connected();
        let voters = || view.members.iter().filter(|member| !member.learner);
        let has_quorum = voters().filter(|voter| connected.contains(&voter.id)).count() > voters().count() / 2;
        (has_quorum && !self.pods[pod].is_cut_off).then_some(view)
    }

    /// The members that take part in consensus.
    fn connected(&self) -> Vec<MemberId> {
        let pods = (0..PODS).filter(|pod| self.reaches(*pod, *pod) && self.is_admitted(*pod));
        let ids = pods.filter_map(|pod| Some(self.pods[pod].volume.as_ref()?.roster.own));
        ids.filter(|id| self.committed.as_ref().is_some_and(|first| !first.view.removed.contains(id))).collect()
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        !self.pods[from].is_cut_off && !self.pods[to].is_cut_off && self.pods[to].process.is_some()
    }

    fn is_admitted(&self, pod: usize) -> bool {
        self.pods[pod].volume.as_ref().is_some_and(|volume| volume.roster.is_admitted())
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

fn listed_member(pod: usize) -> Member {
    let peer_urls = vec![format!("http://pod-{pod}:2380")];
    Member { id: MemberId(pod as u64 + 1), name: format!("pod-{pod}"), peer_urls, client_urls: vec![], learner: false }
}

fn answer(volume: &Volume, caller: Option<MemberId>) -> Answer {
    Answer {
        cluster: volume.cluster,
        from: volume.roster.own,
        roster: Some(volume.roster.clone()),
        members: volume.view.members.clone(),
        applied: volume.view.applied,
        has_removed_caller: caller.is_some_and(|caller| volume.view.removed.contains(&caller)),
    }
}
