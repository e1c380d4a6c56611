//! The environment of the tests: a fake Milvus, storage with fault injection, and the REST API.

use std::sync::{Arc, Mutex};

use eyrie_milvus_client::Milvus;
use eyrie_milvus_formats::logical::meta_files::{BACKUP, COLLECTION, FULL, PARTITION, SEGMENT};
use eyrie_milvus_formats::logical::{BackupName, Filter, MetaFiles, Renames};
use eyrie_milvus_logical::config::{ConfigSources, Settings, read};
use eyrie_milvus_logical::create::{self, Options};
use eyrie_milvus_logical::store::{State, Store};
use eyrie_milvus_logical::{Clients, restore, server, verify};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::progress::{Event, Reporter};
use eyrie_object_storage::testing::faults::FaultInjector;
use futures::TryStreamExt;

use crate::fake_milvus::{FakeMilvus, Held};
use crate::format_rules::breaches;

/// Milvus, its storage and the backups.
pub(crate) struct World {
    pub(crate) fake_milvus: FakeMilvus,
    pub(crate) settings: Settings,
    pub(crate) clients: Clients,
    pub(crate) faults: FaultInjector,
}

/// A shared in-memory bucket for Milvus (`files`) and the backups (`backup`), with fault injection for the backups.
pub(crate) async fn world() -> World {
    world_over(Bucket::memory(), "memory:").await
}

/// Like `world`, but in a named bucket, which can be opened again.
pub(crate) async fn world_in(name: &str) -> World {
    let url = format!("memory:{name}");
    world_over(Bucket::at(&url).unwrap(), &url).await
}

async fn world_over(bucket: Bucket, url: &str) -> World {
    world_of((&bucket, url), (&bucket, url)).await
}

/// Milvus's storage (`files`) and the backups (`files/backup`), in the same bucket or in two.
pub(crate) async fn world_of((bucket, url): (&Bucket, &str), (backups, backups_url): (&Bucket, &str)) -> World {
    let (fake_milvus, port) = FakeMilvus::start(&bucket.below("files").unwrap()).await;
    let given = ConfigSources {
        set: vec!["milvus.address=127.0.0.1".into(), format!("milvus.port={port}"), "backup.pauseGC=false".into()],
        ..ConfigSources::default()
    };
    let mut settings = read(&given).unwrap().settings;
    for (side, url) in [(&mut settings.storage, url), (&mut settings.backup, backups_url)] {
        side.config = BucketConfig::new(BucketUrl::parse(url).unwrap());
    }
    (settings.storage.root, settings.backup.root) = ("files".into(), "files/backup".into());
    let (faulty, faults) = FaultInjector::over(&backups.below("files/backup").unwrap());
    let clients = Clients {
        milvus: Milvus::connect(&settings.milvus).await.unwrap(),
        storage: bucket.below("files").unwrap(),
        store: Store::over(faulty),
    };
    World { fake_milvus, settings, clients, faults }
}

impl World {
    pub(crate) async fn create(&self, name: &str) -> eyrie_milvus_logical::Result<create::Created> {
        let options = Options { name: Some(BackupName::parse(name).unwrap()), ..Options::default() };
        create::create(&self.clients, &self.settings, &options, &Reporter::none()).await
    }

    /// Takes a backup of what `filter` selects, and returns its warnings.
    pub(crate) async fn collect_warnings(&self, name: &str, filter: &str) -> String {
        let (reporter, warnings) = record_warnings();
        let name = Some(BackupName::parse(name).unwrap());
        let filter = Filter::parse(filter).unwrap();
        let options = Options { name, filter, ..Options::default() };
        create::create(&self.clients, &self.settings, &options, &reporter).await.unwrap();
        warnings.lock().unwrap().concat()
    }

    pub(crate) async fn restore(
        &self,
        name: &str,
        options: &restore::Options,
    ) -> eyrie_milvus_logical::Result<restore::Restored> {
        let name = BackupName::parse(name).unwrap();
        restore::restore(&self.clients, &self.settings, &name, options, &Reporter::none()).await
    }

    pub(crate) async fn states(&self) -> Vec<(String, State)> {
        let listed = self.clients.store.list().await.unwrap();
        listed.into_iter().map(|one| (one.name.to_string(), one.state)).collect()
    }

