//! One test for each promise of `utl rescue` that random damage does not reach, or not reliably.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use eyrie_api::pb::{self, kv_client::KvClient};
use eyrie_tests::binaries::Program;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::files::files;
use eyrie_tests::load::Rng;
use eyrie_tests::place::wait_until;
use eyrie_tests::recorded_milvus;
use eyrie_tests::store::Setup;

use super::damage::{Fault, Image, Part};
use super::model::{Model, read_all};
use super::{RescueRun, TIMEOUT, has_values_of, programs, run_utl};

#[test]
fn advice_of_a_store_that_refuses_to_start_leads_to_a_running_store() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let program = Program::under_test()?;
    let (image, model) = stopped_store(&program, 1, 30)?;

    let mut last = String::new();
    let damage = [
        (Part::Log, Fault::Delete),
        (Part::Log, Fault::ZeroHead),
        (Part::Others, Fault::Empty),
        (Part::Database, Fault::Empty),
    ];
    for (number, (part, fault)) in damage.into_iter().enumerate() {
        let setup = Setup { data: dir.path().join(format!("data-{number}")), ..Setup::new(&program, dir.path())? };
        damaged(&image, part, fault).write(&setup.data)?;
        let (status, log) = setup.run_to_end(TIMEOUT)?;
        ensure!(!status.success() && log.contains("eyrie utl rescue DATA-DIR --to NEW"), "{part:?} {fault:?}: {log}");
        last = format!("data-{number}");
    }

    let (code, stdout, stderr) = run_utl(dir.path(), &format!("rescue {last} --to NEW --dry-run"))?;
    ensure!(stdout.contains("Would write") && !dir.path().join("NEW").exists(), "{code:?} {stdout}{stderr}");
    let (_, stdout, stderr) = run_utl(dir.path(), &format!("rescue {last} --dry-run"))?;
    ensure!(stdout.contains("with --to NEW instead of --dry-run"), "{stdout}{stderr}");
    ensure!(run_utl(dir.path(), &format!("rescue {last}"))?.0 == Some(128));
    ensure!(run_utl(dir.path(), "rescue --help")?.1.contains("Exit codes:"));

    let (_, stdout, stderr) = run_utl(dir.path(), &format!("rescue {last} --to NEW --name rescued"))?;
    ensure!(
        stdout.contains("zero bytes") && stdout.contains(&format!("exact up to revision {}", model.revision)),
        "{stdout}{stderr}"
    );

    let advice = stdout.split_once("eyrie serve ").and_then(|(_, rest)| rest.lines().next()).context("a command")?;
    ensure!(advice == "--data-dir NEW --name rescued", "{advice}");
    let setup = Setup { data: dir.path().join("NEW"), ..Setup::new(&program, dir.path())? };
    let setup = Setup { name: "rescued".into(), initial_cluster: format!("rescued={}", setup.peer_url), ..setup };
    ensure!(read_all(&setup.start()?.caller()?)?.1 == model.keys);
    Ok(())
}

#[test]
fn running_store_and_used_targets_are_refused() -> Result<()> {
    for program in programs()? {
        let dir = tempfile::tempdir()?;
        let mut store = Setup::new(&program, dir.path())?.start()?;
        store.caller()?.put("key", b"value")?;
        let refuses = |line: &str, text: &str| {
            let (code, _, stderr) = run_utl(dir.path(), line)?;
            ensure!(code == Some(1) && stderr.contains(text), "{line}: {code:?} {stderr}");
            ensure!(!dir.path().join("NEW").exists() && !dir.path().join("data/NEW").exists());
            Ok(())
        };

        refuses("rescue data --to NEW --timeout 100ms", "a store is running")?;
        store.stop()?;
        std::os::unix::fs::symlink("data", dir.path().join("link"))?;
        refuses("rescue data --to data", "must not change")?;
        refuses("rescue data --to link/NEW", "must not change")?;
        refuses("rescue data --to .", "pass a new directory")?;
        refuses("rescue data missing --to NEW", "cannot read missing")?;
        refuses("rescue data/member --to NEW", "--data-dir")?;
    }
    Ok(())
}

