//! Archives of earlier formats are read as they are, and migrated by their first writer.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::backup::{Backup, has_finding};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::files::files;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::records::{hash_with_sha256, set_format};
use eyrie_tests::small_milvus::{FLUSHED, SmallMilvus, log_name};
use serde_json::Value;

use super::{FILES, PATIENCE, newest, releases, start, text, unpack};
use crate::backup::replicas::{Agent, agent_settings, keygen, restore};

/// The format that the program writes.
const FORMAT: u32 = 4;
/// Segments of two objects each, so that the objects are packed.
const FIXTURE_SEGMENTS: u64 = 60;

#[test]
fn released_archives_work_before_and_after_their_migration() -> Result<()> {
    releases(FILES)?.iter().try_for_each(|file| use_and_migrate(file).with_context(|| file.display().to_string()))
}

#[test]
fn an_agent_migrates_its_archive_and_its_replica() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    eyrie_tests::files::unpack(&source_dir().join("released/archive-0.2.0.tar.zst"), &milvus.path(""))?;
    let recipients = format!("recipients: [{}]", fs::read_to_string(milvus.path("recipient"))?);
    let replica = format!("replicas: [{{name: near, every: 1s, archive: {}}}]", milvus.path("replica").display());
    milvus.configure(&format!("{recipients}\n{replica}\n{}", agent_settings()?.1))?;
    assert_says!(milvus.backup("list")?.text, "format_is_listed", 2);
    let plan = milvus.backup_ok("migrate --dry-run")?;
    assert_says!(plan, "cannot_be_undone");
    ensure!(plan.contains("near") && list(&milvus, "")["format"] == 2, "{plan}");
    ensure!(list(&milvus, "--replica near")["format"] == 2);

    // another store, so a new timeline
    milvus.flush(1)?;
    let _agent = Agent::start(&milvus)?;
    milvus.flush(2)?;
    let revision = milvus.store.revision()?;
    let is_copied = || {
        let restorable = list(&milvus, "--replica near")["protection"]["restorable"].take();
        restorable["timeline"] == 2 && restorable["revision"] == revision
    };
    ensure!(wait_until(PATIENCE, is_copied), "{}", fs::read_to_string(milvus.path("agent.log"))?);
    for flags in ["", "--replica near"] {
        ensure!(
            list(&milvus, flags)["format"] == FORMAT && newest(&list(&milvus, flags).to_string())? == (2, revision)
        );
        restore(&milvus, &format!("{flags} --identity key --at latest"), &[1, 2])?;
    }
    assert_says!(milvus.backup_ok("migrate")?, "already_migrated");
    Ok(())
}

/// Format 1 has no key rings.
#[test]
fn the_key_of_an_archive_of_format_1_is_rotated() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let old = keygen(&milvus)?;
    milvus.configure(&format!("recipients: [{old}]"))?;
    take_in_format(&milvus, 1)?;
    let new = milvus.eyrie.run(&["keygen", text(&milvus.path("new"))])?;
    let new = new.lines().next().context("a recipient")?;

    milvus.backup_ok(&format!("keys rotate --from {old} --to {new} --identity key"))?;
    milvus.backup_ok("copy --to ./replica")?;
    restore(&milvus, "--identity new", &[1])?;
    restore(&milvus, "--archive ./replica --identity new", &[1])
}

#[test]
fn the_fixture_of_format_2_is_restored_and_continued() -> Result<()> {
    use_fixture(&source_dir().join("released/archive-2.tar.zst"), 2)
}

/// The fixture is encrypted, and has packs, two large objects, a hold, and segments in files and in records.
#[test]
fn the_fixture_of_format_3_is_restored_and_continued() -> Result<()> {
    use_fixture(&source_dir().join("released/archive-3.tar.zst"), 3)
}

#[test]
fn the_fixture_of_format_4_has_its_findings_and_decisions_in_both_copies() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    eyrie_tests::files::unpack(&source_dir().join("released/archive-4.tar.zst"), &milvus.path(""))?;
    for copy in ["archive", "replica"].map(|name| milvus.path(name)) {
        let output = milvus.eyrie.output(&["status", "--archive", text(&copy), "--since", "36500d", "-w", "json"])?;
        let status: Value = serde_json::from_slice(&output.stdout)?;
        ensure!(has_finding(&status, "bucket_damaged") && has_finding(&status, "stopped"), "{status:#}");
        ensure!(status["accepted_risks"].as_array().is_some_and(|risks| risks.len() == 3), "{status:#}");
        ensure!(status["audit"]["drills"][0]["result"] == "succeeded", "{status:#}");
        milvus.eyrie.run(&["verify", "--archive", text(&copy), "--read-data"])?;
    }
    Ok(())
}

