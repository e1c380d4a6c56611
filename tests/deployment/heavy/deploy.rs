//! The files below `deploy/`, each run as its tool runs it: with that command line, user, environment, and those volumes.

mod chart;
mod image;
mod upgrade;

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::container::{Container, Image, Run};
use eyrie_tests::moto::Moto;
use eyrie_tests::peers;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::store::{Setup, Store, bounded};
use eyrie_tests::verdict::Verdict;
use yaml_serde::Value;

/// The user must add this to the examples, or else a key.
const UNENCRYPTED: &str = "\nallow-unencrypted: true\n";
/// How long a service may take until it serves.
const START_LIMIT: Duration = Duration::from_secs(60);
/// An address of the container that is not its loopback: where a published port arrives.
const OUTSIDE: &str = "10.1.2.3";
/// The servers that the files name, all of them here. Member N of a cluster has the address 127.0.0.N+1.
const HOSTS: &str = "\
127.0.0.1 localhost minio etcd etcd-0 etcd-0.etcd etcd-1.etcd etcd-2.etcd my-eyrie-client
127.0.0.1 my-eyrie-0.my-eyrie my-etcd-0.my-etcd-headless.birds.svc.cluster.local
127.0.0.2 etcd-1 my-eyrie-1.my-eyrie my-etcd-1.my-etcd-headless.birds.svc.cluster.local
127.0.0.3 etcd-2 my-eyrie-2.my-eyrie my-etcd-2.my-etcd-headless.birds.svc.cluster.local
";
/// A user such as systemd makes for one service.
const DYNAMIC_USER: (u32, &str) = (61_184, "61184:61184");

#[test]
fn the_image_takes_the_place_of_etcds() -> Verdict {
    Ok(store_image()?)
}

#[test]
fn the_agent_runs_with_docker_compose() -> Verdict {
    Ok(agent_of_compose()?)
}

#[test]
fn the_agent_and_the_jobs_run_in_pods() -> Verdict {
    Ok(pods()?)
}

#[test]
fn the_services_run_with_the_rights_of_their_units() -> Verdict {
    Ok(units()?)
}

#[test]
fn the_workflows_pass_their_linter() -> Verdict {
    let entries = std::fs::read_dir(source_dir().join("../.github/workflows"))?;
    let workflows = entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    said(Command::new(peers::actionlint()?).args(workflows))?;
    Ok(())
}

/// Everything that the agent's files name: a store, and an S3 server with the buckets.
struct Surroundings {
    dir: tempfile::TempDir,
    place: Place,
    image: Image,
    _store: Option<Store>,
    _moto: Option<Moto>,
}

impl Surroundings {
    fn alone() -> Result<Surroundings> {
        let dir = tempfile::tempdir()?;
        let place = Place::apart()?;
        std::fs::set_permissions(dir.path(), Permissions::from_mode(0o755))?;
        let added = place.command("ip").args(["address", "add", OUTSIDE, "dev", "lo"]).status()?;
        ensure!(added.success(), "the network has no second address");
        let image = Image::unpack(dir.path(), HOSTS)?;
        Ok(Surroundings { dir, place, image, _store: None, _moto: None })
    }

    fn whole() -> Result<Surroundings> {
        let mut all = Self::alone()?;
        let mut setup = Setup::new(&Program::under_test()?, all.dir.path())?;
        (setup.place, setup.client_port) = (all.place.clone(), 2379);
        let store = setup.start()?;
        store.etcdctl_ok(&["put", "x", "1"])?;
        (all._store, all._moto) = (Some(store), Some(all.start_buckets()?));
        Ok(all)
    }

    fn start_buckets(&self) -> Result<Moto> {
        let moto = Moto::start(self.dir.path(), &self.place, 9000)?;
        ["a-bucket", "milvus-bucket", "backups"].iter().try_for_each(|name| moto.bucket(name))?;
        Ok(moto)
    }

    /// Starts the members of a cluster. They share one network here, so each listens on its own address instead of all.
    fn start_members(&self, members: &mut [Run]) -> Result<Vec<Container>> {
        let mut containers = Vec::new();
        for (number, run) in members.iter_mut().enumerate() {
            for (_, value) in &mut run.environment {
                *value = value.replace("0.0.0.0", &format!("127.0.0.{}", number + 1));
            }
            containers.push(self.image.spawn(&self.place, run, &self.path(&format!("member-{number}.log")))?);
        }
        Ok(containers)
    }

