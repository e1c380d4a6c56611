//! The table of faults.

use anyhow::Result;

use super::World;
use super::injection::{
    clock_jumps, compact_defragment_snapshot, cut_again_and_again, cut_in_halves, cut_off, cut_one_way, cut_swizzled,
    cut_to_a_bridge, cut_to_a_ring, defragment_and_take_snapshot, full_disk, join_while_one_is_down, kill_and_start,
    kill_in_compaction, kill_in_turn, kill_leader_in_a_slow_network, kill_leader_with_large_values, kill_two_of_five,
    large_values_in_a_slow_network, lose_answers, millis, move_leader, nothing, pause_in_turn, power_cut,
    repeat_and_reorder, replace_member, slow_disk, slow_network, snapshot_to_follower, stop_leader, sync_error,
    weather,
};
use crate::net::Rule;

/// A kind of fault.
pub struct Kind {
    /// Its name.
    pub name: &'static str,
    /// Members of the cluster.
    pub members: usize,
    /// What it does; when it returns, what it cut is cut no more and what it stopped runs, or soon will.
    pub inject: fn(&mut World) -> Result<()>,
    /// It needs a machine that can fail: only Eyrie can be run on one.
    pub needs_machine: bool,
    /// Kills lose what was not synced.
    pub holds_back: bool,
    /// Disks are small, and can be full.
    pub small_disks: bool,
    /// The members' heartbeat interval and election timeout, as flags.
    pub timing: [&'static str; 4],
}

/// An election soon, so that runs are short.
const QUICK_TIMING: [&str; 4] = ["--heartbeat-interval", "50", "--election-timeout", "500"];
/// For a slow network, as etcd's guide to tuning says: a heartbeat per round trip, and ten of them for an election.
const DISTANT_TIMING: [&str; 4] = ["--heartbeat-interval", "300", "--election-timeout", "3000"];

/// Members of most clusters.
const THREE: Kind = Kind {
    name: "",
    members: 3,
    inject: |_| Ok(()),
    needs_machine: false,
    holds_back: false,
    small_disks: false,
    timing: QUICK_TIMING,
};
/// Three that are set up for a slow network.
const DISTANT: Kind = Kind { timing: DISTANT_TIMING, ..THREE };
const FIVE: Kind = Kind { members: 5, ..THREE };
/// Three on machines that can fail.
const FAILING: Kind = Kind { needs_machine: true, ..THREE };
/// Three on machines whose kills are power cuts.
const POWER: Kind = Kind { needs_machine: true, holds_back: true, ..THREE };

/// Every kind.
pub const KINDS: &[Kind] = &[
    // Nothing at all: whatever fails here is the test's own fault, or the store's at its best.
    Kind { name: "nothing", inject: nothing, ..THREE },
    // Processes.
    Kind {
        name: "kill_follower",
        inject: |w| {
            let at = w.follower()?;
            kill_and_start(w, &[at])
        },
        ..THREE
    },
    Kind {
        name: "kill_leader",
        inject: |w| {
            let at = w.leader()?;
            kill_and_start(w, &[at])
        },
        ..THREE
    },
    Kind {
        name: "kill_quorum",
        inject: |w| {
            let at = w.leader()?;
            let next = (at + 1) % 3;
            kill_and_start(w, &[at, next])
        },
        ..THREE
    },
    Kind { name: "kill_all", inject: |w| kill_and_start(w, &[0, 1, 2]), ..THREE },
    Kind { name: "kill_two_of_five", inject: kill_two_of_five, ..FIVE },
    Kind { name: "kill_one_after_the_other", inject: kill_in_turn, ..THREE },
    Kind { name: "stop_leader", inject: stop_leader, ..THREE },
    Kind {
        name: "pause_leader",
        inject: |w| {
            let at = w.leader()?;
            w.pause(&[at], 1300)
        },
        ..THREE
    },
    Kind {
        name: "pause_follower",
        inject: |w| {
            let at = w.follower()?;
            w.pause(&[at], 1300)
        },
        ..THREE
    },
    Kind { name: "pause_all", inject: |w| w.pause(&[0, 1, 2], 800), ..THREE },
    Kind { name: "pause_in_turn", inject: pause_in_turn, ..THREE },
    // The network between members.
    Kind {
        name: "cut_leader",
        inject: |w| {
            let at = w.leader()?;
            cut_off(w, at, 1300)
        },
        ..THREE
    },
    Kind {
        name: "cut_follower",
        inject: |w| {
            let at = w.follower()?;
            cut_off(w, at, 1300)
        },
        ..THREE
    },
    Kind { name: "cut_what_the_leader_says", inject: |w| cut_one_way(w, true), ..THREE },
    Kind { name: "cut_what_the_leader_hears", inject: |w| cut_one_way(w, false), ..THREE },
    Kind { name: "cut_in_halves", inject: cut_in_halves, ..FIVE },
    Kind { name: "cut_to_a_ring", inject: cut_to_a_ring, ..FIVE },
    Kind { name: "cut_to_a_bridge", inject: cut_to_a_bridge, ..FIVE },
    Kind { name: "cut_swizzled", inject: cut_swizzled, ..THREE },
    Kind { name: "cut_again_and_again", inject: cut_again_and_again, ..THREE },
    Kind { name: "lose_packets", inject: |w| weather(w, Rule { lost_percent: 20, ..Rule::default() }, 1300), ..THREE },
    Kind {
        name: "delay_packets",
        inject: |w| weather(w, Rule { delay: (millis(25), millis(75)), ..Rule::default() }, 1300),
        ..THREE
    },
    Kind { name: "repeat_and_reorder_packets", inject: repeat_and_reorder, ..THREE },
    Kind { name: "slow_network", inject: slow_network, ..DISTANT },
    Kind { name: "kill_leader_in_a_slow_network", inject: kill_leader_in_a_slow_network, ..DISTANT },
    // Values of a mebibyte.
    Kind { name: "kill_leader_with_large_values", inject: kill_leader_with_large_values, ..THREE },
    Kind { name: "large_values_in_a_slow_network", inject: large_values_in_a_slow_network, ..DISTANT },
    // The network to the clients.
    Kind { name: "lose_answers", inject: lose_answers, ..THREE },
    // Disks.
    Kind {
        name: "slow_disk_of_leader",
        inject: |w| {
            let at = w.leader()?;
            slow_disk(w, &[at])
        },
        ..FAILING
    },
    Kind {
        name: "slow_disk_of_follower",
        inject: |w| {
            let at = w.follower()?;
            slow_disk(w, &[at])
        },
        ..FAILING
    },
    Kind { name: "slow_disk_of_all", inject: |w| slow_disk(w, &[0, 1, 2]), ..FAILING },
    Kind {
        name: "sync_error_of_leader",
        inject: |w| {
            let at = w.leader()?;
            sync_error(w, at)
        },
        ..FAILING
    },
    Kind {
        name: "sync_error_of_follower",
        inject: |w| {
            let at = w.follower()?;
            sync_error(w, at)
        },
        ..FAILING
    },
    Kind {
        name: "full_disk_of_leader",
        inject: |w| {
            let at = w.leader()?;
            full_disk(w, at)
        },
        small_disks: true,
        ..THREE
    },
    Kind {
        name: "full_disk_of_follower",
        inject: |w| {
            let at = w.follower()?;
            full_disk(w, at)
        },
        small_disks: true,
        ..THREE
    },
    Kind {
        name: "power_cut_of_one",
        inject: |w| {
            let at = w.leader()?;
            power_cut(w, &[at])
        },
        ..POWER
    },
    Kind { name: "power_cut_of_all", inject: |w| power_cut(w, &[0, 1, 2]), ..POWER },
    Kind {
        name: "power_cut_of_all_twice",
        inject: |w| {
            power_cut(w, &[0, 1, 2])?;
            power_cut(w, &[2, 1, 0])
        },
        ..POWER
    },
    // Time.
    Kind {
        name: "clock_of_leader_jumps",
        inject: |w| {
            let at = w.leader()?;
            clock_jumps(w, &[(at, 3_600)])
        },
        ..FAILING
    },
    Kind { name: "clocks_apart", inject: |w| clock_jumps(w, &[(0, 34_560_000), (1, -31_536_000), (2, 7)]), ..FAILING },
    // Work on the cluster.
    Kind { name: "move_leader", inject: move_leader, ..THREE },
    Kind { name: "replace_member", inject: replace_member, ..THREE },
    Kind { name: "join_while_one_is_down", inject: join_while_one_is_down, ..THREE },
    Kind { name: "snapshot_to_follower", inject: |w| snapshot_to_follower(w, false), ..THREE },
    Kind { name: "kill_follower_in_snapshot", inject: |w| snapshot_to_follower(w, true), ..THREE },
    Kind {
        name: "two_snapshots_to_follower",
        inject: |w| {
            snapshot_to_follower(w, false)?;
            snapshot_to_follower(w, false)
        },
        ..THREE
    },
    Kind { name: "defragment_and_take_snapshot", inject: defragment_and_take_snapshot, ..THREE },
    Kind { name: "compact_defragment_snapshot", inject: compact_defragment_snapshot, ..THREE },
    Kind { name: "kill_in_compaction", inject: kill_in_compaction, ..THREE },
];

impl Kind {
    /// The kind of a name.
    pub fn named(name: &str) -> Option<&'static Kind> {
        KINDS.iter().find(|kind| kind.name == name)
    }
}
