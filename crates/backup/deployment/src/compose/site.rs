//! Stops and starts the services of a project, and keeps the journal of its recovery beside its file.

use std::fs::File;
use std::path::{Path, PathBuf};

use eyrie_text::command_name;
use serde_json::{Value, json};

use super::container::{Container, docker};
use super::inner_store::InnerStore;
use super::{Compose, Project, Service, discover};
use crate::file::write_atomically;
use crate::init::Locations;
use crate::json::{fields, items, list_distinct, remove_fields, text};
use crate::limits::{AGENT_CATCH_UP, HEARTBEAT_EVERY, MILVUS_STOP_GRACE};
use crate::recover::task::{Member, Order, RECEIVED, Reply, StoreFormat, Task, WORKER_COMMAND};
use crate::recover::{
    Access, Counts, Heartbeat, Journal, Layout, Neighbor, Part, Progress, ProgressLine, QueueLayout, Replicas, Site,
    StoreLayout, StoreProcess, cluster_of,
};
use crate::{Error, ErrorKind, Result};
use eyrie_milvus_settings::{Overrides, Queue};

const JOURNAL_FILE: &str = "eyrie-recovery.json";
const WORKER_SERVICE: &str = "eyrie-recover";
/// The label of workers. Its value is the name of the project.
const RECOVERY_LABEL: &str = "io.eyrie.recovery-of";
/// Starts services, and leaves existing containers as they are.
const START: &[&str] = &["up", "--detach", "--no-deps", "--no-recreate"];
const ONE_MACHINE: &str = "a Compose project has only one machine";

/// A Compose project, with its backup agent.
#[derive(Debug)]
pub struct ComposeSite {
    compose: Compose,
    project: Project,
    agent: Service,
    layout: Layout,
    members: Vec<MemberData>,
    is_dry_run: bool,
    heartbeat: Heartbeat,
    /// Keeps other commands out, as long as it is open.
    _lock: File,
}

/// Where a member has its data.
#[derive(Debug, Clone)]
struct MemberData {
    /// The entry of `volumes` for a worker.
    mount: Value,
    /// Present if it is on no volume.
    inner: Option<InnerStore>,
}

impl ComposeSite {
    /// Finds the project's Milvus.
    ///
    /// # Errors
    /// Milvus or its agent is not in the project, or another command works on it.
    pub fn open(mut compose: Compose) -> Result<Self> {
        let project = discover(&mut compose, &Overrides::default())?;
        let Some(agent) = project.agent.clone() else {
            let cause = format!("{} has no backup agent, so the archive's address is unknown", project.name);
            return Err(Error::new(ErrorKind::NotFound, cause).advise(concat!(
                "run `",
                command_name!("init"),
                "` with the same flag for Milvus, and with the existing --archive"
            )));
        };
        let lock = File::open(&compose.folder).map_err(|error| local("open", &compose.folder, error))?;
        if matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
            return Err(Error::new(
                ErrorKind::Failed,
                concat!("another `", command_name!("recover"), "` is running on this project"),
            )
            .advise("wait until that command has finished"));
        }

        let front = &project.milvus[0];
        if front.container.as_ref().is_some_and(Container::is_removed_at_stop) {
            return Err(Error::unsupported(
                "Milvus's container was started with --rm, so stopping the container would remove it",
            )
            .safe("Nothing was changed")
            .advise(
                "check that Milvus's data is on volumes, start the container again without --rm, and run this command \
                 again",
            ));
        }
        let store = read_store(&compose, &project, &agent);
        let members = store.as_ref().map(|(_, members)| members.clone()).unwrap_or_default();
        let is_created_again = front.container.is_none()
            || project.settings.etcd.embedded_dir.is_some() && members.iter().any(|member| member.inner.is_some());
        let version = if is_created_again { check_files(&compose, &project)? } else { project.version.clone() };

