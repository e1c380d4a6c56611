//! Finds Milvus by its command, and its store by Milvus's settings.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::{Compose, Project, Service, unescape};
use crate::json::{fields, items, text};
use crate::settings::{FILES, Layers, Mode, read_file, version_of_image};
use crate::{AGENT_NAME, Error, ErrorKind, Result};

/// Finds the Milvus of a project. No container needs to run.
///
/// # Errors
/// The project has no Milvus, or its settings cannot be read.
pub fn discover(compose: &Compose) -> Result<Project> {
    let config = compose.tool().json(&["config", "--format", "json"])?;
    project_of(&config, |path| path.is_file().then(|| read_file(path)).transpose())
}

/// Interprets the output of `docker compose config`. `read` returns a file of the host, if it exists.
///
/// # Errors
/// As [`discover`].
pub fn project_of(config: &Value, read: impl Fn(&Path) -> Result<Option<String>>) -> Result<Project> {
    let service =
        |(name, definition): (&String, &Value)| Service { name: name.clone(), definition: definition.clone() };
    let services: Vec<Service> = fields(&config["services"]).map(service).collect();

    let mut milvus: Vec<Service> = services.iter().filter(|service| role(service).is_some()).cloned().collect();
    milvus.sort_by_key(|service| !matches!(role(service).as_deref(), Some("standalone" | "proxy")));
    let standalone_count = milvus.iter().filter(|service| role(service).as_deref() == Some("standalone")).count();
    let Some(front) = milvus.first() else {
        return Err(Error::new(ErrorKind::NotFound, "no service of this project has the command `milvus run`")
            .advise("name the Compose file that starts Milvus"));
    };
    if standalone_count > 0 && milvus.len() > 1 {
        return Err(Error::new(ErrorKind::Unsupported, "this project has more than one Milvus")
            .advise("give each Milvus a Compose file of its own"));
    }

    let mut layers = Layers::default();
    for name in FILES {
        if let Some(text) = settings_file(config, front, name, &read)? {
            layers.add_yaml(&format!("{name} of {}", front.name), &text)?;
        }
    }
    for (name, value) in front.variables() {
        layers.add_variable(&name, &value);
    }
    let settings = layers.resolve(if standalone_count > 0 { Mode::Standalone } else { Mode::Cluster })?;

    let is_store = |service: &&Service| {
        settings.etcd.embedded_dir.is_none() && settings.etcd.endpoints.iter().any(|url| serves(service, url))
    };
    Ok(Project {
        name: text(&config["name"]).to_owned(),
        version: version_of_image(text(&front.definition["image"])),
        store: services.iter().filter(is_store).cloned().collect(),
        agent: services.iter().find(|service| service.name == AGENT_NAME).cloned(),
        settings,
        milvus,
    })
}

/// The word after `milvus run`.
fn role(service: &Service) -> Option<String> {
    let line = service.command().join(" ");
    let words: Vec<&str> = line.split_whitespace().collect();
    let call = words.windows(3).find(|call| Path::new(call[0]).ends_with("milvus") && call[1] == "run")?;
    Some(call[2].to_owned())
}

/// The content of one of Milvus's files, if the project provides it.
fn settings_file(
    config: &Value,
    service: &Service,
    name: &str,
    read: impl Fn(&Path) -> Result<Option<String>>,
) -> Result<Option<String>> {
    let folder = service.variables().remove("MILVUSCONF").unwrap_or_else(|| "/milvus/configs".to_owned());
    let path = format!("{}/{name}", folder.trim_end_matches('/'));

    if let Some(used) = items(&service.definition["configs"]).iter().find(|used| used["target"] == path) {
        let declared = &config["configs"][text(&used["source"])];
        return match declared["content"].as_str() {
            Some(content) => Ok(Some(unescape(content))),
            None => read(Path::new(text(&declared["file"]))),
        };
    }

    let Some(mount) = service.mount_of(&path) else { return Ok(None) };
    if mount["type"] != "bind" {
        let cause =
            format!("Milvus's {path} is in the volume {}, which cannot be read from here", text(&mount["source"]));
        return Err(
            Error::new(ErrorKind::Unsupported, cause).advise("mount Milvus's configuration from a file of the host")
        );
    }
    let inner = Path::new(&path).components().skip(Path::new(text(&mount["target"])).components().count());
    let mut source = PathBuf::from(text(&mount["source"]));
    source.extend(inner);
    read(&source)
}

/// Whether a URL names this service, or its client port in a shared network.
fn serves(service: &Service, url: &str) -> bool {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "2379"));
    let definition = &service.definition;

    if matches!(host, "localhost" | "127.0.0.1") {
        let command = service.command();
        let flag = command.iter().position(|word| word.contains("-listen-client-urls"));
        let of_flag = flag.and_then(|at| if command[at].contains('=') { command.get(at) } else { command.get(at + 1) });
        let urls =
            of_flag.cloned().or_else(|| service.variables().remove("ETCD_LISTEN_CLIENT_URLS")).unwrap_or_default();
        return definition["network_mode"].is_string() && urls.split(',').any(|url| url.ends_with(&format!(":{port}")));
    }
    let mut aliases = fields(&definition["networks"]).flat_map(|(_, network)| items(&network["aliases"]));
    service.name == host
        || definition["container_name"] == host
        || definition["hostname"] == host
        || aliases.any(|alias| *alias == host)
}
