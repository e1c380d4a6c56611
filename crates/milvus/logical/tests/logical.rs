//! Logical backups with a fake Milvus: interruptions at every call to the bucket and to Milvus, failing collections,
//! unlisted binlogs, and imports without rows.

use eyrie_milvus_formats::logical::{BackupName, Filter, Manifest};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_logical::create::{self, Options};
use eyrie_milvus_logical::restore::{self, Action};
use eyrie_milvus_logical::store::State;
use eyrie_milvus_logical::{ErrorKind, server, verify};
use eyrie_object_storage::progress::Reporter;
use eyrie_test_support::assert_says;
use futures::TryStreamExt;

use crate::environment::{RestClient, ask, served, serving, suffix, world, world_in};
use crate::fake_milvus::{Row, Segment, log_of};

#[tokio::test]
async fn what_is_backed_up_is_restored_counted() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(10, 0), (7, 2)]).await;
    world.fake_milvus.add("eggs", &[]).await;
    let created = world.create("one").await.unwrap();
    assert_eq!((created.info.collection_backups.len(), created.copied.0), (2, 17));
    world.assert_sound("one").await;
    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!(world.fake_milvus.rows()["birds_r"], 15, "ten, and seven less two");
    assert_eq!(world.fake_milvus.rows()["eggs_r"], 0);
    let again = world.restore("one", &suffix("_r")).await.unwrap_err();
    assert_eq!(again.kind, ErrorKind::Exists);
    let replace = restore::Options { drop_exist_collection: true, ..suffix("_r") };
    let name = BackupName::parse("one").unwrap();
    let items = restore::plan(&world.clients, &world.settings, &name, &replace).await.unwrap();
    assert!(items.iter().all(|item| item.action == Action::DropAndCreate));
    world.restore("one", &replace).await.unwrap();
    assert_eq!(world.fake_milvus.rows()["birds_r"], 15);
    let keys = world.clients.store.plan_delete(&name).await.unwrap();
    assert_eq!(keys[0], "one/meta/backup_meta.json", "what makes it a backup goes first");
    world.clients.store.delete(&keys, &Reporter::none()).await.unwrap();
    assert_eq!(world.states().await, []);
}

/// Milvus's import skips every row whose key was ever deleted: rows that were written again are restored from rewritten
/// binlogs.
#[tokio::test]
async fn rows_that_were_deleted_and_written_again_are_restored() {
    let again: Vec<Row> = (0..3).map(|key| (key, 30)).collect();
    let shapes = [
        // Deleted and rewritten within one segment; no row of its first binlog is live.
        Segment {
            logs: vec![vec![(0, 10), (1, 10), (2, 10)], again.clone()],
            deletes: vec![(0, 20), (1, 20), (2, 20)],
        },
        // The delete of an upsert has the timestamp of its row.
        Segment { logs: vec![vec![(5, 10), (6, 10)], vec![(5, 40)]], deletes: vec![(5, 40)] },
        // Written here after a delete in another segment, whose deletes were merged into this one.
        Segment { logs: vec![vec![(7, 50), (8, 50)]], deletes: vec![(7, 45), (99, 45)] },
        // Deleted twice, finally for good; and as many deletes without a matching row as there are rows.
        Segment {
            logs: vec![vec![(9, 10), (10, 10)], vec![(9, 30)]],
            deletes: vec![(9, 20), (9, 40), (77, 1), (78, 1)],
        },
        // Deletes only, so Milvus imports the original binlogs; and a segment without live rows.
        Segment { logs: vec![vec![(11, 10), (12, 10)]], deletes: vec![(11, 20)] },
        Segment { logs: vec![vec![(13, 10)]], deletes: vec![(13, 20)] },
    ];
    let world = world().await;
    world.fake_milvus.add_segments("birds", &shapes).await;
    world.create("one").await.unwrap();
    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    let alive = [(0, 30), (1, 30), (2, 30), (5, 40), (6, 10), (7, 50), (8, 50), (10, 10), (12, 10)];
    let alive: Vec<(PrimaryKey, u64)> = alive.into_iter().map(|(key, at)| (PrimaryKey::Number(key), at)).collect();
    assert_eq!(world.fake_milvus.came("birds_r"), alive);
    let left: Vec<_> = world.fake_milvus.bucket().list("restore-temp").try_collect().await.unwrap();
    assert!(left.is_empty(), "logs that were rewritten were left: {left:?}");

    // A Milvus that restores deleted rows is detected, even if it does not import more rows than the binlogs contain.
    world.fake_milvus.ignores_deletes();
    let restored = world.restore("one", &suffix("_s")).await.unwrap();
    let (_, why) = &restored.failed[0];
    assert_says!(why.what(), "imported_rows", 3);
    assert_says!(why.what(), "expected_rows", 1);
}

