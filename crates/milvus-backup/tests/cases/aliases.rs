//! Aliases of restored and replaced collections.

use eyrie_milvus_backup::create::Format;
use eyrie_milvus_backup::restore::Options;
use futures::TryStreamExt;

use super::newer::world_of_version;
use crate::environment::{World, suffix};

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
