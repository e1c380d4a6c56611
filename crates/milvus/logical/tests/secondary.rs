//! `restore secondary` into a fake standby that validates and applies each message of the replicate stream.

use std::collections::BTreeMap;
use std::time::Duration;

use eyrie_milvus_client::Milvus;
use eyrie_milvus_formats::logical::meta::{BackupInfo, CollectionBackup, FORMAT_SNAPSHOT, SegmentBackup};
use eyrie_milvus_formats::logical::{BackupName, CollectionName, Manifest, MetaFiles};
use eyrie_milvus_logical::config::{ConfigSources, Settings, read};
use eyrie_milvus_logical::secondary::{self, Filled, Options};
use eyrie_milvus_logical::store::Store;
use eyrie_milvus_logical::{Clients, ErrorKind, Result, server};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::progress::Reporter;
use eyrie_test_support::assert_says;
use eyrie_text::ArchiveFlags;
use futures::TryStreamExt;

use crate::source_backup::{FLUSH, backup, content, delete_log};
use crate::standby::{self, Break, SOURCE, Standby, TARGET};

/// Longer than any restore here takes, and shorter than the timeout for missing confirmations.
const TEST_LIMIT: Duration = Duration::from_secs(60);
pub(crate) struct World {
    pub standby: Standby,
    pub settings: Settings,
    pub clients: Clients,
    options: Options,
    pub backups: Bucket,
}

/// Milvus's storage and the backups in one bucket.
pub(crate) async fn world() -> World {
    let bucket = Bucket::memory();
    world_of((&bucket, "memory:"), (&bucket, "memory:")).await
}

async fn world_of((bucket, url): (&Bucket, &str), (backups, backups_url): (&Bucket, &str)) -> World {
    let (standby, port, rest) = Standby::start(bucket).await;
    let set = [
        "milvus.address=127.0.0.1".to_owned(),
        format!("milvus.port={port}"),
        format!("milvus.rest.endpoint=http://127.0.0.1:{rest}"),
        "backup.pauseGC=false".to_owned(),
    ];
    let mut settings = read(&ConfigSources { set: set.into(), ..ConfigSources::default() }).unwrap().settings;
    for (side, url) in [(&mut settings.storage, url), (&mut settings.backup, backups_url)] {
        side.config = BucketConfig::new(BucketUrl::parse(url).unwrap());
    }
    (settings.storage.root, settings.backup.root) = ("files".into(), "backup".into());
    let backups = backups.below("backup").unwrap();
    let clients = Clients {
        milvus: Milvus::connect(&settings.milvus).await.unwrap(),
        storage: bucket.below("files").unwrap(),
        store: Store::over(backups.clone()),
    };
    let options = Options { max_wait: Duration::from_millis(300), ..Options::new(SOURCE, TARGET).unwrap() };
    World { standby, settings, clients, options, backups }
}

impl World {
    /// Writes a backup with this metadata, and binlogs for its segments.
    async fn write(&self, info: &BackupInfo) {
        for segment in info.collection_backups.iter().flat_map(CollectionBackup::segments) {
            let SegmentBackup { collection_id: c, partition_id: p, segment_id: s, .. } = segment;
            for field in &segment.binlogs {
                let key = format!("one/binlogs/insert_log/{c}/{p}/{s}/{s}/{}/1", field.field_id);
                self.backups.put(&key, content(segment).into_bytes()).await.unwrap();
            }
            if segment.is_l0 {
                self.backups.put(&format!("one/binlogs/delta_log/{c}/{p}/{s}/1"), delete_log()).await.unwrap();
            }
        }
        for (file, bytes) in MetaFiles::of(info).files() {
            self.backups.put(&format!("one/meta/{file}"), bytes.to_vec()).await.unwrap();
        }
    }

    async fn restore(&self) -> Result<Filled> {
        let name = name();
        let never = Box::pin(std::future::pending());
        let reporter = Reporter::none();
        let restored = secondary::restore(&self.clients, &self.settings, &name, &self.options, &reporter, never);
        tokio::time::timeout(TEST_LIMIT, restored).await.expect("it ends")
    }

