//! Kafka against the real broker. The mock of librdkafka stands for one that drops messages.

use std::time::{Duration, Instant};

use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{
    BrokerTls, ErrorKind, KafkaConfig, KafkaSasl, Needs, Preparation, Queue, QueueConfig, Retention, SaslMechanism,
};
use eyrie_object_storage::bucket::{Secret, SecretSource};
use eyrie_test_support::brokers::Product;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::broker::TestBroker;
use crate::common::{channel, expect, messages, random_messages, read_all, write};
use crate::conformance;
use crate::scripts::Peer;

const KIND: QueueKind = QueueKind::Kafka;

fn start_broker(settings: &str) -> (TestBroker, KafkaConfig) {
    let mut kafka = TestBroker::new(Product::Kafka);
    kafka.start(settings);
    let config = KafkaConfig { brokers: vec![kafka.broker.address()], tls: None, sasl: None };
    (kafka, config)
}

fn queue(config: &KafkaConfig) -> Queue {
    Queue::new(&QueueConfig::Kafka(config.clone()), None).unwrap()
}

#[tokio::test]
async fn kafka_is_a_queue_and_reading_creates_no_topic() {
    let (mut kafka, config) = start_broker("");
    let queue = queue(&config);
    conformance::run(KIND, 70 << 20, || queue.clone()).await;
    assert!(kafka.broker.dir.join("data/dml_2-0").exists() && !kafka.broker.dir.join("data/dml_3-0").exists());

    let week = Retention { time: Some(Duration::from_hours(7 * 24)), bytes: None };
    for channels in [&[channel(1)][..], &[]] {
        assert_eq!(queue.read_retention(channels).await.unwrap(), Some(week));
    }

    let mut reader = queue.reader();
    reader.read(&channel(1), KIND.start(), 0).await.unwrap();
    kafka.kill();
    assert_eq!(reader.read(&channel(1), KIND.start(), 0).await.unwrap_err().kind, ErrorKind::Unavailable);
}

#[tokio::test]
async fn a_restore_creates_the_topics_and_limits_that_the_broker_would_not() {
    let (kafka, config) = start_broker("auto.create.topics.enable=false compression.type=gzip");
    let large = random_messages(KIND, 2, 3 << 20);
    let largest_message_bytes = large[0].estimate_stored_size();
    let needs = Needs { largest_message_bytes, other_topics: vec!["unused".into()], ..Needs::default() };
    let needy = queue(&config).with_needs(needs);

    let preparations = needy.check_needs(&[channel(1)]).await.unwrap();
    let created = Preparation::CreatesTopics(vec!["unused".into()]);
    assert_eq!(preparations, [created, Preparation::RaisesMessageLimit(10 << 20)]);
    assert!(!kafka.broker.dir.join("data/dml_1-0").exists(), "the check has created a topic");

    write(&needy, &channel(1), &large).await.unwrap();
    expect(KIND, &needy, &channel(1), &large).await;
    assert_eq!(needy.check_needs(&[channel(1)]).await.unwrap(), []);

    // the limit of a topic that exists is its owner's decision
    write(&queue(&config), &channel(2), &[]).await.unwrap();
    let error = needy.check_needs(&[channel(2)]).await.unwrap_err();
    assert!(error.cause.contains("--topic dml_2 --add-config max.message.bytes="), "{error}");
}

