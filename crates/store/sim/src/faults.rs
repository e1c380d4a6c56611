//! Fault injection: random, or according to a script.

use std::collections::BTreeSet;

use anyhow::Result;
use eyrie_state::{Command, Compare, CompareResult, CompareTarget, KeyRange, Member as Row, MemberId, Revision, Txn};

use crate::limits::{REQUEST_BYTES_MAX, TICK};
use crate::member::{Member, Received, Request};
use crate::operator::Operator;
use crate::script::{Step, Target};
use crate::simulation::Simulation;

/// Requests of a flood in each tick.
const FLOOD_REQUESTS: usize = 4;

/// Injects one random fault.
pub(crate) fn inject_random(sim: &mut Simulation) -> Result<()> {
    let one = sim.random_member();
    let other = sim.random_member();
    let target = if sim.rng.below(3) == 0 { Target::Leader } else { Target::Member(one) };
    let time = 1_000 + sim.rng.below(500_000);
    let power_cut = sim.rng.below(2) == 0;

    let step = match sim.rng.below(52) {
        0..9 => Step::Crash { target, power_cut, back_after: time },
        // Long enough for the membership to change meanwhile.
        9 => Step::Crash { target, power_cut, back_after: 6 * time },
        10..12 => Step::Crash { target: Target::All, power_cut, back_after: time },
        12..16 => Step::Isolate(target),
        16..22 => {
            disturb_network(sim, one, other);
            return Ok(());
        }
        22..28 => Step::Heal,
        28..31 => Step::Transfer(Target::Member(other)),
        31..33 => Step::Compact,
        33..37 => Step::Stop(target),
        37..41 => Step::Resize(3 + sim.rng.below(3) as usize),
        41..44 => {
            sim.later(2 * time, Step::FreeDisk(Target::All));
            if power_cut { Step::FillDisk(target) } else { Step::FillTables(target) }
        }
        44..46 => Step::StallApply(target, 3 * time),
        46 => Step::Flood(time / 5),
        _ => return lose_data(sim, one),
    };
    execute(sim, step)
}

/// Executes a step of a script.
pub(crate) fn execute(sim: &mut Simulation, step: Step) -> Result<()> {
    let members = step.target().map_or(Vec::new(), |target| members_of(sim, target));
    match step {
        Step::Disconnect(one, other) => sim.disconnect(one, other),
        Step::Heal => {
            sim.network.heal();
            sim.note("the network has no faults");
        }
        Step::Delay(time) => sim.network.jitter = time,
        Step::WriteTime(time) => sim.write_time = time,
        Step::Compact => compact(sim)?,
        Step::Resize(size) => sim.operator.target_size = size,
        Step::AddLearner => sim.add_learner()?,
        Step::Flood(time) => flood(sim, time)?,
        Step::ReturnDisks => return_disks(sim),
        Step::ContinueAlone(_) => {
            if !members.into_iter().try_fold(false, |is_done, id| anyhow::Ok(is_done || continue_alone(sim, id)?))? {
                sim.later(500, step);
            }
        }
        _ => members.into_iter().try_for_each(|id| execute_on(sim, step, id))?,
    }
    Ok(())
}

/// Gives members their own disks back.
pub(crate) fn return_disks(sim: &mut Simulation) {
    for id in sim.members.values().filter(|member| member.own_disk.is_some()).map(|one| one.id).collect::<Vec<_>>() {
        sim.crash(id, false, None);
        sim.note(&format!("{id} gets its own disk back"));
        let Some(member) = sim.members.get_mut(&id) else { continue };
        member.own_disk.take().into_iter().for_each(|disk| member.disk = disk);
        member.is_unfit = false;
        sim.start_after(id, 1_000);
    }
}

pub(crate) fn free_disk(sim: &mut Simulation, id: u64) {
    let Some(member) = sim.members.get_mut(&id) else { return };
    for disk in [Some(&mut member.disk), member.own_disk.as_mut()].into_iter().flatten() {
        (disk.room, disk.are_tables_full) = (None, false);
    }
}

