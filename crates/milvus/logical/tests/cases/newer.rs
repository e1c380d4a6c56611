//! Milvus 2.4 to 3.0: imports over REST, binlog lists, FlushAll and snapshot exports.

use eyrie_milvus_formats::logical::manifest::FailedCollection;
use eyrie_milvus_formats::logical::{BackupName, CollectionName, Manifest, Renames};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_logical::create::{self, Format, Options};
use eyrie_milvus_logical::restore::{self, Changes, Single, Without};
use eyrie_milvus_logical::{ErrorKind, verify};
use eyrie_object_storage::progress::Reporter;
use eyrie_test_support::{assert_says, says};
use eyrie_text::ArchiveFlags;
use futures::{StreamExt, TryStreamExt, future, stream};

use crate::environment::{World, suffix, until, world_of_version};
use crate::fake_milvus::{Held, Segment};

impl World {
    pub(super) async fn created_as(&self, name: &str, format: Format) -> create::Created {
        let options = Options { name: Some(BackupName::parse(name).unwrap()), format, ..Options::default() };
        create::create(&self.clients, &self.settings, &options, &Reporter::none()).await.unwrap()
    }
}

pub(super) fn rows(keys: std::ops::Range<i64>) -> Vec<(i64, u64)> {
    keys.map(|key| (key, 10)).collect()
}

#[tokio::test]
async fn milvus_exports_and_takes_back_what_it_exported() {
    let world = world_of_version("v3.0.1").await;
    world.fake_milvus.add("birds", &[(10, 0), (7, 2)]).await;
    world.fake_milvus.add("eggs", &[(3, 0)]).await;
    let created = world.created_as("one", Format::Auto).await;
    assert_eq!((created.info.format.as_str(), created.failed.len()), ("snapshot", 0));
    assert_eq!(world.fake_milvus.flushes(), 1, "one flush for all collections");
    assert_eq!(world.fake_milvus.snapshots(), Vec::<String>::new(), "a snapshot was left, which keeps files for ever");
    let birds = &created.info.collection_backups[0];
    let export = birds.snapshot_backup.clone().unwrap();
    assert!(export.metadata_path.starts_with("bundle/exports/"), "{}", export.metadata_path);
    assert_eq!((export.total_files, birds.backup_timestamp), (17, 7 << 18));
    let bucket = world.clients.store.bucket();
    assert!(bucket.stat("one/meta/segment_meta.json").await.unwrap().is_none(), "upstream writes none");

    let name = BackupName::parse("one").unwrap();
    let found = verify::verify(&world.clients.store, &name, true, &Reporter::none()).await.unwrap();
    assert_eq!(found.faults, Vec::<String>::new());
    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert!(restored.is_export);
    assert_eq!((world.fake_milvus.rows()["birds_r"], world.fake_milvus.rows()["eggs_r"]), (17, 3));

    // Like a backup that milvus-backup wrote, in another location.
    bucket.delete(&name.manifest()).await.unwrap();
    let entries: Vec<_> = bucket.list("one/").try_collect().await.unwrap();
    for entry in entries {
        let key = entry.key.replacen("one/", "two/", 1);
        bucket.put(&key, bucket.read(&entry.key).await.unwrap()).await.unwrap();
    }
    let name = BackupName::parse("two").unwrap();
    let found = verify::verify(&world.clients.store, &name, true, &Reporter::none()).await.unwrap();
    assert!(found.faults.is_empty() && found.lengths_only && found.objects > 17, "{found:?}");
    world.restore("two", &suffix("_s")).await.unwrap();
    assert_eq!(world.fake_milvus.rows()["birds_s"], 17);

    // Any missing file is reported, and nothing is created.
    let entries: Vec<_> = bucket.list("two/bundle/").try_collect().await.unwrap();
    for entry in entries.iter().step_by(5) {
        let content = bucket.read(&entry.key).await.unwrap();
        bucket.delete(&entry.key).await.unwrap();
        let found = verify::verify(&world.clients.store, &name, true, &Reporter::none()).await.unwrap();
        assert!(!found.faults.is_empty(), "{} is not missed", entry.key);
        let why = world.restore("two", &suffix("_t")).await.unwrap_err();
        assert_eq!(why.kind, ErrorKind::Damaged, "{why}");
        assert!(!world.fake_milvus.rows().contains_key("birds_t"));
        bucket.put(&entry.key, content).await.unwrap();
    }
    let keys = world.clients.store.plan_delete(&name).await.unwrap();
    world.clients.store.delete(&keys, &Reporter::none()).await.unwrap();
    let left: Vec<_> = bucket.list("two/").try_collect().await.unwrap();
    assert!(left.is_empty(), "{left:?}");

    world.fake_milvus.has_version("v2.6.20");
    let old = eyrie_milvus_client::Milvus::connect(&world.settings.milvus).await.unwrap();
    let clients = eyrie_milvus_logical::Clients { milvus: old, ..world.clients.clone() };
    let name = BackupName::parse("one").unwrap();
    let why = restore::restore(&clients, &world.settings, &name, &suffix("_u"), &Reporter::none()).await.unwrap_err();
    assert!(
        why.kind == ErrorKind::Unsupported
            && why.what().contains("2.6.20")
            && why.next_step(ArchiveFlags::NONE).contains("binlog"),
        "{why}"
    );
}

