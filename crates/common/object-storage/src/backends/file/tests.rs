//! Tests of folders with links, concurrent changes and I/O errors.

use std::os::unix::fs::{PermissionsExt, symlink};

use eyrie_test_support::assert_says;
use futures::TryStreamExt;

use crate::ErrorKind;
use crate::bucket::{Bucket, BucketConfig, BucketUrl, ByteRange, Listed};

fn folder() -> (tempfile::TempDir, Bucket) {
    let dir = tempfile::tempdir().unwrap();
    let bucket = Bucket::at(dir.path().join("root").to_str().unwrap()).unwrap();
    (dir, bucket)
}

#[tokio::test]
async fn reads_that_bypass_the_page_cache_return_any_range() {
    let dir = tempfile::tempdir().unwrap();
    let config = BucketConfig { bypass_page_cache: true, ..BucketConfig::new(BucketUrl::File(dir.path().into())) };
    let bucket = Bucket::open(&config).unwrap();
    let len = (3 << 20) + 777;
    let content: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
    std::fs::write(dir.path().join("large"), &content).unwrap();
    let file = std::fs::File::open(dir.path().join("large")).unwrap();
    file.sync_all().unwrap();
    for range in [0..len, 0..2 << 20, 1 << 20..len, 5..(2 << 20) + 9, len - 1..len] {
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        let reading = bucket.read_stream("large", range.start as u64..range.end as u64).await.unwrap();
        let read: Vec<_> = reading.bytes.try_collect().await.unwrap();
        assert!(read.concat() == content[range.clone()], "{range:?}");
    }
}

#[tokio::test]
async fn a_folder_is_a_bucket() {
    let (dir, bucket) = folder();
    crate::testing::conformance::run(&bucket).await;
    crate::testing::conformance::a_folder_refuses_what_is_no_path(&bucket).await;
    let left: Vec<_> = walk(dir.path()).into_iter().filter(|name| name.contains(".eyrie-")).collect();
    assert_eq!(left, Vec::<String>::new(), "temporary files must be gone");
}

#[tokio::test]
async fn links_lead_nowhere() {
    let (dir, bucket) = folder();
    bucket.put("inside/x", "x").await.unwrap();
    let outside = dir.path().join("outside");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("secret"), "secret").unwrap();
    let root = dir.path().join("root");
    symlink(&outside, root.join("door")).unwrap();
    symlink(outside.join("secret"), root.join("window")).unwrap();

    for key in ["door/secret", "window"] {
        assert_eq!(bucket.read(key).await.unwrap_err().kind, ErrorKind::Config, "{key}");
        assert_eq!(bucket.delete(key).await.unwrap_err().kind, ErrorKind::Config, "{key}");
    }
    assert_eq!(bucket.put("door/new", "x").await.unwrap_err().kind, ErrorKind::Config);
    assert_eq!(bucket.create("door/new", "x").await.unwrap_err().kind, ErrorKind::Config);
    // A write replaces the link itself, not what it points to.
    bucket.put("window", "mine").await.unwrap();
    assert_eq!(std::fs::read_to_string(outside.join("secret")).unwrap(), "secret");
    assert_eq!(walk(&outside), ["secret"]);

    let listed: Vec<_> = bucket.list_all("").try_collect().await.unwrap();
    let odd = listed
        .iter()
        .filter_map(|item| if let Listed::Unsupported { name, .. } = item { Some(name.as_str()) } else { None });
    assert_eq!(odd.collect::<Vec<_>>(), ["door"]);
}

#[tokio::test]
async fn a_missing_folder_is_not_an_empty_one() {
    let (_dir, bucket) = folder();
    let listed: Result<Vec<_>, _> = bucket.list("").try_collect().await;
    assert_eq!(listed.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(bucket.read("x").await.unwrap_err().kind, ErrorKind::NotFound);
    assert!(bucket.stat("x").await.unwrap().is_none());
}

#[tokio::test]
async fn a_folder_that_others_read_gets_objects_that_they_can_read_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o750)).unwrap();
    let mode = |path: &str| std::fs::metadata(dir.path().join(path)).unwrap().permissions().mode() & 0o777;
    // what this process's umask leaves
    std::fs::create_dir(dir.path().join("usual")).unwrap();
    let allowed = mode("usual");

    for (inherits_readers, folder, modes) in [(true, "shared", [0o750, 0o640]), (false, "private", [0o700, 0o600])] {
        let config = BucketConfig { inherits_readers, ..BucketConfig::new(BucketUrl::File(dir.path().into())) };
        Bucket::open(&config).unwrap().put(&format!("{folder}/a"), "x").await.unwrap();
        assert_eq!([mode(folder), mode(&format!("{folder}/a"))], modes.map(|mode| mode & allowed));
    }
}