    /// Runs a shell command with the user, variables and volumes of a container, as `exec` does.
    fn exec(&self, container: &Run, line: &str) -> Result<String> {
        let command = ["sh", "-ec", line].map(str::to_owned).into();
        let out = self.image.run(&self.place, &Run { command, replaces_entrypoint: true, ..container.clone() })?;
        ensure!(out.status.success(), "{line}: {out:?}");
        Ok(String::from_utf8(out.stdout)?)
    }

    fn exec_until_success(&self, container: &Run, line: &str) -> Result<()> {
        wait_until(START_LIMIT, || self.exec(container, line).is_ok());
        self.exec(container, line).map(drop)
    }

    /// Writes to a member with a quota of at most a megabyte until it raises NOSPACE.
    fn fill_quota(&self, container: &Run) -> Result<()> {
        let line = "head -c 600000 /dev/zero | etcdctl put large || true; etcdctl alarm list | grep NOSPACE";
        self.exec_until_success(container, line)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A new folder with this owner and mode.
    fn folder(&self, name: &str, owner: (u32, u32), mode: u32) -> Result<PathBuf> {
        let path = self.path(name);
        std::fs::create_dir_all(&path)?;
        owned(&path, owner, mode)?;
        Ok(path)
    }

    /// Starts the agent, waits until it follows the source, ends it, and looks for what it must remember.
    fn agent_works(&self, run: &Run, state: &Path) -> Result<()> {
        let agent = self.image.spawn(&self.place, run, &self.path("agent.log"))?;
        self.serves(&agent, &format!("http://{OUTSIDE}:9180/healthz"))?;
        agent.stop()?;
        let kept = std::fs::read_dir(state)?.count();
        ensure!(kept > 0, "nothing is remembered in {}", state.display());
        Ok(())
    }

    fn serves(&self, container: &Container, url: &str) -> Result<()> {
        let serves = wait_until(START_LIMIT, || self.place.get(url).is_some());
        ensure!(serves, "{url} does not respond:\n{}", container.output());
        Ok(())
    }
}

fn owned(path: &Path, (user, group): (u32, u32), mode: u32) -> Result<()> {
    chown(path, Some(user), Some(group))?;
    Ok(std::fs::set_permissions(path, Permissions::from_mode(mode))?)
}

fn text(file: &str) -> Result<String> {
    std::fs::read_to_string(source_dir().join("../deploy").join(file)).with_context(|| file.to_owned())
}

fn documents(file: &str) -> Result<Vec<Value>> {
    read(&text(file)?)
}

fn read(text: &str) -> Result<Vec<Value>> {
    let documents = yaml_serde::Deserializer::from_str(text);
    documents.map(|one| Ok(<Value as serde::Deserialize>::deserialize(one)?)).collect()
}

fn words(value: &Value) -> Vec<String> {
    value.as_sequence().into_iter().flatten().filter_map(|word| word.as_str().map(str::to_owned)).collect()
}

/// The archive's address is the cloud's own: the S3 server of the test takes its place.
fn cloud() -> (String, String) {
    ("AWS_ENDPOINT_URL".to_owned(), "http://minio:9000".to_owned())
}

fn store_image() -> Result<()> {
    let all = Surroundings::alone()?;
    let data = all.folder("data", (0, 0), 0o755)?;
    let volumes = vec![(data.clone(), "/etcd-data".to_owned())];
    // docker run -v DATA:/etcd-data eyrie
    let store = all.image.spawn(&all.place, &Run { volumes: volumes.clone(), ..Run::default() }, &all.path("log"))?;
    all.serves(&store, "http://127.0.0.1:2379/health")?;
    store.stop()?;
    ensure!(std::fs::read_dir(&data)?.count() > 0, "the data is not in the volume");

    // A service of the compose file, alone: its environment, and its health check.
    let compose = documents("store/compose.yaml")?.remove(0);
    let mut merged = compose["services"]["etcd-0"]["environment"].clone();
    merged.apply_merge()?;
    let mut environment = Vec::new();
    for (name, value) in merged.as_mapping().context("an environment")? {
        let name = name.as_str().context("a name")?;
        let value = value.as_str().context("a value")?;
        let value = if name == "ETCD_INITIAL_CLUSTER" { "etcd-0=http://etcd-0:2380" } else { value };
        environment.push((name.to_owned(), value.to_owned()));
    }
    let volumes = vec![(all.folder("data-0", (0, 0), 0o755)?, "/etcd-data".to_owned())];
    let run = Run { volumes, environment: environment.clone(), ..Run::default() };
    let store = all.image.spawn(&all.place, &run, &all.path("log"))?;
    all.serves(&store, &format!("http://{OUTSIDE}:2379/health"))?;
    let check = words(&compose["x-store"]["healthcheck"]["test"]);
    ensure!(check[0] == "CMD", "{check:?}");
    let command = check[1..].to_vec();
    let checked =
        all.image.run(&all.place, &Run { command, replaces_entrypoint: true, environment, ..Run::default() })?;
    ensure!(checked.status.success(), "{checked:?}");
    store.stop()?;

    // Commands by their names alone, as the entry point finds them.
    for (command, says) in [("version", "etcd"), ("etcdctl version", "etcdctl version"), ("--version", "etcd Version")]
    {
        let command = command.split(' ').map(str::to_owned).collect();
        let out = all.image.run(&all.place, &Run { command, ..Run::default() })?;
        ensure!(out.status.success() && String::from_utf8_lossy(&out.stdout).contains(says), "{says}: {out:?}");
    }
    Ok(())
}

fn agent_of_compose() -> Result<()> {
    let all = Surroundings::whole()?;
    let service = &documents("backup/compose.yaml")?.remove(0)["services"]["eyrie-agent"];
    let mut environment = vec![cloud()];
    for (name, value) in service["environment"].as_mapping().context("an environment")? {
        let name = name.as_str().context("a name")?;
        let value = value.as_str().context("a value")?;
        // ${NAME:?why} is the caller's
        let value = if value.starts_with("${") { "test" } else { value };
        environment.push((name.to_owned(), value.to_owned()));
    }
    let mut volumes = Vec::new();
    for volume in service["volumes"].as_sequence().context("volumes")? {
        volumes.push(match volume.as_str() {
            Some(named) => {
                let (name, to) = named.split_once(':').context("NAME:PATH")?;
                (all.folder(name, (0, 0), 0o755)?, to.to_owned())
            }
            None => {
                let from = volume["source"].as_str().context("a source")?;
                (
                    source_dir().join("../deploy/backup").join(from),
                    volume["target"].as_str().context("a target")?.to_owned(),
                )
            }
        });
    }
    for path in words(&service["tmpfs"]) {
        volumes.push((all.folder("tmpfs", (0, 0), 0o1777)?, path));
    }
    let read_only = service["read_only"].as_bool() == Some(true);
    let mut run = Run { command: words(&service["command"]), environment, volumes, read_only, ..Run::default() };
    run.environment.push(("EYRIE_ALLOW_UNENCRYPTED".into(), "true".into()));
    all.exec(&run, "touch /tmp/file")?;
    all.agent_works(&run, &all.path("eyrie-state"))
}

/// What a pod gets by its file: the user, the folders with the rights that Kubernetes gives them, the secret and the
/// configuration. `pod_name` also begins the names of its folders. A Secret has the files of the folder
/// `secret-NAME`, if that exists.
fn pod(all: &Surroundings, pod_name: &str, documents: &[Value], spec: &Value) -> Result<Run> {
    let container = &spec["containers"][0];
    let security = &spec["securityContext"];
    let number =
        |name: &str| security[name].as_u64().and_then(|n| u32::try_from(n).ok()).with_context(|| name.to_owned());
    let user = number("runAsUser")?;
    let group = number("runAsGroup")?;
    let group_of_volumes = number("fsGroup")?;
    ensure!(group == group_of_volumes, "the process is not in the group of its volumes");
    let config = documents.iter().find_map(|one| one["data"]["eyrie.yaml"].as_str());
    let mut volumes = Vec::new();
    for mount in container["volumeMounts"].as_sequence().context("volumeMounts")? {
        let name = mount["name"].as_str().context("a name")?;
        let volume = spec["volumes"].as_sequence().into_iter().flatten().find(|volume| volume["name"] == name);
        // A new volume belongs to root, and to the group of the pod.
        let folder = all.folder(&format!("{pod_name}-{name}").replace('/', "-"), (0, group_of_volumes), 0o2775)?;
        if name == "config" {
            std::fs::write(folder.join("eyrie.yaml"), format!("{}{UNENCRYPTED}", config.context("a ConfigMap")?))?;
        }
        if let Some(secret) = volume.map(|volume| &volume["secret"]).filter(|secret| !secret.is_null()) {
            // Kubernetes reads a leading zero as octal.
            let mode = secret["defaultMode"].as_str().context("defaultMode, in octal")?;
            let mode = u32::from_str_radix(mode, 8)?;
            let given = all.path(&format!("secret-{}", secret["secretName"].as_str().context("a secretName")?));
            let keys = ["milvus-access-key", "milvus-secret-key", "archive-access-key", "archive-secret-key"];
            for key in if given.exists() { &["tls.crt", "tls.key", "ca.crt"][..] } else { &keys } {
                std::fs::write(folder.join(key), std::fs::read(given.join(key)).unwrap_or("test".into()))?;
                owned(&folder.join(key), (0, group_of_volumes), mode)?;
            }
        }
        volumes.push((folder, mount["mountPath"].as_str().context("a mountPath")?.to_owned()));
    }
    let mut environment = vec![cloud()];
    environment.extend(variables(container, pod_name)?);
    Ok(Run {
        command: words(&container["command"]),
        replaces_entrypoint: true,
        environment,
        user: format!("{user}:{group}"),
        read_only: container["securityContext"]["readOnlyRootFilesystem"].as_bool() == Some(true),
        volumes,
    })
}

/// The variables of a container in a pod with this name, with references to earlier ones replaced.
fn variables(container: &Value, pod_name: &str) -> Result<Vec<(String, String)>> {
    let mut all: Vec<(String, String)> = Vec::new();
    for variable in container["env"].as_sequence().into_iter().flatten() {
        let name = variable["name"].as_str().context("the name of a variable")?;
        ensure!(all.iter().all(|(earlier, _)| earlier != name), "{name} is listed twice");
        let is_pod_name = variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name";
        let text = if is_pod_name { pod_name } else { variable["value"].as_str().with_context(|| name.to_owned())? };
        let text = all.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("$({name})"), value));
        all.push((name.to_owned(), text));
    }
    Ok(all)
}

