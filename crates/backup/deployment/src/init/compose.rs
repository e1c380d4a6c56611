//! Installs the agent as a further service of Milvus's Compose project. A single container gets a project with only that.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::folder::{self, FOLDER, SECRETS};
use super::milvus::MilvusFiles;
use super::{
    AgentFiles, AgentFolder, AgentState, CONTAINER_STATE, Choices, Edits, Layout, Milvus, Record, Site, parse_config,
    to_yaml,
};
use crate::compose::{AGENT_FILE, Compose, Origin, Project, discover};
use crate::json::{fields, list_distinct, remove_fields, text};
use crate::limits::AGENT_LOG_LINES;
use crate::{AGENT_CONFIG, AGENT_NAME, Output, Result, Tool};

/// The service that runs the checks, and the file that defines it meanwhile.
const CHECK_SERVICE: &str = "eyrie-check";
const CHECK_FILE: &str = ".eyrie-check.yaml";
/// The folder of the agent's files in its container.
const AGENT_FOLDER: &str = "/etc/eyrie";
const STATE_VOLUME: &str = "eyrie-state";

/// A Milvus in a Compose project, or in a single container.
pub struct ComposeSite {
    compose: Compose,
    folder: AgentFolder,
    milvus: Milvus,
    layout: Layout,
    archive_folder: Option<PathBuf>,
    /// The content of [`AGENT_FILE`] without the user's changes.
    pub(super) agent_file: Value,
    /// The content of the agent's file with the user's changes.
    edited_file: Value,
    edits: Edits,
}

impl ComposeSite {
    /// Finds the Milvus of a project.
    ///
    /// # Errors
    /// There is none, or an agent could not read it.
    pub fn find(mut compose: Compose, choices: &Choices) -> Result<Self> {
        let project = discover(&mut compose, &choices.overrides)?;
        Self::new(compose, &project, choices)
    }

    pub(super) fn new(compose: Compose, project: &Project, choices: &Choices) -> Result<Self> {
        let front = &project.milvus[0];
        let layout = Layout {
            config: AGENT_CONFIG.into(),
            secrets: Path::new(AGENT_CONFIG).with_file_name(SECRETS),
            state: CONTAINER_STATE.into(),
            // the status pages have no authentication
            listen: if front.has_own_network() { "0.0.0.0:9180" } else { "127.0.0.1:9180" }.into(),
            milvus_config: None,
        };

        let mut settings = project.settings.clone();
        let host;
        (host, settings.port) = front.reach(settings.port)?;
        if settings.etcd.embedded_dir.is_some() {
            settings.etcd.endpoints =
                settings.etcd.endpoints.iter().map(|url| front.reach_url(url)).collect::<Result<_>>()?;
        }
        let folder = AgentFolder::inside(&compose.folder);
        let files = MilvusFiles {
            working_dir: front.working_dir().into(),
            is_shared: &|path| front.shared_mount(path).is_some(),
            read: &|path| front.read_file(path),
            installed: &folder.read_files()?.secrets,
            secrets: &layout.secrets,
        };
        let mut milvus = Milvus::new(project.name.clone(), settings, project.record.overrides.clone())
            .reach_files(&files, choices)?;
        (milvus.version, milvus.host) = (project.version.clone(), Some(host));

        let agent_file = draft_agent_file(&compose, project, base_service(project, &milvus, choices));
        let installed = eyrie_text::read(&compose.folder.join(AGENT_FILE)).unwrap_or_default();
        let mut edited = parse_config(&to_yaml(&agent_file));
        let edits = Edits::apply(&project.record.written_service, &installed, &mut edited);
        let edited_file = serde_json::to_value(edited).unwrap_or_else(|_| agent_file.clone());

        let archive_folder = choices.archive_folder.clone();
        Ok(Self { compose, folder, milvus, layout, archive_folder, agent_file, edited_file, edits })
    }

    /// The content of [`CHECK_FILE`]: the agent's service without its command, its names, its ports and its own volumes.
    fn check_file(&self) -> Value {
        let mut file = self.edited_file.clone();
        let mut service = file["services"][AGENT_NAME].take();
        remove_fields(&mut service, &["command", "restart", "container_name", "ports", "healthcheck"]);
        if let Some(volumes) = service["volumes"].as_array_mut() {
            volumes.retain(|mount| ![AGENT_FOLDER, CONTAINER_STATE].contains(&text(&mount["target"])));
        }
        remove_fields(&mut file["volumes"], &[STATE_VOLUME]);
        file["services"] = json!({CHECK_SERVICE: service});
        file
    }

    fn beside(&self, name: &str) -> PathBuf {
        self.compose.folder.join(name)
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
        let file = self.beside(AGENT_FILE);
        let file = file.display();
        let folder = self.folder.0.display();
        let place = format!("The agent is the service {AGENT_NAME} in {file}, with its files in {folder}.");
        let up = self.compose.tool().command_line(&["up", "--detach"]);
        vec![
            place,
            match self.compose.origin() {
                Some(_) => format!("From now on, start the project together with the agent: {up}"),
                None => format!("Docker starts the agent after a reboot. To start the agent manually: {up}"),
            },
        ]
    }

