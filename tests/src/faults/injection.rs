//! Injects the faults of the table.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::World;
use crate::net::Rule;

pub(super) fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) fn nothing(w: &mut World) -> Result<()> {
    w.hold(700);
    Ok(())
}

pub(super) fn kill_and_start(w: &mut World, members: &[usize]) -> Result<()> {
    members.iter().try_for_each(|at| w.kill(*at))?;
    let away = if members.len() < 2 { 700 } else { 200 };
    w.hold(away);
    members.iter().try_for_each(|at| w.start_again(*at))?;
    w.hold(300);
    Ok(())
}

pub(super) fn kill_two_of_five(w: &mut World) -> Result<()> {
    let leader = w.leader()?;
    kill_and_start(w, &[leader, (leader + 2) % 5])
}

pub(super) fn kill_in_turn(w: &mut World) -> Result<()> {
    for at in w.shuffled() {
        w.kill(at)?;
        w.hold(150);
        w.start_again(at)?;
        w.members[at].store.wait_ready()?;
    }
    Ok(())
}

pub(super) fn stop_leader(w: &mut World) -> Result<()> {
    let leader = w.leader()?;
    w.stop(leader)?;
    w.hold(400);
    w.start_again(leader)
}

pub(super) fn pause_in_turn(w: &mut World) -> Result<()> {
    for at in w.shuffled() {
        w.pause(&[at], 600)?;
    }
    Ok(())
}

/// One member exchanges no messages with the others; its clients still reach it.
pub(super) fn cut_off(w: &mut World, at: usize, how_long: u64) -> Result<()> {
    w.net.between(&[at], &w.others(at), Rule::CUT);
    w.hold(how_long);
    w.net.heal();
    w.hold(300);
    Ok(())
}

pub(super) fn cut_one_way(w: &mut World, what_it_says: bool) -> Result<()> {
    let leader = w.leader()?;
    for other in w.others(leader) {
        let (from, to) = if what_it_says { (leader, other) } else { (other, leader) };
        w.net.rule(from, to, Rule::CUT);
    }
    w.hold(1500);
    w.net.heal();
    w.hold(300);
    Ok(())
}

/// The leader and one more on one side, three on the other.
pub(super) fn cut_in_halves(w: &mut World) -> Result<()> {
    let leader = w.leader()?;
    let (few, many): (Vec<usize>, Vec<usize>) = (0..5).partition(|at| *at == leader || *at == (leader + 1) % 5);
    w.net.between(&few, &many, Rule::CUT);
    w.hold(1500);
    w.net.heal();
    w.hold(300);
    Ok(())
}

/// Each member hears two others, a different pair each: every one sees a quorum, no two the same.
pub(super) fn cut_to_a_ring(w: &mut World) -> Result<()> {
    let ring = w.shuffled();
    for at in 0..5 {
        w.net.between(&[ring[at]], &[ring[(at + 2) % 5]], Rule::CUT);
    }
    w.hold(1500);
    w.net.heal();
    w.hold(300);
    Ok(())
}

/// Two halves that only one member reaches both of.
pub(super) fn cut_to_a_bridge(w: &mut World) -> Result<()> {
    let all = w.shuffled();
    w.net.between(&all[..2], &all[3..], Rule::CUT);
    w.hold(1500);
    w.net.heal();
    w.hold(300);
    Ok(())
}

/// One after the other is cut off, then they come back in another order.
pub(super) fn cut_swizzled(w: &mut World) -> Result<()> {
    for at in w.shuffled() {
        w.net.between(&[at], &w.others(at), Rule::CUT);
        w.hold(200);
    }
    for at in w.shuffled() {
        w.net.between(&[at], &w.others(at), Rule::default());
        w.hold(200);
    }
    Ok(())
}

/// Each leader is cut off, as soon as it leads.
pub(super) fn cut_again_and_again(w: &mut World) -> Result<()> {
    for _ in 0..2 {
        let leader = w.leader()?;
        cut_off(w, leader, 600)?;
    }
    Ok(())
}