    /// Asserts that the backup passes verification and strict validation, and that its folder has no unreferenced
    /// objects.
    pub(crate) async fn assert_sound(&self, name: &str) {
        let name = BackupName::parse(name).unwrap();
        let found = verify::verify(&self.clients.store, &name, true, &Reporter::none()).await.unwrap();
        assert_eq!(found.faults, Vec::<String>::new());
        let bucket = self.clients.store.bucket();
        let file = async |file: &str| bucket.read(&name.meta(file)).await.unwrap().to_vec();
        let meta_files = MetaFiles {
            full: file(FULL).await,
            collection: file(COLLECTION).await,
            partition: file(PARTITION).await,
            segment: file(SEGMENT).await,
            backup: file(BACKUP).await,
        };
        assert_eq!(breaches(&meta_files), []);
        let all: Vec<_> = bucket.list(&name.folder()).try_collect().await.unwrap();
        assert_eq!(all.len() as u64, found.objects + 1, "something lies there that nothing names: {all:?}");
    }

    /// Asserts the same, but allows a leftover lock.
    pub(crate) async fn assert_sound_but_for_working(&self) {
        self.clients.store.bucket().delete("one/eyrie/working.json").await.unwrap();
        self.assert_sound("one").await;
    }
}

/// A reporter, and the warnings that it has received so far.
pub(crate) fn record_warnings() -> (Reporter, Arc<Mutex<Vec<String>>>) {
    let warnings = Arc::new(Mutex::new(Vec::new()));
    let received = warnings.clone();
    let reporter = Reporter::new(move |event| {
        if let Event::Warning(text) = event {
            received.lock().unwrap().push(text);
        }
    });
    (reporter, warnings)
}

pub(crate) fn suffix(suffix: &str) -> restore::Options {
    restore::Options { renames: Renames::parse("", suffix).unwrap(), ..restore::Options::default() }
}

/// Starts the REST API for a test environment; returns its URL.
pub(crate) async fn served(world: &World, token: Option<&str>) -> String {
    serving(world, token).await.0
}

/// Like `served`, but with a handle to stop it.
pub(crate) async fn serving(
    world: &World,
    token: Option<&str>,
) -> (String, tokio::task::JoinHandle<eyrie_milvus_logical::Result<()>>) {
    let listener = eyrie_api::listener::Listener::bind(([127, 0, 0, 1], 0).into(), None).await.unwrap();
    let address = format!("http://{}/api/v1", listener.address());
    let settings = world.settings.clone();
    let token = token.map(eyrie_object_storage::bucket::Secret::new);
    let serving = tokio::spawn(server::serve(settings, listener, token, Box::pin(std::future::pending())));
    let _ = rustls::crypto::ring::default_provider().install_default();
    (address, serving)
}

pub(crate) async fn ask(request: reqwest::RequestBuilder) -> (u16, serde_json::Value) {
    let answer = request.send().await.unwrap();
    let status = answer.status().as_u16();
    (status, serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap())
}

/// A client of the REST API.
pub(crate) struct RestClient {
    http: reqwest::Client,
    url: String,
}

impl RestClient {
    /// A client of the API at this URL.
    pub(crate) fn new(url: String) -> RestClient {
        RestClient { http: reqwest::Client::new(), url }
    }

    pub(crate) async fn get(&self, path: &str) -> (u16, serde_json::Value) {
        ask(self.http.get(format!("{}{path}", self.url))).await
    }

    pub(crate) async fn post(&self, path: &str, body: &str) -> (u16, serde_json::Value) {
        ask(self.http.post(format!("{}{path}", self.url)).body(body.to_owned())).await
    }

    pub(crate) async fn delete(&self, path: &str) -> (u16, serde_json::Value) {
        ask(self.http.delete(format!("{}{path}", self.url))).await
    }
}

/// A test environment with this Milvus version and a REST API.
pub(crate) async fn world_of_version(version: &str) -> World {
    with_version(world().await, version).await
}

pub(crate) async fn with_version(mut world: World, version: &str) -> World {
    world.fake_milvus.has_version(version);
    world.settings.milvus.rest = world.fake_milvus.serve_rest().await;
    world.clients.milvus = eyrie_milvus_client::Milvus::connect(&world.settings.milvus).await.unwrap();
    world
}

/// Runs until the call with this number is held, and aborts there; returns the result if the run ended before.
pub(crate) async fn until<T>(world: &World, number: usize, held: Held, run: impl Future<Output = T>) -> Option<T> {
    let done = tokio::select! {
        biased;
        () = world.fake_milvus.hold(number, held) => None,
        done = run => Some(done),
    };
    world.fake_milvus.let_go();
    done
}
