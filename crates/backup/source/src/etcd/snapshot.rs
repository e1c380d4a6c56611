//! Downloads a full snapshot with `Maintenance.Snapshot` into a temporary file, and verifies it before use.
//!
//! It is not streamed directly to the bucket, since the data is valid only once its trailing hash was verified,
//! revision and keys require random access to the pages, and a slow bucket would keep the server's read transaction
//! open, which makes its database file grow. Memory use is limited to one message of the stream.

use std::fmt::Display;
use std::fs::File;
use std::io::{Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use eyrie_api::client::CallError;
use eyrie_api::pb::SnapshotRequest;
use eyrie_api::pb::maintenance_client::MaintenanceClient;
use eyrie_archive::change::{RevisionChanges, read_history};
use eyrie_archive::limits::MESSAGE_LEN_MAX;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_disk::snapshot::{HASH_LEN, HashKv, SnapshotFile};
use eyrie_disk::storage_version;
use eyrie_milvus_formats::RootFinder;
use eyrie_state::Revision;
use sha2::{Digest, Sha256};

use super::live_records::{LiveSummary, count_and_hash};
use super::{Member, Source, soon};
use crate::limits::SNAPSHOT_SILENCE_MAX;

/// Name prefix of temporary files; the next run removes those that no running process has locked.
const SCRATCH_PREFIX: &str = "eyrie-full-";

/// A complete, verified snapshot in an unlinked temporary file, which is deleted on drop.
pub struct DownloadedSnapshot {
    file: File,
    database: SnapshotFile,
    /// The sender.
    pub member: Member,
    /// Size of the file, including the trailing hash.
    pub len: u64,
    /// SHA-256 of the file, including the trailing hash.
    pub sha256: [u8; 32],
    pub revision: Revision,
    /// Live keys at that revision.
    pub key_count: u64,
    /// The `HashKV` that a member with the same data returns, with the compacted revision.
    pub digest: HashKv,
    /// The changes of its last revision, by which a watch recognizes the store.
    pub last: Option<RevisionChanges>,
    /// Has seen all keys of its history.
    pub milvus: RootFinder,
}

impl std::fmt::Debug for DownloadedSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DownloadedSnapshot")
            .field("revision", &self.revision)
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}

impl Source {
    /// Downloads a snapshot from `member`. Calls `progress` with the received and the expected bytes.
    ///
    /// # Errors
    /// The stream failed or is damaged, or the temporary file failed. No files are left behind.
    pub async fn snapshot(&self, member: &Member, progress: &mut impl FnMut(u64, u64)) -> Result<DownloadedSnapshot> {
        let mut scratch = SpillFile::create(&self.temp_dir)?;
        let client = self.at(member);
        let failed = |error: &CallError| self.failed("read a snapshot", error);
        let channel = client.channel(soon()).await.map_err(|error| failed(&error))?;
        let mut maintenance = MaintenanceClient::new(channel).max_decoding_message_size(MESSAGE_LEN_MAX);
        let response = maintenance.snapshot(client.request(SnapshotRequest {})).await;
        let mut stream = response.map_err(|status| failed(&status.into()))?.into_inner();
        let mut check = TrailerCheck::default();
        loop {
            let message = tokio::time::timeout(SNAPSHOT_SILENCE_MAX, stream.message()).await;
            let message = message.map_err(|_| failed(&CallError::Deadline(None)))?;
            let Some(part) = message.map_err(|status| failed(&status.into()))? else { break };
            // sent since etcd 3.6: reject an unsupported database before downloading it
            if !part.version.is_empty() {
                let check = storage_version::check(Some(part.version.as_bytes()));
                check.map_err(|fault| unsupported(&member.endpoint, &fault))?;
            }
            check.update(&part.blob);
            scratch.write(&part.blob)?;
            progress(check.len, check.len.saturating_add(part.remaining_bytes));
        }
        let (len, sha256) = check.finish().map_err(|error| damaged(&member.endpoint, &error.cause))?;
        let member = member.clone();
        tokio::task::spawn_blocking(move || scratch.verify(member, len, sha256))
            .await
            .expect("verification does not panic")
    }
}