pub(super) fn weather(w: &mut World, rule: Rule, how_long: u64) -> Result<()> {
    let all: Vec<usize> = (0..w.members.len()).collect();
    w.net.between(&all, &all, rule);
    w.hold(how_long);
    w.net.heal();
    Ok(())
}

pub(super) fn repeat_and_reorder(w: &mut World) -> Result<()> {
    weather(w, Rule { lost_percent: 2, twice_percent: 20, delay: (Duration::ZERO, millis(6)) }, 1300)
}

/// Members are 300 ms of round trip apart. Each of them must still serve writes, reads and sessions.
pub(super) fn slow_network(w: &mut World) -> Result<()> {
    slow_down_network(w);
    w.serves_at_each_member()?;

    let leader = w.leader()?;
    w.move_leader(leader, (leader + 1) % 3)?;
    w.serves_at_each_member()
}

pub(super) fn kill_leader_in_a_slow_network(w: &mut World) -> Result<()> {
    slow_down_network(w);
    w.goes_on(100)?;

    let leader = w.leader()?;
    w.kill(leader)?;
    w.leader()?;
    w.start_again(leader)?;
    w.serves_at_each_member()
}

/// The leader dies with large entries in flight, and catches up on those that it has missed.
pub(super) fn kill_leader_with_large_values(w: &mut World) -> Result<()> {
    w.write_large_values(5)?;
    let leader = w.leader()?;
    w.kill(leader)?;
    w.write_large_values(10)?;
    w.start_again(leader)
}

/// Heartbeats and renewals share the slow links with large entries.
pub(super) fn large_values_in_a_slow_network(w: &mut World) -> Result<()> {
    slow_down_network(w);
    w.write_large_values(3)?;
    w.serves_at_each_member()
}

fn slow_down_network(w: &World) {
    let all: Vec<usize> = (0..w.members.len()).collect();
    w.net.between(&all, &all, Rule { delay: (millis(150), millis(150)), ..Rule::default() });
}

/// What clients ask arrives at the leader; what it answers does not come back.
pub(super) fn lose_answers(w: &mut World) -> Result<()> {
    let leader = w.leader()?;
    let clients = w.clients();
    w.net.rule(leader, clients, Rule::CUT);
    w.hold(900);
    w.net.heal();
    w.hold(300);
    Ok(())
}

pub(super) fn slow_disk(w: &mut World, members: &[usize]) -> Result<()> {
    // All at once would leave hardly any calls during the fault.
    let delay = millis(if members.len() > 1 { 15 } else { 120 });
    members.iter().try_for_each(|at| w.members[*at].machine.slow_sync(delay))?;
    w.hold(1200);
    members.iter().try_for_each(|at| w.members[*at].machine.slow_sync(Duration::ZERO))
}

/// A member whose sync failed must end by itself, and may only come back by a new start.
pub(super) fn sync_error(w: &mut World, at: usize) -> Result<()> {
    w.members[at].machine.syncs_fail(true)?;
    let ended = w.members[at].store.wait_end(Duration::from_secs(60))?;
    ensure!(!ended.success(), "a member whose sync failed ended with success");
    let log = w.members[at].store.log_tail(usize::MAX);
    ensure!(log.contains("Input/output error"), "it does not say why it ended:\n{}", w.members[at].store.log_tail(5));
    w.members[at].machine.syncs_fail(false)?;
    w.hold(500);
    w.start_again(at)
}

pub(super) fn full_disk(w: &mut World, at: usize) -> Result<()> {
    let disk = w.members[at].disk.as_ref().expect("this kind has small disks");
    disk.fill()?;
    std::thread::sleep(millis(1000));
    disk.free()?;
    std::thread::sleep(millis(600));
    Ok(())
}