#[tokio::test]
async fn an_import_of_nothing_is_no_success() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(10, 3)]).await;
    world.create("one").await.unwrap();
    world.fake_milvus.goes_blind(true);
    let restored = world.restore("one", &suffix("_r")).await.unwrap();
    assert_eq!(restored.done, []);
    let (_, why) = &restored.failed[0];
    assert_says!(why.what(), "imported_rows", 0);
    assert_says!(why.what(), "expected_rows", 7);
}

#[tokio::test]
async fn a_collection_that_fails_does_not_sink_the_others() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(10, 0)]).await;
    world.fake_milvus.add("stuck", &[(5, 0)]).await;
    world.fake_milvus.sticks("stuck");
    let created = world.create("one").await.unwrap();
    assert_eq!(created.failed.len(), 1);
    assert_eq!(world.states().await, [("one".into(), State::Partial(vec!["default.stuck".into()]))]);
    let wanted = Options { filter: Filter::parse("stuck").unwrap(), ..Options::default() };
    let why = create::create(&world.clients, &world.settings, &wanted, &Reporter::none()).await.unwrap_err();
    assert!(why.what().contains("stuck"), "{why}");
    assert_eq!(world.states().await.len(), 1, "a backup of nothing left something");
}

#[tokio::test(start_paused = true)]
async fn logs_that_milvus_does_not_count_are_not_backed_up_as_rows() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(10, 0)]).await;
    world.fake_milvus.leave_an_uncounted_log("birds").await;
    let why = world.create("one").await.unwrap_err();
    assert_says!(why.what(), "counts_differ", 13, 10);
}

/// Binlogs are copied while Milvus still flushes. Copies of a segment that is compacted afterwards are removed from the
/// backup.
#[tokio::test]
async fn what_was_copied_before_its_compaction_is_removed() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1), (6, 0)]).await;
    world.fake_milvus.never_flushes("birds");
    let copied = async || -> Vec<String> {
        let logs: Vec<_> = world.clients.store.bucket().list("one/binlogs/").try_collect().await.unwrap();
        logs.into_iter().map(|log| log.key).collect()
    };
    let compaction = async {
        while copied().await.len() < 17 {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        let early = copied().await;
        world.fake_milvus.compacts("birds").await;
        world.fake_milvus.flushes_again();
        early
    };
    let (created, early) = tokio::join!(world.create("one"), compaction);
    let created = created.unwrap();
    let late = copied().await;
    assert_eq!((created.copied.0, late.len()), (17, 17));
    assert_eq!(late.iter().filter(|log| early.contains(log)).count(), 8, "the segment that was not compacted");
    world.assert_sound("one").await;
    world.restore("one", &suffix("_r")).await.unwrap();
    assert_eq!(world.fake_milvus.rows()["birds_r"], 9);
}

/// Interrupted before and after each call to the bucket: a backup listed as complete is complete, and the next run
/// finishes others.
#[tokio::test]
async fn create_is_killed_at_every_call_to_the_bucket() {
    let mut ends = 0;
    for number in 1.. {
        let world = world().await;
        world.fake_milvus.add("birds", &[(4, 1)]).await;
        world.faults.kill_at(number);
        let first = world.create("one").await;
        let killed = world.faults.is_dead();
        world.faults.clear();
        if !killed {
            first.unwrap();
            break;
        }
        ends += 1;
        match world.states().await.as_slice() {
            [] => {}
            [(_, State::Whole)] => world.assert_sound_but_for_working().await,
            [(_, State::Incomplete)] => assert!(first.is_err(), "call {number}"),
            other => panic!("call {number}: {other:?}"),
        }
        match world.create("one").await {
            Ok(_) => {}
            // The marker was already written: the backup is complete.
            Err(failure) => assert_eq!(failure.kind, ErrorKind::Exists, "call {number}: {failure}"),
        }
        world.assert_sound_but_for_working().await;
        assert_eq!(world.restore("one", &suffix("_r")).await.unwrap().failed.len(), 0);
        assert_eq!(world.fake_milvus.rows()["birds_r"], 3, "call {number}");
    }
    assert!(ends > 20, "only {ends} calls");
}