impl DownloadedSnapshot {
    /// The file, positioned at its start.
    ///
    /// # Errors
    /// The temporary file failed.
    pub fn reader(&self) -> Result<File> {
        let copy = self.file.try_clone().and_then(|mut file| file.rewind().map(|()| file));
        copy.map_err(|cause| failed("read", "of the snapshot", cause))
    }

    /// Visits the complete history in the file, revision by revision.
    ///
    /// # Errors
    /// The temporary file failed.
    pub fn history(&self, visit: impl FnMut(RevisionChanges)) -> Result<()> {
        read_history(&self.database, visit).map_err(|fault| failed("read", "of the snapshot", fault))
    }
}

/// Verifies etcd's trailing SHA-256 of a stream: hashes all but the last 32 bytes, and compares the hash with these.
#[derive(Debug, Default)]
pub struct TrailerCheck {
    body: Sha256,
    held: Vec<u8>,
    len: u64,
}

impl TrailerCheck {
    /// Processes the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.len += bytes.len() as u64;
        self.held.extend_from_slice(bytes);
        let body_len = self.held.len().saturating_sub(HASH_LEN);
        self.body.update(&self.held[..body_len]);
        self.held.drain(..body_len);
    }

    /// Length and SHA-256 of all bytes.
    ///
    /// # Errors
    /// The stream is truncated or damaged.
    pub fn finish(self) -> Result<(u64, [u8; 32])> {
        if self.len % 512 != HASH_LEN as u64 {
            return Err(Error::new(ErrorKind::Damaged, format!("it is truncated after {} bytes", self.len)));
        }
        if self.body.clone().finalize().as_slice() != self.held {
            return Err(Error::new(ErrorKind::Damaged, "its content does not match the SHA-256 at its end"));
        }
        Ok((self.len, self.body.chain_update(&self.held).finalize().into()))
    }
}

/// A temporary file. It keeps its name only on a system without `/proc`, where a backup must work too, and then is
/// removed on drop.
struct SpillFile {
    file: File,
    path: PathBuf,
    /// Opens the file again.
    link: PathBuf,
}

