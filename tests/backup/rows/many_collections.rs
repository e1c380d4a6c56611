//! How many requests in a row `recover` waits for, with Milvus's bucket and the archive in a MinIO at a distance.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::distance::Relay;
use eyrie_tests::invented_milvus::{BUCKET, InventedMilvus, describe_bucket};
use eyrie_tests::object_servers::Product;
use eyrie_tests::small_milvus::SmallMilvus;

use crate::backup::heavy::foreign_stores::start_server;

const ROUND_TRIPS_MAX: u64 = 150;
/// So long that a busy machine sends concurrent requests before the first of them is answered.
const ROUND_TRIP: Duration = Duration::from_millis(200);

#[test]
fn heavy_200_collections_are_recovered_in_a_bounded_number_of_round_trips() -> Result<()> {
    lose_store_and_recover(200)
}

#[test]
fn heavy_2000_collections_are_recovered_within_the_same_bound() -> Result<()> {
    lose_store_and_recover(2000)
}

fn lose_store_and_recover(collections: u64) -> Result<()> {
    let mut milvus = SmallMilvus::start()?;
    let server = start_server(&milvus, Product::Minio)?;
    server.request("PUT", BUCKET, &[])?;

    let invented = InventedMilvus::new(collections, collections / 4);
    invented.keys.chunks(100).try_for_each(|keys| milvus.put_keys(keys))?;
    invented.write_files(&milvus.path("bucket"))?;
    fs::write(milvus.path("target.yaml"), describe_bucket(&server, server.address))?;
    let target = format!("s3://{BUCKET}");
    let mut mirror = milvus.eyrie.program("mirror", &["./bucket", &target, "--target-config", "target.yaml"])?;
    let mirrored = mirror.current_dir(milvus.path("")).output()?;
    ensure!(mirrored.status.success(), "{mirrored:?}");

    let relay = Relay::start(server.address, ROUND_TRIP)?;
    let config = format!(
        "source: {{endpoints: [{}]}}\nmilvus: {{bucket: {}, root-path: files, queue: {{type: woodpecker}}}}\n\
         archive: {}\nrecipients: [{}]\n",
        milvus.store.endpoint(),
        describe_bucket(&server, relay.address),
        server.settings_at(relay.address, "archive"),
        crate::backup::replicas::keygen(&milvus)?,
    );
    fs::write(milvus.path("eyrie.yaml"), config)?;
    milvus.backup_ok("take")?;
    milvus.lose_store()?;

    relay.take_round_trips();
    let report = milvus.backup_ok("recover --identity key --store eyrie --data-dir restored --yes")?;
    let round_trips = relay.take_round_trips();

    // ten flushed rows, and ten of the queue
    assert_says!(report, "restored_and_verified");
    assert_says!(report, "rows_of_collection", "c1008", 20);
    println!("{collections} collections: {round_trips} round trips");
    ensure!(round_trips <= ROUND_TRIPS_MAX, "{round_trips} round trips");
    Ok(())
}
