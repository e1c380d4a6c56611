//! The simulation of one seed: executes all events in the order of virtual time.

mod effects;
mod outcome;
mod runs;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::{Result, bail, ensure};
use eyrie_raft::{LogStart, Membership};
use eyrie_state::{
    Bucket, Change, LogIndex, MemTables, Member as Row, MemberId, TableOp, Tables, Term, member_json, member_key,
};
use eyrie_tests::history::{Op, Stream, Value};
use eyrie_tests::load::Rng;

pub use self::runs::{
    CheckResults, Failure, Report, check_history_with_flaw, flaw_of_script, run, run_script, run_script_with_flaw,
    run_with_flaw,
};
use crate::clients::Client;
use crate::disk::Disk;
use crate::flaw::Flaw;
use crate::invariants::Invariants;
use crate::member::{Context, Member, Packet, Received, Reply, Request, RequestId, membership_of};
use crate::network::{Network, Time};
use crate::operator::Operator;
use crate::script::Script;

/// Interval between two ticks of a member.
const TICK: Time = 10_000;
/// Maximum duration of most writes.
const WRITE_TIME: Time = 1_000;
/// Client timeout.
const REQUEST_TIMEOUT: Time = 1_500_000;
/// The end of fault injection. Then all faults are removed, and the cluster must converge.
const FAULTS_END: Time = 6_000_000;
/// Maximum time for the cluster to converge.
const RECOVERY_TIME_MAX: Time = 12_000_000;
/// Number of clients.
const CLIENTS: usize = 9;
/// Event limit, so that a cluster that never converges fails the run.
const EVENTS_MAX: usize = 3_000_000;

/// A simulation event. Events of a member name it and its run, and are ignored after a crash.
enum Event {
    Tick(u64, u64),
    Run(u64, u64),
    Written(u64, u64),
    Apply(u64, u64),
    Deliver(u64, u64, Packet),
    /// A client sends its next request.
    Client(usize),
    RequestTimeout(usize, RequestId),
    /// A response arrives at its client.
    Response(RequestId, Reply),
    Start(u64),
    /// A member detects that its connection to another one is closed.
    PeerLost(u64, u64),
    Maintenance,
    Fault,
    /// The next step of the script.
    ScriptStep(usize),
    Operator,
    EndFaults,
    /// A removed member ends.
    Removed(u64, u64),
    /// An orderly shutdown is complete.
    Stopped(u64, u64),
}

/// The state of the simulation.
pub(crate) struct Simulation {
    pub(crate) now: Time,
    pub(crate) rng: Rng,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) network: Network,
    /// Maximum duration of most writes.
    pub(crate) write_time: Time,
    /// Whether fault injection has ended.
    pub(crate) faults_ended: bool,
    queue: BTreeMap<(Time, u64), Event>,
    next_event: u64,
    invariants: Invariants,
    clients: Vec<Client>,
    next_request: RequestId,
    last_value: Value,
    /// Completed requests.
    ops: Vec<Op>,
    /// What the members notify watchers of, by member, its run and first revision.
    streams: BTreeMap<(u64, u64, i64), Stream>,
    /// The stream of each running member.
    current_streams: BTreeMap<u64, (u64, u64, i64)>,
    pub(crate) operator: Operator,
    starts: u64,
    trace: String,
    flaw: Option<Flaw>,
    script: Option<Script>,
}

