//! Restores that are resumed or abandoned by their ID, and the other requests of milvus-backup 0.6.4.

use std::time::Duration;

use eyrie_milvus_logical::ErrorKind;
use eyrie_milvus_logical::create::Format;
use eyrie_milvus_logical::restore::{self, Options, Restored, Resumption, TaskId};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use futures::TryStreamExt;
use serde_json::{Value, json};

use super::killed::assert_nothing_is_left;
use crate::environment::{
    RestClient, World, served, suffix, until, with_version, world_in, world_of, world_of_version,
};
use crate::fake_milvus::Held;

fn id() -> TaskId {
    TaskId::parse("mine").unwrap()
}

fn replacing() -> Options {
    Options {
        drop_exist_collection: true,
        rebuild_index: true,
        resumption: Resumption::Saved(id()),
        ..Options::default()
    }
}

impl World {
    async fn resume(&self) -> eyrie_milvus_logical::Result<Restored> {
        let (name, options) = restore::find_unfinished(&self.clients, &id()).await?;
        self.restore(name.as_str(), &options).await
    }

    async fn abandon(&self) -> eyrie_milvus_logical::Result<Vec<String>> {
        let incomplete = restore::clean_up(&self.clients, &self.settings, &id(), &Reporter::none()).await?;
        Ok(incomplete.iter().map(ToString::to_string).collect())
    }
}

/// A restore that has replaced `eggs`, but not `birds`, whose index Milvus has refused. Both had 20 rows.
async fn half_replaced() -> World {
    let world = world_of_version("v2.6.20").await;
    world.fake_milvus.add("birds", &[(10, 1)]).await;
    world.fake_milvus.index_and_load("birds");
    world.fake_milvus.add("eggs", &[(3, 0)]).await;
    world.created_as("one", Format::Binlog).await;
    for name in ["birds", "eggs"] {
        world.fake_milvus.add(name, &[(20, 0)]).await;
    }

    world.fake_milvus.refuse_indexes(true);
    let restored = world.restore("one", &replacing()).await.unwrap();
    assert_eq!((restored.done.len(), restored.failed.len()), (1, 1), "{restored:?}");
    world.fake_milvus.refuse_indexes(false);
    world
}