#[test]
fn objects_with_hashes_of_both_kinds_are_verified_repaired_and_restored() -> Result<()> {
    for is_encrypted in [false, true] {
        let milvus = SmallMilvus::start()?;
        let recipients = if is_encrypted { format!("recipients: [{}]", keygen(&milvus)?) } else { String::new() };
        let point = if is_encrypted { "--identity key --at latest" } else { "--at latest" };
        milvus.configure(&recipients)?;
        take_in_format(&milvus, 2)?;
        flush_large(&milvus, 2)?;
        milvus.backup_ok("take")?;
        ensure!(count_hashes(&milvus, point)? == [4, 2]);
        milvus.backup_ok("verify --read-data")?;
        restore(&milvus, point, &[1, 2])?;

        let objects = files(&milvus.path("archive/objects"))?;
        ensure!(objects.len() == 4, "an object was copied again: {:?}", objects.keys());
        for (name, mut bytes) in objects {
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            fs::write(milvus.path("archive/objects").join(name), bytes)?;
        }
        let refused = milvus.backup(&format!("restore {point} --data-dir refused --to-bucket ./refused-objects"))?;
        ensure!(refused.code != 0, "{refused:?}");
        let damaged = milvus.backup("verify --read-data")?;
        ensure!(damaged.code != 0, "{damaged:?}");
        assert_says!(damaged.text, "hash_differs");

        milvus.backup("verify --read-data --repair")?;
        milvus.backup_ok("verify --read-data")?;
        ensure!(count_hashes(&milvus, point)? == [4, 2]);
        restore(&milvus, point, &[1, 2])?;
    }
    Ok(())
}

#[test]
fn ls_prints_what_sha256sum_gives_for_large_objects_of_a_new_encrypted_archive() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure(&format!("recipients: [{}]", keygen(&milvus)?))?;
    flush_large(&milvus, 1)?;
    milvus.backup_ok("take")?;

    let listed = milvus.backup_ok("ls -w json --identity key --at latest")?;
    let events: Vec<Value> = listed.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    for name in [log_name(1, 1000), log_name(1, 1001)] {
        let event = events.iter().find(|event| event["name"] == name).with_context(|| format!("{name}: {listed}"))?;
        let printed = Command::new("sha256sum").arg(milvus.path("bucket").join(&name)).output()?.stdout;
        let sha256 = std::str::from_utf8(&printed)?.get(..64).context("sha256sum printed no hash")?;
        ensure!(event["sha256"] == sha256 && event["blake3"].is_string(), "{event}");
    }

    ensure!(count_hashes(&milvus, "--no-read")? == [0, 2]);
    std::fs::remove_dir_all(milvus.path("archive/objects"))?;
    let listed = milvus.backup("ls -w json --identity key")?;
    ensure!(listed.code == 1 && listed.text.contains("could not be read"), "{listed:?}");
    Ok(())
}

/// A segment with an object that is copied through memory, and one that is streamed.
fn flush_large(milvus: &SmallMilvus, segment: u64) -> Result<()> {
    for (log, lines) in [(1000, 20_000), (1001, 250_000)] {
        milvus.write_object(&log_name(segment, log), format!("rows of {segment}, log {log}\n").repeat(lines))?;
    }
    milvus.put_segment(segment, FLUSHED)
}

/// How many objects of a point in time have a SHA-256, and how many a BLAKE3.
fn count_hashes(milvus: &SmallMilvus, point: &str) -> Result<[usize; 2]> {
    let listed = milvus.backup_ok(&format!("ls -w json {point}"))?;
    let events: Vec<Value> = listed.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    Ok(["sha256", "blake3"].map(|kind| events.iter().filter(|event| event[kind].is_string()).count()))
}

/// Takes a first backup of two large objects, and describes it as a release with this format does.
fn take_in_format(milvus: &SmallMilvus, format: u32) -> Result<()> {
    flush_large(milvus, 1)?;
    milvus.backup_ok("take")?;
    fs::remove_dir_all(milvus.path("state"))?;

    let archive = milvus.path("archive");
    for name in [log_name(1, 1000), log_name(1, 1001)] {
        hash_with_sha256(&archive, &name, &fs::read(milvus.path("bucket").join(&name))?)?;
    }
    set_format(&archive, format)?;
    ensure!(list(milvus, "")["format"] == format);
    Ok(())
}

/// The JSON of `list`; null if it has printed none.
pub(in crate::released) fn list(milvus: &SmallMilvus, flags: &str) -> Value {
    let listed = milvus.backup(&format!("list -w json {flags}"));
    listed.ok().and_then(|listed| serde_json::from_str(&listed.stdout).ok()).unwrap_or_default()
}

