//! Dependency rules: the layers of the crates, what each group of crates may know, and what some crates must never link.
//!
//! The functions that a pure crate must not call (clocks, files, threads) are listed in its `clippy.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::shell;

/// The folders of the product's crates below `crates/`, from the bottom up. A crate may use only lower layers.
const LAYERS: &[&[&str]] = &[
    &["common/basics", "common/text", "common/paged", "common/test-support"],
    &["milvus/settings"],
    &["common/tls", "store/raft", "store/state", "milvus/formats", "backup/catalog", "backup/deployment"],
    &["common/api", "common/object-storage", "store/cluster", "store/disk"],
    &["store/server", "store/ctl", "milvus/client", "milvus/queues", "backup/s3-endpoint"],
    &["milvus/logical"],
    &["backup/archive"],
    &["backup/source"],
    &["backup/capture", "backup/restore"],
    &["backup/agent"],
    &["backup/console"],
    &["cli"],
];

/// Crates that no user gets. They are in no layer.
const TOOLS: [&str; 4] = ["store/sim", "tests", "fuzz", "xtask"];

/// What does I/O, reads a clock or draws random numbers.
const IMPURE: &[&str] = &["tokio", "tonic", "hyper", "reqwest", "rustix", "libc", "rand", "getrandom", "redb"];

const PROHIBITIONS: &[Prohibition] = &[
    Prohibition { of: &["common/"], links: &["store/", "backup/", "milvus/"], reason: "common knows neither product" },
    Prohibition { of: &["store/"], links: &["backup/", "milvus/"], reason: "the store knows nothing of backups" },
    Prohibition { of: &["store/"], links: &["common/object-storage"], reason: "the store knows no buckets" },
    Prohibition { of: &["milvus/"], links: &["backup/", "store/"], reason: "knowledge of Milvus needs no archive" },
    Prohibition {
        of: &["backup/"],
        links: &["store/server", "store/cluster", "store/ctl"],
        reason: "the backup uses only the public API, so that it works with any etcd",
    },
    Prohibition {
        of: &["store/ctl"],
        links: &["store/"],
        reason: "etcdctl uses only the public API, so that it works with any etcd",
    },
    Prohibition {
        of: &["store/raft", "store/state", "store/cluster", "milvus/formats", "backup/catalog"],
        links: IMPURE,
        reason: "decisions are pure, so that a simulation can run them",
    },
    Prohibition {
        of: &["store/disk", "backup/deployment"],
        links: &["tokio"],
        reason: "its callers expect it to block",
    },
    Prohibition {
        of: &["backup/archive"],
        links: &["backup/deployment", "milvus/logical"],
        reason: "an archive does not depend on how Milvus is run, or on the other format of backups",
    },
    Prohibition { of: &["common/object-storage"], links: &["tonic"], reason: "buckets need no gRPC" },
    Prohibition {
        of: &["tests"],
        links: &["store/", "backup/", "milvus/", "cli"],
        reason: "black-box tests see processes, sockets and files, and no internal type",
    },
    Prohibition {
        of: &["xtask", "common/test-support"],
        links: &["store/", "backup/", "milvus/", "cli", "common/api", "common/basics", "common/text"],
        reason: "it must build when the product's crates are broken",
    },
];

/// The crates whose folders begin with one of `of` must not link these folders or packages, even through another of our crates.
struct Prohibition {
    of: &'static [&'static str],
    links: &'static [&'static str],
    reason: &'static str,
}

/// For the folder of each of our crates, what it links: our crates by their folders, and other packages by their names.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// Checks all crates of the workspace.
///
/// # Errors
/// Lists each dependency that violates a rule, with the reason for the rule.
pub(crate) fn check() -> Result<()> {
    let graph = read_graph()?;
    let violations = [check_layers(&graph), check_prohibitions(&graph)].concat();
    if !violations.is_empty() {
        bail!("{} rules of xtask/src/dependencies.rs are broken:\n  {}", violations.len(), violations.join("\n  "));
    }
    println!("dependencies: {} crates follow the rules", graph.len());
    Ok(())
}

