//! The pages of docs/runbooks are followed from their text, on a recorded Milvus that was damaged in the way they describe.
//! `disaster_rounds` does the same with a real Milvus.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use eyrie_test_support::says;
use eyrie_tests::binaries::Program;
use eyrie_tests::files::files;
use eyrie_tests::recorded_milvus::read_live_files;
use eyrie_tests::runbook::{DATA_DIR, Machine, Queue, RESTORED, Runbook};

/// The keys that a restore keeps unchanged with any queue.
const SCHEMAS: &str = "by-dev/meta/root-coord/fields/";
/// The positions in the message queue.
const CHECKPOINTS: &str = "by-dev/meta/datacoord-meta/channel-cp/";

#[test]
fn etcd_lost_keeps_the_queue_then_restores_a_store_that_restarted_empty() -> Result<()> {
    let mut machine = machine_with_backup(&Program::under_test()?)?;
    let schemas = pairs(&machine, SCHEMAS)?;
    let checkpoints = pairs(&machine, CHECKPOINTS)?;
    machine.run("mkdir milvus/rocksmq milvus/rocksmq_meta_kv")?;

    machine.store = None;
    machine.run(&format!("find {DATA_DIR} -type f -exec truncate -s 100 {{}} +"))?;
    machine.follow_etcd_lost(Queue::Keep)?;
    assert_eq!(pairs(&machine, SCHEMAS)?, schemas);
    assert_eq!(pairs(&machine, CHECKPOINTS)?, checkpoints);
    assert!(!machine.run("etcdctl get by-dev/meta/session/ --prefix --keys-only")?.contains("datacoord"));

    machine.store = None;
    machine.run(&format!("rm -r {DATA_DIR}"))?;
    machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
    machine.wait_for_timeline(3)?;
    machine.follow_etcd_lost(Queue::Empty)?;
    assert_eq!(pairs(&machine, SCHEMAS)?, schemas);
    assert_ne!(pairs(&machine, CHECKPOINTS)?, checkpoints);
    machine.run("test ! -e milvus/rocksmq; test -d milvus/old-queue.*/rocksmq_meta_kv")?;
    Ok(())
}

#[test]
fn etcd_lost_restores_a_cluster_and_upstream_etcd() -> Result<()> {
    let mut machine = machine_with_backup(&Program::upstream()?)?;
    let schemas = pairs(&machine, SCHEMAS)?;
    let page = Runbook::read_page("restore.md")?;
    machine.stop_and_move_aside()?;

    let for_etcd = page.block("## Restore a cluster")?;
    let for_eyrie = for_etcd.replace("members --data-dir-format etcd", "eyrie-members");
    machine.run_expecting(&for_eyrie.replace("--into-existing", "--metadata-only --keep-queue"), RESTORED)?;
    machine.run_expecting(&for_etcd, RESTORED)?;
    for member in ["a", "b", "c"] {
        assert!(machine.path("eyrie-members").join(member).join("eyrie").is_file(), "{member}");
        assert!(machine.path("members").join(member).join("member/snap/db").is_file(), "{member}");
    }

    machine.run_expecting(&page.block("For etcd's tools")?.replace("--into-existing", "--metadata-only"), RESTORED)?;
    machine.start_store("etcd --data-dir /var/lib/etcd")?;
    assert_eq!(pairs(&machine, SCHEMAS)?, schemas);
    machine.resume_backup()
}