#[test]
fn different_stores_are_never_combined() -> Result<()> {
    let mut first_of_each = Vec::new();
    for program in programs()? {
        // Both have the default cluster ID and member ID.
        let (one, model) = stopped_store(&program, 1, 60)?;
        let (other, _) = stopped_store(&program, 2, 80)?;
        let only_database = |image: &Image| damaged(image, Part::Log, Fault::Delete);
        let only_log = |image: &Image| damaged(image, Part::Database, Fault::Empty);

        RescueRun::of(&[only_log(&one), only_log(&other)], "")?.expect_refusal("different stores")?;
        RescueRun::of(&[only_database(&one), only_database(&other)], "")?.expect_refusal("different stores")?;
        RescueRun::of(&[only_database(&one), only_log(&other)], "")?.expect_refusal("the same store")?;

        // The log of the other store was copied into this directory.
        let mut mixed = other.clone();
        mixed.0.extend(one.0.clone().into_iter().filter(|(name, _)| one.names(Part::Database).contains(name)));
        let run = RescueRun::of(&[mixed], "-w json")?;
        ensure!(run.check_claims(&model, 0)? == model.keys && run.stdout.contains("contradicts"), "{}", run.stdout);
        first_of_each.push(one);
    }
    RescueRun::of(&first_of_each, "")?.expect_refusal("one is etcd's")
}

#[test]
fn a_copy_of_a_directory_does_not_verify_it() -> Result<()> {
    let (image, _) = stopped_store(&Program::upstream()?, 1, 30)?;
    let only_database = damaged(&image, Part::Log, Fault::Delete);
    let unverified = |images: &[Image]| -> Result<serde_json::Value> {
        let report: serde_json::Value = serde_json::from_str(&RescueRun::of(images, "-w json")?.stdout)?;
        Ok(report["unverifiedKeys"].clone())
    };

    let alone = unverified(std::slice::from_ref(&only_database))?;
    ensure!(alone.as_u64() > Some(0), "{alone}");
    ensure!(unverified(&[only_database.clone(), only_database])? == alone);

    // The log of a restored store does not verify its older keys.
    let (image, _) = restored_store(&Program::upstream()?, tempfile::tempdir()?.path())?;
    let alone = unverified(std::slice::from_ref(&image))?;
    ensure!(alone.as_u64() > Some(0), "{alone}");
    ensure!(unverified(&[damaged(&image, Part::Log, Fault::Delete), image])? == alone);
    Ok(())
}

#[test]
fn keys_of_the_database_survive_a_log_that_etcd_began_anew() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let setup = Setup::new(&Program::upstream()?, dir.path())?;
    let mut store = setup.start()?;
    for number in 1..=3 {
        store.etcdctl_ok(&["put", &format!("old{number}"), "value"])?;
    }
    store.stop()?;

    // etcd skips the entries of the new log that its database seems to contain, and does not respond to them.
    std::fs::remove_dir_all(dir.path().join("data/member/wal"))?;
    let mut store = setup.start()?;
    for number in 1..=8 {
        let _ = store.etcdctl_ok(&["--command-timeout=1s", "put", &format!("new{number}"), "value"]);
    }
    store.stop()?;

    let (code, stdout, stderr) = run_utl(dir.path(), "rescue data --to NEW")?;
    ensure!(code != Some(0), "{stdout}{stderr}");
    let setup = Setup { data: dir.path().join("NEW"), ..Setup::new(&Program::under_test()?, dir.path())? };
    let keys = read_all(&setup.start()?.caller()?)?.1;
    ensure!((1..=3).all(|number| keys.contains_key(&format!("old{number}"))), "{stdout}");
    Ok(())
}

#[test]
fn uncommitted_entry_is_left_out_unless_it_is_asked_for() -> Result<()> {
    for program in programs()? {
        let dir = tempfile::tempdir()?;
        let mut cluster =
            Cluster::start(&program, dir.path(), 3, &["--heartbeat-interval=300", "--election-timeout=3000"])?;
        let leader = cluster.leader()?;
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        let caller = cluster.members[leader].caller()?;
        let mut model = Model::new();
        model.write(&caller, &mut Rng::new(1), 20)?;
        cluster.agree(&[0, 1, 2])?;

        for follower in followers {
            cluster.members[follower].kill9()?;
        }
        let put = pb::PutRequest { key: "never acknowledged".into(), ..Default::default() };
        let putting =
            std::thread::spawn(move || caller.call(|channel| async { KvClient::new(channel).put(put).await }));
        let data = |member: usize| cluster.members[member].setup.data.clone();
        let leader_dir = data(leader);
        let follower_dirs = followers.map(data);
        let has_entry =
            || Image::read(&leader_dir).is_ok_and(|mut image| image.change_at(Part::Log, b"never ack", |_| {}) > 0);
        ensure!(wait_until(TIMEOUT, has_entry), "the leader has not stored the entry");
        cluster.members[leader].kill9()?;
        ensure!(putting.join().expect("the thread does not panic").is_err());
        let images = [Image::read(&follower_dirs[0])?, Image::read(&leader_dir)?];

        let run = RescueRun::of(&images, "-w json")?;
        ensure!(run.check_claims(&model, 0)? == model.keys, "{}", run.stdout);
        ensure!(run.code == Some(3) && run.report()?["uncommittedLeftOut"] == 1, "{}", run.stdout);
        let run = RescueRun::of(&images, "-w json --uncommitted")?;
        ensure!(run.code == Some(4) && run.report()?["exactRevision"] == model.revision, "{}", run.stdout);
        ensure!(run.start()?.caller()?.get("never acknowledged")?.is_some());

        // One member of three cannot know what the others have acknowledged.
        let run = RescueRun::of(&images[..1], "")?;
        ensure!(run.code == Some(3) && run.stdout.contains("other members may have acknowledged"), "{}", run.stdout);
    }
    Ok(())
}

