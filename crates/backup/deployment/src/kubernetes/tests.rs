use eyrie_test_support::assert_says;
use serde_json::{Value, json};

use super::*;
use eyrie_milvus_settings::{BucketAccess, Kafka, Mode, Overrides, Queue, Storage};

pub(crate) struct Namespace(pub(crate) Vec<Value>);

impl Objects for Namespace {
    fn namespace(&self) -> &'static str {
        "ns"
    }

    fn get(&self, kind: &str, name: &str) -> crate::Result<Option<Value>> {
        let is_it = |object: &&Value| {
            object["kind"].as_str().unwrap().eq_ignore_ascii_case(kind) && object["metadata"]["name"] == name
        };
        Ok(self.0.iter().find(is_it).cloned())
    }

    fn list(&self, _kinds: &str, _selector: &str) -> crate::Result<Vec<Value>> {
        Ok(self.0.iter().filter(|object| object["spec"].is_object()).cloned().collect())
    }
}

fn discover(objects: &Namespace, release: &str) -> crate::Result<Release> {
    super::discover(objects, release, &Overrides::default())
}

fn deployment(component: &str, container: &Value) -> Value {
    let labels = json!({"app.kubernetes.io/name": "milvus", "app.kubernetes.io/instance": "r", "component": component});
    json!({"kind": "Deployment", "metadata": {"name": format!("r-milvus-{component}"), "labels": labels},
        "spec": {"replicas": 1, "template": {"metadata": {"labels": labels}, "spec": {
            "containers": [container], "volumes": [{"name": "config", "configMap": {"name": "r-milvus"}}]}}}})
}

fn namespace(endpoint: &str, deployments: Vec<Value>) -> Namespace {
    let default =
        format!("etcd: {{endpoints: ['{endpoint}']}}\nminio: {{address: r-minio, rootPath: file, bucketName: b}}");
    let mut objects = vec![
        json!({"kind": "ConfigMap", "metadata": {"name": "r-milvus"},
            "data": {"default.yaml": default, "user.yaml": "minio: {bucketName: mine}"}}),
        json!({"kind": "Secret", "metadata": {"name": "r-minio"}, "data": {"secretkey": "c2VjcmV0"}}),
        json!({"kind": "StatefulSet", "metadata": {"name": "r-etcd"}, "spec": {"replicas": 3,
            "serviceName": "r-etcd-headless", "template": {"metadata": {"labels": {"app": "etcd"}}}}}),
        json!({"kind": "Service", "metadata": {"name": "r-etcd"}, "spec": {"selector": {"app": "etcd"}}}),
        json!({"kind": "Service", "metadata": {"name": "r-milvus"},
            "spec": {"selector": {"component": "standalone"}, "ports": [{"port": 19530}]}}),
    ];
    objects.extend(deployments);
    Namespace(objects)
}

fn chart_container() -> Value {
    json!({"image": "milvusdb/milvus:v2.5.4", "volumeMounts": [
        {"name": "config", "mountPath": "/milvus/configs/user.yaml", "subPath": "user.yaml"},
        {"name": "config", "mountPath": "/milvus/configs/default.yaml", "subPath": "default.yaml"}]})
}

#[test]
fn a_release_of_the_chart_is_found() {
    let deployments = vec![deployment("attu", &json!({})), deployment("standalone", &chart_container())];
    let release = discover(&namespace("r-etcd-0.r-etcd-headless.ns.svc.cluster.local:2379", deployments), "r").unwrap();

    let Storage::Bucket(bucket) = &release.settings.storage else { panic!("{release:?}") };
    assert_eq!([&bucket.endpoint, &bucket.name, &bucket.root_path], ["http://r-minio:9000", "mine", "file"]);
    assert_eq!(release.version.as_deref(), Some("2.5.4"));
    assert_eq!(release.milvus.len(), 1);
    assert_eq!(release.store.unwrap().replicas, 3);
    assert_eq!(release.service.as_deref(), Some("r-milvus"));
    assert!(!release.is_operated);
}

