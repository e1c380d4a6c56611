//! A Deployment or a `StatefulSet`: its container, mounts, files and environment.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine;
use serde_json::{Value, json};

use super::Objects;
use crate::json::{fields, innermost_mount, items, text};
use crate::{Error, ErrorKind, Result};

/// A Deployment or a `StatefulSet`.
#[derive(Debug, Clone)]
pub(crate) struct Workload {
    /// `Deployment` or `StatefulSet`.
    pub(crate) kind: String,
    pub(crate) name: String,
    /// The number of pods that it should have.
    pub(crate) replicas: u32,
    /// The complete object.
    pub(crate) object: Value,
}

/// Where a path of a container is stored.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Mount {
    /// The entry of `volumeMounts`.
    pub(crate) mount: Value,
    /// The entry of `volumes`, for the first pod; none if the manifest has none.
    pub(crate) volume: Option<Value>,
}

impl Workload {
    /// Wraps an object.
    pub(crate) fn new(object: Value) -> Self {
        let replicas = object["spec"]["replicas"].as_u64().and_then(|count| u32::try_from(count).ok());
        Self {
            kind: text(&object["kind"]).to_owned(),
            name: text(&object["metadata"]["name"]).to_owned(),
            replicas: replicas.unwrap_or(1),
            object,
        }
    }

    /// The workload's name for `kubectl`, such as `deployment/milvus`.
    pub(crate) fn key(&self) -> String {
        format!("{}/{}", self.kind.to_lowercase(), self.name)
    }

    /// Whether Kubernetes deletes the PVCs of its pods when it is scaled down.
    pub(crate) fn loses_claims_at_stop(&self) -> bool {
        self.object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete"
    }