#[test]
fn a_store_whose_users_are_lost_is_written_only_on_request() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut store = Setup::new(&Program::upstream()?, dir.path())?.flags(&["--bcrypt-cost=4"]).start()?;
    // so large that the keys get a page of their own
    store.etcdctl_ok(&["put", "large", &"x".repeat(2000)])?;
    for line in ["put key value", "user add root:first", "user grant-role root root", "auth enable"] {
        store.etcdctl_ok(&line.split(' ').collect::<Vec<_>>())?;
    }
    store.stop()?;

    let file = store.setup.data.join("member/snap/db");
    let mut database = std::fs::read(&file)?;
    let has_users = |page: &&mut [u8]| page.windows(9).any(|name| name == b"authUsers");
    database.chunks_mut(4096).filter(has_users).for_each(|page| page.fill(0));
    std::fs::write(&file, database)?;
    let image = [damaged(&Image::read(&store.setup.data)?, Part::Log, Fault::Delete)];
    RescueRun::of(&image, "")?.expect_refusal("--without-login")?;
    assert_eq!(RescueRun::of(&image, "--without-login")?.start()?.etcdctl_ok(&["get", "key"])?, "key\nvalue\n");
    Ok(())
}

#[test]
fn users_and_refused_writes_are_replayed_from_the_log() -> Result<()> {
    for program in programs()? {
        let dir = tempfile::tempdir()?;
        let mut store = Setup::new(&program, dir.path())?.flags(&["--bcrypt-cost=4"]).start()?;
        let lines = "user add root:first; user grant-role root root; user add milvus:secret; role add writer; \
                     role grant-permission writer readwrite own/ --prefix; role grant-permission writer write gone; \
                     user grant-role milvus writer; user add gone:x; auth enable; --user root:first user delete gone; \
                     --user root:first role revoke-permission writer gone; --user milvus:secret put own/key kept";
        for line in lines.split(';') {
            store.etcdctl_ok(&line.split_whitespace().collect::<Vec<_>>())?;
        }
        ensure!(!store.etcdctl(&["--user", "milvus:secret", "put", "gone", "refused"])?.status.success());
        store.etcdctl_ok(&["--user", "root:first", "put", "last", "kept"])?;
        store.stop()?;

        let run = RescueRun::of(&[damaged(&Image::read(&store.setup.data)?, Part::Database, Fault::Empty)], "-w json")?;
        let report = run.report()?;
        ensure!(report["authEnabled"] == true && report["users"] == 2 && report["exactRevision"] == 3, "{report}");
        let rescued = run.start()?;
        let all = rescued.etcdctl_ok(&["--user", "root:first", "get", "", "--prefix"])?;
        ensure!(all == "last\nkept\nown/key\nkept\n", "{all}");
        rescued.etcdctl_ok(&["--user", "milvus:secret", "put", "own/new", "x"])?;
        ensure!(!rescued.etcdctl(&["--user", "milvus:secret", "put", "gone", "x"])?.status.success());
        ensure!(!rescued.etcdctl(&["get", "last"])?.status.success());
    }
    Ok(())
}

#[test]
fn log_of_a_restored_store_is_not_taken_for_all_its_data() -> Result<()> {
    for program in programs()? {
        let (image, model) = restored_store(&program, tempfile::tempdir()?.path())?;
        let image = damaged(&image, Part::Database, Fault::Empty);

        let run = RescueRun::of(std::slice::from_ref(&image), "-w json")?;
        let keys = run.check_claims(&model, 0)?;
        ensure!(run.report()?["exactRevision"].is_null() && keys.contains_key("after"), "{}", run.stdout);
        RescueRun::of(&[image], "--exact-only")?.expect_refusal("no exact state")?;
    }
    Ok(())
}

