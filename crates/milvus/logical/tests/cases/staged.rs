//! A partition of the archive never joins one that an application has created meanwhile.

use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_logical::ErrorKind;
use eyrie_milvus_logical::archived::ArchivedCollection;
use eyrie_milvus_logical::restore::staged::{RunningMilvus, StagedCollection, StagedRestore, TargetState};
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};
use eyrie_object_storage::progress::Reporter;
use eyrie_test_support::{assert_says, phrase};

use crate::environment::world;

#[tokio::test]
async fn partition_that_is_created_while_binlogs_are_staged_is_left_alone() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    let mut backup = world.create("one").await.unwrap().info.collection_backups.remove(0);
    backup.partition_backups[0].partition_name = "winter".into();
    let source = ArchivedCollection { backup, ..ArchivedCollection::default() };
    let job = StagedCollection {
        partition: Some("winter".into()),
        ..StagedCollection::new(source, CollectionName::new("", "birds"))
    };
    let dir = tempfile::tempdir().unwrap();
    let bucket = BucketConfig::new(BucketUrl::File(dir.path().into()));
    let milvus = RunningMilvus::connect(world.settings.milvus.clone(), &bucket, "", None).await.unwrap();
    let reporter = Reporter::none();

    let mut restore = StagedRestore::begin(&milvus, &job, &reporter).await.unwrap();
    world.fake_milvus.add_partition("birds", "winter");
    let error = restore.complete().await.unwrap_err();

    assert_eq!(error.kind, ErrorKind::Exists, "{error}");
    assert!(restore.abandon(error.kind).await.starts_with(&phrase!("no_collection_changed")));
    assert_eq!(world.fake_milvus.rows()["birds"], 4);
    assert_eq!(milvus.inspect(&job).await.unwrap().0, TargetState::PartitionTaken);

    // Nobody is advised to drop the partition for rows that would be refused afterwards.
    world.fake_milvus.gets_other_vectors("birds");
    assert_says!(milvus.inspect(&job).await.unwrap_err().what(), "schema_differs");
}
