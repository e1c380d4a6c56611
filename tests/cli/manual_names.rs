//! The routes, metrics and JSON fields that the pages for users name exist. `crates/cli/src/manual_tests.rs` has their
//! commands and settings.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_tests::binaries::source_dir;
use eyrie_tests::files::{files, unpack};
use eyrie_tests::place::wait_until;
use eyrie_tests::ports;
use eyrie_tests::small_milvus::SmallMilvus;
use eyrie_tests::store::bounded;
use regex::Regex;
use serde_json::Value;

use crate::backup::replicas::Agent;

const LIMIT: Duration = Duration::from_secs(60);
const TOKEN: &str = "token-of-the-test";
/// The beginning of the routes of the console and of the REST server.
const API: &str = "/api/v1";

#[test]
fn each_route_is_served() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let [agent, console, rest] =
        [ports::free()?, ports::free()?, ports::free()?].map(|port| format!("127.0.0.1:{port}"));
    fs::write(milvus.path("token"), TOKEN)?;
    let token = milvus.path("token").display().to_string();
    milvus.configure(&format!(
        "agent: {{listen: '{agent}'}}\nconsole: {{listen: '{console}', admin-token: !file {token}}}"
    ))?;
    let _agent = Agent::start(&milvus)?;

    let root = format!("backup.storage.rootPath={}", milvus.path("logical").display());
    let port = rest.rsplit(':').next().context("a port")?;
    let words = ["server", "-p", port, "--set", "milvus.storage.provider=local", "--set", &root];
    let mut server = milvus.eyrie.program("milvus-backup", &words)?;
    let _server = Process::spawn_with_log(server.current_dir(milvus.path("")), &milvus.path("rest.log"))?;

    let store = milvus.store.endpoint();
    for (page, address) in [("agent", agent), ("console", console), ("milvus-backup", rest), ("monitoring", store)] {
        let text = read_page(page)?;
        let mut routes = find_all(r"(?:`|127\.0\.0\.1:\d+)(/[a-z][\w/.]*)", &text)?;
        routes.retain(|route| route != API && !route.starts_with("/var/") && !route.starts_with("/etc/"));
        ensure!(!routes.is_empty(), "{page} names no route");

        let prefix = if text.contains(API) { API } else { "" };
        let is_served = |route: &str| {
            let url = format!("http://{address}{prefix}{}", route.strip_prefix(prefix).unwrap_or(route));
            ["GET", "POST"]
                .iter()
                .any(|method| read_status(method, &url).is_some_and(|code| ![404, 405].contains(&code)))
        };
        for route in routes {
            ensure!(wait_until(LIMIT, || is_served(&route)), "{page}: {route} is not served");
        }
        ensure!(!is_served("/nothing"), "{page}: every route is served");
    }
    Ok(())
}

/// The page of metrics is generated from the program's own.
#[test]
fn each_metric_is_in_the_reference() -> Result<()> {
    let reference = read_page("reference/metrics")?;
    let mut count = 0;
    // `differences.md` lists the metrics that Eyrie does not have
    let is_for_users = |name: &str| name.ends_with(".md") && !name.starts_with("dev/") && name != "differences.md";
    for (name, text) in files(&source_dir().join("../docs"))?.into_iter().filter(|(name, _)| is_for_users(name)) {
        let metrics = find_all(r"\b((?:eyrie|etcd|grpc_server)_[a-z_]*[a-z])\b", &String::from_utf8(text)?)?;
        for metric in metrics.iter().filter(|_| name != "reference/metrics.md") {
            let family = ["_bucket", "_sum", "_count"].iter().find_map(|end| metric.strip_suffix(end));
            let is_listed = |name: &str| reference.contains(&format!("\n| `{name}` |"));
            ensure!(is_listed(metric) || family.is_some_and(is_listed), "{name}: there is no metric {metric}");
            count += 1;
        }
    }
    ensure!(count >= 20, "only {count} metrics were found");
    Ok(())
}

#[test]
fn a_notification_has_the_named_fields() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    milvus.configure("agent: {notify: [{command: [sh, -c, 'cat > notification']}]}")?;
    let mut command = milvus.eyrie.agent(&["--test-notice", "--config", "eyrie.yaml"])?;
    ensure!(bounded(command.current_dir(milvus.path("")), LIMIT)?.status.success());

    let notification: Value = serde_json::from_slice(&fs::read(milvus.path("notification"))?)?;
    check_fields("agent", "A notification is a JSON object with the fields", &notification)
}

#[test]
fn commands_print_the_named_fields() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    unpack(&source_dir().join("released/5/files.tar.zst"), &milvus.path(""))?;
    let run = |line: &str| -> Result<Vec<Value>> {
        let words: Vec<&str> = line.split(' ').chain(["--archive", "./archive", "-w", "json"]).collect();
        let mut command = milvus.eyrie.command(&words)?;
        let output = bounded(command.current_dir(milvus.path("released")).stdout(Stdio::piped()), LIMIT)?;
        Ok(serde_json::Deserializer::from_slice(&output.stdout).into_iter().collect::<Result<_, _>>()?)
    };

    let queue = format!("--to-queue rocksmq://{}", milvus.path("queue").display());
    let restore = run(&format!("restore --identity key --data-dir new --to-bucket ./objects {queue} --dry-run"))?;
    check_fields("upgrade", "In the JSON of a restore,", &restore.last().context("a plan")?["plan"])?;
    let objects = run("ls --identity key")?;
    check_fields("upgrade", "reads large objects to compute", objects.first().context("an object")?)?;
    // the archive is far behind
    let verdict = run("check")?.pop().context("a verdict")?;
    check_fields("upgrade", "Read each finding's", &verdict["findings"][0])
}

/// Checks the fields that follow `lead` in its paragraph or item, such as `rows.until_ms`.
fn check_fields(page: &str, lead: &str, json: &Value) -> Result<()> {
    let text = read_page(page)?;
    let (_, rest) = text.split_once(lead).with_context(|| format!("{page} does not say: {lead}"))?;
    let passage = rest.split("\n\n").next().and_then(|paragraph| paragraph.split("\n- ").next()).unwrap_or_default();
    let fields = find_all(r"`([a-z][a-z0-9_.]*)`", passage)?;
    ensure!(!fields.is_empty(), "{page} names no field after: {lead}");
    for field in fields {
        ensure!(json.pointer(&format!("/{}", field.replace('.', "/"))).is_some(), "{page}: no {field} in {json}");
    }
    Ok(())
}

fn read_status(method: &str, url: &str) -> Option<u16> {
    let mut curl = Command::new("curl");
    curl.args(["-s", "-m", "10", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "--oauth2-bearer", TOKEN]);
    let output = curl.args(["-X", method, url]).output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()?.parse().ok()
}

/// The first group of each match.
fn find_all(pattern: &str, text: &str) -> Result<BTreeSet<String>> {
    Ok(Regex::new(pattern)?.captures_iter(text).map(|found| found[1].to_owned()).collect())
}

fn read_page(name: &str) -> Result<String> {
    Ok(fs::read_to_string(source_dir().join(format!("../docs/{name}.md")))?)
}
