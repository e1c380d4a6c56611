//! `--adopt-data`: Eyrie takes the place of a real etcd on its data directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::files::files;
use eyrie_tests::small_disk::SmallDisk;
use eyrie_tests::store::{Setup, Store};

use crate::store::etcd_format::{restore, save};
use crate::store::writer::Writer;

const LIMIT: Duration = Duration::from_secs(60);
/// With this, etcd has its writes only in the log.
const LATE_DATABASE: &str = "--backend-batch-interval=1h";
const ALL_KEYS: [&str; 3] = ["get", "", "--prefix"];

#[test]
fn a_killed_etcd_is_adopted_on_request_and_there_is_a_way_back() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let etcd = killed_etcd(dir.path())?;
    let before = files(&etcd.data)?;

    let (_, log) = Setup { program: Program::under_test()?, flags: vec![], ..etcd.clone() }.run_to_end(LIMIT)?;
    ensure!(log.contains("--adopt-data") && files(&etcd.data)? == before, "{log}");
    let mut eyrie = adopting(&etcd)?.start()?;
    ensure!(!eyrie.log_tail(usize::MAX).contains("\"log-entries-after-database\":0"), "nothing was only in the log");
    ensure!(eyrie.etcdctl_ok(&ALL_KEYS)? == "a\n1\nb\n2\n");
    ensure!(kept_files(&etcd)? == before, "etcd's files have changed");

    eyrie.etcdctl_ok(&["put", "c", "3"])?;
    eyrie.restart()?;
    let snapshot = save(&eyrie, dir.path())?;
    eyrie.stop()?;
    ensure!(!etcd.run_to_end(LIMIT)?.0.success(), "etcd starts on the adopted directory");

    let kept = Setup { data: etcd.data.join("before-adoption"), ..etcd.clone() };
    ensure!(kept.start()?.etcdctl_ok(&ALL_KEYS)? == "a\n1\nb\n2\n");
    let back = Setup { data: dir.path().join("back"), ..etcd };
    ensure!(restore(&back, &snapshot).output()?.status.success());
    ensure!(back.start()?.etcdctl_ok(&ALL_KEYS)? == "a\n1\nb\n2\nc\n3\n");
    Ok(())
}

#[test]
fn heavy_an_adoption_continues_after_a_kill_at_any_call() -> Result<()> {
    kill_adoption_at_each_call(None)
}

#[test]
fn heavy_an_adoption_with_a_wal_dir_continues_after_a_kill_at_any_call() -> Result<()> {
    kill_adoption_at_each_call(Some("log"))
}

/// `wal_dir` is relative to the data directory, in which the calls are counted.
fn kill_adoption_at_each_call(wal_dir: Option<&str>) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut etcd = killed_etcd(dir.path())?;
    let original = etcd.data.clone();
    let before = files(&original)?;

    for nth in 1.. {
        etcd.data = dir.path().join(format!("killed-{nth}"));
        ensure!(std::process::Command::new("cp").arg("-a").arg(&original).arg(&etcd.data).status()?.success());
        std::fs::remove_file(&etcd.log)?;
        let mut setup = adopting(&etcd)?;
        let log = wal_dir.map(|wal_dir| etcd.data.join(wal_dir));
        if let Some(log) = &log {
            std::fs::rename(etcd.data.join("member/wal"), log)?;
            setup = setup.flags(&[&format!("--wal-dir={}", log.display())]);
        }

        let mut faulty = setup.clone();
        faulty.wrapper = [env!("CARGO_BIN_EXE_fault-at"), "kill", &nth.to_string()].map(Into::into).into();
        faulty.wrapper.extend([etcd.data.clone().into(), dir.path().join("report").into(), "--".into()]);
        let mut killed = faulty.spawn()?;
        killed.wait_end(LIMIT)?;
        let was_adopted = killed.log_tail(usize::MAX).contains("adopted etcd's data");

        let eyrie = setup.start()?;
        ensure!(eyrie.caller()?.get("b")? == Some(b"2".to_vec()), "after call {nth}");
        drop(eyrie);

        if let Some(log) = &log {
            std::fs::remove_dir_all(log.join("eyrie-wal"))?;
            std::fs::remove_file(etcd.data.join("before-adoption/wal-dir"))?;
            std::fs::rename(log, etcd.data.join("before-adoption/member/wal"))?;
        }
        ensure!(kept_files(&etcd)? == before, "after call {nth}");
        ensure!(!etcd.data.join("adopting").exists() && etcd.data.join("member").is_file(), "after call {nth}");
        std::fs::remove_dir_all(&etcd.data)?;
        if was_adopted {
            ensure!(nth > 20, "only {nth} calls");
            break;
        }
    }
    Ok(())
}

