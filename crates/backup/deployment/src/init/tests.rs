use eyrie_test_support::assert_says;
use serde_json::{Value, json};

use super::config::{Access, Archive, Keys, agent_files};
use super::manifests::{Manifests, pod_state};
use super::*;
use crate::compose::{Compose, project_of};
use crate::kubernetes::tests::Namespace;
use crate::kubernetes::{Release, Workload};
use eyrie_milvus_settings::{Layers, Mode};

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
        record: Record::default(),
    }
}

/// Milvus's container has one file that is on no volume.
fn plan(release: &Release, choices: &Choices) -> Result<Manifests> {
    Manifests::new(release, &Namespace(Vec::new()), choices, &|path| {
        (path == "/milvus/ca.pem").then(|| "PEM".to_owned())
    })
}

fn write_files(milvus: &Milvus, keys: &Keys) -> AgentFiles {
    let layout = Layout {
        config: "/c".into(),
        secrets: "/s".into(),
        state: "/v".into(),
        listen: String::new(),
        milvus_config: None,
    };
    let archive = Archive { section: "s3://backups".into(), secrets: Secrets::new(), keeps_policy: false };
    agent_files(milvus, &layout, &archive, keys, &Access::default())
}

fn claim() -> Value {
    json!({"name": "data", "persistentVolumeClaim": {"claimName": "r-milvus"}})
}

fn agent_pod(release: &Release, choices: &Choices) -> Value {
    let [.., deployment] = plan(release, choices).unwrap().agent(&AgentFiles::default(), 1);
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
    let manifests = plan(&release("a: b", private()), &Choices::default()).unwrap();
    assert!(manifests.milvus.queue_obstacle.unwrap().contains("rdb_data"));

    let local = release("common: {storageType: local}", private());
    assert!(plan(&local, &Choices::default()).is_err());
}

#[test]
fn without_the_queue_the_agent_is_free_of_milvus() {
    let pod = agent_pod(&release("a: b", claim()), &Choices { skips_queue: true, ..Choices::default() });
    assert!(pod["affinity"].is_null() && !pod.to_string().contains("r-milvus"));
}

#[test]
fn secrets_are_only_referred_to() {
    let settings = "minio: {secretAccessKey: hunter2}\netcd: {auth: {enabled: true, userName: u, password: hunter3}}";
    let milvus = plan(&release(settings, claim()), &Choices::default()).unwrap().milvus;
    let keys = Keys { recipients: vec!["age1".to_owned()], identity: Some("hunter4".to_owned()) };

    let files = write_files(&milvus, &keys);
    assert!(!files.config.contains("hunter"), "{}", files.config);
    assert!(files.config.contains("drill-identity: !file /s/identity") && files.config.contains("drill: "));
    assert_eq!(files.secrets.values().filter(|secret| secret.starts_with("hunter")).count(), 3);

    let without_key = write_files(&milvus, &Keys { identity: None, ..keys });
    assert!(!without_key.config.contains("drill"));
}

#[test]
fn a_file_of_a_connection_is_mounted_or_else_copied() {
    let with_ca = |path: &str| release(&format!("minio: {{useSSL: true, ssl.tlsCACert: {path}}}"), claim());
    let write =
        |path: &str| plan(&with_ca(path), &Choices::default()).map(|plan| write_files(&plan.milvus, &Keys::default()));

    assert!(write("/var/lib/milvus/ca.pem").unwrap().config.contains("ca-file: /var/lib/milvus/ca.pem"));
    let copied = write("ca.pem").unwrap();
    assert!(copied.config.contains("ca-file: /etc/eyrie-secrets/bucket-ca.pem"), "{}", copied.config);
    assert_eq!(copied.secrets["bucket-ca.pem"], "PEM");
    assert!(write("/missing.pem").is_err_and(|error| error.to_string().contains("/missing.pem")));
}

#[test]
fn the_ca_that_the_operator_adds_to_those_of_the_system_is_mounted() {
    let system = json!({"name": "trust", "mountPath": "/etc/ssl/certs/ca-certificates.crt", "subPath": "ca.crt"});
    let variables = json!([{"name": "MINIO_USE_SSL", "value": "true"}, {"name": "MILVUS_CONF_MINIO_SSL_TLSCACERT"}]);
    let ca =
        json!({"name": "ca", "configMap": {"name": "s3-ca", "items": [{"key": "service-ca.crt", "path": "ca.crt"}]}});
    let pod = json!({
        "containers": [{"volumeMounts": [system], "env": variables}],
        "initContainers": [{"volumeMounts": [{"name": "ca", "mountPath": "/in"}, {"name": "trust", "mountPath": "/out"}]}],
        "volumes": [ca, {"name": "trust", "emptyDir": {}}],
    });
    let labels = json!({"app.kubernetes.io/name": "milvus", "app.kubernetes.io/instance": "r"});
    let milvus =
        json!({"kind": "Deployment", "metadata": {"name": "r", "labels": labels}, "spec": {"template": {"spec": pod}}});
    let map = json!({"kind": "ConfigMap", "metadata": {"name": "s3-ca"}});
    let release = crate::kubernetes::discover(&Namespace(vec![milvus, map]), "r", &Default::default()).unwrap();

    let config = write_files(&plan(&release, &Choices::default()).unwrap().milvus, &Keys::default()).config;
    assert!(config.contains("ca-file: /in/ca.crt"), "{config}");
    let agent = agent_pod(&release, &Choices::default());
    assert!(agent["volumes"].as_array().unwrap().contains(&ca), "{agent}");
    assert_eq!(agent["containers"][0]["volumeMounts"][0]["mountPath"], "/in");
    assert!(agent["affinity"].is_null());
}

