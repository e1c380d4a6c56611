//! Storage as operators have it: with the files of file managers, and with self-signed certificates.

use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_logical::Error;
use eyrie_milvus_logical::config::{ConfigSources, read};
use eyrie_object_storage::bucket::{Bucket, self_signed};
use eyrie_object_storage::progress::Reporter;
use eyrie_text::ArchiveFlags;
use futures::TryStreamExt;

use crate::environment::{suffix, world};

/// Puts a `.DS_Store` beside each object below `prefix`.
async fn browse(bucket: &Bucket, prefix: &str) {
    for entry in bucket.list(prefix).try_collect::<Vec<_>>().await.unwrap() {
        let (folder, _) = entry.key.rsplit_once('/').unwrap();
        bucket.put(&format!("{folder}/.DS_Store"), "Bud1").await.unwrap();
    }
}

#[tokio::test]
async fn files_of_file_managers_disturb_neither_backup_nor_restore() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(10, 2)]).await;
    browse(world.fake_milvus.bucket(), "").await;

    let created = world.create("one").await.unwrap();
    assert!(created.failed.is_empty(), "{:?}", created.failed);
    let store = &world.clients.store;
    browse(store.bucket(), "one/").await;
    world.assert_sound("one").await;

    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(world.fake_milvus.rows()["birds_r"], 8);

    let keys = store.plan_delete(&BackupName::parse("one").unwrap()).await.unwrap();
    store.delete(&keys, &Reporter::none()).await.unwrap();
    assert_eq!(store.bucket().list_with_desktop_files("").try_collect::<Vec<_>>().await.unwrap(), []);
}

#[tokio::test]
async fn untrusted_storage_names_the_setting_that_makes_it_trusted() {
    let dir = tempfile::tempdir().unwrap();
    let (endpoint, certificate) = self_signed(dir.path()).await;
    let mut set = vec![format!("minio.address={endpoint}")];
    let settings = |set: &[String]| read(&ConfigSources { set: set.to_vec(), ..ConfigSources::default() }).unwrap();

    let failure = Error::from(settings(&set).settings.backup.open().unwrap().read("a").await.unwrap_err());
    let next = failure.next_step(ArchiveFlags::NONE);
    let advised = next.split("in backup.yaml, `").nth(1).unwrap().split('`').next().unwrap();
    set.push(format!("{advised}={}", certificate.display()));

    let trusting = settings(&set).settings;
    for storage in [trusting.storage, trusting.backup] {
        assert_eq!(storage.open().unwrap().read("a").await.unwrap(), "birds");
    }
}
