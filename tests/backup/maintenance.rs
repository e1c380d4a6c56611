//! Verification and retention destroy nothing good, and work beside a running backup.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_test_support::{assert_says, says};
use eyrie_tests::small_milvus::{FLUSHED, PAUSE, SmallMilvus, log_name};
use rustix::process::{Pid, Signal, kill_process};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Keeps as little as a policy can.
const SHORT_RETENTION: &str = "retention: { fulls: [], keep-last: 1, tail: 1m, min-age: 1s, superseded: 1s }";

#[test]
fn retention_keeps_the_only_complete_point() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(SHORT_RETENTION)?;
    let complete = back_up_segment(&milvus, 1)?;
    milvus.put_segment(2, FLUSHED)?;
    milvus.compact()?;
    milvus.backup("take")?;

    let verified = milvus.backup("verify --read-data")?;
    assert_eq!(verified.code, 1, "{verified:?}");
    assert_says!(verified.text, "newest_restorable", complete);
    milvus.backup_ok("expire")?;
    restore(&milvus, complete, 1)?;

    // the advice of `verify`
    assert!(verified.text.contains("eyrie backup take"), "{verified:?}");
    back_up_segment(&milvus, 2)?;
    milvus.backup_ok("verify").map(drop)
}

#[test]
fn objects_of_a_lost_record_return_to_the_index() -> Result<()> {
    for is_index_file_lost in [false, true] {
        let milvus = SmallMilvus::start()?;
        back_up_segment(&milvus, 1)?;
        let needs_them = back_up_segment(&milvus, 2)?;
        fs::remove_file(newest_record(&milvus, "\"objects\":2")?)?;
        if is_index_file_lost {
            fs::remove_file(files(&milvus, "index")?.pop().context("an index file")?)?;
        }
        milvus.store.etcdctl_ok(&["del", "--prefix", "by-dev/meta/datacoord-meta/"])?;
        milvus.compact()?;

        let refused = milvus.backup("expire")?;
        assert!(refused.code == 2 && refused.text.contains("eyrie backup take --accept-damage"), "{refused:?}");
        milvus.backup_ok("take --accept-damage")?;
        backdate(&milvus, &format!("objects/{}", log_name(2, 1000)))?;
        milvus.backup("verify --read-data")?;
        milvus.backup_ok("expire")?;
        restore(&milvus, needs_them, 2)?;
    }
    Ok(())
}

#[test]
fn missing_objects_are_known_without_their_record() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    back_up_segment(&milvus, 1)?;
    milvus.put_segment(2, FLUSHED)?;
    milvus.backup("take")?;
    milvus.backup("verify")?;
    fs::remove_file(newest_record(&milvus, "hole_found")?)?;

    let verified = milvus.backup("verify")?;
    assert!(verified.text.contains(&log_name(2, 1000)), "{verified:?}");
    Ok(())
}

#[test]
fn only_old_orphans_with_the_names_of_a_backup_are_deleted() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(SHORT_RETENTION)?;
    back_up_segment(&milvus, 1)?;
    let old = "objects/insert_log/1/old";
    let new = "objects/insert_log/1/new";
    let of_others = ["objects/photos.tar", "full/monday.dump", "index/words.jsonl"];
    for name in [old, new].iter().chain(&of_others) {
        fs::write(milvus.path("archive").join(name), "no record names this")?;
    }
    [old].iter().chain(&of_others).try_for_each(|name| backdate(&milvus, name))?;

    let planned = milvus.backup("expire --dry-run")?;
    assert!(planned.text.contains(old), "{planned:?}");
    milvus.backup_ok("expire")?;
    assert!(!milvus.path("archive").join(old).exists());
    assert!([new].iter().chain(&of_others).all(|name| milvus.path("archive").join(name).exists()));
    Ok(())
}

#[test]
fn heavy_a_paused_expire_deletes_no_file_of_its_successor() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(SHORT_RETENTION)?;
    back_up_segment(&milvus, 1)?;
    // a killed backup has copied an object without recording it
    milvus.flush(2)?;
    let folder = "archive/objects/insert_log/1/2/2/100";
    let orphan = format!("objects/{}", log_name(2, 1000));
    fs::create_dir_all(milvus.path(folder))?;
    fs::copy(milvus.path("bucket").join(log_name(2, 1000)), milvus.path("archive").join(&orphan))?;
    backdate(&milvus, &orphan)?;

    let expire = milvus.backup_traced("expire", "unlinkat", folder, PAUSE)?;
    expire.await_call()?;
    milvus.backup_ok("take")?;
    expire.resume()?;
    expire.finish()?;

    assert!(!milvus.path("archive").join(&orphan).exists());
    restore(&milvus, milvus.store.revision()?, 2)
}