        let layout = Layout {
            name: project.name.clone(),
            root: project.settings.etcd.root_path.clone(),
            version,
            topic_prefix: project.settings.topic_prefix.clone(),
            woodpecker_prefix: Some(project.settings.woodpecker_prefix.clone()),
            locations: project.record.list_accepted(&project.settings),
            address: front.reach(project.settings.port).ok().map(|(host, port)| format!("{host}:{port}")),
            store: store.map(|(store, _)| store),
            is_embedded: project.settings.etcd.embedded_dir.is_some(),
            queue: match &project.settings.queue {
                Queue::Rocksmq { path } if front.shared_mount(path).is_some() => QueueLayout::Rocksmq(path.clone()),
                Queue::Rocksmq { .. } if front.container.is_none() => QueueLayout::Temporary,
                _ => QueueLayout::external(&project.settings),
            },
            replicas: Replicas::new(),
            one_worker_because: Some(ONE_MACHINE),
            status_command: match compose.is_single {
                true => docker().command_line(&["logs", "--tail=20", &project.name]),
                false => compose.tool().command_line(&["logs", "--tail=20"]),
            },
        };
        let heartbeat = Heartbeat::default();
        Ok(Self { compose, project, agent, layout, members, is_dry_run: false, heartbeat, _lock: lock })
    }

    /// From now on, the examination starts no service. If one that Milvus depends on is stopped, returns how to start it.
    ///
    /// # Errors
    /// Compose does not respond.
    pub fn begin_dry_run(&mut self) -> Result<Option<String>> {
        self.is_dry_run = true;

        let stopped = self.list_stopped_dependencies()?;
        let names = stopped.join(", ");
        let command = self.compose.tool().command_line(&[START, stopped.as_slice()].concat());
        Ok((!stopped.is_empty()).then(|| {
            format!("start the stopped services that Milvus depends on ({names}), since a dry run starts nothing: `{command}`")
        }))
    }

    /// The data directory of a member, if it is on no volume, and so is lost whenever its container is replaced.
    pub fn find_data_without_volume(&self) -> Option<&str> {
        self.members.iter().find(|member| member.inner.is_some()).map(|member| text(&member.mount["target"]))
    }

    /// The container of a part that Compose does not know.
    fn single_container(&self, part: Part) -> Option<&str> {
        (self.compose.is_single && part == Part::Milvus).then_some(self.project.name.as_str())
    }

    fn names(&self, part: Part) -> Vec<&str> {
        let services = match part {
            Part::Milvus => &self.project.milvus[..],
            Part::Agent => self.project.agent.as_slice(),
            Part::Store => &self.project.store[..],
        };
        services.iter().map(|service| service.name.as_str()).collect()
    }

    /// Runs a command of Compose on some services. With none, Compose would apply it to all.
    fn run_on(&self, command: &[&str], services: &[&str]) -> Result<String> {
        if services.is_empty() {
            return Ok(String::new());
        }
        self.compose.tool().run(&[command, &["--"], services].concat())
    }

    /// The services that Milvus depends on except the store, such as `MinIO`.
    fn list_dependencies(&self) -> Vec<&str> {
        let own = [Part::Milvus, Part::Agent, Part::Store].map(|part| self.names(part)).concat();
        let all = self.project.milvus.iter().flat_map(|service| list_lasting_dependencies(&service.definition));
        all.filter(|name| !own.contains(name)).collect()
    }

    fn list_stopped_dependencies(&self) -> Result<Vec<&str>> {
        let mut stopped = Vec::new();
        for name in self.list_dependencies() {
            if !stopped.contains(&name) && self.run_on(&["ps", "--quiet"], &[name])?.trim().is_empty() {
                stopped.push(name);
            }
        }
        Ok(stopped)
    }

    fn run_container(&self, access: Access, order: &Order, progress: Progress<'_>) -> Result<Reply> {
        let name = format!(".{WORKER_SERVICE}.json");
        let path = self.compose.folder.join(&name);
        let mut service = self.worker_service(access);
        if order.task.has_private_reply() {
            service["logging"] = json!({"driver": "none"});
        }
        write_json(&self.compose.folder, &name, &json!({"services": {WORKER_SERVICE: service}}))?;

        let tool = self.compose.tool().with([Path::new("--file"), &path]);
        let args = ["run", "--rm", "--no-TTY", "--no-deps", WORKER_SERVICE];
        let mut has_order = false;
        let show = |line: &str| {
            if has_order {
                progress(
                    Counts::parse(line).map_or_else(|| ProgressLine::Detail(line.to_owned()), ProgressLine::Counts),
                );
            }
            has_order |= line == RECEIVED;
        };
        let folder = &self.compose.folder;
        // a lasting failure shows at the end of the step
        let store = |journal: &Journal| drop(write_json(folder, JOURNAL_FILE, &json!(journal)));
        let run = || tool.stream(&args, format!("{}\n", json!(order)).as_bytes(), show);
        let output = self.heartbeat.during(HEARTBEAT_EVERY, store, run);
        let _ = std::fs::remove_file(&path);

        let output = output?;
        Reply::find(&output.stdout).ok_or_else(|| {
            Error::new(ErrorKind::Failed, format!("the worker returned no result: {}", output.error_summary()))
                .advise("check that the agent's image has this release of eyrie; then run this command again")
        })
    }

    /// The agent's service with another command, and with the volumes that a task needs.
    fn worker_service(&self, access: Access) -> Value {
        let mut added: Vec<Value> = match access {
            Access::Archive => Vec::new(),
            Access::ReadMilvus | Access::WriteMilvus => milvus_mounts(&self.project),
            Access::ReadMember(index) | Access::WriteMember(index) => {
                let mut mount = self.members[index].mount.clone();
                mount["target"] = StoreLayout::MOUNT.into();
                vec![mount]
            }
        };
        for mount in &mut added {
            mount["read_only"] = matches!(access, Access::ReadMilvus | Access::ReadMember(_)).into();
        }

        let mut service = derive_service(&self.agent, &added, !matches!(access, Access::Archive | Access::ReadMilvus));
        service["entrypoint"] = json!(WORKER_COMMAND[..1]);
        service["command"] = json!(WORKER_COMMAND[1..]);
        service["labels"] = json!({RECOVERY_LABEL: self.project.name});
        service
    }
}