/// Milvus becomes unavailable after each of its calls in turn.
#[tokio::test(start_paused = true)]
async fn milvus_is_gone_after_every_call() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    let before = world.fake_milvus.calls();
    world.create("whole").await.unwrap();
    let calls = world.fake_milvus.calls() - before;
    for left in 0..calls {
        world.fake_milvus.dies_after(Some(left));
        let why = world.create("one").await.unwrap_err();
        assert_says!(why.what(), "call_failed");
        assert!(world.states().await.iter().all(|(name, _)| name == "whole"), "after {left} calls");
    }
    world.fake_milvus.dies_after(None);
    world.create("one").await.unwrap();
    world.assert_sound("one").await;

    let before = world.fake_milvus.calls();
    world.restore("one", &suffix("_r")).await.unwrap();
    let calls = world.fake_milvus.calls() - before;
    for left in 0..calls {
        world.fake_milvus.drop_collection_now("birds_r");
        world.fake_milvus.dies_after(Some(left));
        let restored = world.restore("one", &suffix("_r")).await;
        assert!(restored.is_err() || !restored.unwrap().failed.is_empty(), "a success after {left} calls");
        world.fake_milvus.dies_after(None);
        // The same restore with permission to replace incomplete collections.
        let replace = restore::Options { drop_exist_collection: true, ..suffix("_r") };
        assert_eq!(world.restore("one", &replace).await.unwrap().done.len(), 1);
        assert_eq!(world.fake_milvus.rows()["birds_r"], 3);
    }
}

/// Server-side copies have no checksums until `verify` records them; from then on they are compared.
#[tokio::test]
async fn checksums_of_copies_are_remembered() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.create("one").await.unwrap();
    let store = &world.clients.store;
    let name = BackupName::parse("one").unwrap();
    let reporter = Reporter::none();
    // Like a backup made with server-side copies.
    let mut manifest = Manifest::read(&store.bucket().read(&name.manifest()).await.unwrap()).unwrap();
    for (key, object) in &mut manifest.objects {
        let stat = store.bucket().stat(&format!("one/{key}")).await.unwrap().unwrap();
        (object.blake3, object.etag) = (None, stat.etag);
    }
    store.bucket().put(&name.manifest(), manifest.to_bytes()).await.unwrap();
    let before = verify::verify(store, &name, true, &reporter).await.unwrap();
    let logs: Vec<_> = store.bucket().list("one/binlogs/").try_collect().await.unwrap();
    assert_eq!(before.objects - before.hashed, logs.len() as u64);
    let recorded = verify::record(store, &name, &reporter).await.unwrap();
    assert_eq!((recorded.recorded, recorded.hashed, recorded.faults.len()), (logs.len() as u64, before.objects, 0));
    assert_eq!(verify::record(store, &name, &reporter).await.unwrap().recorded, 0);
    world.assert_sound("one").await;
    let whole = store.bucket().read(&logs[0].key).await.unwrap();
    let mut flipped = whole.to_vec();
    flipped[whole.len() / 2] ^= 1;
    store.bucket().put(&logs[0].key, flipped).await.unwrap();
    let found = verify::verify(store, &name, true, &reporter).await.unwrap();
    assert_says!(found.faults[0], "checksum_differs");
}