    /// Asserts that plan and restore both fail with this kind, and that nothing is sent. Returns the description.
    async fn refused(&self, kind: ErrorKind) -> String {
        let failure = self.restore().await.unwrap_err();
        assert_eq!(failure.kind, kind, "{failure:?}");
        assert_says!(failure.what(), "nothing_changed");
        let planned = secondary::plan(&self.clients, &self.settings, &name(), &self.options).await.unwrap_err();
        assert_eq!(planned.what(), failure.what(), "a dry run says the same");
        assert_eq!(self.standby.state().taken, []);
        failure.what()
    }
}

pub(crate) fn name() -> BackupName {
    BackupName::parse("one").unwrap()
}

#[tokio::test]
async fn a_secondary_gets_the_schema_version_of_the_source_unless_its_release_would_reset_it() {
    for (release, keeps_version) in [("v2.6.28", true), ("v3.0.5", false), ("v3.0.6", true)] {
        let mut world = world().await;
        world.standby.state().version = release.into();
        world.clients.milvus = Milvus::connect(&world.settings.milvus).await.unwrap();
        let mut info = backup();
        info.collection_backups[0].schema.as_mut().unwrap().version = 2;
        world.write(&info).await;

        if keeps_version {
            world.restore().await.unwrap();
            assert_eq!(world.standby.state().collections["zoo.birds"].schema.version, 2);
        } else {
            assert!(world.refused(ErrorKind::Unsupported).await.contains("zoo.birds"));
        }
    }
}

#[tokio::test]
async fn a_new_secondary_gets_everything_with_the_same_ids() {
    let world = world().await;
    world.write(&backup()).await;
    let filled = world.restore().await.unwrap();
    let rows = [(CollectionName::new("zoo", "birds"), 17), (CollectionName::new("default", "eggs"), 0)];
    assert_eq!(filled.collections, rows, "ten and seven; five are later than the flush");

    let state = world.standby.state();
    assert_eq!(state.databases, BTreeMap::from([("default".to_owned(), 1), ("zoo".to_owned(), 7)]));
    let birds = &state.collections["zoo.birds"];
    assert_eq!((birds.id, birds.database_id), (500, 7));
    assert_eq!(birds.partitions, [("_default".to_owned(), 501), ("north".to_owned(), 502)]);
    let fields: Vec<(i64, &str)> =
        birds.schema.fields.iter().map(|field| (field.field_id, field.name.as_str())).collect();
    assert_eq!(fields, [(100, "id"), (101, "vector"), (102, "$meta"), (0, "RowID"), (1, "Timestamp")]);
    let properties: Vec<(&str, &str)> =
        birds.schema.properties.iter().map(|pair| (pair.key.as_str(), pair.value.as_str())).collect();
    assert_eq!(properties, [("collection.ttl.seconds", "60"), ("consistency_level", "Bounded")]);
    let index = birds.indexes[0].index_info.clone().unwrap();
    assert_eq!((index.index_id, index.field_id, index.max_index_version), (600, 101, 8));
    assert_eq!((birds.indexes[0].create_time, birds.aliases.as_slice()), (77, &["flyers".to_owned()][..]));
    let load = birds.load.clone().unwrap();
    assert_eq!((load.partition_ids, load.use_local_replica_config), (vec![501], true));
    let loaded: Vec<(i64, i64)> = load.load_fields.iter().map(|field| (field.field_id, field.index_id)).collect();
    assert_eq!(loaded, [(100, 0), (101, 600), (102, 0)]);
    assert_eq!(state.users.iter().map(|user| user.user.as_str()).collect::<Vec<_>>(), ["root", "keeper"]);

    let option = |import: usize, key: &str| birds.imports[import].0.get(key).map(String::as_str);
    assert_eq!(birds.imports.len(), 2);
    let of_north = birds.imports.iter().position(|(options, _)| options["storage_version"] == "2").unwrap();
    assert_eq!(option(of_north, "end_ts"), Some((FLUSH + 1).to_string().as_str()));
    assert_eq!((option(0, "auto_commit"), option(0, "backup")), (Some("false"), Some("true")));

    assert_eq!(state.checkpoints["dst-dml_0"], FLUSH, "replication goes on behind the flush");
    assert_eq!((state.checkpoints["dst-dml_1"], state.passed_over), (FLUSH + 1, 0));
}

