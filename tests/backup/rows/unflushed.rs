//! The round trips and the memory of `open` with many unflushed rows, from an encrypted archive at a distance.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_tests::distance::Relay;
use eyrie_tests::invented_milvus::{BUCKET, CHANNELS, InventedMilvus, describe_bucket};
use eyrie_tests::object_servers::{ObjectServer, Product};
use eyrie_tests::small_milvus::SmallMilvus;

use crate::backup::heavy::foreign_stores::start_server;

const ROUND_TRIPS_MAX: u64 = 40;
const PEAK_MEGABYTES_MAX: u64 = 256;
/// So long that a busy machine sends concurrent requests before the first of them is answered.
const ROUND_TRIP: Duration = Duration::from_millis(200);
/// 400 rows of 768 floats.
const INSERT_LEN: usize = 1_200_000;

#[test]
fn heavy_24_mb_of_unflushed_rows_are_opened_in_bounded_round_trips_and_memory() -> Result<()> {
    back_up_and_open(20)
}

#[test]
fn heavy_240_mb_of_unflushed_rows_are_opened_within_the_same_bounds() -> Result<()> {
    back_up_and_open(200)
}

fn back_up_and_open(inserts: u64) -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let server = start_server(&milvus, Product::Minio)?;
    write_milvus(&milvus, &server, inserts)?;

    let recipient = crate::backup::replicas::keygen(&milvus)?;
    let configure = |archive: String| {
        let config = format!(
            "source: {{endpoints: [{}]}}\nmilvus: {{bucket: {}, root-path: files, queue: {{type: woodpecker}}}}\n\
             archive: {archive}\nrecipients: [{recipient}]\n",
            milvus.store.endpoint(),
            describe_bucket(&server, server.address),
        );
        fs::write(milvus.path("eyrie.yaml"), config)
    };
    configure(server.settings("archive"))?;
    milvus.backup_ok("take")?;

    let relay = Relay::start(server.address, ROUND_TRIP)?;
    configure(server.settings_at(relay.address, "archive"))?;
    let [config, key, kept] = ["eyrie.yaml", "key", "opened"].map(|name| milvus.path(name).display().to_string());
    let command = ["open", "--config", &config, "--identity", &key, "--keep", &kept];
    let addresses = ["--listen-etcd", "127.0.0.1:0", "--listen-s3", "127.0.0.1:0"];
    let mut open = milvus.eyrie.tail(&[&command[..], &addresses[..]].concat())?;
    open.wait("opened", |_| true)?;
    let round_trips = relay.take_round_trips();
    let peak_megabytes = open.read_peak_memory_bytes()? / 1_000_000;

    let mut rebuilt_len = 0;
    for file in fs::read_dir(milvus.path("opened/bucket/blobs"))? {
        rebuilt_len += file?.metadata()?.len();
    }
    println!("{inserts} inserts: {round_trips} round trips, {peak_megabytes} MB");
    ensure!(rebuilt_len > inserts * INSERT_LEN as u64, "the rebuilt log has only {rebuilt_len} bytes");
    ensure!(round_trips <= ROUND_TRIPS_MAX, "{round_trips} round trips");
    ensure!(peak_megabytes <= PEAK_MEGABYTES_MAX, "{peak_megabytes} MB");
    Ok(())
}

/// Writes the keys into the store, and Woodpecker's logs into the server's bucket.
fn write_milvus(milvus: &SmallMilvus, server: &ObjectServer, inserts: u64) -> Result<()> {
    let invented = InventedMilvus::new(CHANNELS, CHANNELS).with_large_inserts(inserts, INSERT_LEN)?;
    invented.keys.chunks(100).try_for_each(|keys| milvus.put_keys(keys))?;
    invented.write_files(&milvus.path("bucket"))?;

    server.request("PUT", BUCKET, &[])?;
    fs::write(milvus.path("target.yaml"), describe_bucket(server, server.address))?;
    let target = format!("s3://{BUCKET}");
    let mut mirror = milvus.eyrie.program("mirror", &["./bucket", &target, "--target-config", "target.yaml"])?;
    let mirrored = mirror.current_dir(milvus.path("")).output()?;
    ensure!(mirrored.status.success(), "{mirrored:?}");
    Ok(fs::remove_dir_all(milvus.path("bucket"))?)
}
