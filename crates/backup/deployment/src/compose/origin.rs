//! Finds out how a project was started: from the labels of its containers, or else from what `init` has remembered.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::AGENT_FILE;
use super::container::{Container, docker};
use crate::init::AgentFolder;
use crate::{AGENT_NAME, Error, ErrorKind, Result, Tool};

/// The names that Compose looks for. It also reads the file with `.override` before the ending.
const DEFAULT_STEMS: [&str; 2] = ["compose", "docker-compose"];

/// The flags with which a project was started. Paths are relative to the folder of its first file, if they are in it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    pub(super) name: Option<String>,
    pub(super) files: Vec<PathBuf>,
    pub(super) directory: Option<PathBuf>,
    pub(super) env_files: Vec<PathBuf>,
    pub(super) profiles: Vec<String>,
}

/// Calls `docker compose` for one project.
#[derive(Debug, Clone)]
pub struct Compose {
    /// Where the agent's files are.
    pub(crate) folder: PathBuf,
    pub(super) origin: Origin,
    /// The project's containers.
    pub(super) containers: Vec<Container>,
    /// Whether Milvus is the first of them, and was started without Compose. The project then has only the agent.
    pub(super) is_single: bool,
}

impl Compose {
    /// The project that was started with the first of these files, of which there is at least one.
    ///
    /// # Errors
    /// Docker does not respond, or several projects with a Milvus use that file.
    pub fn find(files: &[PathBuf]) -> Result<Self> {
        let files = files.iter().map(|file| absolute(file)).collect::<Result<Vec<_>>>()?;
        // `--print` needs no engine, and every other use fails at its next call
        let all = Container::list_of_projects().unwrap_or_default();
        let wanted = std::env::var("COMPOSE_PROJECT_NAME").ok().filter(|name| !name.is_empty());
        Self::choose(&files, all, wanted.as_deref())
    }

    /// The project of a container, or one beside it if it was started without Compose.
    ///
    /// # Errors
    /// There is no such container.
    pub fn of_container(name: &str) -> Result<Self> {
        let all = Container::list_of_projects()?;
        let Some(container) = Container::inspect(&[name])?.pop() else {
            return Err(Error::new(
                ErrorKind::NotFound,
                format!("there is no container {}", eyrie_text::printable(name)),
            )
            .advise(
                "list the containers with `docker ps --all`. If Milvus's container was removed, start it again as \
                 before",
            ));
        };
        if let Some(first) = container.list_paths("project.config_files").first() {
            return Self::choose(std::slice::from_ref(first), all, Some(container.label("project")));
        }

        let project = name_project_of(container.name());
        let agent = all.iter().find(|one| one.label("project") == project && one.label("service") == AGENT_NAME);
        let known = agent.and_then(|agent| agent.list_paths("project.working_dir").pop()).filter(|path| path.is_dir());
        let folder = known.map_or_else(|| absolute(Path::new(".")), Ok)?;
        let origin = Origin { name: Some(project), ..Origin::default() };
        Ok(Self { folder, origin, containers: vec![container], is_single: true })
    }

    /// The project whose agent `init` has installed in this folder, if any.
    ///
    /// # Errors
    /// Docker does not respond, or nothing says which Milvus belongs to that agent.
    pub fn of_folder(folder: &Path) -> Result<Option<Self>> {
        let folder = absolute(folder)?;
        if !folder.join(AGENT_FILE).exists() {
            return Ok(None);
        }
        if let Some(file) = AgentFolder::inside(&folder).read_record().project.unwrap_or_default().files.first() {
            return Self::find(&[folder.join(file)]).map(Some);
        }

        // Milvus is a single container, or the agent is of a release that has remembered no files.
        let is_here = |one: &&Container| one.list_paths("project.working_dir").iter().any(|dir| is_same(dir, &folder));
        let all = Container::list_of_projects()?;
        let agent = all.iter().filter(is_here).find(|one| one.label("service") == AGENT_NAME);
        let project = agent.map(|agent| agent.label("project"));
        let names = docker().run(&["ps", "--all", "--format", "{{.Names}}"])?;
        let single = names.lines().map(str::trim).find(|name| project == Some(name_project_of(name).as_str()));
        let of_project = all.iter().find(|one| one.is_milvus() && project == Some(one.label("project")));
        let Some(name) = single.or(of_project.map(Container::name)) else {
            let cause = format!("the Milvus of the agent in {} was not found", folder.display());
            return Err(Error::new(ErrorKind::NotFound, cause).advise("pass --compose FILE, or --container NAME"));
        };
        Self::of_container(name).map(Some)
    }

