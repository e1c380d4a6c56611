//! Variables that stand in no settings file: each is set, or read by a command that the program starts.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::place::wait_until;
use serde_json::{Value, json};

use super::http_log::HttpLog;
use super::session::{LIMIT, Running, Session};

/// The port of an imitated object store.
const BUCKETS: u16 = 32900;

/// Those of `etcdctl`, on a member that has the key `one`.
pub(crate) fn of_etcdctl(session: &mut Session) -> Result<()> {
    let watched = session.follow("ctl watch one --rev 4 -- env", |printed| printed.contains("ETCD_WATCH_VALUE"))?;
    note_names(session, "command of ctl watch", &watched.out, "ETCD_");
    let locked = session.run("ctl lock name env")?;
    note_names(session, "command of ctl lock", &locked.out, "ETCD_");
    session.run_with("ctl get one", "", &[("ETCDCTL_API", "3")])?;
    session.run_with("ctl get one", "", &[("ETCDCTL_API", "2")])?;
    let keys = [("ETCDCTL_WATCH_KEY", "o"), ("ETCDCTL_WATCH_RANGE_END", "p")];
    let mut command = session.command("ctl watch --rev 4");
    command.envs(keys);
    let running = Running::start(command, session.dir().join("watched"))?;
    running.wait(&|printed| printed.contains("one"))?;
    keys.iter().for_each(|(name, _)| session.seen.add("variables", name, json!("used")));
    Ok(())
}

/// Those of `doctor`: it ends otherwise than without them.
pub(crate) fn of_doctor(session: &mut Session) -> Result<()> {
    for variable in [
        ("ETCDCTL_ENDPOINTS", "127.0.0.1:32379"),
        ("ETCDCTL_CACERT", "{dir}/missing"),
        ("ETCDCTL_CERT", "{dir}/missing"),
        ("ETCDCTL_KEY", "{dir}/missing"),
        ("ETCDCTL_USER", "nobody"),
    ] {
        session.run_with("doctor", "", &[variable])?;
    }
    session.run_with("doctor", "", &[("ETCDCTL_USER", "nobody"), ("ETCDCTL_PASSWORD", "none")]).map(drop)
}

/// Names that a command found in its environment.
pub(crate) fn note_names(session: &mut Session, command: &str, environment: &str, begin: &str) {
    let names = environment.lines().filter_map(|line| line.split_once('=')).map(|(name, _)| name);
    // that one belongs to the clock of the test
    let names = names.filter(|name| name.starts_with(begin) && *name != "EYRIE_MACHINE");
    session.seen.add("variables", command, json!(names.collect::<std::collections::BTreeSet<_>>()));
}

/// Those of object stores, of the folder for local state, and of the service manager.
pub(crate) fn of_the_system(session: &mut Session) -> Result<()> {
    let buckets = HttpLog::start(&session.place, BUCKETS)?;
    let url = format!("http://127.0.0.1:{BUCKETS}");
    let keys = [("AWS_ACCESS_KEY_ID", "access"), ("AWS_SECRET_ACCESS_KEY", "secret"), ("AWS_SESSION_TOKEN", "token")];
    for (endpoint, region) in [("AWS_ENDPOINT_URL_S3", "AWS_REGION"), ("AWS_ENDPOINT_URL", "AWS_DEFAULT_REGION")] {
        buckets.clear();
        let variables = [&keys[..], &[(endpoint, url.as_str()), (region, "nest-1")]].concat();
        session.run_with("mirror s3://birds {dir}/mirrored --dry-run", "", &variables)?;
        let request = buckets.requests().pop().with_context(|| format!("nobody asked at {endpoint}"))?;
        let has = |text: &str| Value::from(request.contains(text));
        session.seen.add("variables", endpoint, json!("used"));
        session.seen.add("variables", region, has("/nest-1/s3/aws4_request"));
        session.seen.add("variables", "AWS_ACCESS_KEY_ID", has("Credential=access/"));
        session.seen.add("variables", "AWS_SECRET_ACCESS_KEY", has("Signature="));
        session.seen.add("variables", "AWS_SESSION_TOKEN", has("token"));
    }
    for (account, key) in
        [("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT_KEY"), ("AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_KEY")]
    {
        buckets.clear();
        let line = format!("mirror az://birds {{dir}}/mirrored --dry-run --source-endpoint {url}");
        session.run_with(&line, "", &[(account, "heron"), (key, "c2VjcmV0")])?;
        let request = buckets.requests().pop().with_context(|| format!("nobody asked with {account}"))?;
        session.seen.add("variables", account, json!(request.contains("SharedKey heron:")));
        session.seen.add("variables", key, json!(request.contains("SharedKey ")));
    }
    local_state(session)?;
    service_manager(session)
}

/// Where the newest known record of an archive is remembered.
fn local_state(session: &mut Session) -> Result<()> {
    for (variable, below) in
        [("STATE_DIRECTORY", "pins"), ("XDG_STATE_HOME", "eyrie/pins"), ("HOME", ".local/state/eyrie/pins")]
    {
        let folder = session.dir().join(variable);
        let mut command = session.command("backup verify --archive {dir}/released/archive");
        command.env_remove("XDG_STATE_HOME").env(variable, &folder);
        let status = command.stdout(std::process::Stdio::null()).status()?;
        ensure!(status.success(), "{variable}: {status}");
        session.seen.add("variables", variable, json!(folder.join(below).is_dir()));
    }
    Ok(())
}

/// Notifications to systemd.
fn service_manager(session: &mut Session) -> Result<()> {
    let path = session.dir().join("notify");
    let socket = UnixDatagram::bind(&path)?;
    socket.set_read_timeout(Some(LIMIT))?;
    let mut command = session.command("up --port 32420 --data {dir}/up");
    command.env("NOTIFY_SOCKET", &path);
    let running = Running::start(command, session.dir().join("started"))?;
    let mut told = Vec::new();
    let mut bytes = [0; 100];
    let read = socket.recv(&mut bytes).context("nothing on NOTIFY_SOCKET")?;
    told.push(String::from_utf8_lossy(&bytes[..read]).into_owned());
    running.stop()?;
    let mut more = || socket.recv(&mut bytes).map(|read| String::from_utf8_lossy(&bytes[..read]).into_owned());
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    wait_until(LIMIT, || more().map(|text| told.push(text)).is_err());
    session.seen.add("variables", "NOTIFY_SOCKET", json!(told));
    Ok(())
}
