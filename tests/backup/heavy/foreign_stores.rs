//! An archive on object stores that others wrote.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::files::files;
use eyrie_tests::load::Rng;
use eyrie_tests::object_servers::{BUCKET, ObjectServer, Product};
use eyrie_tests::small_milvus::{SmallMilvus, log_name};
use regex::Regex;

use crate::backup::holds::{SHORT_RETENTION, snapshot_with};
use crate::backup::replicas::{keygen, restore};

/// Segments of two objects each, so that the objects are packed.
const SEGMENTS: u64 = 60;

#[test]
fn an_archive_lives_on_minio() -> Result<()> {
    live_on(Product::Minio)
}

#[test]
fn an_archive_lives_on_seaweedfs() -> Result<()> {
    live_on(Product::SeaweedFs)
}

#[test]
fn an_archive_lives_on_rclone() -> Result<()> {
    live_on(Product::Rclone)
}

#[test]
fn an_archive_lives_on_azurite() -> Result<()> {
    live_on(Product::Azurite)
}

#[test]
fn an_archive_lives_on_fake_gcs() -> Result<()> {
    live_on(Product::FakeGcs)
}

#[test]
fn every_reading_command_uses_the_archive_as_it_was_before_an_attack() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let server = start_server(&milvus, Product::Minio)?;
    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    milvus.configure_archive(&server.settings("archive"), &format!("recipients: [{}]", keygen(&milvus)?))?;
    let too_early = "list --as-of 2020-01-01T00:00:00Z";
    assert_says!(milvus.backup(too_early)?.text, "bucket_has_no_versions");
    server.request("PUT", &format!("{BUCKET}?versioning="), &["-d", enable])?;
    assert_says!(milvus.backup(too_early)?.text, "no_archive_at_time");
    for segment in [1, 2] {
        milvus.flush(segment)?;
        milvus.backup_ok("take")?;
    }

    std::thread::sleep(Duration::from_millis(1100));
    let before = std::process::Command::new("date").args(["-u", "+%FT%T.%3NZ"]).output()?.stdout;
    let as_of = format!("--as-of {}", String::from_utf8(before)?.trim());
    std::thread::sleep(Duration::from_millis(1100));
    snapshot_with(&milvus, 3)?;
    for (number, name) in list_names(&server)?.iter().enumerate() {
        let path = format!("{BUCKET}/{}", name.replace('%', "%25"));
        if number % 2 == 0 {
            server.request("DELETE", &path, &[])
        } else {
            server.request("PUT", &path, &["-d", "pay"])
        }?;
    }
    ensure!(milvus.backup("verify --no-record")?.code != 0);

    let versions = server.request("GET", &format!("{BUCKET}?versions="), &[])?;
    for line in ["list", "check", "verify --read-data", "copy --to ./saved"] {
        milvus.backup_ok(&format!("{line} {as_of}"))?;
    }
    for line in ["show", "history", "diff --at 2 --to latest", "drill"] {
        let outcome = milvus.backup(&format!("{line} {as_of} --identity key"))?;
        ensure!(outcome.code == 0 || line.starts_with("diff") && outcome.code == 1, "{line}: {outcome:?}");
    }
    open(&milvus, &as_of)?;
    restore(&milvus, &format!("{as_of} --identity key"), &[1, 2])?;
    let report =
        milvus.backup_ok(&format!("restore {as_of} --identity key --data-dir other --to-bucket ./other-bucket"))?;
    assert_says!(report, "do_not_continue");
    restore(&milvus, "--archive ./saved --identity key", &[1, 2])?;
    ensure!(milvus.backup(&format!("take {as_of}"))?.code != 0);
    ensure!(server.request("GET", &format!("{BUCKET}?versions="), &[])? == versions, "the bucket was changed");
    Ok(())
}

/// Starts a server with its files in the installation's folder.
pub(crate) fn start_server(milvus: &SmallMilvus, product: Product) -> Result<ObjectServer> {
    Ok(ObjectServer::start(product, &milvus.path("server"))?)
}