fn use_fixture(fixture: &Path, format: u32) -> Result<()> {
    let milvus = SmallMilvus::start()?;
    eyrie_tests::files::unpack(fixture, &milvus.path(""))?;
    let recipient = fs::read_to_string(milvus.path("recipient"))?;
    milvus.configure(&format!("recipients: [{recipient}]"))?;
    let segments: Vec<u64> = (1..=FIXTURE_SEGMENTS + 1).collect();

    ensure!(list(&milvus, "")["format"] == format);
    let blake3_count = if format == 3 { 2 } else { 0 };
    ensure!(count_hashes(&milvus, "--identity key --at latest")?[1] == blake3_count);
    milvus.backup_ok("verify --read-data")?;
    restore(&milvus, "--identity key --at first", &segments[..segments.len() - 1])?;
    restore(&milvus, "--identity key --at latest", &segments)?;
    let history = milvus.backup_ok("history --identity key --key counter")?;
    ensure!((0..8).all(|count| history.contains(&format!("counter = {count}"))), "{history}");

    // another store, so a new timeline
    milvus.flush(1)?;
    milvus.backup_ok("take --take-over")?;
    ensure!(list(&milvus, "")["format"] == FORMAT);
    restore(&milvus, "--identity key --at latest", &[1])?;
    restore(&milvus, "--identity key --timeline 1 --at latest", &segments)
}

fn use_and_migrate(file: &Path) -> Result<()> {
    let (root, place) = (tempfile::tempdir()?, Place::apart()?);
    let (dir, known) = unpack(file, root.path())?;
    let config = dir.join("eyrie.yaml");
    let eyrie = Backup::new(root.path(), &place);
    let backup = |args: &[&str]| eyrie.run(&[args, &["--config", text(&config)]].concat());
    let identity = known.identity_flags(&dir);
    let identity: Vec<&str> = identity.iter().map(String::as_str).collect();
    let queue: &[&str] = if known.unflushed_rows.is_some() { &["--empty-queue"] } else { &[] };
    let first_format = match file.parent().and_then(Path::file_name).and_then(|release| release.to_str()) {
        // its drills migrate it
        _ if known.upkeep.is_some() => FORMAT,
        Some("1" | "2") => 1,
        Some("3" | "4") => 2,
        _ => 3,
    };

    known.upkeep.iter().try_for_each(|upkeep| upkeep.check_and_settle(&eyrie, &dir))?;
    let objects = dir.join("milvus/objects");
    backup(&[&["restore", "--objects-only", "--to-bucket", text(&objects)][..], &identity].concat())?;
    let store = start(root.path(), &dir.join("store"), &place)?;
    let (first, mut restored) = (known.revision.to_string(), Vec::new());
    for (name, format) in [("released", first_format), ("migrated", FORMAT)] {
        let list = backup(&["list", "--output", "json"])?;
        ensure!(newest(&list)? == (1, store.revision()?) && serde_json::from_str::<Value>(&list)?["format"] == format);

        for at in [first.as_str(), "latest"] {
            let (data, bucket) = (dir.join(format!("{name}-{at}")), dir.join(format!("{name}-{at}-objects")));
            let line = ["restore", "--at", at, "--data-dir", text(&data), "--to-bucket", text(&bucket)];
            backup(&[&line[..], &identity, queue].concat())?;
            restored.push(files(&bucket)?);
        }
        let ports = ["--listen-etcd", "127.0.0.1:0", "--listen-s3", "127.0.0.1:0"];
        let mut opened =
            eyrie.tail(&[&["open", "--config", text(&config), "--at", &first][..], &ports, &identity].concat())?;
        opened.wait("opened", |news| news["revision"] == known.revision)?;
        opened.stop()?;

        let before = files(&dir.join("archive"))?;
        backup(&["migrate"])?;
        check_only_records_were_added(&before, files(&dir.join("archive"))?)?;
        store.etcdctl_ok(&["put", name, "x"])?;
        backup(&["take"])?;
        backup(&["verify", "--read-data"])?;
    }
    ensure!(!restored[0].is_empty() && restored.iter().all(|one| *one == restored[0]), "the objects differ");
    Ok(())
}

fn check_only_records_were_added(
    before: &BTreeMap<String, Vec<u8>>,
    mut after: BTreeMap<String, Vec<u8>>,
) -> Result<()> {
    after.retain(|name, _| before.contains_key(name) || !name.starts_with("catalog/"));
    ensure!(after == *before, "the migration has changed files");
    Ok(())
}
