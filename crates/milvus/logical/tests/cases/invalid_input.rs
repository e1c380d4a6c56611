//! Invalid input: every error has a kind, names the cause and gives advice, and nothing is changed.

use eyrie_milvus_client::Milvus;
use eyrie_milvus_formats::logical::meta_files::{BACKUP, FULL};
use eyrie_milvus_formats::logical::{BackupName, Filter};
use eyrie_milvus_logical::create::{self, Options};
use eyrie_milvus_logical::store::State;
use eyrie_milvus_logical::{Error, ErrorKind, restore};
use eyrie_object_storage::progress::Reporter;
use eyrie_test_support::{assert_says, phrase};
use eyrie_text::ArchiveFlags;
use futures::TryStreamExt;

use crate::environment::{World, suffix, world};

/// An actual failure with the expected kind and the strings that its text must contain.
struct Mistake<'t>(&'static str, Option<Error>, ErrorKind, &'t [&'t str]);

fn check(told: Vec<Mistake<'_>>) {
    for Mistake(mistake, failure, kind, words) in told {
        let failure = failure.unwrap_or_else(|| panic!("{mistake}: nobody said anything"));
        assert_eq!(failure.kind, kind, "{mistake}: {failure}");
        let said = failure.to_string();
        for word in words {
            assert!(said.contains(word), "{mistake}: `{word}` is not in\n{said}");
        }
        assert!(
            failure.next_step(ArchiveFlags::NONE).len() > 10 && !failure.next_step(ArchiveFlags::NONE).ends_with('.'),
            "{mistake}: {said}"
        );
        assert!(!said.contains("canary"), "{mistake} tells a secret: {said}");
    }
}

async fn connected(world: &World, set: impl FnOnce(&mut eyrie_milvus_client::MilvusSettings)) -> Option<Error> {
    let mut settings = world.settings.milvus.clone();
    set(&mut settings);
    Milvus::connect(&settings).await.err()
}

async fn created(world: &World, filter: &str) -> Option<Error> {
    let name = BackupName::parse("new").unwrap();
    let filter = Filter::parse(filter).unwrap();
    let options = Options { name: Some(name), filter, ..Options::default() };
    create::create(&world.clients, &world.settings, &options, &Reporter::none()).await.err()
}

/// The error of a restore, or else of its first failed collection.
async fn restored(world: &World, name: &str, options: restore::Options) -> Option<Error> {
    match world.restore(name, &options).await {
        Ok(restored) => restored.failed.into_iter().next().map(|(_, why)| why),
        Err(failure) => Some(failure),
    }
}

#[tokio::test]
async fn mistakes_are_reported_and_change_nothing() {
    // Long because it is a list of test cases.
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.create("one").await.unwrap();
    world.restore("one", &suffix("_there")).await.unwrap();
    world.fake_milvus.gets_other_vectors("birds_there");
    let before = world.fake_milvus.rows();
    let nobody = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let away = nobody.local_addr().unwrap().port();
    drop(nobody);

    world.fake_milvus.asks_for(Some("cm9vdDpNaWx2dXM="));
    let stranger = connected(&world, |_| {}).await;
    let wrong = connected(&world, |milvus| {
        (milvus.user, milvus.password) =
            (Some("root".into()), Some(eyrie_object_storage::bucket::Secret::new("canary")));
    });
    let wrong = wrong.await;
    let right = connected(&world, |milvus| {
        (milvus.user, milvus.password) =
            (Some("root".into()), Some(eyrie_object_storage::bucket::Secret::new("Milvus")));
    });
    assert!(right.await.is_none());
    world.fake_milvus.asks_for(None);
    world.fake_milvus.has_version("v2.1.4");
    let old = connected(&world, |_| {}).await;
    world.fake_milvus.has_version("v2.3.5");
    let filter = |text: &str| restore::Options { filter: Filter::parse(text).unwrap(), ..suffix("_new") };
    let fill = restore::Options { skip_create_collection: true, ..suffix("_there") };
    let nothing_to_fill = restore::Options { skip_create_collection: true, ..suffix("_new") };

    check(vec![
        Mistake(
            "no login",
            stranger,
            ErrorKind::Denied,
            &[&phrase!("access_denied"), &phrase!("check_login", "milvus.user", "milvus.password")],
        ),
        Mistake(
            "a wrong password",
            wrong,
            ErrorKind::Denied,
            &[&phrase!("check_login", "milvus.user", "milvus.password")],
        ),
        Mistake(
            "Milvus away",
            connected(&world, |milvus| milvus.port = away).await,
            ErrorKind::Unavailable,
            &[&phrase!("cannot_connect"), "milvus.address"],
        ),
        Mistake(
            "an old Milvus",
            old,
            ErrorKind::Unsupported,
            &["2.1.4", &phrase!("minimum_version", "2.2"), "upgrade"],
        ),
        Mistake(
            "a collection that is not there",
            created(&world, "none").await,
            ErrorKind::NotFound,
            &["default.none", "--filter"],
        ),
        Mistake(
            "a database that is not there",
            created(&world, "birds,no.*").await,
            ErrorKind::NotFound,
            &[&phrase!("no_database", "no"), &phrase!("databases_are_listed", "default")],
        ),
        Mistake(
            "a database that the backup lacks",
            restored(&world, "one", filter("birds_new,no.*")).await,
            ErrorKind::NotFound,
            &[&phrase!("lacks_database", "no")],
        ),
        Mistake(
            "one that the backup lacks",
            restored(&world, "one", filter("none")).await,
            ErrorKind::NotFound,
            &["default.none"],
        ),
        Mistake(
            "no such backup",
            restored(&world, "none", suffix("_new")).await,
            ErrorKind::NotFound,
            &["none", "list"],
        ),
        Mistake(
            "a name that is taken",
            restored(&world, "one", suffix("_there")).await,
            ErrorKind::Exists,
            &["default.birds_there", &phrase!("nothing_changed"), "--drop_exist_collection"],
        ),
        Mistake(
            "another schema",
            restored(&world, "one", fill).await,
            ErrorKind::Refused,
            &[&phrase!("schema_differs"), &phrase!("field_is_named", "vector"), "-s"],
        ),
        Mistake(
            "nothing to fill",
            restored(&world, "one", nothing_to_fill).await,
            ErrorKind::NotFound,
            &["default.birds_new", &phrase!("create_them")],
        ),
        Mistake(
            "a backup of that name",
            world.create("one").await.err(),
            ErrorKind::Exists,
            &[&phrase!("backup_exists", "one"), "-n"],
        ),
    ]);
    assert_eq!(world.fake_milvus.rows(), before);
    assert_eq!(world.states().await, [("one".into(), State::Whole)], "a mistake left a backup");
    world.assert_sound("one").await;
}

