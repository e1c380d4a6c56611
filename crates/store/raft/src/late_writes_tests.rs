//! Members with slow disks that crash during writes never disagree.

use std::collections::{BTreeMap, VecDeque};

use super::*;

const SEEDS: u64 = 150;
const STEPS: usize = 3_000;

/// A write that is not durable yet.
struct Write {
    number: u64,
    entries: Vec<Entry>,
    hard_state: Option<HardState>,
    messages: Vec<Message>,
}

struct Member {
    node: RaftNode,
    /// The member's disk.
    entries: Vec<Entry>,
    hard_state: HardState,
    writes: VecDeque<Write>,
    applied: u64,
    starts: u64,
}

struct Cluster {
    members: Vec<Member>,
    in_flight: Vec<Message>,
    /// The entry that the first member applied at each index.
    committed: BTreeMap<u64, Entry>,
    random: u64,
    proposed: u64,
}

impl Cluster {
    fn new(seed: u64, count: u64) -> Self {
        let hard_state = HardState { term: 1, vote: 0, commit: count };
        let member = |id| Member {
            node: open(id, count, seed, hard_state, &[], count),
            entries: vec![],
            hard_state,
            writes: VecDeque::new(),
            applied: count,
            starts: 0,
        };
        let members = (1..=count).map(member).collect();
        Self { members, in_flight: vec![], committed: BTreeMap::new(), random: seed, proposed: 0 }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = mix(self.random);
        (self.random % bound as u64) as usize
    }

    /// Processes everything except for writes, which are only started.
    fn run(&mut self, at: usize) {
        while self.members[at].node.has_ready() {
            let member = &mut self.members[at];
            let ready = member.node.ready();
            self.in_flight.extend(ready.messages);
            let Ready { number, entries, hard_state, messages_after_write: messages, .. } = ready;
            member.writes.push_back(Write { number, entries, hard_state, messages });
            for entry in ready.committed {
                assert_eq!(entry.index, member.applied + 1, "entries are committed without gaps");
                let is_durable = member.entries.contains(&entry);
                assert!(is_durable, "entry {} is applied before it is on this member's disk", entry.index);
                member.applied = entry.index;
                member.node.applied(entry.index);
                let first = self.committed.entry(entry.index).or_insert_with(|| entry.clone());
                assert_eq!(*first, entry, "two members applied different entries at {}", entry.index);
            }
        }
    }

    fn finish_write(&mut self, at: usize) {
        let member = &mut self.members[at];
        let Some(write) = member.writes.pop_front() else { return };
        put(&mut member.entries, &write.entries);
        member.hard_state = write.hard_state.unwrap_or(member.hard_state);
        let mut number = write.number;
        self.in_flight.extend(write.messages);
        // What writes nothing waits only for the writes before it.
        let empty = |write: &mut Write| write.entries.is_empty() && write.hard_state.is_none();
        while let Some(write) = member.writes.pop_front_if(empty) {
            number = write.number;
            self.in_flight.extend(write.messages);
        }
        member.node.written(number);
        self.run(at);
    }

    /// Power fails: some of the writes in progress are on the disk, and nobody was told.
    fn crash(&mut self, at: usize) {
        let done = self.below(3);
        let behind = self.below(4) as u64;
        let count = self.members.len() as u64;
        let member = &mut self.members[at];
        for write in member.writes.drain(..).take(done) {
            put(&mut member.entries, &write.entries);
            member.hard_state = write.hard_state.unwrap_or(member.hard_state);
        }
        member.starts += 1;
        // The tables may be a little behind.
        let applied = member.applied.saturating_sub(behind).max(count);
        let seed = self.random ^ member.starts;
        member.node = open(at as u64 + 1, count, seed, member.hard_state, &member.entries, applied);
        member.applied = applied;
        self.run(at);
    }

    /// Delivers one of the oldest messages, or loses it.
    fn deliver(&mut self, faults: bool) {
        if self.in_flight.is_empty() {
            return;
        }
        let which = self.below(self.in_flight.len().min(8));
        let message = self.in_flight.remove(which);
        let to = message.to() as usize - 1;
        if !faults || self.below(20) > 0 {
            self.members[to].node.step(message).unwrap();
            self.run(to);
        }
    }

