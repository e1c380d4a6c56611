//! Temporary outages of the source or the archive: the tail continues automatically, and loses nothing that the source
//! still has.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use eyrie_api::client::{Address, Client, Config as ClientConfig, Repeat, User};
use eyrie_api::pb::auth_client::AuthClient;
use eyrie_api::pb::{AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, PutRequest};
use eyrie_archive::config::{Config, SourceSection, TailSection};
use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::catalog::OpenOptions;
use eyrie_capture::snapshot::BackupJob;
use eyrie_capture::tail::resume;
use eyrie_capture::tail::run::RunSummary;
use eyrie_catalog::record::GapCause;
use eyrie_catalog::{Catalog, PointInTime, RestoreRequest, Revision, Scope};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl, SecretSource};
use eyrie_object_storage::progress;
use eyrie_test_support::phrase;
use eyrie_tls::{Tls, TlsFiles};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::common::Etcd;

/// Time limit for any expected event.
const PATIENCE: Duration = Duration::from_secs(60);

/// A proxied connection to a server that can be interrupted.
struct Line {
    endpoint: String,
    cut: watch::Sender<bool>,
}

impl Line {
    async fn to(endpoint: &str) -> Self {
        let server = endpoint.trim_start_matches("http://").to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let (cut, is_cut) = watch::channel(false);
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let server = server.clone();
                let mut is_cut = is_cut.clone();
                tokio::spawn(async move {
                    if *is_cut.borrow() {
                        return;
                    }
                    let Ok(mut server) = TcpStream::connect(server).await else { return };
                    tokio::select! {
                        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                        _ = is_cut.wait_for(|cut| *cut) => {}
                    }
                });
            }
        });
        Self { endpoint, cut }
    }

    fn cut(&self, cut: bool) {
        self.cut.send_replace(cut);
    }
}

/// A running tail with an archive in a directory.
struct Tail {
    stop: oneshot::Sender<()>,
    ended: JoinHandle<eyrie_archive::Result<RunSummary>>,
    heard: Arc<Mutex<Vec<String>>>,
    folder: PathBuf,
    archive: Bucket,
}

impl Tail {
    async fn start(dir: &Path, source: SourceSection) -> Self {
        let folder = dir.join("archive");
        let archive = BucketConfig::new(BucketUrl::parse(&format!("file://{}", folder.display())).unwrap());
        let config = Config {
            source,
            tail: TailSection { segment_age_ms: 200, ..TailSection::default() },
            state: Some(dir.join("state")),
            archive: archive.clone(),
            ..Config::default()
        };
        let heard = Arc::new(Mutex::new(Vec::new()));
        let reporter = {
            let heard = heard.clone();
            Reporter::new(move |event| match event {
                Event::Progress(progress::Event::Warning(message)) | Event::Failed { message, .. } => {
                    heard.lock().unwrap().push(message);
                }
                _ => {}
            })
        };
        let backup = BackupJob::open(config, reporter).await.unwrap();
        let options =
            OpenOptions { pin: Some(backup.config.pin(backup.archive.unguarded().bucket())), ..OpenOptions::default() };
        let (stop, stopped) = oneshot::channel::<()>();
        let ended = tokio::spawn(resume::follow(backup, options, Box::pin(async { drop(stopped.await) })));
        Self { stop, ended, heard, folder, archive: Bucket::open(&archive).unwrap() }
    }