#[tokio::test]
async fn only_the_owner_reads_and_empty_folders_go() {
    let (dir, bucket) = folder();
    bucket.put("a/b/c", "x").await.unwrap();
    bucket.put("a/d", "x").await.unwrap();
    let mode = |path: &str| std::fs::metadata(dir.path().join(path)).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode("root/a/b/c"), mode("root/a/b"), mode("root")), (0o600, 0o700, 0o700));
    bucket.delete("a/b/c").await.unwrap();
    assert!(!dir.path().join("root/a/b").exists() && dir.path().join("root/a/d").exists());
}

#[tokio::test]
async fn files_and_folders_of_one_name_do_not_mix() {
    let (_dir, bucket) = folder();
    bucket.put("a/b", "x").await.unwrap();
    assert_eq!(bucket.put("a", "x").await.unwrap_err().kind, ErrorKind::Config);
    let error = bucket.put("a/b/c/d", "x").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Config, "{error}");
    assert_says!(error.cause, "file_in_path", "b");
    assert!(bucket.stat("a").await.unwrap().is_none());
    assert!(bucket.stat("a/b/c").await.unwrap().is_none());
    assert_eq!(bucket.read("a/b").await.unwrap(), "x");
}

#[tokio::test]
async fn a_file_that_changes_under_a_reader_is_an_error_not_a_mixture() {
    let (dir, bucket) = folder();
    bucket.put("big", vec![1; 3 << 20]).await.unwrap();
    let mut reading = bucket.read_stream("big", ByteRange::ALL).await.unwrap();
    assert!(reading.bytes.try_next().await.unwrap().is_some());
    std::fs::write(dir.path().join("root/big"), vec![2; 100]).unwrap();
    let rest: Result<Vec<_>, _> = reading.bytes.try_collect().await;
    assert_eq!(rest.unwrap_err().kind, ErrorKind::Damaged);
}

#[tokio::test]
async fn old_temporary_files_go_and_young_ones_stay() {
    let (dir, bucket) = folder();
    bucket.put("x", "x").await.unwrap();
    let root = dir.path().join("root");
    for name in [".eyrie-tmp-1-old", ".eyrie-tmp-2-young"] {
        std::fs::write(root.join(name), "half").unwrap();
    }
    let old = std::time::SystemTime::now() - 2 * crate::limits::STALE_TEMPORARY_AGE;
    std::fs::File::options().write(true).open(root.join(".eyrie-tmp-1-old")).unwrap().set_modified(old).unwrap();
    let listed: Vec<_> = bucket.list("").try_collect().await.unwrap();
    assert_eq!(listed.len(), 1);
    assert_eq!(walk(&root), [".eyrie-tmp-2-young", "x"]);
}

#[tokio::test]
async fn files_with_names_that_this_program_would_not_give_are_objects() {
    let (dir, bucket) = folder();
    let root = dir.path().join("root");
    std::fs::create_dir_all(root.join(".eyrie-x")).unwrap();
    let names = [" lead", ".eyrie-x/y", "a\nb", "trail "];
    for name in names {
        std::fs::write(root.join(name), name).unwrap();
    }
    let mut listed: Vec<_> = bucket.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
    listed.sort();
    assert_eq!(listed, names);
    for name in names {
        assert_eq!(bucket.read(name).await.unwrap(), name);
        bucket.delete(name).await.unwrap();
    }
    assert_eq!(walk(&root), Vec::<String>::new());
}

#[tokio::test]
async fn a_listing_can_begin_in_the_middle_of_a_name() {
    let (_dir, bucket) = folder();
    for key in ["log1/a", "log1/b", "log2/a", "other"] {
        bucket.put(key, "x").await.unwrap();
    }
    let listed = async |prefix: &str| -> Vec<String> {
        bucket.list(prefix).map_ok(|entry| entry.key).try_collect().await.unwrap()
    };
    assert_eq!(listed("log").await, ["log1/a", "log1/b", "log2/a"]);
    assert_eq!(listed("log1/b").await, ["log1/b"]);
}

/// The names of all files below a folder.
fn walk(dir: &std::path::Path) -> Vec<String> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        if entry.metadata().unwrap().is_dir() {
            names.extend(walk(&entry.path()).into_iter().map(|name| format!("{}/{name}", entry.file_name().display())));
        } else {
            names.push(entry.file_name().display().to_string());
        }
    }
    names.sort();
    names
}

#[tokio::test]
async fn files_of_file_managers_are_listed_only_on_request() {
    let (_dir, bucket) = folder();
    for key in ["a/.DS_Store", "a/._1", "a/1", "a/.hidden", "a/Thumbs.db", "a/desktop.ini"] {
        bucket.put(key, "x").await.unwrap();
    }

    let listed: Vec<String> = bucket.list("a/").map_ok(|entry| entry.key).try_collect().await.unwrap();
    assert_eq!(listed, ["a/.hidden", "a/1"]);
    assert_eq!(bucket.list_with_desktop_files("a/").try_collect::<Vec<_>>().await.unwrap().len(), 6);
}
