//! Objects that are missing, short, damaged or rewritten; and when a restore says to start Milvus.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::binaries::Program;
use eyrie_tests::moto::Moto;
use eyrie_tests::place::Place;
use eyrie_tests::ports;
use eyrie_tests::small_milvus::{Message, SmallMilvus, log_name};

use super::{archived_milvus, follow, refused};

#[test]
fn every_refusal_over_a_missing_object_leads_to_a_restore() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    fs::remove_file(milvus.path("bucket").join(log_name(1, 1000)))?;
    milvus.backup("take")?;
    milvus.write_object("insert_log/1/2/9/100/1", "an upload in progress")?;

    for (number, flags) in ["", "--metadata-only", "--into-existing"].iter().enumerate() {
        let refusal = refused(&milvus, &format!("restore --data-dir new-{number} {flags}"))?;
        let text = follow(&milvus, &refusal, "--partial")?;
        assert_says!(text, "lacks_named_object", "birds", 1, log_name(1, 1000));
        ensure!(text.contains("WARNING") && !says!(text, "start_milvus"), "{text}");
    }
    let drill = milvus.backup("drill")?;
    ensure!(
        drill.code == 1 && !drill.text.contains("--partial") && !drill.text.contains("--metadata-only"),
        "{drill:?}"
    );
    Ok(())
}

#[test]
fn a_gap_in_one_collection_does_not_take_the_others_back() -> Result<()> {
    let milvus = archived_milvus()?;
    milvus.flush(2)?;
    fs::remove_file(milvus.path("bucket").join(log_name(2, 1000)))?;
    milvus.put(&[eyrie_tests::small_milvus::collection(2, "fish")])?;
    milvus.backup("take")?;

    let refusal = refused(&milvus, "restore --data-dir new --to-bucket ./new-bucket")?;
    assert_says!(refusal, "lacks_object", "birds", 1);
    assert_says!(refusal, "affected_segments");
    let first_advice = follow(&milvus, &refusal, "restore")?;
    ensure!(first_advice.contains("fish"), "{first_advice}");
    assert_says!(first_advice, "lacks_object", "birds", 1);

    let earlier = follow(&milvus, &refusal.replace("new", "earlier"), "--at latest")?;
    ensure!(!earlier.contains("fish"), "{earlier}");
    assert_says!(earlier, "start_milvus");
    Ok(())
}

#[test]
fn short_object_is_left_out_and_replaces_nothing() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    let name = log_name(1, 1000);
    let content = fs::read(milvus.path("bucket").join(&name))?;
    // the sizes of the object and in memory
    let log = |id| Message::default().number(1, 10).number(5, content.len() as u64).number(6, id).number(7, 1).0;
    let logs = Message::default().number(1, 100).bytes(2, log(1000)).bytes(2, log(1001));
    milvus.put(&[("datacoord-meta/binlog/1/2/1/100".into(), logs.0)])?;
    milvus.write_object(&name, "")?;
    milvus.backup("take")?;

    let refusal = refused(&milvus, "restore --data-dir new --to-bucket ./new-bucket")?;
    let text = follow(&milvus, &refusal, "--partial")?;
    assert_says!(text, "lacks_named_object", "birds", 1, name);
    ensure!(
        milvus.path("new-bucket").join(log_name(1, 1001)).exists() && !milvus.path("new-bucket").join(&name).exists()
    );

    milvus.write_object(&name, &content)?;
    let text = milvus.backup_ok("restore --objects-only --into-existing --partial")?;
    ensure!(
        fs::read(milvus.path("bucket").join(&name))? == content && !says!(text, "lacks_object", "birds", 1),
        "{text}"
    );
    Ok(())
}

