//! Dependency rules: which crates each crate may depend on.
//!
//! The check fails for dependencies that are not in [`RULES`], so that new ones are visible in review. The functions
//! that a crate must not call (clocks, files, threads) are listed in its `clippy.toml`.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::shell;

/// The allowed dependencies of a crate.
struct Rule {
    package: &'static str,
    /// Allowed normal dependencies.
    may_use: &'static [&'static str],
    /// Additional dependencies allowed for build scripts and tests.
    tools: &'static [&'static str],
    /// Why no others are allowed.
    reason: &'static str,
}

const RULES: &[Rule] = &[
    Rule {
        package: "eyrie-api",
        may_use: &[
            "async-recursion",
            "bytes",
            "eyrie-text",
            "hyper-util",
            "prost",
            "rustls",
            "rustls-native-certs",
            "rustls-pki-types",
            "tokio",
            "tokio-rustls",
            "tokio-stream",
            "tonic",
            "tonic-prost",
            "tower",
        ],
        tools: &["protox", "tempfile", "tonic-prost-build"],
        reason: "messages and stubs know nothing of what a request means",
    },
    Rule {
        package: "eyrie-text",
        may_use: &["serde", "serde_yaml_ng", "thiserror"],
        tools: &["tempfile"],
        reason: "it reads text and knows no setting",
    },
    Rule {
        package: "eyrie-raft",
        may_use: &["bytes", "protobuf", "raft", "slog", "thiserror"],
        tools: &["proptest"],
        reason: "consensus is free of I/O and knows no command",
    },
    Rule {
        package: "eyrie-state",
        may_use: &["bytes", "crc32c", "serde_json", "smallvec", "thiserror"],
        tools: &["proptest"],
        reason: "the state machine is deterministic: no async, files, clock, randomness or hash-map order",
    },
    Rule {
        package: "eyrie-archive",
        may_use: &["serde", "serde_json", "sha2", "thiserror"],
        tools: &["proptest"],
        reason: "the backup catalog is pure: no network, clock, ciphers or file contents",
    },
    Rule {
        package: "eyrie-milvus",
        may_use: &["apache-avro", "bytes", "prost", "serde", "serde_json", "thiserror"],
        tools: &["prost-build", "proptest", "protox", "tempfile"],
        reason: "what is known of Milvus is pure: no network, clock or deletions",
    },
    Rule {
        package: "eyrie-disk",
        may_use: &[
            "bytes",
            "crc32c",
            "eyrie-raft",
            "eyrie-state",
            "parking_lot",
            "prost",
            "redb",
            "rustix",
            "serde",
            "serde_json",
            "sha2",
            "thiserror",
        ],
        tools: &["proptest", "tempfile"],
        reason: "storage knows no async code, no network, and no reason why something is stored",
    },
    Rule {
        package: "eyrie-server",
        may_use: &[
            "axum",
            "base64",
            "bcrypt",
            "bytes",
            "eyrie-api",
            "eyrie-disk",
            "eyrie-raft",
            "eyrie-state",
            "eyrie-text",
            "flate2",
            "futures",
            "http",
            "http-body",
            "http-body-util",
            "hyper",
            "hyper-util",
            "jsonwebtoken",
            "parking_lot",
            "pin-project-lite",
            "prometheus",
            "prost",
            "prost-reflect",
            "prost-types",
            "rcgen",
            "rustls",
            "rustls-native-certs",
            "rustls-pki-types",
            "serde",
            "serde_json",
            "sha1",
            "sha2",
            "smallvec",
            "socket2",
            "thiserror",
            "tokio",
            "tokio-rustls",
            "tokio-stream",
            "tonic",
            "tonic-prost",
            "tower",
            "x509-parser",
        ],
        tools: &["tempfile"],
        reason: "the server knows no command line, backups or object storage",
    },
    Rule {
        package: "eyrie-object-storage",
        may_use: &[
            "async-recursion",
            "age",
            "base64",
            "blake3",
            "bytes",
            "chrono",
            "eyrie-api",
            "eyrie-archive",
            "eyrie-text",
            "futures",
            "http",
            "md-5",
            "opendal",
            "opendal-http-transport-reqwest",
            "percent-encoding",
            "quick-xml",
            "rcgen",
            "reqsign-aws-v4",
            "reqsign-core",
            "reqsign-file-read-tokio",
            "reqwest",
            "rustix",
            "rustls",
            "serde",
            "serde_json",
            "sha2",
            "thiserror",
            "tokio",
            "tokio-rustls",
            "tokio-stream",
            "zstd",
        ],
        tools: &["axum", "proptest", "serde_yaml_ng", "tempfile"],
        reason: "object storage must not depend on etcd or Milvus",
    },
    Rule {
        package: "eyrie-milvus-backup",
        may_use: &[
            "async-recursion",
            "axum",
            "base64",
            "bytes",
            "chrono",
            "eyrie-api",
            "eyrie-archive",
            "eyrie-milvus",
            "eyrie-object-storage",
            "eyrie-text",
            "futures",
            "md-5",
            "prost",
            "reqwest",
            "rustls",
            "serde",
            "serde_json",
            "sha2",
            "thiserror",
            "tokio",
            "tokio-rustls",
            "tonic",
            "zstd",
        ],
        tools: &["serde_yaml_ng", "tempfile", "tokio-stream"],
        reason: "logical backups use the API of Milvus: no server, no raft, no physical backup",
    },
    Rule {
        package: "eyrie-backup",
        may_use: &[
            "async-recursion",
            "axum",
            "blake3",
            "bytes",
            "chrono",
            "crc32c",
            "croner",
            "eyrie-api",
            "eyrie-archive",
            "eyrie-disk",
            "eyrie-milvus",
            "eyrie-milvus-backup",
            "eyrie-object-storage",
            "eyrie-state",
            "eyrie-text",
            "futures",
            "prometheus",
            "prost",
            "reqwest",
            "rustix",
            "rustls",
            "serde",
            "serde_json",
            "sha2",
            "tokio",
            "tokio-stream",
            "tonic",
        ],
        tools: &["proptest", "serde_yaml_ng", "tempfile", "zstd"],
        reason: "the physical backup uses the public API of etcd: no server, no raft; it deletes nothing without a plan from archive",
    },
    Rule {
        package: "eyrie-ctl",
        may_use: &[
            "anyhow",
            "base64",
            "bytes",
            "clap",
            "eyrie-api",
            "eyrie-text",
            "prost",
            "serde",
            "serde_json",
            "sha2",
            "tokio",
            "tokio-stream",
            "tonic",
        ],
        tools: &["tempfile"],
        reason: "etcdctl uses only the public API",
    },
    Rule {
        package: "eyrie",
        may_use: &[
            "anyhow",
            "clap",
            "eyrie-api",
            "eyrie-archive",
            "eyrie-backup",
            "eyrie-ctl",
            "eyrie-disk",
            "eyrie-milvus",
            "eyrie-milvus-backup",
            "eyrie-object-storage",
            "eyrie-server",
            "eyrie-state",
            "eyrie-text",
            "indicatif",
            "libmimalloc-sys",
            "mimalloc",
            "rustix",
            "serde",
            "serde_json",
            "serde_yaml_ng",
            "signal-hook",
            "strsim",
            "tokio",
            "x509-parser",
        ],
        tools: &["tempfile"],
        reason: "the command line connects the parts and contains no rules of its own",
    },
    Rule {
        package: "eyrie-tests",
        may_use: &[
            "anyhow",
            "base64",
            "eyrie-api",
            "nix",
            "prost",
            "prost-types",
            "regex",
            "rustix",
            "serde",
            "serde_json",
            "serde_yaml_ng",
            "tempfile",
            "tokio",
            "tokio-stream",
            "tonic",
        ],
        tools: &[],
        reason: "black-box tests see processes, sockets and files, and no internal type",
    },
    Rule {
        package: "eyrie-sim",
        may_use: &["anyhow", "bytes", "crc32c", "eyrie-raft", "eyrie-state", "eyrie-tests"],
        tools: &[],
        reason: "a simulation depends on its seed only: no clock, files, threads or network",
    },
    Rule {
        package: "xtask",
        may_use: &["anyhow", "rustix", "serde_json"],
        tools: &[],
        reason: "it must build and run when every other crate is broken",
    },
];

