//! A single node, and clusters whose messages the test delivers.

use super::*;

const TIMING: RaftTiming = RaftTiming { election_ticks: 10, heartbeat_ticks: 1, seed: 1 };

fn single_voter() -> LogStart {
    LogStart { index: 0, term: 0, membership: Membership { voters: vec![7], learners: vec![] } }
}

/// Processes everything, with writes that are durable at once. Returns what was sent, written and committed.
fn run(node: &mut RaftNode) -> (Vec<Message>, Vec<Entry>, Vec<Entry>) {
    let mut sent = vec![];
    let mut written = vec![];
    let mut committed = vec![];
    while node.has_ready() {
        let ready = node.ready();
        sent.extend(ready.messages);
        sent.extend(ready.messages_after_write);
        written.extend(ready.entries);
        node.written(ready.number);
        for entry in ready.committed {
            if entry.kind == EntryKind::Membership {
                node.apply_change(Some(MembershipChange::decode(&entry.data).unwrap().0)).unwrap();
            }
            node.applied(entry.index);
            committed.push(entry);
        }
    }
    (sent, written, committed)
}

#[test]
fn a_single_voter_leads_and_commits_what_it_wrote() {
    let mut node =
        RaftNode::open(7, TIMING, &single_voter(), HardState::default(), &[], 0, &single_voter().membership).unwrap();
    node.campaign().unwrap();
    run(&mut node);
    assert!(node.status().is_leader);
    node.propose(vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")]).unwrap();
    let (_, written, committed) = run(&mut node);
    assert_eq!(written, committed);
    assert_eq!(committed.iter().map(|e| e.data.as_ref()).collect::<Vec<_>>(), [b"a", b"b"]);
}

#[test]
fn after_a_restart_only_entries_that_the_tables_lack_are_committed() {
    let mut node =
        RaftNode::open(7, TIMING, &single_voter(), HardState::default(), &[], 0, &single_voter().membership).unwrap();
    node.campaign().unwrap();
    let (_, mut log, _) = run(&mut node);
    node.propose(vec![Bytes::from_static(b"a"), Bytes::from_static(b"b"), Bytes::from_static(b"c")]).unwrap();
    log.extend(run(&mut node).1);
    let hard = HardState { term: 1, vote: 7, commit: 3 };
    let mut again = RaftNode::open(7, TIMING, &single_voter(), hard, &log, 2, &single_voter().membership).unwrap();
    again.campaign().unwrap();
    let (.., committed) = run(&mut again);
    assert_eq!(committed.iter().map(|e| e.index).collect::<Vec<_>>(), [3, 4, 5]);
}

#[test]
fn tables_may_be_ahead_of_the_recorded_commit_index() {
    let mut node =
        RaftNode::open(7, TIMING, &single_voter(), HardState::default(), &[], 0, &single_voter().membership).unwrap();
    node.campaign().unwrap();
    let (_, mut log, _) = run(&mut node);
    node.propose(vec![Bytes::from_static(b"a")]).unwrap();
    log.extend(run(&mut node).1);
    let hard = HardState { term: 1, vote: 7, commit: 1 };
    let mut again = RaftNode::open(7, TIMING, &single_voter(), hard, &log, 2, &single_voter().membership).unwrap();
    again.campaign().unwrap();
    let (.., committed) = run(&mut again);
    assert_eq!(committed.iter().map(|e| e.index).collect::<Vec<_>>(), [3]);
}

#[test]
fn inconsistent_logs_are_rejected() {
    let entry = |index| Entry { index, term: 1, kind: EntryKind::Normal, data: Bytes::new() };
    let hard = HardState { term: 1, vote: 7, commit: 1 };
    assert!(
        RaftNode::open(7, TIMING, &single_voter(), hard, &[entry(1), entry(3)], 0, &single_voter().membership).is_err()
    );
    assert!(
        RaftNode::open(
            7,
            TIMING,
            &single_voter(),
            HardState { commit: 9, ..hard },
            &[entry(1)],
            0,
            &single_voter().membership
        )
        .is_err()
    );
    assert!(RaftNode::open(7, TIMING, &single_voter(), hard, &[entry(1)], 4, &single_voter().membership).is_err());
}

/// Cluster members whose messages are delivered when the test says so; each has what it wrote, and what it applied.
struct Cluster {
    nodes: Vec<RaftNode>,
    in_flight: Vec<Message>,
    applied: Vec<Vec<Entry>>,
    /// Members that send and receive nothing.
    isolated: Vec<u64>,
    /// A member that sends, but receives nothing.
    unreachable: Option<u64>,
}

impl Cluster {
    fn new(count: u64) -> Self {
        let voters: Vec<u64> = (1..=count).collect();
        let start = LogStart { index: count, term: 1, membership: Membership { voters, learners: vec![] } };
        let hard = HardState { term: 1, vote: 0, commit: count };
        let open = |id| {
            let timing = RaftTiming { seed: 40 + id, ..TIMING };
            RaftNode::open(id, timing, &start, hard, &[], count, &start.membership).unwrap()
        };
        Self {
            nodes: (1..=count).map(open).collect(),
            in_flight: vec![],
            applied: vec![vec![]; count as usize],
            isolated: vec![],
            unreachable: None,
        }
    }

    fn node(&mut self, id: u64) -> &mut RaftNode {
        &mut self.nodes[id as usize - 1]
    }

    fn run_all(&mut self) {
        for (node, applied) in self.nodes.iter_mut().zip(&mut self.applied) {
            let (sent, _, committed) = run(node);
            self.in_flight.extend(sent);
            applied.extend(committed);
        }
    }

    fn settle(&mut self) {
        for _ in 0..1000 {
            self.run_all();
            let messages = std::mem::take(&mut self.in_flight);
            if messages.is_empty() {
                return;
            }
            for message in messages {
                let lost = self.isolated.contains(&message.from()) || self.isolated.contains(&message.to());
                if !lost && self.unreachable != Some(message.to()) && message.to() <= self.nodes.len() as u64 {
                    let sent = Message::decode(&message.encode().unwrap()).unwrap();
                    self.node(message.to()).step(sent).unwrap();
                }
            }
        }
        panic!("the members exchange messages forever");
    }

    fn ticks(&mut self, count: usize) {
        for _ in 0..count {
            for node in &mut self.nodes {
                node.tick();
            }
            self.settle();
        }
    }

    fn leader(&self) -> Option<u64> {
        let leads = |id: &u64| !self.isolated.contains(id) && self.nodes[*id as usize - 1].status().is_leader;
        (1..=self.nodes.len() as u64).find(leads)
    }
}

#[test]
fn three_members_elect_a_leader_and_followers_reject_proposals() {
    let mut three = Cluster::new(3);
    three.ticks(40);
    let leader = three.leader().expect("an election ends");
    three.node(leader).propose(vec![Bytes::from_static(b"x")]).unwrap();
    let follower = leader % 3 + 1;
    assert_eq!(three.node(follower).propose(vec![Bytes::from_static(b"y")]), Err(ProposeError::NotLeader));
    three.ticks(2);
    for applied in &three.applied {
        assert_eq!(applied.last().unwrap().data.as_ref(), b"x");
    }
    assert_eq!(three.applied[0], three.applied[1]);
}

#[test]
fn a_leader_that_receives_nothing_is_replaced_after_one_election_timeout() {
    for (count, down) in [(3, 0), (5, 0), (5, 1)] {
        for phase in 0..TIMING.election_ticks {
            let mut cluster = Cluster::new(count);
            cluster.ticks(100);
            let old = cluster.leader().unwrap();
            cluster.isolated = (1..=count).rev().filter(|id| *id != old).take(down).collect();
            cluster.ticks(1 + phase);

            cluster.unreachable = Some(old);
            cluster.node(old).propose(vec![Bytes::from_static(b"in flight")]).unwrap();
            cluster.ticks(TIMING.election_ticks);
            let leaders = cluster.nodes.iter().filter(|node| node.status().is_leader).count();
            assert_eq!((cluster.leader(), leaders), (Some(old), 1), "a shorter silence changes nothing");

            cluster.ticks(1);
            cluster.isolated.push(old);
            let new = cluster.leader().expect("a follower has taken over");
            assert!(cluster.applied[new as usize - 1].iter().any(|entry| entry.data.as_ref() == b"in flight"));
        }
    }
}

#[test]
fn a_leader_stays_when_its_followers_pause_for_over_an_election_timeout() {
    let mut three = Cluster::new(3);
    three.ticks(100);
    let leader = three.leader().unwrap();
    let term = three.node(leader).hard_state().term;

    for _ in 0..2 {
        // just after its check of the quorum, the library bears two timeouts
        while three.node(leader).node.raft.election_elapsed > 0 {
            three.ticks(1);
        }
        for _ in 0..TIMING.election_ticks * 3 / 2 {
            three.node(leader).tick();
        }
        three.settle();
        three.ticks(30);
        assert_eq!((three.leader(), three.node(leader).hard_state().term), (Some(leader), term));
    }
}

#[test]
fn an_isolated_leader_steps_down_and_its_entries_are_replaced() {
    let mut three = Cluster::new(3);
    three.ticks(40);
    let old = three.leader().unwrap();
    three.isolated = vec![old];
    three.node(old).propose(vec![Bytes::from_static(b"lost")]).unwrap();
    three.ticks(60);
    assert!(!three.node(old).status().is_leader, "no peer responds");
    let new = three.leader().expect("the others elect a leader");
    assert_ne!(new, old);
    three.node(new).propose(vec![Bytes::from_static(b"kept")]).unwrap();
    three.settle();
    three.isolated.clear();
    three.ticks(10);
    assert_eq!(three.applied[0], three.applied[1]);
    assert_eq!(three.applied[1], three.applied[2]);
    let all: Vec<_> = three.applied[0].iter().filter(|e| !e.data.is_empty()).map(|e| e.data.as_ref()).collect();
    assert_eq!(all, [b"kept"]);
}

#[test]
fn membership_changes_are_serialized_and_a_removed_member_has_no_vote() {
    let mut three = Cluster::new(3);
    three.ticks(40);
    let leader = three.leader().unwrap();
    let gone = leader % 3 + 1;
    let change = |member, vote| MembershipChange { member, vote };
    three.node(leader).propose_change(change(gone, crate::VoteChange::Removed), &Bytes::new()).unwrap();
    let second = three.node(leader).propose_change(change(9, crate::VoteChange::Learner), &Bytes::new());
    assert_eq!(second, Err(ProposeError::Busy));
    three.settle();
    assert_eq!(three.node(leader).membership().voters.len(), 2);
    three.isolated = vec![gone];
    three.node(leader).propose(vec![Bytes::from_static(b"two agree")]).unwrap();
    three.settle();
    assert_eq!(three.applied[leader as usize - 1].last().unwrap().data.as_ref(), b"two agree");
}

#[test]
fn a_read_index_needs_a_quorum_and_reaches_its_requester_only() {
    let mut three = Cluster::new(3);
    three.ticks(40);
    let leader = three.leader().unwrap();
    let follower = leader % 3 + 1;
    let commit = three.node(leader).status().commit;
    three.node(follower).read_index(77);
    let mut reads = vec![];
    for _ in 0..20 {
        for at in 0..3 {
            while three.nodes[at].has_ready() {
                let ready = three.nodes[at].ready();
                three.in_flight.extend(ready.messages.into_iter().chain(ready.messages_after_write));
                if at as u64 + 1 == follower {
                    reads.extend(ready.reads);
                } else {
                    assert!(ready.reads.is_empty());
                }
                three.nodes[at].written(ready.number);
            }
        }
        for message in std::mem::take(&mut three.in_flight) {
            let to = message.to();
            three.node(to).step(message).unwrap();
        }
    }
    assert_eq!(reads, [(77, commit)]);
}

#[test]
fn elections_depend_only_on_the_seeds() {
    let run = || {
        let mut five = Cluster::new(5);
        let mut history = vec![];
        for round in 0..200 {
            five.ticks(1);
            if round % 50 == 49 {
                five.isolated = five.leader().into_iter().collect();
            }
            history.push(five.nodes.iter().map(RaftNode::status).collect::<Vec<_>>());
        }
        history
    };
    assert_eq!(run(), run());
}

/// Runs a leader and a joining member until the leader announces a snapshot, for at most thirty rounds.
fn until_snapshot(leader: &mut RaftNode, joiner: &mut RaftNode) -> Option<Message> {
    for _ in 0..30 {
        for message in run(leader).0 {
            if message.snapshot().is_some() {
                return Some(message);
            }
            joiner.step(message).unwrap();
        }
        run(joiner).0.into_iter().for_each(|message| leader.step(message).unwrap());
        leader.tick();
    }
    None
}

/// A leader with some entries, and a joining member without any.
fn one_and_a_joiner() -> (RaftNode, RaftNode) {
    let mut leader =
        RaftNode::open(7, TIMING, &single_voter(), HardState::default(), &[], 0, &single_voter().membership).unwrap();
    leader.campaign().unwrap();
    run(&mut leader);
    leader.propose(vec![Bytes::from_static(b"a")]).unwrap();
    run(&mut leader);
    leader.propose_change(MembershipChange { member: 8, vote: crate::VoteChange::Learner }, &Bytes::new()).unwrap();
    let empty = LogStart::default();
    (leader, RaftNode::open(8, TIMING, &empty, HardState::default(), &[], 0, &empty.membership).unwrap())
}

#[test]
fn a_member_that_joins_a_log_from_index_0_gets_a_snapshot() {
    let (mut leader, mut joiner) = one_and_a_joiner();
    let message = until_snapshot(&mut leader, &mut joiner).expect("the log alone would not do");
    let announced = message.snapshot().unwrap();
    assert_eq!(announced.membership, Membership { voters: vec![7], learners: vec![8] });
    joiner.step(message).unwrap();
    assert!(until_snapshot(&mut leader, &mut joiner).is_none());
    assert_eq!(joiner.status().commit, leader.status().commit);
}

#[test]
fn entries_after_a_snapshot_are_kept_while_it_is_transferred() {
    for (proposals, bytes) in [(200, 9), (30, 50_000)] {
        let (mut leader, mut joiner) = one_and_a_joiner();
        let message = until_snapshot(&mut leader, &mut joiner).expect("the log alone would not do");
        for _ in 0..proposals {
            leader.propose(vec![vec![7; bytes].into(); 100]).unwrap();
            run(&mut leader);
            // The quorum check finds no response of a member that is busy with its snapshot.
            leader.tick();
        }
        joiner.step(message).unwrap();
        for _ in 0..20 {
            assert!(until_snapshot(&mut leader, &mut joiner).is_none(), "it would need snapshots forever");
        }
        assert_eq!(joiner.status().commit, leader.status().commit);
    }
}

/// A follower that missed an append sends a heartbeat response and a rejection in one round. The entries that it gets then must
/// follow the index that their message names, or it acknowledges entries that it never received.
#[test]
fn appends_to_a_follower_that_missed_one_continue_its_log() {
    let mut cluster = Cluster::new(3);
    cluster.node(1).campaign().unwrap();
    cluster.settle();
    cluster.node(1).propose(vec![Bytes::from_static(b"missed")]).unwrap();
    cluster.run_all();
    cluster.in_flight.retain(|message| message.to() != 2);
    let answers = |cluster: &mut Cluster| {
        cluster.run_all();
        let (to_2, rest) = std::mem::take(&mut cluster.in_flight).into_iter().partition(|message| message.to() == 2);
        cluster.in_flight = rest;
        for message in to_2 {
            cluster.node(2).step(message).unwrap();
        }
        cluster.run_all();
        let (from_2, rest) =
            std::mem::take(&mut cluster.in_flight).into_iter().partition(|message| message.from() == 2);
        cluster.in_flight = rest;
        let from_2: Vec<Message> = from_2;
        from_2
    };
    cluster.node(1).tick();
    let responses = answers(&mut cluster);
    cluster.node(1).propose(vec![Bytes::from_static(b"next")]).unwrap();
    let rejections = answers(&mut cluster);
    assert!(rejections.iter().any(|message| message.0.reject), "{rejections:?}");
    for message in responses.into_iter().chain(rejections) {
        cluster.node(1).step(message).unwrap();
    }
    cluster.run_all();
    let mut sent = 0;
    for message in cluster.in_flight.iter().filter(|message| message.to() == 2) {
        if let Some(first) = message.0.entries.first() {
            assert_eq!(first.index, message.0.index + 1, "{message:?}");
            sent += 1;
        }
    }
    assert!(sent > 0, "the missing entries are sent");
    cluster.settle();
    assert_eq!(cluster.node(2).status().commit, cluster.node(1).status().commit);
}

#[test]
fn a_removed_leader_steps_down_and_the_others_continue() {
    let mut cluster = Cluster::new(3);
    cluster.node(1).campaign().unwrap();
    cluster.settle();
    cluster
        .node(1)
        .propose_change(MembershipChange { member: 1, vote: crate::VoteChange::Removed }, &Bytes::new())
        .unwrap();
    cluster.node(1).propose(vec![Bytes::from_static(b"behind it")]).unwrap();
    cluster.settle();
    assert!(!cluster.node(1).status().is_leader);
    let mut rounds = 0;
    while !cluster.node(2).status().is_leader && !cluster.node(3).status().is_leader {
        cluster.node(2).tick();
        cluster.node(3).tick();
        cluster.settle();
        rounds += 1;
        assert!(rounds < 100, "no leader is elected");
    }
    let next = if cluster.node(2).status().is_leader { 2 } else { 3 };
    cluster.node(next).propose(vec![Bytes::from_static(b"without it")]).unwrap();
    cluster.settle();
    assert_eq!(cluster.node(3).membership().voters, [2, 3]);
    assert_eq!(cluster.applied[1].last().map(|entry| entry.data.clone()), Some("without it".into()));
    assert_eq!(cluster.applied[1], cluster.applied[2]);
}