#[test]
fn damaged_copy_replaces_nothing_and_partial_restores_the_rest() -> Result<()> {
    let milvus = archived_milvus()?;
    let name = log_name(1, 1000);
    let archived = milvus.path("archive/objects").join(&name);
    let len = fs::read(&archived)?.len();
    fs::write(&archived, "x".repeat(len))?;
    milvus.write_object(&name, "y".repeat(len))?;
    fs::remove_file(milvus.path("bucket").join(log_name(1, 1001)))?;

    let failed = milvus.backup("restore --objects-only --into-existing")?;
    ensure!(failed.code == 1 && !says!(failed.text, "run_again"), "{}", failed.text);
    ensure!(fs::read_to_string(milvus.path("bucket").join(&name))? == "y".repeat(len));

    let text = follow(&milvus, &failed.text, "--partial")?;
    assert_says!(text, "lacks_damaged_object", "birds", 1, name);
    ensure!(!says!(text, "start_milvus"), "{text}");
    ensure!(fs::read_to_string(milvus.path("bucket").join(&name))? == "y".repeat(len));
    ensure!(milvus.path("bucket").join(log_name(1, 1001)).exists());
    Ok(())
}

#[test]
fn damaged_index_does_not_prevent_a_restore() -> Result<()> {
    let milvus = archived_milvus()?;
    for file in fs::read_dir(milvus.path("archive/index"))? {
        fs::write(file?.path(), "damaged")?;
    }
    ensure!(milvus.backup("verify --read-data")?.code == 1);

    // nothing can confirm the archived bytes any more, so they replace no others
    let name = log_name(1, 1000);
    let content = fs::read(milvus.path("bucket").join(&name))?;
    fs::write(milvus.path("archive/objects").join(&name), "x".repeat(content.len()))?;
    fs::remove_file(milvus.path("bucket").join(log_name(1, 1001)))?;
    let refused = milvus.backup("restore --data-dir new --into-existing")?;
    ensure!(refused.code == 2 && refused.text.contains("--partial"), "{refused:?}");
    let text = milvus.backup("restore --data-dir new --into-existing --partial")?.text;
    ensure!(fs::read(milvus.path("bucket").join(&name))? == content, "{text}");
    ensure!(milvus.path("bucket").join(log_name(1, 1001)).exists(), "{text}");
    ensure!(text.contains("WARNING") && !says!(text, "start_milvus"), "{text}");
    Ok(())
}

#[test]
fn metadata_is_refused_over_an_object_with_other_bytes() -> Result<()> {
    let milvus = archived_milvus()?;
    let name = log_name(1, 1000);
    let content = fs::read(milvus.path("bucket").join(&name))?;
    milvus.write_object(&name, "y".repeat(content.len()))?;

    let refusal = refused(&milvus, "restore --metadata-only --data-dir new")?;
    let text = follow(&milvus, &refusal, "--into-existing")?;
    ensure!(fs::read(milvus.path("bucket").join(&name))? == content, "{text}");
    assert_says!(text, "start_milvus");
    Ok(())
}

#[test]
fn content_of_another_timeline_is_used_only_with_a_warning() -> Result<()> {
    let mut milvus = archived_milvus()?;
    milvus.backup_ok("restore --metadata-only --data-dir second")?;
    milvus.flush(2)?;
    milvus.backup_ok("take")?;

    // the restored Milvus uses the names of segment 2 again, and the backup misses one of them
    milvus.start_store_on("second")?;
    milvus.backup_ok("take")?;
    milvus.flush(2)?;
    fs::remove_file(milvus.path("bucket").join(log_name(2, 1000)))?;
    milvus.backup("take")?;

    let text = milvus.restore_in_part("restore --partial --data-dir new --to-bucket ./new-bucket")?;
    assert_says!(text, "other_timeline");
    let warning = text.lines().find(|line| says!(line, "other_timeline")).with_context(|| text.clone())?;
    ensure!(warning.contains(&log_name(2, 1000)) && warning.contains("birds"), "{text}");
    ensure!(!says!(text, "start_milvus"), "{text}");
    Ok(())
}

