use std::path::{Path, PathBuf};

use eyrie_test_support::assert_says;
use serde_json::json;

use super::container::Container;
use super::*;
use eyrie_milvus_settings::{BucketAccess, Storage};

fn read_project(config: &Value, containers: &[Container]) -> crate::Result<Project> {
    project_of(config, containers, Record::default(), |_| Ok(None))
}

/// The container of Milvus, in a project that was started with these files.
fn container(project: &str, files: &[&PathBuf]) -> Container {
    let files: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
    let labels = json!({"com.docker.compose.project": project, "com.docker.compose.service": "m",
        "com.docker.compose.project.config_files": files.join(",")});
    Container(json!({"Config": {"Labels": labels, "Cmd": ["milvus", "run", "standalone"], "Image": "milvus:v2.6.3",
        "Env": ["COMMON_SECURITY_AUTHORIZATIONENABLED=true"]}}))
}

#[test]
fn a_container_says_more_than_the_files() {
    let config = json!({"services": {"m": {"image": "milvus:v2.3.5", "command": "milvus run standalone"}}});
    let project = read_project(&config, &[container("p", &[])]).unwrap();
    assert_eq!((project.version.as_deref(), project.settings.requires_login), (Some("2.6.3"), true));
}

#[test]
fn a_bucket_needs_etcd_only_if_one_of_its_services_uses_that_etcd() {
    let find = |bucket: Value, filer: Value| {
        let environment = json!({"ETCD_ENDPOINTS": "etcd:2379", "MINIO_ADDRESS": "s3:9000"});
        let milvus = json!({"command": "milvus run standalone", "environment": environment});
        let config = json!({"services": {"m": milvus, "etcd": {}, "s3": bucket, "filer": filer}});
        read_project(&config, &[]).unwrap().bucket_on_store
    };
    let names_etcd = json!({"environment": {"SERVERS": "etcd:2379"}});
    let awaits_etcd = json!({"depends_on": {"etcd": {}}});
    let gateway = json!({"command": "s3 -filer=filer:8888"});

    assert_eq!(find(gateway.clone(), names_etcd.clone()).as_deref(), Some("filer"));
    assert_eq!(find(gateway.clone(), awaits_etcd).as_deref(), Some("filer"));
    assert_eq!(find(gateway, json!({})), None);
    assert_eq!(find(json!({"image": "minio/minio", "depends_on": {"etcd": {}}}), names_etcd), None);
}

#[test]
fn a_service_that_runs_once_need_not_be_running() {
    let service = json!({"depends_on": {
        "minio": {"condition": "service_healthy"}, "volume-init": {"condition": "service_completed_successfully"}}});
    assert_eq!(super::site::list_lasting_dependencies(&service).collect::<Vec<_>>(), ["minio"]);
}

#[test]
fn name_and_files_come_from_the_labels_and_then_from_the_record() {
    let folder = tempfile::tempdir().unwrap();
    let [main, extra, automatic] =
        ["compose.yaml", "login.yaml", "compose.override.yaml"].map(|name| folder.path().join(name));
    for file in [&main, &extra, &automatic] {
        std::fs::write(file, "").unwrap();
    }
    let choose = |containers: Vec<Container>| Compose::choose(std::slice::from_ref(&main), containers, None);
    assert_eq!(choose(Vec::new()).unwrap().origin.files, ["compose.yaml", "compose.override.yaml"].map(PathBuf::from));
    assert!(choose(vec![container("a", &[&main]), container("b", &[&main])]).is_err());

    let origin = choose(vec![container("shop", &[&main, &extra]), container("other", &[&extra])]).unwrap().origin;
    assert_eq!(
        (origin.name.as_deref(), &origin.files[..]),
        (Some("shop"), &["compose.yaml", "login.yaml"].map(PathBuf::from)[..])
    );

    let secrets = folder.path().join("eyrie-backup/secrets");
    std::fs::create_dir_all(&secrets).unwrap();
    std::fs::write(secrets.join(Record::NAME), Record { project: Some(origin.clone()), ..Record::default() }.to_text())
        .unwrap();
    assert_eq!(choose(vec![container("test", &[&main])]).unwrap().origin, origin);

    std::fs::remove_file(&extra).unwrap();
    assert_says!(choose(Vec::new()).unwrap_err(), "file_does_not_exist", "login.yaml");
}

