//! Backups and restores by a user who may not see everything.

use eyrie_milvus_logical::restore::Options;
use eyrie_test_support::assert_says;

use crate::environment::{RestClient, served, world, world_in, world_of_version};

#[tokio::test]
async fn backup_by_a_user_who_may_not_see_every_collection_warns() {
    let mut world = world().await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.settings.milvus.user = Some("warden".into());

    assert_says!(world.collect_warnings("all", "").await, "collections_may_be_hidden", "warden");
    assert_says!(world.collect_warnings("database", "default.*").await, "collections_may_be_hidden", "warden");
    assert_eq!(world.collect_warnings("named", "birds").await, "");

    world.fake_milvus.add_admin("warden");
    assert_eq!(world.collect_warnings("admin", "").await, "");
}

#[tokio::test]
async fn backup_through_the_rest_interface_has_the_warning() {
    let mut world = world_in("privileges").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.settings.milvus.user = Some("warden".into());
    let api = RestClient::new(served(&world, None).await);

    let (_, made) = api.post("/create", r#"{"backup_name":"one"}"#).await;

    assert_says!(made["data"]["warnings"][0].as_str().unwrap(), "collections_may_be_hidden", "warden");
}

#[tokio::test]
async fn database_without_privileges_is_left_out_with_a_warning() {
    let world = world_of_version("v2.6.20").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.fake_milvus.add_denied_database("zoo");

    assert_says!(world.collect_warnings("one", "").await, "database_is_left_out", "zoo");
    world.assert_sound("one").await;
}

#[tokio::test]
async fn hidden_collection_is_not_called_an_alias() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.create("one").await.unwrap();
    world.fake_milvus.hide_collection("birds");

    let error = world.restore("one", &Options::default()).await.unwrap_err();

    assert_says!(error.what(), "target_is_hidden", "default.birds");
}
