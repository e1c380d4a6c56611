//! Targets of the metadata: data directories of members, or a snapshot file; and how an interrupted restore continues.
//!
//! ```text
//! check targets ─▶ write marker ─▶ write directories (marked while incomplete) ─▶ report result ─▶ delete marker
//! ```
//! A finished data directory looks the same whether it belongs to a store in use or to this restore. So a marker file
//! next to it remains until the result is reported: the same request for the same revision continues, any other one
//! fails.

use std::io;
use std::path::{Path, PathBuf};

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_disk::atomic;
use eyrie_disk::datadir::{DataDir, DataDirFormat, Kind};
use eyrie_disk::etcd::{self, EtcdDir};
use eyrie_object_storage::ids;
use eyrie_state::{ClusterId, Member, MemberId};
use serde::{Deserialize, Serialize};

use super::plan::RestorePlan;

#[derive(Debug, Clone)]
pub enum MetadataTarget {
    /// Data directories for members of a new cluster.
    Members(ClusterTarget),
    /// A snapshot file in etcd's format.
    Snapshot(PathBuf),
}

/// A new cluster.
#[derive(Debug, Clone)]
pub struct ClusterTarget {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// All its members.
    pub initial_members: Vec<Member>,
    /// The members whose directories are written on this machine.
    pub write: Vec<MemberTarget>,
    /// The parent directory, if there are several.
    pub folder: Option<PathBuf>,
    /// Which server the directories are for.
    pub format: DataDirFormat,
}

/// A member's directory.
#[derive(Debug, Clone)]
pub struct MemberTarget {
    pub name: String,
    /// The member's id.
    pub member: MemberId,
    /// The member's data directory.
    pub data_dir: PathBuf,
    /// Directory of the write-ahead log, if outside the data directory.
    pub wal_dir: Option<PathBuf>,
}

/// Describes an unfinished restore: equal markers mean the same request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RestoreMarker {
    archive: String,
    timeline: u32,
    revision: i64,
    /// The latest revision of the restored store.
    #[serde(rename = "serves")]
    final_revision: i64,
    /// Digest of the restored keys.
    digest: String,
    /// The new cluster.
    cluster: String,
}

/// Markers have a few hundred bytes.
const MARKER_LEN_MAX: u64 = 64 << 10;

impl MetadataTarget {
    /// Names of the files to write, for the plan.
    pub(super) fn names(&self) -> Vec<String> {
        match self {
            Self::Members(to) => {
                let format = if to.format == DataDirFormat::Etcd { ", in etcd's format" } else { "" };
                to.write.iter().map(|one| format!("{} in {}{format}", one.name, one.data_dir.display())).collect()
            }
            Self::Snapshot(file) => vec![file.display().to_string()],
        }
    }

    /// One sentence for each directory or file to write.
    pub(super) fn describe(&self) -> Vec<String> {
        let to = match self {
            Self::Members(to) => to,
            Self::Snapshot(file) => return vec![format!("etcd's data goes to the snapshot file {}", file.display())],
        };

        let server = name_server(to.format);
        let describe = |one: &MemberTarget| match to.initial_members.len() {
            1 => format!("{server}'s data goes to {}", one.data_dir.display()),
            _ => format!("the data of the {server} member {} goes to {}", one.name, one.data_dir.display()),
        };
        to.write.iter().map(describe).collect()
    }

    /// The folders in which the restore creates files.
    pub(super) fn list_folders(&self) -> Vec<PathBuf> {
        let mut folders = vec![atomic::parent_of(&self.marker_path()).to_owned()];
        if let Self::Members(to) = self {
            folders.extend(to.write.iter().flat_map(|member| member.wal_dir.iter().chain([&member.data_dir])).cloned());
        }
        folders
    }

