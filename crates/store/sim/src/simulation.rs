//! The simulation of one seed: executes all events in the order of virtual time.

mod effects;
mod members;
mod outcome;
mod recovery;
mod requests;
mod runs;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap};
use std::fmt::Write as _;

use anyhow::{Result, bail};
use eyrie_tests::history::{Op, Stream, Value};
use eyrie_tests::load::Rng;

pub(crate) use self::members::row;
use self::recovery::Phase;
pub use self::runs::{
    CheckResults, Failure, Report, check_history_with_flaw, flaws_of_script, run, run_script, run_script_with_flaw,
    run_traced, run_with_flaw,
};
use crate::clients::Client;
use crate::disk::Disk;
use crate::faults;
use crate::flaw::Flaw;
use crate::holders::Holder;
use crate::invariants::Invariants;
use crate::limits::{Scale, TICK};
use crate::member::{Context, Member, Packet, Received, Reply, RequestId, Running, Sender};
use crate::network::{Network, Time};
use crate::operator::Operator;
use crate::script::{Script, Step};

/// Maximum duration of most writes.
const WRITE_TIME: Time = 1_000;
/// The end of fault injection.
const FAULTS_END: Time = 6_000_000;
/// The longest round trip between members, in microseconds on their clocks.
const ROUND_TRIP_MAX: u64 = 500_000;
/// Number of clients that read and write.
const CLIENTS: usize = 9;
/// Number of clients that hold leases.
const HOLDERS: usize = 4;
/// Event limit, so that a cluster that never converges fails the run.
const EVENTS_MAX: usize = 3_000_000;

/// A simulation event. Events of a member name it and its run, and are ignored after a crash.
enum Event {
    Tick(u64, u64),
    Run(u64, u64),
    Written(u64, u64),
    Apply(u64, u64),
    /// The member's connection to a peer is free again.
    Sent(u64, u64, u64),
    /// Something arrives at a member.
    Receive(u64, Box<Received>),
    Deliver(u64, Box<(Sender, Packet)>),
    /// A client sends its next request.
    Client(usize),
    Holder(usize),
    /// A response arrives at its client, or the client gives up.
    Response(RequestId, Box<Reply>),
    Start(u64),
    Maintenance,
    Fault,
    Step(Step),
    Operator,
    EndFaults,
    /// A removed member ends.
    Removed(u64, u64),
    /// An orderly shutdown is complete.
    Stopped(u64, u64),
}

/// An event with its time and its number. The earliest is the greatest.
struct Scheduled((Time, u64), Event);

/// The state of the simulation.
pub(crate) struct Simulation {
    pub(crate) now: Time,
    pub(crate) rng: Rng,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) network: Network,
    /// Maximum duration of most writes.
    pub(crate) write_time: Time,
    pub(crate) operator: Operator,
    pub(crate) invariants: Invariants,
    pub(crate) flaw: Option<Flaw>,
    /// The number of initial members, whose IDs begin at 1.
    pub(crate) founders: u64,
    scale: Scale,
    phase: Phase,
    queue: BinaryHeap<Scheduled>,
    next_event: u64,
    clients: Vec<Client>,
    holders: Vec<Holder>,
    next_request: RequestId,
    last_value: Value,
    /// Completed requests.
    ops: Vec<Op>,
    /// What the members notify watchers of, by member, its run and first revision.
    streams: BTreeMap<(u64, u64, i64), Stream>,
    /// The stream of each running member.
    current_streams: BTreeMap<u64, (u64, u64, i64)>,
    starts: u64,
    trace: String,
    /// Whether the trace has every packet and request too, which takes a good part of a run's time.
    is_verbose: bool,
    script: Option<Script>,
}

impl Simulation {
    fn new(seed: u64, script: Option<Script>) -> Self {
        let mut rng = Rng::new(seed);
        let (founders, round_trip) = match &script {
            Some(script) => (script.members, script.round_trip),
            None => (if rng.below(3) == 0 { 5 } else { 3 }, rng.below(2) * rng.below(ROUND_TRIP_MAX + 1)),
        };
        let has_large_values = script.as_ref().map_or(rng.below(4) == 0, |script| script.has_large_values);
        let client = |number: usize| Client::new(number, 1 + number as u64 % founders, has_large_values);

        let mut sim = Self {
            now: 0,
            rng,
            members: BTreeMap::new(),
            network: Network::default(),
            write_time: WRITE_TIME,
            operator: Operator::new(founders),
            invariants: Invariants::default(),
            flaw: None,
            founders,
            scale: Scale::for_round_trip(round_trip),
            phase: Phase::Faults,
            queue: BinaryHeap::new(),
            next_event: 0,
            clients: (0..CLIENTS).map(client).collect(),
            holders: (0..HOLDERS).map(|_| Holder::default()).collect(),
            next_request: 0,
            last_value: 0,
            ops: Vec::new(),
            streams: BTreeMap::new(),
            current_streams: BTreeMap::new(),
            starts: 0,
            trace: String::new(),
            is_verbose: false,
            script,
        };
        sim.network.latency = round_trip / 2 / sim.scale.0;
        sim.network.heal();
        sim.note(&format!("{founders} members, with a round trip of {round_trip} µs"));
        sim.schedule_first_events();
        sim
    }