#[tokio::test]
async fn quotas_and_a_silent_broker_only_slow_a_restore_down() {
    let (kafka, mut config) = start_broker("compression.type=lz4 quota.window.num=2");
    let quotas = "--add-config producer_byte_rate=1000000,consumer_byte_rate=2000000";
    let alter = format!("--alter --entity-type clients --entity-default {quotas}");
    kafka.run_class(&format!("kafka.admin.ConfigCommand --bootstrap-server {} {alter}", config.brokers[0]));
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    config.brokers.insert(0, silent.local_addr().unwrap().to_string());

    let all = random_messages(KIND, 24, 300_000);
    let began = Instant::now();
    write(&queue(&config), &channel(1), &all).await.unwrap();
    assert!(began.elapsed() > Duration::from_secs(4), "the quota has had no effect");
    expect(KIND, &queue(&config), &channel(1), &all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_responses_and_a_restart_write_no_message_twice() {
    let mut kafka = TestBroker::new(Product::Kafka);
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap().to_string();
    let settings = format!("advertised.listeners=PLAINTEXT://{address} compression.type=snappy");
    kafka.start(&settings);
    tokio::spawn(lose_responses(proxy, kafka.broker.address()));

    let queue = queue(&KafkaConfig { brokers: vec![address], tls: None, sasl: None });
    let all = random_messages(KIND, 40, 200_000);
    let mut writer = queue.writer(&[channel(1)]).await.unwrap();
    writer.append(&channel(1), all[..20].to_vec()).await.unwrap();

    kafka.kill();
    let restart = tokio::task::spawn_blocking(move || {
        kafka.start(&settings);
        kafka
    });
    writer.append(&channel(1), all[20..].to_vec()).await.unwrap();
    writer.finish().await.unwrap();
    expect(KIND, &queue, &channel(1), &all).await;
    drop(restart.await.unwrap());
}

/// Ends each connection instead of passing on the response to its second megabyte.
async fn lose_responses(proxy: TcpListener, broker: String) {
    loop {
        let (mut client, _) = proxy.accept().await.unwrap();
        let Ok(mut broker) = TcpStream::connect(&broker).await else { continue };
        tokio::spawn(async move {
            let mut request = vec![0; 1 << 16];
            let mut response = vec![0; 1 << 16];
            let mut sent = 0;
            loop {
                tokio::select! {
                    read = client.read(&mut request) => {
                        let len = read.ok().filter(|len| *len > 0)?;
                        sent += len;
                        broker.write_all(&request[..len]).await.ok()?;
                    }
                    read = broker.read(&mut response) => {
                        let len = read.ok().filter(|len| *len > 0)?;
                        if sent > 1 << 20 {
                            return Some(());
                        }
                        client.write_all(&response[..len]).await.ok()?;
                    }
                }
            }
        });
    }
}

#[tokio::test]
async fn dropped_messages_show() {
    // The mock keeps 5 MiB, and has only the oldest requests.
    let (_mock, address) = Peer::start("kafka_broker.py", "librdkafka.so.1", &[]);
    let queue = queue(&KafkaConfig { brokers: vec![address], tls: None, sasl: None });
    let all = random_messages(KIND, 4, 2 << 20);
    let mut writer = queue.writer(&[channel(1)]).await.unwrap();
    writer.append(&channel(1), all.clone()).await.unwrap();

    let kept = read_all(&mut *queue.reader(), &channel(1), &all[0].id, 1 << 20).await.unwrap();
    assert!(kept == all[2..]);
    assert_eq!(writer.finish().await.unwrap_err().kind, ErrorKind::Damaged);
    assert_eq!(write(&queue, &channel(1), &kept).await.unwrap_err().kind, ErrorKind::NotEmpty);
}

#[tokio::test]
async fn tls_logins_and_rights_admit_only_who_may_restore() {
    let mut kafka = TestBroker::new(Product::Kafka);
    let server = kafka.create_certificate("server");
    let [client_cert, client_key] = kafka.create_certificate("client");
    kafka.start_with_lines(&kafka.broker.require_kafka_login(&server, &client_cert).unwrap());
    let alter = format!("--bootstrap-server {} --alter --entity-type users --entity-name me", kafka.broker.address());
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        kafka.run_class(&format!("kafka.admin.ConfigCommand {alter} --add-config '{mechanism}=[password=right]'"));
    }

    let brokers = vec![format!("127.0.0.1:{}", kafka.broker.ports[2])];
    let tls = BrokerTls {
        ca_file: Some(server[0].clone().into()),
        cert_file: Some(client_cert.into()),
        key_file: Some(client_key.into()),
    };
    let with = |tls: &BrokerTls, mechanism, user: &str, password: &str| {
        let sasl = KafkaSasl { mechanism, username: user.into(), password: SecretSource::Given(Secret::new(password)) };
        queue(&KafkaConfig { brokers: brokers.clone(), tls: Some(tls.clone()), sasl: Some(sasl) })
    };
    let all = messages(KIND, 1, 8);

    for mechanism in [SaslMechanism::Plain, SaslMechanism::ScramSha256, SaslMechanism::ScramSha512] {
        let queue = with(&tls, mechanism, "me", "right");
        write(&queue, &channel(1), &all).await.unwrap();
        expect(KIND, &queue, &channel(1), &all).await;

        let error = with(&tls, mechanism, "me", "hunter2").check_reachable().await.unwrap_err();
        assert!(error.kind == ErrorKind::Denied && !error.cause.contains("hunter2"), "{error:?}");
    }

    let guest = with(&tls, SaslMechanism::Plain, "guest", "right");
    assert_eq!(guest.check_needs(&[channel(2)]).await.unwrap_err().kind, ErrorKind::Denied);
    assert_eq!(guest.reader().read(&channel(1), KIND.start(), 0).await.unwrap_err().kind, ErrorKind::Denied);

    let untrusting = BrokerTls { ca_file: None, ..tls.clone() };
    let error = with(&untrusting, SaslMechanism::Plain, "me", "right").check_reachable().await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Denied, "{error}");
    let anonymous = BrokerTls { cert_file: None, key_file: None, ..tls.clone() };
    with(&anonymous, SaslMechanism::Plain, "me", "right").check_reachable().await.unwrap_err();
    for tls in [Some(tls), None] {
        queue(&KafkaConfig { brokers: brokers.clone(), tls, sasl: None }).check_reachable().await.unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_a_leader_repeats_no_message_and_fails_no_write() {
    let mut nodes = [(); 3].map(|()| TestBroker::new(Product::Kafka));
    let all_nodes = nodes.each_ref().map(|node| node.broker.clone());
    let quick = ["broker.heartbeat.interval.ms=500", "broker.session.timeout.ms=5000"].map(str::to_owned);
    for node in &mut nodes {
        node.spawn(&[&node.broker.join_kafka_cluster(&all_nodes), &quick[..]].concat());
    }
    nodes.iter_mut().for_each(TestBroker::wait_until_ready);
    let queue = queue(&KafkaConfig { brokers: all_nodes.map(|node| node.address()).to_vec(), tls: None, sasl: None });

    // so many that each node leads some
    let channels = Vec::from_iter((1..=15).map(channel));
    let all = messages(KIND, 1, 20);
    let mut writer = queue.writer(&channels).await.unwrap();
    for (number, part) in all.chunks(10).enumerate() {
        if number == 1 {
            nodes[0].kill();
        }
        for channel in &channels {
            writer.append(channel, part.to_vec()).await.unwrap();
        }
    }
    writer.finish().await.unwrap();
    for channel in &channels {
        expect(KIND, &queue, channel, &all).await;
    }
}
