//! A container, as `docker inspect` describes it.

use std::path::PathBuf;

use serde_json::{Map, Value, json};

use crate::json::{fields, items, text, words};
use crate::settings::find_role;
use crate::{Result, Tool};

const LABEL_PREFIX: &str = "com.docker.compose.";
/// Docker names an anonymous volume by so many hexadecimal digits.
const ANONYMOUS_NAME_BYTES: usize = 64;
/// The modes in which a container is in no network that resolves names.
const UNNAMED_NETWORKS: [&str; 5] = ["bridge", "podman", "host", "none", "default"];

#[derive(Clone)]
pub(crate) struct Container(pub(super) Value);

impl Container {
    /// The containers of all Compose projects, without those of `compose run`.
    pub(super) fn list_of_projects() -> Result<Vec<Self>> {
        let filter = format!("--filter=label={LABEL_PREFIX}project");
        let listed = docker().run(&["ps", "--all", "--quiet", &filter])?;
        let mut all = Self::inspect(&listed.split_whitespace().collect::<Vec<_>>())?;
        all.retain(|container| !container.label("oneoff").eq_ignore_ascii_case("true"));
        Ok(all)
    }

    /// The containers that exist.
    pub(super) fn inspect(names: &[&str]) -> Result<Vec<Self>> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        // with a missing one, it fails, and prints the others
        let printed = docker().output(&[&["inspect", "--type=container", "--"], names].concat(), b"")?.stdout;
        let all: Value = serde_json::from_str(&printed).unwrap_or_default();
        Ok(items(&all).iter().cloned().map(Self).collect())
    }

    pub(super) fn id(&self) -> &str {
        text(&self.0["Id"])
    }

    pub(super) fn name(&self) -> &str {
        text(&self.0["Name"]).trim_start_matches('/')
    }

    /// One of Compose's labels, without their common beginning.
    pub(super) fn label(&self, name: &str) -> &str {
        text(&self.0["Config"]["Labels"][format!("{LABEL_PREFIX}{name}")])
    }

    /// The paths in a label.
    pub(super) fn list_paths(&self, label: &str) -> Vec<PathBuf> {
        self.label(label).split(',').filter(|path| !path.is_empty()).map(PathBuf::from).collect()
    }

    /// Also while it is paused, or waits for its restart.
    pub(super) fn is_running(&self) -> bool {
        ["Running", "Restarting", "Paused"].iter().any(|state| self.0["State"][state] == true)
    }

    pub(super) fn is_removed_at_stop(&self) -> bool {
        self.0["HostConfig"]["AutoRemove"] == true
    }

    pub(super) fn is_milvus(&self) -> bool {
        let command = ["Entrypoint", "Cmd"].map(|field| words(&self.0["Config"][field]));
        find_role(&command.concat().join(" ")).is_some()
    }

    /// The port of the host to which one of its TCP ports is published, with the address that reaches it.
    pub(super) fn find_published(&self, port: u16) -> Option<(String, u16)> {
        let binding = items(&self.0["HostConfig"]["PortBindings"][format!("{port}/tcp")]).first()?;
        let host = Some(text(&binding["HostIp"])).filter(|host| !["", "0.0.0.0", "::"].contains(host));
        Some((host.unwrap_or("127.0.0.1").to_owned(), text(&binding["HostPort"]).parse().ok()?))
    }

    /// Whether the container is in a network of its own in which no other container can find it by name.
    pub(super) fn is_behind_ports(&self) -> bool {
        self.list_networks().is_empty() && self.0["HostConfig"]["NetworkMode"] != "host"
    }

    /// Replaces what its process was started with in the definition of a service.
    pub(super) fn apply_to(&self, definition: &mut Value) {
        let config = &self.0["Config"];
        let escape = |text: &str| Value::from(text.replace('$', "$$"));
        let variables = items(&config["Env"]).iter().filter_map(|variable| text(variable).split_once('='));
        definition["environment"] =
            variables.map(|(name, value)| (name.to_owned(), escape(value))).collect::<Map<_, _>>().into();
        for (field, own) in [("entrypoint", "Entrypoint"), ("command", "Cmd")] {
            definition[field] = words(&config[own]).into_iter().map(escape).collect();
        }
        for (field, own) in [("image", "Image"), ("working_dir", "WorkingDir"), ("user", "User")] {
            if !text(&config[own]).is_empty() {
                definition[field] = config[own].clone();
            }
        }
    }

    /// A project with this container as its only service, as `docker compose config` would print it.
    pub(super) fn to_project(&self) -> Value {
        let mut project = json!({"name": self.name()});
        let mut definition = json!({"volumes": [], "extra_hosts": self.0["HostConfig"]["ExtraHosts"]});
        let mut volumes = Vec::new();
        for mount in items(&self.0["Mounts"]) {
            let name = text(&mount["Name"]);
            let is_anonymous = name.len() == ANONYMOUS_NAME_BYTES && name.bytes().all(|byte| byte.is_ascii_hexdigit());
            let source = match text(&mount["Type"]) {
                "bind" => text(&mount["Source"]).replace('$', "$$").into(),
                "volume" if !is_anonymous => {
                    project["volumes"][name] = json!({"external": true});
                    name.into()
                }
                _ => Value::Null,
            };
            volumes.push(json!({"type": mount["Type"], "source": source, "target": mount["Destination"]}));
        }
        definition["volumes"] = volumes.into();

        for name in self.list_networks() {
            project["networks"][name] = json!({"external": true});
            definition["networks"][name] = json!({});
        }
        if definition["networks"].is_null() {
            definition["network_mode"] = "host".into();
        }
        project["services"][self.name()] = definition;
        project
    }

    fn list_networks(&self) -> Vec<&str> {
        let names = fields(&self.0["NetworkSettings"]["Networks"]).map(|(name, _)| name.as_str());
        names.filter(|name| !UNNAMED_NETWORKS.contains(name)).collect()
    }
}

/// The container's variables may be secret.
impl std::fmt::Debug for Container {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

pub(super) fn docker() -> Tool {
    Tool::new("docker")
}
