//! Grants that Milvus refuses in bulk, or altogether.

use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_logical::{create, restore};
use eyrie_object_storage::progress::Reporter;
use eyrie_test_support::assert_says;

use crate::environment::{World, suffix, world_of_version};

/// A backup `one` with a collection and a role with these privileges, which Milvus has lost since.
async fn world_with_grants(privileges: &[&str]) -> World {
    let world = world_of_version("v2.6.3").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.fake_milvus.set_role("keeper", privileges);
    let options = create::Options { name: BackupName::parse("one").ok(), rbac: true, ..create::Options::default() };
    create::create(&world.clients, &world.settings, &options, &Reporter::none()).await.unwrap();
    world.fake_milvus.set_role("other", &[]);
    world
}

#[tokio::test]
async fn the_privilege_for_everything_is_granted_singly() {
    let world = world_with_grants(&["*", "Search"]).await;

    world.restore("one", &restore::Options { rbac: true, ..suffix("_r") }).await.unwrap();

    assert_eq!(world.fake_milvus.privileges(), ["*", "Search"]);
}

#[tokio::test]
async fn refused_grant_costs_no_collection_and_no_other_grant() {
    let world = world_with_grants(&["Query", "Unknown", "Search"]).await;

    let error = world.restore("one", &restore::Options { rbac: true, ..suffix("_r") }).await.unwrap_err();

    assert_says!(error.what(), "grant_is_named", "Unknown", "*", "keeper");
    assert_eq!(world.fake_milvus.privileges(), ["Query", "Search"]);
    assert_eq!(world.fake_milvus.rows()["birds_r"], 4);
}
