//! Encrypted backups: written with a public key, and readable only with the private key.

use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_formats::logical::meta_files::{BACKUP, FULL, read_backup};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_logical::create::{self, Created, Options};
use eyrie_milvus_logical::store::{State, Store};
use eyrie_milvus_logical::{ErrorKind, verify};
use eyrie_object_storage::crypto::{Identities, Recipients, keygen};
use eyrie_object_storage::progress::Reporter;
use eyrie_text::ArchiveFlags;
use futures::TryStreamExt;

use crate::environment::{World, suffix, world};
use crate::fake_milvus::Segment;
use crate::format_rules::breaches;

/// A new key pair.
fn keys() -> (Recipients, Identities) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key");
    let recipient = keygen(&path, "today").unwrap().to_string();
    let identities = Identities::parse(&std::fs::read_to_string(path).unwrap()).unwrap();
    (Recipients::parse([recipient.as_str()]).unwrap(), identities)
}

impl World {
    async fn seal(&self, name: &str, recipients: &Recipients, incremental: bool) -> Created {
        let name = Some(BackupName::parse(name).unwrap());
        let options = Options { name, recipients: recipients.clone(), incremental, ..Options::default() };
        create::create(&self.clients, &self.settings, &options, &Reporter::none()).await.unwrap()
    }

    /// The backup storage with these keys.
    fn with(&self, keys: &Identities) -> Store {
        self.clients.store.clone().with_keys(keys.clone())
    }
}

async fn verified(store: &Store, name: &str) -> verify::Verified {
    verify::verify(store, &BackupName::parse(name).unwrap(), true, &Reporter::none()).await.unwrap()
}

#[tokio::test]
async fn only_the_private_key_opens_what_is_sealed() {
    let mut world = world().await;
    world.fake_milvus.add("secretive", &[(10, 0), (7, 2)]).await;
    let (public, private) = keys();
    let (_, other) = keys();
    let created = world.seal("one", &public, false).await;
    assert_eq!(created.copied.0, 17);

    // The bucket shows that the backup is encrypted, but neither names nor rows.
    let bucket = world.clients.store.bucket().clone();
    for entry in bucket.list("").try_collect::<Vec<_>>().await.unwrap() {
        let bytes = bucket.read(&entry.key).await.unwrap();
        let has = |needle: &[u8]| bytes.windows(needle.len()).any(|window| window == needle);
        assert!(!has(b"secretive") && !has(b"PAR1"), "{} is in the clear", entry.key);
    }
    let info = read_backup(&bucket.read(&format!("one/meta/{BACKUP}")).await.unwrap()).unwrap();
    assert_eq!((info.format.as_str(), info.collection_backups.len()), ("eyrie-sealed", 0));
    assert!(info.error_message.contains("eyrie milvus-backup") && info.state_code != 2, "{info:?}");
    assert!(
        bucket.stat(&format!("one/meta/{FULL}")).await.unwrap().is_none(),
        "upstream's readers would take it for theirs"
    );
    let listed = world.clients.store.list().await.unwrap();
    assert!(listed[0].is_sealed() && listed[0].state == State::Whole && listed[0].info.as_ref().unwrap().size > 0);

    // Without a key, or with a wrong one, nothing is changed.
    let before = (world.fake_milvus.calls(), world.fake_milvus.rows());
    for keys in [Identities::default(), other] {
        world.clients.store = world.with(&keys);
        let why = world.restore("one", &suffix("_r")).await.unwrap_err();
        assert!(why.kind == ErrorKind::Denied && why.next_step(ArchiveFlags::NONE).contains("--identity"), "{why}");
        assert!(world.clients.store.read(&created.name).await.is_err());
    }
    assert_eq!(
        (world.fake_milvus.calls(), world.fake_milvus.rows()),
        before,
        "a wrong key is known before Milvus is asked"
    );

    world.clients.store = world.with(&private);
    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(world.fake_milvus.rows()["secretive_r"], 15);
    let left: Vec<_> = world.fake_milvus.bucket().list("restore-temp").try_collect().await.unwrap();
    assert!(left.is_empty(), "plain copies were left: {left:?}");
    let keys = world.clients.store.plan_delete(&created.name).await.unwrap();
    world.clients.store.delete(&keys, &Reporter::none()).await.unwrap();
    assert_eq!(world.states().await, []);
}

