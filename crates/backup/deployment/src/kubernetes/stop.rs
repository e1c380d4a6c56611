//! Waits until workloads that were scaled to zero have no processes left.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::{Kubectl, Objects, Workload, has_ended, has_labels};
use crate::json::{items, text};
use crate::limits::{KUBELET_KILL_LIMIT, MILVUS_STOP_GRACE, REQUEST_TIMEOUT_FLAG};
use crate::recover::wait_until;
use crate::{Error, ErrorKind, Result};

/// The first process of a container gets only the signals that it handles. Go handles SIGABRT, and exits.
const KILL_ALL: &str = "kill -s KILL -- -1; kill -s ABRT 1";

/// What is left of some workloads.
pub(super) struct Remains {
    /// The workloads that are meant to have pods.
    scaled: Vec<Workload>,
    /// The pods that may still have processes.
    pods: Vec<Value>,
}

impl Remains {
    pub(super) fn read(kubectl: &Kubectl, workloads: &[Workload]) -> Result<Self> {
        let is_of_workload = |pod: &Value| {
            let is_selected = |one: &Workload| has_labels(pod, &one.object["spec"]["selector"]["matchLabels"]);
            workloads.iter().any(is_selected) && !has_ended(pod)
        };
        let is_scaled = |now: &Workload| now.replicas > 0 && workloads.iter().any(|one| one.key() == now.key());

        let all = kubectl.list("deployments,statefulsets,pods", "")?;
        let (pods, others): (Vec<Value>, Vec<Value>) = all.into_iter().partition(|object| object["kind"] == "Pod");
        Ok(Self {
            scaled: others.into_iter().map(Workload::new).filter(is_scaled).collect(),
            pods: pods.into_iter().filter(is_of_workload).collect(),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.scaled.is_empty() && self.pods.is_empty()
    }

    fn list_names(&self) -> Vec<&str> {
        self.pods.iter().map(|pod| text(&pod["metadata"]["name"])).collect()
    }

    /// The kubelet may ignore a shorter grace period for a pod that is ending, and that of Milvus's operator is a month.
    fn kill(&self, kubectl: &Kubectl, is_overdue: bool) -> Result<()> {
        let delete = ["delete", "pods", "--grace-period=1", "--wait=false", "--ignore-not-found", REQUEST_TIMEOUT_FLAG];
        kubectl.tool.run(&[&delete[..], &self.list_names()].concat())?;

        // with the processes of the node in sight, this would kill those too
        for pod in self.pods.iter().filter(|pod| is_overdue && pod["spec"]["hostPID"] != true) {
            let name = text(&pod["metadata"]["name"]);
            let running =
                items(&pod["status"]["containerStatuses"]).iter().filter(|one| one["state"]["running"].is_object());
            for container in running.map(|container| format!("--container={}", text(&container["name"]))) {
                let args = ["exec", name, &container, REQUEST_TIMEOUT_FLAG, "--", "sh", "-c", KILL_ALL];
                // it ends with its container
                kubectl.tool.output(&args, b"")?;
            }
        }
        Ok(())
    }
}

/// With `may_kill`, the pods get only [`MILVUS_STOP_GRACE`] to end.
pub(super) fn await_stop(kubectl: &Kubectl, workloads: &[Workload], may_kill: bool, limit: Duration) -> Result<()> {
    let began = Instant::now();
    let stopped = wait_until(limit, || {
        let remains = Remains::read(kubectl, workloads)?;
        if let Some(workload) = remains.scaled.first() {
            let cause = format!("another program has scaled {} up again", workload.key());
            return Err(Error::new(ErrorKind::Failed, cause).advise(advise_pause(kubectl.namespace(), workload)));
        }
        if remains.pods.is_empty() {
            return Ok(Ok(()));
        }

        if may_kill && began.elapsed() > MILVUS_STOP_GRACE {
            remains.kill(kubectl, began.elapsed() > MILVUS_STOP_GRACE + KUBELET_KILL_LIMIT)?;
        }
        Ok(Err(format!("these pods still exist: {}", remains.list_names().join(", "))))
    });
    stopped.map_err(|error| {
        error.or_advise(
            "kill the processes of these pods on their node. If the node is lost, delete the node. Then run this \
             command again",
        )
    })
}

/// How to pause what manages a workload, judged by the marks that it has left.
pub(super) fn advise_pause(namespace: &str, workload: &Workload) -> String {
    let mark = |name: &str| {
        let value = [workload.label(name), text(&workload.object["metadata"]["annotations"][name])];
        value.into_iter().find(|value| !value.is_empty()).map(eyrie_text::shell_word)
    };
    let flux = |group: &str, kind: &str| {
        let [name, namespace] = ["name", "namespace"].map(|field| mark(&format!("{group}.toolkit.fluxcd.io/{field}")));
        Some(format!("pause Flux with `flux suspend {kind} {} --namespace {}`", name?, namespace?))
    };
    let argo = || {
        let tracked = text(&workload.object["metadata"]["annotations"]["argocd.argoproj.io/tracking-id"]);
        let application = tracked.split_once(':').map(|(name, _)| eyrie_text::shell_word(name.replace('_', "/")));
        let application = application.or_else(|| mark("argocd.argoproj.io/instance"))?;
        Some(format!("pause Argo CD with `argocd app set {application} --sync-policy none`"))
    };
    let unknown = || {
        format!(
            "pause the controller that manages the workload: `argocd app set NAME --sync-policy none`, `flux \
             suspend`, or KEDA's annotation autoscaling.keda.sh/paused-replicas=0. `kubectl --namespace={namespace} \
             get {} --show-managed-fields -o yaml` shows which controller sets the replicas",
            workload.key()
        )
    };
    let pause = flux("helm", "helmrelease").or_else(|| flux("kustomize", "kustomization")).or_else(argo);
    format!("{}. Then run this command again, and resume the controller afterwards", pause.unwrap_or_else(unknown))
}
