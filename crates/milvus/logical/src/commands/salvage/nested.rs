//! Finds the [subfolder](eyrie_milvus_formats::local_storage) with the rows of a local storage that had another path once.

use std::path::Path;

use eyrie_milvus_formats::local_storage::may_be_nested;
use eyrie_milvus_formats::{LogKind, ObjectRoot};
use eyrie_object_storage::bucket::Bucket;

/// Folders that are large, or have copies of logs: a logical backup, Milvus's cache and Woodpecker's logs.
const SKIPPED: [&str; 3] = ["binlogs", "cache", "wp"];
/// A segment's folder is named by its collection, its partition and itself.
const SEGMENT_DEPTH: usize = 3;

/// The bucket with the files of each subfolder that has the rows of a segment whose statistics are at the top.
pub(super) fn with_moved_rows(bucket: Bucket) -> Bucket {
    let Some(folder) = bucket.local_folder() else { return bucket };
    let mut subfolders = bucket.subfolders().to_vec();
    let has_rows =
        |subfolder: &str, segment: &str| folder.join(subfolder).join(LogKind::Insert.in_paths()).join(segment).is_dir();

    let statistics = folder.join(LogKind::Stats.in_paths());
    let mut segments = vec![String::new()];
    for _ in 0..SEGMENT_DEPTH {
        segments = segments.iter().flat_map(|above| list_folders(&statistics, above)).collect();
    }
    segments.retain(|segment| !subfolders.iter().any(|subfolder| has_rows(subfolder, segment)));

    let mut pending = if segments.is_empty() { Vec::new() } else { vec![String::new()] };
    while let Some(subfolder) = pending.pop() {
        // one with statistics of its own is a copy, or another Milvus
        let is_root = folder.join(&subfolder).join(LogKind::Stats.in_paths()).exists();
        if !is_root && has_rows(&subfolder, "") && segments.iter().any(|segment| has_rows(&subfolder, segment)) {
            subfolders.push(subfolder);
        } else if !is_root || subfolder.is_empty() {
            pending.extend(list_folders(&folder, &subfolder).into_iter().filter(|path| is_searched(path)));
        }
    }
    bucket.with_subfolders(subfolders, may_be_nested)
}

fn is_searched(path: &str) -> bool {
    !ObjectRoot::has_folders(path.split('/')) && !path.split('/').any(|name| SKIPPED.contains(&name))
}

/// The paths below `top` of the readable folders in `above`, each with a final slash. Links are left out.
fn list_folders(top: &Path, above: &str) -> Vec<String> {
    let entries = std::fs::read_dir(top.join(above)).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    folders.filter_map(|entry| Some(format!("{above}{}/", entry.file_name().to_str()?))).collect()
}

#[cfg(test)]
mod tests {
    use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};

    use super::*;

    #[tokio::test]
    async fn rows_are_found_below_an_earlier_path_but_not_in_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let real = Bucket::open(&BucketConfig::new(BucketUrl::File(dir.path().to_owned()))).unwrap();
        for name in [
            "stats_log/1/2/3/100/8",
            "srv/old/insert_log/1/2/3/0/9",
            "replica/stats_log/1/2/3/100/8",
            "replica/insert_log/1/2/3/0/9",
            "backup/one/binlogs/insert_log/1/2/3/0/9",
        ] {
            real.put(name, name).await.unwrap();
        }

        let bucket = with_moved_rows(real.with_subfolders(vec![String::new()], may_be_nested));

        assert_eq!(bucket.subfolders(), ["", "srv/old/"]);
        assert_eq!(bucket.read("insert_log/1/2/3/0/9").await.unwrap(), "srv/old/insert_log/1/2/3/0/9");
    }
}