#[test]
fn the_verification_that_expire_advises_lets_it_delete() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(SHORT_RETENTION)?;
    back_up_segment(&milvus, 1)?;
    milvus.compact()?;
    let revision = back_up_segment(&milvus, 2)?;

    let text = milvus.backup_ok("expire")?;
    assert_eq!(files(&milvus, "full/0001")?.len(), 2);
    let advice = text.lines().find_map(|line| line.split_once("Next: eyrie backup ")).with_context(|| text.clone())?.1;
    assert_eq!(advice, "verify --sample 5% --config eyrie.yaml");
    milvus.backup_ok("verify --sample 5%")?;

    let has_deleted =
        || milvus.backup_ok("expire").is_ok() && files(&milvus, "full/0001").is_ok_and(|all| all.len() == 1);
    wait_until("the older snapshot is deleted", has_deleted)?;
    restore(&milvus, revision, 2)
}

#[test]
fn a_tail_applies_no_retention_while_a_record_is_lost() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(SHORT_RETENTION)?;
    let first = back_up_segment(&milvus, 1)?;
    milvus.put_segment(1, FLUSHED)?;
    milvus.compact()?;
    milvus.backup_ok("take")?;
    let _tail = RunningTail::start(&milvus)?;
    milvus.backup_ok("verify --read-data")?;

    // only the tail still knows the newer snapshot
    fs::remove_file(newest_record(&milvus, "full_taken")?)?;
    let expire = milvus.backup("expire")?;
    milvus.restore_in_part(&format!("restore --at {first} --data-dir early --to-bucket ./early-bucket"))?;
    ensure!(milvus.path("early-bucket").join(log_name(1, 1000)).exists());
    assert!(expire.code != 0, "{expire:?}");
    assert_says!(expire.text, "nothing_deleted");
    Ok(())
}

#[test]
fn a_lost_index_file_does_not_affect_earlier_revisions() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let earlier = back_up_segment(&milvus, 1)?;
    let later = back_up_segment(&milvus, 2)?;
    fs::remove_file(files(&milvus, "index")?.pop().context("an index file")?)?;
    fs::remove_dir_all(milvus.path("archive/objects/insert_log/1/2/2"))?;

    for command in ["verify", "verify --repair"] {
        let verified = milvus.backup(command)?;
        assert!(verified.code == 1, "{verified:?}");
        if command == "verify" {
            assert_says!(verified.text, "repair_is_advised", "--repair");
        } else {
            assert!(verified.text.contains("eyrie backup take"), "{verified:?}");
        }
        restore(&milvus, earlier, 1)?;
        restore(&milvus, later, 2).unwrap_err();
    }
    milvus.backup_ok("take")?;
    restore(&milvus, later, 2)
}

#[test]
fn a_rebuilt_index_does_not_vouch_for_other_content() -> Result<()> {
    for is_at_source in [true, false] {
        let milvus = SmallMilvus::start()?;
        let revision = back_up_segment(&milvus, 1)?;
        fs::remove_dir_all(milvus.path("archive/index"))?;
        flip_a_byte(&milvus, 1)?;
        if !is_at_source {
            fs::remove_dir_all(milvus.path("bucket/insert_log"))?;
        }

        let verified = milvus.backup("verify --read-data --repair")?;
        assert_eq!(verified.code, 1, "{verified:?}");
        let restored = milvus.backup(&format!("restore --at {revision} --data-dir new --to-bucket new-bucket"))?;
        assert_ne!(restored.code, 0, "{restored:?}");
    }
    Ok(())
}

