//! The image in place of etcd's, with the command lines and variables that Milvus's Compose file and chart give it.

use std::path::Path;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::certificates::{Authority, Says};
use eyrie_tests::container::Run;
use eyrie_tests::store::Setup;

use super::{OUTSIDE, Surroundings, text};

const PROBE: &str = "/opt/bitnami/scripts/etcd/healthcheck.sh";
const BEFORE_STOP: &str = "/opt/bitnami/scripts/etcd/prestop.sh";

#[test]
fn the_image_runs_in_the_compose_file_of_milvus() -> Result<()> {
    let all = Surroundings::alone()?;
    let milvus =
        "etcd -advertise-client-urls=http://etcd:2379 -listen-client-urls http://0.0.0.0:2379 --data-dir /etcd";
    let settings = "ETCD_AUTO_COMPACTION_MODE=revision ETCD_AUTO_COMPACTION_RETENTION=1000 \
                    ETCD_QUOTA_BACKEND_BYTES=4294967296 ETCD_SNAPSHOT_COUNT=50000";
    let single = "etcd --data-dir /etcd-data --listen-client-urls http://0.0.0.0:2379 \
                  --advertise-client-urls http://localhost:2379";

    for (command, settings, mount) in [(milvus, settings, "/etcd"), (single, "", "/etcd-data")] {
        let volume = all.folder(&format!("volume{mount}"), (0, 0), 0o755)?;
        let run = container(command, settings, &volume, mount);
        let store = all.image.spawn(&all.place, &run, &all.path("log"))?;
        all.serves(&store, &format!("http://{OUTSIDE}:2379/health"))?;
        all.exec(&run, "etcdctl endpoint health")?;
        store.stop()?;
        ensure!(volume.join("tables.redb").exists(), "the data is not in {mount}");
    }
    Ok(())
}

#[test]
fn members_without_a_data_directory_use_the_volume() -> Result<()> {
    let all = Surroundings::alone()?;
    let mut members = Vec::new();
    for name in ["etcd-0", "etcd-1", "etcd-2"] {
        let settings = format!(
            "ETCD_NAME={name} ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{name}:2380 \
             ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380 ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 \
             ETCD_ADVERTISE_CLIENT_URLS=http://{name}:2379 ETCD_INITIAL_CLUSTER_TOKEN=etcd-cluster \
             ETCD_INITIAL_CLUSTER=etcd-0=http://etcd-0:2380,etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380 \
             ETCD_INITIAL_CLUSTER_STATE=new"
        );
        members.push(container("", &settings, &all.folder(name, (0, 0), 0o755)?, "/etcd-data"));
    }
    // The `command` of a pod replaces the entry point.
    members[2].replaces_entrypoint = true;

    let _running = all.start_members(&mut members)?;
    all.exec_until_success(&members[0], "test $(etcdctl endpoint health --cluster 2>&1 | grep -c 'is healthy') = 3")?;
    ensure!(members.iter().all(|run| run.volumes[0].0.join("tables.redb").exists()), "data is not in its volume");
    Ok(())
}

#[test]
fn the_image_never_starts_empty_on_the_data_of_etcd() -> Result<()> {
    let all = Surroundings::alone()?;
    let volume = all.folder("volume", (0, 0), 0o755)?;
    let setup = Setup { place: all.place.clone(), ..Setup::new(&Program::upstream()?, &volume)? };
    setup.start()?.stop()?;
    let own_volume = all.folder("own", (0, 0), 0o755)?;

    // The directory is named, or it is the default of this image, of etcd's, or of Bitnami's.
    for (command, from, mount) in [
        ("etcd --data-dir /etcd", &setup.data, "/etcd"),
        ("etcd", &setup.data, "/etcd-data"),
        ("etcd", &setup.data, "/default.etcd"),
        ("etcd", &volume, "/bitnami/etcd"),
    ] {
        let mut run = container(command, "", from, mount);
        run.volumes.insert(0, (own_volume.clone(), "/etcd-data".into()));
        ensure_refusal(&all, &run, "is an etcd data directory")?;
        ensure!(
            own_volume.read_dir()?.count() == 0 && setup.data.read_dir()?.count() == 1,
            "{mount}: files were added"
        );
    }
    Ok(())
}

