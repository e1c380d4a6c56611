//! The check for a running Milvus needs the archive.

use std::path::Path;
use std::sync::mpsc;

use eyrie_agent::recovery::check_target;
use eyrie_archive::config::Config;
use eyrie_archive::setup::Setup;
use eyrie_archive::{Archive, ErrorKind, Result};
use eyrie_catalog::record::FullTaken;
use eyrie_catalog::{RecordBody, Revision};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::crypto::{Identities, ring_file};
use eyrie_object_storage::progress::{Event, Reporter};
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};
use eyrie_restore::whole::{Clearance, ObjectMode, ObjectsTarget, Request};
use eyrie_test_support::ports;

use crate::common::sample::{Sample, stored_full};
use crate::common::{open_archive, verbatim};

#[tokio::test]
async fn restore_into_a_used_bucket_is_not_cleared_while_the_archive_does_not_respond() {
    let dir = tempfile::tempdir().unwrap();
    let with_milvus = configure_without_servers(dir.path());
    let without_milvus = Config { milvus: None, ..with_milvus.clone() };
    let request = restore_into_bucket_of(&with_milvus, dir.path());

    for config in [with_milvus, without_milvus] {
        let archive = Archive::open(&config, &Identities::default()).unwrap();
        let error = check_target(&config, &archive, &request, false, &Reporter::none()).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Storage(storage::ErrorKind::Unavailable), "{error}");
    }
}

#[tokio::test]
async fn restore_is_not_cleared_after_a_passing_failure_to_read_the_settings() {
    for (fault, kind) in [(Fault::Busy, storage::ErrorKind::Unavailable), (Fault::Expired, storage::ErrorKind::Expired)]
    {
        let error = check_while_key_rings_fail(fault).await.clearance.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Storage(kind), "{error}");
    }
}

#[tokio::test]
async fn lasting_denial_of_the_settings_only_warns_of_the_skipped_check() {
    let Checked { archive, clearance, .. } = check_while_key_rings_fail(Fault::Denied).await;

    let (sender, events) = mpsc::sync_channel(1);
    let reporter = Reporter::new(move |event| sender.try_send(event).unwrap());
    clearance.unwrap().warn_if_unchecked(&archive, &reporter).await.unwrap();
    assert!(matches!(events.try_recv(), Ok(Event::Warning(text)) if text.contains("running Milvus")));
}

#[tokio::test]
async fn denial_of_the_settings_that_ends_before_the_plan_fails_the_restore() {
    let Checked { archive, faults, clearance } = check_while_key_rings_fail(Fault::Denied).await;

    faults.clear();
    let error = clearance.unwrap().warn_if_unchecked(&archive, &Reporter::none()).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Storage(storage::ErrorKind::Denied), "{error}");
}

#[tokio::test]
async fn denial_of_the_settings_that_turns_into_an_outage_fails_the_restore() {
    let Checked { archive, faults, clearance } = check_while_key_rings_fail(Fault::Denied).await;

    faults.clear();
    faults.on(Action::List, Fault::Busy);
    let error = clearance.unwrap().warn_if_unchecked(&archive, &Reporter::none()).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Storage(storage::ErrorKind::Unavailable), "{error}");
}

/// The result of `check_target`, with its archive.
struct Checked {
    archive: Archive,
    faults: FaultInjector,
    clearance: Result<Clearance>,
}

/// Checks a restore into Milvus's bucket without a configuration. The given key opens the settings only through a ring.
async fn check_while_key_rings_fail(fault: Fault) -> Checked {
    let dir = tempfile::tempdir().unwrap();
    let config = configure_without_servers(dir.path());
    let archive_key = Identities::generate();
    let given_key = Identities::generate();
    let seal_to = archive_key.to_recipients();

    let mut sample = Sample::open(1).await;
    let setup = Setup::read(&config).unwrap().unwrap().seal(&config, &seal_to).await.unwrap();
    let full = stored_full(&sample.bucket, &seal_to, sample.catalog.current().id, Revision(1), "n1", sample.now).await;
    sample.write(RecordBody::FullTaken(FullTaken { setup: Some(setup), ..full })).await;
    let ring = archive_key.seal_ring(&seal_to.texts(), &given_key.to_recipients()).unwrap();
    sample.bucket.put("keys/ring.age", ring_file(&ring).unwrap()).await.unwrap();

    // The catalog is read once, before the fault begins.
    let (bucket, faults) = FaultInjector::over(&sample.bucket);
    let archive = open_archive(&bucket, &given_key).sharing_catalog();
    archive.read_recent_catalog().await.unwrap();
    faults.on(Action::List, fault);

    let request = restore_into_bucket_of(&config, dir.path());
    let without_milvus = Config { milvus: None, ..config };
    let clearance = check_target(&without_milvus, &archive, &request, false, &Reporter::none()).await;
    Checked { archive, faults, clearance }
}

/// A configuration whose etcd and buckets are at a free port.
fn configure_without_servers(dir: &Path) -> Config {
    let key = dir.join("key");
    std::fs::write(&key, "some-key").unwrap();
    let key = key.display();
    let port = ports::free().unwrap();
    let server = format!(
        "endpoint: 'http://127.0.0.1:{port}', access-key: !file '{key}', secret-key: !file '{key}', retry: {{attempts: 1}}"
    );
    let text = format!(
        "source: {{endpoints: ['127.0.0.1:{port}']}}\n\
         milvus: {{root: by-dev, bucket: {{url: 's3://milvus', {server}}}}}\n\
         archive: {{url: 's3://backups', {server}}}\n"
    );
    Config::parse(&text).unwrap()
}

fn restore_into_bucket_of(config: &Config, scratch: &Path) -> Request {
    let bucket = Bucket::open(&config.milvus.as_ref().unwrap().bucket).unwrap();
    let objects = ObjectMode::Restore(ObjectsTarget { bucket, at: None, from: None, into_existing: true });
    Request { objects, ..verbatim(scratch) }
}