/// An incremental backup references unchanged rows of the previous one, and copies deletes and new segments.
#[tokio::test]
async fn an_incremental_backup_copies_what_is_new() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1), (6, 0)]).await;
    let options =
        |name: &str| Options { name: Some(BackupName::parse(name).unwrap()), incremental: true, ..Options::default() };
    let create = async |name: &str| {
        create::create(&world.clients, &world.settings, &options(name), &Reporter::none()).await.unwrap()
    };
    let first = create("one").await;
    assert_eq!((first.copied.0, first.held), (17, 0));
    world.fake_milvus.add("eggs", &[(3, 0)]).await;
    let second = create("two").await;
    assert_eq!((second.copied.0, second.held), (8 + 1, 16), "a new collection, and the deletes");
    let third = create("three").await;
    assert_eq!((third.copied.0, third.held), (1, 24));
    for name in ["two", "three"] {
        let name = BackupName::parse(name).unwrap();
        let found = verify::verify(&world.clients.store, &name, true, &Reporter::none()).await.unwrap();
        assert_eq!(found.faults, Vec::<String>::new());
    }
    let restored = world.restore("three", &suffix("_r")).await.unwrap();
    assert!(restored.failed.is_empty(), "{:?}", restored.failed);
    assert_eq!((world.fake_milvus.rows()["birds_r"], world.fake_milvus.rows()["eggs_r"]), (9, 3));

    // A referenced backup can't be deleted, and its loss is reported.
    let one = BackupName::parse("one").unwrap();
    let why = world.clients.store.plan_delete(&one).await.unwrap_err();
    assert!(why.what().contains("three, two"), "{why}");
    let all: Vec<_> = world.clients.store.bucket().list("one/binlogs/insert_log/").try_collect().await.unwrap();
    world.clients.store.bucket().delete(&all[0].key).await.unwrap();
    let why = world.restore("three", &suffix("_s")).await.unwrap_err();
    assert_eq!(why.kind, ErrorKind::Damaged, "{why}");
    // Segments with missing binlogs are not referenced in the base.
    let fourth = create("four").await;
    assert_eq!((fourth.copied.0, fourth.held), (8 + 1, 16));
    assert!(world.restore("four", &suffix("_s")).await.unwrap().failed.is_empty());
    for name in ["four", "three", "two", "one"] {
        let keys = world.clients.store.plan_delete(&BackupName::parse(name).unwrap()).await.unwrap();
        world.clients.store.delete(&keys, &Reporter::none()).await.unwrap();
    }
    assert_eq!(world.states().await, []);
}

/// A backup with a missing, truncated or modified binlog.
#[tokio::test]
async fn damage_is_named_before_anything_is_made() {
    let world = world().await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.create("one").await.unwrap();
    let bucket = world.clients.store.bucket();
    let name = BackupName::parse("one").unwrap();
    let all: Vec<_> = bucket.list(&name.binlogs()).try_collect().await.unwrap();
    for entry in all {
        let whole = bucket.read(&entry.key).await.unwrap();
        let mut flipped = whole.to_vec();
        flipped[whole.len() / 2] ^= 1;
        for damaged in [None, Some(whole.slice(..whole.len() - 1)), Some(flipped.into()), Some(log_of(99))] {
            let same_length = damaged.as_ref().is_some_and(|bytes| bytes.len() == whole.len());
            match damaged {
                None => bucket.delete(&entry.key).await.unwrap(),
                Some(bytes) => bucket.put(&entry.key, bytes).await.unwrap(),
            }
            let found = verify::verify(&world.clients.store, &name, true, &Reporter::none()).await.unwrap();
            let told = entry.key.strip_prefix("one/").unwrap();
            assert!(found.faults.iter().any(|fault| fault.contains(told)), "{told}: {:?}", found.faults);
            if !same_length {
                let why = world.restore("one", &suffix("_r")).await.unwrap_err();
                assert_eq!(why.kind, ErrorKind::Damaged, "{why}");
                assert_says!(why.what(), "nothing_changed");
                assert!(!world.fake_milvus.rows().contains_key("birds_r"));
            }
            bucket.put(&entry.key, whole.clone()).await.unwrap();
        }
    }
    world.assert_sound("one").await;
}

/// A restore of the backup `one` in the background.
const RESTORED: &str = r#"{"backup_name":"one","collection_suffix":"_r","async":true}"#;

