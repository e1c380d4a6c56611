//! The agent's objects in Kubernetes.

use std::hash::{DefaultHasher, Hash, Hasher};

use base64::Engine;
use eyrie_text::command_name;
use serde_json::{Map, Value, json};

use super::milvus::MilvusFiles;
use super::{AgentFiles, AgentState, CONTAINER_STATE, Choices, Milvus, to_yaml};
use crate::json::{fields, items, list_distinct, text};
use crate::kubernetes::{Mount, Objects, Release, Workload, draft_job, read_agent_secrets};
use crate::limits::CHECK_POD_LIFE_SECS;
use crate::{AGENT_CONFIG, AGENT_LABEL, AGENT_NAME, Error, Result};
use eyrie_milvus_settings::Storage;

/// The folder of the agent's secrets.
pub(super) const SECRETS: &str = "/etc/eyrie-secrets";
/// The agent's user and group, unless Milvus's pod names others.
const NOBODY: u64 = 65532;
/// Reasons for which a container waits only until it starts.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// The beginnings of the labels and annotations of a pod that make a cloud give it an identity.
const IDENTITY_MARKS: [&str; 7] = [
    "azure.workload.identity/",
    "aadpodidbinding",
    "eks.amazonaws.com/",
    "iam.amazonaws.com/",
    "pod-identity.alibabacloud.com/",
    "tke.cloud.tencent.com/",
    "iam.gke.io/",
];
/// The fields of Milvus's pod that the agent's has too.
const SHARED_FIELDS: [&str; 6] =
    ["serviceAccountName", "imagePullSecrets", "nodeSelector", "tolerations", "hostAliases", "dnsConfig"];

/// Everything that the manifests depend on, except the agent's files.
pub(super) struct Manifests {
    pub(super) milvus: Milvus,
    /// The name of the agent's Deployment, and of its other objects.
    pub(super) name: String,
    /// The storage class of the agent's claim; default: that of the cluster.
    pub(super) storage_class: Option<String>,
    namespace: String,
    release: String,
    image: String,
    front: Workload,
    /// The entries of `env`.
    variables: Vec<Value>,
    /// See [`Choices::workers`].
    workers: Option<u32>,
}

