//! The chart, rendered by Helm: its objects are valid, and its pods run.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::certificates::{Authority, Says};
use eyrie_tests::peers;
use eyrie_tests::place::Place;
use serde_json::json;
use yaml_serde::Value;

use super::{Surroundings, documents, pod, read, said, valid, variables};

#[test]
fn the_chart_makes_valid_objects_that_run() -> Result<()> {
    let all = Surroundings::whole()?;
    let enabled = json!({ "enabled": true });
    let everything = json!({
        "backup": { "enabled": true, "secrets": { "archive-access-key": "a" } },
        "serviceMonitor": enabled, "prometheusRule": enabled, "dashboards": enabled,
    });
    let objects = render(all.dir.path(), &everything)?;
    valid(&all.path("objects.yaml"))?;
    let run = pod(&all, "chart", &objects, &stateful_set(&objects, "my-eyrie-backup")?["template"]["spec"])?;
    all.exec(&run, "touch /tmp/file")?;
    all.agent_works(&run, &all.path("chart-state"))?;

    for file in ["backup/kubernetes-agent.yaml", "backup/kubernetes-cronjob.yaml", "store/statefulset.yaml"] {
        valid(&source_dir().join("../deploy").join(file)).with_context(|| file.to_owned())?;
    }
    Ok(())
}

#[test]
fn store_and_agent_of_the_chart_run_with_tls() -> Result<()> {
    let all = Surroundings::alone()?;
    let _buckets = all.start_buckets()?;
    // The names that values.yaml asks for.
    for (secret, names) in [("peer", "DNS:*.my-eyrie"), ("client", "DNS:*.my-eyrie,DNS:my-eyrie-client")] {
        let folder = all.path(&format!("secret-{secret}"));
        let authority = Authority::new(&folder)?;
        let pair = authority.issue("tls", Says { names, ..Says::named(secret) })?;
        std::fs::copy(pair.cert, folder.join("tls.crt"))?;
        std::fs::copy(authority.certificate(), folder.join("ca.crt"))?;
    }
    let tls = json!({ "clientSecret": "client", "peerSecret": "peer" });
    let objects = render(all.dir.path(), &json!({ "store": { "tls": tls }, "backup": { "enabled": true } }))?;
    valid(&all.path("objects.yaml"))?;

    let spec = &stateful_set(&objects, "my-eyrie")?["template"]["spec"];
    let members = (0..3).map(|number| pod(&all, &format!("my-eyrie-{number}"), &objects, spec));
    let mut members = members.collect::<Result<Vec<_>>>()?;
    // Members check the source of a connection, and on the loopback the first one would see its own address.
    let route = "route replace local 127.0.0.1 dev lo src 127.0.0.2 table local";
    said(all.place.command("ip").args(route.split(' ')))?;
    let running = all.start_members(&mut members)?;
    for (number, member) in running.iter().enumerate() {
        all.serves(member, &format!("http://127.0.0.{}:2381/readyz", number + 1))?;
    }

    let mut install = helm(&Place::Host, all.dir.path())?;
    install.args(["install", "my", "--dry-run=client", "--values", "values.json"]).arg(chart_dir());
    let notes = said(&mut install)?;
    let check = notes.lines().find_map(|line| line.split_once("exec my-eyrie-0 -- ")).context("a command")?.1;
    all.exec_until_success(&members[0], check)?;

    let agent = pod(&all, "agent", &objects, &stateful_set(&objects, "my-eyrie-backup")?["template"]["spec"])?;
    all.agent_works(&agent, &all.path("agent-state"))
}

#[test]
fn a_member_with_a_full_quota_stays_ready_and_saves_snapshots_to_tmp() -> Result<()> {
    let all = Surroundings::alone()?;
    let chart = render(all.dir.path(), &json!({ "store": { "members": 1 } }))?;
    let plain = documents("store/statefulset.yaml")?;

    for (objects, name) in [(chart, "my-eyrie"), (plain, "eyrie")] {
        let spec = &stateful_set(&objects, name)?["template"]["spec"];
        let mut run = pod(&all, &format!("{name}-0"), &objects, spec)?;
        let alone = format!("{name}-0=http://{name}-0.{name}:2380");
        run.environment.push(("ETCD_INITIAL_CLUSTER".into(), alone));
        run.environment.push(("ETCD_QUOTA_BACKEND_BYTES".into(), "1000000".into()));
        let store = all.image.spawn(&all.place, &run, &all.path("log"))?;
        all.fill_quota(&run)?;

        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let request = &spec["containers"][0][probe]["httpGet"];
            let port = if request["port"] == "metrics" { 2381 } else { 2379 };
            all.serves(&store, &format!("http://127.0.0.1:{port}{}", request["path"].as_str().context("a path")?))?;
        }
        all.exec(&run, "etcdctl snapshot save /tmp/etcd.snapshot")?;
        store.stop()?;
    }
    Ok(())
}