#[test]
fn a_cluster_of_the_operator_is_found() {
    let container = json!({"volumeMounts": [{"name": "config", "mountPath": "/milvus/configs/operator"}], "env": [
        {"name": "MINIO_SECRET_ACCESS_KEY", "valueFrom": {"secretKeyRef": {"name": "r-minio", "key": "secretkey"}}},
        {"name": "NS", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}},
        {"name": "ETCD_ROOTPATH", "value": "$(NS)-$$(NS)-$(OTHER)"}]});
    let mut deployments = ["standalone", "datanode", "proxy"].map(|component| deployment(component, &container));
    deployments[2]["metadata"]["ownerReferences"] = json!([{"kind": "Milvus"}]);
    let release = discover(&namespace("r-etcd.ns:2379", deployments.to_vec()), "r").unwrap();

    let Storage::Bucket(bucket) = &release.settings.storage else { panic!("{release:?}") };
    assert!(matches!(&bucket.access, BucketAccess::S3(Some(keys)) if keys.secret.expose() == "secret"));
    assert_eq!(release.settings.etcd.root_path, "ns-$(NS)-$(OTHER)");
    assert_eq!(release.settings.mode, Mode::Cluster);
    assert_eq!(release.milvus[0].name, "r-milvus-proxy");
    assert!(release.is_operated && release.store.is_some());
}

#[test]
fn all_components_are_found_under_another_name() {
    let mut front = chart_container();
    front["args"] = json!(["milvus", "run", "proxy"]);
    let mut deployments = vec![
        deployment("proxy", &front),
        deployment("cdc", &json!({"image": "milvusdb/milvus-cdc:latest"})),
        deployment("datanode", &json!({"image": front["image"]})),
        deployment("api", &json!({"image": "chat-api:1.0"})),
        deployment("tei", &json!({})),
    ];
    for (one, name) in deployments.iter_mut().zip(["vectors", "vectors", "vectors", "vectors", "tei"]) {
        one["metadata"]["labels"]["app.kubernetes.io/name"] = name.into();
    }
    let release = discover(&namespace("r-etcd:2379", deployments), "r").unwrap();
    assert_eq!(
        release.milvus.iter().map(|one| one.name.as_str()).collect::<Vec<_>>(),
        ["r-milvus-proxy", "r-milvus-cdc", "r-milvus-datanode"]
    );
}

#[test]
fn a_milvus_without_the_label_of_a_release_is_named() {
    let mut milvus = deployment("standalone", &json!({"args": ["milvus", "run", "standalone"]}));
    milvus["metadata"]["labels"] = json!({});

    let error = discover(&namespace("r-etcd:2379", vec![milvus]), "r").unwrap_err().to_string();
    assert!(error.contains("label deployment/r-milvus-standalone app.kubernetes.io/instance=r"), "{error}");
}