/// Leaves out what only tests and build scripts use.
fn read_graph() -> Result<Graph> {
    let metadata = shell::output("cargo", &["metadata", "--format-version", "1", "--no-deps", "--locked"])?;
    let metadata: Value = serde_json::from_str(&metadata).context("read the output of cargo metadata")?;
    let root = read_text(&metadata, "workspace_root")?;
    let name_folder = |path: &str| -> Result<String> {
        let below_root = Path::new(path.trim_end_matches("/Cargo.toml")).strip_prefix(root)?;
        Ok(below_root.strip_prefix("crates").unwrap_or(below_root).display().to_string())
    };

    let mut graph = Graph::new();
    for package in metadata["packages"].as_array().context("cargo metadata: no packages")? {
        let linked = graph.entry(name_folder(read_text(package, "manifest_path")?)?).or_default();
        let dependencies = package["dependencies"].as_array().context("cargo metadata: no dependencies")?;
        for dependency in dependencies.iter().filter(|dependency| dependency["kind"].is_null()) {
            linked.insert(match dependency["path"].as_str() {
                Some(path) => name_folder(path)?,
                None => read_text(dependency, "name")?.to_owned(),
            });
        }
    }
    Ok(graph)
}

fn read_text<'a>(value: &'a Value, field: &str) -> Result<&'a str> {
    value[field].as_str().with_context(|| format!("cargo metadata: no field {field}"))
}

fn check_layers(graph: &Graph) -> Vec<String> {
    let find_layer = |folder: &str| LAYERS.iter().position(|layer| layer.contains(&folder));
    let mut violations = Vec::new();
    for (folder, linked) in graph.iter().filter(|(folder, _)| !TOOLS.contains(&folder.as_str())) {
        let Some(own) = find_layer(folder) else {
            violations.push(format!("{folder} is in no layer: add it, or make it a module of another crate"));
            continue;
        };
        for used in linked.iter().filter(|used| graph.contains_key(*used)) {
            if find_layer(used).is_none_or(|layer| layer >= own) {
                violations.push(format!("{folder} depends on {used}, which is not in a lower layer"));
            }
        }
    }
    violations
}

fn check_prohibitions(graph: &Graph) -> Vec<String> {
    let is_among = |names: &[&str], name: &str| {
        names.iter().any(|listed| name == *listed || listed.ends_with('/') && name.starts_with(listed))
    };
    let mut violations = Vec::new();
    for Prohibition { of, links, reason } in PROHIBITIONS {
        for folder in graph.keys().filter(|folder| is_among(of, folder)) {
            for used in list_linked(graph, folder).into_iter().filter(|used| is_among(links, used)) {
                violations.push(format!("{folder} links {used}, but {reason}"));
            }
        }
    }
    violations
}

/// What a crate links directly, or through other crates of ours.
fn list_linked<'a>(graph: &'a Graph, folder: &'a str) -> BTreeSet<&'a str> {
    let mut linked = BTreeSet::new();
    let mut pending = vec![folder];
    while let Some(next) = pending.pop() {
        let used = graph.get(next).into_iter().flatten().map(String::as_str);
        pending.extend(used.filter(|used| linked.insert(*used)));
    }
    linked
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The violations of this workspace with one more dependency.
    fn check_with(folder: &str, used: &str) -> Vec<String> {
        let mut graph = read_graph().unwrap();
        graph.entry(folder.to_owned()).or_default().insert(used.to_owned());
        [check_layers(&graph), check_prohibitions(&graph)].concat()
    }

    #[test]
    fn this_workspace_follows_the_rules() {
        check().unwrap();
    }

    #[test]
    fn a_prohibition_also_holds_through_another_crate() {
        let violations = check_with("common/tls", "tonic");
        assert_eq!(violations, ["common/object-storage links tonic, but buckets need no gRPC"]);
    }

    #[test]
    fn a_group_may_not_use_a_lower_layer_that_it_must_not_know() {
        let violations = check_with("milvus/logical", "backup/catalog");
        assert_eq!(violations, ["milvus/logical links backup/catalog, but knowledge of Milvus needs no archive"]);
    }

    #[test]
    fn crates_of_one_layer_do_not_know_each_other() {
        let violations = check_with("backup/restore", "backup/capture");
        assert_eq!(violations, ["backup/restore depends on backup/capture, which is not in a lower layer"]);
    }

    #[test]
    fn a_new_crate_needs_a_layer() {
        assert!(check_with("common/utils", "serde")[0].starts_with("common/utils is in no layer"));
    }
}