#[test]
fn directories_that_etcdutl_has_just_restored_are_adopted() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let snapshot = save(&killed_etcd(dir.path())?.start()?, dir.path())?;

    for count in [1, 3] {
        let etcds = Cluster::setups(&Program::upstream()?, &dir.path().join(count.to_string()), count, &[])?;
        etcds.iter().try_for_each(|etcd| etcd.restore(Path::new(&snapshot)))?;
        let setups = etcds.iter().map(adopting).collect::<Result<Vec<_>>>()?;
        let cluster = Cluster::of(&Program::under_test()?, &setups)?;
        cluster.etcdctl_ok(0, &["put", "c", "3"])?;
        ensure!(cluster.etcdctl_ok(count - 1, &ALL_KEYS)? == "a\n1\nb\n2\nc\n3\n");
    }
    Ok(())
}

#[test]
fn a_cluster_is_adopted_member_by_member_under_writes() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::upstream()?, dir.path(), 3, &[])?;
    let etcds: Vec<Setup> = cluster.members.iter().map(|member| member.setup.clone()).collect();
    let writer = Writer::start(&etcds)?;
    writer.progresses()?;

    // The first one misses what etcd goes on writing; the last one stays behind as a minority.
    for (member, etcd) in cluster.members.iter_mut().zip(&etcds) {
        replace(member, etcd)?;
        writer.progresses()?;
    }
    cluster.wait_ready()?;
    writer.finish(&cluster.members)?;
    cluster.agree(&[0, 1, 2])?;

    retry(LIMIT, || {
        let list = cluster.etcdctl_ok(0, &["member", "list"])?;
        let is_published =
            |etcd: &Setup| list.contains(&format!("{}, {}, http://{}", etcd.name, etcd.peer_url, etcd.endpoint()));
        ensure!(etcds.iter().all(is_published), "{list}");
        Ok(())
    })
}

#[test]
fn a_write_that_only_one_adopted_member_has_in_its_log_survives() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::upstream()?, dir.path(), 3, &[LATE_DATABASE])?;
    let etcds: Vec<Setup> = cluster.members.iter().map(|member| member.setup.clone()).collect();
    // A compaction makes etcd write its database, with the members.
    cluster.etcdctl_ok(0, &["put", "a", "1"])?;
    cluster.etcdctl_all(&[0, 1, 2], &["compaction", "2", "--physical"])?;
    cluster.agree(&[0, 1, 2])?;
    cluster.members[0].stop()?;
    retry(LIMIT, || cluster.etcdctl_ok(1, &["put", "b", "2"]))?;
    cluster.members.iter_mut().skip(1).try_for_each(Store::kill9)?;

    for at in [0, 1] {
        replace(&mut cluster.members[at], &etcds[at])?;
    }
    cluster.wait_ready()?;
    ensure!(cluster.etcdctl_ok(0, &ALL_KEYS)? == "a\n1\nb\n2\n");

    // The third has voted as etcd, so its ID is not for an empty disk.
    std::fs::remove_dir_all(&etcds[2].data)?;
    let (_, log) = Setup { flags: vec![], ..adopting(&etcds[2])? }.run_to_end(LIMIT)?;
    ensure!(log.contains("has already been bootstrapped"), "{log}");
    Ok(())
}