#[test]
fn objects_whose_hashes_are_lost_are_restored_only_on_request() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let revision = back_up_segment(&milvus, 1)?;
    fs::remove_dir_all(milvus.path("archive/index"))?;

    let refused = milvus.backup(&format!("restore --at {revision} --data-dir new --to-bucket new-bucket"))?;
    assert!(refused.code != 0, "{refused:?}");
    assert_says!(refused.text, "cannot_be_verified");
    assert!(!milvus.path("new").exists());

    // both kinds of advice
    assert!(refused.text.contains("--partial") && refused.text.contains("verify --repair"), "{refused:?}");
    let partial = milvus.backup(&format!("restore --at {revision} --data-dir new --to-bucket new-bucket --partial"))?;
    assert!(milvus.path("new").exists(), "{partial:?}");
    assert_says!(partial.text, "cannot_be_verified");
    milvus.backup_ok("verify --repair")?;
    restore(&milvus, revision, 1)
}

#[test]
fn a_repaired_object_keeps_its_revisions_when_its_first_index_file_is_lost() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let revision = back_up_segment(&milvus, 1)?;
    flip_a_byte(&milvus, 1)?;
    milvus.backup_ok("verify --read-data --repair")?;
    fs::remove_file(&files(&milvus, "index")?[0])?;
    milvus.backup_ok("verify --repair")?;

    // the archive's copy counts for the newest revision, although the source has lost the object
    fs::rename(milvus.path("bucket/insert_log"), milvus.path("away"))?;
    milvus.store.etcdctl_ok(&["put", "other", "1"])?;
    milvus.backup_ok("take")?;
    fs::rename(milvus.path("away"), milvus.path("bucket/insert_log"))?;
    restore(&milvus, revision, 1)
}

#[test]
fn verify_repair_and_expire_work_beside_a_tail() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(SHORT_RETENTION)?;
    back_up_segment(&milvus, 1)?;
    milvus.put_segment(1, FLUSHED)?;
    milvus.compact()?;
    let revision = back_up_segment(&milvus, 2)?;
    let mut tail = RunningTail::start(&milvus)?;

    flip_a_byte(&milvus, 2)?;
    fs::remove_file(&files(&milvus, "index")?[0])?;
    let repaired = milvus.backup_ok("verify --read-data --repair")?;
    assert_says!(repaired, "copied_again", 1);
    assert!(!says!(repaired, "not_recorded"), "{repaired}");

    assert_eq!(files(&milvus, "full/0001")?.len(), 2);
    milvus.backup_ok("expire")?;
    assert_eq!(files(&milvus, "full/0001")?.len(), 1);
    restore(&milvus, revision, 2)?;

    tail.ensure_follows(&milvus)
}

#[test]
fn a_paused_tail_is_reported_and_not_replaced() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    back_up_segment(&milvus, 1)?;
    let mut tail = RunningTail::start(&milvus)?;

    // only a tail that has read the keys and follows the source has a run to continue
    tail.ensure_copies(&milvus, 8)?;
    tail.signal(Signal::STOP)?;
    let refused = milvus.backup("expire")?;
    assert!(refused.code == 2, "{refused:?}");
    assert_says!(refused.text, "resume_the_holder");

    tail.signal(Signal::CONT)?;
    milvus.backup_ok("expire")?;
    tail.ensure_follows(&milvus)
}

#[test]
fn a_tail_deletes_the_files_that_a_merge_replaced() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(SHORT_RETENTION)?;
    back_up_segment(&milvus, 1)?;
    back_up_segment(&milvus, 2)?;
    // the tail rebuilds the index, which is a merge
    let replaced = files(&milvus, "index")?;
    fs::remove_file(&replaced[0])?;

    let _tail = RunningTail::start(&milvus)?;
    wait_until("the replaced file is deleted", || !replaced[1].exists())?;
    milvus.backup_ok("verify --read-data").map(drop)
}

#[test]
fn damage_that_a_drill_or_verification_has_found_is_shown_and_repaired() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    back_up_segment(&milvus, 1)?;
    for (segment, finder) in [(2, "verify --read-data"), (3, "drill")] {
        let revision = back_up_segment(&milvus, segment)?;
        flip_a_byte(&milvus, segment)?;
        assert_eq!(milvus.backup(finder)?.code, 1);
        let check = milvus.backup("check")?;
        assert!(check.code == 1, "after {finder}: {check:?}");
        assert_says!(check.text, "is_damaged");
        let listed = milvus.backup("list")?;
        assert_eq!(listed.code, 1);
        assert_says!(listed.text, "objects_missing");

        // only a drill closes a failed drill
        assert_eq!(milvus.backup("verify --repair")?.code, i32::from(finder == "drill"));
        milvus.backup_ok("drill")?;
        restore(&milvus, revision, segment)?;
    }
    Ok(())
}