#[test]
fn the_agent_gets_the_identity_of_milvus_and_no_copy_of_its_secret() {
    let mut release = release("minio: {useIAM: true}", claim());
    let reference = json!({"name": "AWS_SECRET_ACCESS_KEY", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}});
    let template = &mut release.milvus[0].object["spec"]["template"];
    template["metadata"]["labels"] = json!({"azure.workload.identity/use": "true", "component": "standalone"});
    template["spec"]["containers"][0]["env"] = json!([reference]);
    release.settings.variables.insert("AWS_SECRET_ACCESS_KEY".into(), "hunter2".into());

    let manifests = plan(&release, &Choices::default()).unwrap();
    let [.., deployment] = manifests.agent(&AgentFiles::default(), 1);
    for pod in [&deployment["spec"]["template"], &manifests.check_pod()] {
        assert_eq!(pod["metadata"]["labels"]["azure.workload.identity/use"], "true");
        assert!(pod["metadata"]["labels"]["component"].is_null());
        assert_eq!(pod["spec"]["containers"][0]["env"], json!([reference]));
    }
}

#[test]
fn a_queue_that_is_not_archived_is_bounded_by_flushes() {
    for (settings, is_bounded) in [("mq.type: natsmq", true), ("mq.type: rocksmq", false)] {
        let milvus = plan(&release(settings, claim()), &Choices::default()).unwrap().milvus;
        assert_eq!(write_files(&milvus, &Keys::default()).config.contains("max-unflushed: 60s"), is_bounded);
    }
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
    let project = project_of(&config, &[], Record::default(), |_| Ok(None)).unwrap();
    let compose = Compose::choose(&["/p/compose.yaml".into()], Vec::new(), None).unwrap();
    let site = ComposeSite::new(compose, &project, &Choices::default()).unwrap();

    assert_eq!(site.milvus().settings.etcd.endpoints, ["http://milvus:2379"]);
    let service = &site.agent_file["services"]["eyrie-agent"];
    assert_eq!(service["networks"], json!(["default"]));
    assert_eq!(
        service["volumes"][0],
        json!({"type": "bind", "source": "/host/milvus", "target": "/var/lib/milvus", "read_only": true})
    );
}

#[test]
fn the_users_changes_of_the_service_stay() {
    let folder = tempfile::tempdir().unwrap();
    let open = |record: Record, image: &str| {
        let config = json!({"name": "p", "services": {"milvus": {"command": ["milvus", "run", "standalone"]}}});
        let project = project_of(&config, &[], record, |_| Ok(None)).unwrap();
        let compose = Compose::choose(&[folder.path().join("compose.yaml")], Vec::new(), None).unwrap();
        ComposeSite::new(compose, &project, &Choices { image: Some(image.into()), ..Choices::default() }).unwrap()
    };
    let (written_service, _) = open(Record::default(), "eyrie:old").describe_service();
    let edited = written_service.replace("    restart:", "    mem_limit: 2g\n    restart:");
    let edited = edited.replacen("    volumes:\n", "    volumes:\n    - /mnt/replica:/replica\n", 1);

    // release 0.2.0 has left no record
    for record in [Record { written_service, ..Record::default() }, Record::default()] {
        let path = folder.path().join(crate::compose::AGENT_FILE);
        std::fs::write(&path, &edited).unwrap();
        open(record, "eyrie:new").install(&AgentFiles::default()).unwrap();
        assert_eq!(
            parse_config(&std::fs::read_to_string(path).unwrap()),
            parse_config(&edited.replace(":old", ":new"))
        );
    }
}

#[test]
fn workers_are_printed_as_an_indexed_job_beside_a_stopped_agent() {
    let with_workers = Choices { workers: Some(8), ..Choices::default() };
    let print = |choices: &Choices| plan(&release("a: b", claim()), choices).unwrap().print(&AgentFiles::default());

    let printed = print(&with_workers);
    for line in ["\n  replicas: 0\n", "\n#   completionMode: Indexed\n", "\n#   parallelism: 8\n"] {
        assert!(printed.contains(line), "{line} in {printed}");
    }
    let (_, job) = printed.split_once("runs this Job").unwrap();
    assert!(!job.contains("claimName"), "a volume would bind the workers to one node: {job}");
    let printed = print(&Choices::default());
    assert!(printed.contains("\n  replicas: 1\n") && !printed.contains("Job"), "{printed}");

    let refused = plan(&release("common: {storageType: local}", claim()), &with_workers).err().unwrap();
    assert_says!(refused, "leave_out_flag", "--workers");
}