/// Opens the newest point with these flags, and ends that again.
fn open(milvus: &SmallMilvus, flags: &str) -> Result<()> {
    let line = format!(
        "open --config {} --identity {} --listen-etcd 127.0.0.1:0 --listen-s3 127.0.0.1:0 {flags}",
        milvus.path("eyrie.yaml").display(),
        milvus.path("key").display()
    );
    let mut opened = milvus.eyrie.tail(&line.split_whitespace().collect::<Vec<_>>())?;
    opened.wait("opened", |_| true)?;
    opened.stop()
}

/// Founds an archive and a replica, continues them, frees space, restores, and goes on after the restore.
fn live_on(product: Product) -> Result<()> {
    let mut milvus = SmallMilvus::start()?;
    let server = start_server(&milvus, product)?;
    let more = format!(
        "recipients: [{}]\nreplicas: [{{name: far, archive: {}}}]\n{SHORT_RETENTION}\ntail: {{segment-age-ms: 50}}",
        keygen(&milvus)?,
        server.settings("replica")
    );
    milvus.configure_archive(&server.settings("archive"), &more)?;
    (1..=SEGMENTS).try_for_each(|segment| milvus.flush(segment))?;
    // this one is written in parts
    let mut rng = Rng::new(1);
    milvus.write_object(&log_name(1, 1000), (0..20_000_000).map(|_| rng.below(256) as u8).collect::<Vec<u8>>())?;
    milvus.backup_ok("take")?;

    let mut tail = milvus.eyrie.tail(&["tail", "--config", &milvus.path("eyrie.yaml").display().to_string()])?;
    milvus.flush(SEGMENTS + 1)?;
    let revision = milvus.store.revision()?;
    tail.wait("recoverable", |news| news["revision"].as_i64() >= Some(revision))?;
    let second = milvus.backup("tail")?;
    ensure!(second.code != 0 && second.text.contains("--take-over"), "{second:?}");
    tail.stop()?;
    for line in ["verify --read-data", "copy", "check", "verify --read-data --replica far", "drill --identity key"] {
        milvus.backup_ok(line)?;
    }
    open(&milvus, "")?;
    restore(&milvus, "--identity key --replica far", &(1..=SEGMENTS + 1).collect::<Vec<_>>())?;

    // without the first snapshots, retention deletes objects, and moves the rest of their pack
    let kept = [1, 2, SEGMENTS + 1, SEGMENTS + 2, SEGMENTS + 3];
    (3..=SEGMENTS).try_for_each(|segment| milvus.collect_segment(segment))?;
    let between = snapshot_with(&milvus, SEGMENTS + 2)?;
    snapshot_with(&milvus, SEGMENTS + 3)?;
    milvus.backup_ok("verify --read-data")?;
    for at in [revision, between] {
        milvus.backup_ok(&format!("forget --at {at} --yes"))?;
    }
    let mut said = String::new();
    for _ in 0..2 {
        std::thread::sleep(Duration::from_millis(1200));
        said += &milvus.backup_ok("expire")?;
    }
    ensure!(said.contains("pack"), "{said}");
    assert_says!(said, "objects_are_deleted", 116);
    let expired =
        milvus.backup(&format!("restore --identity key --at {revision} --data-dir expired --metadata-only"))?;
    ensure!(expired.code == 2, "{expired:?}");
    milvus.backup_ok("verify --read-data")?;

    fs::rename(milvus.path("bucket"), milvus.path("lost"))?;
    milvus.backup_ok("restore --identity key --data-dir restored --to-bucket bucket")?;
    let lost = files(&milvus.path("lost"))?;
    ensure!(files(&milvus.path("bucket"))?.iter().all(|(name, bytes)| lost.get(name) == Some(bytes)));
    milvus.start_store_on("restored")?;
    milvus.backup_ok("take")?;
    milvus.backup_ok("copy")?;
    restore(&milvus, "--identity key", &kept)?;
    restore(&milvus, "--identity key --replica far", &kept)
}

fn list_names(server: &ObjectServer) -> Result<Vec<String>> {
    let listing = server.request("GET", BUCKET, &[])?;
    Ok(Regex::new("<Key>(.*?)</Key>")?.captures_iter(&listing).map(|found| found[1].to_owned()).collect())
}
