//! The page of metrics, from `/metrics` of a member and of an agent.
//!
//! Some metrics appear only after a while. So each page is read again until it has every name that the source has.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::files::paths_below;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::ports;
use eyrie_tests::small_milvus::SmallMilvus;
use regex::Regex;

use super::{check_generated_part, format_row, read_source, source_path};

const TIMEOUT: Duration = Duration::from_secs(60);

struct Metric {
    kind: String,
    labels: BTreeSet<String>,
    help: String,
}

type Metrics = BTreeMap<String, Metric>;

#[test]
fn the_page_has_every_metric() -> Result<()> {
    let agent = format_table(&parse_page(&scrape_agent()?));
    let store = format_table(&collect_store_metrics()?);
    check_generated_part(
        "metrics.md",
        &format!("\n## Metrics of the agent\n\n{agent}\n## Metrics of the store\n\n{store}"),
    )
}

/// `/metrics` of an agent that has a replica.
pub(super) fn scrape_agent() -> Result<String> {
    let source = read_source("crates/backup/agent/src/metrics.rs")?;
    let declaration = Regex::new(r#"metric!\(\s*\w+,\s*"(\w+)""#)?;
    let names: Vec<String> =
        declaration.captures_iter(&source).map(|found| format!("eyrie_backup_{}", &found[1])).collect();

    let milvus = SmallMilvus::start()?;
    milvus.flush(1)?;
    let address = format!("127.0.0.1:{}", ports::free()?);
    milvus.configure(&format!(
        "replicas: [{{name: far, archive: {}}}]\nagent: {{listen: '{address}'}}\nconsole: {{enabled: false}}",
        milvus.path("replica").display()
    ))?;

    let log = File::create(milvus.path("agent.log"))?;
    let mut command = milvus.eyrie.agent(&["--config", "eyrie.yaml"])?;
    let mut agent = command.current_dir(milvus.path("")).stdout(log.try_clone()?).stderr(log).spawn()?;
    let page = scrape(&address, &names);
    agent.kill()?;
    agent.wait()?;

    let log = std::fs::read_to_string(milvus.path("agent.log"))?;
    page.map_err(|error| error.context(log))
}

/// The metrics of a member of a cluster. Those that need a fault to appear come from their declarations.
fn collect_store_metrics() -> Result<Metrics> {
    let mut source = String::new();
    for file in paths_below(&source_path("crates/store/server/src/telemetry/metrics"))? {
        if file.extension().is_some_and(|extension| extension == "rs") && !file.ends_with("tests.rs") {
            source += &std::fs::read_to_string(file)?;
        }
    }
    let mut metrics = parse_declarations_with_labels(&source)?;
    let name = Regex::new(r#""((?:etcd|eyrie|grpc_server|os|process)_\w+)""#)?;
    let mut names: Vec<String> = name.captures_iter(&source).map(|found| found[1].to_owned()).collect();
    names.retain(|name| !metrics.contains_key(name));

    let dir = tempfile::tempdir()?;
    let cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &["--metrics", "extensive"])?;
    cluster.etcdctl_ok(0, &["put", "key", "value"])?;
    cluster.etcdctl_ok(0, &["get", "key"])?;
    metrics.extend(parse_page(&scrape(&cluster.members[0].endpoint(), &names)?));
    Ok(metrics)
}

/// Reads `/metrics` until it has all these names.
fn scrape(address: &str, names: &[String]) -> Result<String> {
    ensure!(!names.is_empty(), "no metric was found in the source");
    let mut page = String::new();
    let mut missing: Vec<String> = Vec::new();
    wait_until(TIMEOUT, || {
        page = Place::Host.get(&format!("http://{address}/metrics")).unwrap_or_default();
        missing = names.iter().filter(|name| !page.contains(&format!("# TYPE {name} "))).cloned().collect();
        missing.is_empty()
    });
    ensure!(missing.is_empty(), "the source has these metrics, but /metrics does not: {}", missing.join(", "));
    Ok(page)
}

/// Parses Prometheus's text format, in which each metric has a line `HELP`, a line `TYPE`, and its samples.
fn parse_page(page: &str) -> Metrics {
    let mut metrics = Metrics::new();
    for family in page.split("# HELP ") {
        let mut lines = family.lines();
        let Some((name, help)) = lines.next().and_then(|line| line.split_once(' ')) else { continue };
        let kind = lines.next().and_then(|line| line.rsplit(' ').next()).unwrap_or_default();

        let pairs = lines.next().and_then(|sample| sample.split_once('{')).map_or("", |(_, pairs)| pairs);
        let labels = pairs.split("\",").filter_map(|pair| pair.split_once('=')).map(|(label, _)| label.to_owned());
        let labels = labels.filter(|label| label != "le").collect();
        metrics.insert(name.to_owned(), Metric { kind: kind.to_owned(), labels, help: help.to_owned() });
    }
    metrics
}

/// Parses calls such as `gauges(registry, "name", "help", &["label"])`.
fn parse_declarations_with_labels(source: &str) -> Result<Metrics> {
    let source = Regex::new(r"\\\n\s*")?.replace_all(source, "").into_owned();
    let call =
        Regex::new(r#"(gauge|counter|histogram)s\(\s*(?:registry,\s*)?"(\w+)",\s*"([^"]*)",[^&]*&\[([^\]]*)\]"#)?;

    let mut metrics = Metrics::new();
    for found in call.captures_iter(&source) {
        let labels = found[4].split('"').skip(1).step_by(2).map(str::to_owned).collect();
        metrics.insert(found[2].to_owned(), Metric { kind: found[1].to_owned(), labels, help: found[3].to_owned() });
    }
    Ok(metrics)
}

fn format_table(metrics: &Metrics) -> String {
    let mut table = "| metric | type | labels | meaning |\n|---|---|---|---|\n".to_owned();
    for (name, metric) in metrics {
        let labels: Vec<String> = metric.labels.iter().map(|label| format!("`{label}`")).collect();
        table += &format_row(&[&format!("`{name}`"), &metric.kind, &labels.join(", "), &metric.help]);
    }
    table
}
