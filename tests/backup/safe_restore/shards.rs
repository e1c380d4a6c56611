//! A restore in shards, and the commands that it proposes.

use anyhow::{Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::files::files;

use super::{archived_milvus, follow, refused};

#[test]
fn shards_need_a_fixed_point_and_name_the_last_step() -> Result<()> {
    let milvus = archived_milvus()?;
    let restore = "restore --data-dir new --to-bucket ./new-bucket";
    for flags in ["--at latest --shard 1/2", "--at 1 --shard 0/2", "--at 1 --shard 1/2 --metadata-only"] {
        refused(&milvus, &format!("{restore} {flags}"))?;
    }
    let refusal = refused(&milvus, &format!("{restore} --shard 1/2"))?;
    ensure!(!milvus.path("new-bucket").exists());

    let first = follow(&milvus, &refusal, "--shard 1/2")?;
    assert_says!(first, "shard_is_named", "1/2");
    assert_says!(first, "keep_milvus_stopped");
    follow(&milvus, &refusal.replace("1/2", "2/2"), "--shard 2/2")?;
    ensure!(!milvus.path("new").exists());

    let last = follow(&milvus, &first.replace("--data-dir", "-v --data-dir"), "--data-dir new")?;
    assert_says!(last, "all_shards_done", 2, 2);
    assert_says!(last, "none_copied", 0);
    assert_says!(last, "start_milvus");
    ensure!(!last.contains("enableGarbageCollection"), "{last}");
    ensure!(files(&milvus.path("new-bucket"))? == files(&milvus.path("bucket"))?);
    Ok(())
}