impl Site for ComposeSite {
    fn layout(&self) -> &Layout {
        &self.layout
    }

    fn read_journal(&mut self) -> Result<Option<Journal>> {
        let path = self.compose.folder.join(JOURNAL_FILE);
        match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|error| {
                local("read the unfinished recovery in", &path, error).advise(
                    "use the release of eyrie that started the recovery; or delete that file, and add --at latest",
                )
            }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(local("read", &path, error)),
        }
    }

    fn write_journal(&mut self, journal: &Journal) -> Result<()> {
        write_json(&self.compose.folder, JOURNAL_FILE, &json!(journal))?;
        self.heartbeat = Heartbeat::of(journal);
        Ok(())
    }

    fn delete_journal(&mut self) -> Result<()> {
        self.heartbeat = Heartbeat::default();
        let path = self.compose.folder.join(JOURNAL_FILE);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(local("delete", &path, error)),
            _ => Ok(()),
        }
    }

    fn is_started(&self, part: Part) -> Result<bool> {
        let Some(name) = self.single_container(part) else {
            return Ok(!self.run_on(&["ps", "--quiet"], &self.names(part))?.trim().is_empty());
        };
        let missing = || Error::new(ErrorKind::NotFound, format!("cannot inspect the container {name}"));
        Container::inspect(&[name])?.first().map(Container::is_running).ok_or_else(missing)
    }

    fn advise_pause(&self, _: Part) -> String {
        "pause the program that starts the container, such as systemd, Portainer or Watchtower, and run this command \
         again"
            .into()
    }

    fn stop(&mut self, part: Part) -> Result<()> {
        let grace = MILVUS_STOP_GRACE.as_secs().to_string();
        if let Some(name) = self.single_container(part) {
            return docker().run(&["stop", "-t", &grace, "--", name]).map(drop);
        }
        if part == Part::Agent && self.is_started(part)? {
            std::thread::sleep(AGENT_CATCH_UP);
        }
        let grace = format!("--timeout={grace}");
        let command = if part == Part::Milvus { vec!["stop", grace.as_str()] } else { vec!["stop"] };
        self.run_on(&command, &self.names(part)).map(drop)
    }

    fn start(&mut self, part: Part, _replicas: &Replicas) -> Result<()> {
        if let Some(name) = self.single_container(part) {
            return docker().run(&["start", "--", name]).map(drop);
        }
        if part != Part::Agent {
            // The plan was made for these containers, whatever the files say now.
            return self.run_on(START, &self.names(part)).map(drop);
        }
        if self.is_started(part)? {
            // Its mounts may be those of folders that were deleted.
            self.run_on(&["stop"], &self.names(part))?;
        }
        self.run_on(&["up", "--detach", "--no-deps"], &self.names(part)).map(drop)
    }

    fn end_workers(&mut self) -> Result<()> {
        let docker = docker();
        let filter = format!("--filter=label={RECOVERY_LABEL}={}", self.project.name);
        let list = || docker.run(&["ps", "--all", "--quiet", &filter]);
        for container in list()?.split_whitespace() {
            // A worker that has just ended removes itself.
            if let Err(error) = docker.run(&["rm", "--force", container])
                && list()?.contains(container)
            {
                return Err(error);
            }
        }
        Ok(())
    }

    fn has_volume(&self, member: usize) -> Result<bool> {
        // Compose creates what is missing, and the folder may be on the host of a remote engine.
        Ok(member < self.members.len())
    }

    fn neighbors(&self, _named: Option<&str>) -> Result<Vec<Neighbor>> {
        Ok(Vec::new())
    }

    fn run_workers(&mut self, _: &[Order], _: Progress<'_>) -> Result<Vec<Reply>> {
        Err(Error::unsupported(ONE_MACHINE).advise("add --start-over, and remove --workers"))
    }

    fn run_worker(&mut self, access: Access, _: Option<&str>, order: &Order, progress: Progress<'_>) -> Result<Reply> {
        // After `docker compose down`, only a running object store can tell whether its bucket is lost.
        let examines_for_run = !self.is_dry_run && matches!(&order.task, Task::Examine(point) if !point.is_rehearsal);
        if examines_for_run && let stopped @ [_, ..] = &self.list_stopped_dependencies()?[..] {
            let names = stopped.join(", ");
            progress(ProgressLine::Detail(format!("starting the stopped services that Milvus depends on: {names}")));
        }
        if access == Access::WriteMilvus || examines_for_run {
            self.run_on(START, &self.list_dependencies())?;
        }
        let inner = match access {
            Access::ReadMember(index) | Access::WriteMember(index) => self.members[index].inner.as_ref(),
            Access::Archive | Access::ReadMilvus | Access::WriteMilvus => None,
        };
        let run = || self.run_container(access, order, progress);
        let Some(inner) = inner else { return run() };
        let Task::RestoreMember { label, .. } = &order.task else { return inner.inspect(&self.compose, run) };

        let mut reply = Reply { eyrie_recover: Ok(Value::Null) };
        let kept = inner.replace(&self.compose, label, || {
            reply = run()?;
            Ok(reply.eyrie_recover.is_ok())
        })?;
        if let Ok(written) = &mut reply.eyrie_recover {
            written["moved"] = json!(Vec::from_iter(kept));
        }
        Ok(reply)
    }
}