#[test]
fn a_single_container_is_reached_through_its_ports_or_its_network() {
    let mut inspected = json!({"Name": "/m", "Config": {"Cmd": ["milvus", "run", "standalone"]},
        "HostConfig": {"NetworkMode": "bridge", "PortBindings": {"2379/tcp": [{"HostIp": "", "HostPort": "12379"}]}},
        "Mounts": [{"Type": "volume", "Name": "data", "Destination": "/data"},
            {"Type": "volume", "Name": "0a".repeat(32), "Destination": "/anonymous"}]});
    let read = |inspected: &Value| {
        let container = Container(inspected.clone());
        let service = read_project(&container.to_project(), std::slice::from_ref(&container)).unwrap().milvus.remove(0);
        Service { is_behind_ports: container.is_behind_ports(), ..service }
    };
    let service = read(&inspected);
    assert_eq!(service.reach_url("http://localhost:2379").unwrap(), "http://127.0.0.1:12379");
    assert!(service.reach(19530).unwrap_err().to_string().contains("docker network connect"));
    assert!(service.shared_mount("/data/etcd").is_some() && service.shared_mount("/anonymous").is_none());

    inspected["NetworkSettings"]["Networks"] = json!({"bridge": {}, "milvus": {}});
    assert_eq!(read(&inspected).reach(19530).unwrap(), ("m".to_owned(), 19530));
}

#[test]
fn the_services_of_the_usual_file_are_found() {
    let config = json!({"name": "m", "services": {
        "etcd": {"command": ["etcd", "--data-dir", "/etcd"]},
        "minio": {"command": ["minio", "server"]},
        "standalone": {"image": "milvusdb/milvus:v2.4.0", "command": ["milvus", "run", "standalone"],
            "environment": {"ETCD_ENDPOINTS": "etcd:2379", "MINIO_ADDRESS": "minio:9000", "MINIO_SECRET_ACCESS_KEY": "a$$b"},
            "volumes": [{"type": "bind", "source": "/host/mine.yaml", "target": "/milvus/configs/user.yaml"}]}}});
    let read = |path: &Path| Ok((path == Path::new("/host/mine.yaml")).then(|| "minio: {bucketName: mine}".to_owned()));
    let project = project_of(&config, &[], Record::default(), read).unwrap();

    let Storage::Bucket(bucket) = &project.settings.storage else { panic!("{project:?}") };
    assert_eq!([&bucket.endpoint, &bucket.name], ["http://minio:9000", "mine"]);
    assert!(matches!(&bucket.access, BucketAccess::S3(Some(keys)) if keys.secret.expose() == "a$b"));
    assert_eq!(project.store.iter().map(|service| service.name.as_str()).collect::<Vec<_>>(), ["etcd"]);
    assert_eq!(project.version.as_deref(), Some("2.4.0"));
}

#[test]
fn a_store_in_the_network_of_the_host_is_found_by_its_port() {
    let etcd = |port: u16| json!({"network_mode": "host", "command": ["etcd", "-listen-client-urls", format!("http://0.0.0.0:{port}")]});
    let config = json!({"services": {"a": etcd(12379), "b": etcd(2379), "m": {"command": "milvus run standalone"}}});
    let project = read_project(&config, &[]).unwrap();
    assert_eq!(project.store.iter().map(|service| service.name.as_str()).collect::<Vec<_>>(), ["b"]);
}

#[test]
fn a_project_needs_exactly_one_milvus() {
    let milvus = json!({"command": ["milvus", "run", "standalone"]});
    assert!(read_project(&json!({"services": {"a": {}}}), &[]).is_err());
    assert!(read_project(&json!({"services": {"a": milvus, "b": milvus}}), &[]).is_err());
}

#[test]
fn a_process_for_replication_is_no_second_milvus() {
    let read_with = |role: &str| {
        let services = json!({"a": {"command": ["milvus", "run", role]}, "m": {"command": "milvus run standalone"}});
        read_project(&json!({ "services": services }), &[])
    };

    let project = read_with("cdc").unwrap();
    assert_eq!(Vec::from_iter(project.milvus.iter().map(|service| service.name.as_str())), ["m", "a"]);
    assert!(read_with("standalone").is_err() && read_with("querynode").is_err());
}
