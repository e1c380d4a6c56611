//! Imports of Milvus 3.0, whose rows count as written at their commit.

use eyrie_milvus_formats::logical::meta_files::FULL;
use eyrie_milvus_formats::logical::{BackupName, MetaFiles};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_logical::create::{self, Format};
use eyrie_milvus_logical::restore::Options;
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_text::ArchiveFlags;

use super::newer::rows;
use crate::environment::{record_warnings, suffix, world_of_version};
use crate::fake_milvus::{NOW, Segment};

#[tokio::test]
async fn a_delete_from_before_the_commit_leaves_an_imported_row() {
    let world = world_of_version("v3.0.0").await;
    let imported = Segment { logs: vec![rows(0..3)], deletes: vec![(0, 20), (1, 40)] };
    world.fake_milvus.add_segments("birds", &[imported]).await;
    // An export of the archive has the time of the commit.
    let mut info = world.created_as("one", Format::Binlog).await.info;
    info.collection_backups[0].partition_backups[0].segment_backups[0].commit_timestamp = 30;
    let name = BackupName::parse("one").unwrap();
    let bucket = world.clients.store.bucket();
    bucket.delete(&name.manifest()).await.unwrap();
    bucket.put(&name.meta(FULL), MetaFiles::of(&info).full).await.unwrap();

    let restored = world.restore("one", &suffix("_r")).await.unwrap();

    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(world.fake_milvus.came("birds_r"), [0, 2].map(|key| (PrimaryKey::Number(key), 10)));
}

#[tokio::test]
async fn a_row_whose_key_the_collection_has_is_left_out() {
    let world = world_of_version("v3.0.0").await;
    world.fake_milvus.add_segments("birds", &[Segment { logs: vec![rows(1..3)], deletes: Vec::new() }]).await;
    world.created_as("one", Format::Binlog).await;
    world.fake_milvus.add("birds", &[]).await;
    world.fake_milvus.index_and_load("birds");
    world.fake_milvus.insert_now("birds", 2, 99);

    let restored = world.restore("one", &Options { skip_create_collection: true, ..Options::default() }).await.unwrap();

    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    let expected = [(1, NOW), (2, 99)].map(|(key, time)| (PrimaryKey::Number(key), time));
    assert_eq!(world.fake_milvus.came("birds"), expected);
}

#[tokio::test]
async fn a_resumed_import_must_add_the_rows_that_the_first_run_has_selected() {
    for is_blind in [false, true] {
        let world = world_of_version("v3.0.0").await;
        world.fake_milvus.add_segments("birds", &[Segment { logs: vec![rows(1..3)], deletes: Vec::new() }]).await;
        world.created_as("one", Format::Binlog).await;
        world.fake_milvus.add("birds", &[]).await;
        world.fake_milvus.index_and_load("birds");
        world.fake_milvus.insert_now("birds", 2, 99);
        world.fake_milvus.goes_blind(is_blind);
        let options = Options { skip_create_collection: true, ..Options::default() };
        world.fake_milvus.withhold_import_states(true);
        assert_eq!(world.restore("one", &options).await.unwrap().failed.len(), 1);
        world.fake_milvus.withhold_import_states(false);

        let failed = world.restore("one", &options).await.unwrap().failed;

        assert_eq!(failed.len(), usize::from(is_blind), "{failed:?}");
        assert!(failed.iter().all(|(_, failure)| says!(failure.what(), "expected_rows", 1)), "{failed:?}");
    }
}

#[tokio::test]
async fn an_import_that_milvus_has_forgotten_is_not_repeated() {
    let world = world_of_version("v3.0.0").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.created_as("one", Format::Binlog).await;
    world.fake_milvus.withhold_import_states(true);
    assert_eq!(world.restore("one", &suffix("_r")).await.unwrap().failed.len(), 1);
    world.fake_milvus.withhold_import_states(false);
    world.fake_milvus.forget_imports();

    for _ in 0..2 {
        assert_eq!(world.restore("one", &suffix("_r")).await.unwrap().failed.len(), 1);
        assert_eq!(world.fake_milvus.rows()["birds_r"], 4);
    }

    let restored = world.restore("one", &Options { drop_exist_collection: true, ..suffix("_r") }).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(world.fake_milvus.rows()["birds_r"], 4);
}

#[tokio::test]
async fn a_forgotten_import_into_an_existing_collection_is_repeated_in_a_new_one() {
    let world = world_of_version("v3.0.0").await;
    world.fake_milvus.add_segments("birds", &[Segment { logs: vec![rows(1..3)], deletes: Vec::new() }]).await;
    world.created_as("one", Format::Binlog).await;
    world.fake_milvus.add("birds", &[]).await;
    world.fake_milvus.forget_imports_at_once();

    let options = Options { skip_create_collection: true, ..Options::default() };
    let failed = world.restore("one", &options).await.unwrap().failed;

    assert!(failed[0].1.next_step(ArchiveFlags::NONE).ends_with("without --skip_create_collection"), "{failed:?}");
}

#[tokio::test]
async fn a_restore_commits_its_imports_where_milvus_does_not() {
    let world = world_of_version("v3.0.0").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.created_as("one", Format::Binlog).await;
    world.fake_milvus.replicate();

    let restored = world.restore("one", &suffix("_r")).await.unwrap();

    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(world.fake_milvus.asked()[0].options["auto_commit"], "false");
    assert_eq!(world.fake_milvus.rows()["birds_r"], 4);
}

#[tokio::test]
async fn a_backup_leaves_out_an_uncommitted_import_or_warns_that_it_cannot() {
    for (path, row_count, warning) in [
        ("", 3, "hidden_rows_are_left_out"),
        ("/absent", 7, "may_have_hidden_rows"),
        ("/other", 7, "api_of_another_milvus"),
    ] {
        let mut world = world_of_version("v3.0.0").await;
        world.settings.milvus.management = format!("{}{path}", world.settings.milvus.rest);
        world.fake_milvus.add("birds", &[(4, 0), (3, 0)]).await;
        world.fake_milvus.leave_uncommitted(7);
        let (reporter, warnings) = record_warnings();

        let options = create::Options::default();
        let created = create::create(&world.clients, &world.settings, &options, &reporter).await.unwrap();

        assert_eq!(created.info.collection_backups[0].rows(), row_count);
        let warnings = warnings.lock().unwrap();
        let of_import = warnings.iter().find(|text| text.starts_with(&phrase!("import_is_named", 7)));
        assert_says!(of_import.unwrap_or_else(|| panic!("{warnings:?}")), warning);
    }
}