#[test]
fn the_image_adopts_the_volume_of_milvuss_chart_on_request() -> Result<()> {
    let all = Surroundings::alone()?;
    let mut pod = bitnami_pod(&all, 0, 1)?;
    let etcd = Setup { place: all.place.clone(), ..Setup::new(&Program::upstream()?, &pod.volumes[0].0)? };
    let mut running = etcd.start()?;
    running.etcdctl_ok(&["put", "kept", "value"])?;
    running.stop()?;
    super::said(std::process::Command::new("chown").args(["-R", "1001:1001"]).arg(&etcd.data))?;

    pod.environment.push(("ETCD_ADOPT_DATA".into(), "true".into()));
    let _store = all.image.spawn(&all.place, &pod, &all.path("log"))?;
    all.exec_until_success(&pod, PROBE)?;
    all.exec(&pod, "etcdctl get kept | grep value").map(drop)
}

#[test]
fn the_image_runs_in_the_chart_of_milvus() -> Result<()> {
    let all = Surroundings::alone()?;
    let mut members = (0..3).map(|number| bitnami_pod(&all, number, 3)).collect::<Result<Vec<_>>>()?;
    let mut running = all.start_members(&mut members)?;
    members.iter().try_for_each(|member| all.exec_until_success(member, PROBE))?;
    all.exec(&members[0], "etcdctl put kept value")?;

    // An upgrade changes the state, and replaces the pods.
    all.exec(&members[2], BEFORE_STOP)?;
    running.remove(2).stop()?;
    ensure!(all.exec(&members[2], PROBE).is_err(), "a stopped member is healthy");
    members[2].environment.push(("ETCD_INITIAL_CLUSTER_STATE".into(), "existing".into()));
    let _restarted = all.image.spawn(&all.place, &members[2], &all.path("log"))?;
    all.exec_until_success(&members[2], PROBE)?;
    all.exec(&members[2], "etcdctl --endpoints 127.0.0.3:2379 get kept | grep value")?;

    drop(running);
    ensure!(all.exec(&members[2], PROBE).is_err(), "a member without a majority is healthy");
    Ok(())
}

#[test]
fn the_probe_of_milvuss_chart_passes_with_tls_and_a_full_quota() -> Result<()> {
    let all = Surroundings::alone()?;
    let certificates = all.path("certificates");
    let names = "DNS:my-etcd-0.my-etcd-headless.birds.svc.cluster.local";
    let pair = Authority::new(&certificates)?.issue("client", Says { names, ..Says::named("etcd") })?;
    super::owned(&pair.key, (0, 1001), 0o440)?;
    let mut run = bitnami_pod(&all, 0, 1)?;
    run.volumes.push((certificates, "/certs".into()));
    run.environment.extend(parse_variables(
        "ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:2379 ETCD_CERT_FILE=/certs/client.pem ETCD_KEY_FILE=/certs/client.key \
         ETCD_TRUSTED_CA_FILE=/certs/ca.pem ETCD_CLIENT_CERT_AUTH=true ETCD_QUOTA_BACKEND_BYTES=1000000",
    ));
    let _store = all.image.spawn(&all.place, &run, &all.path("log"))?;
    all.exec_until_success(&run, PROBE)?;

    let mut client = run.clone();
    client.environment.extend(parse_variables(
        "ETCDCTL_ENDPOINTS=https://my-etcd-0.my-etcd-headless.birds.svc.cluster.local:2379 \
         ETCDCTL_CACERT=/certs/ca.pem ETCDCTL_CERT=/certs/client.pem ETCDCTL_KEY=/certs/client.key",
    ));
    all.fill_quota(&client)?;
    ensure!(all.exec(&run, PROBE)?.contains("NOSPACE"), "the probe hides the alarm");
    Ok(())
}

#[test]
fn what_only_bitnamis_start_script_does_is_refused() -> Result<()> {
    let all = Surroundings::alone()?;
    let pod = bitnami_pod(&all, 0, 1)?;
    let with = |name: &str| {
        let mut run = pod.clone();
        run.environment.push((name.into(), "yes".into()));
        run
    };
    for name in ["ETCD_START_FROM_SNAPSHOT", "ETCD_DISASTER_RECOVERY", "ETCD_ROOT_PASSWORD"] {
        ensure_refusal(&all, &with(name), &format!("{name} requests"))?;
    }
    let mut configured = pod.clone();
    configured.volumes.push((all.folder("conf", (0, 0), 0o755)?, "/opt/bitnami/etcd/conf".into()));
    std::fs::write(all.path("conf/etcd.conf.yml"), "")?;
    ensure_refusal(&all, &configured, "Set ETCD_CONFIG_FILE")?;
    ensure!(pod.volumes[0].0.read_dir()?.count() == 0, "a store was created");

    // A member with data starts.
    for run in [pod.clone(), with("ETCD_START_FROM_SNAPSHOT")] {
        let store = all.image.spawn(&all.place, &run, &all.path("log"))?;
        all.serves(&store, "http://127.0.0.1:2379/health")?;
        store.stop()?;
    }
    Ok(())
}