    fn print(&self, files: &AgentFiles) -> String {
        format!("# {AGENT_FILE}\n{}---\n{}", to_yaml(&self.edited_file), folder::print(files))
    }

    fn read_files(&self) -> Result<AgentFiles> {
        self.folder.read_files()
    }

    fn state(&self) -> Result<AgentState> {
        if !self.beside(AGENT_FILE).exists() {
            return Ok(AgentState::Absent);
        }
        let states = self.compose.tool().run(&["ps", "--all", "--format", "{{.State}}", AGENT_NAME])?;
        let has = |state: &str| states.lines().any(|line| line.trim() == state);
        Ok(if has("running") {
            AgentState::Running
        } else if has("restarting") {
            AgentState::Failing("its container keeps restarting".to_owned())
        } else {
            AgentState::Stopped
        })
    }

    fn run_temporary(&self, args: &[&str], stdin: &[u8]) -> Result<Output> {
        // an installed archive that is missing may be a disk that is not mounted
        if let Some(archive) = &self.archive_folder
            && !self.beside(AGENT_FILE).exists()
        {
            folder::create(archive)?;
        }
        let file = self.beside(CHECK_FILE);
        folder::write(&file, &to_yaml(&self.check_file()))?;

        let compose = self.compose.tool().with([Path::new("--file"), file.as_path()]);
        let output = compose.with(["run", "--rm", "-T", "--no-deps", CHECK_SERVICE, "eyrie"]).output(args, stdin);
        std::fs::remove_file(&file).map_err(|error| folder::failed("delete", &file, error))?;
        output
    }

    fn install(&self, files: &AgentFiles) -> Result<()> {
        self.folder.write_files(files)?;
        folder::write(&self.beside(AGENT_FILE), &to_yaml(&self.edited_file))
    }

    fn write_record(&self, record: &Record) -> Result<()> {
        self.folder.write_record(record)
    }

    fn origin(&self) -> Option<&Origin> {
        self.compose.origin()
    }

    fn describe_service(&self) -> (String, Edits) {
        (to_yaml(&self.agent_file), self.edits.clone())
    }

    fn start(&self) -> Result<()> {
        self.compose.tool().run(&["up", "--detach", "--no-deps", "--force-recreate", AGENT_NAME]).map(drop)
    }

    fn eyrie(&self) -> Tool {
        self.compose.tool().with(["exec", "-T", AGENT_NAME, "eyrie"])
    }

    fn log(&self) -> String {
        let lines = format!("--tail={AGENT_LOG_LINES}");
        let output =
            self.compose.tool().output(&["logs", "--no-log-prefix", &lines, AGENT_NAME], b"").unwrap_or_default();
        output.stdout + &output.stderr
    }
}

/// Completes the agent's service, and declares the networks and volumes that no file of the project has.
fn draft_agent_file(compose: &Compose, project: &Project, mut service: Value) -> Value {
    service["command"] = json!(["eyrie", "agent", "--config", AGENT_CONFIG, "--standby"]);
    service["restart"] = json!("unless-stopped");
    service["stop_grace_period"] = json!("90s");
    if let Some(volumes) = service["volumes"].as_array_mut() {
        let source = compose.name_beside(FOLDER);
        volumes.push(json!({"type": "bind", "source": source, "target": AGENT_FOLDER, "read_only": true}));
        volumes.push(json!({"type": "volume", "source": STATE_VOLUME, "target": CONTAINER_STATE}));
    }

    let mut file = project.declarations.clone();
    file["services"][AGENT_NAME] = service;
    file["volumes"][STATE_VOLUME] = json!({});
    file
}

/// The agent's service without its command and its own volumes.
fn base_service(project: &Project, milvus: &Milvus, choices: &Choices) -> Value {
    let front = &project.milvus[0];
    let mounts = milvus.paths.iter().filter_map(|path| front.shared_mount(path));
    let mut volumes = list_distinct(mounts.map(|mount| {
        // without Milvus's options
        json!({"type": mount["type"], "source": mount["source"], "target": mount["target"], "read_only": true})
    }));
    if let Some(archive) = &choices.archive_folder {
        let path = archive.display().to_string().replace('$', "$$");
        volumes.push(json!({"type": "bind", "source": path, "target": path}));
    }

    let installed = project.agent.as_ref().map(|agent| text(&agent.definition["image"]));
    let image = choices.image.as_deref().or(installed).unwrap_or(&choices.own_image);
    let mut service = json!({"image": image, "volumes": volumes});
    if front.definition["network_mode"].is_string() {
        service["network_mode"] = front.definition["network_mode"].clone();
    } else {
        // without Milvus's aliases and addresses
        let networks: Vec<&String> = fields(&front.definition["networks"]).map(|(name, _)| name).collect();
        service["networks"] = json!(networks);
    }
    for field in ["extra_hosts", "dns", "dns_search"].into_iter().filter(|field| !front.definition[field].is_null()) {
        service[field] = front.definition[field].clone();
    }
    for (name, value) in &milvus.settings.variables {
        service["environment"][name] = value.replace('$', "$$").into();
    }
    service
}
