//! Finds a Milvus by its labels, and its store by Milvus's settings.

use std::collections::BTreeSet;

use serde_json::Value;

use super::workload::decode_entries;
use super::{Release, Workload, bitnami, has_labels};
use crate::init::{Record, Secrets};
use crate::json::{items, text};
use crate::settings::version_of_image;
use crate::{AGENT_LABEL, AGENT_NAME, Error, ErrorKind, Result};
use eyrie_milvus_settings::{FILES, Layers, Mode, Overrides};

const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
const NAME_LABEL: &str = "app.kubernetes.io/name";

/// Reads the objects of one namespace.
pub(crate) trait Objects {
    fn namespace(&self) -> &str;

    /// One object, if it exists.
    ///
    /// # Errors
    /// It cannot be read.
    fn get(&self, kind: &str, name: &str) -> Result<Option<Value>>;

    /// The objects of some kinds, separated by commas, that have these labels. An empty selector matches all.
    ///
    /// # Errors
    /// They cannot be read.
    fn list(&self, kinds: &str, selector: &str) -> Result<Vec<Value>>;
}

/// Finds the Milvus of a Helm release or of a `Milvus` resource. No pod needs to run.
///
/// # Errors
/// There is no such Milvus, or its settings cannot be read.
pub(crate) fn discover(objects: &impl Objects, release: &str, overrides: &Overrides) -> Result<Release> {
    let all = objects.list("deployments,statefulsets,services", "")?;
    let (services, workloads): (Vec<Value>, Vec<Value>) =
        all.into_iter().partition(|object| object["kind"] == "Service");
    let workloads: Vec<Workload> = workloads.into_iter().map(Workload::new).collect();

    let is_of_release =
        |workload: &&Workload| is_milvus(workload, &workloads) && workload.label(INSTANCE_LABEL) == release;
    let mut milvus: Vec<Workload> = workloads.iter().filter(is_of_release).cloned().collect();
    milvus.sort_by_key(|workload| (!matches!(component(workload), "standalone" | "proxy"), workload.replicas == 0));
    // The operator keeps an unused standalone Deployment beside a cluster.
    let is_cluster = milvus.iter().any(|workload| component(workload) == "proxy");
    milvus.sort_by_key(|workload| is_cluster && component(workload) == "standalone");
    let Some(front) = milvus.first() else { return Err(not_found(objects.namespace(), release, &workloads)) };

    let agent = workloads.iter().find(|workload| workload.label(AGENT_LABEL) == release).cloned();
    let mut record =
        if agent.is_some() { Record::of(&read_agent_secrets(objects, release)?) } else { Record::default() };
    record.overrides = record.overrides.with(overrides);
    let mut layers = read_layers(objects, front)?;
    layers.add_overrides(&record.overrides);

    let settings = layers.resolve(if is_cluster { Mode::Cluster } else { Mode::Standalone })?;
    let is_store = |workload: &&Workload| {
        workload.kind == "StatefulSet"
            && settings.etcd.embedded_dir.is_none()
            && settings.etcd.endpoints.iter().all(|url| serves(workload, url, objects.namespace(), &services))
    };
    let is_for_clients = |service: &&Value| {
        selects(service, front)
            && items(&service["spec"]["ports"])
                .iter()
                .any(|port| port["name"] == "milvus" || port["port"] == settings.port)
    };
    let owners = items(&front.object["metadata"]["ownerReferences"]);

    Ok(Release {
        name: release.to_owned(),
        version: version_of_image(text(&front.container()["image"])),
        is_operated: owners.iter().any(|owner| owner["kind"] == "Milvus"),
        store: workloads.iter().find(is_store).cloned(),
        agent,
        record,
        service: services.iter().find(is_for_clients).map(|service| text(&service["metadata"]["name"]).to_owned()),
        settings,
        milvus,
    })
}

/// The secrets of the agent that `init` has installed for a release; none if there is none.
pub(crate) fn read_agent_secrets(objects: &impl Objects, release: &str) -> Result<Secrets> {
    let secret = objects.get("secret", &format!("{release}-{AGENT_NAME}"))?;
    Ok(decode_entries("secret", &secret.unwrap_or_default()))
}

