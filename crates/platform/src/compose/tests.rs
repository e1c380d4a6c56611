use std::path::Path;

use serde_json::json;

use super::*;
use crate::settings::Storage;

#[test]
fn the_services_of_the_usual_file_are_found() {
    let config = json!({"name": "m", "services": {
        "etcd": {"command": ["etcd", "--data-dir", "/etcd"]},
        "minio": {"command": ["minio", "server"]},
        "standalone": {"image": "milvusdb/milvus:v2.4.0", "command": ["milvus", "run", "standalone"],
            "environment": {"ETCD_ENDPOINTS": "etcd:2379", "MINIO_ADDRESS": "minio:9000", "MINIO_SECRET_ACCESS_KEY": "a$$b"},
            "volumes": [{"type": "bind", "source": "/host/mine.yaml", "target": "/milvus/configs/user.yaml"}]}}});
    let read = |path: &Path| Ok((path == Path::new("/host/mine.yaml")).then(|| "minio: {bucketName: mine}".to_owned()));
    let project = project_of(&config, read).unwrap();

    let Storage::Bucket(bucket) = &project.settings.storage else { panic!("{project:?}") };
    assert_eq!([&bucket.endpoint, &bucket.name], ["http://minio:9000", "mine"]);
    assert_eq!(bucket.keys.as_ref().unwrap().secret.expose(), "a$b");
    assert_eq!(project.store.iter().map(|service| service.name.as_str()).collect::<Vec<_>>(), ["etcd"]);
    assert_eq!(project.version.as_deref(), Some("2.4.0"));
}

#[test]
fn a_store_in_the_network_of_the_host_is_found_by_its_port() {
    let etcd = |port: u16| json!({"network_mode": "host", "command": ["etcd", "-listen-client-urls", format!("http://0.0.0.0:{port}")]});
    let config = json!({"services": {"a": etcd(12379), "b": etcd(2379), "m": {"command": "milvus run standalone"}}});
    let project = project_of(&config, |_| Ok(None)).unwrap();
    assert_eq!(project.store.iter().map(|service| service.name.as_str()).collect::<Vec<_>>(), ["b"]);
}

#[test]
fn a_project_needs_exactly_one_milvus() {
    let milvus = json!({"command": ["milvus", "run", "standalone"]});
    assert!(project_of(&json!({"services": {"a": {}}}), |_| Ok(None)).is_err());
    assert!(project_of(&json!({"services": {"a": milvus, "b": milvus}}), |_| Ok(None)).is_err());
}
