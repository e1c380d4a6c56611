//! The Job of a worker: the agent's pod with another command, and with the volumes that its task needs.

use serde_json::{Value, json};

use super::{Mount, Workload};
use crate::json::{fields, items, remove_fields, text};
use crate::limits::{JOB_KEPT_SECS, WAITING_WORKER_LIFE_SECS};
use crate::recover::task::WORKER_COMMAND;

/// The label of workers and of the journal. Its value is the name of Milvus's release.
pub(super) const RECOVERY_LABEL: &str = "eyrie.io/recovery-of";
/// The name of a worker's container.
pub(super) const CONTAINER: &str = "worker";

/// The specification of a worker's pod.
pub(super) struct WorkerPod {
    spec: Value,
    metadata: Value,
}

impl WorkerPod {
    /// The agent's pod, on any node. Its claims stay if `keeps_claim` accepts their name and their volume's name;
    /// the others become empty folders.
    pub(super) fn of_agent(agent: &Workload, keeps_claim: impl Fn(&str, &str) -> bool) -> Self {
        let mut container = agent.container().clone();
        remove_fields(
            &mut container,
            &["args", "ports", "lifecycle", "livenessProbe", "readinessProbe", "startupProbe"],
        );
        container["name"] = CONTAINER.into();
        container["command"] = json!(WORKER_COMMAND);
        // The order, with the private key, arrives by `kubectl attach`.
        container["stdin"] = true.into();
        container["stdinOnce"] = true.into();

        let adapt = |mut volume: Value| {
            if volume["secret"].is_object() {
                // The worker may run as the user of Milvus or of the store.
                volume["secret"]["defaultMode"] = 0o444.into();
            }
            match claim_of(&volume) {
                Some(claim) if !keeps_claim(claim, text(&volume["name"])) => {
                    json!({"name": volume["name"], "emptyDir": {}})
                }
                _ => volume,
            }
        };

        let mut spec = agent.pod().clone();
        spec["volumes"] = agent.list_volumes().map(adapt).collect();
        remove_fields(&mut spec, &["affinity", "topologySpreadConstraints", "nodeName"]);
        spec["containers"] = json!([container]);
        spec["restartPolicy"] = "Never".into();
        // A worker can be killed at any time.
        spec["terminationGracePeriodSeconds"] = 1.into();

        // The agent's Service and controller must not select it.
        let template = &agent.object["spec"]["template"]["metadata"];
        let selector = &agent.object["spec"]["selector"]["matchLabels"];
        let labels = fields(&template["labels"]).filter(|(name, _)| selector[name.as_str()].is_null());
        let labels: serde_json::Map<_, _> = labels.map(|(name, value)| (name.clone(), value.clone())).collect();
        let mut metadata = json!({"labels": labels, "annotations": template["annotations"]});
        // An eviction ends all workers, and a copy may take days.
        metadata["annotations"]["cluster-autoscaler.kubernetes.io/safe-to-evict"] = "false".into();
        metadata["annotations"]["karpenter.sh/do-not-disrupt"] = "true".into();
        Self { spec, metadata }
    }

    /// Makes the container wait for `kubectl exec`, whose output goes to no log.
    pub(super) fn wait_for_exec(&mut self) {
        self.spec["containers"][0]["command"] = json!(["sleep", WAITING_WORKER_LIFE_SECS.to_string()]);
    }

    /// Makes the container wait for `kubectl exec` in an empty folder in memory, where private keys may be put. The
    /// container ends after a period at whose start and end no command ran, however long a command takes.
    pub(super) fn wait_for_command(&mut self, folder: &str) {
        let wait = format!(
            "idle=0; while [ $idle -lt 2 ]; do set -- /proc/[0-9]*; idle=$(($# > 1 ? 0 : idle + 1)); \
             sleep {WAITING_WORKER_LIFE_SECS}; done"
        );
        self.spec["containers"][0]["command"] = json!(["sh", "-c", wait]);
        self.spec["containers"][0]["workingDir"] = folder.into();
        let volume = json!({"emptyDir": {"medium": "Memory"}});
        self.mount(&Mount { mount: json!({}), volume: Some(volume) }, folder, true);
    }