#[test]
fn changed_value_in_etcds_database_is_corrected_or_not_called_complete() -> Result<()> {
    let (image, model) = restored_store(&Program::upstream()?, tempfile::tempdir()?.path())?;
    let flipped = |text: &[u8]| {
        let mut image = image.clone();
        ensure!(image.change_at(Part::Database, text, |bytes| bytes[0] ^= 1) > 0);
        RescueRun::of(&[image], "-w json")
    };

    let run = flipped(b"written after")?;
    ensure!(has_values_of(&run.check_claims(&model, 0)?, &model.keys), "{}", run.stdout);
    let run = flipped(b"written before")?;
    run.check_claims(&model, 1)?;
    ensure!(matches!(run.code, Some(2 | 3)), "{}", run.stdout);
    Ok(())
}

#[test]
fn writes_after_a_gap_in_the_log_are_kept_unless_an_exact_state_is_asked_for() -> Result<()> {
    for program in programs()? {
        let (image, model) = stopped_store(&program, 1, 60)?;
        let mut image = damaged(&image, Part::Database, Fault::Delete);
        ensure!(image.change_at(Part::Log, b"in the middle", |bytes| bytes[0] ^= 1) == 1);

        let all = RescueRun::of(std::slice::from_ref(&image), "-w json")?;
        let exact = RescueRun::of(&[image], "-w json --exact-only")?;
        ensure!(all.check_claims(&model, 0)?.contains_key("last") && all.code == Some(4), "{}", all.stdout);
        ensure!(!exact.check_claims(&model, 0)?.contains_key("last") && exact.code == Some(3), "{}", exact.stdout);
        let before = model.keys["middle"].mod_revision - 1;
        ensure!(all.report()?["exactRevision"] == before && exact.report()?["exactRevision"] == before);
    }
    Ok(())
}

#[test]
fn members_complete_each_others_databases() -> Result<()> {
    for program in programs()? {
        let dir = tempfile::tempdir()?;
        let mut cluster =
            Cluster::start(&program, dir.path(), 3, &["--heartbeat-interval=200", "--election-timeout=2000"])?;
        let caller = cluster.members[0].caller()?;
        let mut model = Model::new();
        for name in ["first", "second", "third"] {
            model.put(&caller, name.into(), format!("the {name} marker").into(), 0)?;
            model.write(&caller, &mut Rng::new(1), 50)?;
        }
        cluster.agree(&[0, 1, 2])?;

        let mut images = Vec::new();
        for (member, name) in cluster.members.iter_mut().zip(["first", "second"]) {
            member.stop()?;
            let mut image = damaged(&Image::read(&member.setup.data)?, Part::Log, Fault::Delete);
            ensure!(
                image
                    .change_at(Part::Database, format!("the {name} marker").as_bytes(), |bytes| bytes[..40].fill(0xff))
                    > 0
            );
            images.push(image);
        }

        let alone = RescueRun::of(&images[..1], "-w json")?;
        ensure!(alone.code == Some(4), "{}", alone.stdout);
        let both = RescueRun::of(&images, "-w json")?;
        let keys = both.check_claims(&model, 1)?;
        ensure!(model.keys.keys().eq(keys.keys()), "{}", both.stdout);
        ensure!(program.is_upstream() || both.code == Some(3), "{}", both.stdout);
    }
    Ok(())
}

#[test]
fn log_of_several_segments_is_replayed_and_a_lost_one_is_noticed() -> Result<()> {
    // The first segment of etcd has 64 MB, that of Eyrie 4 MiB.
    for (program, megabytes) in programs()?.into_iter().zip([66, 5]) {
        let dir = tempfile::tempdir()?;
        let mut store = Setup::new(&program, dir.path())?.start()?;
        let caller = store.caller()?;
        let mut model = Model::new();
        model.write(&caller, &mut Rng::new(1), 20)?;
        // A put with an unknown lease fills the log, and changes nothing.
        for _ in 0..megabytes {
            ensure!(model.put(&caller, "refused".into(), vec![1; 1_000_000], -7).is_err());
        }
        model.write(&caller, &mut Rng::new(2), 20)?;
        store.stop()?;
        let image = damaged(&Image::read(&store.setup.data)?, Part::Database, Fault::Empty);
        let segments = image.names(Part::Log);
        ensure!(segments.len() == 2, "{segments:?}");

        let run = RescueRun::of(std::slice::from_ref(&image), "-w json")?;
        ensure!(run.check_claims(&model, 0)? == model.keys, "{}", run.stdout);
        for lost in segments {
            let mut image = image.clone();
            image.0.remove(&lost);
            let run = RescueRun::of(&[image], "-w json")?;
            run.check_claims(&model, 0).with_context(|| format!("without {lost}: {}", run.stdout))?;
        }
    }
    Ok(())
}