/// Whether the others can always form a quorum if this member is lost permanently.
///
/// Members learn of a membership change one after the other, and a crash may make them forget that it was committed. Until
/// then they need a quorum of the members before the change.
pub(crate) fn survives_loss_of(sim: &Simulation, lost: u64) -> Result<bool> {
    let mut available: BTreeSet<u64> =
        sim.members.values().filter(|one| one.disk.is_admitted()).map(|one| one.id).collect();
    available.retain(|id| *id != lost && !sim.operator.is_removing(*id, sim.now));
    let mut voter_sets = Vec::new();
    for member in sim.members.values() {
        let known = member.disk.known_voters()?;
        available.retain(|id| !known.removed.contains(id));
        if member.id != lost {
            voter_sets.extend(known.voter_sets);
        }
    }
    let has_quorum = |voters: &BTreeSet<u64>| voters.intersection(&available).count() > voters.len() / 2;
    Ok(!voter_sets.is_empty() && !sim.operator.is_adding(sim.now) && voter_sets.iter().all(has_quorum))
}

fn members_of(sim: &Simulation, target: Target) -> Vec<u64> {
    let rows = sim.most_advanced().into_iter().flat_map(|running| running.state.members());
    match target {
        Target::Leader => sim.leader().into_iter().collect(),
        Target::Follower => rows.map(|row| row.id.0).filter(|id| Some(*id) != sim.leader()).take(1).collect(),
        Target::Learner => rows.filter(|row| row.learner).map(|row| row.id.0).collect(),
        Target::All => sim.members.keys().copied().collect(),
        Target::Member(id) => vec![id],
    }
}

fn execute_on(sim: &mut Simulation, step: Step, id: u64) -> Result<()> {
    let now = sim.now;
    let room = sim.rng.below(3_000);
    let leader = sim.leader();
    let Some(member) = sim.members.get_mut(&id) else { return Ok(()) };
    match step {
        Step::FillDisk(_) => member.disk.room = Some(room),
        Step::FillTables(_) => member.disk.are_tables_full = true,
        Step::StallApply(_, time) => member.applies_from = now + time,
        Step::CorruptLog(_) => member.disk.corrupt(),
        Step::DamageTables(_) => member.disk.has_damaged_tables = true,
        _ => {}
    }
    sim.note(&format!("{id}: {step:?}"));

    match (step, leader) {
        (Step::Crash { power_cut, back_after, .. }, _) => sim.crash(id, power_cut, Some(back_after + id * 1_000)),
        (Step::Isolate(_), _) => isolate(sim, id),
        (Step::Stop(_), _) => sim.stop(id)?,
        (Step::FreeDisk(_), _) => free_disk(sim, id),
        (Step::Transfer(_), Some(leader)) => sim.input(leader, Received::TransferLeader(id))?,
        (Step::Remove(_), Some(leader)) => sim.remove_member(leader, MemberId(id))?,
        (Step::CorruptLog(_), _) => {
            sim.operator.repair(id);
            sim.crash(id, false, Some(1_000));
        }
        (Step::DamageTables(_), _) => sim.operator.repair(id),
        (Step::Wipe(_), _) => swap_disk(sim, id, false),
        (Step::SwapDisk(_), _) => swap_disk(sim, id, true),
        _ => {}
    }
    Ok(())
}

fn disturb_network(sim: &mut Simulation, one: u64, other: u64) {
    match sim.rng.below(3) {
        0 => {
            sim.note(&format!("packets from {one} to {other} are blocked"));
            sim.network.block(one, other);
        }
        1 => {
            for (from, to) in sim.members.keys().flat_map(|from| sim.members.keys().map(move |to| (*from, *to))) {
                if sim.rng.below(3) == 0 {
                    sim.network.block(from, to);
                }
            }
            sim.note("packets between random members are blocked");
        }
        _ => {
            sim.network.loss_percent = sim.rng.below(25);
            sim.network.duplicate_percent = sim.rng.below(25);
            sim.network.jitter = [200, 5_000, 60_000][sim.rng.below(3) as usize];
            sim.note("packets are lost, duplicated and delayed");
        }
    }
}

fn isolate(sim: &mut Simulation, one: u64) {
    for id in sim.members.keys().copied().filter(|id| *id != one) {
        sim.network.block(one, id);
        sim.network.block(id, one);
    }
}

fn compact(sim: &mut Simulation) -> Result<()> {
    let Some(leader) = sim.leader() else { return Ok(()) };
    let newest = sim.members[&leader].running.as_ref().map_or(1, |running| running.state.revision().0);
    let revision = Revision((newest - sim.rng.below(50) as i64).max(1));
    sim.propose(leader, &Command::Compact { revision }, None)
}