#[tokio::test]
async fn an_export_in_an_unknown_format_is_not_verified_and_replaces_nothing() {
    let world = world_of_version("v3.0.8").await;
    world.fake_milvus.add("birds", &[(10, 0)]).await;
    let created = world.created_as("one", Format::Auto).await;
    let export = created.info.collection_backups[0].snapshot_backup.as_ref().unwrap();
    let bucket = world.clients.store.bucket();
    let key = format!("one/{}", export.metadata_path);
    let description = String::from_utf8(bucket.read(&key).await.unwrap().into()).unwrap();
    bucket.put(&key, description.replace(r#""format_version":4"#, r#""format_version":9"#)).await.unwrap();
    let name = BackupName::parse("one").unwrap();
    bucket.delete(&name.manifest()).await.unwrap();

    let found = verify::verify(&world.clients.store, &name, true, &Reporter::none()).await.unwrap();
    assert_eq!(found.faults.len(), 1, "{found:?}");
    assert_doubted(&world).await;
}

#[tokio::test]
async fn an_export_with_l0_deletes_is_verified_only_by_a_release_that_keeps_them() {
    let segments = [Segment { logs: vec![rows(0..6)], deletes: Vec::new() }, Segment::deletes(vec![(0, 20)])];
    for (version, is_doubted) in [("v3.0.7", true), ("v3.0.8", false)] {
        let world = world_of_version(version).await;
        world.fake_milvus.add_segments("birds", &segments).await;
        world.created_as("one", Format::Auto).await;

        if is_doubted {
            assert_doubted(&world).await;
        } else {
            assert!(world.restore("one", &suffix("_r")).await.unwrap().failed.is_empty());
        }
    }
}

/// The backup `one` is restored beside `birds` without a claim of success, and does not replace it.
#[tokio::test]
async fn a_collection_that_its_backup_calls_incomplete_replaces_nothing() {
    let world = world_of_version("v2.6.12").await;
    world.fake_milvus.add("birds", &[(10, 0)]).await;
    world.created_as("one", Format::Auto).await;
    let (bucket, key) = (world.clients.store.bucket(), BackupName::parse("one").unwrap().manifest());
    let mut manifest = Manifest::read(&bucket.read(&key).await.unwrap()).unwrap();
    let why = "it is missing 3 rows".into();
    manifest.failed.push(FailedCollection { database: "default".into(), name: "birds".into(), why });
    bucket.put(&key, manifest.to_bytes()).await.unwrap();

    assert_doubted(&world).await;
}

async fn assert_doubted(world: &World) {
    let replace = restore::Options { drop_exist_collection: true, ..restore::Options::default() };
    let before = world.fake_milvus.rows();
    assert_eq!(world.restore("one", &replace).await.unwrap_err().kind, ErrorKind::Unsupported);
    assert_eq!(world.fake_milvus.rows(), before);

    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert_eq!((restored.done.len(), restored.failed[0].1.kind), (0, ErrorKind::Unfinished));
    assert!(world.fake_milvus.rows().contains_key("birds_r"));
}

#[tokio::test]
async fn several_segments_come_in_one_import_and_each_is_counted() {
    let mut world = world_of_version("v2.6.12").await;
    world.fake_milvus.add("birds", &[(4, 1), (5, 0), (6, 2), (7, 0), (8, 0)]).await;
    world.settings.segments_per_import = 2;
    let created = world.created_as("one", Format::Auto).await;
    assert!(created.info.format.is_empty() && created.failed.is_empty(), "{:?}", created.failed);
    assert_eq!((world.fake_milvus.flushes(), created.info.flush_all_msgs_base64.len()), (1, 1));
    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(world.fake_milvus.rows()["birds_r"], 27);
    let asked = world.fake_milvus.asked();
    assert_eq!(asked.iter().map(|one| one.files.len()).collect::<Vec<_>>(), [2, 2, 1]);
    assert!(asked.iter().flat_map(|one| &one.files).flatten().all(|path| !path.is_empty()), "{asked:?}");

    world.fake_milvus.ignores_deletes();
    let restored = world.restore("one", &suffix("_s")).await.unwrap();
    let (_, why) = &restored.failed[0];
    assert_says!(why.what(), "other_segments", 1);
}

#[tokio::test]
async fn logs_that_do_not_belong_to_a_segment_are_left_out() {
    let world = world_of_version("v2.5.8").await;
    world.fake_milvus.add("birds", &[(10, 0)]).await;
    world.fake_milvus.leave_an_uncounted_log("birds").await;
    let created = world.created_as("one", Format::Auto).await;
    assert!(created.failed.is_empty(), "{:?}", created.failed);
    world.assert_sound("one").await;
    world.restore("one", &suffix("_r")).await.unwrap();
    assert_eq!(world.fake_milvus.rows()["birds_r"], 10, "ten, and not what nobody counted");
}

#[tokio::test]
async fn deletes_of_level_zero_hit_their_rows_in_every_version() {
    let segments = [
        Segment { logs: vec![rows(0..6)], deletes: vec![(5, 20)] },
        Segment { logs: vec![rows(6..9)], deletes: Vec::new() },
        Segment::deletes(vec![(0, 20), (7, 20), (8, 5)]),
    ];
    for (version, imports) in [("v3.0.1", 1), ("v2.6.12", 1), ("v2.3.5", 0)] {
        let world = world_of_version("v2.6.12").await;
        world.fake_milvus.add_segments("birds", &segments).await;
        let created = world.created_as("one", Format::Binlog).await;
        assert!(created.failed.is_empty(), "{:?}", created.failed);
        world.fake_milvus.has_version(version);
        let milvus = eyrie_milvus_client::Milvus::connect(&world.settings.milvus).await.unwrap();
        let clients = eyrie_milvus_logical::Clients { milvus, ..world.clients.clone() };
        let name = BackupName::parse("one").unwrap();
        let restored =
            restore::restore(&clients, &world.settings, &name, &suffix("_r"), &Reporter::none()).await.unwrap();
        assert!(restored.failed.is_empty(), "{version}: {:?}", restored.failed);
        let alive: Vec<(PrimaryKey, u64)> =
            [1, 2, 3, 4, 6, 8].into_iter().map(|key| (PrimaryKey::Number(key), 10)).collect();
        assert_eq!(world.fake_milvus.came("birds_r"), alive, "{version}");
        assert_eq!(world.fake_milvus.asked().len(), imports, "{version}");
        let left: Vec<_> = world.fake_milvus.bucket().list("restore-temp").try_collect().await.unwrap();
        assert!(left.is_empty(), "{version}: {left:?}");
    }
}

/// Changes that milvus-backup's REST API supports.
#[tokio::test]
async fn collections_get_what_is_wanted_otherwise() {
    let world = world_of_version("v2.6.12").await;
    world.fake_milvus.add("birds", &[(10, 0)]).await;
    world.created_as("one", Format::Auto).await;
    let first = CollectionName::new("", "first");
    let second = CollectionName::new("", "second");
    let single = Single { shards: None, description: Some("the second".into()) };
    let options = restore::Options {
        renames: Renames::parse("birds:first,birds:second", "").unwrap(),
        changes: Changes {
            without: Without { type_params: vec!["mmap.enabled".into()], ..Without::default() },
            single: [(second.clone(), single)].into(),
            cut: true,
            ..Changes::default()
        },
        ..restore::Options::default()
    };
    let restored = world.restore("one", &options).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(restored.done.iter().map(|(name, _)| name).collect::<Vec<_>>(), [&first, &second]);
    assert_eq!(world.fake_milvus.description("second"), "the second");
    let until = u64::from_str_radix("zik0zk", 36).unwrap().to_string();
    assert!(
        world.fake_milvus.asked().iter().all(|one| one.options["end_ts"] == until),
        "{:?}",
        world.fake_milvus.asked()
    );
}

/// Interrupted at every call to Milvus, the same restore resumes, or reports that the name may be taken by the earlier
/// run.
#[tokio::test]
async fn exported_collections_are_taken_back_once() {
    // The cases mostly wait between polls, so several run at once.
    let before = stream::iter(1..).map(|number| interrupt_and_restore(number, Held::Before)).buffered(8);
    let mut resumed: Vec<_> = before.take_while(|resumed| future::ready(resumed.is_some())).collect().await;
    let after = (1..=resumed.len()).map(|number| interrupt_and_restore(number, Held::After));
    resumed.extend(future::join_all(after).await);

    let [gone_on, refused] = [true, false].map(|wanted| resumed.iter().filter(|one| **one == Some(wanted)).count());
    assert!(gone_on > 5 && (1..=2).contains(&refused), "{gone_on} went on, {refused} refused");
}

/// Returns whether a restore that was interrupted at this call has resumed; `None` if it was not interrupted.
async fn interrupt_and_restore(number: usize, held: Held) -> Option<bool> {
    let world = world_of_version("v3.0.1").await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.create("one").await.unwrap();
    if let Some(done) = until(&world, number, held, world.restore("one", &suffix("_r"))).await {
        assert!(done.unwrap().failed.is_empty());
        return None;
    }

    let repeated = world.restore("one", &suffix("_r")).await;
    match &repeated {
        Ok(restored) => assert!(restored.failed.is_empty(), "{held:?} {number}: {:?}", restored.failed),
        Err(failure) => {
            let says = says!(failure.what(), "may_be_left_over");
            assert!(
                says && failure.next_step(ArchiveFlags::NONE).contains("--drop_exist_collection"),
                "{held:?} {number}: {failure}"
            );
            let replace = restore::Options { drop_exist_collection: true, ..suffix("_r") };
            assert!(world.restore("one", &replace).await.unwrap().failed.is_empty());
        }
    }
    assert_eq!(world.fake_milvus.rows()["birds_r"], 4, "{held:?} {number}");
    Some(repeated.is_ok())
}
