//! `helm upgrade` against a real API server of Kubernetes, which has Eyrie as its store. No pods run.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_tests::binaries::Program;
use eyrie_tests::certificates::{Authority, Says};
use eyrie_tests::peers;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::store::{Setup, Store};
use serde_json::Value;

use super::chart::{chart_dir, helm};
use super::said;

const URL: &str = "https://127.0.0.1:6443";
const TOKEN: &str = "token-of-the-test";
const START_LIMIT: Duration = Duration::from_secs(180);

#[test]
fn releases_of_the_earlier_chart_are_upgraded_with_the_same_variables() -> Result<()> {
    let kubernetes = Kubernetes::start()?;
    let source = kubernetes.dir.path().join("earlier");
    peers::unpack_source_of_0_1(&source)?;
    let earlier = source.join("deploy/helm/eyrie");

    // Applied on the client, as by Helm 3, a replaced variable was listed twice.
    let replaced = "--set store.env.ETCD_QUOTA_BACKEND_BYTES=123456789 --server-side=false";
    for (release, flags) in
        [("plain", "--set backup.enabled=true --set store.tls.peerSecret=peer"), ("twice", replaced)]
    {
        kubernetes.helm(&format!("install {release} {flags}"), &earlier)?;
        let container = || {
            let spec = kubernetes.read_spec(&format!("{release}-eyrie"))?;
            anyhow::Ok(spec["template"]["spec"]["containers"][0].clone())
        };
        let before = container()?;
        let upgrade = format!("upgrade {release} --reuse-values");
        let resized = kubernetes.helm(&format!("{upgrade} --set store.members=5"), &chart_dir());
        ensure!(resized.is_err_and(|error| error.to_string().contains("Upgrade with the same store.members first")));
        let notes = kubernetes.helm(&upgrade, &chart_dir())?;
        let mut after = container()?;

        let variables = after["env"].as_array_mut().context("variables")?;
        let is_new = |variable: &mut Value| {
            ["ETCD_AUTO_MEMBERSHIP", "ETCD_BACKUP_CONFIG_FILE"].iter().any(|name| variable["name"] == *name)
        };
        let added = variables.extract_if(.., is_new).count();
        ensure!(added == if release == "plain" { 2 } else { 1 }, "{release} has {added} new variables");
        ensure!(after["readinessProbe"]["httpGet"]["path"] == "/readyz", "{after}");
        ensure!(after["env"] == before["env"], "{} became {}", before["env"], after["env"]);
        ensure!(notes.contains("lists a variable twice") == (release == "twice"), "{notes}");
    }
    Ok(())
}

#[test]
fn a_release_is_resized_only_with_a_majority_and_stays_at_zero_replicas() -> Result<()> {
    let kubernetes = Kubernetes::start()?;
    let upgrade =
        |flags: &str| kubernetes.helm(&format!("upgrade my --install --set backup.enabled=true {flags}"), &chart_dir());
    let has_replicas = |store: u64, agent: u64| {
        let found = [kubernetes.read_spec("my-eyrie")?, kubernetes.read_spec("my-eyrie-backup")?];
        ensure!(found[0]["replicas"] == store && found[1]["replicas"] == agent, "{found:?}");
        Ok(())
    };
    let refuses_one = || {
        let error = upgrade("--set store.members=1").err().context("the cluster was resized")?;
        ensure!(error.to_string().contains("my-eyrie has 3 members"), "{error}");
        Ok(())
    };

    upgrade("--set store.stopped=true,backup.stopped=true")?;
    has_replicas(0, 0)?;
    refuses_one()?;
    upgrade("--set store.members=5")?;
    has_replicas(5, 1)?;
    upgrade("--set store.members=3")?;
    has_replicas(3, 1)?;
    refuses_one()?;

    // An operator has stopped both for a restore.
    for name in ["my-eyrie", "my-eyrie-backup"] {
        let patch = ["-XPATCH", "-H", "content-type: application/merge-patch+json", "-d", r#"{"spec":{"replicas":0}}"#];
        kubernetes.request(&format!("{}/scale", path_of(name)), &patch)?;
    }
    let notes = upgrade("")?;
    ensure!(notes.contains("THE STORE IS STOPPED") && notes.contains("THE BACKUP IS STOPPED"), "{notes}");
    has_replicas(0, 0)?;
    refuses_one()
}

/// An API server in a network of its own; killed when dropped.
struct Kubernetes {
    _server: Process,
    _store: Store,
    place: Place,
    ca: PathBuf,
    dir: tempfile::TempDir,
}

impl Kubernetes {
    fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let place = Place::apart()?;
        let store = Setup { place: place.clone(), ..Setup::new(&Program::under_test()?, dir.path())? }.start()?;
        let authority = Authority::new(&dir.path().join("authority"))?;
        let pair = authority.issue("server", Says::named("server"))?;
        std::fs::write(dir.path().join("tokens"), format!("{TOKEN},admin,1,system:masters\n"))?;

        let log_path = dir.path().join("api-server.log");
        let mut command = place.command(peers::api_server()?);
        command.current_dir(dir.path()).arg(format!("--etcd-servers=http://{}", store.endpoint()));
        command.args(["--bind-address=127.0.0.1", "--advertise-address", super::OUTSIDE, "--token-auth-file=tokens"]);
        command.args(["--tls-cert-file", pair.cert(), "--tls-private-key-file", pair.key()]);
        command.args(["--service-account-key-file", pair.key(), "--service-account-signing-key-file", pair.key()]);
        command.args(["--service-account-issuer", URL, "--service-cluster-ip-range=10.96.0.0/24"]);
        let server = Process::spawn_with_log(&mut command, &log_path)?;

        let kubernetes = Self { _server: server, _store: store, place, ca: authority.certificate(), dir };
        let is_ready =
            || ["/readyz", "/api/v1/namespaces/default"].iter().all(|path| kubernetes.request(path, &[]).is_ok());
        ensure!(wait_until(START_LIMIT, is_ready), "no API server: {}", std::fs::read_to_string(log_path)?);
        Ok(kubernetes)
    }

    fn helm(&self, line: &str, chart: &Path) -> Result<String> {
        let mut command = helm(&self.place, self.dir.path())?;
        command.args(["--kube-apiserver", URL, "--kube-token", TOKEN, "--kube-ca-file"]).arg(&self.ca);
        said(command.args(line.split_whitespace()).arg(chart))
    }

    fn request(&self, path: &str, flags: &[&str]) -> Result<String> {
        let mut curl = self.place.command("curl");
        curl.args(["-sSf", "--noproxy", "*", "--oauth2-bearer", TOKEN, "--cacert"]).arg(&self.ca);
        said(curl.args(flags).arg(format!("{URL}{path}")))
    }

    /// The `spec` of a StatefulSet.
    fn read_spec(&self, name: &str) -> Result<Value> {
        Ok(serde_json::from_str::<Value>(&self.request(&path_of(name), &[])?)?["spec"].take())
    }
}

fn path_of(stateful_set: &str) -> String {
    format!("/apis/apps/v1/namespaces/default/statefulsets/{stateful_set}")
}