/// A complete cycle over REST: check, create, list, get, restore in the background, tasks, errors, delete.
#[tokio::test]
async fn the_rest_interface_does_what_the_command_line_does() {
    let world = world_in("rest").await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    let api = RestClient::new(served(&world, None).await);

    let (status, seen) = api.get("/check").await;
    assert_eq!((status, seen["code"].as_i64()), (200, Some(0)), "{seen}");
    let (status, made) = api.post("/create", r#"{"requestId":"r1","backup_name":"one"}"#).await;
    assert_eq!((status, made["requestId"].as_str()), (200, Some("r1")), "{made}");
    assert_eq!(
        (made["data"]["state_code"].as_i64(), made["data"]["progress"].as_i64()),
        (Some(2), Some(100)),
        "{made}"
    );
    let (_, list) = api.get("/list").await;
    assert_eq!(list["data"][0]["name"], "one");
    let (_, one) = api.get("/get_backup?backup_name=one").await;
    assert_eq!(one["data"]["collection_backups"][0]["collection_name"], "birds");

    let (status, begun) = api.post("/restore", RESTORED).await;
    assert_eq!(status, 200, "{begun}");
    let id = begun["data"]["id"].as_str().unwrap().to_owned();
    let done = loop {
        let (_, task) = api.get(&format!("/get_restore?id={id}")).await;
        if task["data"]["state_code"] != 1 {
            break task;
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    };
    assert_eq!(done["data"]["state_code"], 2, "{done}");
    assert_eq!(done["data"]["collection_restore_tasks"][0]["restored_rows"], 3, "{done}");
    assert_eq!(world.fake_milvus.rows()["birds_r"], 3);

    // A plan lists each collection and may change it; filters refer to target names.
    let plan = r#"{"mapping":[{"source":"default","target":"default","colls":[
        {"source":"birds","target":"ducks","override":{"description":"swim"}},{"source":"birds","target":"owls"}]}],
        "filter":{"default":{"colls":["ducks"]}}}"#;
    let body = format!(r#"{{"backup_name":"one","restorePlan":{plan},"maxShardNum":1,"skipParams":{{}}}}"#);
    let (status, done) = api.post("/restore", &body).await;
    assert_eq!(status, 200, "{done}");
    assert_eq!(
        (world.fake_milvus.description("ducks"), world.fake_milvus.rows().contains_key("owls")),
        ("swim".into(), false)
    );
    assert_mistakes_are_reported(&api).await;

    // Another server with the same bucket knows the tasks.
    let again = RestClient::new(served(&world, None).await);
    let (_, task) = again.get(&format!("/get_restore?id={id}")).await;
    assert_eq!(task["data"]["state_code"], 2, "{task}");
    let (status, gone) = api.delete("/delete?backup_name=one").await;
    assert_eq!((status, api.get("/list").await.1["data"].as_array().map(Vec::len)), (200, Some(0)), "{gone}");
}

