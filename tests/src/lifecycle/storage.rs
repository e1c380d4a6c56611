//! The files of a history's archive, in a folder or in MinIO, as the test reads and damages them.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use regex::Regex;
use serde_json::json;
use tempfile::TempDir;

use crate::minio::{CREDENTIAL, Minio};
use crate::place::Place;
use crate::ports;

const BUCKET: &str = "histories";

/// One MinIO for all histories. The test itself needs no credentials for its bucket.
pub(super) struct S3Server {
    minio: Minio,
    archives: AtomicUsize,
    dir: TempDir,
}

/// Where an archive is. Names are relative to the archive.
pub(super) enum Storage {
    Folder(PathBuf),
    S3 { endpoint: String, prefix: String, key_file: PathBuf, client: ureq::Agent },
}

impl S3Server {
    pub(super) fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let minio = Minio::start_on(dir.path(), &Place::Host, ports::free()?)?;
        fs::write(dir.path().join("key"), CREDENTIAL)?;
        minio.create_bucket(BUCKET)?;
        let resources = [format!("arn:aws:s3:::{BUCKET}"), format!("arn:aws:s3:::{BUCKET}/*")];
        let grant = json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": resources });
        let policy = json!({ "Version": "2012-10-17", "Statement": [grant] });
        minio.request("PUT", &format!("{BUCKET}?policy="), &["-d", &policy.to_string()])?;
        Ok(Self { minio, archives: AtomicUsize::new(0), dir })
    }

    /// A prefix that no history has used.
    pub(super) fn new_storage(&self) -> Storage {
        let prefix = format!("archive-{}", self.archives.fetch_add(1, Ordering::Relaxed));
        let client = ureq::Agent::config_builder().proxy(None).timeout_global(Some(Duration::from_secs(60)));
        Storage::S3 {
            endpoint: self.minio.endpoint(),
            prefix,
            key_file: self.dir.path().join("key"),
            client: client.build().into(),
        }
    }
}

impl Storage {
    /// The settings of the section `archive`, without braces.
    pub(super) fn settings(&self) -> String {
        match self {
            Self::Folder(folder) => format!("url: {}", folder.display()),
            Self::S3 { endpoint, prefix, key_file, .. } => {
                let key = format!("!file {}", key_file.display());
                format!("url: 's3://{BUCKET}/{prefix}', endpoint: '{endpoint}', access-key: {key}, secret-key: {key}")
            }
        }
    }

    /// The files below a folder of the archive, without unfinished uploads. Each has a text that changes with its content.
    pub(super) fn list(&self, folder: &str) -> Result<BTreeMap<String, String>> {
        static OBJECT: LazyLock<Regex> =
            LazyLock::new(|| Regex::new("<Key>[^/]*/(.*?)</Key>.*?<ETag>(.*?)</ETag>").expect("a valid pattern"));

        let mut files = BTreeMap::new();
        match self {
            Self::Folder(root) => {
                let mut folders = vec![root.join(folder)];
                while let Some(folder) = folders.pop() {
                    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
                    for entry in entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')) {
                        let Ok(file) = entry.metadata() else { continue };
                        if file.is_dir() {
                            folders.push(entry.path());
                        } else {
                            let name = entry.path().strip_prefix(root)?.display().to_string();
                            files.insert(name, format!("{} {:?}", file.len(), file.modified()?));
                        }
                    }
                }
            }
            Self::S3 { endpoint, prefix, client, .. } => loop {
                let below = format!("{prefix}/{folder}{}", if folder.is_empty() { "" } else { "/" });
                let mut request = client.get(format!("{endpoint}/{BUCKET}")).query("prefix", below);
                if let Some(last) = files.keys().next_back() {
                    request = request.query("marker", format!("{prefix}/{last}"));
                }
                let page = request.call()?.body_mut().read_to_string()?;
                files.extend(OBJECT.captures_iter(&page).map(|parts| (parts[1].to_owned(), parts[2].to_owned())));
                if page.contains("<IsTruncated>false") {
                    break;
                }
                ensure!(page.contains("<IsTruncated>true"), "not a listing: {page}");
            },
        }
        Ok(files)
    }

    pub(super) fn read(&self, name: &str) -> Result<Vec<u8>> {
        match self {
            Self::Folder(root) => Ok(fs::read(root.join(name))?),
            Self::S3 { client, .. } => Ok(client.get(self.address(name)).call()?.body_mut().read_to_vec()?),
        }
    }

    pub(super) fn write(&self, name: &str, content: &[u8]) -> Result<()> {
        match self {
            Self::Folder(root) => {
                let path = root.join(name);
                fs::create_dir_all(path.parent().context("the folder of a file")?)?;
                Ok(fs::write(path, content)?)
            }
            Self::S3 { client, .. } => Ok(client.put(self.address(name)).send(content).map(drop)?),
        }
    }

    /// A file that is already gone is no error: a running backup may have deleted it.
    pub(super) fn remove(&self, name: &str) -> Result<()> {
        match self {
            Self::Folder(root) => match fs::remove_file(root.join(name)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
                _ => Ok(()),
            },
            Self::S3 { client, .. } => Ok(client.delete(self.address(name)).call().map(drop)?),
        }
    }

    /// The path or the URL of a file.
    pub(super) fn address(&self, name: &str) -> String {
        match self {
            Self::Folder(root) => root.join(name).display().to_string(),
            Self::S3 { endpoint, prefix, .. } => format!("{endpoint}/{BUCKET}/{prefix}/{}", name.replace('%', "%25")),
        }
    }
}
