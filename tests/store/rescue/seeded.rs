//! Seeded damage: ten real stores, twenty kinds of first damage, and up to two more.
//!
//! `EYRIE_LONG=1` runs all 200 cases, and `EYRIE_SEED=N` case N. `EYRIE_CASES=N` runs that many.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::load::Rng;
use eyrie_tests::store::Setup;

use super::damage::Fault::{
    Delete, Empty, FlipBits, MisplacedPage, RandomPage, Truncate, ZeroHead, ZeroPages, ZeroSector, ZeroTail,
};
use super::damage::Part::{Database, Log, Others};
use super::damage::{Fault, Image, Part};
use super::model::Model;
use super::{RescueRun, has_values_of};

/// For each program: 5 stores with 20 kinds of damage.
const CASES: u64 = 100;
const SHORT_CASES: u64 = 20;
/// Makes etcd write Raft snapshots. Long election time-outs keep a leader on a busy machine.
const FLAGS: [&str; 3] = ["--snapshot-count=60", "--heartbeat-interval=200", "--election-timeout=2000"];

const DAMAGE: [(Part, Fault); 20] = [
    (Database, Delete),
    (Database, Empty),
    (Database, Truncate),
    (Database, ZeroHead),
    (Database, ZeroSector),
    (Database, ZeroPages),
    (Database, RandomPage),
    (Database, MisplacedPage),
    (Database, FlipBits),
    (Log, Delete),
    (Log, Empty),
    (Log, Truncate),
    (Log, ZeroHead),
    (Log, ZeroTail),
    (Log, ZeroSector),
    (Log, RandomPage),
    (Log, MisplacedPage),
    (Log, FlipBits),
    (Others, Delete),
    (Others, FlipBits),
];

/// The directories of a stopped store.
struct Original {
    name: &'static str,
    members: Vec<Member>,
    model: Model,
}

#[derive(Clone)]
struct Member {
    image: Image,
    log_has_all: bool,
    database_has_all: bool,
    /// Whether the log has every write that the database lacks.
    both_have_all: bool,
}

#[test]
fn damaged_directories_of_etcd_are_rescued_as_reported() -> Result<()> {
    run_cases(&Program::upstream()?)
}

#[test]
fn damaged_directories_of_eyrie_are_rescued_as_reported() -> Result<()> {
    run_cases(&Program::under_test()?)
}

fn run_cases(program: &Program) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut originals = make_single_stores(program, dir.path())?;
    originals.push(make_cluster(program, dir.path())?);

    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let is_long = std::env::var_os("EYRIE_LONG").is_some();
    let seeds: Vec<u64> = match (number("EYRIE_SEED"), number("EYRIE_CASES")) {
        (Some(seed), _) => vec![seed],
        (None, Some(count)) => (0..count).collect(),
        (None, None) if is_long => (0..CASES).collect(),
        // Each kind of damage once, on changing stores.
        (None, None) => (0..SHORT_CASES).map(|kind| kind * 5 + kind % 5).collect(),
    };

    let mut failures = Vec::new();
    let mut outcomes: BTreeMap<String, usize> = BTreeMap::new();
    for seed in seeds {
        match run_case(&originals[seed as usize % originals.len()], seed, program.is_upstream()) {
            Ok(outcome) => *outcomes.entry(outcome).or_default() += 1,
            Err(error) => failures.push(format!("EYRIE_SEED={seed}: {error:#}")),
        }
    }
    println!("{}: {outcomes:?}", program.name);
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