/// Each metadata file is missing, truncated, empty or has other content.
#[tokio::test]
async fn damaged_meta_is_reported_before_anything_is_made() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.create("one").await.unwrap();
    let bucket = world.clients.store.bucket();
    let name = BackupName::parse("one").unwrap();
    let before = world.fake_milvus.rows();
    let mut newer: serde_json::Value = serde_json::from_slice(&bucket.read(&name.manifest()).await.unwrap()).unwrap();
    newer["version"] = 99.into();
    // A single flipped bit that keeps the JSON valid: another number of rows.
    let full = bucket.read(&name.meta(FULL)).await.unwrap();
    let place = full.windows(15).position(|bytes| bytes == b"\"num_of_rows\":4").unwrap() + 14;
    let mut flipped = full.to_vec();
    flipped[place] ^= 1;
    bucket.put(&name.meta(FULL), flipped).await.unwrap();
    let why = restored(&world, "one", suffix("_new")).await;
    check(vec![Mistake(
        "a flipped bit",
        why,
        ErrorKind::Damaged,
        &[&phrase!("checksum_differs", "full_meta.json"), &phrase!("use_another_copy")],
    )]);
    assert_eq!(world.fake_milvus.rows(), before);
    bucket.put(&name.meta(FULL), full).await.unwrap();
    for key in [name.meta(BACKUP), name.meta(FULL), name.manifest()] {
        let whole = bucket.read(&key).await.unwrap();
        let half = whole.slice(..whole.len() / 2);
        let short = key.rsplit('/').next().unwrap().to_owned();
        let newer = (key == name.manifest()).then(|| bytes::Bytes::from(newer.to_string()));
        for damaged in [Some(half), Some(bytes::Bytes::new()), Some("<html>".into()), newer].into_iter().flatten() {
            bucket.put(&key, damaged).await.unwrap();
            if key == name.meta(BACKUP) || key == name.manifest() {
                let states = world.states().await;
                assert!(matches!(states.as_slice(), [(_, State::Damaged(_))]), "{short}: {states:?}");
            }
            // Readers use full_meta.json: damage to other files does not prevent a restore.
            if key != name.meta(BACKUP) {
                let why = restored(&world, "one", suffix("_new")).await;
                check(vec![Mistake("damaged meta", why, ErrorKind::Damaged, &[&short, "Next:"])]);
                assert_eq!(world.fake_milvus.rows(), before);
            }
            let found =
                eyrie_milvus_logical::verify::verify(&world.clients.store, &name, true, &Reporter::none()).await;
            assert!(found.unwrap().faults.iter().any(|fault| fault.contains(&short)), "verify does not see {short}");
        }
        bucket.delete(&key).await.unwrap();
        let why = restored(&world, "one", suffix("_new")).await;
        if key == name.meta(BACKUP) {
            assert_eq!(world.states().await, [("one".into(), State::Incomplete)]);
            check(vec![Mistake(
                "no marker",
                why,
                ErrorKind::Damaged,
                &[&phrase!("incomplete"), &phrase!("resume", "create -n one")],
            )]);
        } else if key == name.meta(FULL) {
            // The per-level files contain the same metadata.
            assert!(why.is_none(), "{why:?}");
            world.fake_milvus.drop_collection_now("birds_new");
        } else {
            // Like a backup that milvus-backup wrote.
            assert!(why.is_none(), "{why:?}");
            world.fake_milvus.drop_collection_now("birds_new");
        }
        bucket.put(&key, whole).await.unwrap();
    }
    world.assert_sound("one").await;
}