fn pods() -> Result<()> {
    let all = Surroundings::whole()?;
    let file = "backup/kubernetes-agent.yaml";
    let objects = documents(file)?;
    let set = objects.iter().find(|one| one["kind"] == "StatefulSet").context("a StatefulSet")?;
    let run = pod(&all, file, &objects, &set["spec"]["template"]["spec"])?;
    all.exec(&run, "touch /tmp/file")?;
    all.agent_works(&run, &all.path("backup-kubernetes-agent.yaml-state"))?;

    // The jobs, one after the other, on the same archive: the agent is gone.
    let file = "backup/kubernetes-cronjob.yaml";
    let objects = documents(file)?;
    let jobs: Vec<&Value> = objects.iter().filter(|one| one["kind"] == "CronJob").collect();
    ensure!(jobs.len() == 3, "{} jobs", jobs.len());
    for job in jobs {
        let mut run = pod(&all, file, &objects, &job["spec"]["jobTemplate"]["spec"]["template"]["spec"])?;
        all.exec(&run, "touch /tmp/file")?;
        if run.command.iter().any(|word| word == "take") {
            // The agent ended a moment ago, and may only have fallen silent.
            run.command.push("--take-over".to_owned());
        }
        let out = all.image.run(&all.place, &run)?;
        ensure!(out.status.success(), "{:?}: {out:?}", run.command);
    }
    ensure!(std::fs::read_dir(all.path("backup-kubernetes-cronjob.yaml-state"))?.count() > 0, "nothing is remembered");
    Ok(())
}