#[tokio::test]
async fn what_is_not_confirmed_is_sent_again_in_order() {
    let kinds = |standby: &Standby| {
        let mut kinds: Vec<(String, u32)> =
            standby.state().taken.iter().map(|(channel, _, kind)| (channel.clone(), *kind)).collect();
        kinds.sort();
        kinds
    };
    let calm = world().await;
    calm.write(&backup()).await;
    calm.restore().await.unwrap();

    let world = world().await;
    world.write(&backup()).await;
    // Includes the last message: received but not confirmed.
    let last = kinds(&calm.standby).len();
    let breaks = (0..last + 12).step_by(3).map(|n| (n, if n % 2 == 0 { Break::After } else { Break::Before }));
    world.standby.state().breaks = breaks.collect();
    let filled = world.restore().await.unwrap();
    assert_eq!(filled.collections[0].1, 17);

    assert_eq!(kinds(&world.standby), kinds(&calm.standby), "each message once");
    let state = world.standby.state();
    assert_eq!(state.passed_over, 0, "what Milvus has is known from its checkpoint");
    assert!(state.breaks.len() < 5, "most of the breaks have happened: {:?}", state.breaks);
    for channel in ["src-dml_0", "src-dml_1"] {
        let ticks: Vec<u64> = state.taken.iter().filter(|(on, ..)| on == channel).map(|(_, tick, _)| *tick).collect();
        assert!(ticks.is_sorted_by(|a, b| a < b), "{ticks:?}");
    }
}

#[tokio::test]
async fn a_backup_that_lacks_something_is_refused() {
    let world = world().await;
    let changes: [(fn(&mut BackupInfo), ErrorKind, &str); 9] = [
        (|info| info.control_channel_name.clear(), ErrorKind::Unsupported, "no_control_channel"),
        (|info| info.physical_channel_names.clear(), ErrorKind::Unsupported, "no_list_of_channels"),
        (|info| info.flush_all_msgs_base64.clear(), ErrorKind::Unsupported, "no_messages_of_a_flush"),
        (|info| info.format = FORMAT_SNAPSHOT.into(), ErrorKind::Unsupported, "format_snapshot"),
        (
            |info| info.collection_backups[0].index_infos[0].index_params.clear(),
            ErrorKind::Unsupported,
            "attributes_of_index_near",
        ),
        (
            |info| drop(info.collection_backups[0].schema.as_mut().unwrap().fields.pop()),
            ErrorKind::Unsupported,
            "hidden_field",
        ),
        (
            |info| info.collection_backups[0].partition_backups[0].segment_backups[0].v_channel.clear(),
            ErrorKind::Damaged,
            "does_not_contain_its_channel",
        ),
        (|info| drop(info.flush_all_msgs_base64.remove("src-dml_1")), ErrorKind::Damaged, "has_no_flush_message"),
        (
            |info| drop(info.flush_all_msgs_base64.insert("src-dml_1".into(), "?".into())),
            ErrorKind::Damaged,
            "is_not_valid_base64",
        ),
    ];
    for (change, kind, why) in changes {
        let mut info = backup();
        change(&mut info);
        world.write(&info).await;
        assert_says!(world.refused(kind).await, why);
    }
}

#[tokio::test]
async fn a_sealed_backup_is_refused_without_its_key() {
    let world = world().await;
    world.write(&backup()).await;
    let manifest = Manifest {
        version: 2,
        tool: "a test".into(),
        finished_at_ms: 0,
        sealed_to: vec!["age1x".into()],
        failed: Vec::new(),
        meta: BTreeMap::new(),
        objects: BTreeMap::new(),
    };
    world.backups.put("one/eyrie/manifest.json", manifest.to_bytes()).await.unwrap();
    world.backups.put("one/meta/full_meta.json.age", &b"age-encryption.org/v1"[..]).await.unwrap();
    let failure = world.restore().await.unwrap_err();
    assert!(
        failure.kind == ErrorKind::Denied && failure.next_step(ArchiveFlags::NONE).contains("--identity"),
        "{failure:?}"
    );
    assert_eq!(world.standby.state().taken, []);
}