#[test]
fn image_and_chart_have_the_version_of_the_workspace() -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    let chart = super::documents("helm/eyrie/Chart.yaml")?.remove(0);
    ensure!(chart["version"] == version && chart["appVersion"] == version, "Chart.yaml is not at {version}");

    let dockerfile = text("store/Dockerfile")?;
    let label = format!("org.opencontainers.image.version=\"{version}\"");
    ensure!(dockerfile.contains(&label), "the Dockerfile lacks {label}");
    // An argument is known only in a stage that has declared it.
    let stages: Vec<&str> = dockerfile.split("\nFROM ").skip(1).collect();
    let users = ["cargo build", "org.opencontainers.image.revision=\"$EYRIE_COMMIT\""];
    for (stage, user) in [stages[0], stages[stages.len() - 1]].into_iter().zip(users) {
        let is_declared = stage.split_once("\nARG EYRIE_COMMIT\n").is_some_and(|(_, rest)| rest.contains(user));
        ensure!(is_declared, "{user} does not get EYRIE_COMMIT");
    }
    Ok(())
}

fn parse_variables(settings: &str) -> Vec<(String, String)> {
    let pairs = settings.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn container(command: &str, settings: &str, volume: &Path, mount: &str) -> Run {
    Run {
        command: command.split_whitespace().map(str::to_owned).collect(),
        environment: parse_variables(settings),
        volumes: vec![(volume.to_owned(), mount.to_owned())],
        ..Run::default()
    }
}

/// A pod of Bitnami's etcd chart 8.12.0 with Milvus's values, in the release `my` and the namespace `birds`.
fn bitnami_pod(all: &Surroundings, number: usize, count: usize) -> Result<Run> {
    let name = format!("my-etcd-{number}");
    let domain = "my-etcd-headless.birds.svc.cluster.local";
    let settings = format!(
        "BITNAMI_DEBUG=false MY_POD_NAME={name} MY_STS_NAME=my-etcd ETCDCTL_API=3 ETCD_ON_K8S=yes \
         ETCD_START_FROM_SNAPSHOT=no ETCD_DISASTER_RECOVERY=no ETCD_NAME={name} ETCD_DATA_DIR=/bitnami/etcd/data \
         ETCD_LOG_LEVEL=info ALLOW_NONE_AUTHENTICATION=yes \
         ETCD_ADVERTISE_CLIENT_URLS=http://{name}.{domain}:2379,http://my-etcd.birds.svc.cluster.local:2379 \
         ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{name}.{domain}:2380 \
         ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380 ETCD_AUTO_COMPACTION_MODE=revision \
         ETCD_AUTO_COMPACTION_RETENTION=1000 ETCD_CLUSTER_DOMAIN={domain} ETCD_QUOTA_BACKEND_BYTES=4294967296 \
         ETCD_HEARTBEAT_INTERVAL=500 ETCD_ELECTION_TIMEOUT=2500"
    );
    let volume = all.folder(&name, (0, 1001), 0o2775)?;
    let mut run = Run { user: "1001:1001".into(), ..container("", &settings, &volume, "/bitnami/etcd") };

    if count > 1 {
        let members: Vec<_> = (0..count).map(|at| format!("my-etcd-{at}=http://my-etcd-{at}.{domain}:2380")).collect();
        run.environment.extend(parse_variables(&format!(
            "ETCD_INITIAL_CLUSTER_TOKEN=etcd-cluster-k8s ETCD_INITIAL_CLUSTER_STATE=new ETCD_INITIAL_CLUSTER={}",
            members.join(",")
        )));
    }
    Ok(run)
}

fn ensure_refusal(all: &Surroundings, run: &Run, why: &str) -> Result<()> {
    let out = all.image.run(&all.place, run)?;
    ensure!(out.status.code() == Some(1) && String::from_utf8_lossy(&out.stderr).contains(why), "{why}: {out:?}");
    Ok(())
}
