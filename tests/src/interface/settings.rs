//! Every variable and every key of the configuration files, as the files in `released/VERSION/settings` give them.
//!
//! A file must be accepted as it is. What its settings do is noted where that is quick to see.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use eyrie_tests::certificates::{Authority, Says};
use eyrie_tests::place::wait_until;
use serde_json::{Map, Value, json};

use super::session::{LIMIT, Running, Session, unpack};
use super::{Observations, releases, variables};

/// Ports that the settings of a member name: HTTP, TLS and metrics.
const HTTP: u16 = 32383;
const SECURE: u16 = 32382;
const METRICS: u16 = 32400;
/// What a variable needs that no program knows, to see that unknown ones are named.
const UNKNOWN: &str = "ETCD_NO_SUCH_NAME";

/// Uses the settings of every release.
pub(crate) fn observe() -> Result<Observations> {
    let mut session = Session::new("settings")?;
    prepare(&mut session)?;
    for release in releases()? {
        let version = release.file_name().context("a name")?.to_string_lossy().into_owned();
        let Ok(entries) = std::fs::read_dir(release.join("settings")) else { continue };
        let mut files: Vec<_> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
        files.sort();
        for file in files {
            let name = file.file_name().context("a name")?.to_string_lossy().into_owned();
            let text = session.fill(&std::fs::read_to_string(&file)?);
            let seen = one(&session, &name, &text).with_context(|| format!("{version}/settings/{name}"))?;
            session.seen.add("settings", &format!("{version}/settings/{name}"), seen);
        }
    }
    variables::of_the_system(&mut session)?;
    Ok(session.seen)
}

/// Certificates, an archive, a logical backup, a secret, and the files that settings refer to.
fn prepare(session: &mut Session) -> Result<()> {
    unpack(session.dir())?;
    let tls = Authority::new(&session.dir().join("tls"))?;
    tls.issue("server", Says::named("heron"))?;
    tls.revocation_list(&session.dir().join("tls/revoked.pem"))?;
    std::fs::write(session.dir().join("secret"), "secret")?;
    std::fs::create_dir(session.dir().join("from"))?;
    let empty = session.fill("source: {endpoints: ['127.0.0.1:32379']}\narchive: {dir}/empty-archive\n");
    std::fs::write(session.dir().join("empty-archive.yaml"), empty)?;
    let milvus =
        "etcd: {endpoints: '127.0.0.1:32379'}\ncommon: {storageType: local}\nlocalStorage: {path: {dir}/objects}\n";
    std::fs::write(session.dir().join("milvus.yaml"), session.fill(milvus))?;
    session.environment.push(("EYRIE_TEST_SECRET".into(), "secret".into()));
    Ok(())
}

/// Uses one file. What it is for is the beginning of its name.
fn one(session: &Session, name: &str, text: &str) -> Result<Value> {
    let file = session.dir().join(name);
    std::fs::write(&file, text)?;
    let path = file.display();
    match name.split('.').next().unwrap_or_default() {
        "etcd" if name.ends_with(".env") => member(session, &variables(text)),
        "etcd" => member(session, &[("ETCD_CONFIG_FILE", path.to_string().as_str())]),
        "etcdctl" => etcdctl(session, &variables(text)),
        "eyrie" => archive(session, &file),
        "mirror" => {
            let line = format!("mirror --source-config {path} --target-config {path} {{dir}}/from {{dir}}/to");
            accepted(session.command(&line)).map(|_| json!("accepted"))
        }
        "milvus-backup" if name.ends_with(".env") => {
            let generation = if name.contains("v1") { "v1" } else { "v2" };
            std::fs::write(session.dir().join("backup.yaml"), format!("configVersion: {generation}\n"))?;
            let mut command = session.command("milvus-backup --config {dir}/backup.yaml config show");
            command.envs(variables(text));
            shown(&accepted(command)?)
        }
        "milvus-backup" => shown(&accepted(session.command(&format!("milvus-backup --config {path} config show")))?),
        other => anyhow::bail!("what is {other} for?"),
    }
}