#[tokio::test]
async fn a_target_that_is_no_new_secondary_is_refused() {
    let world = world().await;
    world.write(&backup()).await;
    world.standby.state().configured = false;
    assert_says!(world.refused(ErrorKind::NotFound).await, "no_configuration", "target");
    world.standby.state().configured = true;

    world.standby.state().checkpoints.insert("dst-dml_1".into(), 3);
    assert_says!(world.refused(ErrorKind::Exists).await, "has_replicated", 3);
    world.standby.state().checkpoints.clear();

    let there = standby::Collection { id: 500, ..Default::default() };
    world.standby.state().collections.insert("default.another_name".into(), there);
    assert!(world.refused(ErrorKind::Exists).await.contains("default.another_name"));
    world.standby.state().collections.clear();

    world.standby.state().databases.insert("zoo".into(), 8);
    assert_says!(world.refused(ErrorKind::Exists).await, "database_id_differs", "zoo", 8, 7);
    world.standby.state().databases.remove("zoo");

    let mut info = backup();
    info.physical_channel_names.push("other-dml_0".into());
    world.write(&info).await;
    assert_says!(world.refused(ErrorKind::Request).await, "unknown_channel", "other-dml_0");
}

#[tokio::test]
async fn a_configuration_that_comes_late_is_waited_for() {
    let mut world = world().await;
    world.options.max_wait = Duration::from_secs(20);
    world.write(&backup()).await;
    world.standby.state().configured = false;
    let standby = world.standby.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(300)).await;
        standby.state().configured = true;
    });
    secondary::plan(&world.clients, &world.settings, &name(), &world.options).await.unwrap();
}

#[tokio::test]
async fn a_dry_run_tells_what_would_be_done() {
    let world = world().await;
    world.write(&backup()).await;
    let plan = secondary::plan(&world.clients, &world.settings, &name(), &world.options).await.unwrap();
    assert_eq!((plan.databases.as_slice(), plan.users), (&["zoo".to_owned()][..], Some(2)));
    let birds = &plan.collections[0];
    assert_eq!((birds.id, birds.rows, birds.segments, birds.indexes, birds.load), (500, 22, 4, 1, true));
    assert!(plan.warnings.is_empty(), "{:?}", plan.warnings);
    world.write(&BackupInfo { rbac_meta: None, ..backup() }).await;
    let plan = secondary::plan(&world.clients, &world.settings, &name(), &world.options).await.unwrap();
    assert_says!(plan.warnings[0], "no_users");
    assert_eq!(world.standby.state().taken, []);
}

#[tokio::test]
async fn logs_of_another_bucket_are_copied_for_milvus_and_taken_away() {
    let storage = Bucket::memory();
    let backups = Bucket::memory();
    let world = world_of((&storage, "memory:"), (&backups, "memory:elsewhere")).await;
    world.write(&backup()).await;
    world.restore().await.unwrap();
    let folder = world.standby.state().collections["zoo.birds"].imports[0].1[0][0].clone();
    assert!(folder.starts_with("files/restore-temp-"), "{folder}");
    assert_eq!(storage.list("").try_collect::<Vec<_>>().await.unwrap().len(), 0, "nothing is left");
}

#[tokio::test]
async fn l0_deletes_are_imported_with_the_rows_of_their_channel() {
    let world = world().await;
    world.write(&backup()).await;
    assert_eq!(world.restore().await.unwrap().collections[0].1, 17);
    let state = world.standby.state();
    let imports = &state.collections["zoo.birds"].imports;
    assert!(imports.iter().all(|(options, _)| !options.contains_key("l0_import")), "{imports:?}");
    let mut folders: Vec<usize> = imports.iter().flat_map(|(_, files)| files).map(Vec::len).collect();
    folders.sort_unstable();
    assert_eq!(folders, [1, 1, 2], "the deletes are of the channel of one segment");
}

