//! Pulsar against the real broker.

use std::process::Command;
use std::time::{Duration, Instant};

use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{BrokerTls, ErrorKind, Needs, Preparation, PulsarConfig, Queue, QueueConfig};
use eyrie_object_storage::bucket::{Secret, SecretSource};
use eyrie_test_support::brokers::{Broker, PULSAR_TOKEN, Product};

use crate::broker::TestBroker;
use crate::common::{assert_same, channel, expect, messages, random_messages, read_all, write};
use crate::conformance;

const KIND: QueueKind = QueueKind::Pulsar;
const TOPICS: &str = "persistent/public/default";
/// Each ledger has five entries.
const SHORT_LEDGERS: &str = "managedLedgerMaxEntriesPerLedger=5 managedLedgerMinLedgerRolloverTimeMinutes=0";

fn start_broker(settings: &str) -> (TestBroker, PulsarConfig) {
    let mut pulsar = TestBroker::new(Product::Pulsar);
    pulsar.start(settings);
    let config = PulsarConfig {
        brokers: vec![pulsar.broker.address()],
        namespace: PulsarConfig::DEFAULT_NAMESPACE.into(),
        admin: Some(pulsar.broker.admin_url()),
        tls: None,
        token: None,
    };
    (pulsar, config)
}

fn queue(config: &PulsarConfig) -> Queue {
    Queue::new(&QueueConfig::Pulsar(config.clone()), None).unwrap()
}

/// Calls the administration, and returns its response.
fn call(config: &PulsarConfig, method: &str, path: &str, body: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "-m", "60", "-X", method, "-H", "Content-Type: application/json", "-d", body]);
    curl.args(["--oauth2-bearer", PULSAR_TOKEN]).arg(format!("{}/admin/v2/{path}", config.admin.as_deref().unwrap()));
    String::from_utf8(curl.output().unwrap().stdout).unwrap()
}

