//! Installs the agent as a further service of Milvus's Compose project.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::folder::{self, CONFIG, FOLDER, SECRETS};
use super::{
    AgentFiles, AgentState, CONTAINER_STATE, Choices, IMAGE_DEFAULT, Layout, Milvus, Site, find_queue_obstacle, to_yaml,
};
use crate::compose::{AGENT_FILE, Compose, Project, Service, discover};
use crate::json::{fields, text};
use crate::limits::AGENT_LOG_LINES;
use crate::{AGENT_CONFIG, AGENT_NAME, Output, Result, Tool};

/// The service that runs the checks, and the file that defines it meanwhile.
const CHECK_SERVICE: &str = "eyrie-check";
const CHECK_FILE: &str = ".eyrie-check.yaml";

/// A Milvus in a Compose project.
pub struct ComposeSite {
    /// The user's files.
    files: Vec<PathBuf>,
    milvus: Milvus,
    layout: Layout,
    /// The agent's service without its command and its own volumes.
    service: Value,
    archive_folder: Option<PathBuf>,
}

impl ComposeSite {
    /// Finds the Milvus of the project with these files, of which there is at least one.
    ///
    /// # Errors
    /// There is none, or an agent could not read it.
    pub fn find(files: &[PathBuf], choices: &Choices) -> Result<Self> {
        let absolute = |file: &PathBuf| std::path::absolute(file).map_err(|error| folder::failed("find", file, &error));
        let files = files.iter().map(absolute).collect::<Result<Vec<_>>>()?;
        let project = discover(&Compose::new(&files))?;
        Self::new(files, &project, choices)
    }

    pub(super) fn new(files: Vec<PathBuf>, project: &Project, choices: &Choices) -> Result<Self> {
        let front = &project.milvus[0];
        let has_own_network = front.definition["network_mode"].is_null();
        let host = if has_own_network { front.name.as_str() } else { "127.0.0.1" };
        let mut settings = project.settings.clone();
        if settings.etcd.embedded_dir.is_some() {
            let with_host = |url: &String| url.replace("localhost", host).replace("127.0.0.1", host);
            settings.etcd.endpoints = settings.etcd.endpoints.iter().map(with_host).collect();
        }

        let is_shared = |path: &str| shared_mount(front, path).is_some();
        let milvus = Milvus {
            name: project.name.clone(),
            version: project.version.clone(),
            queue_obstacle: find_queue_obstacle(&settings.queue, choices, is_shared),
            host: Some(host.to_owned()),
            settings,
        };
        milvus.check_paths(is_shared)?;

        let layout = Layout {
            config: AGENT_CONFIG.into(),
            secrets: Path::new(AGENT_CONFIG).with_file_name(SECRETS),
            state: CONTAINER_STATE.into(),
            // the status pages have no authentication
            listen: if has_own_network { "0.0.0.0:9180" } else { "127.0.0.1:9180" },
            milvus_config: None,
        };
        let service = base_service(project, &milvus, choices);
        Ok(Self { files, milvus, layout, service, archive_folder: choices.archive_folder.clone() })
    }

    /// The content of [`AGENT_FILE`].
    pub(super) fn agent_file(&self) -> Value {
        let mut service = self.service.clone();
        service["command"] = json!(["eyrie", "agent", "--config", AGENT_CONFIG, "--standby"]);
        service["restart"] = json!("unless-stopped");
        service["stop_grace_period"] = json!("90s");
        if let Some(volumes) = service["volumes"].as_array_mut() {
            let source = format!("./{FOLDER}");
            volumes.push(json!({"type": "bind", "source": source, "target": "/etc/eyrie", "read_only": true}));
            volumes.push(json!({"type": "volume", "source": "eyrie-state", "target": CONTAINER_STATE}));
        }
        json!({"services": {AGENT_NAME: service}, "volumes": {"eyrie-state": {}}})
    }

    fn beside(&self, name: &str) -> PathBuf {
        self.files[0].with_file_name(name)
    }

    /// With the agent's file, once that exists.
    fn compose(&self) -> Tool {
        Compose::new(&self.files).tool().clone()
    }
}

impl Site for ComposeSite {
    fn milvus(&self) -> &Milvus {
        &self.milvus
    }

    fn layout(&self) -> &Layout {
        &self.layout
    }

    fn describe(&self) -> Vec<String> {
        let (file, folder) = (self.beside(AGENT_FILE), self.beside(FOLDER));
        vec![
            format!(
                "The agent is the service {AGENT_NAME} in {}, with its files in {}.",
                file.display(),
                folder.display()
            ),
            format!("From now on, start the project with it: {}", self.compose().command_line(&["up", "--detach"])),
        ]
    }