/// Asserts that each error has a status, a code and advice. The backup `one` exists and is restored.
async fn assert_mistakes_are_reported(api: &RestClient) {
    let elsewhere = r#"{"backup_name":"one","collection_suffix":"_r","path":"elsewhere"}"#;
    let mistakes = [
        (api.post("/create", r#"{"backup_name":"one"}"#).await, 409, 3),
        (api.post("/create", "{").await, 400, 400),
        (api.post("/create", r#"{"backup_name":"1"}"#).await, 400, 400),
        (api.post("/create", r#"{"backup_name":"x","collection_names":["none"]}"#).await, 404, 404),
        (api.post("/create", r#"{"backup_name":"x","format":"snapshot"}"#).await, 501, 1),
        (api.post("/restore", r#"{"backup_name":"none"}"#).await, 404, 404),
        (api.post("/restore", RESTORED).await, 409, 3),
        (api.post("/restore", elsewhere).await, 404, 404),
        (
            api.post("/restore", r#"{"backup_name":"one","restorePlan":{"mapping":[{"source":"default"}]}}"#).await,
            400,
            400,
        ),
        (
            api.post("/restore", r#"{"backup_name":"one","secondaries":[{"address":"http://127.0.0.1:1"}]}"#).await,
            501,
            1,
        ),
        (api.post("/restore", r#"{"backup_name":"one","truncateBinlogByTs":true}"#).await, 501, 1),
        (api.get("/get_backup?backup_name=none").await, 404, 404),
        (api.get("/get_restore?id=none").await, 404, 404),
        (api.delete("/delete?backup_name=none").await, 404, 404),
    ];
    for (number, ((status, said), wanted, code)) in mistakes.into_iter().enumerate() {
        assert_eq!((status, said["code"].as_i64()), (wanted, Some(code)), "{number}: {said}");
        assert!(said["msg"].as_str().unwrap().contains("Next:"), "{number}: {said}");
    }
}

#[tokio::test]
async fn requests_without_the_token_are_rejected() {
    let world = world_in("token").await;
    let at = served(&world, Some("canary-1")).await;
    let http = reqwest::Client::new();
    let page: serde_json::Value = serde_json::from_str(server::OPENAPI).unwrap();
    for (path, calls) in page["paths"].as_object().unwrap() {
        for (method, call) in calls.as_object().unwrap() {
            let method = reqwest::Method::from_bytes(method.to_uppercase().as_bytes()).unwrap();
            let url = format!("{at}{path}");
            let with =
                |token: &str| http.request(method.clone(), &url).header("Authorization", format!("Bearer {token}"));
            let guarded = call.get("security").is_some();
            for token in ["", "wrong", "canary-"] {
                let answer = with(token).send().await.unwrap();
                assert_eq!(answer.status() == 401, guarded, "{path} {}", answer.status());
            }
            // Every operation in the OpenAPI description exists.
            let status = with("canary-1").send().await.unwrap().status();
            assert!(
                !matches!(status.as_u16(), 401 | 404 | 405) || path.contains("get_restore") || path.contains("cancel"),
                "{path}: {status}"
            );
        }
    }
}

/// Every server with the same bucket reports the tasks of active servers correctly. A task that was running when its
/// server stopped has failed. Only its own server can cancel a running task.
#[tokio::test]
async fn tasks_are_remembered_and_can_be_cancelled() {
    let world = world_in("tasks").await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.fake_milvus.never_flushes("birds");
    let body = r#"{"backup_name":"lost","async":true}"#;
    let (first, ends) = serving(&world, None).await;
    let http = reqwest::Client::new();
    let (_, begun) = ask(http.post(format!("{first}/create")).body(body)).await;
    let lost = begun["data"]["id"].as_str().unwrap().to_owned();
    let at = served(&world, None).await;
    let body = r#"{"backup_name":"one","async":true}"#;
    let (_, begun) = ask(http.post(format!("{at}/create")).body(body)).await;
    let id = begun["data"]["id"].as_str().unwrap().to_owned();
    assert_eq!(begun["data"]["state_code"], 1, "{begun}");
    let (status, second) = ask(http.post(format!("{at}/create")).body(r#"{"backup_name":"one"}"#)).await;
    assert_eq!(status, 409, "two wrote one backup: {second}");
    let get = async |at: &str, id: &str| ask(http.get(format!("{at}/get_restore?id={id}"))).await;
    for server in [&first, &at] {
        for id in [&lost, &id] {
            assert_eq!(get(server, id).await.1["data"]["state_code"], 1, "each knows what the other does");
        }
    }
    let (status, foreign) = ask(http.delete(format!("{at}/cancel?id={lost}"))).await;
    assert_eq!(status, 404, "{foreign}");
    assert_says!(foreign["msg"].as_str().unwrap(), "task_of_another_server");
    ends.abort();
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    let mut seen = get(&at, &lost).await.1;
    while seen["data"]["state_code"] == 1 && std::time::Instant::now() < deadline {
        seen = get(&at, &lost).await.1;
    }
    assert_eq!(seen["data"]["state_code"], 3, "{seen}");
    assert_says!(seen["data"]["errorMessage"].as_str().unwrap(), "server_stopped");
    assert_eq!(get(&at, &id).await.1["data"]["state_code"], 1, "its own goes on");
    let (_, all) = ask(http.get(format!("{at}/tasks"))).await;
    assert_eq!(all["data"].as_array().map(Vec::len), Some(2), "{all}");
    let (_, cancelled) = ask(http.delete(format!("{at}/cancel?id={id}"))).await;
    assert_eq!(
        (&cancelled["data"]["state_code"], &cancelled["data"]["errorMessage"]),
        (&3.into(), &"the task was cancelled".into())
    );
    world.fake_milvus.flushes_again();
    let (status, made) = ask(http.post(format!("{at}/create")).body(r#"{"backup_name":"one"}"#)).await;
    assert_eq!(status, 200, "{made}");
}
