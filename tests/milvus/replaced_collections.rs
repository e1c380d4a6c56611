//! The collections that `restore --replace` leaves can be dropped without being taken for a large loss.

use anyhow::{Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::small_milvus::{SmallMilvus, collection};

#[test]
fn dropping_replaced_collections_is_no_loss_but_dropping_the_one_in_service_is() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let drop_collection = |id| milvus.store.etcdctl_ok(&["del", &format!("by-dev/meta/{}", collection(id, "").0)]);
    milvus.flush(3)?;
    milvus.put(&[7, 8, 9].map(|id| collection(id, &format!("birds_replaced_20261122_12040{id}"))))?;
    milvus.backup_ok("take")?;

    for id in [7, 8, 9] {
        drop_collection(id)?;
    }
    milvus.backup_ok("take")?;
    ensure!(!milvus.backup_ok("restore --metadata-only --data-dir new --dry-run")?.contains("WARNING"));

    milvus.put(&[collection(10, "birds_replaced_20261122_120410")])?;
    drop_collection(1)?;
    milvus.backup("take")?;
    let plan = milvus.backup_ok("restore --metadata-only --data-dir new --dry-run")?;
    assert_says!(plan, "collections_are_lost");
    Ok(())
}