/// A container that is created from the files must not lose what a variable of the shell has set. Returns its release.
fn check_files(compose: &Compose, project: &Project) -> Result<Option<String>> {
    let of_files = super::discover::read_by_files(compose, project)?;
    let new = of_files.as_ref().unwrap_or(project);
    let moved = Locations::of(&project.settings).compare(&Locations::of(&new.settings)).into_iter().next();
    let cause = match moved {
        Some(moved) => {
            format!("Milvus has {} as its `{}`, but the Compose files specify {}", moved.own, moved.key, moved.other)
        }
        None if (project.record.requires_login || project.settings.requires_login) && !new.settings.requires_login => {
            "Milvus required authentication, but the Compose files would start Milvus without authentication".to_owned()
        }
        None => return Ok(new.version.clone()),
    };
    Err(Error::unsupported(cause).safe("Nothing was changed").advise(concat!(
        "set the environment variables that the project was started with. If the change is intended, start Milvus \
         with the new settings, and run `",
        command_name!("init"),
        "` again"
    )))
}

/// The members with the places of their data, or why that cannot be replaced.
fn read_store(compose: &Compose, project: &Project, agent: &Service) -> Result<(StoreLayout, Vec<MemberData>)> {
    if let Some(service) = &project.bucket_on_store {
        return Err(Error::unsupported(format!(
            "Milvus's bucket needs the service {service}, which uses the same etcd, so that etcd must not be stopped \
             or replaced. Give Milvus an etcd of its own"
        )));
    }

    let mut format = StoreFormat::Etcd;
    let mut found: Vec<(Member, &Service)> = Vec::new();
    if let Some(data_dir) = &project.settings.etcd.embedded_dir {
        let front = &project.milvus[0];
        let data_dir: PathBuf = Path::new(front.working_dir()).join(data_dir).components().collect();
        found.push((Member::embedded(&data_dir.display().to_string()), front));
    }
    for service in &project.store {
        let image = text(&service.definition["image"]).to_owned();
        let process = StoreProcess { image, command: service.command(), variables: service.variables() };
        if process.listed_count() > project.store.len() {
            return Err(Error::unsupported("Milvus's etcd.endpoints does not list all etcd members"));
        }
        format = process.format(text(&agent.definition["image"]));
        found.push((process.member(format)?, service));
    }
    if found.is_empty() {
        return Err(Error::unsupported("etcd is not a service of this Compose project"));
    }

    let locate = |(member, service): &(Member, &Service)| match service.shared_mount(&member.data_dir) {
        Some(mount) => Ok(MemberData { mount: mount.clone(), inner: None }),
        None => InnerStore::new(compose, service, &member.data_dir)
            .map(|inner| MemberData { mount: inner.mount(), inner: Some(inner) }),
    };
    let data: Vec<MemberData> = found.iter().map(locate).collect::<Result<_>>()?;
    let members: Vec<Member> = found.into_iter().map(|(member, _)| member).collect();
    cluster_of(&members)?;
    let mount_paths = data.iter().map(|data| text(&data.mount["target"]).to_owned()).collect();
    Ok((StoreLayout { members, mount_paths, format }, data))
}