#[test]
fn values_replace_variables_and_keep_their_digits() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let from_pod = json!({ "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } });
    let values = json!({
        "image": { "tag": 20_260_101 },
        "store": { "env": {
            "ETCD_QUOTA_BACKEND_BYTES": 8_589_934_592_u64, "ETCD_SNAPSHOT_COUNT": 1_000_000, "ETCD_SELF_REPAIR": false,
            "ETCD_INITIAL_CLUSTER_STATE": "existing", "POD": from_pod,
        } },
        "backup": { "enabled": true, "env": { "TMPDIR": "/tmp" }, "secrets": { "pin": 12_345_678 } },
    });
    let objects = render(dir.path(), &values)?;

    let container = |name| stateful_set(&objects, name).map(|set| &set["template"]["spec"]["containers"][0]);
    let store = variables(container("my-eyrie")?, "my-eyrie-1")?;
    for (name, value) in [
        ("ETCD_QUOTA_BACKEND_BYTES", "8589934592"),
        ("ETCD_SNAPSHOT_COUNT", "1000000"),
        ("ETCD_SELF_REPAIR", "false"),
        ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
        ("ETCD_ADVERTISE_CLIENT_URLS", "http://my-eyrie-1.my-eyrie:2379"),
        ("POD", "my-eyrie-1"),
    ] {
        ensure!(store.contains(&(name.into(), value.into())), "no {name}={value} in {store:?}");
    }
    ensure!(variables(container("my-eyrie-backup")?, "")? == [("TMPDIR".into(), "/tmp".into())], "the agent's TMPDIR");
    ensure!(container("my-eyrie")?["image"] == "eyrie:20260101", "the tag");
    ensure!(objects.iter().any(|object| object["data"]["pin"] == "MTIzNDU2Nzg="), "the secret");

    let inexact = json!({ "store": { "env": { "NUMBER": 12_345_678_901_234_567_891_u64 } } });
    let error = render(dir.path(), &inexact).err().context("digits were lost")?;
    ensure!(format!("{error:#}").contains("put it in quotes"), "{error:#}");
    Ok(())
}

#[test]
fn the_agent_reads_the_queue_on_the_volume_of_milvus() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let objects = render(dir.path(), &json!({ "backup": { "enabled": true, "milvusVolume": { "claim": "m" } } }))?;
    valid(&dir.path().join("objects.yaml"))?;

    let spec = serde_json::to_string(&stateful_set(&objects, "my-eyrie-backup")?["template"]["spec"])?;
    for expected in [r#"{"claimName":"m","readOnly":true}"#, r#""mountPath":"/var/lib/milvus""#, "podAffinity"] {
        ensure!(spec.contains(expected), "no {expected} in {spec}");
    }
    let config = objects.iter().find_map(|object| object["data"]["eyrie.yaml"].as_str()).context("eyrie.yaml")?;
    ensure!(config.contains("queue: {type: rocksmq, path: /var/lib/milvus/rdb_data}"), "{config}");
    Ok(())
}

#[test]
fn objects_and_pods_are_labeled_with_the_version() -> Result<()> {
    const LABEL: &str = "app.kubernetes.io/version";
    let dir = tempfile::tempdir()?;
    for (tag, version) in [("latest", env!("CARGO_PKG_VERSION")), ("0.1.7", "0.1.7")] {
        let objects = render(dir.path(), &json!({ "image": { "tag": tag }, "backup": { "enabled": true } }))?;
        ensure!(objects.iter().all(|object| object["metadata"]["labels"][LABEL] == version), "{objects:?}");

        for name in ["my-eyrie", "my-eyrie-backup"] {
            let set = stateful_set(&objects, name)?;
            ensure!(set["template"]["metadata"]["labels"][LABEL] == version, "the pods of {name}");
            let immutable = yaml_serde::to_string(&[&set["selector"], &set["volumeClaimTemplates"]])?;
            ensure!(!immutable.contains(version), "{immutable}");
        }
    }
    Ok(())
}

pub(super) fn chart_dir() -> PathBuf {
    source_dir().join("../deploy/helm/eyrie")
}

/// Helm in `dir`, without the settings and clusters of whoever runs the tests.
pub(super) fn helm(place: &Place, dir: &Path) -> Result<Command> {
    let mut command = place.command(peers::helm()?);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.env("HOME", dir).current_dir(dir);
    Ok(command)
}

/// The objects of the release `my`. Leaves `values.json` and `objects.yaml` in `dir`.
fn render(dir: &Path, values: &serde_json::Value) -> Result<Vec<Value>> {
    std::fs::write(dir.join("values.json"), serde_json::to_vec(values)?)?;
    let mut template = helm(&Place::Host, dir)?;
    let text = said(template.args(["template", "my", "--values", "values.json"]).arg(chart_dir()))?;
    std::fs::write(dir.join("objects.yaml"), &text)?;
    Ok(read(&text)?.into_iter().filter(|object| !object.is_null()).collect())
}

/// The `spec` of a StatefulSet.
fn stateful_set<'a>(objects: &'a [Value], name: &str) -> Result<&'a Value> {
    let set = objects.iter().find(|one| one["kind"] == "StatefulSet" && one["metadata"]["name"] == name);
    Ok(&set.with_context(|| format!("the StatefulSet {name}"))?["spec"])
}