#[test]
fn start_milvus_is_printed_only_when_its_objects_are_there() -> Result<()> {
    let milvus = archived_milvus()?;
    fs::remove_dir_all(milvus.path("bucket"))?;

    let snapshot = milvus.backup_ok("restore --to etcd-snapshot back.db --for-milvus")?;
    ensure!(!says!(snapshot, "start_milvus"), "{snapshot}");
    let objects = follow(&milvus, &snapshot, "--objects-only")?;
    assert_says!(objects, "start_milvus");
    ensure!(milvus.path("bucket").join(log_name(1, 1000)).exists(), "{objects}");

    // the running store is now ahead of the archive
    milvus.flush(2)?;
    fs::remove_dir_all(milvus.path("bucket"))?;
    let behind = milvus.backup_ok("restore --objects-only")?;
    ensure!(!says!(behind, "start_milvus") && behind.contains(&log_name(2, 1000)), "{behind}");
    let metadata = follow(&milvus, &behind, "--metadata-only")?;
    assert_says!(metadata, "start_milvus");
    Ok(())
}

/// etcd restores a cluster with its old ID, so the backup could not tell that from an outage.
#[test]
fn the_revision_of_a_snapshot_is_raised_only_for_milvus() -> Result<()> {
    let mut milvus = archived_milvus()?;
    let utl = Program::under_test()?.utl;
    for (name, flags, is_raised) in [("plain", "", false), ("for-milvus", "--for-milvus", true)] {
        milvus.backup_ok(&format!("restore --to etcd-snapshot {name}.db {flags}"))?;
        let mut restore = Command::new(&utl[0]);
        restore.args(&utl[1..]).args(["snapshot", "restore", &format!("{name}.db"), "--data-dir", name]);
        let restored = restore.current_dir(milvus.path("")).output()?;
        ensure!(restored.status.success(), "{restored:?}");

        milvus.start_store_on(name)?;
        let revision = milvus.store.revision()?;
        ensure!((revision > 1_000_000_000) == is_raised, "{name} has the revision {revision}");
    }
    Ok(())
}

#[test]
fn unknown_kind_of_key_is_restored_with_a_warning() -> Result<()> {
    let milvus = archived_milvus()?;
    milvus.put(&[("datacoord-meta/of-a-later-release/task".into(), b"value".to_vec())])?;
    milvus.flush(2)?;
    let revision = milvus.store.revision()?;
    milvus.store.etcdctl_ok(&["del", "by-dev/meta/datacoord-meta/of-a-later-release/task"])?;
    milvus.backup("take")?;

    for (name, flags) in [("all", "--to-bucket ./new-bucket"), ("metadata", "--metadata-only")] {
        let text = milvus.backup_ok(&format!("restore --data-dir {name} {flags} --at {revision}"))?;
        ensure!(text.lines().any(|line| line.starts_with("WARNING") && line.contains("of-a-later-release")), "{text}");
    }
    ensure!(milvus.path("new-bucket").join(log_name(2, 1001)).exists());
    Ok(())
}

#[test]
fn missing_bucket_is_created() -> Result<()> {
    let mut milvus = archived_milvus()?;
    let server = Moto::start(&milvus.path(""), &Place::Host, ports::free()?)?;
    milvus.eyrie.environment(server.environment());

    let restore = "restore --data-dir new --to-bucket s3://new-bucket";
    for _ in 0..2 {
        let plan = milvus.backup_ok(&format!("{restore} --dry-run"))?;
        assert_says!(plan, "bucket_will_be_created");
        assert_says!(plan, "bucket_endpoint", "http://");
    }
    let refusal = refused(&milvus, &format!("{restore} --metadata-only"))?;
    follow(&milvus, &refusal, "--into-existing")?;

    let plan = milvus.backup_ok("restore --objects-only --to-bucket s3://new-bucket --dry-run")?;
    assert_says!(plan, "bucket_has_objects", 2, 2);
    ensure!(!says!(plan, "is_created"), "{plan}");
    Ok(())
}