    fn schedule_first_events(&mut self) {
        for id in 1..=self.founders {
            self.members.insert(id, Member::new(id, self.founding_disk()));
            // Some founders come when the cluster runs already.
            let is_late = self.script.is_none() && id > self.founders / 2 + 1 && self.rng.below(5) == 0;
            let delay = self.rng.below(if is_late { FAULTS_END / 2 } else { 5 * TICK });
            self.after(delay, Event::Start(id));
        }
        (0..CLIENTS).for_each(|client| self.after(300_000 + client as u64, Event::Client(client)));
        (0..HOLDERS).for_each(|holder| self.after(300_000 + holder as u64, Event::Holder(holder)));

        match self.script.clone() {
            None => self.after(300_000, Event::Fault),
            Some(script) => script.steps.into_iter().for_each(|(at, step)| self.later(at, step)),
        }
        self.after(300_000, Event::Operator);
        self.after(5_000, Event::Maintenance);
        self.after(FAULTS_END, Event::EndFaults);
    }

    fn run(&mut self) -> Result<Report> {
        self.run_until_converged()?;
        self.report()
    }

    fn run_until_converged(&mut self) -> Result<()> {
        for _ in 0..EVENTS_MAX {
            let Some(Scheduled((at, _), event)) = self.queue.pop() else { bail!("no event is scheduled") };
            self.now = at;
            let is_check_due = matches!(event, Event::Maintenance);
            self.handle(event)?;
            if is_check_due && self.has_recovered()? {
                return Ok(());
            }
        }
        bail!("the cluster did not converge within {EVENTS_MAX} events")
    }

    fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Tick(id, run) if self.is_running(id, run) => {
                self.step_running(id, Running::tick)?;
                self.after(TICK, Event::Tick(id, run));
            }
            Event::Run(id, run) if self.is_running(id, run) => self.step_running(id, Running::run)?,
            Event::Apply(id, run) if self.is_running(id, run) => self.step_running(id, Running::apply)?,
            Event::Written(id, run) if self.is_running(id, run) => {
                self.step_running(id, |running, disk, context| {
                    running.written(disk, context);
                    Ok(())
                })?
            }
            Event::Sent(id, run, to) if self.is_running(id, run) => self.step_running(id, |running, _, context| {
                running.send_queued(to, context);
                Ok(())
            })?,
            Event::Stopped(id, run) if self.is_running(id, run) => {
                let back = 1_000 + self.rng.below(100_000);
                self.crash(id, false, Some(back));
            }
            Event::Removed(id, run) if self.is_running(id, run) => {
                self.note(&format!("{id} has left the cluster and ends"));
                self.delete_member(id);
            }
            Event::Tick(..) | Event::Run(..) | Event::Written(..) | Event::Apply(..) | Event::Sent(..) => {}
            Event::Stopped(..) | Event::Removed(..) => {}
            Event::Receive(id, received) => self.input(id, *received)?,
            Event::Deliver(to, sent) => self.deliver(sent.0, to, sent.1)?,
            Event::Client(number) => self.start_request(number)?,
            Event::Holder(number) => self.start_lease_request(number)?,
            Event::Response(request, reply) => self.handle_response(request, *reply)?,
            Event::Start(id) => self.start(id)?,
            Event::Maintenance => self.maintain()?,
            Event::Fault if self.phase == Phase::Faults => {
                faults::inject_random(self)?;
                let pause = 20_000 + self.rng.below(350_000);
                self.after(pause, Event::Fault);
            }
            Event::Step(step) if self.phase == Phase::Faults => faults::execute(self, step)?,
            Event::Fault | Event::Step(_) => {}
            Event::Operator => {
                self.operate(self.phase.has_victim())?;
                self.after(150_000, Event::Operator);
            }
            Event::EndFaults => self.end_faults()?,
        }
        Ok(())
    }

    /// Schedules an event after a delay.
    fn after(&mut self, time: Time, event: Event) {
        self.next_event += 1;
        self.queue.push(Scheduled((self.now + time, self.next_event), event));
    }

    /// Executes a step after a delay, unless the faults have ended by then.
    pub(crate) fn later(&mut self, time: Time, step: Step) {
        self.after(time, Event::Step(step));
    }

    fn is_running(&self, id: u64, run: u64) -> bool {
        self.members.get(&id).is_some_and(|member| member.run == run && member.is_up())
    }

    /// Executes a step of a member and its effects.
    pub(crate) fn step(
        &mut self,
        id: u64,
        step: impl FnOnce(&mut Member, &mut Context<'_>) -> Result<()>,
    ) -> Result<()> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        // Members on empty disks may found a cluster of their own, which no client uses.
        let mut unchecked = Invariants::disabled();
        let mut effects = Vec::new();
        let mut context = Context {
            now: self.now,
            scale: self.scale,
            rng: &mut self.rng,
            invariants: if member.disk.is_replacement { &mut unchecked } else { &mut self.invariants },
            effects: &mut effects,
            flaw: self.flaw,
            write_time: self.write_time,
            applies_from: member.applies_from,
        };
        step(member, &mut context)?;

        let run = member.run;
        effects.into_iter().try_for_each(|effect| self.execute(id, run, effect))
    }

    fn step_running(
        &mut self,
        id: u64,
        step: impl FnOnce(&mut Running, &mut Disk, &mut Context<'_>) -> Result<()>,
    ) -> Result<()> {
        self.step(id, |member, context| member.step(|running, disk| step(running, disk, context)))
    }

    pub(crate) fn input(&mut self, id: u64, received: Received) -> Result<()> {
        self.step_running(id, |running, disk, context| running.receive(received, disk, context))
    }

    pub(crate) fn note(&mut self, text: &str) {
        let _ = writeln!(self.trace, "{} {text}", self.now);
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> Ordering {
        other.0.cmp(&self.0)
    }
}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for Scheduled {}
