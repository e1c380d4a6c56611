//! The life of a backup on each kind of object store: init, writes, hold, expire, verify, loss, recover.

use eyrie_tests::backup::ALL_RISKS;
use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::object_servers::{BUCKET, ObjectServer, Product};
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::retention_relay;
use regex::Regex;

use crate::backup::holds::SHORT_RETENTION;
use crate::deployment::heavy::machine::{LIMIT, Machine};

/// Whether the bucket lets an object be replaced and deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Objects {
    Mutable,
    Retained,
}

#[test]
fn milvus_comes_back_from_minio() -> Result<()> {
    tell(Product::Minio, Objects::Mutable)
}

#[test]
fn milvus_comes_back_from_seaweedfs() -> Result<()> {
    tell(Product::SeaweedFs, Objects::Mutable)
}

#[test]
fn milvus_comes_back_from_azurite() -> Result<()> {
    tell(Product::Azurite, Objects::Mutable)
}

#[test]
fn milvus_comes_back_from_fake_gcs() -> Result<()> {
    tell(Product::FakeGcs, Objects::Mutable)
}

#[test]
fn milvus_comes_back_from_a_bucket_that_refuses_to_replace_objects() -> Result<()> {
    tell(Product::FakeGcs, Objects::Retained)
}

fn tell(product: Product, objects: Objects) -> Result<()> {
    let machine = Machine { place: Place::apart()?, dir: tempfile::tempdir()? };
    // The server and the relay must be where the agent is.
    machine.place.enter()?;
    let server = ObjectServer::start(product, &machine.path("server"))?;
    let address = if objects == Objects::Retained { retention_relay::start(server.address)? } else { server.address };
    fs::write(machine.path("archive.yaml"), server.settings_at(address, "archive"))?;

    let milvus = machine.start_milvus()?;
    milvus.session("small", "birds")?;
    let archive = format!("{}://{BUCKET}/archive", product.scheme());
    let init = format!("init --from milvus/configs/milvus.yaml --archive {archive} --archive-config archive.yaml");
    assert_says!(machine.backup(&init, 0)?, "milvus_is_protected");
    let config = machine.path("eyrie-backup/eyrie.yaml");
    let policy = Regex::new("(?m)^retention:.*(\n .*)*")?;
    fs::write(&config, &*policy.replace(&fs::read_to_string(&config)?, SHORT_RETENTION))?;
    assert_says!(machine.backup(&format!("{init} --replace"), 0)?, "milvus_is_protected");

    machine.backup("hold first", 0)?;
    for _ in 0..2 {
        milvus.session("more", "birds")?;
        machine.backup("take", 0)?;
    }
    // longer than the retention's `min-age`
    std::thread::sleep(Duration::from_millis(1200));
    for line in ["expire", "verify --read-data", "expire", "verify --read-data", "drill --at first"] {
        machine.backup(line, 0)?;
    }

    milvus.session("unflushed", "birds")?;
    let rows = milvus.session("digest", "birds")?;
    let has_rows = || machine.backup("history -v", 0).is_ok_and(|history| says!(history, "rows_inserted", 20));
    ensure!(wait_until(LIMIT, has_rows), "{}", machine.backup("history -v", 0)?);
    machine.backup(&format!("acknowledge --risk {ALL_RISKS}"), 0)?;
    machine.backup("status", 0)?;

    machine.end_agent()?;
    drop(milvus);
    for folder in ["etcd", "objects", "rocksmq"] {
        fs::remove_dir_all(machine.path("milvus").join(folder))?;
    }
    machine.backup("recover --yes", 0)?;
    let milvus = machine.start_milvus()?;
    assert_eq!(milvus.session("digest", "birds")?, rows);
    assert_says!(machine.backup(&format!("{init} --continue-archive"), 0)?, "milvus_is_protected");
    milvus.session("flush", "birds")?;
    drop(milvus);
    assert_eq!(machine.start_milvus()?.session("digest", "birds")?, rows);
    Ok(())
}
