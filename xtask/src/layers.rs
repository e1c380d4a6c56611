//! Layer rules inside the server and the crates of the backup: no folder may import from a higher one.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::{shell, sources};

/// The layers of one crate.
struct Layers {
    /// Its source folder.
    source: &'static str,
    /// Folders and files from top to bottom. Those of one layer may import each other.
    order: &'static [&'static [&'static str]],
    /// Items that the crate root exports, with their folders.
    exports: &'static [(&'static str, &'static str)],
}

const SERVER: Layers = Layers { source: "crates/store/server/src", order: SERVER_ORDER, exports: SERVER_EXPORTS };
const CAPTURE: Layers =
    Layers { source: "crates/backup/capture/src", order: CAPTURE_ORDER, exports: &[("QueueRetention", "rows")] };
const RESTORE: Layers = Layers { source: "crates/backup/restore/src", order: RESTORE_ORDER, exports: &[] };
const AGENT: Layers = Layers { source: "crates/backup/agent/src", order: AGENT_ORDER, exports: &[] };

/// The code that reads an archive only through its guards.
const GUARDED: [&str; 5] = [
    "crates/backup/source/src",
    "crates/backup/restore/src",
    "crates/backup/agent/src",
    "crates/backup/console/src",
    "crates/cli/src",
];

const CAPTURE_ORDER: &[&[&str]] = &[
    &["lib"],
    &["take"],
    &["flush"],
    &["tail", "snapshot", "shard", "rows", "write_checks"],
    &["maintenance"],
    &["objects"],
    &["watch"],
    &["limits"],
];
const RESTORE_ORDER: &[&[&str]] = &[
    &["lib"],
    &["collection"],
    &["open", "heal"],
    &["whole"],
    &["history"],
    &["live"],
    &["render"],
    &["limits", "ports"],
];
const AGENT_ORDER: &[&[&str]] = &[
    &["lib"],
    &["init", "recovery"],
    &["doctor"],
    &[
        "alarm_watch",
        "alarms",
        "assessment",
        "backlog",
        "backup_id",
        "bucket",
        "clock",
        "connections",
        "control",
        "descriptions",
        "drill",
        "flushes",
        "grant_keeper",
        "http",
        "job_history",
        "jobs",
        "lock_keeper",
        "report_keeper",
        "lost_records",
        "metrics",
        "milvus_watch",
        "monitor",
        "notify",
        "release_watch",
        "replicas",
        "run",
        "status",
        "supervisor",
    ],
    &["error", "limits", "time_left"],
];
const SERVER_ORDER: &[&[&str]] = &[
    &["lib", "server"],
    &["listener"],
    &["http", "grpc"],
    &["maintenance"],
    &["cluster"],
    &["store"],
    &["node"],
    &["watch", "lease", "auth"],
    &["tls"],
    &["telemetry"],
    &[
        "convert",
        "ports",
        "socket",
        "errors",
        "config",
        "limits",
        "lifecycle",
        "offload",
        "request_body",
        "request_timeout",
        "types",
    ],
];
const SERVER_EXPORTS: &[(&str, &str)] = &[
    ("log", "telemetry"),
    ("metrics", "telemetry"),
    ("version", "telemetry"),
    ("bootstrap_ids", "node"),
    ("Config", "config"),
    ("Store", "store"),
    ("Server", "server"),
    ("Fatal", "errors"),
    ("ServeError", "errors"),
];

/// Checks all imports of the server and the crates of the backup.
///
/// # Errors
/// Lists each import from a higher layer.
pub(crate) fn check() -> Result<()> {
    [SERVER, CAPTURE, RESTORE, AGENT].iter().try_for_each(check_crate)?;
    check_guards()
}

/// Only `capture` may reach an archive without the pin and the hold.
fn check_guards() -> Result<()> {
    for folder in GUARDED {
        for file in sources::find(&shell::root().join(folder), &["rs"])?.iter().filter(|file| !is_test(file)) {
            let text = fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(&text);
            if product.contains("unguarded") {
                bail!(
                    "{} reads an archive unguarded: use Archive::choose, or move the code to capture",
                    file.display()
                );
            }
        }
    }
    Ok(())
}

fn check_crate(layers: &Layers) -> Result<()> {
    let source = layers.source;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(source);
    let mut files = sources::find(&root, &["rs"])?;
    files.retain(|file| !is_test(file));
    let mut violations = Vec::new();
    for file in &files {
        let text = fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
        let name = file.strip_prefix(&root).unwrap_or(file).display().to_string();
        violations.extend(violations_of(layers, &name, &text)?);
    }
    if !violations.is_empty() {
        bail!(
            "{} imports in {source} go against the layers:\n  {}\nMove the code down, or pass what it needs as an argument.",
            violations.len(),
            violations.join("\n  ")
        );
    }
    println!("layers: {} files in {source}, no import goes up", files.len());
    Ok(())
}

/// Tests may import everything.
fn is_test(path: &Path) -> bool {
    path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with("tests"))
}

/// Returns the imports from higher layers. `name` is relative to the source folder.
fn violations_of(layers: &Layers, name: &str, text: &str) -> Result<Vec<String>> {
    let own = name.split('/').next().unwrap_or(name).trim_end_matches(".rs");
    let own = layer(layers, own).with_context(|| format!("{name} is in no layer: add it to xtask/src/layers.rs"))?;
    let mut violations = Vec::new();
    for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with("//")) {
        for path in line.split("crate::").skip(1) {
            let names: Vec<&str> = match path.strip_prefix('{') {
                Some(group) => group.split(['}', ';']).next().unwrap_or_default().split(',').map(str::trim).collect(),
                None => vec![path],
            };
            for used in names {
                let end = used.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(used.len());
                if layer(layers, &used[..end]).is_some_and(|used| used < own) {
                    violations.push(format!("{name}:{}: {}", number + 1, line.trim()));
                }
            }
        }
    }
    Ok(violations)
}

/// The layer of a folder or of an item exported by the crate root. Smaller numbers are higher.
fn layer(layers: &Layers, name: &str) -> Option<usize> {
    let folder = layers.exports.iter().find(|(export, _)| *export == name).map_or(name, |(_, folder)| folder);
    layers.order.iter().position(|layer| layer.contains(&folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_may_only_go_down() {
        let violations = |name, text| violations_of(&SERVER, name, text).unwrap().len();
        assert_eq!(violations("grpc/kv.rs", "use crate::store::Store;\nuse crate::{log_info, Config};"), 0);
        assert_eq!(violations("node/mod.rs", "use crate::store::Store;"), 1);
        assert_eq!(violations("node/mod.rs", "use crate::{log_info, Store};"), 1);
        assert_eq!(violations("errors.rs", "fn f() -> crate::tls::X {}\n// crate::store\n"), 1);
        assert!(violations_of(&SERVER, "new/mod.rs", "").is_err());
    }

    #[test]
    fn server_and_backup_keep_their_layers() {
        check().unwrap();
    }
}