#[test]
fn an_adoption_never_yields_an_empty_or_a_lone_store() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let etcd = killed_etcd(dir.path())?;
    let before = files(&etcd.data)?;

    let elsewhere = Setup { data: dir.path().join("not-mounted"), ..adopting(&etcd)? };
    let (_, log) = elsewhere.run_to_end(LIMIT)?;
    ensure!(log.contains("has no data of etcd") && !elsewhere.data.exists(), "{log}");

    let initial_cluster = format!("{},other=http://127.0.0.1:{}", etcd.initial_cluster, eyrie_tests::ports::free()?);
    let (_, log) = Setup { initial_cluster, ..adopting(&etcd)? }.run_to_end(LIMIT)?;
    ensure!(log.contains("only member of its cluster") && files(&etcd.data)? == before, "{log}");
    Ok(())
}

#[test]
fn the_last_member_of_a_cluster_whose_others_have_left_is_adopted() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::upstream()?, dir.path(), 3, &["--strict-reconfig-check=false"])?;
    cluster.etcdctl_ok(0, &["put", "a", "1"])?;
    cluster.move_leader_to(0)?;
    for member in [2, 1] {
        let id = format!("{:x}", cluster.id(member)?);
        retry(LIMIT, || cluster.etcdctl_ok(0, &["member", "remove", &id]))?;
    }
    cluster.members.iter_mut().try_for_each(Store::kill9)?;
    let last = cluster.members[0].setup.clone();
    shorten_log(&last.data)?;

    // a copy of its directory would become a second store
    let copy = Setup { data: last.data.clone(), ..adopting(&cluster.members[1].setup)? };
    ensure!(copy.run_to_end(LIMIT)?.1.contains("only member of its cluster"));
    ensure!(adopting(&last)?.start()?.caller()?.get("a")?.is_some());
    Ok(())
}

#[test]
fn the_directory_of_another_member_is_refused_as_such() -> Result<()> {
    for has_members_in_database in [true, false] {
        let dir = tempfile::tempdir()?;
        let mut etcd = Cluster::start(&Program::upstream()?, dir.path(), 3, &[LATE_DATABASE])?;
        if has_members_in_database {
            etcd.etcdctl_ok(0, &["put", "a", "1"])?;
            etcd.etcdctl_all(&[0, 1, 2], &["compaction", "2", "--physical"])?;
        }
        etcd.members.iter_mut().try_for_each(Store::kill9)?;

        let data = etcd.members[1].setup.data.clone();
        let (_, log) = Setup { data: data.clone(), ..adopting(&etcd.members[0].setup)? }.run_to_end(LIMIT)?;
        ensure!(log.contains(&format!("{} contains the store of another member", data.display())), "{log}");
        ensure!(data.join("member/wal").is_dir());
    }
    Ok(())
}

#[test]
fn a_second_adoption_never_serves_the_data_of_the_first() -> Result<()> {
    for is_moved_back in [false, true] {
        let dir = tempfile::tempdir()?;
        let etcd = Setup { flags: vec![], ..killed_etcd(dir.path())? };
        adopting(&etcd)?.start()?.stop()?;
        let kept = Setup { data: etcd.data.join("before-adoption"), ..etcd.clone() };
        kept.start()?.stop()?;
        adopting(&etcd)?.start().context("a look at etcd's files changes nothing")?.stop()?;

        if is_moved_back {
            std::fs::remove_file(etcd.data.join("member"))?;
            std::fs::rename(kept.data.join("member"), etcd.data.join("member"))?;
        }
        if is_moved_back { &etcd } else { &kept }.start()?.etcdctl_ok(&["put", "c", "3"])?;
        let (_, log) = adopting(&etcd)?.run_to_end(LIMIT)?;
        ensure!(log.contains("has two stores"), "{log}");

        let command = log.split('`').nth(1).context("a command")?.replace("\\\"", "\"");
        ensure!(std::process::Command::new("sh").args(["-c", &command]).status()?.success(), "{command}");
        ensure!(adopting(&etcd)?.start()?.etcdctl_ok(&ALL_KEYS)? == "a\n1\nb\n2\nc\n3\n");
    }
    Ok(())
}

