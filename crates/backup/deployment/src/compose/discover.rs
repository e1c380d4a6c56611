//! Finds Milvus by its command, and its store by Milvus's settings.

use std::path::Path;

use serde_json::{Value, json};

use super::container::Container;
use super::service::unescape;
use super::{AGENT_FILE, Compose, Project, Service, mounts};
use crate::init::{AgentFolder, Record};
use crate::json::{fields, items, remove_fields, text};
use crate::settings::{find_role, version_of_image};
use crate::{AGENT_NAME, Error, ErrorKind, Result};
use eyrie_milvus_settings::{FILES, Layers, Mode, Overrides, Storage, read_file};

const CONFIG: [&str; 3] = ["config", "--format", "json"];

/// Finds the Milvus of a project, and completes its origin. No container needs to exist.
///
/// # Errors
/// The project has no Milvus, its settings cannot be read, or its containers have other folders than its files name.
pub(crate) fn discover(compose: &mut Compose, overrides: &Overrides) -> Result<Project> {
    let config = if compose.is_single { read_single(compose)? } else { read_with_profiles(compose)? };
    let mut record = AgentFolder::inside(&compose.folder).read_record();
    record.overrides = record.overrides.with(overrides);

    let mut project = project_of(&config, &compose.containers, record, read_if_present)?;
    if compose.is_single {
        project.milvus[0].is_behind_ports = compose.containers[0].is_behind_ports();
        project.declarations = config;
        remove_fields(&mut project.declarations, &["name", "services"]);
        return Ok(project);
    }
    project.store.iter().chain(&project.milvus).try_for_each(mounts::check)?;
    Ok(project)
}

/// The project as new containers would have it; `None` if Milvus has no container, so that it was read that way.
pub(super) fn read_by_files(compose: &Compose, project: &Project) -> Result<Option<Project>> {
    if project.milvus[0].container.is_none() {
        return Ok(None);
    }
    project_of(&compose.tool().json(&CONFIG)?, &[], project.record.clone(), read_if_present).map(Some)
}

fn read_if_present(path: &Path) -> Result<Option<String>> {
    Ok(path.is_file().then(|| read_file(path)).transpose()?)
}

/// The container as a project, with the agent that was installed beside it.
fn read_single(compose: &Compose) -> Result<Value> {
    let mut config = compose.containers[0].to_project();
    if compose.folder.join(AGENT_FILE).exists() {
        let installed = compose.tool().json(&CONFIG)?;
        config["services"][AGENT_NAME] = installed["services"][AGENT_NAME].clone();
    }
    Ok(config)
}

/// No label names the profiles. They are those of the services that have containers, or else those of Milvus.
fn read_with_profiles(compose: &mut Compose) -> Result<Value> {
    let config = compose.tool().json(&CONFIG)?;
    let name = text(&config["name"]).to_owned();
    compose.containers.retain(|container| container.label("project") == name);
    compose.origin.name = Some(name).filter(|name| !name.is_empty());

    let is_missing = |one: &Container| config["services"][one.label("service")].is_null();
    let has_milvus = list_services(&config, &[]).iter().any(|service| role(service).is_some());
    let all = if has_milvus && !compose.containers.iter().any(is_missing) {
        config.clone()
    } else {
        compose.tool().with(["--profile=*"]).json(&CONFIG).unwrap_or_else(|_| config.clone())
    };

    let services = list_services(&all, &compose.containers);
    let has_started = services.iter().any(|service| service.container.is_some() && role(service).is_some());
    let is_used = |service: &&Service| {
        let is_active = !config["services"][&service.name].is_null();
        service.container.is_some() || role(service).is_some() && !has_started && (is_active || !has_milvus)
    };
    let known = compose.origin.profiles.len();
    for service in services.iter().filter(is_used) {
        let profiles: Vec<&str> = items(&service.definition["profiles"]).iter().map(text).collect();
        if !profiles.iter().any(|profile| compose.origin.profiles.iter().any(|known| known == profile)) {
            compose.origin.profiles.extend(profiles.first().map(|profile| (*profile).to_owned()));
        }
    }
    if compose.origin.profiles.len() == known { Ok(config) } else { compose.tool().json(&CONFIG) }
}