    /// Mounts a volume of another workload at `path`, in place of what is there.
    pub(super) fn mount(&mut self, source: &Mount, path: &str, is_writable: bool) {
        let Some(mut volume) = source.volume.clone() else { return };
        let mut volumes = items(&self.spec["volumes"]).to_vec();
        // A pod that names one claim twice does not start.
        let same = volumes.iter().position(|other| claim_of(other).is_some() && claim_of(other) == claim_of(&volume));
        volume["name"] = match same {
            Some(at) => volumes.remove(at)["name"].clone(),
            None => format!("recovered-{}", volumes.len()).into(),
        };
        if claim_of(&volume).is_some() {
            volume["persistentVolumeClaim"]["readOnly"] = (!is_writable).into();
        }

        let mut mount = source.mount.clone();
        mount["name"] = volume["name"].clone();
        mount["mountPath"] = path.into();
        mount["readOnly"] = (!is_writable).into();
        let container = &mut self.spec["containers"][0];
        let others = items(&container["volumeMounts"]).iter().filter(|other| other["mountPath"] != path);
        container["volumeMounts"] = others.cloned().chain([mount]).collect();
        volumes.push(volume);
        self.spec["volumes"] = volumes.into();
    }

    /// Runs as the user of another workload and on its nodes, so that it can use that one's files.
    pub(super) fn act_as(&mut self, owner: &Workload) {
        for field in ["securityContext", "nodeSelector", "tolerations"] {
            self.spec[field] = owner.pod()[field].clone();
        }
        self.spec["containers"][0]["securityContext"] = owner.container()["securityContext"].clone();
        self.spec["affinity"] = json!({"nodeAffinity": owner.pod()["affinity"]["nodeAffinity"]});
    }

    /// Goes to the node of a pod that uses one of its claims, since most volumes can be attached to one node only.
    pub(super) fn join_holders(&mut self, pods: &[Value]) {
        let claims: Vec<&str> = items(&self.spec["volumes"]).iter().filter_map(claim_of).collect();
        let is_holder = |pod: &&Value| {
            pod["status"]["phase"] == "Running"
                && items(&pod["spec"]["volumes"]).iter().filter_map(claim_of).any(|claim| claims.contains(&claim))
        };
        let Some(node) = pods.iter().filter(is_holder).find_map(|pod| pod["spec"]["nodeName"].as_str()) else { return };

        let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
        self.spec["affinity"] =
            json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}});
    }

    /// The Job that runs `count` such pods at the same time, each once. Several ones have an index.
    pub(super) fn into_job(mut self, release: &str, count: usize) -> Value {
        self.metadata["labels"][RECOVERY_LABEL] = release.into();
        if count > 1 {
            // Each node has a network of its own.
            let selector = json!({"matchLabels": {RECOVERY_LABEL: release}});
            self.spec["topologySpreadConstraints"] = json!([{
                "maxSkew": 1,
                "topologyKey": "kubernetes.io/hostname",
                "whenUnsatisfiable": "ScheduleAnyway",
                "labelSelector": selector,
            }]);
        }
        json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"generateName": "eyrie-recover-", "labels": {RECOVERY_LABEL: release}},
            "spec": {
                "completionMode": if count > 1 { "Indexed" } else { "NonIndexed" },
                "completions": count,
                "parallelism": count,
                "backoffLimit": 0,
                "ttlSecondsAfterFinished": JOB_KEPT_SECS,
                "template": {"metadata": self.metadata, "spec": self.spec},
            },
        })
    }
}

/// The Job of `count` workers that need no volume, for the agent with this Deployment.
pub(crate) fn draft_job(agent: &Value, release: &str, count: usize) -> Value {
    WorkerPod::of_agent(&Workload::new(agent.clone()), |_, _| false).into_job(release, count)
}

/// The name of a volume's claim, if it has one.
pub(super) fn claim_of(volume: &Value) -> Option<&str> {
    volume["persistentVolumeClaim"]["claimName"].as_str()
}
