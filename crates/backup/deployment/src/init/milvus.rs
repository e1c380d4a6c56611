//! A Milvus as its agent sees it: the files of Milvus that it mounts, and those of which it gets a copy.

use std::path::{Path, PathBuf};

use super::{Choices, Record, Secrets};
use crate::{Error, Result};
use eyrie_milvus_settings::{MilvusSettings, Overrides, Queue, Storage};

/// The name of the copy of the certificates with which Milvus serves its clients.
pub(super) const SERVER_CERTIFICATES: &str = "milvus-ca.pem";

/// A Milvus as its agent sees it. It has secrets.
#[derive(Clone)]
pub struct Milvus {
    /// What the user calls it.
    pub name: String,
    /// Milvus's release, if that is known.
    pub version: Option<String>,
    /// Milvus's settings, with addresses and paths that the agent can reach.
    pub settings: MilvusSettings,
    /// What the user has stated of them, now or earlier.
    pub overrides: Overrides,
    /// The host of its API.
    pub host: Option<String>,
    /// Why its message queue is not archived; `None` if it is.
    pub queue_obstacle: Option<String>,
    /// Whether the user has asked for that.
    pub skips_queue: bool,
    /// The folders and files that the agent mounts.
    pub(super) paths: Vec<String>,
    /// The files that are on no volume, by the names of their copies.
    pub(super) copies: Secrets,
}

pub(super) struct MilvusFiles<'a> {
    /// The folder in which it runs.
    pub(super) working_dir: PathBuf,
    /// Whether the agent can mount a path.
    pub(super) is_shared: &'a dyn Fn(&str) -> bool,
    /// The content of a file, if that can be read now.
    pub(super) read: &'a dyn Fn(&str) -> Option<String>,
    /// The secrets of an installed agent. Their copies serve while Milvus does not run.
    pub(super) installed: &'a Secrets,
    /// The folder of the agent's secrets.
    pub(super) secrets: &'a Path,
}

impl Milvus {
    /// A Milvus without a known release, whose files have not been looked at.
    pub(super) fn new(name: String, settings: MilvusSettings, overrides: Overrides) -> Self {
        Self {
            name,
            version: None,
            settings,
            overrides,
            host: None,
            queue_obstacle: None,
            skips_queue: false,
            paths: Default::default(),
            copies: Default::default(),
        }
    }

    /// The certificate with which it serves its clients, followed by others, if it has one.
    pub fn server_certificates(&self) -> Option<&str> {
        self.copies.get(SERVER_CERTIFICATES).map(String::as_str)
    }

    /// Finds a way to the agent for every file that it needs.
    ///
    /// # Errors
    /// There is none for the objects, or for the files of the store or the bucket.
    pub(super) fn reach_files(mut self, files: &MilvusFiles<'_>, choices: &Choices) -> Result<Self> {
        let mut settings = self.settings.clone();
        let mut needed = settings.etcd.tls.as_mut().map(|tls| tls.list_files("etcd")).unwrap_or_default();
        match &mut settings.storage {
            Storage::Local { path } => self.mount(path, files).ok_or_else(|| unreachable(path))?,
            Storage::Bucket(bucket) => {
                needed.extend(bucket.ca_file.as_mut().map(|path| ("bucket-ca.pem".into(), path)))
            }
        }
        for (name, path) in needed {
            self.mount_or_copy(&name, path, files).ok_or_else(|| unreachable(path))?;
        }

        // the platform provides the others, such as the token of a service account
        let names_file = |name: &str| name.ends_with("_FILE") || name.ends_with("_CREDENTIALS");
        for (_, path) in settings.variables.iter_mut().filter(|(name, _)| names_file(name)) {
            let _ = self.mount(path, files);
        }
        self.skips_queue = choices.skips_queue || !choices.replaces && Record::of(files.installed).skips_queue;
        self.queue_obstacle = self.reach_queue(&mut settings.queue, files).err();

        if let Some(tls) = &mut settings.tls {
            let [own, issuer] = [&tls.cert_file, &tls.ca_file].map(|path| (files.read)(&files.locate(path)));
            let trusted = own.map(|own| format!("{}\n{}", own.trim_end(), issuer.unwrap_or_default()));
            let trusted = trusted.or_else(|| files.installed.get(SERVER_CERTIFICATES).cloned());
            self.copies.extend(trusted.map(|text| (SERVER_CERTIFICATES.to_owned(), text)));

            // Milvus has no certificate for clients, and its own one is usually valid for both
            let is_reached = tls.key_file.as_mut().is_some_and(|key| {
                let certificate = self.mount_or_copy("milvus-cert.pem", &mut tls.cert_file, files);
                certificate.and_then(|()| self.mount_or_copy("milvus-key.pem", key, files)).is_some()
            });
            tls.key_file.take_if(|_| !is_reached);
        }
        Ok(Self { settings, ..self })
    }

    /// Returns why the queue is not archived.
    fn reach_queue(&mut self, queue: &mut Queue, files: &MilvusFiles<'_>) -> Result<(), String> {
        match queue {
            _ if self.skips_queue => Err("--no-queue was given".to_owned()),
            Queue::Other(kind) => Err(format!("Eyrie does not read {kind}")),
            Queue::Rocksmq { path } | Queue::LocalWoodpecker { path } => {
                self.mount(path, files).ok_or_else(|| format!("{path} is not on a volume that can be shared"))
            }
            Queue::Kafka(_) | Queue::Pulsar(_) | Queue::Woodpecker => {
                queue.list_files().into_iter().try_for_each(|(name, path)| {
                    self.mount_or_copy(&name, path, files).ok_or_else(|| format!("Milvus's file {path} cannot be read"))
                })
            }
        }
    }

    fn mount(&mut self, path: &mut String, files: &MilvusFiles<'_>) -> Option<()> {
        *path = files.locate(path);
        (files.is_shared)(path).then(|| self.paths.push(path.clone()))
    }

    /// A mounted file follows its renewal, so only other files are copied.
    fn mount_or_copy(&mut self, name: &str, path: &mut String, files: &MilvusFiles<'_>) -> Option<()> {
        if self.mount(path, files).is_none() {
            let content = (files.read)(path).or_else(|| files.installed.get(name).cloned())?;
            self.copies.insert(name.to_owned(), content);
            *path = files.secrets.join(name).display().to_string();
        }
        Some(())
    }
}

impl MilvusFiles<'_> {
    fn locate(&self, path: &str) -> String {
        self.working_dir.join(path.trim_start_matches("./")).display().to_string()
    }
}

fn unreachable(path: &str) -> Error {
    let cause = format!("the backup must read Milvus's {path}, which is not on a volume that can be shared");
    Error::unsupported(cause).advise("move that path to a volume, then run the same command again")
}
