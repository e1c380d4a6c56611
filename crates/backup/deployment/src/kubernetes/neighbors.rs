//! Finds the other releases that have the same archive, and what they share with this one.

use serde_json::Value;

use super::job::claim_of;
use super::layout::milvus_mounts;
use super::{Kubectl, Objects, Release, ReleaseName, Workload, discover};
use crate::json::{items, text};
use crate::limits::REQUEST_TIMEOUT_FLAG;
use crate::recover::Neighbor;
use crate::{AGENT_LABEL, Error, ErrorKind, Result};
use eyrie_milvus_settings::{Overrides, Queue, Storage};

/// A release with its namespace, in which short host names are resolved.
#[derive(Clone, Copy)]
pub(super) struct Placed<'a> {
    pub(super) namespace: &'a str,
    pub(super) release: &'a Release,
}

/// The release that the user has named, and those of the others that the user may read.
pub(super) fn find(kubectl: &Kubectl, release: &Release, named: Option<&str>) -> Result<Vec<Neighbor>> {
    let own = Placed { namespace: kubectl.namespace(), release };
    let archive = release.agent.as_ref().and_then(|agent| archive_of(kubectl, agent));
    let mut neighbors = Vec::new();
    if let Some(named) = named {
        let name = named.parse::<ReleaseName>().map_err(Error::unsupported)?;
        let there = kubectl.in_namespace(&name.namespace);
        let other = discover(&there, &name.name, &Overrides::default()).map_err(|error| match error.kind {
            ErrorKind::NotFound => {
                error.advise("correct --beside; or remove that flag if the old Milvus no longer exists")
            }
            _ => error,
        })?;
        let theirs = other.agent.as_ref().map(|agent| archives_of(&there, agent)).unwrap_or_default();
        let is_foreign = archive.as_ref().is_some_and(|archive| !theirs.contains(archive));
        let other_archive = theirs.first().filter(|_| is_foreign).map(|(url, server)| match server {
            Some(server) => format!("{url} on {server}"),
            None => url.clone(),
        });
        neighbors
            .push(Neighbor { other_archive, ..compare(own, Placed { namespace: &name.namespace, release: &other }) });
    }

    let Some(archive) = archive else { return Ok(neighbors) };
    for agent in list_agents(kubectl) {
        let namespace = text(&agent.object["metadata"]["namespace"]);
        let name = agent.label(AGENT_LABEL);
        let there = kubectl.in_namespace(namespace);
        let is_own = namespace == own.namespace && name == release.name;
        if is_own || archive_of(&there, &agent).as_ref() != Some(&archive) {
            continue;
        }

        // An agent may have outlived its Milvus.
        let neighbor = match discover(&there, name, &Overrides::default()) {
            Ok(other) => compare(own, Placed { namespace, release: &other }),
            Err(_) => Neighbor { name: format!("{namespace}/{name}"), ..Neighbor::default() },
        };
        let stop = there.tool.command_line(&["scale", &agent.key(), "--replicas=0"]);
        neighbors.push(Neighbor { stop_agent: (agent.replicas > 0).then_some(stop), ..neighbor });
    }
    Ok(neighbors)
}

/// Compares the settings of two releases. It can't know that two names belong to one server.
pub(super) fn compare(own: Placed<'_>, other: Placed<'_>) -> Neighbor {
    let prefix = &other.release.settings.topic_prefix;
    let shared = [shared_bucket, shared_store, shared_queue, shared_volume].map(|find| find(own, other));
    Neighbor {
        name: format!("{}/{}", other.namespace, other.release.name),
        is_started: other.release.milvus.iter().any(|workload| workload.replicas > 0),
        stop_agent: None,
        other_archive: None,
        shared: shared.into_iter().flatten().collect(),
        other_topic_prefix: (*prefix != own.release.settings.topic_prefix).then(|| prefix.clone()),
    }
}

/// The agents of all namespaces; none for a user who may not list them.
///
/// An agent that is missing here, such as one in another cluster, is noticed only while it writes to the archive.
fn list_agents(kubectl: &Kubectl) -> Vec<Workload> {
    let selector = format!("--selector={AGENT_LABEL}");
    let args =
        ["get", "deployments,statefulsets", "--all-namespaces", &selector, "--output=json", REQUEST_TIMEOUT_FLAG];
    items(&kubectl.tool.json(&args).unwrap_or_default()["items"]).iter().cloned().map(Workload::new).collect()
}

/// The address and the server of a bucket.
type Place = (String, Option<String>);

/// The archive of an agent, if that is in a bucket.
fn archive_of(objects: &impl Objects, agent: &Workload) -> Option<Place> {
    place_of(&config_of(objects, agent)?["archive"], objects.namespace())
}