#[test]
fn objects_lost_restores_missing_and_damaged_objects_and_a_missing_bucket() -> Result<()> {
    let machine = machine_with_backup(&Program::upstream()?)?;
    let bucket = machine.path("objects");
    let before = files(&bucket)?;

    for (number, (name, content)) in before.iter().enumerate() {
        match number {
            1 => std::fs::write(bucket.join(name), vec![0; content.len()])?,
            _ if number % 3 == 0 => std::fs::remove_file(bucket.join(name))?,
            _ => {}
        }
    }
    std::fs::write(bucket.join("insert_log/newer"), "written since")?;
    machine.restore_objects()?;
    let mut after = files(&bucket)?;
    ensure!(after.remove("insert_log/newer").is_some(), "the restore deleted an object");
    ensure!(after == before, "the bucket differs");

    std::fs::remove_dir_all(&bucket)?;
    machine.restore_objects()?;
    ensure!(files(&bucket)? == before, "the recreated bucket differs");

    let into_new_bucket = Runbook::read("objects-lost.md")?.inline("eyrie restore --objects-only")?;
    machine.run(&into_new_bucket.replace("s3://", "/var/lib/"))?;
    ensure!(files(&machine.path("milvus-new"))? == before, "the new bucket differs");
    Ok(())
}

#[test]
fn all_lost_restores_without_a_bucket_then_past_a_store_that_restarted_empty() -> Result<()> {
    let mut machine = machine_with_backup(&Program::upstream()?)?;
    let before = state(&machine)?;

    machine.store = None;
    machine.run(&format!("rm -r {DATA_DIR} objects"))?;
    machine.follow_all_lost("")?;
    ensure!(state(&machine)? == before, "the first restore differs");

    machine.store = None;
    machine.run(&format!("rm -r {DATA_DIR} objects/insert_log"))?;
    machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
    machine.wait_for_timeline(3)?;
    machine.follow_all_lost("")?;
    ensure!(state(&machine)? == before, "the second restore differs");
    Ok(())
}

#[test]
fn all_lost_restores_upstream_etcd() -> Result<()> {
    let mut machine = machine_with_backup(&Program::upstream()?)?;
    let before = state(&machine)?;
    machine.stop_and_move_aside()?;
    machine.run("rm -r objects")?;

    machine.run(&Runbook::read_page("restore.md")?.block("For etcd's tools")?)?;
    machine.start_store("etcd --data-dir /var/lib/etcd")?;
    ensure!(state(&machine)? == before, "the restore differs");
    machine.resume_backup()
}

#[test]
fn objects_lost_leads_to_all_lost_if_the_archive_lacks_an_object() -> Result<()> {
    let mut machine = machine_with_backup(&Program::under_test()?)?;
    let before = state(&machine)?;

    // The flushed segment 1/2/3 with one log, 100/4, whose object is lost before the backup can copy it.
    machine.run(r"printf '\010\003\020\001\030\002\060\004' | etcdctl put by-dev/meta/datacoord-meta/s/1/2/3")?;
    machine
        .run(r"printf '\010\144\022\004\010\001\060\004' | etcdctl put by-dev/meta/datacoord-meta/binlog/1/2/3/100")?;
    machine.run("rm -r objects")?;

    let (_, report) = machine.try_run("eyrie restore --objects-only --into-existing")?;
    ensure!(!says!(report, "start_milvus"), "{report}");

    machine.follow_all_lost("")?;
    ensure!(state(&machine)? == before, "the restore differs");
    assert_eq!(machine.run("etcdctl get by-dev/meta/datacoord-meta/binlog/1/2/3/100")?, "");
    Ok(())
}

/// A machine with a recorded Milvus in a store of this program, and a running backup that has all of it.
fn machine_with_backup(program: &Program) -> Result<Machine> {
    let mut machine = Machine::new("/var/lib/objects", "/var/lib/archive")?;
    machine.start_store_with_milvus(program)?;
    machine.start_backup()?;
    Ok(machine)
}

/// The schemas and the objects that Milvus needs.
fn state(machine: &Machine) -> Result<(String, BTreeMap<String, Vec<u8>>)> {
    Ok((pairs(machine, SCHEMAS)?, read_live_files(&machine.path("objects"))?))
}

/// The keys below a prefix and their values, in hexadecimal.
fn pairs(machine: &Machine, prefix: &str) -> Result<String> {
    let pairs = machine.run(&format!("etcdctl get {prefix} --prefix --hex"))?;
    ensure!(!pairs.is_empty(), "the store has no keys below {prefix}");
    Ok(pairs)
}