/// Checks all crates of the workspace.
///
/// # Errors
/// Lists each crate and dependency that violate a rule, with the reason for the rule.
pub(crate) fn check() -> Result<()> {
    let metadata = shell::output("cargo", &["metadata", "--format-version", "1", "--no-deps", "--locked"])?;
    let metadata: Value = serde_json::from_str(&metadata).context("read the output of cargo metadata")?;
    let violations = violations(&metadata)?;
    if !violations.is_empty() {
        bail!("{} dependency rules are broken:\n\n{}", violations.len(), violations.join("\n\n"));
    }
    println!("dependencies: {} crates follow their rules", RULES.len());
    Ok(())
}

/// Returns one paragraph for each violation.
fn violations(metadata: &Value) -> Result<Vec<String>> {
    let packages = metadata["packages"].as_array().context("cargo metadata: no packages")?;
    let mut violations = Vec::new();
    let mut seen = BTreeSet::new();
    for package in packages {
        let name = text(package, "name")?;
        seen.insert(name);
        let Some(rule) = RULES.iter().find(|rule| rule.package == name) else {
            violations.push(format!(
                "crate {name} has no rule. Add one to xtask/src/dependencies.rs, or make it a module of another crate."
            ));
            continue;
        };
        for dependency in package["dependencies"].as_array().context("cargo metadata: no dependencies")? {
            let used = text(dependency, "name")?;
            // `null` is a normal dependency. Build scripts and tests may use more.
            let is_tool = dependency["kind"].is_string();
            let is_allowed = rule.may_use.contains(&used) || is_tool && rule.tools.contains(&used);
            if !is_allowed {
                violations.push(rule.violation(used, dependency["kind"].as_str()));
            }
        }
    }
    for rule in RULES.iter().filter(|rule| !seen.contains(rule.package)) {
        violations.push(format!(
            "crate {} has a rule, but does not exist. Remove it from xtask/src/dependencies.rs.",
            rule.package
        ));
    }
    Ok(violations)
}

