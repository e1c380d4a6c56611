//! Backups that lack a field's binlogs, or have damaged ones, neither count as complete nor replace a collection.

use eyrie_milvus_client::Milvus;
use eyrie_milvus_formats::logical::{BackupName, MetaFiles};
use eyrie_milvus_logical::store::State;
use eyrie_milvus_logical::{ErrorKind, restore, verify};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use eyrie_test_support::{assert_says, phrase};
use eyrie_text::ArchiveFlags;
use futures::TryStreamExt;

use crate::environment::{World, world};

#[tokio::test]
async fn collection_without_its_vectors_is_reported_as_missing() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    for key in vector_logs(&world.clients.storage).await {
        world.clients.storage.delete(&key).await.unwrap();
    }
    world.fake_milvus.add("fish", &[(4, 0)]).await;

    let created = world.create("one").await.unwrap();

    assert_eq!(world.states().await, [("one".to_owned(), State::Partial(vec!["default.birds".into()]))]);
    assert_says!(created.failed[0].why, "field_lacks_binlogs", "vector");
}

#[tokio::test]
async fn existing_backup_without_vectors_fails_verification_and_drops_nothing() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    let mut info = world.create("one").await.unwrap().info;

    // As another program writes it: no manifest, and metadata that names only what was there.
    let name = BackupName::parse("one").unwrap();
    let bucket = world.clients.store.bucket();
    info.collection_backups[0].partition_backups[0].segment_backups[0].binlogs.retain(|field| field.field_id != 101);
    bucket.delete(&name.manifest()).await.unwrap();
    for (file, bytes) in MetaFiles::of(&info).files() {
        bucket.put(&name.meta(file), bytes.to_vec()).await.unwrap();
    }

    assert_replacement_is_refused(&world, &phrase!("field_lacks_binlogs", "vector")).await;
}

#[tokio::test]
async fn damaged_binlog_of_the_right_length_drops_nothing() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.create("one").await.unwrap();

    let bucket = world.clients.store.bucket();
    let key = vector_logs(bucket).await.remove(0);
    let len = bucket.read(&key).await.unwrap().len();
    bucket.put(&key, vec![0; len]).await.unwrap();

    assert_replacement_is_refused(&world, &phrase!("checksum_differs")).await;
}

#[tokio::test]
async fn collection_is_dropped_for_a_doubtful_column_group_only_if_milvus_imports_it() {
    for is_accepted in [false, true] {
        let mut world = world().await;
        world.fake_milvus.add("birds", &[(4, 0)]).await;
        let mut info = world.create("one").await.unwrap().info;

        let name = BackupName::parse("one").unwrap();
        let bucket = world.clients.store.bucket();
        let segment = &mut info.collection_backups[0].partition_backups[0].segment_backups[0];
        segment.storage_version = 2;
        segment.binlogs.retain(|field| field.field_id != 101);
        for key in vector_logs(bucket).await.into_iter().chain([name.manifest()]) {
            bucket.delete(&key).await.unwrap();
        }
        for (file, bytes) in MetaFiles::of(&info).files() {
            bucket.put(&name.meta(file), bytes.to_vec()).await.unwrap();
        }
        world.fake_milvus.has_version("v2.6.10");
        world.settings.milvus.rest = world.fake_milvus.serve_rest().await;
        world.clients.milvus = Milvus::connect(&world.settings.milvus).await.unwrap();

        let id = world.fake_milvus.stored("birds").0;
        if !is_accepted {
            world.fake_milvus.requires_vector_folders();
        }
        let options = restore::Options { drop_exist_collection: true, ..restore::Options::default() };
        assert_eq!(world.restore("one", &options).await.unwrap().failed.is_empty(), is_accepted);
        assert_eq!(world.fake_milvus.stored("birds").0 != id, is_accepted);
        assert_eq!(world.fake_milvus.rows(), [("birds".to_owned(), 4)].into());
    }
}

async fn vector_logs(bucket: &Bucket) -> Vec<String> {
    let keys: Vec<String> = bucket.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
    keys.into_iter().filter(|key| key.contains("/101/")).collect()
}

/// Asserts that a restore keeps the collection, and that the verification which it proposes names the same fault.
async fn assert_replacement_is_refused(world: &World, fault: &str) {
    let before = world.fake_milvus.rows();
    let options = restore::Options { drop_exist_collection: true, ..restore::Options::default() };
    let error = world.restore("one", &options).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Damaged);
    assert!(error.what().contains(fault) && error.next_step(ArchiveFlags::NONE).contains("verify -n one"), "{error}");
    assert_eq!(world.fake_milvus.rows(), before);

    let name = BackupName::parse("one").unwrap();
    let verified = verify::verify(&world.clients.store, &name, true, &Reporter::none()).await.unwrap();
    assert!(verified.faults.iter().any(|line| line.contains(fault)), "{:?}", verified.faults);
}