/// Truncated or empty binlogs in Milvus's storage: the collection is not backed up, and the error names the binlog.
#[tokio::test(start_paused = true)]
async fn damaged_logs_of_milvus_are_named() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.fake_milvus.add("eggs", &[(3, 0)]).await;
    let storage = world.fake_milvus.bucket();
    let all: Vec<_> = storage.list("insert_log/").try_collect().await.unwrap();
    let times = all.iter().find(|entry| entry.key.contains("/1/")).unwrap().key.clone();
    let whole = storage.read(&times).await.unwrap();
    for damaged in [whole.slice(..whole.len() - 1), whole.slice(..8), "no log at all".into()] {
        storage.put(&times, damaged).await.unwrap();
        let created = world.create("two").await.unwrap();
        assert_eq!(created.failed.len(), 1);
        let why = &created.failed[0].why;
        assert!(why.contains(&times), "{why}");
        let states = world.states().await;
        assert!(matches!(states.as_slice(), [(_, State::Partial(missing))] if missing.len() == 1), "{states:?}");
        let keys = world.clients.store.plan_delete(&created.name).await.unwrap();
        world.clients.store.delete(&keys, &Reporter::none()).await.unwrap();
    }
}

/// Flips single bits in the metadata of a backup without checksums, as milvus-backup writes it. The restore must fail
/// with an error or restore exactly the rows that the metadata then describes; it must not panic.
#[tokio::test]
async fn each_bit_of_a_tree_without_checksums_may_flip() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.create("one").await.unwrap();
    let bucket = world.clients.store.bucket();
    let name = BackupName::parse("one").unwrap();
    bucket.delete(&name.manifest()).await.unwrap();
    let full = bucket.read(&name.meta(FULL)).await.unwrap();
    let mut refused = 0;
    let mut restored = 0;
    let step = if std::env::var_os("EYRIE_LONG").is_some() { 1 } else { 11 };
    for bit in (0..full.len() * 8).step_by(step) {
        let mut flipped = full.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        bucket.put(&name.meta(FULL), flipped).await.unwrap();
        if restore::plan(&world.clients, &world.settings, &name, &suffix("_new")).await.is_err() {
            refused += 1;
            continue;
        }
        // Run one eighth of the cases completely.
        if bit % 8 != bit / 8 % 8 {
            continue;
        }
        match world.restore("one", &suffix("_new")).await {
            Err(_) => refused += 1,
            Ok(done) => {
                for (target, rows) in &done.done {
                    assert_eq!(*rows, world.fake_milvus.came(&target.name).len() as u64, "bit {bit}");
                    assert!(
                        *rows == 3
                            || bit_is_of(&full, bit, &["num_of_rows", "segment", "delta", "binlogs", "partition"])
                    );
                    restored += 1;
                }
            }
        }
        for made in world.fake_milvus.rows().into_keys().filter(|made| made != "birds") {
            world.fake_milvus.drop_collection_now(&made);
        }
        let folder = bucket.below("one/eyrie").unwrap();
        for entry in folder.list("").try_collect::<Vec<_>>().await.unwrap() {
            folder.delete(&entry.key).await.unwrap();
        }
    }
    assert!(refused > 50 && restored > 3, "{refused} refused, {restored} restored");
}

/// Whether a flipped bit is close to one of these strings.
fn bit_is_of(full: &[u8], bit: usize, words: &[&str]) -> bool {
    let from = (bit / 8).saturating_sub(60);
    let to = (bit / 8 + 60).min(full.len());
    let near = String::from_utf8_lossy(&full[from..to]).into_owned();
    words.iter().any(|word| near.contains(word))
}

/// A collection that is dropped during its backup is reported as missing; the others are kept.
#[tokio::test(start_paused = true)]
async fn a_collection_may_be_dropped_meanwhile() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.fake_milvus.add("eggs", &[(3, 0)]).await;
    world.fake_milvus.never_flushes("birds");
    let drops = async {
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        world.fake_milvus.drop_collection_now("birds");
        world.fake_milvus.flushes_again();
    };
    let (created, ()) = tokio::join!(world.create("one"), drops);
    let created = created.unwrap();
    assert_eq!(created.failed.len(), 1, "{:?}", created.failed);
    assert_eq!(created.failed[0].name, "birds", "{:?}", created.failed);
    assert_says!(created.failed[0].why, "not_found");
    assert_eq!(world.states().await, [("one".into(), State::Partial(vec!["default.birds".into()]))]);
    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert!(restored.failed.is_empty() && world.fake_milvus.rows()["eggs_r"] == 3, "{restored:?}");
}