    async fn until(&self, what: &str, reached: impl AsyncFn() -> bool) {
        let began = tokio::time::Instant::now();
        while !reached().await {
            assert!(!self.ended.is_finished(), "{what}: the tail ended: {:#?}", self.heard.lock().unwrap());
            assert!(began.elapsed() < PATIENCE, "{what}: not in time: {:#?}", self.heard.lock().unwrap());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn until_archived(&self, revision: i64) {
        let reached = async || {
            let reading = unguarded::open(&self.archive).read_catalog().await;
            reading.is_ok_and(|reading| reading.catalog.current().tail_head.is_some_and(|head| head.0 >= revision))
        };
        self.until(&format!("revision {revision}"), reached).await;
    }

    async fn until_reported(&self, words: &str) {
        let told = async || self.heard.lock().unwrap().iter().any(|heard| heard.contains(words));
        self.until(words, told).await;
    }

    async fn stop(self) -> Catalog {
        self.stop.send(()).unwrap();
        let done = tokio::time::timeout(PATIENCE, self.ended).await.expect("it ends").unwrap().unwrap();
        let catalog = unguarded::open(&self.archive).read_catalog().await.unwrap().whole().unwrap();
        assert_eq!(Some(done.revision), catalog.current().newest_revision().map(|revision| revision.0));
        catalog
    }
}

fn source(endpoint: &str) -> SourceSection {
    SourceSection { endpoints: vec![endpoint.to_owned()], ..SourceSection::default() }
}

fn is_recoverable(catalog: &Catalog, revision: i64) -> bool {
    let at = PointInTime::Revision(Revision(revision));
    catalog.resolve(RestoreRequest { at, timeline: None, scope: Scope::MetadataOnly }).is_ok()
}

/// Archives a revision, then interrupts the connection to the source; returns the revision.
async fn lose_the_source(etcd: &mut Etcd, line: &Line, tail: &Tail) -> i64 {
    let first = etcd.put("a", "before").await;
    tail.until_archived(first).await;
    line.cut(true);
    tail.until_reported(&phrase!("source_is_silent")).await;
    first
}

#[tokio::test]
async fn what_was_written_while_the_source_was_away_is_archived_when_it_returns() {
    let mut etcd = Etcd::start().await;
    let dir = tempfile::tempdir().unwrap();
    let line = Line::to(&etcd.endpoint).await;
    let tail = Tail::start(dir.path(), source(&line.endpoint)).await;
    let first = lose_the_source(&mut etcd, &line, &tail).await;
    for n in 0..30 {
        etcd.put("a", n.to_string()).await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    line.cut(false);
    let last = etcd.put("a", "after").await;
    tail.until_archived(last).await;
    let catalog = tail.stop().await;
    assert!(catalog.current().gaps.is_empty(), "{:#?}", catalog.current().gaps);
    assert!((first..=last).all(|revision| is_recoverable(&catalog, revision)));
}

#[tokio::test]
async fn history_that_was_compacted_while_the_source_was_away_is_a_gap_with_a_full_behind_it() {
    let mut etcd = Etcd::start().await;
    let dir = tempfile::tempdir().unwrap();
    let line = Line::to(&etcd.endpoint).await;
    let tail = Tail::start(dir.path(), source(&line.endpoint)).await;
    let first = lose_the_source(&mut etcd, &line, &tail).await;
    for n in 0..10 {
        etcd.put("a", n.to_string()).await;
    }
    let compacted = etcd.put("b", "x").await;
    etcd.compact(compacted).await;
    line.cut(false);
    let last = etcd.put("a", "after").await;
    tail.until_archived(last).await;
    let catalog = tail.stop().await;
    let gaps: Vec<_> = catalog.current().gaps.iter().map(|gap| (gap.found.from.0, gap.found.cause)).collect();
    assert_eq!(gaps, [(first + 1, GapCause::Compacted)]);
    assert!(is_recoverable(&catalog, first) && is_recoverable(&catalog, last));
}

/// An unmounted disk leaves an empty directory that accepts writes.
#[tokio::test]
async fn an_archive_whose_disk_was_away_continues_where_it_was() {
    let mut etcd = Etcd::start().await;
    let dir = tempfile::tempdir().unwrap();
    let tail = Tail::start(dir.path(), source(&etcd.endpoint)).await;
    let first = etcd.put("a", "before").await;
    tail.until_archived(first).await;
    let away = dir.path().join("away");
    std::fs::rename(&tail.folder, &away).unwrap();
    std::fs::create_dir(&tail.folder).unwrap();
    for n in 0..10 {
        etcd.put("a", n.to_string()).await;
    }
    tail.until_reported(&phrase!("backup_restarts", 4)).await;
    assert!(!tail.folder.join("catalog").exists(), "a record was written into the empty folder");
    std::fs::remove_dir_all(&tail.folder).unwrap();
    std::fs::rename(&away, &tail.folder).unwrap();
    let last = etcd.put("a", "after").await;
    tail.until_archived(last).await;
    let catalog = tail.stop().await;
    assert!(catalog.current().gaps.is_empty());
    assert!((first..=last).all(|revision| is_recoverable(&catalog, revision)));
}

/// etcd 3.5.1 loses its auth tokens on restart, and returns `permission denied` for a watch with an old one.
#[tokio::test]
async fn a_member_that_forgot_the_login_is_followed_again() {
    let mut etcd = Etcd::start().await;
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("password");
    std::fs::write(&secret, "of-root").unwrap();
    let root = enforce_users(&etcd.endpoint).await;
    let section = SourceSection {
        user: Some("root".into()),
        password: Some(SecretSource::File(secret.clone())),
        ..source(&etcd.endpoint)
    };
    let tail = Tail::start(dir.path(), section).await;
    tail.until_archived(put(&root, "before").await).await;
    for _ in 0..2 {
        etcd.kill();
        etcd.spawn_again();
        tail.until_archived(put(&root, "after").await).await;
    }
    let catalog = tail.stop().await;
    assert!(catalog.current().gaps.is_empty());
}

async fn enforce_users(endpoint: &str) -> Client {
    let tls = Tls::read(&TlsFiles { insecure_transport: true, ..TlsFiles::default() }).unwrap();
    let mut config = ClientConfig::new(vec![Address::new(endpoint)], tls);
    let channel = Client::new(config.clone()).await.unwrap().channel(None).await.unwrap();
    let mut auth = AuthClient::new(channel);
    let name = "root".to_owned();
    let password = "of-root".to_owned();
    let user = AuthUserAddRequest { name: name.clone(), password: password.clone(), ..AuthUserAddRequest::default() };
    auth.user_add(user).await.unwrap();
    auth.role_add(AuthRoleAddRequest { name: name.clone() }).await.unwrap();
    auth.user_grant_role(AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() }).await.unwrap();
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    config.user = Some(User { name, password });
    Client::new(config).await.unwrap()
}

async fn put(client: &Client, value: &str) -> i64 {
    for tries in 0.. {
        let request = PutRequest { key: "a".into(), value: value.to_owned().into(), ..PutRequest::default() };
        let limit = Some(tokio::time::Instant::now() + Duration::from_secs(5));
        match client.call(limit, Repeat::Write, request).await {
            Ok(answer) => return answer.header.unwrap().revision,
            Err(error) => assert!(tries < 100, "{}", error.text()),
        }
        client.forget().await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    unreachable!()
}