/// Interprets the output of `docker compose config`. `read` returns a file of the host, if it exists.
pub(crate) fn project_of(
    config: &Value,
    containers: &[Container],
    record: Record,
    read: impl Fn(&Path) -> Result<Option<String>>,
) -> Result<Project> {
    let services = list_services(config, containers);
    let mut milvus: Vec<Service> = services.iter().filter(|service| role(service).is_some()).cloned().collect();
    milvus.sort_by_key(|service| !matches!(role(service).as_deref(), Some("standalone" | "proxy")));
    let standalone_count = milvus.iter().filter(|service| role(service).as_deref() == Some("standalone")).count();
    let Some(front) = milvus.first() else {
        return Err(Error::new(ErrorKind::NotFound, "no service of this project has the command `milvus run`")
            .advise("pass the Compose file that starts Milvus, or pass Milvus's container with --container"));
    };
    if standalone_count > 0 && milvus.iter().filter_map(role).filter(|role| serves_data(role)).count() > 1 {
        return Err(Error::unsupported("this project has more than one Milvus")
            .advise("give each Milvus a Compose file of its own"));
    }

    let mut layers = Layers::default();
    for name in FILES {
        if let Some(text) = settings_file(config, front, name, &read)? {
            layers.add_file(name, &format!("{name} of {}", front.name), &text)?;
        }
    }
    for (name, value) in front.variables() {
        layers.add_variable(&name, &value);
    }
    layers.add_overrides(&record.overrides);
    let settings = layers.resolve(if standalone_count > 0 { Mode::Standalone } else { Mode::Cluster })?;

    let is_store = |service: &&Service| {
        settings.etcd.embedded_dir.is_none() && settings.etcd.endpoints.iter().any(|url| serves(service, url))
    };
    let store: Vec<Service> = services.iter().filter(is_store).cloned().collect();
    Ok(Project {
        name: text(&config["name"]).to_owned(),
        bucket_on_store: find_bucket_on_store(&services, &store, &settings.storage),
        version: version_of_image(text(&front.definition["image"])),
        store,
        agent: services.iter().find(|service| service.name == AGENT_NAME).cloned(),
        declarations: json!({}),
        record,
        settings,
        milvus,
    })
}

/// The service that keeps its own data in Milvus's etcd, among those that Milvus's bucket needs.
fn find_bucket_on_store(services: &[Service], store: &[Service], storage: &Storage) -> Option<String> {
    let Storage::Bucket(bucket) = storage else { return None };
    let uses = |service: &Service, other: &Service| {
        let address = format!("{}:", other.name);
        let words = service.command().into_iter().chain(service.variables().into_values());
        let is_named =
            words.into_iter().any(|word| word.split([' ', '=', ',', '/']).any(|part| part.starts_with(&address)));
        // MinIO uses no other server unless its settings name one
        let is_minio = service.command().iter().any(|word| word.contains("minio"))
            || text(&service.definition["image"]).contains("minio");
        is_named || !is_minio && !service.definition["depends_on"][&other.name].is_null()
    };

    let mut needed: Vec<&Service> = services.iter().filter(|service| serves(service, &bucket.endpoint)).collect();
    while let Some(next) = services
        .iter()
        .find(|next| needed.iter().all(|known| known.name != next.name) && needed.iter().any(|known| uses(known, next)))
    {
        needed.push(next);
    }
    let is_member = |service: &Service| store.iter().any(|member| member.name == service.name);
    let found = needed.iter().find(|service| !is_member(service) && store.iter().any(|member| uses(service, member)));
    found.map(|service| service.name.clone())
}

/// The agent is created from its file each time, so its container does not count.
fn list_services(config: &Value, containers: &[Container]) -> Vec<Service> {
    let describe = |(name, definition): (&String, &Value)| {
        let is_its =
            |one: &&Container| one.label("service") == name || one.label("service").is_empty() && one.name() == name;
        let container = containers.iter().find(is_its).filter(|_| name != AGENT_NAME).cloned();
        let mut definition = definition.clone();
        container.iter().for_each(|container| container.apply_to(&mut definition));
        Service { name: name.clone(), definition, container, is_behind_ports: false }
    };
    fields(&config["services"]).map(describe).collect()
}

fn role(service: &Service) -> Option<String> {
    find_role(&service.command().join(" "))
}

/// Other roles, such as `cdc`, also run beside a standalone Milvus.
fn serves_data(role: &str) -> bool {
    ["standalone", "proxy", "mixture", "coord", "node"].iter().any(|ending| role.ends_with(ending))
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
    match service.find_on_host(&path) {
        Some(source) => read(&source),
        None if service.container.as_ref().is_some_and(Container::is_running) => Ok(service.read_file(&path)),
        None => {
            let cause = format!(
                "Milvus's {path} is in the volume {}, which can be read only while Milvus's container is running",
                text(&mount["source"])
            );
            Err(Error::unsupported(cause)
                .advise("start Milvus's container, or mount its configuration from a file on the host"))
        }
    }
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
        let is_etcd = text(&definition["image"]).rsplit('/').next().is_some_and(|name| name.starts_with("etcd"));
        let stated = of_flag.cloned().or_else(|| service.variables().remove("ETCD_LISTEN_CLIENT_URLS"));
        let urls = stated.or(is_etcd.then(|| "http://localhost:2379".to_owned())).unwrap_or_default();
        return definition["network_mode"].is_string() && urls.split(',').any(|url| url.ends_with(&format!(":{port}")));
    }
    let mut aliases = fields(&definition["networks"]).flat_map(|(_, network)| items(&network["aliases"]));
    service.name == host
        || definition["container_name"] == host
        || definition["hostname"] == host
        || aliases.any(|alias| *alias == host)
}
