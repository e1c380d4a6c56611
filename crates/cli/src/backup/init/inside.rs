//! The steps of `init` that run where the agent runs. Each reads a [`Request`] and prints a [`Response`], as JSON.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;

use eyrie_agent::init::archive::CA_FILE;
use eyrie_agent::init::{Checks, Findings, run_checks};
use eyrie_agent::limits::INIT_CONNECTION_LIMIT;
use eyrie_archive::config::Config;
use eyrie_archive::scratch::{create_temporary, nameless};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_deployment::Output;
use eyrie_deployment::init::config::IDENTITY;
use eyrie_deployment::init::{AgentFiles, Secrets, Site};
use eyrie_deployment::recover::task::Rehearsed;
use eyrie_object_storage::crypto::Identities;
use eyrie_text::{ArchiveFlags, command_name};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::invalid;
use crate::backup::settings::open_archive;
use crate::backup::{DONE, Exit, refused};
use crate::output::out;

#[derive(Clone, Copy, clap::ValueEnum)]
pub(super) enum Step {
    /// Checks etcd, objects, queue and archive, and creates the archive's bucket.
    Check,
    /// Reads the agent's `/status`.
    Status,
    /// Plans a recovery of a Milvus without containers.
    Rehearse,
}

#[derive(Serialize, Deserialize)]
struct Request {
    config: String,
    /// The folder in which `config` expects `secrets`. It need not exist.
    folder: PathBuf,
    secrets: Secrets,
    #[serde(default)]
    checks: Checks,
}

#[derive(Serialize, Deserialize)]
enum Response<T> {
    Done(T),
    Failed { what: String, next: String },
}

/// Runs the checks in the running agent's container, or in a temporary one.
pub(super) fn check(site: &dyn Site, files: &AgentFiles, checks: Checks) -> eyrie_deployment::Result<Findings> {
    let args = ["backup", "init", "--inside=check"];
    let request = request(site, files, checks);
    parse(&if checks.in_agent { site.eyrie().output(&args, &request)? } else { site.run_temporary(&args, &request)? })
}

/// The `/status` at the agent's address, with `has_queue` and `expected_backup_id`.
pub(super) fn status(site: &dyn Site, files: &AgentFiles) -> eyrie_deployment::Result<Value> {
    parse(&site.eyrie().output(&["backup", "init", "--inside=status"], &request(site, files, Checks::default()))?)
}

/// Plans the recovery of a Milvus without containers.
pub(super) fn rehearse(site: &dyn Site, files: &AgentFiles) -> eyrie_deployment::Result<Rehearsed> {
    parse(&site.eyrie().output(&["backup", "init", "--inside=rehearse"], &request(site, files, Checks::default()))?)
}

fn request(site: &dyn Site, files: &AgentFiles, checks: Checks) -> Vec<u8> {
    let config = files.config.clone();
    let secrets = files.secrets.clone();
    serde_json::to_vec(&Request { config, folder: site.layout().secrets.clone(), secrets, checks }).unwrap_or_default()
}

fn parse<T: DeserializeOwned>(output: &Output) -> eyrie_deployment::Result<T> {
    match output.stdout.lines().rev().find_map(|line| serde_json::from_str(line).ok()) {
        Some(Response::Done(value)) => Ok(value),
        Some(Response::Failed { what, next }) => Err(invalid(what, next)),
        None => Err(invalid(
            format!("cannot run `eyrie` where the agent runs: {}", output.error_summary()),
            "check that --image is an image of this release of Eyrie (docs/install.md)",
        )),
    }
}

impl Step {
    pub(super) async fn run(self) -> Exit {
        let request: Request = serde_json::from_reader(std::io::stdin()).map_err(|error| {
            refused(format!("--inside is only for internal use by `{}`: {error}", command_name!("init")))
        })?;
        let response = match self.execute(&request).await {
            Ok(value) => Response::Done(value),
            Err(error) => Response::Failed { what: error.what(), next: error.next_step(ArchiveFlags::NONE) },
        };
        out(&format!("{}\n", json!(response)));
        Ok(DONE)
    }

    async fn execute(self, request: &Request) -> Result<Value> {
        let (files, text) = TemporaryFiles::write(request)?;
        self.execute_with(&text, request).await.map_err(|error| files.name_in(error))
    }

    async fn execute_with(self, text: &str, request: &Request) -> Result<Value> {
        let mut config = crate::config::parse(text)?;
        crate::config::give_secrets(&mut config, &request.folder, &request.secrets);
        match self {
            Self::Check => Ok(json!(run_checks(&config, request.checks).await?)),
            Self::Status => read_status(&config)
                .map_err(|error| Error::new(ErrorKind::Internal, format!("the agent does not respond: {error}"))),
            Self::Rehearse => {
                let identities = Identities::parse(request.secrets.get(IDENTITY).map_or("", String::as_str))?;
                Ok(json!(eyrie_agent::recovery::rehearse_plain(&config, &open_archive(&config, &identities)?).await?))
            }
        }
    }
}

/// The secrets that must be files, such as TLS keys, with their names. The files are in no folder, so a kill leaves none.
struct TemporaryFiles(Vec<(String, File)>);

impl TemporaryFiles {
    /// Also returns the configuration with their paths, which only this process can open.
    fn write(request: &Request) -> Result<(Self, String)> {
        let folder = std::env::temp_dir();
        let mut files = Vec::new();
        let mut config = request.config.clone();
        for (name, content) in request.secrets.iter().filter(|(name, _)| name.contains('.') || *name == CA_FILE) {
            let written =
                create_temporary(&folder).and_then(|mut file| file.write_all(content.as_bytes()).map(|()| file));
            let file = written.map_err(|error| {
                Error::new(ErrorKind::LocalFile, format!("cannot write in {}: {error}", folder.display()))
            })?;

            config = config.replace(&*request.folder.join(name).to_string_lossy(), &nameless(&file).to_string_lossy());
            files.push((name.clone(), file));
        }
        Ok((Self(files), config))
    }

    /// Replaces their paths in an error by their names.
    fn name_in(&self, mut error: Error) -> Error {
        for (name, file) in self.0.iter().rev() {
            for text in [&mut error.context, &mut error.cause] {
                *text = text.replace(&*nameless(file).to_string_lossy(), name);
            }
        }
        error
    }
}

fn read_status(config: &Config) -> std::io::Result<Value> {
    let mut address = config.agent.listen;
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let mut stream = TcpStream::connect_timeout(&address, INIT_CONNECTION_LIMIT)?;
    stream.set_read_timeout(Some(INIT_CONNECTION_LIMIT))?;
    stream.write_all(format!("GET /status HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;

    let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    let mut status: serde_json::Map<String, Value> = serde_json::from_str(body)?;
    let has_queue = config.milvus.as_ref().is_some_and(|milvus| milvus.queue.is_some());
    status.insert("has_queue".to_owned(), has_queue.into());
    status.insert("expected_backup_id".to_owned(), eyrie_agent::identify_backup(config).into());
    Ok(status.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_tls_key_is_readable_but_in_no_folder() {
        let request = json!({"config": "/secrets/etcd.key", "folder": "/secrets", "secrets": {"etcd.key": "private"}});
        let (files, path) = TemporaryFiles::write(&serde_json::from_value(request).unwrap()).unwrap();

        assert_eq!(std::fs::read_to_string(&path).unwrap(), "private");
        assert_eq!(std::fs::metadata(&path).unwrap().nlink(), 0);
        assert_eq!(files.name_in(Error::new(ErrorKind::Config, path)).cause, "etcd.key");
    }
}
