//! `kill -9` or a power cut at any moment under concurrent load: nothing acknowledged is lost, revisions never go back, a watcher
//! that resumes hears every event once, leases keep.
//!
//! `EYRIE_LONG=1` makes 500 crashes instead of a few.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::load::{self, Ledger, Rng, Wire};
use eyrie_tests::machine::Machine;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::Setup;
use eyrie_tests::verdict::Verdict;

/// Crashes of the short and of the long form.
const CRASHES: [u64; 2] = [8, 500];
/// Crashes on one data dir before a new one is begun, so that first starts are crashed too.
const CRASHES_PER_DIR: u64 = 25;
const WRITERS: u64 = 8;
/// Events for each crash, on average, and how long the writers may take for them.
const EVENTS_MIN: u64 = 20;
const WRITE_LIMIT: Duration = Duration::from_secs(60);
/// Values of this size fill the first segment of the log, which has 4 MiB, with their fifth write.
const LARGE_VALUE_LEN: usize = 1_000_000;

/// Returns the setup of a member in this folder.
type Prepare = fn(&Path) -> anyhow::Result<Setup>;

#[test]
fn kill_9_under_load() -> Verdict {
    crash_under_load(|dir| Setup::new(&Program::under_test()?, dir))
}

#[test]
fn power_cuts_under_load() -> Verdict {
    crash_under_load(prepare_for_power_cuts)
}

/// The crashes under load write too little to fill a segment.
#[test]
fn a_power_cut_at_the_end_of_a_segment_loses_nothing() -> anyhow::Result<()> {
    for count in 4..8 {
        let dir = tempfile::tempdir()?;
        let setup = prepare_for_power_cuts(dir.path())?;
        let mut store = setup.start()?;
        let pairs = Vec::from_iter((0..count).map(|number| (format!("key/{number}"), vec![number; LARGE_VALUE_LEN])));
        pairs.iter().try_for_each(|(key, value)| store.caller()?.put(key, value))?;
        store.kill9()?;

        let store = setup.start()?;
        for (key, value) in pairs {
            ensure!(store.caller()?.get(&key)? == Some(value), "{key} of {count} keys is lost or wrong");
        }
    }
    Ok(())
}

/// After a kill, the end of the log may be only in the page cache.
#[test]
fn a_start_syncs_the_log_before_it_relies_on_it() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let machine = Machine::new(dir.path())?;
    let setup = Setup { wrapper: machine.wrapper()?, ..Setup::new(&Program::under_test()?, dir.path())? };
    setup.start()?.kill9()?;

    machine.syncs_fail(true)?;
    let (_, log) = setup.run_to_end(WRITE_LIMIT)?;
    ensure!(log.contains(".wal: sync failed") && !log.contains("opened the store"), "{log}");
    Ok(())
}

/// A kill of this member loses and tears what was not synced.
fn prepare_for_power_cuts(dir: &Path) -> anyhow::Result<Setup> {
    let machine = Machine::new(dir)?;
    machine.hold_back(true)?;
    Ok(Setup { wrapper: machine.wrapper()?, ..Setup::new(&Program::under_test()?, dir)? })
}

fn crash_under_load(prepare: Prepare) -> Verdict {
    let crashes = CRASHES[usize::from(std::env::var_os("EYRIE_LONG").is_some())];
    let mut dice = Rng::from_env();
    let mut done = 0;
    let mut writer = 1;
    while done < crashes {
        let lives = CRASHES_PER_DIR.min(crashes - done);
        one_data_dir(prepare, &mut dice, lives, &mut writer).with_context(|| format!("after {done} crashes"))?;
        done += lives;
    }
    Ok(())
}

fn one_data_dir(prepare: Prepare, dice: &mut Rng, lives: u64, writer: &mut u64) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let setup = prepare(dir.path())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let ledger = Ledger::default();
    for life in 0..lives {
        // Sometimes it dies before it is up.
        for _ in 0..dice.below(2) {
            let mut store = setup.spawn()?;
            std::thread::sleep(Duration::from_millis(dice.below(300)));
            store.kill9()?;
        }
        let mut store = setup.spawn()?;
        let wire = runtime.block_on(async { Wire::new(&setup.endpoint()) })?;
        let mut tasks = vec![runtime.spawn(load::watch_on(wire.clone(), ledger.clone()))];
        for _ in 0..WRITERS {
            let seed = Rng::new(dice.below(u64::MAX));
            tasks.push(runtime.spawn(load::keep_writing(wire.clone(), ledger.clone(), seed, *writer)));
            *writer += 1;
        }
        store.wait_ready()?;
        if life + 1 == lives {
            wait_until(WRITE_LIMIT, || ledger.lock().newest_acknowledged() as u64 > 1 + EVENTS_MIN * lives);
        }
        std::thread::sleep(Duration::from_millis(dice.below(1000)));
        store.kill9()?;
        for task in tasks {
            runtime.block_on(task)??;
        }
        let mut store = setup.start()?;
        let wire = runtime.block_on(async { Wire::new(&setup.endpoint()) })?;
        let checked = runtime.block_on(load::check(&wire, &ledger));
        checked.with_context(|| format!("life {life}; server log:\n{}", store.log_tail(15)))?;
        if life + 1 == lives {
            runtime.block_on(load::check_history(&wire, &ledger, 1))?;
            let events = ledger.lock().received().len();
            println!("{lives} crashes, {events} events");
            ensure!(events as u64 > EVENTS_MIN * lives, "hardly anything was written: {events} events");
        }
        store.kill9()?;
    }
    Ok(())
}