    fn step(&mut self, faults: bool) {
        let at = self.below(self.members.len());
        match self.below(100) {
            0..=14 => self.members[at].node.tick(),
            15..=69 => self.deliver(faults),
            70..=92 => self.finish_write(at),
            93..=98 => {
                self.proposed += 1;
                let _ = self.members[at].node.propose(vec![Bytes::copy_from_slice(&self.proposed.to_be_bytes())]);
            }
            _ if faults && self.below(3) == 0 => self.crash(at),
            _ => {}
        }
        self.run(at);
    }
}

fn open(id: u64, count: u64, seed: u64, hard: HardState, entries: &[Entry], applied: u64) -> RaftNode {
    let membership = Membership { voters: (1..=count).collect(), learners: vec![] };
    let start = LogStart { index: count, term: 1, membership: membership.clone() };
    let timing = RaftTiming { election_ticks: 10, heartbeat_ticks: 1, seed: seed ^ id };
    RaftNode::open(id, timing, &start, hard, entries, applied, &membership).unwrap()
}

/// Appends as the log on disk does: entries from the same index on are replaced.
fn put(log: &mut Vec<Entry>, entries: &[Entry]) {
    if let Some(first) = entries.first() {
        log.retain(|entry| entry.index < first.index);
        log.extend_from_slice(entries);
    }
}

#[test]
fn members_with_slow_disks_never_disagree() {
    let mut applied = 0;
    let mut elections = 0;
    for seed in 0..SEEDS {
        let mut cluster = Cluster::new(mix(seed), if seed % 4 == 0 { 5 } else { 3 });
        for _ in 0..STEPS {
            cluster.step(true);
        }
        // Without faults all members catch up.
        for _ in 0..STEPS * 2 {
            cluster.step(false);
        }
        let leads = cluster.members.iter().filter(|member| member.node.status().is_leader).count();
        assert!(leads >= 1, "seed {seed}: no leader without faults");
        let before = cluster.committed.len();
        for _ in 0..STEPS {
            cluster.step(false);
        }
        assert!(cluster.committed.len() > before, "seed {seed}: nothing is committed without faults");
        applied += cluster.committed.len();
        elections += cluster.members.iter().map(|member| member.node.status().term).max().unwrap_or(0);
    }
    assert!(applied > 1_000 && elections > SEEDS, "{applied} entries, {elections} terms");
}

#[test]
fn a_follower_answers_heartbeats_during_a_write_but_acknowledges_nothing() {
    let mut cluster = Cluster::new(9, 3);
    while !cluster.members.iter().any(|member| member.node.status().is_leader) {
        cluster.step(false);
    }
    let leader = cluster.members.iter().position(|member| member.node.status().is_leader).unwrap();
    for at in 0..3 {
        while !cluster.members[at].writes.is_empty() {
            cluster.finish_write(at);
        }
    }
    let mut responses = Vec::new();
    cluster.members[leader].node.propose(vec![Bytes::from_static(b"late")]).unwrap();
    for _ in 0..60 {
        cluster.members[leader].node.tick();
        cluster.run(leader);
        for message in std::mem::take(&mut cluster.in_flight) {
            let to = message.to() as usize - 1;
            responses.extend((to == leader).then(|| message.clone()));
            cluster.members[to].node.step(message).unwrap();
            cluster.run(to);
        }
    }
    assert!(responses.iter().any(|message| message.is_independent_of_writes()), "no heartbeat was answered");
    assert!(cluster.members[leader].node.status().is_leader, "the followers replaced it");
    assert!(
        !cluster.committed.values().any(|entry| entry.data.as_ref() == b"late"),
        "committed without being durable anywhere"
    );
    // The two others are a quorum while the leader still writes. The leader applies the entry when its own write is durable.
    for at in (0..3).filter(|at| *at != leader) {
        while !cluster.members[at].writes.is_empty() {
            cluster.finish_write(at);
        }
    }
    for message in std::mem::take(&mut cluster.in_flight) {
        let to = message.to() as usize - 1;
        cluster.members[to].node.step(message).unwrap();
        cluster.run(to);
    }
    let late = |cluster: &Cluster| cluster.committed.values().any(|entry| entry.data.as_ref() == b"late");
    assert!(!late(&cluster), "applied before it was on the leader's disk");
    cluster.finish_write(leader);
    while !cluster.members[leader].writes.is_empty() {
        cluster.finish_write(leader);
    }
    assert!(late(&cluster), "it is durable on a quorum and on this member");
}
