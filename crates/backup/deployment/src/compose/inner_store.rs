//! Replaces the data of a member that is on no volume, by copies out of its container and into a new one.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::container::docker;
use super::{Compose, Service};
use crate::{Error, ErrorKind, Result};

/// A member whose data directory is in its container.
#[derive(Debug, Clone)]
pub(super) struct InnerStore {
    service: String,
    data_dir: String,
    /// The folder of the host that stands for the data directory while a worker runs.
    copy: PathBuf,
}

impl InnerStore {
    /// Fails with the reason if its data cannot be replaced.
    pub(super) fn new(compose: &Compose, service: &Service, data_dir: &str) -> Result<Self> {
        let user = service.definition["user"].as_str().and_then(|user| user.split(':').next());
        // a copy into a container belongs to root
        if compose.is_single || user.is_some_and(|user| !["root", "0"].contains(&user)) {
            return Err(Error::unsupported(format!(
                "etcd's data directory, {data_dir}, is not on a named volume or in a mounted folder of the host"
            )));
        }
        let copy = compose.folder.join(format!("eyrie-data-of-{}", service.name));
        Ok(Self { service: service.name.clone(), data_dir: data_dir.to_owned(), copy })
    }

    /// The entry of `volumes` for a worker.
    pub(super) fn mount(&self) -> Value {
        json!({"type": "bind", "source": self.copy.display().to_string().replace('$', "$$"), "target": self.data_dir})
    }

    /// Gives a worker the present data to look at.
    pub(super) fn inspect<T>(&self, compose: &Compose, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.copy_out(compose)?;
        let result = work();
        remove(&self.copy).and(result)
    }

    /// Keeps the present data, lets a worker write new data, and puts that into a new container. `work` returns whether
    /// it has succeeded. Returns the folder with the previous data, if there was any.
    pub(super) fn replace(
        &self,
        compose: &Compose,
        label: &str,
        work: impl FnOnce() -> Result<bool>,
    ) -> Result<Option<PathBuf>> {
        let kept = self.copy.with_file_name(format!("eyrie-data-of-{}.{label}", self.service));
        if !kept.exists() {
            self.copy_out(compose)?;
            std::fs::rename(&self.copy, &kept).map_err(|error| failed("create", &kept, error))?;
            // the container is removed next
            crate::Tool::new("sync").with([Path::new("--file-system"), &kept]).run(&[])?;
        }
        create_empty(&self.copy)?;

        if work()? {
            // a copy cannot delete the old files
            let create =
                ["up", "--no-start", "--no-deps", "--force-recreate", "--renew-anon-volumes", "--", &self.service];
            compose.tool().run(&create)?;
            let container = self.find_container(compose)?.unwrap_or_default();
            docker().run(&["cp", &format!("{}/.", self.copy.display()), &format!("{container}:{}", self.data_dir)])?;
        }
        remove(&self.copy)?;
        Ok(std::fs::read_dir(&kept).is_ok_and(|mut entries| entries.next().is_some()).then_some(kept))
    }

    fn copy_out(&self, compose: &Compose) -> Result<()> {
        create_empty(&self.copy)?;
        let Some(container) = self.find_container(compose)? else { return Ok(()) };
        let source = format!("{container}:{}/.", self.data_dir);
        let copied = docker().output(&["cp", &source, &self.copy.display().to_string()], b"")?;
        let cause = copied.error_summary();
        let is_absent = ["could not find the file", "no such file", "no such container:path"];
        if copied.code == Some(0) || is_absent.iter().any(|words| cause.to_lowercase().contains(words)) {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::Tool,
            format!("cannot copy {} out of the container of {}: {cause}", self.data_dir, self.service),
        ))
    }

    fn find_container(&self, compose: &Compose) -> Result<Option<String>> {
        let listed = compose.tool().run(&["ps", "--all", "--quiet", "--", &self.service])?;
        Ok(listed.split_whitespace().next().map(str::to_owned))
    }
}

fn create_empty(folder: &Path) -> Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    remove(folder)?;
    std::fs::DirBuilder::new().mode(0o700).create(folder).map_err(|error| failed("create", folder, error))
}

fn remove(folder: &Path) -> Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(failed("delete", folder, error)),
        _ => Ok(()),
    }
}

fn failed(verb: &str, path: &Path, error: std::io::Error) -> Error {
    Error::of_file(verb, path, error).advise("check the permissions of that folder, and run this command again")
}
