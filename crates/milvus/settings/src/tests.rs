use super::*;

fn layers(files: &[&str], variables: &[(&str, &str)]) -> Layers {
    let mut layers = Layers::default();
    for (name, value) in variables {
        layers.add_variable(name, value);
    }
    for text in files {
        layers.add_yaml("a file", text).unwrap();
    }
    layers
}

fn resolve(text: &str, variables: &[(&str, &str)]) -> MilvusSettings {
    layers(&[text], variables).resolve(Mode::Standalone).unwrap()
}

fn as_main_file(text: &str) -> MilvusSettings {
    let mut layers = Layers::default();
    layers.add_file(FILES[0], "a file", text).unwrap();
    layers.resolve(Mode::Standalone).unwrap()
}

fn bucket_of(settings: MilvusSettings) -> Bucket {
    let Storage::Bucket(bucket) = settings.storage else { panic!("{settings:?}") };
    bucket
}

#[test]
fn a_replaced_main_file_leaves_the_built_in_defaults() {
    assert_eq!(bucket_of(resolve("minio: {address: m}", &[])).root_path, "files");
    assert_eq!(bucket_of(as_main_file("minio: {address: m}")).root_path, "");
}

#[test]
fn an_old_name_counts_while_the_new_one_has_its_default() {
    let prefix = |new: &str| {
        resolve(&format!("msgChannel.chanNamePrefix.cluster: {new}\ncommon.chanNamePrefix.cluster: old"), &[])
            .topic_prefix
    };
    assert_eq!([prefix("by-dev"), prefix("new")], ["old", "new"]);
}

#[test]
fn each_cloud_is_addressed_as_milvus_does() {
    for text in [
        "cloudProvider: aliyun",
        "cloudProvider: huawei",
        "cloudProvider: tencent",
        "address: oss-cn-beijing.aliyuncs.com",
    ] {
        assert!(bucket_of(resolve(&format!("minio: {{{text}}}"), &[])).uses_virtual_host, "{text}");
    }

    let azure = "minio: {cloudProvider: azure, address: core.windows.net, port: 443, accessKeyID: birds";
    let identified = resolve(&format!("{azure}, useIAM: on}}"), &[("AZURE_CLIENT_ID", "id"), ("AWS_REGION", "r")]);
    assert_eq!(Vec::from_iter(identified.variables.keys()), ["AZURE_CLIENT_ID"]);
    let bucket = bucket_of(identified);
    assert_eq!(bucket.endpoint, "https://birds.blob.core.windows.net");
    assert_eq!(bucket.access, BucketAccess::Azure { account: "birds".into(), key: None });

    let string = [("AZURE_STORAGE_CONNECTION_STRING", "AccountName=a;AccountKey=az==;BlobEndpoint=http://b:1/a;")];
    let bucket = bucket_of(resolve(&format!("{azure}}}"), &string));
    assert_eq!(bucket.endpoint, "http://b:1/a");
    assert_eq!(bucket.access, BucketAccess::Azure { account: "a".into(), key: Some(Secret::new("az==")) });

    let google = bucket_of(resolve("minio: {cloudProvider: gcpnative, gcpCredentialJSON: '{}'}", &[]));
    assert_eq!(google.access, BucketAccess::Google(Some(Secret::new("{}"))));
}

#[test]
fn the_placeholder_of_a_certificate_is_no_file() {
    let read = |path: &str| bucket_of(resolve(&format!("minio: {{useSSL: true, ssl.tlsCACert: {path}}}"), &[])).ca_file;
    assert_eq!((read("/path/to/public.crt"), read("/certs/ca.pem").as_deref()), (None, Some("/certs/ca.pem")));
}

#[test]
fn kafka_has_its_login_and_its_certificates() {
    let read = |more: &str| {
        let common = "brokerList: k:1, securityProtocol: sasl_ssl, saslUsername: u, saslPassword: p";
        resolve(&format!("mq.type: kafka\nkafka: {{{common}, {more}}}"), &[]).queue
    };
    let Queue::Kafka(kafka) = read("ssl: {enabled: true, tlsCaCert: /ca}, consumer.sasl.mechanisms: SCRAM-SHA-512")
    else {
        panic!("not Kafka")
    };
    assert_eq!(kafka.tls.unwrap().ca_file.as_deref(), Some("/ca"));
    assert_eq!(kafka.sasl, Some(("SCRAM-SHA-512".into(), Login { name: "u".into(), secret: Secret::new("p") })));

    assert_eq!(read("saslMechanisms: GSSAPI"), Queue::Other("Kafka with the SASL mechanism `GSSAPI`".into()));
    assert!(matches!(read("ssl: {enabled: true, tlsKey: /k, tlsKeyPassword: x}"), Queue::Other(_)));
}

