//! `--auto-membership` with real processes: members found, join and leave without a command.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::small_milvus::SmallMilvus;
use eyrie_tests::store::{Setup, Store};
use serde_json::Value;

use crate::store::writer::Writer;

const LIMIT: Duration = Duration::from_secs(120);
const AUTO: &str = "--auto-membership";

#[test]
fn a_member_that_lost_its_directory_joins_in_its_own_place() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut set = StatefulSet::start(dir.path(), 3)?;
    let writer = Writer::start(&set.setups)?;
    writer.progresses()?;

    // First the volume is only not mounted. When it returns, its ID is gone.
    let data = set.setups[1].data.clone();
    let unmounted = dir.path().join("unmounted");
    set.pods[1].kill9()?;
    std::fs::rename(&data, &unmounted)?;
    set.pods[1].spawn_again()?;
    set.pods[1].wait_for_log("is a voting member", LIMIT)?;
    set.wait_for_voters()?;
    writer.progresses()?;

    set.pods[1].kill9()?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&unmounted, &data)?;
    set.pods[1].spawn_again()?;
    set.pods[1].wait_for_log("was moved aside", LIMIT)?;
    set.wait_for_voters()?;

    set.pods[0].kill9()?;
    writer.progresses()?;
    writer.finish(&set.pods[1..])?;
    ensure!(has_old_tables(&data)?, "the old data is gone");
    ensure!(!set.pods.iter().any(|pod| pod.log_tail(usize::MAX).contains("CORRUPT")), "an alarm was raised");
    Ok(())
}

#[test]
fn a_cluster_is_scaled_up_and_down_under_writes() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut set = StatefulSet::start(dir.path(), 1)?;
    let writer = Writer::start(&set.setups)?;

    // The last step finds the old volumes of the fourth and the fifth member.
    for size in [3, 5, 3, 5] {
        writer.progresses()?;
        set.scale(size)?;
    }
    writer.progresses()?;
    writer.finish(&set.pods)?;
    ensure!(has_old_tables(&set.setups[4].data)?, "the old data is gone");
    Ok(())
}

#[test]
fn two_empty_members_of_three_wait_for_the_one_with_data() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut set = StatefulSet::start(dir.path(), 3)?;
    set.pods[0].etcdctl_ok(&["put", "kept", "1"])?;
    set.pods.iter_mut().try_for_each(Store::kill9)?;
    for pod in &mut set.pods[1..] {
        std::fs::remove_dir_all(&pod.setup.data)?;
        std::fs::remove_file(&pod.setup.log)?;
        pod.spawn_again()?;
    }

    set.pods[1..].iter().try_for_each(|pod| pod.wait_for_log("and m0 has not reported", LIMIT))?;
    set.pods[0].spawn_again()?;
    set.pods[1..].iter().try_for_each(|pod| pod.wait_for_log("once with --force-new-cluster", LIMIT))?;
    ensure!(!set.setups[1].data.exists() && !set.setups[2].data.exists(), "a store was created");

    // The advice works while the others keep waiting.
    set.pods[0].stop()?;
    set.pods[0] = set.pods[0].setup.clone().flags(&["--force-new-cluster"]).spawn()?;
    set.wait_for_voters()?;
    ensure!(set.pods[2].etcdctl_ok(&["get", "kept"])? == "kept\n1\n");
    Ok(())
}

#[test]
fn no_cluster_is_founded_while_the_archive_has_a_backup_or_cannot_be_read() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let member = |name: &str, config: &str| {
        std::fs::create_dir(milvus.path(name))?;
        let config = format!("--backup-config-file={}", milvus.path(config).display());
        anyhow::Ok(Setup::new(&Program::under_test()?, &milvus.path(name))?.flags(&[AUTO, &config]))
    };
    let mut before_the_backup = member("first", "eyrie.yaml")?.start()?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    before_the_backup.restart()?;

    for (name, config, why) in [("lost", "eyrie.yaml", "has a backup. On"), ("wrong", "none.yaml", "cannot be read")] {
        let mut waiting = member(name, config)?.spawn()?;
        waiting.wait_for_log(why, LIMIT)?;
        waiting.stop()?;
        ensure!(!waiting.setup.data.exists(), "{name}: a store was created");
    }

    let restored = member("restored", "eyrie.yaml")?;
    milvus.backup_ok("restore --metadata-only --data-dir restored/data")?;
    ensure!(restored.start()?.revision()? > 1_000_000_000);

    std::fs::remove_dir_all(milvus.path("archive/catalog"))?;
    member("without-catalog", "eyrie.yaml")?.spawn()?.wait_for_log("has a backup. On", LIMIT)?;
    Ok(())
}

