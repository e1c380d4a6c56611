//! The page of alarms has one complete entry for each alarm of the agent and of the store, and for each Prometheus alert.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use regex::{Captures, Regex};
use serde_json::Value;

use super::metrics::scrape_agent;
use super::{check_page, read_source};

const PAGE: &str = "docs/reference/alarms.md";
const ALERT_FILES: [&str; 2] = ["deploy/backup/prometheus-alerts.yaml", "deploy/store/prometheus-alerts.yaml"];
const PARTS_OF_AN_ENTRY: [&str; 3] = ["- **Meaning:** ", "- **Impact:** ", "- **What to do:** "];

/// The generated first line of each entry, by the name of its alarm or alert.
type FirstLines = BTreeMap<String, String>;

#[test]
fn every_alarm_and_alert_has_an_entry() -> Result<()> {
    let alerts = read_alerts()?;
    let mut first_lines = describe_agent_alarms(&alerts)?;
    first_lines.extend(describe_store_alarms()?);
    first_lines.extend(alerts.iter().map(|alert| (alert.name.clone(), alert.describe())));

    let page = read_source(PAGE)?;
    let mut documented: Vec<&str> = Vec::new();
    for entry in page.split("\n### `").skip(1) {
        let (name, text) = entry.split_once('`').context("the end of a heading")?;
        for part in PARTS_OF_AN_ENTRY {
            ensure!(text.contains(part), "{PAGE}: the entry {name} has no line `{part}`");
        }
        ensure!(first_lines.contains_key(name), "{PAGE} has the entry {name}, but the code has no such alarm or alert");
        ensure!(!documented.contains(&name), "{PAGE} has the entry {name} twice");
        documented.push(name);
    }
    let missing: Vec<&str> = first_lines.keys().map(String::as_str).filter(|name| !documented.contains(name)).collect();
    ensure!(missing.is_empty(), "write an entry in {PAGE} for each of these: {}", missing.join(", "));

    let beginning = Regex::new(r"\n### `([^`]+)`\n\n(?:Raised by .*\n\n)?")?;
    let renewed = beginning
        .replace_all(&page, |found: &Captures<'_>| format!("\n### `{}`\n\n{}\n\n", &found[1], first_lines[&found[1]]));
    check_page(PAGE, &renewed)
}

/// An alerting rule of Prometheus.
struct Alert {
    name: String,
    expression: String,
    duration: Option<String>,
    severity: String,
}

impl Alert {
    fn describe(&self) -> String {
        let duration = self.duration.as_ref().map(|duration| format!(" for {duration}")).unwrap_or_default();
        format!("Raised by Prometheus as **{}**, when `{}`{duration}.", self.severity, self.expression)
    }
}

fn read_alerts() -> Result<Vec<Alert>> {
    let mut alerts = Vec::new();
    for file in ALERT_FILES {
        let document: Value = yaml_serde::from_str(&read_source(file)?)?;
        for group in document["groups"].as_array().context("groups of rules")? {
            for rule in group["rules"].as_array().context("rules")? {
                let words: Vec<&str> = rule["expr"].as_str().context("an expression")?.split_whitespace().collect();
                alerts.push(Alert {
                    name: rule["alert"].as_str().context("a name")?.to_owned(),
                    expression: words.join(" "),
                    duration: rule["for"].as_str().map(str::to_owned),
                    severity: rule["labels"]["severity"].as_str().context("a severity")?.to_owned(),
                });
            }
        }
    }
    Ok(alerts)
}

/// A running agent has a sample for each of its alarms.
fn describe_agent_alarms(alerts: &[Alert]) -> Result<FirstLines> {
    let page = scrape_agent()?;
    let sample = Regex::new(r#"eyrie_backup_alarm\{(alarm="(\w+)"),level="(\w+)"\}"#)?;

    let mut first_lines = FirstLines::new();
    for found in sample.captures_iter(&page) {
        let mut line = format!("Raised by the agent as **{}**.", &found[3]);
        for alert in alerts.iter().filter(|alert| alert.expression.contains(&found[1])) {
            line += &format!(" Prometheus alert: [`{}`](#{}).", alert.name, alert.name.to_lowercase());
        }
        first_lines.insert(found[2].to_owned(), line);
    }
    Ok(first_lines)
}

/// The alarms of the store are those of etcd's API.
fn describe_store_alarms() -> Result<FirstLines> {
    let api = read_source("crates/common/api/proto/rpc.proto")?;
    let (_, rest) = api.split_once("enum AlarmType {").context("the enum AlarmType")?;
    let (variants, _) = rest.split_once('}').context("the end of AlarmType")?;

    let names = variants.lines().filter_map(|line| line.trim().split_once(" = ")).map(|(name, _)| name);
    Ok(names.filter(|name| *name != "NONE").map(|name| (name.to_owned(), "Raised by the store.".to_owned())).collect())
}