#[test]
fn recovered_keys_are_compared_with_the_bucket() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let bucket = dir.path().join("bucket");
    let mut store = Setup::new(&Program::upstream()?, dir.path())?.start()?;
    recorded_milvus::write(&store, &bucket)?;
    store.stop()?;
    let images = [damaged(&Image::read(&store.setup.data)?, Part::Database, Fault::Empty)];
    let rescue = |flags: &str| RescueRun::of(&images, &format!("--bucket {} {flags}", bucket.display()));

    let intact = rescue("-w json")?;
    let check = &intact.report()?["bucket"];
    ensure!(check["verdict"] == "intact" && check["files_checked"].as_u64() > Some(0), "{}", intact.stdout);
    // A log that ends exactly with a sector may have lost the next one.
    let (if_intact, if_damaged) = if intact.report()?["outcome"] == "earlier" { (3, 3) } else { (0, 5) };
    ensure!(intact.code == Some(if_intact), "{}", intact.stdout);

    for name in files(&bucket)?.keys().filter(|name| name.contains("stats_log")) {
        std::fs::remove_file(bucket.join(name))?;
    }
    let run = rescue("")?;
    println!("{}", run.stdout);
    ensure!(run.code == Some(if_damaged) && run.stdout.contains("missing"), "{}", run.stdout);
    let advice =
        run.stdout.split_once("eyrie doctor ").and_then(|(_, rest)| rest.lines().next()).context("a command")?;
    let rescued = run.start()?;
    let mut doctor = std::process::Command::new(&Program::under_test()?.utl[0]);
    let output = doctor.args(["doctor", "--endpoints", &rescued.endpoint()]).args(advice.split(' ')).output()?;
    ensure!(String::from_utf8_lossy(&output.stdout).contains("stats_log"), "{output:?}");

    // A bucket that cannot be read does not undo the rescue, and does not pass for intact.
    std::fs::remove_dir_all(&bucket)?;
    std::fs::write(&bucket, "not a folder")?;
    let run = rescue("")?;
    ensure!(run.code == Some(if_damaged) && run.stdout.contains("Wrote NEW"), "{}{}", run.stdout, run.stderr);
    Ok(())
}

pub(super) fn damaged(image: &Image, part: Part, fault: Fault) -> Image {
    let mut image = image.clone();
    image.damage(part, fault, &mut Rng::new(1));
    image
}

/// A store with random writes, and the keys `middle` and `last`.
fn stopped_store(program: &Program, seed: u64, requests: usize) -> Result<(Image, Model)> {
    let dir = tempfile::tempdir()?;
    let mut store = Setup::new(program, dir.path())?.start()?;
    let caller = store.caller()?;
    let mut rng = Rng::new(seed);
    let mut model = Model::new();

    model.write(&caller, &mut rng, requests / 2)?;
    model.put(&caller, "middle".into(), "in the middle".into(), 0)?;
    model.write(&caller, &mut rng, requests / 2)?;
    model.put(&caller, "last".into(), "at the end".into(), 0)?;
    store.stop()?;
    Ok((Image::read(&store.setup.data)?, model))
}

/// A store that was restored from a snapshot with the key `before`, and has then stored `after`.
fn restored_store(program: &Program, dir: &Path) -> Result<(Image, Model)> {
    let mut model = Model::new();
    let snapshot = dir.join("snapshot.db");
    let first = Setup::new(program, dir)?.start()?;
    model.put(&first.caller()?, "before".into(), "written before".into(), 0)?;
    first.etcdctl_ok(&["snapshot", "save", &snapshot.display().to_string()])?;

    let setup = Setup { data: dir.join("restored"), ..Setup::new(program, dir)? };
    setup.restore(&snapshot)?;
    let mut second = setup.start()?;
    model.put(&second.caller()?, "after".into(), "written after".into(), 0)?;
    second.stop()?;
    Ok((Image::read(&setup.data)?, model))
}