#[test]
fn a_setting_of_a_used_connection_that_is_not_followed_is_named() {
    let text = "mq.type: kafka\nminio: {newLogin: x, logLevel: info, unset: }\npulsar: {newLogin: x}\n\
                kafka: {consumer: {ssl.cipher.suites: x, fetch.wait.max.ms: 5}}";
    let variables = [("MINIO_IAM_ENDPOINT", "x"), ("MINIO_ROOT_USER", "x"), ("MILVUS_CONF_ETCD_NEW", "x")];
    let expected = ["ETCD_NEW", "kafka.consumer.ssl.cipher.suites", "minio.iamEndpoint", "minio.newLogin"];
    assert_eq!(resolve(text, &variables).not_understood, expected);
}

#[test]
fn an_override_counts_until_its_name_alone_is_given() {
    let parse = |text: &str| Overrides::parse(&[text.to_owned()]);
    let mut layers = layers(&[], &[("MILVUS_CONF_ETCD_ROOTPATH", "of-variable")]);
    let first = parse("etcd.rootpath=mine").unwrap();
    layers.add_overrides(&first);

    assert_eq!(layers.resolve(Mode::Standalone).unwrap().etcd.root_path, "mine");
    assert!(first.with(&parse("etcd.rootPath").unwrap()).is_empty());
    assert!(parse("minio.secret:hunter2").is_err_and(|error| !error.to_string().contains("hunter2")));
}

#[test]
fn variables_override_later_files_which_override_earlier_ones() {
    let files = [
        "etcd: {endpoints: [a:1, b:2], rootPath: first}\nminio: {address: one, port: 9001, secretAccessKey: '00123'}",
        "etcd.rootPath: second\nminio: {address: two} # a no-break\u{a0}space",
    ];
    let settings = layers(&files, &[("MINIO_ADDRESS", "three")]).resolve(Mode::Standalone).unwrap();

    assert_eq!(settings.etcd.endpoints, ["http://a:1", "http://b:2"]);
    assert_eq!(settings.etcd.root_path, "second");
    let Storage::Bucket(bucket) = &settings.storage else { panic!("{settings:?}") };
    assert_eq!(bucket.endpoint, "http://three:9001");
    assert!(matches!(&bucket.access, BucketAccess::S3(Some(keys)) if keys.secret.expose() == "00123"));
    assert!(!format!("{settings:?}").contains("00123"));
}

#[test]
fn one_container_has_embedded_etcd_and_local_storage() {
    let variables = [("ETCD_USE_EMBED", "true"), ("ETCD_DATA_DIR", "/m/etcd"), ("COMMON_STORAGETYPE", "local")];
    let settings = layers(&["# only a comment\n", ""], &variables).resolve(Mode::Standalone).unwrap();

    assert_eq!(settings.etcd.embedded_dir.as_deref(), Some("/m/etcd"));
    assert_eq!(settings.storage, Storage::Local { path: "/var/lib/milvus/data/".into() });
    assert_eq!(settings.queue, Queue::Rocksmq { path: "/var/lib/milvus/rdb_data".into() });
}

#[test]
fn the_default_queue_depends_on_the_mode() {
    let kafka = "kafka: {brokerList: 'k0:9092,k1'}";
    assert!(matches!(layers(&[kafka], &[]).resolve(Mode::Standalone).unwrap().queue, Queue::Rocksmq { .. }));
    // the image's file has an address for Pulsar, which comes first
    assert!(matches!(layers(&[kafka], &[]).resolve(Mode::Cluster).unwrap().queue, Queue::Pulsar(_)));
    let brokers = vec!["k0:9092".to_owned(), "k1:9092".to_owned()];
    assert_eq!(as_main_file(kafka).queue, Queue::Kafka(Kafka { brokers, tls: None, sasl: None }));
    assert!(matches!(layers(&[], &[]).resolve(Mode::Cluster).unwrap().queue, Queue::Pulsar(_)));
    assert_eq!(layers(&[], &[("MQ_TYPE", "woodpecker")]).resolve(Mode::Standalone).unwrap().queue, Queue::Woodpecker);
}