impl Manifests {
    /// `read` returns a file of Milvus's container.
    pub(super) fn new(
        release: &Release,
        objects: &impl Objects,
        choices: &Choices,
        read: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self> {
        if release.settings.etcd.embedded_dir.is_some() {
            let cause = "this Milvus has an embedded etcd, which no other pod can reach";
            return Err(Error::unsupported(cause).advise(concat!(
                "run `",
                command_name!("init"),
                " --from` in a container of Milvus's pod"
            )));
        }
        if choices.archive_folder.is_some() {
            return Err(Error::unsupported("in Kubernetes, the archive must be a bucket, not a folder")
                .advise("pass --archive s3://BUCKET/PREFIX"));
        }

        if choices.workers.is_some() && matches!(release.settings.storage, Storage::Local { .. }) {
            let cause =
                "several workers cannot copy the objects: the objects are on a volume that only one node can mount";
            return Err(Error::unsupported(cause).advise("remove --workers; the agent copies many objects at a time"));
        }

        let front = release.milvus[0].clone();
        let namespace = objects.namespace();
        let files = MilvusFiles {
            working_dir: front.container()["workingDir"].as_str().unwrap_or(crate::MILVUS_HOME).into(),
            is_shared: &|path| shared_mount(&front, path).is_some(),
            read,
            installed: &read_agent_secrets(objects, &release.name)?,
            secrets: SECRETS.as_ref(),
        };
        let name = format!("{namespace}/{}", release.name);
        let mut milvus = Milvus::new(name, release.settings.clone(), release.record.overrides.clone())
            .reach_files(&files, choices)?;
        (milvus.version, milvus.host) = (release.version.clone(), release.service.clone());
        let variables = front.copy_variables(objects, &milvus.settings.variables)?;

        let installed = release.agent.as_ref().map(|agent| text(&agent.container()["image"]));
        Ok(Self {
            milvus,
            name: format!("{}-{AGENT_NAME}", release.name),
            storage_class: None,
            namespace: namespace.to_owned(),
            release: release.name.clone(),
            image: choices.image.as_deref().or(installed).unwrap_or(&choices.own_image).to_owned(),
            front,
            variables,
            workers: choices.workers,
        })
    }

    /// The objects as YAML. With workers, the agent is stopped, and their Job is a comment: they need their orders.
    pub(super) fn print(&self, files: &AgentFiles) -> String {
        let objects = self.agent(files, u32::from(self.workers.is_none()));
        let mut printed = objects.iter().map(to_yaml).collect::<Vec<_>>().join("---\n");
        if let (Some(count), [.., deployment]) = (self.workers, &objects) {
            let job = to_yaml(&draft_job(deployment, &self.release, count as usize));
            printed += concat!("# `", command_name!("init"), "` runs this Job, and then starts the agent:\n");
            printed.extend(job.lines().flat_map(|line| ["# ", line, "\n"]));
        }
        printed
    }

    /// The objects, in the order in which they are applied.
    pub(super) fn agent(&self, files: &AgentFiles, replicas: u32) -> [Value; 4] {
        let encode = |secret: &String| Value::from(base64::engine::general_purpose::STANDARD.encode(secret));
        let secrets: Map<String, Value> =
            files.secrets.iter().map(|(name, secret)| (name.clone(), encode(secret))).collect();
        let metadata = json!({"name": self.name, "namespace": self.namespace, "labels": self.labels()});
        let mut claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        if let Some(class) = &self.storage_class {
            claim["storageClassName"] = json!(class);
        }

        let mut checksum = DefaultHasher::new();
        files.config.hash(&mut checksum);
        let mut of_pod = self.identity_metadata();
        of_pod["annotations"]["checksum/config"] = format!("{:016x}", checksum.finish()).into();
        for (name, value) in fields(&self.labels()) {
            of_pod["labels"][name] = value.clone();
        }
        let deployment = json!({
            "replicas": replicas,
            // only one agent writes to an archive
            "strategy": {"type": "Recreate"},
            "selector": {"matchLabels": {AGENT_LABEL: self.release}},
            "template": {"metadata": of_pod, "spec": self.agent_pod()},
        });

        [
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": secrets}),
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"eyrie.yaml": files.config}}),
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim}),
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": deployment}),
        ]
    }

    /// A pod that waits for commands, with what the agent sees of Milvus.
    pub(super) fn check_pod(&self) -> Value {
        let mut pod = self.pod(Vec::new());
        pod["containers"][0]["command"] = json!(["sleep", CHECK_POD_LIFE_SECS.to_string()]);
        pod["restartPolicy"] = json!("Never");
        pod["terminationGracePeriodSeconds"] = json!(1);
        let mut metadata = self.identity_metadata();
        metadata["name"] = format!("{}-check", self.name).into();
        metadata["namespace"] = self.namespace.as_str().into();
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod})
    }

    /// The labels and annotations to which Milvus's pod owes its identity.
    fn identity_metadata(&self) -> Value {
        let select = |kind: &str| -> Map<String, Value> {
            let all = fields(&self.front.object["spec"]["template"]["metadata"][kind]);
            let marks = all.filter(|(name, _)| IDENTITY_MARKS.iter().any(|mark| name.starts_with(mark)));
            marks.map(|(name, value)| (name.clone(), value.clone())).collect()
        };
        json!({"labels": select("labels"), "annotations": select("annotations")})
    }

    fn labels(&self) -> Value {
        json!({"app.kubernetes.io/name": AGENT_NAME, AGENT_LABEL: self.release})
    }

    fn agent_pod(&self) -> Value {
        let mut pod = self.pod(vec![
            ("/etc/eyrie", json!({"name": "eyrie-config", "configMap": {"name": self.name}})),
            (SECRETS, json!({"name": "eyrie-secrets", "secret": {"secretName": self.name, "defaultMode": 0o440}})),
            (CONTAINER_STATE, json!({"name": "eyrie-state", "persistentVolumeClaim": {"claimName": self.name}})),
        ]);
        pod["terminationGracePeriodSeconds"] = json!(90);

        let container = &mut pod["containers"][0];
        container["command"] = json!(["eyrie", "agent", "--config", AGENT_CONFIG, "--standby"]);
        container["ports"] = json!([{"name": "metrics", "containerPort": 9180}]);
        container["livenessProbe"] = json!({"tcpSocket": {"port": "metrics"}, "periodSeconds": 20});
        container["readinessProbe"] = json!({"httpGet": {"path": "/readyz", "port": "metrics"}});
        pod
    }

    /// `own` has the paths and volumes that the pod needs beside Milvus's.
    fn pod(&self, mut own: Vec<(&str, Value)>) -> Value {
        own.push(("/tmp", json!({"name": "eyrie-tmp", "emptyDir": {}})));
        let (mut mounts, mut volumes) = self.milvus_volumes();
        let is_bound_to_node =
            volumes.iter().any(|volume| volume["persistentVolumeClaim"].is_object() || volume["hostPath"].is_object());
        for (path, volume) in own {
            mounts.push(json!({"name": volume["name"], "mountPath": path}));
            volumes.push(volume);
        }

        let container = json!({
            "name": "agent",
            "image": self.image,
            "imagePullPolicy": "IfNotPresent",
            "env": self.variables,
            "resources": {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"memory": "2Gi"}},
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                "capabilities": {"drop": ["ALL"]},
            },
            "volumeMounts": mounts,
        });
        let mut pod = json!({
            "containers": [container],
            "volumes": volumes,
            "securityContext": self.security_context(),
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
        });

        for field in SHARED_FIELDS {
            if let Some(value) = self.front.pod().get(field) {
                pod[field] = value.clone();
            }
        }
        if is_bound_to_node {
            let selector = &self.front.object["spec"]["selector"];
            let beside = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": selector});
            pod["affinity"] = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [beside]}});
        }
        pod
    }

    /// Mounts and volumes, at Milvus's paths.
    fn milvus_volumes(&self) -> (Vec<Value>, Vec<Value>) {
        let mut mounts = Vec::new();
        let mut volumes = Vec::new();
        for (mut mount, mut volume) in self.milvus.paths.iter().filter_map(|path| shared_mount(&self.front, path)) {
            mount["readOnly"] = json!(true);
            // Otherwise the kubelet would give Milvus's files to the agent's group.
            if let Some(claim) = volume.get_mut("persistentVolumeClaim") {
                claim["readOnly"] = json!(true);
            }
            mounts.push(mount);
            volumes.push(volume);
        }
        (list_distinct(mounts), list_distinct(volumes))
    }

    fn security_context(&self) -> Value {
        let of_milvus = |field: &str| {
            let contexts = [&self.front.container()["securityContext"], &self.front.pod()["securityContext"]];
            contexts.into_iter().find_map(|context| context[field].as_u64()).filter(|id| *id != 0).unwrap_or(NOBODY)
        };
        json!({
            "runAsNonRoot": true,
            "runAsUser": of_milvus("runAsUser"),
            "runAsGroup": of_milvus("runAsGroup"),
            "fsGroup": of_milvus("fsGroup"),
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        })
    }
}