/// Returns the outcome.
fn run_case(original: &Original, seed: u64, is_etcd: bool) -> Result<String> {
    let mut rng = Rng::new(seed + 1);
    let mut members = original.members.clone();
    let mut done = Vec::new();
    for (number, member) in members.iter_mut().enumerate() {
        let mut kinds = vec![DAMAGE[(seed as usize / 5 + number * 7) % DAMAGE.len()]];
        kinds.extend((0..rng.below(3)).map(|_| DAMAGE[rng.below(20) as usize]));
        for (part, fault) in kinds {
            member.image.damage(part, fault, &mut rng);
            member.log_has_all &= part != Log;
            member.database_has_all &= part != Database;
            member.both_have_all &= part == Others;
            done.push((number, part, fault));
        }
    }

    // Three flipped bits can each rename a key; other damage changes a value or two.
    let in_place =
        done.iter().filter(|(_, part, fault)| *part == Database && !matches!(fault, Delete | Empty | Truncate));
    let silent_changes = if is_etcd { in_place.count() * 6 } else { 0 };
    let has_all = members.iter().any(|member| member.log_has_all || member.database_has_all || member.both_have_all);
    let images: Vec<Image> = members.into_iter().map(|member| member.image).collect();
    let run = RescueRun::of(&images, "-w json --without-login")?;

    let check = || {
        if run.code == Some(1) && !has_all {
            return run.expect_refusal("no key can be recovered").map(|()| "nothing left".to_owned());
        }
        let keys = run.check_claims(&original.model, silent_changes)?;
        let report = run.report()?;
        ensure!(!has_all || has_values_of(&keys, &original.model.keys), "keys are lost that an intact file has");

        let outcome = report["outcome"].as_str().unwrap_or_default();
        ensure!(outcome != "complete" || (report["users"] == 1 && report["roles"] == 1), "users are lost");
        Ok(format!("{outcome}{}", if has_all { ", had all" } else { "" }))
    };
    check().with_context(|| format!("{} with {done:?}\n{}", original.name, run.stdout))
}

/// A store with its complete log, and one restored from its snapshot, whose log therefore lacks the older writes. Each
/// after a kill, when its database is behind, and after an orderly stop.
fn make_single_stores(program: &Program, dir: &Path) -> Result<Vec<Original>> {
    let mut rng = Rng::new(1);
    let mut model = Model::new();
    let mut originals = Vec::new();
    let snapshot = dir.join("snapshot.db");

    for (names, is_restored) in [(["killed", "stopped"], false), (["restored, killed", "restored, stopped"], true)] {
        let setup = Setup { data: dir.join(names[0]), ..Setup::new(program, dir)?.flags(&FLAGS[..1]) };
        if is_restored {
            setup.restore(&snapshot)?;
        }
        let mut store = setup.start()?;
        if !is_restored {
            add_user(|args| store.etcdctl_ok(args))?;
        }
        let caller = store.caller()?;
        model.write(&caller, &mut rng, 120)?;
        model.compact(&caller)?;
        model.write(&caller, &mut rng, 120)?;
        store.kill9()?;

        let mut add = |name, database_has_all| -> Result<()> {
            let image = Image::read(&setup.data)?;
            let member = Member { image, log_has_all: !is_restored, database_has_all, both_have_all: true };
            originals.push(Original { name, members: vec![member], model: model.clone() });
            Ok(())
        };
        add(names[0], false)?;
        store.restart()?;
        store.etcdctl_ok(&["snapshot", "save", &snapshot.display().to_string()])?;
        store.stop()?;
        add(names[1], true)?;
    }
    Ok(originals)
}

/// Three members, of which one was killed early.
fn make_cluster(program: &Program, dir: &Path) -> Result<Original> {
    let mut rng = Rng::new(2);
    let mut model = Model::new();
    let mut cluster = Cluster::start(program, dir, 3, &FLAGS)?;
    let leader = cluster.leader()?;
    let early = (leader + 1) % 3;
    let other = (leader + 2) % 3;

    let caller = cluster.members[leader].caller()?;
    add_user(|args| cluster.etcdctl_ok(leader, args))?;
    model.write(&caller, &mut rng, 80)?;
    model.compact(&caller)?;
    model.write(&caller, &mut rng, 40)?;
    cluster.members[early].kill9()?;
    model.write(&caller, &mut rng, 40)?;
    cluster.agree(&[leader, other])?;

    let mut members = Vec::new();
    for number in [early, other, leader] {
        let has_all = number != early;
        if has_all {
            cluster.members[number].stop()?;
        }
        let image = Image::read(&cluster.members[number].setup.data)?;
        members.push(Member { image, log_has_all: has_all, database_has_all: has_all, both_have_all: has_all });
    }
    Ok(Original { name: "cluster", members, model })
}

fn add_user(etcdctl: impl Fn(&[&str]) -> Result<String>) -> Result<()> {
    etcdctl(&["user", "add", "milvus", "--no-password"])?;
    etcdctl(&["role", "add", "writer"]).map(drop)
}
