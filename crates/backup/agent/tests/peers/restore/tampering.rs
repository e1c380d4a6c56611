//! A restore rejects a manipulated archive.

use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::{Identities, Recipients, keygen};
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::whole::{Clearance, Request, prepare};
use eyrie_test_support::assert_says;
use futures::TryStreamExt;

use crate::common::{open_archive, open_without_keys};
use crate::restore_requests::{contents, files_of, forge, milvus_archive, whole};

#[tokio::test]
async fn a_changed_byte_anywhere_is_refused_or_harmless() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    let recipient = keygen(&key, "today").unwrap().to_string();
    let keys = Identities::parse(&std::fs::read_to_string(&key).unwrap()).unwrap();
    for recipients in [Recipients::none(), Recipients::parse([recipient.as_str()]).unwrap()] {
        let sealed = !recipients.is_empty();
        let (_etcd, archive, _) = milvus_archive(recipients).await;
        let target = Bucket::memory();
        let request = |name: &str, target: &Bucket| whole(dir.path(), &format!("{sealed}-{name}"), target);
        let plan = async |request: Request| {
            prepare(&open_archive(&archive, &keys), request, Clearance::PrivateTargets, &Reporter::none()).await
        };
        let prepared = plan(request("whole", &target)).await.unwrap();
        let used = files_of(prepared.plan());
        prepared.run(&Reporter::none()).await.unwrap();
        let expected = contents(&target).await;
        let files: Vec<String> = archive.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
        assert!(used.len() >= 4 && used.iter().all(|file| files.contains(file)), "{used:?}");
        for file in files.iter().filter(|file| file.starts_with("index/") || used.contains(file)) {
            let bytes = archive.read(file).await.unwrap();
            for at in [0, bytes.len() / 3, bytes.len() - 1] {
                let mut changed = bytes.to_vec();
                changed[at] ^= 1;
                archive.put(file, changed).await.unwrap();
                let target = Bucket::memory();
                let name = format!("{}-{at}", file.replace('/', "_"));
                let mut told = false;
                let mut asked = request(&name, &target);
                if file.starts_with("index/") && !sealed {
                    // only encrypted objects have a checksum of their own
                    let refused = plan(asked.clone()).await.map(drop);
                    assert_says!(refused.unwrap_err(), "objects_are_unverifiable");
                    asked.partial = true;
                }
                let outcome = match plan(asked).await {
                    Ok(prepared) => {
                        let said =
                            format!("{:?} {:?}", prepared.plan().notes.to_vec(), prepared.plan().warnings.to_vec());
                        told = said.contains(file.as_str());
                        prepared.run(&Reporter::none()).await.map(drop)
                    }
                    Err(error) => Err(error),
                };
                for (key, hash) in contents(&target).await {
                    assert_eq!(expected.get(&key), Some(&hash), "{file} byte {at}: {key}");
                }
                if file.starts_with("index/") {
                    // the plan reports what was reconstructed
                    assert!(outcome.is_ok() && told, "{file} byte {at}: {outcome:?}");
                    assert_eq!(contents(&target).await, expected, "{file} byte {at}");
                } else {
                    let is_avoided = told && contents(&target).await == expected;
                    assert!(outcome.is_err() || is_avoided, "{file} byte {at} was changed, and nobody noticed");
                }
            }
            archive.put(file, bytes).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_forged_archive_can_not_name_a_place_outside() {
    let (_etcd, archive, _) = milvus_archive(Recipients::none()).await;
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("bucket/of/milvus");
    // all hashes in the manipulated archive match: only the name is wrong
    forge(&archive, "insert_log/", "../../../x/").await;
    let request = whole(dir.path(), "data", &Bucket::at(target.to_str().unwrap()).unwrap());
    let error = prepare(&open_without_keys(&archive), request, Clearance::PrivateTargets, &Reporter::none())
        .await
        .unwrap_err()
        .to_string();
    assert_says!(error, "index_is_named");
    assert!(!dir.path().join("x").exists() && !dir.path().join("data").exists() && !target.exists());
}
