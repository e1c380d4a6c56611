//! Dependency rules: which crates each crate may depend on.
//!
//! The check fails for dependencies that are not in [`RULES`], so that new ones are visible in review. The functions
//! that a crate must not call (clocks, files, threads) are listed in its `clippy.toml`.

mod rules;

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use self::rules::{RULES, Rule};
use crate::shell;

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
                "crate {name} has no rule. Add one to xtask/src/dependencies/rules.rs, or make it a module of another crate."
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
            "crate {} has a rule, but does not exist. Remove it from xtask/src/dependencies/rules.rs.",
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
             to a crate that may use it. If the reason still holds, add {used} to the rule in xtask/src/dependencies/rules.rs.",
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

    #[test]
    fn only_capture_can_read_an_archive_past_the_guards() {
        let direct = RULES.iter().filter(|rule| rule.may_use.contains(&"eyrie-archive")).map(|rule| rule.package);
        assert_eq!(BTreeSet::from_iter(direct), BTreeSet::from(["eyrie-capture", "eyrie-guards"]));
    }

    /// Crates may depend on lower layers only.
    #[test]
    fn the_rules_keep_the_layers() {
        const LAYERS: &[&[&str]] = &[
            &["eyrie-basics", "eyrie-text", "eyrie-paged", "eyrie-test-support"],
            &["eyrie-api", "eyrie-raft", "eyrie-state", "eyrie-catalog", "eyrie-milvus-formats", "eyrie-deployment"],
            &["eyrie-cluster", "eyrie-disk", "eyrie-object-storage"],
            &["eyrie-server", "eyrie-milvus-logical", "eyrie-milvus-queues", "eyrie-ctl", "eyrie-s3-endpoint"],
            &["eyrie-archive"],
            &["eyrie-guards"],
            &["eyrie-capture", "eyrie-restore"],
            &["eyrie-agent"],
            &["eyrie-console"],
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