#[test]
fn kept_files_that_cannot_be_read_are_not_taken_for_unused() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let etcd = killed_etcd(dir.path())?;
    adopting(&etcd)?.start()?.stop()?;
    let is_refused = || {
        let (status, log) = adopting(&etcd)?.run_to_end(LIMIT)?;
        ensure!(!status.success() && log.contains("cannot tell whether etcd has received writes"), "{log}");
        Ok(())
    };
    let segments = etcd.data.join("before-adoption/member/wal");
    std::fs::write(segments.join("0000000000000000-0000000000000000.wal"), "this is no log of etcd")?;
    is_refused()?;

    // permissions would not stop root
    std::fs::remove_dir_all(&segments)?;
    std::fs::write(&segments, "no folder")?;
    is_refused()?;

    std::fs::rename(etcd.data.join("before-adoption"), dir.path().join("away"))?;
    ensure!(adopting(&etcd)?.start()?.etcdctl_ok(&ALL_KEYS)? == "a\n1\nb\n2\n");
    Ok(())
}

#[test]
fn a_cleanup_of_the_kept_files_does_not_stop_the_next_start() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let etcd = killed_etcd(dir.path())?;
    adopting(&etcd)?.start()?.stop()?;

    for cleanup in ["truncate -s 0 member/wal/*", "rm member/wal/*", "rm -r member/snap", "rm -r member"] {
        let mut shell = std::process::Command::new("sh");
        ensure!(shell.args(["-c", cleanup]).current_dir(etcd.data.join("before-adoption")).status()?.success());
        ensure!(adopting(&etcd)?.start().context(cleanup)?.etcdctl_ok(&ALL_KEYS)? == "a\n1\nb\n2\n");
    }

    // as after a kill before the last step of the adoption
    std::fs::create_dir(etcd.data.join("adopting"))?;
    std::fs::rename(etcd.data.join("eyrie"), etcd.data.join("adopting/eyrie"))?;
    ensure!(adopting(&etcd)?.start()?.etcdctl_ok(&ALL_KEYS)? == "a\n1\nb\n2\n");
    Ok(())
}

#[test]
fn an_etcd_with_a_wal_dir_is_adopted_and_its_later_writes_are_noticed() -> Result<()> {
    for (wal_dir, kept_wal_dir) in
        [("data/member/wal", "data/before-adoption/member/wal"), ("data/wal", "data/wal"), ("disk", "disk")]
    {
        let dir = tempfile::tempdir()?;
        let flag = |wal_dir: &str| format!("--wal-dir={}", dir.path().join(wal_dir).display());
        let etcd = killed_etcd(dir.path())?;
        std::fs::rename(etcd.data.join("member/wal"), dir.path().join(wal_dir))?;
        let eyrie = adopting(&etcd)?.flags(&[&flag(wal_dir)]);

        let mut store = eyrie.start()?;
        store.etcdctl_ok(&["put", "c", "eyrie"])?;
        store.restart()?;
        ensure!(store.etcdctl_ok(&ALL_KEYS)? == "a\n1\nb\n2\nc\neyrie\n", "{wal_dir}");
        store.stop()?;

        let kept = Setup { data: etcd.data.join("before-adoption"), flags: vec![], ..etcd };
        kept.flags(&[&flag(kept_wal_dir)]).start()?.etcdctl_ok(&["put", "c", "etcd"])?;
        let (_, log) = eyrie.run_to_end(LIMIT)?;
        ensure!(log.contains("has two stores"), "{log}");

        let command = log.split('`').nth(1).context("a command")?.replace("\\\"", "\"");
        ensure!(std::process::Command::new("sh").args(["-c", &command]).status()?.success(), "{command}");
        ensure!(eyrie.start()?.etcdctl_ok(&ALL_KEYS)? == "a\n1\nb\n2\nc\netcd\n", "{wal_dir}");
    }
    Ok(())
}

