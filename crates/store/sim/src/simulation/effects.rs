//! Executes the effects of a member's step: messages, responses, later steps.

use anyhow::{Context as _, Result};
use eyrie_tests::history::names::key_of;
use eyrie_tests::history::{Event as WatchEvent, ReceivedEvent, Response, Stream};

use crate::clients::pair;
use crate::member::{Effect, Member, Packet, Received, Sender};
use crate::simulation::{Event, Simulation};

impl Simulation {
    pub(super) fn execute(&mut self, id: u64, run: u64, effect: Effect) -> Result<()> {
        match effect {
            Effect::Send { to, packet } => self.send(id, to, packet),
            Effect::Respond(request, reply) => {
                let delay = 50 + self.rng.below(500);
                self.after(delay, Event::Response(request, Box::new(reply)));
            }
            Effect::Run(time) => self.after(time, Event::Run(id, run)),
            Effect::Written(time) => self.after(time, Event::Written(id, run)),
            Effect::Apply(time) => self.after(time, Event::Apply(id, run)),
            Effect::Sent(to, time) => self.after(time, Event::Sent(id, run, to)),
            Effect::Watches(_) | Effect::Changed(..) if self.members[&id].disk.is_replacement => {}
            Effect::Watches(from) => {
                let key = (id, run, from);
                let stream = Stream {
                    name: format!("run {run} of member {id} from revision {from} on"),
                    key: None,
                    from,
                    wants_before: false,
                    compacting: false,
                    compacted: None,
                    responses: vec![],
                };
                self.streams.insert(key, stream);
                self.current_streams.insert(id, key);
            }
            Effect::Changed(revision, events) => {
                let events = events.iter().map(|event| received(revision, event)).collect::<Result<Vec<_>>>()?;
                let key = self.current_streams.get(&id).context("a member without a watch stream")?;
                let response = Response { at: self.now * 1000, revision, events };
                self.streams.get_mut(key).context("an unknown watch stream")?.responses.push(response);
            }
            Effect::Removed => self.after(1_000_000, Event::Removed(id, run)),
            Effect::Unfit => {
                self.crash(id, false, None);
                self.members.entry(id).and_modify(|member| member.is_unfit = true);
            }
            Effect::Stopped => self.after(1, Event::Stopped(id, run)),
            Effect::Note(text) => self.note(&text),
        }
        Ok(())
    }

    pub(super) fn deliver(&mut self, sender: Sender, to: u64, packet: Packet) -> Result<()> {
        if matches!(packet, Packet::Snapshot { .. }) && !self.members.get(&to).is_some_and(Member::is_up) {
            self.after(1_000, Event::Receive(sender.id, Box::new(Received::SnapshotFailed(to))));
        }
        self.input(to, Received::Packet(sender, packet))
    }

    fn send(&mut self, from: u64, to: u64, packet: Packet) {
        let Some(sender) = self.members.get(&from).and_then(Member::as_sender) else { return };
        let mut delays = self.network.delays(from, to, &mut self.rng);
        // TCP does not duplicate data. Raft tolerates duplicate messages, but a duplicate proposal would be applied
        // twice.
        if matches!(packet, Packet::Forward(_)) {
            delays.truncate(1);
        }
        if self.is_verbose {
            self.note(&format!("{from}>{to} {} {delays:?}", kind_of(&packet)));
        }

        let transfer_time = if matches!(packet, Packet::Snapshot { .. }) { 3_000 + self.rng.below(40_000) } else { 0 };
        let Some(last) = delays.pop() else {
            // The sender of a snapshot detects when the snapshot or its response is lost.
            let failed = |of| Box::new(Received::SnapshotFailed(of));
            match packet {
                Packet::Snapshot { .. } => self.after(transfer_time, Event::Receive(from, failed(to))),
                Packet::SnapshotTaken { .. } => self.after(50_000, Event::Receive(to, failed(from))),
                _ => {}
            }
            return;
        };
        for delay in delays {
            self.after(transfer_time + delay, Event::Deliver(to, Box::new((sender.clone(), packet.clone()))));
        }
        self.after(transfer_time + last, Event::Deliver(to, Box::new((sender, packet))));
    }
}

fn kind_of(packet: &Packet) -> &'static str {
    match packet {
        Packet::Raft(_) => "raft",
        Packet::Snapshot { .. } => "snapshot",
        Packet::SnapshotTaken { .. } => "snapshot taken",
        Packet::Forward(_) => "forward",
        Packet::ForwardResult(_) => "forward result",
        Packet::Introduction => "introduction",
        Packet::Answer(_) => "answer",
    }
}

/// Converts an event for the history checks.
fn received(revision: i64, event: &eyrie_state::Event) -> Result<ReceivedEvent> {
    let key = key_of(&event.kv.key)?;
    let now = if event.delete { None } else { Some(pair(&event.kv)?) };
    let is_create = !event.delete && event.kv.create_revision == event.kv.mod_revision;
    Ok(ReceivedEvent { revision, event: WatchEvent { key, now }, before: None, is_create })
}
