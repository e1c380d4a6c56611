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

#[test]
fn variables_override_later_files_which_override_earlier_ones() {
    let files = [
        "etcd: {endpoints: [a:1, b:2], rootPath: first}\nminio: {address: one, port: 9001, secretAccessKey: 00123}",
        "etcd.rootPath: second\nminio: {address: two} # a no-break\u{a0}space",
    ];
    let settings = layers(&files, &[("MINIO_ADDRESS", "three")]).resolve(Mode::Standalone).unwrap();

    assert_eq!(settings.etcd.endpoints, ["http://a:1", "http://b:2"]);
    assert_eq!(settings.etcd.root_path, "second");
    let Storage::Bucket(bucket) = &settings.storage else { panic!("{settings:?}") };
    assert_eq!(bucket.endpoint, "http://three:9001");
    assert_eq!(bucket.keys.as_ref().unwrap().secret.expose(), "00123");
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
    let kafka = layers(&["kafka: {brokerList: 'k0:9092,k1:9092'}"], &[]);
    assert!(matches!(kafka.resolve(Mode::Standalone).unwrap().queue, Queue::Rocksmq { .. }));
    let brokers = vec!["k0:9092".to_owned(), "k1:9092".to_owned()];
    assert_eq!(kafka.resolve(Mode::Cluster).unwrap().queue, Queue::Kafka { brokers });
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
    assert_eq!(read("pulsar: {authPlugin: athenz}"), Queue::Other("Pulsar with the login `athenz`".into()));
}

#[test]
fn user_yaml_beside_a_file_overrides_it() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("milvus.yaml"), "etcd: {rootPath: a, endpoints: 'e:1'}").unwrap();
    std::fs::write(dir.path().join("user.yaml"), "etcd: {rootPath: b}").unwrap();

    for name in ["milvus.yaml", "user.yaml"] {
        let etcd = read_settings(&dir.path().join(name)).unwrap().etcd;
        assert_eq!((etcd.root_path.as_str(), etcd.endpoints[0].as_str()), ("b", "http://e:1"));
    }
    assert_eq!(read_settings(&dir.path().join("default.yaml")).unwrap_err().kind, ErrorKind::NotFound);
}

#[test]
fn versions_come_from_tags() {
    assert_eq!(version_of_image("registry:5000/milvusdb/milvus:v2.5.4-gpu@sha256:12").as_deref(), Some("2.5.4"));
    assert_eq!(version_of_image("registry:5000/milvus"), None);
    assert_eq!(version_of_image("milvus:latest"), None);
}