    /// Fails if the target is in use. Files of an interrupted restore are accepted here; [`MetadataTarget::has_marker`]
    /// checks whether they belong to the same request.
    pub(super) fn check_unused(&self) -> Result<()> {
        let has_marker = read_marker(&self.marker_path())?.is_some();
        match self {
            Self::Snapshot(file) if file.exists() && !has_marker => {
                let cause = format!("{} already exists", file.display());
                Err(Error::new(ErrorKind::Request, cause).advise("choose a file that does not exist yet"))
            }
            Self::Snapshot(_) => Ok(()),
            Self::Members(to) => to.check_unused(has_marker),
        }
    }

    /// Whether any restore was started here, and not completed.
    pub(super) fn is_begun(&self) -> bool {
        self.marker_path().exists()
    }

    /// Whether a restore of one member was started in this data directory, and not completed.
    pub fn is_begun_at(data_dir: &Path) -> bool {
        Self::Members(ClusterTarget::single("default", data_dir.to_owned())).is_begun()
    }

    /// Whether the restore with this plan was started here before. Fails if another one was.
    pub(super) fn has_marker(&self, plan: &RestorePlan) -> Result<bool> {
        let path = self.marker_path();
        let Some(found) = read_marker(&path)? else { return Ok(false) };
        if found == self.marker(plan) {
            return Ok(true);
        }
        let RestoreMarker { timeline, revision, cluster, .. } = found;
        let cause = format!(
            "{} shows that another restore was started here (revision {revision}, cluster {cluster})",
            path.display()
        );
        let next = format!(
            "to complete that restore, run its command again with --timeline {timeline} --at {revision}. To abandon \
             that restore, delete the files that it created and this marker file"
        );
        Err(Error::new(ErrorKind::Request, cause).advise(next))
    }

    /// Writes the marker, and returns its path. An existing one must be for the same plan.
    pub(super) fn write_marker(&self, plan: &RestorePlan) -> Result<PathBuf> {
        let path = self.marker_path();
        if !self.has_marker(plan)? {
            let folder = atomic::parent_of(&path);
            atomic::create_dir(folder).map_err(|cause| Error::local("create", folder, cause))?;
            let text = serde_json::to_vec(&self.marker(plan)).expect("a restore marker can always be serialized");
            atomic::write(&path, &text).map_err(|cause| Error::local("write", &path, cause))?;
        }
        Ok(path)
    }

    fn marker(&self, plan: &RestorePlan) -> RestoreMarker {
        RestoreMarker {
            archive: plan.archive.clone(),
            timeline: plan.timeline.0,
            revision: plan.revision.0,
            final_revision: plan.final_revision.0,
            digest: plan.restored_digest.blake3.clone(),
            cluster: match self {
                Self::Members(to) => format!("{:016x}", to.cluster.0),
                Self::Snapshot(_) => String::new(),
            },
        }
    }

    fn marker_path(&self) -> PathBuf {
        match self {
            Self::Snapshot(file) => beside(file, "json"),
            Self::Members(ClusterTarget { folder: Some(folder), .. }) => folder.join(".eyrie-restore.json"),
            Self::Members(to) => to.write.first().map_or_else(PathBuf::new, |one| beside(&one.data_dir, "json")),
        }
    }
}

impl ClusterTarget {
    /// The default peer URL of etcd and of its restore.
    pub const PEER_URL: &str = "http://localhost:2380";

    /// A cluster of one member. Its IDs are random, so that clients can't mistake it for another.
    pub fn single(name: &str, data_dir: PathBuf) -> Self {
        let id = || u64::from_str_radix(&ids::random_hex(8), 16).unwrap_or(1).max(1);
        let cluster = ClusterId(id());
        let member = MemberId(id());
        let name = name.to_owned();
        let peer_urls = vec![Self::PEER_URL.to_owned()];
        let initial_member =
            Member { id: member, name: name.clone(), peer_urls, client_urls: Vec::new(), learner: false };
        let write = vec![MemberTarget { name, member, data_dir, wal_dir: None }];
        Self { cluster, initial_members: vec![initial_member], write, folder: None, format: DataDirFormat::Eyrie }
    }