#[tokio::test]
async fn what_milvus_does_not_do_is_an_error() {
    let fault = async |fault: fn(&mut standby::State)| {
        let world = world().await;
        let mut info = backup();
        // Without L0 deletes, no row may disappear after the import.
        info.collection_backups[0].l0_segments.clear();
        info.collection_backups[0].properties.clear();
        world.write(&info).await;
        fault(&mut world.standby.state());
        let failure = world.restore().await.unwrap_err();
        assert_says!(failure.next_step(ArchiveFlags::NONE), "deploy_anew");
        failure.what()
    };
    let what = fault(|state| state.makes_nothing = true).await;
    assert_says!(what, "collection_did_not_appear");
    let what = fault(|state| state.blind = true).await;
    assert_says!(what, "rows_out_of_range", 0, 10, 15);
    let what = fault(|state| state.loses = 1).await;
    assert_says!(what, "rows_did_not_appear", 17, "zoo.birds");
    let what = fault(|state| state.fails = Some("disk full".into())).await;
    assert!(what.contains("disk full"), "{what}");
}

#[tokio::test]
async fn it_can_be_ended_before_its_time() {
    let storage = Bucket::memory();
    let backups = Bucket::memory();
    let world = world_of((&storage, "memory:"), (&backups, "memory:elsewhere")).await;
    world.write(&backup()).await;
    let standby = world.standby.clone();
    let importing = async move {
        while !standby.state().taken.iter().any(|(_, _, kind)| *kind == 11) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let clients = &world.clients;
    let settings = &world.settings;
    let reporter = Reporter::none();
    let failure = secondary::restore(clients, settings, &name(), &world.options, &reporter, Box::pin(importing))
        .await
        .unwrap_err();
    assert_says!(failure.what(), "stopped_early");
    assert_eq!(storage.list("").try_collect::<Vec<_>>().await.unwrap().len(), 0, "nothing is left");
    assert!(!world.standby.state().taken.iter().any(|(_, _, kind)| *kind == 37), "replication must not begin");
}

#[tokio::test]
async fn the_rest_interface_fills_a_secondary() {
    let bucket = Bucket::at("memory:secondary-rest").unwrap();
    let world = world_of((&bucket, "memory:secondary-rest"), (&bucket, "memory:secondary-rest")).await;
    world.write(&backup()).await;
    let listener = eyrie_api::listener::Listener::bind(([127, 0, 0, 1], 0).into(), None).await.unwrap();
    let url = format!("http://{}/api/v1/restore_secondary", listener.address());
    tokio::spawn(server::serve(world.settings.clone(), listener, None, Box::pin(std::future::pending())));
    let _ = rustls::crypto::ring::default_provider().install_default();
    let ask = async |body: &str| {
        let answer = reqwest::Client::new().post(&url).body(body.to_owned()).send().await.unwrap();
        let status = answer.status().as_u16();
        (status, serde_json::from_slice::<serde_json::Value>(&answer.bytes().await.unwrap()).unwrap())
    };
    let (status, refused) = ask(r#"{"backup_name":"one","sourceClusterID":"source"}"#).await;
    assert_eq!((status, refused["code"].as_i64()), (400, Some(400)), "{refused}");
    let body = r#"{"backup_name":"one","sourceClusterID":"source","targetClusterID":"target"}"#;
    let (status, done) = ask(body).await;
    assert_eq!((status, done["code"].as_i64()), (200, Some(0)), "{done}");
    assert_eq!(done["data"]["collection_restore_tasks"][0]["restored_rows"], 17, "{done}");
    let (status, again) = ask(body).await;
    assert_eq!(status, 409, "a target is filled once: {again}");
}

#[tokio::test]
async fn the_rest_interface_lists_users_without_password_hashes() {
    let bucket = Bucket::at("memory:secondary-hashes").unwrap();
    let world = world_of((&bucket, "memory:secondary-hashes"), (&bucket, "memory:secondary-hashes")).await;
    world.write(&backup()).await;
    let listener = eyrie_api::listener::Listener::bind(([127, 0, 0, 1], 0).into(), None).await.unwrap();
    let url = format!("http://{}/api/v1/get_backup?backup_name={}", listener.address(), backup().name);
    tokio::spawn(server::serve(world.settings.clone(), listener, None, Box::pin(std::future::pending())));
    let _ = rustls::crypto::ring::default_provider().install_default();

    let described = reqwest::get(url).await.unwrap().text().await.unwrap();
    assert!(described.contains(r#""user":"keeper""#) && !described.contains(r#""hash""#), "{described}");
}