#[test]
fn a_wal_dir_that_is_also_mounted_in_the_data_directory_is_refused() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let etcd = killed_etcd(dir.path())?;
    let default = etcd.data.join("member/wal");
    let disk = dir.path().join("disk");
    std::fs::rename(&default, &disk)?;
    std::fs::create_dir(&default)?;

    let mut eyrie = adopting(&etcd)?.flags(&[&format!("--wal-dir={}", disk.display())]);
    let mount = format!("mount --bind '{}' '{}' && exec \"$@\"", disk.display(), default.display());
    eyrie.wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", &mount, "-"].map(Into::into).into();
    let (status, log) = eyrie.run_to_end(LIMIT)?;
    ensure!(!status.success() && log.contains("is also mounted at"), "{log}");

    // the advice
    eyrie.wrapper.clear();
    ensure!(eyrie.start()?.etcdctl_ok(&ALL_KEYS)? == "a\n1\nb\n2\n");
    Ok(())
}

#[test]
fn a_second_learner_that_only_the_log_has_is_adopted() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let setup = Setup::new(&Program::upstream()?, dir.path())?.flags(&[LATE_DATABASE, "--max-learners=2"]);
    let mut etcd = setup.start()?;
    etcd.etcdctl_ok(&["put", "a", "1"])?;
    etcd.etcdctl_ok(&["compaction", "2", "--physical"])?;
    for port in [1, 2] {
        etcd.etcdctl_ok(&["member", "add", "new", "--learner", &format!("--peer-urls=http://127.0.0.1:{port}")])?;
    }
    etcd.kill9()?;
    shorten_log(&setup.data)?;

    let members =
        adopting(&setup)?.flags(&["--adopt-data", "--max-learners=2"]).start()?.etcdctl_ok(&["member", "list"])?;
    ensure!(members.lines().count() == 3, "{members}");
    Ok(())
}

#[test]
fn nothing_is_moved_unless_the_new_store_can_serve() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let disk = SmallDisk::mount(&dir.path().join("disk"), 48)?;
    let etcd = killed_etcd(dir.path())?;
    let on_small_disk = Setup { data: disk.path().join("data"), ..adopting(&etcd)? };
    ensure!(std::process::Command::new("cp").arg("-a").arg(&etcd.data).arg(&on_small_disk.data).status()?.success());

    let taken = std::net::TcpListener::bind("127.0.0.1:0")?;
    let without_port = Setup { peer_port: taken.local_addr()?.port(), ..adopting(&etcd)? };
    for (setup, cause) in [(on_small_disk, "too little free space"), (without_port, "cannot listen")] {
        let (_, log) = setup.run_to_end(LIMIT)?;
        ensure!(log.contains(cause), "{log}");
        ensure!(setup.data.join("member/wal").is_dir() && !setup.data.join("adopting").exists(), "{cause}");
    }
    Ok(())
}

/// etcd's files after an adoption.
fn kept_files(etcd: &Setup) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut kept = files(&etcd.data.join("before-adoption"))?;
    kept.retain(|name, _| !name.contains("adopted-up-to"));
    Ok(kept)
}

/// An etcd with the keys `a` and `b`, of which its database lacks the second.
fn killed_etcd(dir: &Path) -> Result<Setup> {
    let setup = Setup::new(&Program::upstream()?, dir)?.flags(&[LATE_DATABASE]);
    let mut etcd = setup.start()?;
    etcd.etcdctl_ok(&["put", "a", "1"])?;
    etcd.etcdctl_ok(&["compaction", "2", "--physical"])?;
    etcd.etcdctl_ok(&["put", "b", "2"])?;
    etcd.kill9()?;
    shorten_log(&setup.data)?;
    Ok(setup)
}

/// Cuts off most of the zeros that etcd has allocated in advance, which an unoptimized build reads slowly.
fn shorten_log(data: &Path) -> Result<()> {
    for entry in std::fs::read_dir(data.join("member/wal"))? {
        std::fs::File::options().write(true).open(entry?.path())?.set_len(1 << 18)?;
    }
    Ok(())
}

fn adopting(etcd: &Setup) -> Result<Setup> {
    Ok(Setup { program: Program::under_test()?, flags: vec!["--adopt-data".into()], ..etcd.clone() })
}

fn replace(member: &mut Store, etcd: &Setup) -> Result<()> {
    let _ = member.kill9();
    *member = adopting(etcd)?.spawn()?;
    member.wait_for_log("opened the store", LIMIT)
}