    pub(crate) fn choose(files: &[PathBuf], mut all: Vec<Container>, wanted: Option<&str>) -> Result<Self> {
        let folder = files[0].parent().unwrap_or(Path::new("/")).to_owned();
        let uses_file =
            |one: &Container| one.list_paths("project.config_files").iter().any(|file| is_same(file, &files[0]));
        let is_wanted = |one: &Container| wanted.is_none_or(|name| one.label("project") == name);
        let mut found: Vec<&Container> = all.iter().filter(|one| uses_file(one) && is_wanted(one)).collect();
        let remembered = AgentFolder::inside(&folder).read_record().project.filter(|origin| {
            origin.files.iter().any(|file| is_same(&folder.join(file), &files[0]))
                && wanted.is_none_or(|name| origin.name.as_deref() == Some(name))
        });

        // The labels of the others may be older, or include files that Milvus was not started with.
        found.retain(|one| one.is_milvus());
        if found.iter().any(|one| one.is_running()) {
            found.retain(|one| one.is_running());
        }
        if let Some(name) = remembered.as_ref().and_then(|origin| origin.name.as_deref()) {
            // the agent's files belong to that project, also while only another one has containers
            found.retain(|one| one.label("project") == name);
        }
        if let Some(other) = found.iter().find(|one| one.label("project") != found[0].label("project")) {
            let names = eyrie_text::printable(format!("{} and {}", found[0].label("project"), other.label("project")));
            return Err(Error::unsupported(format!("the projects {names} both have a Milvus from this file"))
                .advise("set the environment variable COMPOSE_PROJECT_NAME to one of these projects"));
        }

        let mut origin = match (found.first(), remembered) {
            (Some(milvus), _) => Origin::of(milvus),
            (None, Some(remembered)) => remembered,
            (None, None) => Origin { files: with_override(files), ..Origin::default() },
        };
        origin.complete(&folder, files)?;
        all.retain(|one| origin.name.as_deref().is_none_or(|name| one.label("project") == name));
        Ok(Self { folder, origin, containers: all, is_single: false })
    }

    /// `docker compose` with the flags for the project, and with [`AGENT_FILE`] once that exists.
    pub(crate) fn tool(&self) -> Tool {
        let Origin { name, files, directory, env_files, profiles } = &self.origin;
        let flag = |name: &str, path: &PathBuf| format!("--{name}={}", self.folder.join(path).display());
        let agent_file = Some(PathBuf::from(AGENT_FILE)).filter(|file| self.folder.join(file).exists());
        let flags = (name.iter().map(|name| format!("--project-name={name}")))
            .chain(directory.iter().map(|path| flag("project-directory", path)))
            .chain(env_files.iter().map(|path| flag("env-file", path)))
            .chain(profiles.iter().map(|name| format!("--profile={name}")))
            .chain(files.iter().chain(&agent_file).map(|path| flag("file", path)));
        docker().with(["compose"]).with(flags)
    }

    /// An entry of the folder with the agent's files, as a file of the project names it.
    pub(crate) fn name_beside(&self, name: &str) -> String {
        let first = self.origin.files.first().and_then(|file| file.parent());
        if self.origin.directory.is_none() && first.is_none_or(|parent| parent == Path::new("")) {
            return format!("./{name}");
        }
        self.folder.join(name).display().to_string().replace('$', "$$")
    }

    /// `None` for a single container.
    pub(crate) fn origin(&self) -> Option<&Origin> {
        (!self.is_single).then_some(&self.origin)
    }
}

impl Origin {
    fn of(container: &Container) -> Self {
        let files = container.list_paths("project.config_files");
        let directory = container.list_paths("project.working_dir").pop();
        Self {
            name: Some(container.label("project").to_owned()),
            directory: directory.filter(|directory| files.first().and_then(|file| file.parent()) != Some(directory)),
            env_files: container.list_paths("project.environment_file"),
            profiles: Vec::new(),
            files,
        }
    }

    /// Adds the files that the user has named, and leaves out the agent's.
    fn complete(&mut self, folder: &Path, named: &[PathBuf]) -> Result<()> {
        let is_known = |file: &PathBuf| self.files.iter().any(|known| is_same(&folder.join(known), file));
        self.files.extend(named.iter().filter(|file| !is_known(file)).cloned().collect::<Vec<_>>());
        self.files.retain(|file| !file.ends_with(AGENT_FILE));
        self.env_files.retain(|file| folder.join(file).exists());
        for path in self.files.iter_mut().chain(&mut self.env_files) {
            *path = path.strip_prefix(folder).unwrap_or(path).to_owned();
        }

        let is_lost = |file: &&PathBuf| !folder.join(file).exists() && !named.contains(&folder.join(file));
        let Some(lost) = self.files.iter().find(is_lost) else { return Ok(()) };
        let cause = format!("the project was started with {}, which does not exist", folder.join(lost).display());
        Err(Error::new(ErrorKind::NotFound, cause)
            .advise("restore that file. If the file is no longer needed, create it with the one line `services: {}`"))
    }
}

/// The project of the agent of a container that was started without Compose.
fn name_project_of(container: &str) -> String {
    format!("eyrie-{}", container.to_lowercase().replace('.', "-"))
}

/// Adds the file that Compose reads without being told.
fn with_override(files: &[PathBuf]) -> Vec<PathBuf> {
    let stem = files[0].file_stem().and_then(|stem| stem.to_str()).filter(|stem| DEFAULT_STEMS.contains(stem));
    let names = stem.into_iter().flat_map(|stem| ["yml", "yaml"].map(|ending| format!("{stem}.override.{ending}")));
    let found = names.map(|name| files[0].with_file_name(name)).find(|file| file.exists());
    let has_own = files.iter().skip(1).any(|file| !file.ends_with(AGENT_FILE));
    files.iter().cloned().chain(found.filter(|_| !has_own)).collect()
}

fn is_same(first: &Path, second: &Path) -> bool {
    first == second || first.canonicalize().is_ok_and(|first| second.canonicalize().is_ok_and(|second| first == second))
}

fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path)
        .map_err(|error| Error::caused(ErrorKind::NotFound, &format!("cannot find {}", path.display()), error))
}