/// The chart's `nameOverride` changes the name in the labels of all components. In an application's chart, the application
/// has the same labels too, but another image.
fn is_milvus(workload: &Workload, all: &[Workload]) -> bool {
    let is_sibling = |other: &Workload| {
        let is_shared = |name: &&str| !other.label(name).is_empty() && other.label(name) == workload.label(name);
        let image = text(&workload.container()["image"]);
        let has_image_of_milvus = image == other.container()["image"] || image.contains("milvus-cdc");
        has_image_of_milvus && [NAME_LABEL, INSTANCE_LABEL].iter().all(is_shared)
    };
    let is_named = workload.label(NAME_LABEL) == "milvus"
        || workload.label("app.kubernetes.io/part-of") == "milvus" && bitnami::is_milvus(workload);

    // Attu, the chart's web interface, has the same labels, and so have the StatefulSets of a store or a queue.
    // The operator can run nodes as StatefulSets, too.
    let is_component = (workload.kind == "Deployment" || component(workload).ends_with("node"))
        && component(workload) != "attu"
        && (is_named || all.iter().any(|other| is_sibling(other) && runs_milvus(other)));
    is_component || runs_milvus(workload)
}

fn runs_milvus(workload: &Workload) -> bool {
    crate::settings::find_role(&workload.command().join(" ")).is_some()
}

fn component(workload: &Workload) -> &str {
    let of_pods = &workload.object["spec"]["template"]["metadata"]["labels"];
    let labels = ["component", "app.kubernetes.io/component"].into_iter();
    labels
        .flat_map(|name| [workload.label(name), text(&of_pods[name])])
        .find(|value| !value.is_empty())
        .unwrap_or_default()
}

fn read_layers(objects: &impl Objects, workload: &Workload) -> Result<Layers> {
    let mut layers = Layers::default();
    bitnami::add_settings(objects, workload, &mut layers)?;
    let files = workload.mounted_files(objects, &FILES)?;
    for name in FILES {
        if let Some(text) = files.get(name) {
            layers.add_file(name, &format!("{name} of {}", workload.name), text)?;
        }
    }
    if let Some((path, _)) = workload.find_added_ca() {
        // It has the same effect as this variable, which takes precedence if Milvus has it.
        layers.add_variable("SSL_CERT_FILE", &path);
    }
    for (name, value) in workload.variables(objects, &workload.name)? {
        layers.add_variable(&name, &value);
    }
    Ok(layers)
}

/// Whether the host of a URL is a pod of this `StatefulSet`, or a Service in front of it.
fn serves(set: &Workload, url: &str, namespace: &str, services: &[Value]) -> bool {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let labels: Vec<&str> = address.split([':', '/']).next().unwrap_or_default().split('.').collect();
    let is_local = |domain: &[&str]| domain.first().is_none_or(|first| *first == namespace);
    let is_pod = |name: &str| {
        name.rsplit_once('-').is_some_and(|(set_name, ordinal)| set_name == set.name && ordinal.parse::<u32>().is_ok())
    };

    match labels.as_slice() {
        [pod, service, domain @ ..] if is_pod(pod) && set.object["spec"]["serviceName"] == *service => is_local(domain),
        [name, domain @ ..] => {
            is_local(domain)
                && services.iter().any(|service| service["metadata"]["name"] == *name && selects(service, set))
        }
        [] => false,
    }
}

fn selects(service: &Value, workload: &Workload) -> bool {
    has_labels(&workload.object["spec"]["template"], &service["spec"]["selector"])
}

fn not_found(namespace: &str, release: &str, workloads: &[Workload]) -> Error {
    let all = workloads.iter().filter(|other| is_milvus(other, workloads));
    let (unlabeled, labeled): (Vec<&Workload>, Vec<&Workload>) =
        all.partition(|one| one.label(INSTANCE_LABEL).is_empty());
    let others: BTreeSet<&str> = labeled.iter().map(|other| other.label(INSTANCE_LABEL)).collect();
    let next = if let Some(one) = unlabeled.first() {
        format!("label each workload of Milvus: kubectl -n {namespace} label {} {INSTANCE_LABEL}={release}", one.key())
    } else if others.is_empty() {
        "list all installations with `helm list --all-namespaces`, or with `kubectl get milvus --all-namespaces`"
            .to_owned()
    } else {
        format!("use one of the releases in that namespace: {}", Vec::from_iter(others).join(", "))
    };
    Error::new(ErrorKind::NotFound, format!("there is no Milvus named {release} in the namespace {namespace}"))
        .advise(next)
}