#[tokio::test]
async fn damage_of_envelopes_is_named_with_and_without_the_key() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(10, 1)]).await;
    let (public, private) = keys();
    world.seal("one", &public, false).await;
    let bucket = world.clients.store.bucket();
    for with_key in [false, true] {
        let store = if with_key { world.with(&private) } else { world.clients.store.clone() };
        let found = verified(&store, "one").await;
        assert_eq!((found.faults.as_slice(), found.unopened), (&[][..], !with_key));
        assert!(found.hashed >= 9, "{found:?}");
        for entry in bucket.list("one/binlogs/").try_collect::<Vec<_>>().await.unwrap() {
            let whole = bucket.read(&entry.key).await.unwrap();
            let mut flipped = whole.to_vec();
            flipped[whole.len() - 3] ^= 1;
            for damaged in [flipped.into(), whole.slice(..whole.len() - 1)] {
                bucket.put(&entry.key, damaged).await.unwrap();
                let log = entry.key.strip_prefix("one/").unwrap().trim_end_matches(".age");
                let faults = verified(&store, "one").await.faults;
                assert!(faults.iter().any(|fault| fault.contains(log)), "{log}: {faults:?}");
            }
            bucket.put(&entry.key, whole).await.unwrap();
        }
    }
}

/// Rewritten rows of deleted keys are restored from encrypted binlogs, in this backup and in its base.
#[tokio::test]
async fn rewritten_rows_are_restored_from_an_encrypted_backup() {
    let mut world = world().await;
    let logs = vec![vec![(1, 10), (2, 10)], vec![(1, 30)]];
    let deletes = vec![(1, 20)];
    world.fake_milvus.add_segments("birds", &[Segment { logs, deletes }]).await;
    let (public, private) = keys();
    world.seal("one", &public, false).await;
    let second = world.seal("two", &public, true).await;
    assert_eq!((second.copied.0, second.held), (1, 8), "the rows lie in the first");
    world.clients.store = world.with(&private);
    for name in ["one", "two"] {
        let restored = world.restore(name, &suffix("_r")).await.unwrap();
        assert!(restored.failed.is_empty(), "{:?}", restored.failed);
        assert_eq!(world.fake_milvus.came("birds_r"), [(PrimaryKey::Number(1), 30), (PrimaryKey::Number(2), 10)]);
        let left: Vec<_> = world.fake_milvus.bucket().list("restore-temp").try_collect().await.unwrap();
        assert!(left.is_empty(), "{left:?}");
        world.fake_milvus.drop_collection_now("birds_r");
    }
}

/// Encryption requires no private key, even for an incremental backup.
#[tokio::test]
async fn sealed_backups_build_on_those_of_the_same_keys() {
    let mut world = world().await;
    world.fake_milvus.add("birds", &[(4, 1), (6, 0)]).await;
    let (public, private) = keys();
    let (others, _) = keys();
    world.seal("one", &public, false).await;
    world.fake_milvus.add("eggs", &[(3, 0)]).await;
    let second = world.seal("two", &public, true).await;
    assert_eq!((second.copied.0, second.held), (8 + 1, 16));
    let foreign = world.seal("three", &others, true).await;
    assert_eq!(foreign.held, 0, "what is sealed to others is of no use");
    let plain = world.create("four").await.unwrap();
    let meta_files = world.clients.store.read(&plain.name).await.unwrap();
    assert_eq!(breaches(&eyrie_milvus_formats::logical::MetaFiles::of(&meta_files.info)), []);
    world.clients.store = world.with(&private);
    assert_eq!(verified(&world.clients.store, "two").await.faults, Vec::<String>::new());
    let restored = world.restore("two", &suffix("_r")).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!((world.fake_milvus.rows()["birds_r"], world.fake_milvus.rows()["eggs_r"]), (9, 3));
}

/// An interrupted run is completed by the next one, which does not trust encrypted files of the earlier run.
#[tokio::test]
async fn sealing_is_killed_at_every_call_to_the_bucket() {
    let (public, private) = keys();
    for number in 1.. {
        let mut world = world().await;
        world.fake_milvus.add("birds", &[(4, 1)]).await;
        let options =
            Options { name: Some(BackupName::parse("one").unwrap()), recipients: public.clone(), ..Options::default() };
        world.faults.kill_at(number);
        let first = create::create(&world.clients, &world.settings, &options, &Reporter::none()).await;
        let killed = world.faults.is_dead();
        world.faults.clear();
        if killed {
            let again = create::create(&world.clients, &world.settings, &options, &Reporter::none()).await;
            assert!(again.is_ok() || again.unwrap_err().kind == ErrorKind::Exists, "call {number}");
        } else {
            first.unwrap();
        }
        world.clients.store = world.with(&private);
        let found = verified(&world.clients.store, "one").await;
        assert_eq!(found.faults, Vec::<String>::new(), "call {number}");
        world.clients.store.bucket().delete("one/eyrie/working.json").await.unwrap();
        let all: Vec<_> = world.clients.store.bucket().list("one/").try_collect().await.unwrap();
        assert_eq!(all.len() as u64, found.objects + 1, "call {number}: {all:?}");
        if !killed {
            assert!(number > 20, "only {number} calls");
            break;
        }
    }
}