/// The state of a pod with one container.
pub(super) fn pod_state(pod: &Value) -> AgentState {
    let state = &pod["status"]["containerStatuses"][0]["state"];
    let waiting = &state["waiting"];
    if state["running"].is_object() {
        return AgentState::Running;
    }
    if state["terminated"].is_object() {
        return AgentState::Failing(format!("its container exited with code {}", state["terminated"]["exitCode"]));
    }
    if waiting.is_object() && !STARTING.contains(&text(&waiting["reason"])) {
        return AgentState::Failing(format!("{}: {}", text(&waiting["reason"]), text(&waiting["message"])));
    }

    let is_unscheduled = |condition: &&Value| condition["type"] == "PodScheduled" && condition["status"] == "False";
    let unscheduled = items(&pod["status"]["conditions"]).iter().find(is_unscheduled);
    AgentState::Starting(unscheduled.map_or("its container is being created", |why| text(&why["message"])).to_owned())
}

/// The mount and the volume of a path of Milvus, if another pod can have them too.
fn shared_mount(milvus: &Workload, path: &str) -> Option<(Value, Value)> {
    let of_ca = milvus.find_added_ca().filter(|(file, _)| file == path).map(|(_, mount)| mount);
    let Mount { mount, volume } = of_ca.or_else(|| milvus.mount_of(path))?;
    let is_private = |volume: &Value| volume["emptyDir"].is_object() || volume["ephemeral"].is_object();
    Some((mount, volume.filter(|volume| !is_private(volume))?))
}
