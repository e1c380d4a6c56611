//! Installs the agent in Milvus's namespace.

use std::time::Instant;

use base64::Engine;

use super::manifests::{Manifests, SECRETS, pod_state};
use super::{AgentFiles, AgentState, CONTAINER_STATE, Choices, Layout, Milvus, Record, Site};
use crate::json::text;
use crate::kubernetes::{Kubectl, Objects, ReleaseName, discover, has_ended, read_agent_secrets};
use crate::limits::{AGENT_LOG_LINES, CHECK_POD_POLL, CHECK_POD_START_LIMIT, REQUEST_TIMEOUT_FLAG};
use crate::{AGENT_CONFIG, AGENT_LABEL, AGENT_NAME, Error, ErrorKind, Output, Result, Tool};

/// A Milvus in Kubernetes.
pub struct KubernetesSite {
    kubectl: Kubectl,
    release: String,
    manifests: Manifests,
    layout: Layout,
}

impl KubernetesSite {
    /// Finds the Milvus of a release.
    ///
    /// # Errors
    /// There is none, or an agent could not read it.
    pub fn find(name: &ReleaseName, context: Option<&str>, choices: &Choices) -> Result<Self> {
        let kubectl = Kubectl::new(&name.namespace, context);
        let release = discover(&kubectl, &name.name, &choices.overrides)?;
        let front = &release.milvus[0];
        let read = |path: &str| {
            let target = front.key();
            let of_pod = || kubectl.tool.run(&["exec", &target, REQUEST_TIMEOUT_FLAG, "--", "cat", path]).ok();
            front.read_mounted_file(&kubectl, path).or_else(of_pod)
        };
        let mut manifests = Manifests::new(&release, &kubectl, choices, &read)?;
        if let Some(other) =
            release.agent.iter().find(|agent| agent.kind != "Deployment" || agent.name != manifests.name)
        {
            let cause = format!("{name} already has an agent, the {} {}", other.kind, other.name);
            return Err(Error::unsupported(cause).advise("keep using that agent, or delete it first"));
        }

        // The class of a claim cannot be changed; and not every cluster has a default one.
        let claims = match kubectl.get("persistentvolumeclaim", &manifests.name)? {
            Some(own) => vec![own],
            None => kubectl.list("persistentvolumeclaims", &format!("app.kubernetes.io/instance={}", name.name))?,
        };
        let class = claims.iter().map(|claim| text(&claim["spec"]["storageClassName"])).find(|class| !class.is_empty());
        manifests.storage_class = class.map(str::to_owned);

        let layout = Layout {
            config: AGENT_CONFIG.into(),
            secrets: SECRETS.into(),
            state: CONTAINER_STATE.into(),
            listen: "0.0.0.0:9180".into(),
            milvus_config: None,
        };
        Ok(Self { kubectl, release: name.name.clone(), manifests, layout })
    }

    fn deployment(&self) -> String {
        format!("deployment/{}", self.manifests.name)
    }

    fn pod_selector(&self) -> String {
        format!("app.kubernetes.io/name={AGENT_NAME},{AGENT_LABEL}={}", self.release)
    }

    fn wait_for_pod(&self, name: &str) -> Result<()> {
        let deadline = Instant::now() + CHECK_POD_START_LIMIT;
        loop {
            let pod = self.kubectl.get("pod", name)?.unwrap_or_default();
            let why = match pod_state(&pod) {
                AgentState::Running => return Ok(()),
                AgentState::Failing(why) => why,
                AgentState::Starting(why) if Instant::now() > deadline => why,
                _ => {
                    std::thread::sleep(CHECK_POD_POLL);
                    continue;
                }
            };
            // such as `ErrImagePull` and `InvalidImageName`
            let reason = text(&pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"]);
            let next = if reason.contains("Image") {
                "copy Eyrie's image (docs/install.md) to a registry that the nodes can reach, and pass the copy's \
                 name with --image"
            } else {
                "check that Milvus is running. If a second pod cannot mount Milvus's volume, add --no-queue"
            };
            return Err(
                Error::new(ErrorKind::Failed, format!("the test pod for the agent does not start: {why}")).advise(next)
            );
        }
    }
}

impl Site for KubernetesSite {
    fn milvus(&self) -> &Milvus {
        &self.manifests.milvus
    }