/// Compares each object of a file with the schema of its kind, and names fields that no schema has. Objects of the Prometheus
/// operator have none there.
const COMPARE: &str = "\
import sys, yaml, kubernetes_validate
for one in yaml.safe_load_all(open(sys.argv[1])):
    if one and not one['apiVersion'].startswith('monitoring.coreos.com/'):
        kubernetes_validate.validate(one, '1.33', strict=True)
        print(one['kind'])
";

fn valid(objects: &Path) -> Result<()> {
    let python = peers::kubernetes()?.join("bin/python");
    let kinds = said(Command::new(python).args(["-c", COMPARE]).arg(objects))?;
    ensure!(!kinds.is_empty(), "{} has no objects", objects.display());
    Ok(())
}

/// What a program says; it has to end well.
fn said(command: &mut Command) -> Result<String> {
    let out = bounded(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()), START_LIMIT)?;
    ensure!(out.status.success(), "{command:?}: {}", String::from_utf8_lossy(&out.stderr));
    Ok(String::from_utf8(out.stdout)?)
}

/// The settings of a unit's service, each with all its values.
fn service(file: &str) -> Result<BTreeMap<String, Vec<String>>> {
    let text = text(file)?;
    let section = text.split("[Service]\n").nth(1).and_then(|rest| rest.split("\n[").next()).context("[Service]")?;
    let mut settings = BTreeMap::<String, Vec<String>>::new();
    for line in section.lines().filter(|line| !line.starts_with('#')) {
        let (name, value) = line.split_once('=').with_context(|| line.to_owned())?;
        settings.entry(name.to_owned()).or_default().push(value.to_owned());
    }
    Ok(settings)
}

