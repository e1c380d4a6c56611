//! Files that root gives to another user.

use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};

use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::owner::Owner;

const MILVUS: Owner = Owner { uid: 4711, gid: 4712 };

#[test]
fn a_tree_is_given_away_without_the_targets_of_its_links() {
    let dir = tempfile::tempdir().unwrap();
    let tree = dir.path().join("volume/data");
    MILVUS.create_folder(&tree).expect("this test needs root");
    std::fs::create_dir(tree.join("member")).unwrap();
    std::fs::write(tree.join("member/db"), "").unwrap();
    std::fs::write(dir.path().join("outside"), "").unwrap();
    std::os::unix::fs::symlink(dir.path().join("outside"), tree.join("link")).unwrap();
    std::fs::hard_link(dir.path().join("outside"), tree.join("second-name")).unwrap();

    MILVUS.give_tree(&tree).unwrap();
    assert_eq!(Owner::of(&tree.join("member/db")), Some(MILVUS));
    assert_ne!(Owner::of(&dir.path().join("outside")), Some(MILVUS));
    assert_eq!(dir.path().join("volume").metadata().unwrap().mode() & 0o777, 0o711);
}

#[test]
fn a_link_of_a_user_does_not_get_that_user_a_folder_of_root() {
    let dir = tempfile::tempdir().unwrap();
    let link = dir.path().join("link");
    let outside = dir.path().join("outside");
    DirBuilder::new().mode(0o700).create(&outside).unwrap();
    std::os::unix::fs::symlink(&outside, &link).unwrap();
    std::os::unix::fs::lchown(&link, Some(MILVUS.uid), None).expect("this test needs root");

    assert!(MILVUS.give_tree(&link).is_err() && MILVUS.give_folder(&link.join("")).is_err());
    assert!(MILVUS.give_file_in(dir.path(), "link").is_err());
    assert_ne!(Owner::of(&outside), Some(MILVUS));
    assert!(!MILVUS.can_reach(&outside.join("file")));
}

#[tokio::test]
async fn objects_belong_to_the_owner_of_their_bucket() {
    let dir = tempfile::tempdir().unwrap();
    MILVUS.give_tree(dir.path()).expect("this test needs root");
    // as a killed writer leaves it
    std::fs::create_dir(dir.path().join("a")).unwrap();

    Bucket::at(dir.path().to_str().unwrap()).unwrap().put("a/b/c", "content").await.unwrap();
    for path in ["a", "a/b", "a/b/c"] {
        assert_eq!(Owner::of(&dir.path().join(path)), Some(MILVUS), "{path}");
    }
}