impl Rule {
    fn violation(&self, used: &str, kind: Option<&str>) -> String {
        let kind = kind.map_or(String::new(), |kind| format!(" ({kind})"));
        format!(
            "crate {} depends on {used}{kind}, which its rule does not allow.\n  Reason: {}.\n  Do without it, or move the code \
             to a crate that may use it. If the reason still holds, add {used} to the rule in xtask/src/dependencies.rs.",
            self.package, self.reason,
        )
    }
}

fn text<'a>(value: &'a Value, field: &str) -> Result<&'a str> {
    value[field].as_str().with_context(|| format!("cargo metadata: no field {field}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The workspace with an additional dependency.
    fn with_dependency(package: &str, used: &str, kind: Value) -> Value {
        let packages: Vec<Value> = RULES
            .iter()
            .map(|rule| {
                let mut dependencies: Vec<Value> =
                    rule.may_use.iter().map(|name| serde_json::json!({ "name": name, "kind": null })).collect();
                if rule.package == package {
                    dependencies.push(serde_json::json!({ "name": used, "kind": kind }));
                }
                serde_json::json!({ "name": rule.package, "dependencies": dependencies })
            })
            .collect();
        serde_json::json!({ "packages": packages })
    }

    #[test]
    fn a_violation_names_crate_dependency_and_reason() {
        let violations = violations(&with_dependency("eyrie-state", "tokio", Value::Null)).unwrap();
        assert_eq!(violations.len(), 1);
        assert!(violations[0].contains("crate eyrie-state depends on tokio"), "{}", violations[0]);
        assert!(violations[0].contains("no async"), "{}", violations[0]);
    }

    #[test]
    fn tools_are_for_tests_only() {
        assert!(violations(&with_dependency("eyrie-disk", "tempfile", "dev".into())).unwrap().is_empty());
        assert_eq!(violations(&with_dependency("eyrie-disk", "tempfile", Value::Null)).unwrap().len(), 1);
    }

    #[test]
    fn unknown_and_missing_crates_are_violations() {
        let mut metadata = with_dependency("eyrie-state", "bytes", Value::Null);
        metadata["packages"][0]["name"] = "eyrie-utils".into();
        let violations = violations(&metadata).unwrap();
        assert!(violations[0].contains("eyrie-utils has no rule"), "{}", violations[0]);
        assert!(violations[1].contains("eyrie-api has a rule, but does not exist"), "{}", violations[1]);
    }

    #[test]
    fn this_workspace_follows_them() {
        check().unwrap();
    }

    /// Crates may depend on lower layers only.
    #[test]
    fn the_rules_keep_the_layers() {
        const LAYERS: &[&[&str]] = &[
            &["eyrie-text"],
            &["eyrie-api", "eyrie-raft", "eyrie-state", "eyrie-archive", "eyrie-milvus"],
            &["eyrie-disk", "eyrie-object-storage"],
            &["eyrie-server", "eyrie-milvus-backup", "eyrie-ctl"],
            &["eyrie-backup"],
            &["eyrie"],
        ];
        let layer = |package: &str| LAYERS.iter().position(|layer| layer.contains(&package));
        for rule in RULES {
            let Some(own) = layer(rule.package) else { continue };
            for used in rule.may_use.iter().chain(rule.tools).filter(|used| used.starts_with("eyrie-")) {
                assert!(layer(used).is_some_and(|used| used < own), "{} may not use {used}", rule.package);
            }
        }
    }
}