#[test]
fn the_advice_after_a_damaged_change_log_works_as_printed() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    back_up_segment(&milvus, 1)?;
    let mut tail = RunningTail::start(&milvus)?;
    tail.ensure_follows(&milvus)?;
    wait_until("a change log is recorded", || newest_record(&milvus, "tail/0001").is_ok())?;
    drop(tail);
    fs::remove_dir_all(milvus.path("archive/tail"))?;

    for command in ["verify", "check"] {
        let text = milvus.backup(command)?.text;
        assert!(text.contains("`eyrie backup take --config eyrie.yaml`"), "{text}");
    }
    milvus.backup_ok("take")?;
    // the times of the lost file stay lost
    let check: serde_json::Value = serde_json::from_str(&milvus.backup("check -w json")?.stdout)?;
    assert_eq!([&check["answers"]["restore"], &check["answers"]["history"]], ["yes", "no"]);
    Ok(())
}

/// A `tail` process; killed on drop.
struct RunningTail(Process);

impl RunningTail {
    /// Returns when it is the archive's writer.
    fn start(milvus: &SmallMilvus) -> Result<Self> {
        let mut command = milvus.eyrie.command(&["tail", "--config", "eyrie.yaml"])?;
        let tail = Self(command.current_dir(milvus.path("")).stdout(Stdio::null()).spawn()?.into());
        let writer = format!(":{}:", tail.0.id());
        wait_until("the tail is the writer", || newest_record(milvus, &writer).is_ok())?;
        Ok(tail)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }

    fn ensure_follows(&mut self, milvus: &SmallMilvus) -> Result<()> {
        self.ensure_copies(milvus, 9)
    }

    fn ensure_copies(&mut self, milvus: &SmallMilvus, segment: u64) -> Result<()> {
        milvus.flush(segment)?;
        let object = milvus.path("archive/objects").join(log_name(segment, 1000));
        wait_until("the tail copies a new object", || object.exists())?;
        ensure!(self.0.try_wait()?.is_none(), "the tail has ended");
        Ok(())
    }
}

/// Flushes a segment and takes a backup; returns the revision.
fn back_up_segment(milvus: &SmallMilvus, segment: u64) -> Result<i64> {
    milvus.flush(segment)?;
    milvus.backup_ok("take")?;
    milvus.store.revision()
}

/// Restores a revision, and compares an object of the segment with Milvus's.
fn restore(milvus: &SmallMilvus, revision: i64, segment: u64) -> Result<()> {
    let target = tempfile::tempdir()?;
    let dir = target.path().display();
    milvus.backup_ok(&format!("restore --at {revision} --data-dir {dir}/data --to-bucket {dir}/bucket"))?;

    let name = log_name(segment, 1000);
    let restored = fs::read(target.path().join("bucket").join(&name))?;
    ensure!(restored == fs::read(milvus.path("bucket").join(&name))?, "{name} has another content");
    Ok(())
}

fn flip_a_byte(milvus: &SmallMilvus, segment: u64) -> Result<()> {
    let file = milvus.path("archive/objects").join(log_name(segment, 1000));
    let mut bytes = fs::read(&file)?;
    bytes[5] ^= 1;
    Ok(fs::write(file, bytes)?)
}

/// Makes a file of the archive two days old.
fn backdate(milvus: &SmallMilvus, name: &str) -> Result<()> {
    let file = fs::File::open(milvus.path("archive").join(name))?;
    Ok(file.set_modified(SystemTime::now() - Duration::from_secs(2 * 24 * 3600))?)
}

/// The files in a folder of the archive, sorted.
fn files(milvus: &SmallMilvus, folder: &str) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(milvus.path("archive").join(folder))?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    files.sort();
    Ok(files)
}

fn newest_record(milvus: &SmallMilvus, text: &str) -> Result<PathBuf> {
    let has_text = |file: &PathBuf| fs::read_to_string(file).is_ok_and(|record| record.contains(text));
    // a temporary file is no record yet
    let records =
        files(milvus, "catalog")?.into_iter().filter(|file| file.extension().is_some_and(|end| end == "json"));
    records.rev().find(has_text).with_context(|| format!("no record has {text}"))
}

fn wait_until(what: &str, condition: impl Fn() -> bool) -> Result<()> {
    let began = Instant::now();
    while !condition() {
        ensure!(began.elapsed() < TIMEOUT, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}
