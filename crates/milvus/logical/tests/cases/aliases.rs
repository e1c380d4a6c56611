//! Aliases of restored and replaced collections.

use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_logical::create::Format;
use eyrie_milvus_logical::restore::{self, Options};
use eyrie_test_support::assert_says;
use futures::TryStreamExt;

use crate::environment::{World, suffix, world_of_version};

/// A backup `one` of `birds` with the alias `old`. The collection has got the alias `new` since.
async fn world_with_aliases(version: &str, format: Format) -> World {
    let world = world_of_version(version).await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.fake_milvus.set_alias("old", "birds");
    world.created_as("one", format).await;
    world.fake_milvus.set_alias("new", "birds");
    world
}

fn replacing() -> Options {
    Options { drop_exist_collection: true, ..Options::default() }
}

#[tokio::test]
async fn aliases_of_a_replaced_collection_lead_to_the_new_one() {
    for (version, format) in [("v2.3.5", Format::Binlog), ("v2.6.12", Format::Binlog), ("v3.0.1", Format::Auto)] {
        let world = world_with_aliases(version, format).await;
        let before = world.fake_milvus.resolve("birds");

        let restored = world.restore("one", &replacing()).await.unwrap();

        assert!(restored.failed.is_empty(), "{version}: {:?}", restored.failed);
        let after = world.fake_milvus.resolve("birds");
        assert_ne!(after, before);
        assert_eq!([world.fake_milvus.resolve("old"), world.fake_milvus.resolve("new")], [after; 2], "{version}");
        let journal = world.clients.store.bucket().list("one/eyrie/restores/").try_collect::<Vec<_>>().await;
        assert_eq!(journal.unwrap(), [], "{version}");
    }
}

#[tokio::test]
async fn aliases_survive_a_failed_replacement() {
    let world = world_with_aliases("v2.6.12", Format::Binlog).await;
    let before = world.fake_milvus.resolve("birds");
    world.fake_milvus.goes_blind(true);
    assert_eq!(world.restore("one", &replacing()).await.unwrap().failed.len(), 1);
    assert_eq!(world.fake_milvus.resolve("new"), before);

    world.fake_milvus.goes_blind(false);
    assert!(world.restore("one", &replacing()).await.unwrap().failed.is_empty());
    assert_eq!(world.fake_milvus.resolve("new"), Some(world.fake_milvus.stored("birds").0));
}

#[tokio::test]
async fn alias_of_another_collection_is_not_taken() {
    let world = world_with_aliases("v2.3.5", Format::Binlog).await;

    assert!(world.restore("one", &suffix("_r")).await.unwrap().failed.is_empty());

    assert_eq!(world.fake_milvus.resolve("old"), Some(world.fake_milvus.stored("birds").0));
}

#[tokio::test]
async fn a_moved_alias_is_restored_to_the_collection_that_had_it_last() {
    let world = world_with_aliases("v2.6.20", Format::Binlog).await;
    world.fake_milvus.add("fish", &[(4, 0)]).await;
    world.created_as("two", Format::Binlog).await;
    world.fake_milvus.set_alias("old", "fish");
    world.created_as("three", Format::Binlog).await;
    world.fake_milvus.drop_aliases();

    assert!(world.restore("three", &suffix("_r")).await.unwrap().failed.is_empty());

    let resolve = |name| world.fake_milvus.resolve(name).unwrap();
    assert_eq!([resolve("old"), resolve("new")], [resolve("fish_r"), resolve("birds_r")]);
}

#[tokio::test]
async fn a_user_who_may_not_list_aliases_gets_those_of_the_cache_and_a_warning() {
    let world = world_with_aliases("v2.6.20", Format::Binlog).await;
    world.fake_milvus.denies_listing_aliases();

    let warnings = world.collect_warnings("two", "").await;

    assert_says!(warnings, "aliases_may_be_outdated", "default.birds");
    world.fake_milvus.drop_aliases();
    assert!(world.restore("two", &suffix("_r")).await.unwrap().failed.is_empty());
    assert_eq!(world.fake_milvus.resolve("old"), Some(world.fake_milvus.stored("birds_r").0));
}

#[tokio::test]
async fn a_target_name_that_is_an_alias_is_refused_by_the_dry_run() {
    let world = world_with_aliases("v2.6.20", Format::Binlog).await;
    world.fake_milvus.set_alias("birds_r", "birds");

    let name = BackupName::parse("one").unwrap();
    let error = restore::plan(&world.clients, &world.settings, &name, &suffix("_r")).await.unwrap_err();

    assert_says!(error.what(), "target_is_an_alias", "default.birds_r", "birds");
}
