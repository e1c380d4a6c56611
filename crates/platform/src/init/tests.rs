use serde_json::{Value, json};

use super::config::{Archive, Keys, agent_files};
use super::manifests::{Manifests, pod_state};
use super::*;
use crate::compose::project_of;
use crate::kubernetes::{Release, Workload};
use crate::settings::{Layers, Mode};

fn release(settings: &str, volume: Value) -> Release {
    let mut layers = Layers::default();
    layers.add_yaml("user.yaml", settings).unwrap();
    let container = json!({"volumeMounts": [{"name": "data", "mountPath": "/var/lib/milvus", "subPath": "part"}]});
    let pod = json!({"containers": [container], "volumes": Value::Array(vec![volume]), "securityContext": {"runAsUser": 999}});
    let object = json!({"spec": {"selector": {"matchLabels": {"component": "standalone"}}, "template": {"spec": pod}}});
    Release {
        name: "r".to_owned(),
        settings: layers.resolve(Mode::Standalone).unwrap(),
        version: None,
        is_operated: false,
        milvus: vec![Workload::new(object)],
        store: None,
        agent: None,
        service: Some("r-milvus".to_owned()),
    }
}

fn claim() -> Value {
    json!({"name": "data", "persistentVolumeClaim": {"claimName": "r-milvus"}})
}

fn agent_pod(release: &Release, choices: &Choices) -> Value {
    let [.., deployment] = Manifests::new(release, "ns", choices).unwrap().agent(&AgentFiles::default(), 1);
    deployment["spec"]["template"]["spec"].clone()
}

#[test]
fn the_volume_of_milvus_is_mounted_once_read_only_and_on_its_node() {
    let pod = agent_pod(&release("common: {storageType: local}", claim()), &Choices::default());

    let mounts = pod["containers"][0]["volumeMounts"].as_array().unwrap();
    let of_milvus: Vec<&Value> = mounts.iter().filter(|mount| mount["name"] == "data").collect();
    assert_eq!(
        of_milvus,
        [&json!({"name": "data", "mountPath": "/var/lib/milvus", "subPath": "part", "readOnly": true})]
    );
    assert_eq!(pod["volumes"][0]["persistentVolumeClaim"]["readOnly"], true);
    assert!(pod["affinity"].to_string().contains("standalone"));
    assert_eq!(pod["securityContext"]["runAsUser"], 999);
}

#[test]
fn a_private_volume_costs_the_queue_but_must_not_cost_the_objects() {
    let private = || json!({"name": "data", "emptyDir": {}});
    let manifests = Manifests::new(&release("a: b", private()), "ns", &Choices::default()).unwrap();
    assert!(manifests.milvus.queue_obstacle.unwrap().contains("rdb_data"));

    let local = release("common: {storageType: local}", private());
    assert!(Manifests::new(&local, "ns", &Choices::default()).is_err());
}

#[test]
fn without_the_queue_the_agent_is_free_of_milvus() {
    let pod = agent_pod(&release("a: b", claim()), &Choices { skips_queue: true, ..Choices::default() });
    assert!(pod["affinity"].is_null() && !pod.to_string().contains("r-milvus"));
}

#[test]
fn secrets_are_only_referred_to() {
    let settings = "minio: {secretAccessKey: hunter2}\netcd: {auth: {enabled: true, userName: u, password: hunter3}}";
    let milvus = Manifests::new(&release(settings, claim()), "ns", &Choices::default()).unwrap().milvus;
    let layout =
        Layout { config: "/c".into(), secrets: "/s".into(), state: "/v".into(), listen: "", milvus_config: None };
    let archive = Archive { section: "s3://backups".into(), secrets: Secrets::new() };
    let keys = Keys { recipients: vec!["age1".to_owned()], identity: Some("hunter4".to_owned()) };

    let files = agent_files(&milvus, &layout, &archive, &keys);
    assert!(!files.config.contains("hunter"), "{}", files.config);
    assert!(files.config.contains("drill-identity: !file /s/identity") && files.config.contains("drill: "));
    assert_eq!(files.secrets.values().filter(|secret| secret.starts_with("hunter")).count(), 3);

    let without_key = agent_files(&milvus, &layout, &archive, &Keys { identity: None, ..keys });
    assert!(!without_key.config.contains("drill"));
}

#[test]
fn an_image_that_cannot_be_pulled_ends_the_wait() {
    let waiting = |reason: &str| json!({"status": {"containerStatuses": [{"state": {"waiting": {"reason": reason}}}]}});
    assert!(matches!(pod_state(&waiting("ErrImagePull")), AgentState::Failing(_)));
    assert!(matches!(pod_state(&waiting("ContainerCreating")), AgentState::Starting(_)));
}

#[test]
fn an_embedded_etcd_is_reached_by_the_name_of_its_service() {
    let config = json!({"name": "p", "services": {"milvus": {
        "command": ["milvus", "run", "standalone"],
        "environment": {"ETCD_USE_EMBED": "true", "COMMON_STORAGETYPE": "local"},
        "networks": {"default": {"aliases": ["db"]}},
        "volumes": [{"type": "bind", "source": "/host/milvus", "target": "/var/lib/milvus"}]}}});
    let project = project_of(&config, |_| Ok(None)).unwrap();
    let site = ComposeSite::new(vec!["/p/compose.yaml".into()], &project, &Choices::default()).unwrap();

    assert_eq!(site.milvus().settings.etcd.endpoints, ["http://milvus:2379"]);
    let service = &site.agent_file()["services"]["eyrie-agent"];
    assert_eq!(service["networks"], json!(["default"]));
    assert_eq!(
        service["volumes"][0],
        json!({"type": "bind", "source": "/host/milvus", "target": "/var/lib/milvus", "read_only": true})
    );
}