    fn print(&self, files: &AgentFiles) -> String {
        let secrets = to_yaml(&files.secrets);
        let (service, config) = (to_yaml(&self.agent_file()), &files.config);
        format!(
            "# {AGENT_FILE}\n{service}---\n# {FOLDER}/{CONFIG}\n{config}---\n# The files in {FOLDER}/{SECRETS}/\n{secrets}"
        )
    }

    fn read_files(&self) -> Result<AgentFiles> {
        folder::read_files(&self.beside(FOLDER))
    }

    fn state(&self) -> Result<AgentState> {
        if !self.beside(AGENT_FILE).exists() {
            return Ok(AgentState::Absent);
        }
        let states = self.compose().run(&["ps", "--all", "--format", "{{.State}}", AGENT_NAME])?;
        let has = |state: &str| states.lines().any(|line| line.trim() == state);
        Ok(if has("running") {
            AgentState::Running
        } else if has("restarting") {
            AgentState::Failing("its container keeps ending".to_owned())
        } else {
            AgentState::Stopped
        })
    }

    fn run_temporary(&self, args: &[&str], stdin: &[u8]) -> Result<Output> {
        // an installed archive that is missing may be a disk that is not mounted
        if let Some(archive) = self.archive_folder.as_ref().filter(|_| !self.beside(AGENT_FILE).exists()) {
            folder::create(archive)?;
        }
        let file = self.beside(CHECK_FILE);
        folder::write(&file, &to_yaml(&json!({"services": {CHECK_SERVICE: self.service}})))?;

        let compose = self.compose().with([Path::new("--file"), file.as_path()]);
        let output = compose.with(["run", "--rm", "-T", "--no-deps", CHECK_SERVICE, "eyrie"]).output(args, stdin);
        std::fs::remove_file(&file).map_err(|error| folder::failed("delete", &file, &error))?;
        output
    }

    fn install(&self, files: &AgentFiles) -> Result<()> {
        folder::write_files(&self.beside(FOLDER), files)?;
        folder::write(&self.beside(AGENT_FILE), &to_yaml(&self.agent_file()))
    }

    fn start(&self) -> Result<()> {
        self.compose().run(&["up", "--detach", "--no-deps", "--force-recreate", AGENT_NAME]).map(drop)
    }

    fn eyrie(&self) -> Tool {
        self.compose().with(["exec", "-T", AGENT_NAME, "eyrie"])
    }

    fn log(&self) -> String {
        let lines = format!("--tail={AGENT_LOG_LINES}");
        let output = self.compose().output(&["logs", "--no-log-prefix", &lines, AGENT_NAME], b"").unwrap_or_default();
        output.stdout + &output.stderr
    }
}

fn base_service(project: &Project, milvus: &Milvus, choices: &Choices) -> Value {
    let front = &project.milvus[0];
    let mut volumes: Vec<Value> = Vec::new();
    for mount in milvus.paths().into_iter().filter_map(|path| shared_mount(front, path)) {
        let volume =
            json!({"type": mount["type"], "source": mount["source"], "target": mount["target"], "read_only": true});
        if !volumes.contains(&volume) {
            volumes.push(volume);
        }
    }
    if let Some(archive) = &choices.archive_folder {
        let path = archive.display().to_string().replace('$', "$$");
        volumes.push(json!({"type": "bind", "source": path, "target": path}));
    }

    let installed = project.agent.as_ref().map(|agent| text(&agent.definition["image"]));
    let image = choices.image.as_deref().or(installed).unwrap_or(IMAGE_DEFAULT);
    let mut service = json!({"image": image, "volumes": volumes});
    if front.definition["network_mode"].is_string() {
        service["network_mode"] = front.definition["network_mode"].clone();
    } else {
        // without Milvus's aliases and addresses
        let networks: Vec<&String> = fields(&front.definition["networks"]).map(|(name, _)| name).collect();
        service["networks"] = json!(networks);
    }
    if let Some(hosts) = front.definition.get("extra_hosts") {
        service["extra_hosts"] = hosts.clone();
    }
    service
}

/// An anonymous volume and a `tmpfs` have no source, and belong to one container.
fn shared_mount<'a>(milvus: &'a Service, path: &str) -> Option<&'a Value> {
    milvus.mount_of(path).filter(|mount| mount["source"].is_string())
}