/// A service as systemd starts it: its own user, the folders that it asks for, and copies of root's files that it alone can read.
fn of_unit(all: &Surroundings, name: &str, file: &str, credentials: &[(&str, &str)]) -> Result<Run> {
    let settings = service(file)?;
    let one = |setting: &str| settings.get(setting).and_then(|values| values.last()).cloned();
    ensure!(
        one("DynamicUser").as_deref() == Some("yes") && one("ProtectSystem").as_deref() == Some("strict"),
        "{name}"
    );
    let (uid, user) = DYNAMIC_USER;
    let mut run = Run { user: user.into(), read_only: true, replaces_entrypoint: true, ..Run::default() };
    for (setting, below) in [("StateDirectory", "/var/lib"), ("CacheDirectory", "/var/cache")] {
        if let Some(folder) = one(setting) {
            let path = all.folder(&format!("{name}-{setting}"), (uid, uid), 0o700)?;
            run.volumes.push((path, format!("{below}/{folder}")));
        }
    }
    let handed_over = format!("/run/credentials/{name}.service");
    let loaded = settings.get("LoadCredential").cloned().unwrap_or_default();
    let folder = all.folder(&format!("{name}-credentials"), (uid, uid), 0o500)?;
    for (credential, text) in credentials {
        let (id, _) = credential.split_once('_').unwrap_or((credential, ""));
        ensure!(loaded.iter().any(|load| load.starts_with(&format!("{id}:"))), "{credential} is not handed over");
        std::fs::write(folder.join(credential), text)?;
        owned(&folder.join(credential), (uid, uid), 0o400)?;
    }
    run.volumes.push((folder, handed_over.clone()));
    let environment = settings.get("Environment").cloned().unwrap_or_default();
    run.environment
        .extend(environment.iter().filter_map(|pair| pair.split_once('=')).map(|(k, v)| (k.into(), v.into())));
    let line = one("ExecStart").context("ExecStart")?.replace("${CREDENTIALS_DIRECTORY}", &handed_over);
    // The image has the program below /usr/local.
    run.command = line.replace("/usr/bin/", "/usr/local/bin/").split(' ').map(str::to_owned).collect();
    Ok(run)
}

fn units() -> Result<()> {
    let all = Surroundings::whole()?;
    let config = text("backup/eyrie.yaml")?
        .replace("!env MILVUS_ACCESS_KEY", "!file /run/credentials/eyrie-agent.service/secrets_access")
        .replace("!env MILVUS_SECRET_KEY", "!file /run/credentials/eyrie-agent.service/secrets_secret")
        .replace("!env ARCHIVE_", "!env AWS_")
        + UNENCRYPTED;
    let credentials = [("eyrie.yaml", &*config), ("secrets_access", "test"), ("secrets_secret", "test")];
    let mut agent = of_unit(&all, "eyrie-agent", "backup/eyrie-agent.service", &credentials)?;
    let keys = ["AWS_ACCESS_KEY", "AWS_SECRET_KEY"].map(|name| (name.to_owned(), "test".to_owned()));
    agent.environment.extend(keys.into_iter().chain([cloud()]));
    all.agent_works(&agent, &all.path("eyrie-agent-StateDirectory"))?;
    drop(all);

    let all = Surroundings::alone()?;
    let run = of_unit(&all, "eyrie", "store/eyrie.service", &[])?;
    for _ in 0..2 {
        let store = all.image.spawn(&all.place, &run, &all.path("log"))?;
        all.serves(&store, "http://127.0.0.1:2379/health")?;
        store.stop()?;
    }
    ensure!(all.path("eyrie-StateDirectory").join("data").is_dir(), "the data is not in the service's folder");
    Ok(())
}