    /// The volumes of its first pod, including those that a `StatefulSet` creates from its templates.
    pub(crate) fn list_volumes(&self) -> impl Iterator<Item = Value> {
        let of_templates = items(&self.object["spec"]["volumeClaimTemplates"]).iter().map(|template| {
            let name = text(&template["metadata"]["name"]);
            let first = self.object["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
            json!({"name": name, "persistentVolumeClaim": {"claimName": format!("{name}-{}-{first}", self.name)}})
        });
        items(&self.pod()["volumes"]).iter().cloned().chain(of_templates)
    }

    /// The specification of its pods.
    pub(crate) fn pod(&self) -> &Value {
        &self.object["spec"]["template"]["spec"]
    }

    /// The first container of its pods.
    pub(crate) fn container(&self) -> &Value {
        &self.pod()["containers"][0]
    }

    /// The value of one of its labels, or an empty string.
    pub(crate) fn label(&self, name: &str) -> &str {
        text(&self.object["metadata"]["labels"][name])
    }

    /// The command and the arguments of the first container.
    pub(crate) fn command(&self) -> Vec<&str> {
        ["command", "args"].into_iter().flat_map(|field| items(&self.container()[field])).map(text).collect()
    }

    /// The mount of the first container that contains this path.
    pub(crate) fn mount_of(&self, path: &str) -> Option<Mount> {
        let mount = innermost_mount(&self.container()["volumeMounts"], "mountPath", path)?;
        Some(Mount { mount: mount.clone(), volume: self.list_volumes().find(|one| one["name"] == mount["name"]) })
    }

    /// The environment of the first container in the pod with this name. Of the fields of a pod, only its name and its
    /// namespace are known.
    ///
    /// # Errors
    /// A `ConfigMap` or a Secret cannot be read.
    pub(crate) fn variables(&self, objects: &impl Objects, pod_name: &str) -> Result<BTreeMap<String, String>> {
        let mut variables = BTreeMap::new();
        for source in items(&self.container()["envFrom"]) {
            for (field, kind) in [("configMapRef", "configmap"), ("secretRef", "secret")] {
                let entries = read_entries(objects, kind, &source[field], "name")?;
                variables
                    .extend(entries.into_iter().map(|(key, value)| (text(&source["prefix"]).to_owned() + &key, value)));
            }
        }

        for variable in items(&self.container()["env"]) {
            let from = &variable["valueFrom"];
            let mut value = match text(&from["fieldRef"]["fieldPath"]) {
                "metadata.name" => Some(pod_name.to_owned()),
                "metadata.namespace" => Some(objects.namespace().to_owned()),
                _ => from.is_null().then(|| expand(text(&variable["value"]), &variables)),
            };
            for (field, kind) in [("configMapKeyRef", "configmap"), ("secretKeyRef", "secret")] {
                value = value.or(read_entries(objects, kind, &from[field], "name")?.remove(text(&from[field]["key"])));
            }
            variables.extend(value.map(|value| (text(&variable["name"]).to_owned(), value)));
        }
        Ok(variables)
    }

    /// The files with one of these names that the first container mounts from `ConfigMap`s and Secrets, by name.
    ///
    /// # Errors
    /// One of these objects cannot be read.
    pub(crate) fn mounted_files(&self, objects: &impl Objects, names: &[&str]) -> Result<BTreeMap<String, String>> {
        let mut files = BTreeMap::new();
        for mount in items(&self.container()["volumeMounts"]) {
            let Some(volume) = self.volume(mount) else { continue };
            let path = text(&mount["mountPath"]);
            let sub_path = text(&mount["subPath"]);
            let file_name = path.rsplit('/').next().unwrap_or_default();
            // The operator mounts user.yaml under another name, and copies it at the start.
            let single = [file_name, sub_path].into_iter().find(|name| names.contains(name));
            // Other Secrets, such as certificates, may be unreadable for this user.
            let is_wanted = if sub_path.is_empty() {
                volume["configMap"].is_object() || path.contains("config")
            } else {
                single.is_some()
            };
            if !is_wanted {
                continue;
            }

            let mut entries = volume_entries(objects, volume)?;
            match single {
                Some(name) if !sub_path.is_empty() => {
                    files.extend(entries.remove(sub_path).map(|text| (name.to_owned(), text)))
                }
                _ => files.extend(entries.into_iter().filter(|(name, _)| names.contains(&name.as_str()))),
            }
        }
        Ok(files)
    }

    /// The entries of `env` that give another container these variables of the first one. Secrets stay references.
    pub(crate) fn copy_variables(
        &self,
        objects: &impl Objects,
        wanted: &BTreeMap<String, String>,
    ) -> Result<Vec<Value>> {
        let mut entries: BTreeMap<&str, Value> = wanted
            .iter()
            .map(|(name, value)| (name.as_str(), json!({"name": name, "value": value.replace('$', "$$")})))
            .collect();
        if !wanted.is_empty() {
            for source in items(&self.container()["envFrom"]).iter() {
                for key in read_entries(objects, "secret", &source["secretRef"], "name")?.into_keys() {
                    let name = text(&source["prefix"]).to_owned() + &key;
                    if let Some(entry) = entries.get_mut(name.as_str()) {
                        let reference = json!({"name": source["secretRef"]["name"], "key": key});
                        *entry = json!({"name": name, "valueFrom": {"secretKeyRef": reference}});
                    }
                }
            }
        }
        for variable in items(&self.container()["env"]) {
            let name = text(&variable["name"]);
            if let (Some(entry), Some(value)) = (entries.get_mut(name), wanted.get(name)) {
                let literal = json!({"name": name, "value": value.replace('$', "$$")});
                *entry = if variable["valueFrom"].is_object() { variable.clone() } else { literal };
            }
        }
        Ok(entries.into_values().collect())
    }

    /// The content of a file that the first container mounts from a `ConfigMap` or a Secret, if it can be read.
    pub(crate) fn read_mounted_file(&self, objects: &impl Objects, path: &str) -> Option<String> {
        let Mount { mount, volume } = self.mount_of(path)?;
        let inner = Path::new(path).strip_prefix(text(&mount["mountPath"])).ok()?;
        let name: PathBuf = Path::new(text(&mount["subPath"])).join(inner).components().collect();
        volume_entries(objects, &volume?).ok()?.remove(name.to_str()?)
    }

    /// The files of the `ConfigMap`s that the first container mounts below a folder, by their paths.
    pub(super) fn read_files_below(&self, objects: &impl Objects, folder: &str) -> Result<BTreeMap<String, String>> {
        let mut files = BTreeMap::new();
        for mount in items(&self.container()["volumeMounts"]) {
            let path = text(&mount["mountPath"]);
            if let Some(volume) =
                self.volume(mount).filter(|volume| path.starts_with(folder) && volume["secret"].is_null())
            {
                files.extend(
                    volume_entries(objects, volume)?.into_iter().map(|(name, text)| (format!("{path}/{name}"), text)),
                );
            }
        }
        Ok(files)
    }

    fn volume(&self, mount: &Value) -> Option<&Value> {
        items(&self.pod()["volumes"]).iter().find(|volume| volume["name"] == mount["name"])
    }
}

/// Whether a pod has no processes, and will get none.
pub(crate) fn has_ended(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

/// Whether a pod or its template has all labels of a selector. An empty selector matches nothing.
pub(super) fn has_labels(pod: &Value, selector: &Value) -> bool {
    let mut labels = fields(selector).peekable();
    labels.peek().is_some() && labels.all(|(name, value)| pod["metadata"]["labels"][name] == *value)
}

/// Replaces `$(NAME)` as Kubernetes does: unknown names stay, and `$$` is a `$`.
pub(crate) fn expand(template: &str, variables: &BTreeMap<String, String>) -> String {
    let mut expanded = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('$') {
        expanded += before;
        let reference = after.strip_prefix('(').and_then(|inner| inner.split_once(')'));
        if let Some((name, tail)) = reference
            && let Some(value) = variables.get(name)
        {
            expanded += value;
            rest = tail;
        } else {
            expanded.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
        }
    }
    expanded + rest
}

/// The files of a volume, by their path in it.
fn volume_entries(objects: &impl Objects, volume: &Value) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    let projected = items(&volume["projected"]["sources"]).iter().map(|source| (source, "name"));
    for (source, secret_name) in [(volume, "secretName")].into_iter().chain(projected) {
        for (field, kind, name_field) in [("configMap", "configmap", "name"), ("secret", "secret", secret_name)] {
            let mut entries = read_entries(objects, kind, &source[field], name_field)?;
            let choose =
                |item: &Value| Some((text(&item["path"]).to_owned(), entries.get(text(&item["key"]))?.clone()));
            match items(&source[field]["items"]) {
                [] => files.append(&mut entries),
                chosen => files.extend(chosen.iter().filter_map(choose)),
            }
        }
    }
    Ok(files)
}

/// The entries of the `ConfigMap` or Secret that `reference` names; none if it names nothing.
fn read_entries(
    objects: &impl Objects,
    kind: &str,
    reference: &Value,
    name_field: &str,
) -> Result<BTreeMap<String, String>> {
    let Some(name) = reference[name_field].as_str() else { return Ok(BTreeMap::new()) };
    let Some(object) = objects.get(kind, name)? else {
        if reference["optional"] == true {
            return Ok(BTreeMap::new());
        }
        let cause = format!(
            "the {kind} {name}, which a pod reads its settings from, does not exist in {}",
            objects.namespace()
        );
        return Err(Error::new(ErrorKind::NotFound, cause).advise("install it again, for example with `helm upgrade`"));
    };

    Ok(decode_entries(kind, &object))
}

/// The entries of a `ConfigMap` or a Secret that are text.
pub(super) fn decode_entries(kind: &str, object: &Value) -> BTreeMap<String, String> {
    let decode = |value: &Value| match kind {
        "secret" => String::from_utf8(base64::engine::general_purpose::STANDARD.decode(text(value)).ok()?).ok(),
        _ => Some(text(value).to_owned()),
    };
    fields(&object["data"]).filter_map(|(key, value)| Some((key.clone(), decode(value)?))).collect()
}
