//! Clusters under faults: whatever is done to them, what clients and watchers received is what one store, doing one thing
//! after the other, could have said; nothing acknowledged is lost, and the members end with the same. No lease ends
//! early, and no lock or election has two holders.
//!
//! One test for each row of the table in `src/faults/kinds.rs`. `EYRIE_LONG=1` makes 20 runs of each; a failure prints the seed.

use std::sync::Mutex;

use anyhow::{Context, anyhow};
use eyrie_tests::binaries::Program;
use eyrie_tests::faults::{self, KINDS, Kind};
use eyrie_tests::load::Rng;
use eyrie_tests::verdict::Verdict;

/// Runs of one kind in the short and in the long form.
const RUNS: [usize; 2] = [1, 20];
/// Clusters at once, each in a network of its own: most of a run is waiting.
const LANES: [usize; 2] = [1, 3];
/// Answered calls before the fault, and again after it.
const CALLS: [u32; 2] = [750, 2_000];

macro_rules! one_test_each {
    ($($name:ident)*) => {
        $(#[test]
        fn $name() -> Verdict {
            runs(stringify!($name))
        })*

        #[test]
        fn every_row_of_the_table_has_its_test() {
            let mut tested = vec![$(stringify!($name)),*];
            let mut listed: Vec<_> = KINDS.iter().map(|kind| kind.name).collect();
            tested.sort_unstable();
            listed.sort_unstable();
            assert_eq!(tested, listed);
            assert!(listed.len() >= 26, "25 kinds and a run without any");
        }
    };
}

one_test_each! {
    nothing
    kill_follower kill_leader kill_quorum kill_all kill_two_of_five kill_one_after_the_other stop_leader
    pause_leader pause_follower pause_all pause_in_turn
    cut_leader cut_follower cut_what_the_leader_says cut_what_the_leader_hears cut_in_halves cut_to_a_ring cut_to_a_bridge
    cut_swizzled cut_again_and_again lose_packets delay_packets repeat_and_reorder_packets lose_answers
    slow_network kill_leader_in_a_slow_network kill_leader_with_large_values large_values_in_a_slow_network
    slow_disk_of_leader slow_disk_of_follower slow_disk_of_all sync_error_of_leader sync_error_of_follower
    full_disk_of_leader full_disk_of_follower power_cut_of_one power_cut_of_all power_cut_of_all_twice
    clock_of_leader_jumps clocks_apart
    move_leader replace_member join_while_one_is_down snapshot_to_follower kill_follower_in_snapshot
    two_snapshots_to_follower defragment_and_take_snapshot compact_defragment_snapshot kill_in_compaction
}

fn runs(name: &str) -> Verdict {
    Ok(all_runs(name)?)
}

fn all_runs(name: &str) -> anyhow::Result<()> {
    let kind = Kind::named(name).context("a row of the table")?;
    let program = Program::under_test()?;
    if program.is_upstream() && (kind.needs_machine || kind.small_disks) {
        println!("{name}: upstream etcd is not run on a machine that fails");
        return Ok(());
    }
    let mut dice = Rng::from_env();
    let first = std::env::var("EYRIE_SEED").ok().and_then(|seed| seed.parse().ok());
    let form = usize::from(std::env::var_os("EYRIE_LONG").is_some());
    let seeds: Vec<u64> =
        first.into_iter().chain(std::iter::repeat_with(|| dice.below(u64::MAX))).take(RUNS[form]).collect();
    // A lane that fails leaves no seeds for the others.
    let left = Mutex::new(seeds.into_iter());
    let next = || left.lock().expect("no panic while it is held").next();
    let lane = || {
        while let Some(seed) = next() {
            let ran = faults::run(kind, &program, seed, CALLS[form]).inspect_err(|_| while next().is_some() {})?;
            println!("{name}: {:.0} calls/s, {:?}", ran.rate, ran.checked);
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let lanes: Vec<_> = (0..LANES[form]).map(|_| scope.spawn(lane)).collect();
        lanes.into_iter().try_for_each(|lane| lane.join().map_err(|_| anyhow!("a run panicked"))?)
    })
}