fn wait_until(what: &str, mut is_met: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_met() {
        assert!(began.elapsed() < Duration::from_secs(60), "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(300));
    }
}

#[tokio::test]
async fn pulsar_is_a_queue_and_reading_leaves_no_topic_or_subscription() {
    let (mut pulsar, config) = start_broker(&format!("{SHORT_LEDGERS} backlogQuotaDefaultLimitGB=10"));
    let queue = queue(&config).with_needs(Needs { longer_retention: true, ..Needs::default() });
    assert!(queue.read_retention(&[]).await.unwrap().unwrap().is_none());
    let preparations = queue.check_needs(&[channel(3)]).await.unwrap();
    assert!(matches!(preparations[..], [Preparation::SetsRetention { .. }]), "{preparations:?}");

    conformance::run(KIND, 70 << 20, || queue.clone()).await;
    let topics = call(&config, "GET", TOPICS, "");
    assert!(topics.contains("dml_2") && !topics.contains("dml_3"), "{topics}");
    wait_until("no subscription is left", || {
        call(&config, "GET", &format!("{TOPICS}/dml_1/subscriptions"), "") == "[]"
    });
    let retention = queue.read_retention(&[channel(1)]).await.unwrap().unwrap();
    assert_eq!(retention.time, Some(Duration::from_hours(7 * 24)));

    let needs = Needs { largest_message_bytes: 6 << 20, ..Needs::default() };
    let error = queue.clone().with_needs(needs).check_needs(&[channel(3)]).await.unwrap_err();
    assert!(error.cause.contains("maxMessageSize"), "{error}");
    let elsewhere = PulsarConfig { namespace: "public/missing".into(), ..config };
    self::queue(&elsewhere).check_needs(&[channel(3)]).await.unwrap_err();

    let mut reader = queue.reader();
    reader.read(&channel(1), KIND.start(), 0).await.unwrap();
    pulsar.kill();
    assert_eq!(reader.read(&channel(1), KIND.start(), 0).await.unwrap_err().kind, ErrorKind::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn unloads_repeat_no_message_and_deleted_ledgers_show() {
    let retention = "defaultRetentionTimeInMinutes=60 defaultRetentionSizeInMB=-1";
    let (_pulsar, config) = start_broker(&format!("{SHORT_LEDGERS} {retention} retentionCheckIntervalInSeconds=1"));
    let queue = queue(&config);

    let all = random_messages(KIND, 120, 100_000);
    let mut writer = queue.writer(&[channel(1)]).await.unwrap();
    for part in all.chunks(24) {
        let config = config.clone();
        let unload = std::thread::spawn(move || call(&config, "PUT", &format!("{TOPICS}/dml_1/unload"), ""));
        writer.append(&channel(1), part.to_vec()).await.unwrap();
        unload.join().unwrap();
    }
    writer.finish().await.unwrap();
    expect(KIND, &queue, &channel(1), &all).await;

    // One reader stays connected while the broker deletes what it has not got yet.
    let all = messages(KIND, 1, 43);
    write(&queue, &channel(2), &all).await.unwrap();
    let all = expect(KIND, &queue, &channel(2), &all).await;
    let mut connected = queue.reader();
    assert!(!connected.read(&channel(2), KIND.start(), 0).await.unwrap().lacks_beginning);
    call(
        &config,
        "POST",
        "namespaces/public/default/retention",
        r#"{"retentionTimeInMinutes":0,"retentionSizeInMB":0}"#,
    );
    let count_ledgers = || {
        let stats = call(&config, "GET", &format!("{TOPICS}/dml_2/internalStats"), "");
        serde_json::from_str::<serde_json::Value>(&stats).unwrap()["ledgers"].as_array().unwrap().len()
    };
    wait_until("the closed ledgers are deleted", || count_ledgers() == 1);

    let mut last = all[1].clone();
    let after_gap = loop {
        let batch = connected.read(&channel(2), &last.id, 1 << 20).await.unwrap();
        let first = all.iter().position(|message| *message == batch.messages[0]).unwrap();
        assert_same(&batch.messages, &all[first..][..batch.messages.len()]);
        if batch.messages[0] != last {
            break batch.messages;
        }
        assert!(!batch.is_at_end, "no gap was shown");
        last = batch.messages.last().unwrap().clone();
    };
    assert!(after_gap.len() < 40);
    assert_same(&read_all(&mut *queue.reader(), &channel(2), &all[1].id, 1 << 20).await.unwrap(), &all[40..]);
    assert!(queue.reader().read(&channel(2), KIND.start(), 0).await.unwrap().lacks_beginning);
}

#[tokio::test]
async fn a_tenant_with_tls_a_token_and_large_messages_gets_its_topics() {
    let mut pulsar = TestBroker::new(Product::Pulsar);
    let certificate = pulsar.create_certificate("server");
    let [port, web_port] = [(); 2].map(|()| eyrie_test_support::ports::free().unwrap());
    let login = Broker::require_pulsar_token(&certificate, [port, web_port]).unwrap().join(" ");
    pulsar.start(&format!(
        "{login} allowAutoTopicCreation=false maxMessageSize=20000000 nettyMaxFrameSizeBytes=21000000"
    ));

    let with_token = |token: &str| PulsarConfig {
        brokers: vec![format!("127.0.0.1:{port}")],
        namespace: "shop/live".into(),
        admin: Some(format!("https://127.0.0.1:{web_port}")),
        tls: Some(BrokerTls { ca_file: Some(certificate[0].clone().into()), ..BrokerTls::default() }),
        token: Some(SecretSource::Given(Secret::new(token))),
    };
    let plain = PulsarConfig { admin: Some(pulsar.broker.admin_url()), ..with_token(PULSAR_TOKEN) };
    call(&plain, "PUT", "tenants/shop", r#"{"allowedClusters":["standalone"]}"#);
    call(&plain, "PUT", "namespaces/shop/live", r#"{"replication_clusters":["standalone"]}"#);
    call(&plain, "POST", "namespaces/shop/live/retention", r#"{"retentionTimeInMinutes":60,"retentionSizeInMB":-1}"#);

    let needs = Needs { other_topics: vec!["unused".into()], ..Needs::default() };
    let queue = queue(&with_token(PULSAR_TOKEN)).with_needs(needs);
    let all = random_messages(KIND, 2, 12 << 20);
    assert_eq!(queue.check_needs(&[channel(1)]).await.unwrap(), []);
    write(&queue, &channel(1), &all).await.unwrap();
    expect(KIND, &queue, &channel(1), &all).await;
    assert!(call(&plain, "GET", "persistent/shop/live", "").contains("unused"));

    for wrong in [with_token("hunter2"), PulsarConfig { token: None, ..with_token("") }] {
        let error = self::queue(&wrong).check_reachable().await.unwrap_err();
        assert!(error.kind == ErrorKind::Denied && !error.cause.contains("hunter2"), "{error:?}");
    }
}