impl SpillFile {
    fn create(folder: &Path) -> Result<Self> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        remove_leftovers(folder);
        let name = format!("{SCRATCH_PREFIX}{}-{}.db", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed));
        let path = folder.join(name);
        let mut options = File::options();
        // the database contains all secrets of the cluster
        let file = options.read(true).write(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(|cause| failed("create", path.display(), cause))?;
        Self::protect(file, path)
    }

    /// Until now, another process can take the new file for a leftover, and lock or remove it.
    fn protect(file: File, path: PathBuf) -> Result<Self> {
        let link = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        if link.exists() && (std::fs::remove_file(&path).is_ok() || !path.exists()) {
            return Ok(Self { file, path, link });
        }

        file.lock().map_err(|cause| failed("lock", path.display(), cause))?;
        Ok(Self { file, link: path.clone(), path })
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all(bytes).map_err(|cause| failed("write", self.path.display(), cause))
    }

    /// Verifies every page and record of the file.
    fn verify(self, member: Member, len: u64, sha256: [u8; 32]) -> Result<DownloadedSnapshot> {
        let damaged = |fault: eyrie_disk::Error| damaged(&member.endpoint, &fault.to_string()).caused_by(fault);
        // verify the hash again on what was written to disk
        let database = SnapshotFile::open_for_restore(&self.link, false).map_err(|fault| match fault.kind {
            eyrie_disk::ErrorKind::StorageVersion => unsupported(&member.endpoint, &fault),
            _ => damaged(fault),
        })?;
        let mut revision = Revision(1);
        let mut last = None;
        let mut milvus = RootFinder::default();
        read_history(&database, |revised| {
            revision = revised.revision;
            for event in &revised.events {
                milvus.see(event.key());
            }
            last = Some(revised);
        })
        .map_err(damaged)?;
        let LiveSummary { key_count, digest } = count_and_hash(&database).map_err(damaged)?;
        let file = self.file.try_clone().map_err(|cause| failed("reopen", self.path.display(), cause))?;
        let revision = Revision(revision.0.max(digest.revision));
        Ok(DownloadedSnapshot { file, database, member, len, sha256, revision, key_count, digest, last, milvus })
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// A snapshot that was damaged on its way, or by its sender.
fn damaged(endpoint: &str, cause: &str) -> Error {
    let cause = format!("{cause}. The snapshot was discarded; the archive was not changed");
    Error::new(ErrorKind::SourceUnavailable, cause)
        .context(format!("the snapshot from {endpoint} is damaged"))
        .advise("run the same command again; if the error repeats, check that member's disk and the network")
}

/// A snapshot of an etcd release that can't be read.
fn unsupported(endpoint: &str, fault: &eyrie_disk::Error) -> Error {
    Error::of_disk(ErrorKind::SourceUnusable, fault).context(format!("cannot use the snapshot from {endpoint}"))
}

/// A failed operation on the temporary file; `doing` is a verb.
fn failed(doing: &str, file: impl Display, cause: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::new(ErrorKind::LocalFile, format!("{cause}. The archive was not changed"))
        .context(format!("cannot {doing} the temporary file {file}"))
        .advise("free disk space for the temporary file, or set another directory in `source.temp-dir`")
        .caused_by(cause)
}

/// Removes temporary files of killed processes: these are no longer locked.
fn remove_leftovers(folder: &Path) {
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        let ours = entry.file_name().to_str().is_some_and(|name| name.starts_with(SCRATCH_PREFIX));
        if ours && File::open(entry.path()).is_ok_and(|file| file.try_lock().is_ok()) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A body of valid length, with its hash.
    fn sealed(body_len: usize) -> Vec<u8> {
        let mut bytes: Vec<u8> = (0..body_len).map(|at| (at * 7) as u8).collect();
        let hash = Sha256::digest(&bytes);
        bytes.extend_from_slice(&hash);
        bytes
    }

    fn check(parts: &[&[u8]]) -> Result<(u64, [u8; 32]), ErrorKind> {
        let mut check = TrailerCheck::default();
        parts.iter().for_each(|part| check.update(part));
        check.finish().map_err(|error| error.kind)
    }

    #[test]
    fn the_trailer_is_found_however_the_stream_is_cut() {
        let bytes = sealed(1024);
        let expected: [u8; 32] = Sha256::digest(&bytes).into();
        for step in [1, 7, 31, 32, 33, 100, 1000, 4096] {
            let parts: Vec<&[u8]> = bytes.chunks(step).collect();
            assert_eq!(check(&parts), Ok((bytes.len() as u64, expected)), "parts of {step}");
        }
    }

    #[test]
    fn a_changed_or_cut_stream_is_refused() {
        let bytes = sealed(1024);
        for at in [0, 512, 1023, 1024, 1055] {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(check(&[&changed]).is_err(), "byte {at}");
        }
        assert!(check(&[&bytes[..1055]]).is_err());
        // truncated at a valid length
        assert!(check(&[&bytes[..544]]).is_err());
        assert!(check(&[]).is_err());
    }

    #[test]
    fn a_new_file_that_another_process_takes_for_a_leftover_stays_usable() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("eyrie-full-1-1.db");
        for is_removed in [false, true] {
            let file = File::create(&path).unwrap();
            let cleaner = File::open(&path).unwrap();
            cleaner.try_lock().unwrap();
            if is_removed {
                std::fs::remove_file(&path).unwrap();
            }

            let mut spill = SpillFile::protect(file, path.clone()).unwrap();
            spill.write(b"keys").unwrap();
            assert_eq!(std::fs::read(&spill.link).unwrap(), b"keys");
        }
    }

    #[test]
    fn leftovers_of_dead_processes_go_and_files_in_use_have_no_name() {
        let folder = tempfile::tempdir().unwrap();
        let dead = folder.path().join("eyrie-full-1-1.db");
        let other = folder.path().join("precious.db");
        std::fs::write(&dead, b"x").unwrap();
        std::fs::write(&other, b"x").unwrap();
        let live = SpillFile::create(folder.path()).unwrap();
        assert!(!dead.exists());
        assert!(!live.path.exists() && live.link.exists() && other.exists());
    }
}