impl Simulation {
    fn new(seed: u64, script: Option<Script>) -> Self {
        let mut rng = Rng::new(seed);
        let random = if rng.below(3) == 0 { 5 } else { 3 };
        let count = script.as_ref().map_or(random, |script| script.members);
        let rows: Vec<Row> = (1..=count).map(row).collect();
        let start = LogStart { index: count, term: 1, membership: membership_of(&rows) };
        let members =
            rows.iter().map(|own| (own.id.0, Member::new(own.id.0, Disk::new(start.clone(), tables(&rows, count)))));
        let mut sim = Self {
            now: 0,
            members: members.collect(),
            network: Network::default(),
            write_time: WRITE_TIME,
            faults_ended: false,
            queue: BTreeMap::new(),
            next_event: 0,
            invariants: Invariants::default(),
            clients: (0..CLIENTS).map(|number| Client::new(number, 1 + number as u64 % count)).collect(),
            next_request: 0,
            last_value: 0,
            ops: Vec::new(),
            streams: BTreeMap::new(),
            current_streams: BTreeMap::new(),
            operator: Operator::new(count),
            starts: 0,
            trace: String::new(),
            flaw: None,
            script,
            rng,
        };
        sim.network.heal();
        for id in 1..=count {
            sim.after(id, Event::Start(id));
        }
        for client in 0..CLIENTS {
            sim.after(200_000 + client as u64, Event::Client(client));
        }
        match &sim.script {
            None => sim.after(300_000, Event::Fault),
            Some(script) => {
                let times: Vec<Time> = script.steps.iter().map(|(at, _)| *at).collect();
                times.into_iter().enumerate().for_each(|(number, at)| sim.after(at, Event::ScriptStep(number)));
            }
        }
        sim.after(300_000, Event::Operator);
        sim.after(5_000, Event::Maintenance);
        sim.after(FAULTS_END, Event::EndFaults);
        sim
    }

    fn run(&mut self) -> Result<Report> {
        self.run_until_converged()?;
        self.report()
    }

    fn run_until_converged(&mut self) -> Result<()> {
        for _ in 0..EVENTS_MAX {
            let Some(((at, _), event)) = self.queue.pop_first() else { bail!("no event is scheduled") };
            self.now = at;
            self.handle(event)?;
            if self.faults_ended && self.now > FAULTS_END + REQUEST_TIMEOUT && self.has_converged() {
                return Ok(());
            }
            ensure!(
                self.now < FAULTS_END + RECOVERY_TIME_MAX,
                "the members did not converge: {}",
                self.describe_members()
            );
        }
        bail!("the cluster did not converge within {EVENTS_MAX} events")
    }

    fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Tick(id, run) => {
                if self.is_running(id, run) {
                    self.step(id, |member, context| {
                        member.tick(context);
                        Ok(())
                    })?;
                    self.after(TICK, Event::Tick(id, run));
                }
            }
            Event::Run(id, run) if self.is_running(id, run) => self.step(id, Member::run)?,
            Event::Apply(id, run) if self.is_running(id, run) => self.step(id, Member::apply)?,
            Event::Written(id, run) if self.is_running(id, run) => self.step(id, |member, context| {
                member.written(context);
                Ok(())
            })?,
            Event::Run(..) | Event::Written(..) | Event::Apply(..) => {}
            Event::Deliver(from, to, packet) => self.deliver(from, to, packet)?,
            Event::Client(number) => self.start_request(number)?,
            Event::RequestTimeout(number, request) => {
                if self.clients[number].is_waiting_for(request) {
                    self.handle_response(request, Reply::Unknown)?;
                }
            }
            Event::Response(request, reply) => self.handle_response(request, reply)?,
            Event::Start(id) => self.start(id)?,
            Event::PeerLost(id, other) => {
                self.input(id, Received::PeerLost(other))?;
                // A snapshot transfer in progress fails with its connection.
                self.input(id, Received::Packet(other, Packet::SnapshotTaken { installed: false }))?;
            }
            Event::Maintenance => self.maintain()?,
            Event::Fault => {
                if !self.faults_ended {
                    crate::faults::inject_random(self)?;
                    let pause = 20_000 + self.rng.below(350_000);
                    self.after(pause, Event::Fault);
                }
            }
            Event::ScriptStep(number) => {
                let step = self.script.as_ref().map(|script| script.steps[number].1);
                step.map_or(Ok(()), |step| crate::faults::execute(self, step))?;
            }
            Event::Operator => {
                self.operate()?;
                self.after(150_000, Event::Operator);
            }
            Event::EndFaults => self.end_faults(),
            Event::Stopped(id, run) => {
                if self.is_running(id, run) {
                    let back = 1_000 + self.rng.below(100_000);
                    self.crash(id, false, Some(back));
                }
            }
            Event::Removed(id, run) => {
                if self.is_running(id, run) {
                    self.note(&format!("{id} has left the cluster and ends"));
                    self.delete_member(id);
                }
            }
        }
        Ok(())
    }

    fn deliver(&mut self, from: u64, to: u64, packet: Packet) -> Result<()> {
        let is_rejected =
            matches!(packet, Packet::Snapshot { .. }) && !self.members.get(&to).is_some_and(Member::is_up);
        if is_rejected {
            self.after(1_000, Event::Deliver(to, from, Packet::SnapshotTaken { installed: false }));
        }
        self.input(to, Received::Packet(from, packet))
    }

    /// Removes all faults and starts the members that are down.
    fn end_faults(&mut self) {
        self.note("all faults end");
        self.write_time = WRITE_TIME;
        self.faults_ended = true;
        self.network.heal();
        let down: Vec<u64> = self.members.values().filter(|m| !m.is_up() && !m.is_corrupt).map(|m| m.id).collect();
        down.into_iter().for_each(|id| self.after(1_000, Event::Start(id)));
    }

    /// Schedules an event after a delay.
    fn after(&mut self, time: Time, event: Event) {
        self.next_event += 1;
        self.queue.insert((self.now + time, self.next_event), event);
    }

    fn is_running(&self, id: u64, run: u64) -> bool {
        self.members.get(&id).is_some_and(|member| member.run == run && member.is_up())
    }

    /// Executes a step of a member and its effects.
    fn step(&mut self, id: u64, step: impl FnOnce(&mut Member, &mut Context<'_>) -> Result<()>) -> Result<()> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        let mut effects = Vec::new();
        let mut context = Context {
            now: self.now,
            rng: &mut self.rng,
            invariants: &mut self.invariants,
            effects: &mut effects,
            flaw: self.flaw,
            write_time: self.write_time,
        };
        step(member, &mut context)?;
        let run = member.run;
        for effect in effects {
            self.execute(id, run, effect)?;
        }
        Ok(())
    }

    fn start_request(&mut self, number: usize) -> Result<()> {
        if self.faults_ended && self.now > FAULTS_END + REQUEST_TIMEOUT / 2 {
            return Ok(());
        }
        let id = self.next_request_id();
        let client = &mut self.clients[number];
        let request = client.next_request(id, self.now, &mut self.last_value, &mut self.rng);
        let member = client.member;
        self.after(REQUEST_TIMEOUT, Event::RequestTimeout(number, id));
        self.send_request(member, id, request)
    }

    /// Sends a request to a member. Stopped members don't respond, and learners reject requests.
    pub(crate) fn send_request(&mut self, to: u64, id: RequestId, request: Request) -> Result<()> {
        let is_voter = |member: &Member| {
            member.running.as_ref().is_some_and(|running| running.node().membership().voters.contains(&member.id))
        };
        if self.members.get(&to).is_some_and(is_voter) {
            self.input(to, Received::Request(id, request))
        } else {
            Ok(())
        }
    }

    /// Shuts a member down in an orderly way and restarts it.
    pub(crate) fn stop(&mut self, id: u64) -> Result<()> {
        self.note(&format!("{id} is stopped"));
        self.step(id, |member, context| {
            member.stop(context);
            Ok(())
        })
    }

    pub(crate) fn next_request_id(&mut self) -> RequestId {
        self.next_request += 1;
        self.next_request
    }

    fn handle_response(&mut self, request: RequestId, reply: Reply) -> Result<()> {
        let Some(number) = self.clients.iter().position(|client| client.is_waiting_for(request)) else { return Ok(()) };
        let Some(op) = self.clients[number].handle_response(request, reply, self.now)? else { return Ok(()) };
        let _ = writeln!(self.trace, "{} {}", self.now, op.describe());
        let failed = op.answer().is_none();
        self.ops.push(op);
        if failed {
            // Some clients never change their member.
            if number % 3 > 0 {
                let known: Vec<u64> = self.members.keys().copied().collect();
                self.clients[number].member = known[self.rng.below(known.len() as u64) as usize];
            }
        }
        let pause = 500 + self.rng.below(if failed { 60_000 } else { 12_000 });
        self.after(pause, Event::Client(number));
        Ok(())
    }

    fn start(&mut self, id: u64) -> Result<()> {
        if self.members.get(&id).is_none_or(|member| member.is_up() || member.is_corrupt) {
            return Ok(());
        }
        self.starts += 1;
        self.step(id, Member::start)?;
        let run = self.members[&id].run;
        let phase = self.rng.below(TICK);
        self.after(phase, Event::Tick(id, run));
        Ok(())
    }

    /// Commits tables, continues compactions and releases old log entries, in small random steps.
    fn maintain(&mut self) -> Result<()> {
        for id in self.members.keys().copied().collect::<Vec<_>>() {
            let (commit, release) = (self.rng.below(20) == 0, self.rng.below(200) == 0);
            let keep = 2 + self.rng.below(30);
            let Some(member) = self.members.get_mut(&id) else { continue };
            if commit {
                member.commit_tables();
            }
            if release {
                member.release_log(keep);
            }
            member.compact_step()?;
        }
        self.after(5_000, Event::Maintenance);
        Ok(())
    }

    /// Crashes a member and restarts it after `back_after`, if set.
    pub(crate) fn crash(&mut self, id: u64, power_cut: bool, back_after: Option<Time>) {
        let Some(member) = self.members.get_mut(&id).filter(|member| member.is_up()) else { return };
        member.crash(power_cut, &mut self.rng);
        self.note(&format!("{id} {}", if power_cut { "loses power" } else { "is killed" }));
        if let Some(time) = back_after {
            self.after(time, Event::Start(id));
        }
        for other in self.members.keys().copied().filter(|other| *other != id).collect::<Vec<_>>() {
            let delay = 500 + self.rng.below(3_000);
            self.after(delay, Event::PeerLost(other, id));
        }
    }

    /// Closes the connections between two members.
    pub(crate) fn disconnect(&mut self, one: u64, other: u64) {
        self.after(100, Event::PeerLost(one, other));
        self.after(100, Event::PeerLost(other, one));
    }

    /// Creates a new member without data, as after `member add`.
    pub(crate) fn create_member(&mut self, id: u64, rows: &[Row]) {
        let start = LogStart { index: 0, term: 0, membership: Membership::default() };
        self.members.insert(id, Member::new(id, Disk::new(start, tables(rows, 0))));
        self.after(5_000, Event::Start(id));
    }

    /// Removes a member permanently.
    pub(crate) fn delete_member(&mut self, id: u64) {
        self.members.remove(&id);
        for client in &mut self.clients {
            if client.member == id {
                client.member = *self.members.keys().next().unwrap_or(&1);
            }
        }
    }

    /// The leader with the highest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let leaders = self.members.values().filter_map(|member| {
            let status = member.running.as_ref()?.node().status();
            status.is_leader.then_some((status.term, member.id))
        });
        leaders.max().map(|(_, id)| id)
    }

    pub(crate) fn note(&mut self, text: &str) {
        let _ = writeln!(self.trace, "{} {text}", self.now);
    }

    pub(crate) fn input(&mut self, id: u64, received: Received) -> Result<()> {
        self.step(id, |member, context| member.receive(received, context))
    }
}

/// Creates a member's row in the member table.
pub(crate) fn row(id: u64) -> Row {
    Row {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: vec![],
        learner: false,
    }
}

/// Creates tables that contain only the cluster's members.
fn tables(rows: &[Row], applied: u64) -> MemTables {
    let mut tables = MemTables::default();
    let put = |row: &Row| TableOp::Put {
        bucket: Bucket::Members,
        key: member_key(row.id).into_bytes().into(),
        value: member_json(row).into_bytes().into(),
    };
    let applied = (LogIndex(applied), Term(u64::from(applied > 0)));
    let change = Change { applied: Some(applied), ops: rows.iter().map(put).collect() };
    tables.stage(change).expect("tables in memory take everything");
    tables
}