#[test]
fn an_empty_member_joins_a_restored_majority() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    let setups = Cluster::setups(&Program::under_test()?, &milvus.path("new"), 3, &[AUTO])?;
    let restore = |name: &str| {
        let list = &setups[0].initial_cluster;
        milvus.backup_ok(&format!(
            "restore --metadata-only --data-dir new/{name}/data --name {name} --initial-cluster {list}"
        ))
    };

    restore("m0")?;
    let mut pods = vec![setups[0].spawn()?, setups[2].spawn()?];
    pods[1].wait_for_log("m0 has data", LIMIT)?;
    restore("m1")?;
    pods.push(setups[1].spawn()?);
    let set = StatefulSet { setups, pods };
    set.wait_for_voters()?;
    ensure!(set.pods[1].revision()? > 1_000_000_000);
    Ok(())
}

#[test]
fn heavy_a_cluster_of_the_earlier_release_is_upgraded_and_then_heals() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let earlier = Cluster::start(&Program::earlier()?, dir.path(), 3, &[])?;
    let program = Program::under_test()?;
    let upgraded = |pod: &Store| Setup { program: program.clone(), ..pod.setup.clone() }.flags(&[AUTO]);
    let mut set = StatefulSet { setups: earlier.members.iter().map(upgraded).collect(), pods: earlier.members };
    let writer = Writer::start(&set.setups)?;
    writer.progresses()?;

    // The first pod of the upgrade has lost its volume, and the leader cannot add it yet.
    set.pods[2].kill9()?;
    std::fs::remove_dir_all(&set.setups[2].data)?;
    set.pods[2] = set.setups[2].spawn()?;
    set.pods[2].wait_for_log("the leader has not added this member yet", LIMIT)?;
    for at in [1, 0] {
        set.pods[at].stop()?;
        set.pods[at] = set.setups[at].start()?;
    }

    set.pods[2].wait_for_log("is a voting member", LIMIT)?;
    set.wait_for_voters()?;
    writer.progresses()?;
    writer.finish(&set.pods)
}

/// Processes that are started and stopped as Kubernetes does it for the chart.
struct StatefulSet {
    setups: Vec<Setup>,
    pods: Vec<Store>,
}

impl StatefulSet {
    fn start(dir: &Path, size: usize) -> Result<Self> {
        let mut set = Self { setups: Cluster::setups(&Program::under_test()?, dir, 5, &[AUTO])?, pods: Vec::new() };
        set.scale(size)?;
        Ok(set)
    }

    /// Creates or deletes pods at once, and then restarts the others with the new list, from the last to the first.
    fn scale(&mut self, size: usize) -> Result<()> {
        let list = self.setups[..size].iter().map(|setup| format!("{}={}", setup.name, setup.peer_url));
        let list = list.collect::<Vec<_>>().join(",");
        self.setups.iter_mut().for_each(|setup| setup.initial_cluster.clone_from(&list));

        let kept = self.pods.len().min(size);
        self.pods.drain(kept..).try_for_each(|mut pod| pod.stop().map(drop))?;
        for setup in &self.setups[kept..size] {
            self.pods.push(setup.spawn()?);
        }
        if size > kept {
            self.wait_for_voters()?;
        }
        for at in (0..kept).rev() {
            self.pods[at].stop()?;
            self.pods[at] = self.setups[at].start()?;
        }
        self.wait_for_voters()
    }

    /// Waits until every pod serves, and sees exactly the pods as started voters.
    fn wait_for_voters(&self) -> Result<()> {
        let is_voter = |member: &Value| member["isLearner"] != true && member["clientURLs"].is_array();
        let check = |pod: &Store| {
            pod.caller()?.get("any")?;
            let list: Value = serde_json::from_str(&pod.etcdctl_ok(&["member", "list", "-w", "json"])?)?;
            let members = list["members"].as_array().map_or(&[][..], Vec::as_slice);
            ensure!(members.len() == self.pods.len() && members.iter().all(is_voter), "{list}");
            Ok(())
        };
        for pod in &self.pods {
            let waited = retry(LIMIT, || check(pod).inspect_err(|_| std::thread::sleep(Duration::from_millis(300))));
            waited.map_err(|error| error.context(format!("{}: {}", pod.setup.name, pod.log_tail(15))))?;
        }
        Ok(())
    }
}

fn has_old_tables(data: &Path) -> Result<bool> {
    let folders = std::fs::read_dir(data)?.collect::<Result<Vec<_>, _>>()?;
    let mut removed = folders.iter().filter(|entry| entry.file_name().to_string_lossy().starts_with("removed-"));
    Ok(removed.any(|entry| entry.path().join("tables.redb").exists()))
}
