//! Settings, addresses and IDs.

use std::cmp::Ordering;

use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{ErrorKind, Queue, QueueConfig, SaslMechanism, compare_ids};
use eyrie_object_storage::bucket::SecretSource;
use eyrie_text::yaml;

#[test]
fn addresses_are_parsed_and_formatted() {
    for address in [
        "rocksmq:///var/lib/milvus/rdb_data",
        "kafka://a:9092,[::1]:9093",
        "pulsar://a:6650",
        "pulsar+ssl://a:1,b:2/shop/live",
        "woodpecker",
    ] {
        let config: QueueConfig = address.parse().unwrap();
        assert_eq!(config.to_string(), address);
        assert_eq!(yaml::parse(&yaml_serde::to_string(&config).unwrap()), Ok(config));
    }

    for address in [
        "",
        "pulsar://a:1/tenant",
        "pulsar://u:hunter2@a:1",
        "rocksmq://var",
        "rocksmq:///",
        "kafka://",
        "kafka://a",
        "kafka://u:hunter2@a:1",
    ] {
        let error = address.parse::<QueueConfig>().unwrap_err();
        assert_eq!(error.kind, ErrorKind::Config);
        assert!(!error.cause.contains("hunter2"), "{error}");
    }
}

#[test]
fn password_is_a_reference_to_a_secret() {
    let text = "sasl: {mechanism: SCRAM-SHA-512, username: u, password: !env P}\ntls: {}\ntype: kafka\nbrokers: [a:1]";
    let config: QueueConfig = yaml::parse(text).unwrap();
    assert_eq!(yaml::parse(&yaml_serde::to_string(&config).unwrap()), Ok(config.clone()));

    let QueueConfig::Kafka(kafka) = config else { panic!("not Kafka") };
    let sasl = kafka.sasl.unwrap();
    assert_eq!((sasl.mechanism, sasl.password), (SaslMechanism::ScramSha512, SecretSource::Env("P".into())));
    assert!(kafka.tls.is_some());

    let error = yaml::parse::<QueueConfig>(&text.replace("!env P", "hunter2")).unwrap_err().to_string();
    assert!(error.contains("!file") && !error.contains("hunter2"), "{error}");
}

#[test]
fn settings_of_another_type_are_refused() {
    for text in [
        "{type: rocksmq}",
        "{type: rocksmq, path: /a, brokers: [a:1]}",
        "{type: kafka, path: /a, brokers: [a:1]}",
        "{type: woodpecker, tls: {}}",
        "{type: woodpecker, bucket: b}",
        "{type: pulsar}",
        "{type: kafka, brokers: [a:1], token: !env T}",
        "{type: pulsar, brokers: [a:1], sasl: {username: u, password: !env P}}",
    ] {
        assert!(yaml::parse::<QueueConfig>(text).is_err(), "{text}");
    }
    assert_eq!(Queue::new(&QueueConfig::Woodpecker, None).unwrap_err().kind, ErrorKind::Config);
}

#[test]
fn ids_are_compared_as_numbers() {
    let compare = |a: i64, b: i64| compare_ids(QueueKind::Kafka, &a.to_le_bytes(), &b.to_le_bytes());
    assert_eq!(compare(255, 256), Some(Ordering::Less));
    assert_eq!(compare_ids(QueueKind::RocksMq, &[1], &[0; 8]), None);

    // a producer writes -1 for the index of a message that is alone, and a consumer 0
    let alone = [0x08, 3, 0x10, 5, 0x18, 0, 0x20, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
    assert_eq!(compare_ids(QueueKind::Pulsar, &alone, &[0x08, 3, 0x10, 5, 0x18, 0, 0x20, 0]), Some(Ordering::Equal));
    assert_eq!(compare_ids(QueueKind::Pulsar, QueueKind::Pulsar.start(), &alone), Some(Ordering::Less));
    assert_eq!(compare_ids(QueueKind::Pulsar, &[], &alone), None);

    let woodpecker = QueueKind::Woodpecker;
    assert_eq!(compare_ids(woodpecker, &[], woodpecker.start()), Some(Ordering::Equal));
    assert_eq!(compare_ids(woodpecker, &[0x10, 0xff, 0x01], &[0x08, 0x01]), Some(Ordering::Less));
    assert_eq!(compare_ids(woodpecker, &[0; 8], &[]), None);
}