    fn layout(&self) -> &Layout {
        &self.layout
    }

    fn describe(&self) -> Vec<String> {
        let name = &self.manifests.name;
        let namespace = self.kubectl.namespace();
        vec![format!("The agent is the Deployment {name} in {namespace}, with a ConfigMap and a Secret of that name.")]
    }

    fn print(&self, files: &AgentFiles) -> String {
        self.manifests.print(files)
    }

    fn read_files(&self) -> Result<AgentFiles> {
        let config = self.kubectl.get("configmap", &self.manifests.name)?.unwrap_or_default();
        let secrets = read_agent_secrets(&self.kubectl, &self.release)?;
        Ok(AgentFiles { config: text(&config["data"]["eyrie.yaml"]).to_owned(), secrets })
    }

    fn state(&self) -> Result<AgentState> {
        let Some(deployment) = self.kubectl.get("deployment", &self.manifests.name)? else {
            return Ok(AgentState::Absent);
        };
        if deployment["spec"]["replicas"] == 0 {
            return Ok(AgentState::Stopped);
        }

        let status = &deployment["status"];
        let is_current =
            status["observedGeneration"] == deployment["metadata"]["generation"] && status["updatedReplicas"] == 1;
        let mut pods = self.kubectl.list("pods", &self.pod_selector())?;
        // evicted pods stay until they are deleted
        pods.retain(|pod| !has_ended(pod));
        Ok(match pods.as_slice() {
            [pod] if is_current && pod["metadata"]["deletionTimestamp"].is_null() => pod_state(pod),
            _ => AgentState::Starting("its pod is being created".to_owned()),
        })
    }

    fn run_temporary(&self, args: &[&str], stdin: &[u8]) -> Result<Output> {
        let pod = self.manifests.check_pod();
        let name = text(&pod["metadata"]["name"]);
        let delete = || self.kubectl.tool.run(&["delete", "pod", name, "--ignore-not-found", "--timeout=60s"]);
        delete()?;
        self.kubectl.apply(&pod)?;

        let exec = self.kubectl.tool.clone().with(["exec", "--stdin", name, "--container=agent", "--", "eyrie"]);
        let output = self.wait_for_pod(name).and_then(|()| exec.output(args, stdin));
        // a pod that stays ends by itself
        let _ = delete();
        output
    }

    fn install(&self, files: &AgentFiles) -> Result<()> {
        let replicas = u32::from(!matches!(self.state()?, AgentState::Absent | AgentState::Stopped));
        for object in &self.manifests.agent(files, replicas) {
            if object["kind"] != "Secret" {
                self.kubectl.apply(object)?;
                continue;
            }
            // `apply` would copy it into an annotation, and quote it in an error
            let exists = self.kubectl.get("secret", object["metadata"]["name"].as_str().unwrap_or_default())?.is_some();
            self.kubectl.submit(if exists { "replace" } else { "create" }, object)?;
        }
        Ok(())
    }

    fn write_record(&self, record: &Record) -> Result<()> {
        let Some(mut secret) = self.kubectl.get("secret", &self.manifests.name)? else { return Ok(()) };
        secret["data"][Record::NAME] = base64::engine::general_purpose::STANDARD.encode(record.to_text()).into();
        self.kubectl.submit("replace", &secret).map(drop)
    }

    fn start(&self) -> Result<()> {
        if self.state()? == AgentState::Stopped {
            return self.kubectl.request(&["scale", &self.deployment(), "--replicas=1"]).map(drop);
        }
        self.kubectl.request(&["delete", "pods", "--selector", &self.pod_selector(), "--wait=false"]).map(drop)
    }

    fn eyrie(&self) -> Tool {
        self.kubectl.tool.clone().with(["exec", "-i", self.deployment().as_str(), "--", "eyrie"])
    }

    fn log(&self) -> String {
        let lines = format!("--tail={AGENT_LOG_LINES}");
        self.kubectl.request(&["logs", &self.deployment(), &lines]).unwrap_or_default()
    }
}