/// The agent's service without its command, for a container that runs once. `added` replaces mounts with the same target.
pub(super) fn derive_service(agent: &Service, added: &[Value], is_root: bool) -> Value {
    let mut service = agent.definition.clone();
    remove_fields(
        &mut service,
        &["container_name", "ports", "restart", "healthcheck", "depends_on", "profiles", "command"],
    );
    if is_root {
        // Root can read the agent's secrets, and give new files to the owner of their folder.
        remove_fields(&mut service, &["cap_drop"]);
        service["user"] = "0:0".into();
    }
    let kept =
        items(&service["volumes"]).iter().filter(|mount| !added.iter().any(|new| new["target"] == mount["target"]));
    service["volumes"] = kept.chain(added).cloned().collect();
    service
}

/// The mounts of Milvus that have its queue and its objects.
pub(super) fn milvus_mounts(project: &Project) -> Vec<Value> {
    let paths = project.settings.list_data_paths();
    list_distinct(paths.iter().filter_map(|path| project.milvus[0].shared_mount(path)).cloned())
}

fn write_json(folder: &Path, name: &str, content: &Value) -> Result<()> {
    let path = folder.join(name);
    write_atomically(&path, content.to_string().as_bytes()).map_err(|error| local("write", &path, error))
}

fn local(doing: &str, path: &Path, cause: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::of_file(doing, path, cause).advise("check the permissions of that folder")
}

/// The services that must be running for a service. One that runs once is meant to be stopped.
pub(super) fn list_lasting_dependencies(service: &Value) -> impl Iterator<Item = &str> {
    let lasting =
        fields(&service["depends_on"]).filter(|(_, one)| one["condition"] != "service_completed_successfully");
    lasting.map(|(name, _)| name.as_str())
}