/// `NAME=value` in each line.
fn variables(text: &str) -> Vec<(&str, &str)> {
    text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('=')).collect()
}

/// Runs a command that must succeed; its output.
fn accepted(mut command: Command) -> Result<String> {
    let out = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output()?;
    let errors = String::from_utf8_lossy(&out.stderr);
    ensure!(out.status.success(), "it is not accepted: {errors}");
    Ok(String::from_utf8(out.stdout)?)
}

/// Starts a member with nothing but these variables.
fn member(session: &Session, given: &[(&str, &str)]) -> Result<Value> {
    for folder in ["heron", "heron-log"] {
        let _ = std::fs::remove_dir_all(session.dir().join(folder));
    }
    let _ = std::fs::remove_file(session.dir().join("heron.txt"));
    let mut command = session.command("serve");
    command.envs(given.iter().copied()).env(UNKNOWN, "1");
    let running = Running::start(command, session.dir().join("member"))?;
    let ready = || session.ask(METRICS, "GET /health", &[]).is_ok_and(|(status, _)| status == 200);
    ensure!(wait_until(LIMIT, || running.has_ended() || ready()) && ready(), "no start:\n{}", running.errors());
    let mut seen = effects(session)?;
    let log = running.stop()?.errors;
    let lines: Vec<Value> = log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let unknown = lines.iter().filter_map(|line| line["environment-variable"].as_str()).collect::<Vec<_>>();
    let is_file = given.iter().any(|(name, _)| *name == "ETCD_CONFIG_FILE");
    ensure!(is_file || unknown == [UNKNOWN], "unknown variables: {unknown:?}");
    let used = lines.iter().filter_map(|line| line["variable-name"].as_str()).map(|name| (name.into(), json!("used")));
    seen.extend(used);
    Ok(Value::Object(seen))
}

/// What a member shows of its settings.
fn effects(session: &Session) -> Result<Map<String, Value>> {
    let run = |line: &str| session.command(line).stdout(Stdio::piped()).stderr(Stdio::null()).output();
    let succeeds = |line: &str| run(line).is_ok_and(|out| out.status.success());
    let status = |port: u16, request: &str, more: &[&str]| session.ask(port, request, more).map(|(status, _)| status);
    let members: Value = serde_json::from_slice(&run("ctl member list -w json")?.stdout)?;
    let metrics = session.ask(METRICS, "GET /metrics", &[])?.1;
    let quota = metrics.lines().find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes "));
    let origin = session.ask(HTTP, "GET /version", &["-i", "-H", "origin: http://nest.example"])?.1;
    let file = |name: &str| session.dir().join(name);
    std::fs::write(file("large"), "x".repeat(3000))?;
    std::fs::write(file("transaction"), "\nput a 1\nput b 1\nput c 1\n\n\n")?;
    let from = |line: &str, input: &str| -> Result<bool> {
        let mut command = session.command(line);
        Ok(command
            .stdin(std::fs::File::open(file(input))?)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()?
            .success())
    };
    let learner =
        |port: u16| succeeds(&format!("ctl member add l{port} --learner --peer-urls=http://127.0.0.1:{port}"));
    let log = std::fs::read_to_string(file("heron.txt")).unwrap_or_default();
    let seen = json!({
        "name": members["members"][0]["name"],
        "initial-advertise-peer-urls": members["members"][0]["peerURLs"],
        "advertise-client-urls": members["members"][0]["clientURLs"],
        "initial-cluster-token": members["header"]["cluster_id"],
        "data-dir": file("heron").is_dir(),
        "wal-dir": file("heron-log").is_dir(),
        "log-outputs": log.contains("ready to serve"),
        "quota-backend-bytes": quota.and_then(|bytes| bytes.parse::<f64>().ok()),
        "metrics": metrics.contains("grpc_server_handling_seconds"),
        "listen-client-http-urls": status(HTTP, "GET /version", &[])?,
        "enable-grpc-gateway": status(HTTP, "POST /v3/kv/range {}", &[])?,
        "host-whitelist": status(HTTP, "GET /version", &["-H", "host: elsewhere"])?,
        "cors": origin.to_lowercase().contains("access-control-allow-origin: http://nest.example"),
        "max-txn-ops": from("ctl txn", "transaction")?,
        "max-request-bytes": from("ctl put large", "large")?,
        "experimental-max-learners": [learner(32420), learner(32421), learner(32422)],
        "cert-file": secure(session, &["--cacert", "ca.pem", "--cert", "server.pem", "--key", "server.key"])?,
        "client-cert-auth": secure(session, &["--cacert", "ca.pem"])?,
        "tls-min-version":
            secure(session, &["--cacert", "ca.pem", "--cert", "server.pem", "--key", "server.key", "--tls-max", "1.2"])?,
    });
    seen.as_object().cloned().context("an object")
}