/// Like `archive_of`, followed by its replicas.
fn archives_of(objects: &impl Objects, agent: &Workload) -> Vec<Place> {
    let config = config_of(objects, agent).unwrap_or_default();
    let replicas = config["replicas"].as_sequence().into_iter().flatten();
    let all = std::iter::once(&config).chain(replicas);
    all.filter_map(|section| place_of(&section["archive"], objects.namespace())).collect()
}

fn config_of(objects: &impl Objects, agent: &Workload) -> Option<yaml_serde::Value> {
    Some(crate::init::parse_config(&agent.mounted_files(objects, &["eyrie.yaml"]).ok()?.remove("eyrie.yaml")?))
}

fn place_of(bucket: &yaml_serde::Value, namespace: &str) -> Option<Place> {
    let url =
        bucket.as_str().or(bucket["url"].as_str()).filter(|url| url.contains("://") && !url.starts_with("file"))?;
    let server = bucket["endpoint"].as_str().map(|endpoint| server_of(endpoint, namespace));
    Some((url.trim_end_matches('/').to_owned(), server))
}

fn shared_bucket(own: Placed<'_>, other: Placed<'_>) -> Option<String> {
    let (Storage::Bucket(mine), Storage::Bucket(theirs)) =
        (&own.release.settings.storage, &other.release.settings.storage)
    else {
        return None;
    };
    let [first, second] = [mine, theirs].map(|bucket| std::path::Path::new(bucket.root_path.trim_matches('/')));
    let is_shared = server_of(&mine.endpoint, own.namespace) == server_of(&theirs.endpoint, other.namespace)
        && mine.name == theirs.name
        && (first.starts_with(second) || second.starts_with(first));
    is_shared.then(|| format!("the bucket {} with the root path {}", mine.name, mine.root_path))
}

/// Other root paths don't help, since a recovery replaces all data of a store.
fn shared_store(own: Placed<'_>, other: Placed<'_>) -> Option<String> {
    let mine = &own.release.settings.etcd;
    let theirs = &other.release.settings.etcd;
    if let (Some(first), Some(second)) = (&own.release.store, &other.release.store) {
        let is_shared = own.namespace == other.namespace && first.name == second.name;
        return is_shared.then(|| format!("the etcd {}", first.name));
    }
    let server = common_server((&mine.endpoints, own.namespace), (&theirs.endpoints, other.namespace))?;
    Some(format!("the etcd {server}"))
}

/// Other prefixes don't help, since the restored collections keep the names of their topics.
fn shared_queue(own: Placed<'_>, other: Placed<'_>) -> Option<String> {
    let addresses = |placed: Placed<'_>| match &placed.release.settings.queue {
        Queue::Kafka(kafka) => kafka.brokers.clone(),
        Queue::Pulsar(pulsar) => pulsar.brokers.clone(),
        Queue::Rocksmq { .. } | Queue::Woodpecker | Queue::LocalWoodpecker { .. } | Queue::Other(_) => Vec::new(),
    };
    let server = common_server((&addresses(own), own.namespace), (&addresses(other), other.namespace))?;
    Some(format!("the topics on {server}"))
}

fn shared_volume(own: Placed<'_>, other: Placed<'_>) -> Option<String> {
    let volumes = |placed: Placed<'_>| -> Vec<String> {
        let name = |volume: Value| match claim_of(&volume) {
            Some(claim) => format!("the PVC {}/{claim}", placed.namespace),
            None if volume["nfs"].is_object() => {
                format!("the folder {}:{}", text(&volume["nfs"]["server"]), text(&volume["nfs"]["path"]))
            }
            None => format!("the node's folder {}", text(&volume["hostPath"]["path"])),
        };
        milvus_mounts(placed.release).into_iter().filter_map(|mount| mount.volume).map(name).collect()
    };
    let theirs = volumes(other);
    volumes(own).into_iter().find(|volume| theirs.contains(volume))
}

/// Each list of addresses comes with its namespace.
fn common_server(first: (&[String], &str), second: (&[String], &str)) -> Option<String> {
    let mut servers = first.0.iter().map(|address| server_of(address, first.1));
    servers.find(|server| second.0.iter().any(|address| server_of(address, second.1) == *server))
}

/// The host of an address, in a form that is equal for the names of a Service and of its pods in any namespace.
fn server_of(address: &str, namespace: &str) -> String {
    let authority = address.split_once("://").map_or(address, |(_, rest)| rest).split('/').next().unwrap_or_default();
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host).to_ascii_lowercase();
    let labels: Vec<&str> = host.trim_end_matches('.').split('.').collect();
    let (service, namespace) = match (labels.iter().position(|label| *label == "svc"), labels.as_slice()) {
        (Some(at), _) if at >= 2 => (labels[at - 2], labels[at - 1]),
        (_, [service]) => (*service, namespace),
        (_, [_, service]) if service.ends_with("-headless") => (*service, namespace),
        (_, [.., service, namespace]) if service.ends_with("-headless") => (*service, *namespace),
        _ => return labels.join("."),
    };
    format!("{}.{namespace}", service.trim_end_matches("-headless"))
}