#[tokio::test]
async fn a_resumed_restore_does_not_replace_a_collection_twice() {
    let world = half_replaced().await;
    let eggs = world.fake_milvus.stored("eggs").0;

    assert!(world.resume().await.unwrap().failed.is_empty());

    assert_eq!(world.fake_milvus.rows(), [("birds".to_owned(), 9), ("eggs".to_owned(), 3)].into());
    assert_eq!(world.fake_milvus.stored("eggs").0, eggs, "clients may have written to it");
    assert_nothing_is_left(&world).await;
    assert_eq!(world.resume().await.unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test]
async fn a_collection_that_has_got_the_name_since_is_not_replaced() {
    let world = half_replaced().await;
    world.fake_milvus.add("birds", &[(30, 0)]).await;

    assert_eq!(world.resume().await.unwrap_err().kind, ErrorKind::Exists);
    assert_eq!(world.fake_milvus.rows()["birds"], 30);
}

#[tokio::test]
async fn a_restore_that_was_repeated_without_its_id_cannot_be_resumed() {
    let world = half_replaced().await;
    world.restore("one", &Options { resumption: Resumption::WithoutId, ..replacing() }).await.unwrap();

    assert_eq!(world.resume().await.unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test]
async fn a_replacement_is_resumed_after_a_kill_at_any_call() {
    for number in 1.. {
        let world = world_of_version("v2.6.20").await;
        world.fake_milvus.add("birds", &[(10, 1)]).await;
        world.created_as("one", Format::Binlog).await;
        world.fake_milvus.add("birds", &[(20, 0)]).await;
        if until(&world, number, Held::Before, world.restore("one", &replacing())).await.is_some() {
            assert!(number > 10, "only {number} calls");
            break;
        }

        let rows = match world.resume().await {
            Err(failure) if failure.kind == ErrorKind::NotFound => 20,
            resumed => resumed.map(|restored| assert!(restored.failed.is_empty(), "{restored:?}")).map(|()| 9).unwrap(),
        };
        assert_eq!(world.fake_milvus.rows(), [("birds".to_owned(), rows)].into(), "call {number}");
        assert_nothing_is_left(&world).await;
    }
}

#[tokio::test]
async fn an_abandoned_replacement_leaves_the_collections_that_are_in_service() {
    let world = half_replaced().await;
    assert_eq!(world.fake_milvus.rows().len(), 3);

    assert!(world.abandon().await.unwrap().is_empty());

    assert_eq!(world.fake_milvus.rows(), [("birds".to_owned(), 20), ("eggs".to_owned(), 3)].into());
    assert_eq!(world.resume().await.unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test]
async fn temporary_copies_are_deleted_only_when_no_import_may_need_them() {
    let world = world_of((&Bucket::memory(), "memory:a"), (&Bucket::memory(), "memory:b")).await;
    let world = with_version(world, "v2.6.20").await;
    world.fake_milvus.add("birds", &[(10, 1)]).await;
    world.created_as("one", Format::Binlog).await;
    let count_copies =
        async || world.fake_milvus.bucket().list("restore-temp").try_collect::<Vec<_>>().await.unwrap().len();
    world.fake_milvus.withhold_import_states(true);
    let options = Options { resumption: Resumption::Saved(id()), ..suffix("_r") };
    assert_eq!(world.restore("one", &options).await.unwrap().failed.len(), 1);

    assert!(world.abandon().await.is_err() && count_copies().await > 0);
    world.fake_milvus.withhold_import_states(false);
    assert_eq!(world.abandon().await.unwrap(), ["default.birds_r"]);
    assert_eq!(count_copies().await, 0);

    // The journal still knows the import.
    assert!(world.restore("one", &suffix("_r")).await.unwrap().failed.is_empty());
    assert_eq!(world.fake_milvus.rows()["birds_r"], 9);
}

async fn wait_for_task(api: &RestClient, id: &str) -> Value {
    let ended = async {
        loop {
            let task = api.get(&format!("/get_restore?id={id}")).await.1["data"].take();
            if task["state_code"] != 1 {
                return task;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), ended).await.expect("the task ends")
}

#[tokio::test]
async fn another_server_resumes_a_task_by_the_id_that_its_client_has_chosen() {
    let world = with_version(world_in("resumed").await, "v2.6.20").await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    world.fake_milvus.index_and_load("birds");
    let [first, second] = [served(&world, None).await, served(&world, None).await].map(RestClient::new);
    first.post("/create", r#"{"requestId": "c-1", "backup_name": "one", "backup_root_path": "files/other"}"#).await;
    assert_eq!(first.get("/get_backup?backup_id=c-1").await.1["data"]["name"], "one");
    assert_eq!(first.get("/has_l0?backup_name=one&path=files/other").await.1["data"]["has_l0"], false);

    world.fake_milvus.refuse_indexes(true);
    let request = r#"{"id": "r-1", "enableResume": true, "backup_name": "one", "path": "files/other",
        "collection_suffix": "_r", "restoreIndex": true, "strategy": "merged_seg", "snapshot_source": "shared"}"#;
    let (status, failed) = first.post("/restore", request).await;
    assert_eq!((status, &failed["data"]["id"], &failed["data"]["enableResume"]), (500, &json!("r-1"), &json!(true)));

    world.fake_milvus.refuse_indexes(false);
    assert_eq!(second.post("/resume_restore", r#"{"id": "r-1", "rbac": true}"#).await.0, 400);
    let (status, resumed) = second.post("/resume_restore", r#"{"id": "r-1"}"#).await;
    assert_eq!(status, 200, "{resumed}");
    let task = wait_for_task(&first, "r-1").await;
    assert_eq!(task["state_code"], 2, "{task}");
    assert_eq!(world.fake_milvus.rows()["birds_r"], 3);

    for (route, id, status) in [
        ("/resume_restore", "r-1", 404),
        ("/cleanup_failed_restore", "r-1", 200),
        ("/cleanup_failed_restore", "x", 404),
    ] {
        assert_eq!(first.post(route, &json!({ "id": id }).to_string()).await.0, status, "{route} {id}");
    }
}

#[tokio::test]
async fn what_eyrie_cannot_do_is_refused_before_any_change() {
    let world = world_in("refused").await;
    world.fake_milvus.add("birds", &[(4, 1)]).await;
    let api = RestClient::new(served(&world, None).await);
    api.post("/create", r#"{"backup_name": "one"}"#).await;

    for (fields, status) in [
        (r#""snapshot_source": "own_bucket""#, 501),
        (r#""strategy": "import_snap", "useAutoIndex": true"#, 501),
        (r#""enableResume": true, "ezkMapping": {"old": "new"}"#, 501),
        (r#""dropExistCollection": true, "skipCreateCollection": true"#, 400),
        (r#""id": "../other""#, 400),
    ] {
        let (found, response) = api.post("/restore", &format!(r#"{{"backup_name": "one", {fields}}}"#)).await;
        assert_eq!(found, status, "{response}");
    }
    assert_eq!(api.post("/l0compact", r#"{"backup_name": "one"}"#).await.0, 501);
    assert_eq!(api.get("/list?collection_name=eggs").await.0, 400);
    assert_eq!(world.fake_milvus.rows(), [("birds".to_owned(), 4)].into());
}
