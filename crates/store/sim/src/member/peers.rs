//! A member's connections: whom it accepts, how it is admitted, and its queues.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use eyrie_cluster::admission::{self, Admission, Answer};
use eyrie_cluster::roster::{Rejection, Standing};
use eyrie_cluster::{PeerAddresses, Roster};
use eyrie_raft::PeerQueue;
use eyrie_state::{ClusterId, Member as Row, MemberId};

use super::{Context, Effect, Packet, Running, Sender};
use crate::disk::Disk;
use crate::flaw::Flaw;
use crate::limits::{PEER_BATCH_BYTES, PEER_QUEUE_BYTES_MAX};

/// The ID of every founding of the simulated cluster.
const CLUSTER: ClusterId = ClusterId(1);
/// A connection is busy for a microsecond per byte after a batch of this size.
const LARGE_BATCH_BYTES: usize = 500;

/// See the module.
pub(super) struct Connections {
    addresses: PeerAddresses,
    /// Peers whose greeting was accepted, each with its run.
    accepted: BTreeSet<(u64, u64)>,
    /// The queue to each peer, and whether its connection is busy.
    queues: BTreeMap<u64, (PeerQueue<Packet>, bool)>,
    /// The answers to the last introduction.
    answers: Vec<Answer>,
    /// The members that are asked in addition to the peers.
    asked: Vec<Row>,
}

impl Connections {
    pub(super) fn new(own: u64) -> Self {
        let addresses = PeerAddresses::new(MemberId(own));
        Self { addresses, accepted: BTreeSet::new(), queues: BTreeMap::new(), answers: vec![], asked: vec![] }
    }
}

impl Running {
    /// Adopts the applied membership.
    pub(super) fn update_peers(&mut self) {
        self.peers.addresses.follow(self.state.members(), self.state.removed_members());
        self.peers.accepted.clear();
    }

    /// Whether messages of consensus from this peer are accepted.
    pub(super) fn accepts(&mut self, sender: &Sender, disk: &mut Disk, context: &mut Context<'_>) -> Result<bool> {
        if self.peers.accepted.contains(&(sender.id, sender.run)) {
            return Ok(true);
        }
        let id = MemberId(sender.id);
        let roster = roster_of(disk)?;
        let standing = self.peers.addresses.standing(id);
        let accepted = match context.flaw {
            Some(Flaw::RejectsUnknownPeers) if standing == Standing::Unknown => Err(Rejection::Unknown),
            Some(Flaw::IgnoresMarks) if sender.roster.is_admitted() => roster.accept(None, standing),
            Some(Flaw::SkipsAdmission) if standing != Standing::Removed => Ok(()),
            _ => roster.accept(Some(&sender.roster), standing),
        };
        if roster.notes_address(accepted) {
            self.peers.addresses.announce(id, &[format!("http://m{}:2380", sender.id)]);
        }
        if accepted.is_err() {
            return Ok(false);
        }

        ensure!(
            sender.is_replacement == disk.is_replacement,
            "members {} and {} work together, though one of them has lost its data",
            self.id,
            sender.id
        );
        self.peers.accepted.insert((sender.id, sender.run));
        Ok(true)
    }

    /// Answers a member that introduces itself.
    pub(super) fn answer_introduction(
        &self,
        sender: &Sender,
        disk: &mut Disk,
        context: &mut Context<'_>,
    ) -> Result<()> {
        let answer = Answer {
            cluster: CLUSTER,
            from: MemberId(self.id),
            roster: Some(roster_of(disk)?.answer(&sender.roster)),
            members: self.state.members().cloned().collect(),
            applied: self.applied,
            has_removed_caller: self.peers.addresses.is_removed(MemberId(sender.id)),
        };
        context.effects.push(Effect::Send { to: sender.id, packet: Packet::Answer(Box::new(answer)) });
        Ok(())
    }

    pub(super) fn note_answer(&mut self, answer: Answer) {
        self.peers.answers.push(answer);
    }

    /// Evaluates the answers to the last introduction, and sends the next one, until this member is admitted.
    pub(super) fn introduce(&mut self, disk: &mut Disk, context: &mut Context<'_>) -> Result<()> {
        if disk.is_admitted() {
            return Ok(());
        }
        let own = MemberId(self.id);
        let listed = self.state.members().cloned().collect::<Vec<_>>();
        let answers = std::mem::take(&mut self.peers.answers);
        self.peers.asked = admission::current_members(own, &self.peers.asked, &answers).to_vec();

        match admission::consider(roster_of(disk)?, CLUSTER, &listed, &answers) {
            Admission::Admitted => context.effects.push(Effect::Note(format!("{} is admitted", self.id))),
            Admission::Removed => context.effects.push(Effect::Removed),
            Admission::RanBefore(witness) => {
                ensure!(disk.is_replacement, "member {witness} refuses member {}, which has its own disk", self.id);
                context.effects.push(Effect::Note(format!("{} stops: its ID has run with other data", self.id)));
                context.effects.push(Effect::Unfit);
            }
            Admission::Wait(_) => {
                let others = self.peers.addresses.peers().into_keys().chain(self.peers.asked.iter().map(|row| row.id));
                let others = others.map(|id| id.0).filter(|id| *id != self.id);
                let introductions = others.collect::<BTreeSet<_>>().into_iter();
                context.effects.extend(introductions.map(|to| Effect::Send { to, packet: Packet::Introduction }));
            }
        }
        Ok(())
    }

    /// Whether there is a connection to this member.
    pub(super) fn is_peer(&self, id: u64) -> bool {
        self.peers.addresses.is_peer(MemberId(id))
    }

    /// Queues a packet. Returns whether that was possible.
    pub(super) fn queue(&mut self, to: u64, packet: Packet, context: &mut Context<'_>) -> bool {
        let bytes = packet.bytes();
        if !self.is_peer(to) || (context.flaw == Some(Flaw::DropsLargeMessages) && bytes > PEER_QUEUE_BYTES_MAX) {
            return false;
        }
        let (queue, is_busy) =
            self.peers.queues.entry(to).or_insert_with(|| (PeerQueue::new(PEER_QUEUE_BYTES_MAX), false));
        let is_queued = queue.push(bytes, packet);
        if !*is_busy {
            self.send_queued(to, context);
        }
        is_queued
    }

    /// Sends batches to a peer until its queue is empty or its connection is busy.
    pub(crate) fn send_queued(&mut self, to: u64, context: &mut Context<'_>) {
        let Some((queue, is_busy)) = self.peers.queues.get_mut(&to) else { return };
        *is_busy = false;
        while !*is_busy && queue.bytes() > 0 {
            let batch = queue.take_batch(PEER_BATCH_BYTES);
            let bytes: usize = batch.iter().map(Packet::bytes).sum();
            context.effects.extend(batch.into_iter().map(|packet| Effect::Send { to, packet }));
            if bytes > LARGE_BATCH_BYTES {
                *is_busy = true;
                context.effects.push(Effect::Sent(to, bytes as u64));
            }
        }
    }
}

/// The roster, to be changed. A change is durable at once, as the server stores it before it acts.
fn roster_of(disk: &mut Disk) -> Result<&mut Roster> {
    disk.roster.as_mut().map(Rc::make_mut).context("a running member has a roster")
}