    fn check_unused(&self, has_marker: bool) -> Result<()> {
        if let Some(folder) = &self.folder {
            self.check_folder(folder)?;
        }
        for one in &self.write {
            if self.format == DataDirFormat::Etcd {
                etcd::refuse_wal_dir(&one.data_dir, one.wal_dir.as_deref())?;
            }
            if has_marker && self.has_written(one) {
                continue;
            }
            DataDir::may_restore(&one.data_dir, one.wal_dir.as_deref()).map_err(|error| refuse_used(one, error))?;
        }
        Ok(())
    }

    /// The parent directory may contain only members.
    fn check_folder(&self, folder: &Path) -> Result<()> {
        let entries = match std::fs::read_dir(folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(cause) => return Err(Error::local("read", folder, cause)),
        };
        for entry in entries {
            let name = entry.map_err(|cause| Error::local("read", folder, cause))?.file_name();
            // the marker, or its temporary file
            let is_marker = name.as_encoded_bytes().starts_with(b".eyrie-restore.");
            if !(is_marker || name == "lost+found" || self.write.iter().any(|one| *one.name == name)) {
                let cause = format!("{} is not empty (found {})", folder.display(), name.to_string_lossy());
                return Err(Error::new(ErrorKind::Request, cause).advise("choose another --data-dir"));
            }
        }
        Ok(())
    }

    /// Whether a directory has the finished store of this member of this cluster, in the requested format.
    pub(super) fn has_written(&self, one: &MemberTarget) -> bool {
        let found = match (self.format, DataDir::inspect(&one.data_dir)) {
            (DataDirFormat::Eyrie, Ok(Kind::Eyrie { .. })) => DataDir::open(&one.data_dir, one.wal_dir.as_deref())
                .map(|dir| (dir.identity().cluster, dir.identity().member)),
            (DataDirFormat::Etcd, Ok(Kind::Etcd)) => {
                EtcdDir::open_any_member(&one.data_dir, None).map(|dir| (ClusterId(dir.cluster()), dir.member()))
            }
            _ => return false,
        };
        found.is_ok_and(|found| found == (self.cluster, one.member))
    }
}

/// The server that runs on a directory of this format.
pub(super) fn name_server(format: DataDirFormat) -> &'static str {
    match format {
        DataDirFormat::Eyrie => "Eyrie",
        DataDirFormat::Etcd => "etcd",
    }
}

fn read_marker(path: &Path) -> Result<Option<RestoreMarker>> {
    let meta = match std::fs::metadata(path) {
        Ok(meta) => meta,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(cause) => return Err(Error::local("read", path, cause)),
    };
    let invalid = |cause: String| {
        Error::new(ErrorKind::Request, cause)
            .context(format!("{} is not a valid restore marker file", path.display()))
            .advise("check this file, then move it aside")
    };
    if !meta.is_file() || meta.len() > MARKER_LEN_MAX {
        return Err(invalid("it is not a regular file or is too large".into()));
    }
    let text = std::fs::read(path).map_err(|cause| Error::local("read", path, cause))?;
    serde_json::from_slice(&text).map(Some).map_err(|error| invalid(error.to_string()).caused_by(error))
}

/// `.NAME.eyrie-restore.ENDING` next to a file or directory.
pub fn beside(path: &Path, ending: &str) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
    let name = absolute.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    atomic::parent_of(&absolute).join(format!(".{name}.eyrie-restore.{ending}"))
}

/// The directory's own advice is for a server, or for the restore of a snapshot file.
fn refuse_used(one: &MemberTarget, error: eyrie_disk::Error) -> Error {
    let path = eyrie_text::shell_word(one.data_dir.as_os_str().as_encoded_bytes());
    let aside = format!("{}.before-restore", one.data_dir.components().as_path().display());
    let aside = eyrie_text::shell_word(aside);
    let refusal = Error::from(error);
    if !std::fs::read_dir(&one.data_dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return refusal;
    }
    refusal.advise(format!(
        "pass another --data-dir. Or stop the server that uses this directory, and move the directory aside: `mv -T \
         {path} {aside}`"
    ))
}
