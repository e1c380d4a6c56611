//! A verification in shards reads every file once, and records nothing unless all shards belong together.

use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded;
use eyrie_capture::maintenance::requests;
use eyrie_capture::maintenance::verify::shards::{finish, verify_shard};
use eyrie_catalog::record::Depth;
use eyrie_catalog::{Revision, Shard, names};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::testing::faults::FaultInjector;
use eyrie_test_support::assert_says;

use super::pack_upkeep::flip;
use crate::common::days::{add_day, aged, assert_intact};
use crate::common::open_without_keys;
use crate::common::sample::{contents, copy_of};

#[tokio::test]
async fn the_shards_read_each_file_once_and_the_final_step_none() {
    let (sample, _) = aged().await;
    let is_data = |name: &str| {
        [names::FULL, names::TAIL, names::OBJECTS, names::PACKS].iter().any(|folder| name.starts_with(folder))
    };
    let files: Vec<String> = contents(&sample.bucket).await.into_keys().filter(|name| is_data(name)).collect();

    let (bucket, faults) = FaultInjector::over(&sample.bucket);
    run_shards(&bucket, &[1, 2, 3]).await;
    let report = finish(&unguarded::open(&bucket), 3, &Reporter::none()).await.unwrap();
    let reads = faults.log().into_iter().filter(|call| call.action == Action::Read && is_data(&call.key));
    let mut read: Vec<String> = reads.map(|call| call.key).collect();
    read.sort();
    assert_eq!(read, files);
    assert!(report.is_well() && report.verdicts.iter().all(|result| result.ok && result.depth == Depth::Data));
}

#[tokio::test]
async fn the_result_has_the_damage_of_all_shards_and_ends_at_the_oldest_state() {
    let (mut sample, [.., pack]) = aged().await;
    flip(&sample.bucket, &pack, 5).await;
    flip(&sample.bucket, "objects/files/day-2", 5).await;
    run_shards(&sample.bucket, &[1]).await;
    add_day(&mut sample, 6).await;
    run_shards(&sample.bucket, &[2, 3]).await;
    assert_says!(refusal(&sample.bucket).await, "shard_is_outdated", "1/3");

    run_shards(&sample.bucket, &[1]).await;
    sample.cut(81, 85).await;
    sample.full(85).await;
    run_shards(&sample.bucket, &[2]).await;
    let report = finish(&unguarded::open(&sample.bucket), 3, &Reporter::none()).await.unwrap();
    assert_eq!(report.damaged_objects(), ["files/day-2", "d1"]);
    let (newest, earlier) = report.verdicts.split_last().unwrap();
    assert_eq!(newest.depth, Depth::Structure);
    assert!(earlier.iter().all(|result| result.depth == Depth::Data && result.up_to == Revision(80)));
}

#[tokio::test]
async fn results_that_are_missing_used_or_of_another_history_are_refused() {
    let (mut sample, _) = aged().await;
    let earlier = contents(&sample.bucket).await;
    let earlier_catalog = sample.catalog.clone();
    sample.cut(71, 72).await;
    run_shards(&sample.bucket, &[1, 3]).await;
    assert_says!(refusal(&sample.bucket).await, "shard_has_not_run", 1, 3, "2/3");

    run_shards(&sample.bucket, &[2]).await;
    let mut set_back = earlier;
    set_back.extend(contents(&sample.bucket).await.into_iter().filter(|(name, _)| name.starts_with("shards/")));
    requests::record(&open_without_keys(&sample.bucket), assert_intact(&sample.bucket).await.records()).await.unwrap();
    assert_says!(refusal(&sample.bucket).await, "incomplete_shards_are_counted", 3, 3);

    (sample.bucket, sample.catalog) = (copy_of(&set_back).await, earlier_catalog);
    assert_says!(refusal(&sample.bucket).await, "shard_read_newer_state");
    sample.cut(71, 75).await;
    assert_says!(refusal(&sample.bucket).await, "shard_read_another_history");
}

async fn run_shards(bucket: &Bucket, numbers: &[u32]) {
    for number in numbers {
        let shard = Shard { number: *number, count: 3 };
        assert!(verify_shard(&unguarded::open(bucket), shard, &Reporter::none()).await.unwrap().1);
    }
}

async fn refusal(bucket: &Bucket) -> String {
    finish(&unguarded::open(bucket), 3, &Reporter::none()).await.unwrap_err().to_string()
}
