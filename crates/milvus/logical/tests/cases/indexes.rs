//! Indexes that a restore creates.

use eyrie_api::milvus::KeyValuePair;
use eyrie_milvus_logical::ErrorKind;
use eyrie_milvus_logical::create::Format;
use eyrie_milvus_logical::restore::Options;

use crate::environment::{suffix, world_of_version};

#[tokio::test]
async fn a_rejected_index_costs_no_rows_and_the_next_run_creates_it_with_its_altered_properties() {
    let world = world_of_version("v2.6.20").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.fake_milvus.index_and_load("birds");
    world.fake_milvus.alter_index_now("birds", vec![KeyValuePair { key: "mmap.enabled".into(), value: "true".into() }]);
    world.created_as("one", Format::Binlog).await;
    let options = Options { rebuild_index: true, ..suffix("_a") };

    world.fake_milvus.refuse_indexes(true);
    for _ in 0..2 {
        assert_eq!(world.restore("one", &options).await.unwrap().failed[0].1.kind, ErrorKind::Unfinished);
        assert_eq!(world.fake_milvus.rows()["birds_a"], 4);
    }

    world.fake_milvus.refuse_indexes(false);
    assert!(world.restore("one", &options).await.unwrap().failed.is_empty());
    assert_eq!(world.fake_milvus.indexes("birds_a"), world.fake_milvus.indexes("birds"));
}

#[tokio::test]
async fn unnamed_json_index_is_restored_with_its_path() {
    let world = world_of_version("v2.6.12").await;
    world.fake_milvus.add("birds", &[(4, 0)]).await;
    world.fake_milvus.index_and_load("birds");
    world.fake_milvus.add_json_index("birds");
    world.created_as("one", Format::Binlog).await;

    for (name, use_auto_index, of_vectors) in [
        ("_a", false, "vector index_type=FLAT metric_type=L2"),
        ("_b", true, "vector metric_type=L2 index_type=AUTOINDEX"),
    ] {
        let options = Options { rebuild_index: true, use_auto_index, ..suffix(name) };
        let restored = world.restore("one", &options).await.unwrap();

        assert!(restored.failed.is_empty(), "{:?}", restored.failed);
        let of_json = r#"meta index_type=INVERTED json_path=meta["price"]"#;
        assert_eq!(world.fake_milvus.indexes(&format!("birds{name}")), [of_vectors, of_json]);
    }
}
