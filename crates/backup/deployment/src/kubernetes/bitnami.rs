//! Bitnami's chart of Milvus, in which an init container assembles `milvus.yaml` from several files and secrets.

use std::collections::BTreeMap;

use super::{Objects, Workload};
use crate::Result;
use crate::json::{items, text};
use eyrie_milvus_settings::Layers;

/// Where the init container has the files, which it merges in the order of their paths.
const PARTS: &str = "/bitnami/milvus/conf/";

/// Whether this is a component of that chart.
pub(super) fn is_milvus(workload: &Workload) -> bool {
    find_assembler(workload).is_some()
}

/// Adds what the init container writes; nothing for another chart.
pub(super) fn add_settings(objects: &impl Objects, workload: &Workload, layers: &mut Layers) -> Result<()> {
    let Some(assembler) = find_assembler(workload) else { return Ok(()) };
    let mut parts = Layers::default();
    for (path, text) in assembler.read_files_below(objects, PARTS)?.iter().filter(|(path, _)| is_yaml(path)) {
        parts.add_yaml(&format!("{path} of {}", workload.name), text)?;
    }

    let variables = read_variables(objects, &assembler)?;
    let script = assembler.command().join("\n");
    for (name, value) in parts.list_file_values().chain(script.lines().filter_map(parse_assignment)) {
        layers.add_value(name.to_owned(), fill_placeholder(value, &variables).to_owned());
    }
    if script.contains("del(.pulsar)") {
        layers.add_value("pulsar.address".to_owned(), String::new());
    }
    Ok(())
}

/// The workload with that init container in the place of Milvus's.
fn find_assembler(workload: &Workload) -> Option<Workload> {
    let has_parts = |container: &&serde_json::Value| {
        items(&container["volumeMounts"]).iter().any(|mount| text(&mount["mountPath"]) == format!("{PARTS}00_default"))
    };
    let container = items(&workload.pod()["initContainers"]).iter().find(has_parts)?;
    let mut assembler = workload.clone();
    assembler.object["spec"]["template"]["spec"]["containers"] = serde_json::json!([container]);
    Some(assembler)
}

/// `NAME_FILE` names the file with the value of `NAME`.
fn read_variables(objects: &impl Objects, assembler: &Workload) -> Result<BTreeMap<String, String>> {
    let mut variables = assembler.variables(objects, &assembler.name)?;
    let read = |(name, path): (&String, &String)| {
        Some((
            name.strip_suffix("_FILE")?.to_owned(),
            assembler.read_mounted_file(objects, path)?.trim_end().to_owned(),
        ))
    };
    variables.extend(variables.iter().filter_map(read).collect::<Vec<_>>());
    Ok(variables)
}

/// The name and the value in a line such as `yq e -i '.kafka.ssl.enabled = true' FILE`.
fn parse_assignment(line: &str) -> Option<(&str, &str)> {
    let expression = line.trim().strip_prefix("yq e ")?.split('\'').nth(1)?;
    let (name, value) = expression.strip_prefix('.')?.split_once(" = ")?;
    Some((name, value.trim_matches('"')))
}

/// Replaces a value of the form `{{ NAME }}`.
fn fill_placeholder<'v>(value: &'v str, variables: &'v BTreeMap<String, String>) -> &'v str {
    let name = value.strip_prefix("{{").and_then(|rest| rest.strip_suffix("}}"));
    name.map_or(value, |name| variables.get(name.trim()).map_or("", String::as_str))
}

fn is_yaml(path: &str) -> bool {
    std::path::Path::new(path).extension().is_some_and(|extension| extension == "yaml")
}