pub(super) fn power_cut(w: &mut World, members: &[usize]) -> Result<()> {
    for at in members {
        w.kill(*at)?;
    }
    for at in members {
        let (_, held) = w.members[*at].machine.counts()?;
        ensure!(held > 0, "the machine of {at} has held nothing back: nothing can have been lost");
    }
    w.hold(200);
    members.iter().try_for_each(|at| w.start_again(*at))?;
    for at in members {
        w.members[*at].store.wait_ready()?;
    }
    w.goes_on(500)?;
    Ok(())
}

pub(super) fn clock_jumps(w: &mut World, members: &[(usize, i64)]) -> Result<()> {
    members.iter().try_for_each(|(at, seconds)| w.members[*at].machine.clock_is_off(*seconds))?;
    w.hold(900);
    // Back again: time stands still, then runs backwards.
    members.iter().try_for_each(|(at, seconds)| w.members[*at].machine.clock_is_off(-seconds / 2))?;
    w.hold(600);
    members.iter().try_for_each(|(at, _)| w.members[*at].machine.clock_is_off(0))
}

pub(super) fn move_leader(w: &mut World) -> Result<()> {
    for _ in 0..4 {
        let leader = w.leader()?;
        let others = w.others(leader);
        let to = w.any(&others);
        w.move_leader(leader, to)?;
        w.hold(250);
    }
    Ok(())
}

/// A member is lost with its disk; another takes its place under a new name.
pub(super) fn replace_member(w: &mut World) -> Result<()> {
    let lost = w.follower()?;
    let through = (lost + 1) % 3;
    let id = w.id(lost)?;
    w.kill(lost)?;
    w.remove(through, id)?;
    w.join(through, lost, "fresh")?;
    w.members[lost].store.wait_ready()
}

/// A fourth member comes while one of the three is away.
pub(super) fn join_while_one_is_down(w: &mut World) -> Result<()> {
    let down = w.follower()?;
    // A change of the members is refused while one is away; so it goes away as soon as the change was let in.
    let through = (down + 1) % 3;
    w.join(through, 3, "fourth")?;
    w.kill(down)?;
    w.members[3].store.wait_ready()?;
    w.goes_on(300)?;
    w.start_again(down)
}

/// A follower is away until the leader no longer has what it lacks.
pub(super) fn snapshot_to_follower(w: &mut World, kill: bool) -> Result<()> {
    let away = w.follower()?;
    w.net.between(&[away], &w.others(away), Rule::CUT);
    w.outrun_the_log((away + 1) % 3)?;
    w.net.heal();
    if kill {
        w.hold(100 + (away as u64) * 50);
        w.kill(away)?;
        w.start_again(away)?;
    }
    w.settle()
}

/// A follower rewrites its tables again and again while it takes over those of the leader.
pub(super) fn defragment_and_take_snapshot(w: &mut World) -> Result<()> {
    let away = w.follower()?;
    w.net.between(&[away], &w.others(away), Rule::CUT);
    w.outrun_the_log((away + 1) % 3)?;
    w.net.heal();
    for _ in 0..8 {
        // Refused while tables are replaced, perhaps; never harmful.
        let _ = w.defragment(away);
    }
    w.settle()
}

pub(super) fn compact_defragment_snapshot(w: &mut World) -> Result<()> {
    for round in 0..3 {
        let at = (w.leader()? + round) % 3;
        w.compact(at, 300)?;
        w.defragment(at)?;
        let bytes = w.snapshot((at + 1) % 3)?;
        ensure!(bytes > 20_000, "a snapshot of {bytes} bytes");
        w.hold(100);
    }
    Ok(())
}

pub(super) fn kill_in_compaction(w: &mut World) -> Result<()> {
    for _ in 0..2 {
        let leader = w.leader()?;
        w.compact(leader, 200)?;
        w.kill(leader)?;
        w.hold(300);
        w.start_again(leader)?;
        w.members[leader].store.wait_ready()?;
    }
    Ok(())
}
