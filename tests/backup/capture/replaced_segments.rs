//! A restore leaves out what Milvus would only delete, together with its keys.

use anyhow::{Result, ensure};
use eyrie_tests::files;
use eyrie_tests::small_milvus::{DROPPED, SmallMilvus, log_name};

use super::{assert_restores_bucket, restore};

/// Segment 1 is live. Segment 2 was dropped before the first backup.
fn backed_up_with_replaced() -> Result<SmallMilvus> {
    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    milvus.flush(2)?;
    milvus.put_segment(2, DROPPED)?;
    milvus.backup_ok("take")?;
    Ok(milvus)
}

fn count_keys_of_replaced(milvus: &mut SmallMilvus, data_dir: &str) -> Result<usize> {
    milvus.start_store_on(data_dir)?;
    let keys = milvus.store.etcdctl_ok(&["get", "--prefix", "--keys-only", "by-dev/meta/datacoord-meta/"])?;
    ensure!(keys.contains("/s/1/2/1"), "{keys}");
    Ok(keys.lines().filter(|key| key.contains("/1/2/2")).count())
}

#[test]
fn a_replaced_segment_is_left_out_with_its_keys() -> Result<()> {
    let mut milvus = backed_up_with_replaced()?;
    let plan = milvus.backup_ok("restore --data-dir new --to-bucket ./new-objects --dry-run -v")?;
    ensure!(plan.contains("left out: 2 of replaced segments"), "{plan}");
    let bucket = restore(&milvus, "")?;

    let restored: Vec<String> = files::files(&bucket)?.into_keys().collect();
    ensure!(restored == [log_name(1, 1000), log_name(1, 1001)], "{restored:?}");
    ensure!(count_keys_of_replaced(&mut milvus, &bucket.with_file_name("data").to_string_lossy())? == 0);
    Ok(())
}

#[test]
fn keys_that_stay_keep_their_objects() -> Result<()> {
    let mut milvus = backed_up_with_replaced()?;
    assert_restores_bucket(&milvus, "--verbatim")?;

    milvus.backup_ok("restore --objects-only --to-bucket ./objects")?;
    ensure!(files::files(&milvus.path("objects"))? == files::files(&milvus.path("bucket"))?);

    milvus.backup_ok("restore --metadata-only --data-dir beside-bucket")?;
    ensure!(count_keys_of_replaced(&mut milvus, "beside-bucket")? == 2);
    Ok(())
}

#[test]
fn a_bucket_that_has_the_replaced_objects_already_is_accepted() -> Result<()> {
    let milvus = backed_up_with_replaced()?;
    milvus.backup_ok("restore --objects-only --to-bucket ./objects")?;
    milvus.backup_ok("restore --data-dir new --to-bucket ./objects").map(drop)
}