#[test]
fn a_stateful_set_is_milvus_only_if_it_runs_milvus() {
    let mounts = json!([{"name": "data", "mountPath": "/var/lib/milvus"}]);
    let mut milvus =
        deployment("standalone", &json!({"args": ["milvus", "run", "standalone"], "volumeMounts": mounts}));
    milvus["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}}]);
    let mut queue = deployment("woodpecker", &json!({"args": ["woodpecker"]}));
    for set in [&mut milvus, &mut queue] {
        set["kind"] = "StatefulSet".into();
    }

    let release = discover(&namespace("r-etcd:2379", vec![queue, milvus]), "r").unwrap();
    assert_eq!(release.milvus.iter().map(Workload::key).collect::<Vec<_>>(), ["statefulset/r-milvus-standalone"]);
    let volume = release.milvus[0].mount_of("/var/lib/milvus/rdb_data").unwrap().volume.unwrap();
    assert_eq!(volume["persistentVolumeClaim"]["claimName"], "data-r-milvus-standalone-0");
}

#[test]
fn a_node_that_the_operator_runs_as_a_stateful_set_is_milvus() {
    let mut node = deployment("querynode", &chart_container());
    node["kind"] = "StatefulSet".into();

    let release =
        discover(&namespace("r-etcd:2379", vec![deployment("proxy", &chart_container()), node]), "r").unwrap();
    assert!(release.milvus.iter().any(|workload| workload.key() == "statefulset/r-milvus-querynode"));
}

#[test]
fn the_settings_of_bitnamis_chart_are_assembled() {
    let mut proxy = deployment("proxy", &json!({"args": ["run", "proxy"]}));
    let pod = &mut proxy["spec"]["template"]["spec"];
    pod["initContainers"] = json!([{
        "command": ["bash", "-ec", "yq 'del(.pulsar)' a > b\n  yq e -i '.minio.bucketName = \"scripted\"' b"],
        "env": [{"name": "KEY_FILE", "value": "/secrets/secretkey"}],
        "volumeMounts": [{"name": "parts", "mountPath": "/bitnami/milvus/conf/00_default"}, {"name": "keys", "mountPath": "/secrets"}],
    }]);
    pod["volumes"] = json!([{"name": "parts", "configMap": {"name": "parts"}},
        {"name": "keys", "projected": {"sources": [{"secret": {"name": "r-minio"}}]}}]);
    let parts = json!({"00.yaml": "minio: {secretAccessKey: '{{ KEY }}'}\nkafka.brokerList: [a:1]", "01.yaml": "kafka.brokerList: [b:1]"});
    let map = json!({"kind": "ConfigMap", "metadata": {"name": "parts"}, "data": parts});
    let settings = discover(&namespace("", vec![proxy, map]), "r").unwrap().settings;

    let Storage::Bucket(bucket) = &settings.storage else { panic!("{settings:?}") };
    assert!(matches!(&bucket.access, BucketAccess::S3(Some(keys)) if keys.secret.expose() == "secret"));
    assert_eq!(bucket.name, "scripted");
    assert!(matches!(settings.queue, Queue::Kafka(kafka) if kafka.brokers == ["b:1"]));
}

#[test]
fn the_advice_names_the_controller_that_has_left_its_marks() {
    let flux = json!({"helm.toolkit.fluxcd.io/name": "milvus", "helm.toolkit.fluxcd.io/namespace": "flux"});
    for (kind, marks, expected) in [
        ("labels", flux, "`flux suspend helmrelease milvus --namespace flux`"),
        (
            "annotations",
            json!({"argocd.argoproj.io/tracking-id": "db:apps/Deployment:ns/r"}),
            "`argocd app set db --sync",
        ),
        ("labels", json!({}), "--show-managed-fields"),
    ] {
        let advice = stop::advise_pause("ns", &Workload::new(json!({"metadata": {kind: marks}})));
        assert!(advice.contains(expected), "{advice}");
    }
}

#[test]
fn a_store_of_the_same_name_in_another_namespace_is_external() {
    for endpoint in ["r-etcd.other:2379", "r-etcd-0.r-etcd-headless.other.svc:2379", "etcd.example.com:2379"] {
        let objects = namespace(endpoint, vec![deployment("standalone", &chart_container())]);
        assert!(discover(&objects, "r").unwrap().store.is_none(), "{endpoint}");
    }
}

#[test]
fn a_wrong_name_lists_the_releases() {
    let objects = namespace("r-etcd:2379", vec![deployment("standalone", &chart_container())]);
    let message = discover(&objects, "typo").unwrap_err().to_string();
    assert_says!(message, "releases_are_listed", "r");
}

#[test]
fn names_cannot_become_flags_or_selectors() {
    for text in ["r", "ns/", "ns/-r", "--ns/r", "ns/r,a=b", "ns/r/x", "ns/$(id)"] {
        assert!(text.parse::<ReleaseName>().is_err(), "{text}");
    }
    assert_eq!("ns/my-release".parse::<ReleaseName>().unwrap().to_string(), "ns/my-release");
}

#[test]
fn what_two_releases_share_is_found_under_any_name_of_a_service() {
    let endpoint = "r-etcd-0.r-etcd-headless.ns.svc.cluster.local:2379";
    let old = discover(&namespace(endpoint, vec![deployment("standalone", &chart_container())]), "r").unwrap();
    let shared = |old: &Release, namespace: &str, change: &dyn Fn(&mut Release)| {
        let mut new = old.clone();
        change(&mut new);
        let placed = neighbors::Placed { namespace, release: &new };
        neighbors::compare(placed, neighbors::Placed { namespace: "ns", release: old }).shared
    };
    assert!(shared(&old, "new", &|_| {}).is_empty());
    assert_eq!(shared(&old, "ns", &|_| {}), ["the bucket mine with the root path file", "the etcd r-etcd"]);

    for (host, root, is_shared) in [
        ("r-minio.ns", "file", true),
        ("R-minio.ns.svc.cluster.local", "file/copy/", true),
        ("r-minio.ns.svc", "", true),
        ("r-minio.ns", "files", false),
    ] {
        let found = shared(&old, "new", &|new| {
            let Storage::Bucket(bucket) = &mut new.settings.storage else { panic!() };
            (bucket.endpoint, bucket.root_path) = (format!("http://{host}:9000"), root.to_owned());
        });
        assert_eq!(!found.is_empty(), is_shared, "{host} {root}");
    }

    let external = |new: &mut Release| (new.store, new.settings.etcd.endpoints) = (None, vec!["r-etcd.ns:2379".into()]);
    assert_eq!(shared(&old, "new", &external), ["the etcd r-etcd.ns"]);

    let mut on_kafka = old.clone();
    on_kafka.settings.queue =
        Queue::Kafka(Kafka { brokers: vec!["kafka.example.com:9092".into()], tls: None, sasl: None });
    let other_prefix = |new: &mut Release| new.settings.topic_prefix = "new".into();
    assert_eq!(shared(&on_kafka, "new", &other_prefix), ["the topics on kafka.example.com"]);
}