/// Whether a TLS connection with these files is served.
fn secure(session: &Session, args: &[&str]) -> Result<bool> {
    let mut curl = session.place.command("curl");
    curl.args(["-s", "-m", "5", "--noproxy", "*", "-o", "/dev/null"]).args(args);
    curl.arg(format!("https://127.0.0.1:{SECURE}/")).current_dir(session.dir().join("tls"));
    Ok(curl.stdin(Stdio::null()).status()?.success())
}

/// `--debug` prints each variable as it was read; of a secret, only that it was.
fn etcdctl(session: &Session, given: &[(&str, &str)]) -> Result<Value> {
    let mut command = session.command("ctl get one");
    let out = command.env_remove("ETCDCTL_ENDPOINTS").envs(given.iter().copied()).output()?;
    let printed = String::from_utf8(out.stderr)?;
    let dir = session.dir().display().to_string();
    let read = printed.lines().filter(|line| line.starts_with("ETCDCTL_")).filter_map(|line| line.split_once('='));
    let typed = |name: &str| given.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
    Ok(read
        .map(|(name, value)| (name, typed(name).filter(|_| value == "***").unwrap_or(value)))
        .map(|(name, value)| (name.to_owned(), Value::from(value.replace(&dir, "{dir}"))))
        .collect::<Map<_, _>>()
        .into())
}

/// Lists an archive, and shows the periods of the retention policy. Without that section, earlier releases applied the
/// policy of an empty one, and the present one deletes nothing (`docs/upgrade.md`).
fn archive(session: &Session, file: &Path) -> Result<Value> {
    accepted(session.command(&format!("backup list --config {}", file.display())))?;
    let text = std::fs::read_to_string(file)?;
    if !text.contains("retention") {
        std::fs::write(file, format!("{text}\nretention: {{}}\n"))?;
    }
    let plan = session.command(&format!("backup expire --dry-run --output json --config {}", file.display()));
    let plan: Value = serde_json::from_str(&accepted(plan)?)?;
    let policy = plan["plan"]["policy"].as_str().context("a policy")?;
    let numbers = policy.split([' ', ',']).filter(|word| word.contains(|c: char| c.is_ascii_digit()));
    Ok(json!({ "retention": numbers.collect::<Vec<_>>() }))
}

/// The values of `config show`, by key.
fn shown(page: &str) -> Result<Value> {
    fn walk(path: &str, value: &yaml_serde::Value, all: &mut Map<String, Value>) {
        match value {
            yaml_serde::Value::Mapping(map) => map.iter().for_each(|(key, value)| {
                let key = key.as_str().unwrap_or_default();
                walk(&if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }, value, all);
            }),
            // a list of one is as good as its only value
            yaml_serde::Value::Sequence(items) => items.iter().for_each(|item| walk(path, item, all)),
            other => {
                all.insert(path.into(), json!(other));
            }
        }
    }
    let mut all = Map::new();
    walk("", &yaml_serde::from_str(page)?, &mut all);
    Ok(all.into())
}