/// Sends the largest requests for this long, without waiting for responses. They change nothing.
fn flood(sim: &mut Simulation, time: u64) -> Result<()> {
    let keys = KeyRange::One(vec![b'f'; REQUEST_BYTES_MAX].into());
    let compare = Compare { keys, result: CompareResult::Equal, target: CompareTarget::Version(0) };
    let command = Command::Txn(Txn { compare: vec![compare], ..Txn::default() }).encode();
    for _ in 0..FLOOD_REQUESTS {
        let to = sim.random_member();
        let request = sim.next_request_id();
        sim.send_request(to, request, Request::Propose { command: command.clone(), change: None })?;
    }
    time.checked_sub(TICK).into_iter().for_each(|rest| sim.later(TICK, Step::Flood(rest)));
    Ok(())
}

/// One of the faults that cost data, if the cluster can recover from it now.
fn lose_data(sim: &mut Simulation, one: u64) -> Result<()> {
    if !sim.is_intact() || !sim.members[&one].disk.is_admitted() {
        return Ok(());
    }
    let target = Target::Member(one);
    match sim.rng.below(9) {
        0 => drop(continue_alone(sim, one)?),
        1..3 if has_everyone_met(sim) => {
            let time = sim.rng.below(1_500_000);
            sim.later(time, Step::ReturnDisks);
            let others = [sim.random_member(), sim.random_member()];
            others.into_iter().chain([one]).try_for_each(|id| execute_on(sim, Step::SwapDisk(target), id))?;
        }
        3..5 if survives_loss_of(sim, one)? => execute(sim, Step::CorruptLog(target))?,
        5..7 if survives_loss_of(sim, one)? => execute(sim, Step::DamageTables(target))?,
        7.. if survives_loss_of(sim, one)? => execute(sim, Step::Wipe(target))?,
        _ => {}
    }
    Ok(())
}

/// A member that has never heard of another one would record the wrong disk, and refuse the right one afterwards.
fn has_everyone_met(sim: &Simulation) -> bool {
    let knows = |member: &Member, other: u64| {
        let other = MemberId(other);
        let roster = member.disk.roster.as_deref();
        roster.is_some_and(|roster| roster.own == other || roster.known.contains_key(&other))
    };
    let has_met_all =
        |member: &Member| member.disk.is_admitted() && sim.members.keys().all(|other| knows(member, *other));
    sim.members.values().all(has_met_all) && !sim.operator.is_adding(sim.now)
}

/// Restarts a member with its usual flags on an empty disk. Its own is lost, or returned later.
fn swap_disk(sim: &mut Simulation, id: u64, is_temporary: bool) {
    let rows: Vec<Row> = sim.operator.rows_at_start(id).to_vec();
    let mut empty = if id <= sim.founders { sim.founding_disk() } else { Simulation::joining_disk(&rows) };
    empty.is_replacement = true;
    sim.crash(id, false, None);

    let Some(member) = sim.members.get_mut(&id).filter(|member| !member.disk.is_replacement) else { return };
    let own = std::mem::replace(&mut member.disk, empty);
    member.own_disk = is_temporary.then_some(own);
    sim.start_after(id, 1_000);
}

/// Loses all other members, and restarts this one with `--force-new-cluster`. Only if no acknowledged write is lost
/// with them, which the history would show. Returns whether it has happened.
fn continue_alone(sim: &mut Simulation, id: u64) -> Result<bool> {
    let last_committed = sim.invariants.last_committed();
    let has_all = |member: &Member| member.disk.contains(last_committed) && member.disk.durable_applied().0 > 0;
    let is_removed = |member: &Member| member.original().is_none_or(|one| one.state.member(MemberId(id)).is_none());
    if sim.members.get(&id).is_none_or(|member| !has_all(member) || is_removed(member)) {
        return Ok(false);
    }

    sim.note(&format!("all members but {id} are lost, and it continues alone"));
    sim.crash(id, false, Some(1_000));
    sim.members
        .keys()
        .copied()
        .filter(|other| *other != id)
        .collect::<Vec<_>>()
        .into_iter()
        .for_each(|other| sim.delete_member(other));
    sim.operator = Operator::after_loss(&sim.operator);
    sim.invariants.forget_leaders();
    for is_interrupted in [true, false] {
        sim.step(id, |member, context| member.continue_alone(is_interrupted, context))?;
    }
    Ok(true)
}