#[test]
fn pulsar_has_its_address_namespace_and_login() {
    let read = |yaml: &str| layers(&[yaml], &[]).resolve(Mode::Cluster).unwrap().queue;
    let token = "pulsar: {address: 'pulsar+ssl://p:6651', webport: 8443, tenant: shop, authPlugin: token, authParams: 'token:a.b.c'}";
    let expected = super::Pulsar {
        brokers: vec!["p:6651".into()],
        uses_tls: true,
        namespace: "shop/default".into(),
        admin: Some("https://p:8443".into()),
        login: super::PulsarLogin::Token(super::Secret::new("a.b.c")),
    };
    assert_eq!(read(token), Queue::Pulsar(expected));

    let Queue::Pulsar(plain) = read("pulsar: {address: p, port: 7000}") else { panic!("not Pulsar") };
    assert_eq!((&*plain.brokers[0], plain.admin.as_deref()), ("p:7000", Some("http://p:80")));
    assert_eq!(
        read("pulsar: {authPlugin: athenz}"),
        Queue::Other("Pulsar with the authentication plugin `athenz`".into())
    );
}

#[test]
fn user_yaml_beside_a_file_overrides_it() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("milvus.yaml"), "etcd: {rootPath: a, endpoints: 'e:1'}").unwrap();
    std::fs::write(dir.path().join("user.yaml"), "etcd: {rootPath: b}").unwrap();

    std::fs::write(dir.path().join("empty.yaml"), "").unwrap();
    assert_eq!(read_settings(&dir.path().join("empty.yaml")).unwrap().etcd.root_path, "b");

    for name in ["milvus.yaml", "user.yaml"] {
        let etcd = read_settings(&dir.path().join(name)).unwrap().etcd;
        assert_eq!((etcd.root_path.as_str(), etcd.endpoints[0].as_str()), ("b", "http://e:1"));
    }
    assert_eq!(read_settings(&dir.path().join("default.yaml")).unwrap_err().kind, ErrorKind::Unreadable);
}

#[test]
fn a_woodpecker_service_is_archived_and_its_servers_stay_in_the_settings() {
    let text = "mq: {type: woodpecker}
woodpecker:
  meta: {prefix: own/}
  storage: {type: service}
  client: {quorum: {quorumBufferPools: [{name: pool, seeds: ['a:18080', 'b:18080']}]}}";
    let settings = resolve(text, &[]);

    assert_eq!(settings.queue, Queue::Woodpecker);
    assert_eq!(settings.woodpecker_prefix, "own");
    let pools = settings.effective.get("woodpecker.client.quorum.quorumBufferPools");
    assert_eq!(pools, Some(r#"[{"name":"pool","seeds":["a:18080","b:18080"]}]"#));
}

#[test]
fn every_shipped_setting_is_understood() {
    let shipped = include_str!("shipped.yaml");
    for (name, _) in yaml::read_values(shipped).unwrap() {
        assert!(table::is_understood(&name), "{name}");
    }

    for queue in ["default", "kafka", "pulsar", "woodpecker"] {
        let of_compose = [
            ("ETCD_ENDPOINTS", "etcd:2379"),
            ("MINIO_ADDRESS", "minio:9000"),
            ("MINIO_REGION", "r"),
            ("MQ_TYPE", queue),
        ];
        let settings = resolve(shipped, &of_compose);
        assert_eq!(settings.not_understood, [""; 0], "{queue}");
        assert!(!matches!(settings.queue, Queue::Other(_)), "{queue}");
    }
}

#[test]
fn a_new_setting_is_not_named_while_it_is_off_or_only_tunes_a_client() {
    let text =
        "minio: {useA: false, useB: true, verifyHost: false, idleTimeout: 5s}\ntls.clusters.standby.caPemPath: /ca";
    assert_eq!(resolve(text, &[]).not_understood, ["minio.useB", "minio.verifyHost"]);
}

#[test]
fn the_login_to_etcd_has_the_defaults_of_milvus_3() {
    let read = |etcd: &str| resolve(&format!("etcd: {{{etcd}}}"), &[]).etcd.login;
    let with_password = |password| Some(Login { name: "etcdadmin".into(), secret: Secret::new(password) });

    assert_eq!(read("auth.enabled: true"), with_password("etcdadmin"));
    assert_eq!(read("auth.password: hunter2"), with_password("hunter2"));
    for etcd in ["", "auth: {enabled: false, password: hunter2}", "auth.enabled: true, use.embed: true"] {
        assert_eq!(read(etcd), None, "{etcd}");
    }
}

#[test]
fn an_invalid_health_port_is_only_named() {
    let settings = resolve("", &[("METRICS_PORT", "tcp://metrics:80")]);
    assert_eq!((settings.health_port, settings.not_understood), (9091, vec!["metrics.port".to_owned()]));
    assert_eq!(resolve("common.MetricsPort: 1", &[("METRICS_PORT", "2")]).health_port, 2);
}
