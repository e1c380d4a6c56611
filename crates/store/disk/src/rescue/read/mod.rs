//! Finds, locks and reads the files of a data directory. The other files of this folder only parse bytes.

mod bbolt_pages;
mod etcd_log;
mod own_log;
mod redb_pages;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use eyrie_state::Bucket;
use eyrie_text::plural;
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;

use super::database::Database;
use super::limits::{NAMED_DAMAGE_MAX, PAGE_LEN, READ_LEN, SECTOR_LEN};
use super::log::{MemberLog, Origin};
use super::report::StoreFormat;
use crate::datadir::{self, IDENTITY, Kind, LOCK, PeersFile, QUARANTINE_PREFIX, TABLES, WAL, wal_dir};
use crate::etcd::members::{Members, RaftSnapshot};
use crate::etcd::wal::parse_segment_name;
use crate::transfer::COMPLETE_PREFIX;
use crate::{Error, ErrorKind};

/// What is left of a data directory.
#[derive(Debug)]
pub(super) struct Directory {
    pub path: PathBuf,
    pub format: StoreFormat,
    pub log: MemberLog,
    /// The newest version of each database file, and an intact older one if that is damaged.
    pub databases: Vec<Database>,
    pub peers: Option<PeersFile>,
    pub damage: Vec<String>,
}

/// A log segment in memory.
struct Segment<'a> {
    sequence: u64,
    bytes: &'a [u8],
    /// Only zeros follow this offset.
    used: usize,
    is_last: bool,
}

/// Reads everything that is intact in a directory.
pub(super) fn read_directory(path: &Path, wal_dir: Option<&Path>) -> Result<Directory, Error> {
    let format = detect_format(path)?;
    let mut dir = Directory {
        path: path.to_owned(),
        format,
        log: MemberLog::default(),
        databases: Vec::new(),
        peers: None,
        damage: Vec::new(),
    };
    let (database_paths, default_wal_dir, origin) = match format {
        StoreFormat::Etcd => {
            let snap = path.join("member/snap");
            let received = list(&snap, |name| name.ends_with(".snap.db"))?;
            ([vec![snap.join("db")], received].concat(), path.join("member/wal"), None)
        }
        StoreFormat::Eyrie => {
            let (wal_dir, origin) = dir.read_identity()?;
            let received = list(path, |name| name.starts_with(COMPLETE_PREFIX))?;
            ([vec![path.join(TABLES)], received].concat(), wal_dir, Some(origin))
        }
    };
    let requested = match dir.format {
        StoreFormat::Etcd => wal_dir.map(Path::to_path_buf),
        StoreFormat::Eyrie => wal_dir::resolve(path, wal_dir),
    };
    let wal_dir = requested.as_deref().unwrap_or(&default_wal_dir);
    if requested.is_none()
        && let Some(owner) = datadir::find_other_owner(path, wal_dir)
    {
        let path = path.display();
        let log = wal_dir.display();
        let owner = owner.display();
        let what = format!("{path} is a copy of {owner}, and the log in {log} belongs to that original");
        return Err(Error::new(ErrorKind::NotRescuable, what)
            .advise("pass the copy of the log with --from-wal-dir, or put it into the copy's folder `wal`"));
    }

    // All locks are taken before the first byte is read, and held until the last.
    let _lock = open_locked(&path.join(LOCK))?;
    let open_all = |paths: Vec<PathBuf>| -> Result<Vec<_>, Error> {
        paths.into_iter().map(|path| Ok((open_locked(&path)?, path))).collect()
    };
    let databases = open_all(database_paths)?;
    let segments = open_all(list_segments(wal_dir)?)?;

    for (file, path) in &databases {
        dir.read_database(file.as_ref(), path)?;
    }
    dir.read_log(&segments, wal_dir)?;
    if format == StoreFormat::Etcd {
        dir.correct_members();
    }
    if let (Some(founding), Some(origin)) = (&mut dir.log.founding, origin) {
        founding.origin = origin;
    }
    Ok(dir)
}

impl Directory {
    pub(super) fn has_data(&self) -> bool {
        !self.databases.is_empty() || !self.log.entries.is_empty()
    }

    /// Reads Eyrie's small files. Returns where the log is, and what the store began with.
    fn read_identity(&mut self) -> Result<(PathBuf, Origin), Error> {
        let identity = datadir::read_identity(&self.path).ok().flatten();
        // A changed bit in the version must not pass for a newer release. The other files have versions, too.
        if let Ok(Some(version)) = datadir::read_version(&self.path)
            && version > datadir::VERSION
            && list_segments(&self.path.join(WAL))?.is_empty()
        {
            return Err(datadir::refusal(&self.path, &Kind::Newer { version }));
        }
        if identity.is_none() {
            self.damage.push(format!("{} is missing or damaged", self.path.join(IDENTITY).display()));
        }
        self.log.owner = identity.as_ref().map(|file| (file.identity.cluster.0, file.identity.member.0));
        self.peers = PeersFile::read(&self.path).ok().flatten();

        // Founder 0 is the revision with which the founders began.
        let first_revision = self.peers.as_ref().and_then(|peers| peers.founders.get(&0));
        let began_empty = identity.as_ref().and_then(|file| file.origin.began_empty);
        let origin = match began_empty.or(first_revision.map(|revision| *revision == 1)) {
            Some(true) => Origin::Empty,
            Some(false) => Origin::Restored,
            None => Origin::Unknown,
        };

        // A copy of a directory has its log with it, wherever the original had it.
        let inside = self.path.join(WAL);
        let inside = wal_dir::resolve(&self.path, Some(&inside)).unwrap_or(inside);
        let recorded = identity.and_then(|file| file.wal_dir);
        let quarantine = self.path.file_name().filter(|name| name.to_string_lossy().starts_with(QUARANTINE_PREFIX));
        let wal_dir = match quarantine {
            _ if !list_segments(&inside)?.is_empty() => inside,
            Some(name) => recorded.unwrap_or_else(|| self.path.with_file_name(WAL)).join(name),
            None => recorded.unwrap_or(inside),
        };
        Ok((wal_dir, origin))
    }

    fn read_database(&mut self, file: Option<&File>, path: &Path) -> Result<(), Error> {
        let name = path.display().to_string();
        let Some(file) = file else {
            self.damage.push(format!("{name} is missing"));
            return Ok(());
        };

        let mut damage = Vec::new();
        let bytes = Bytes::from(read_file(file, path, &mut damage)?);
        let versions = match self.format {
            _ if bytes.is_empty() => Vec::new(),
            StoreFormat::Etcd => bbolt_pages::read(&name, &bytes, &mut damage)?,
            StoreFormat::Eyrie => redb_pages::read(&name, &bytes, &mut damage)?,
        };
        if bytes.is_empty() {
            damage.push("the file has zero bytes".into());
        }
        // A store that is started without its database creates an empty one, which says nothing about the old data.
        let is_new =
            |database: &Database| database.history.is_empty() && database.applied.is_none_or(|(index, _)| index == 0);
        if versions.iter().any(is_new) && damage.is_empty() {
            damage.push("it is empty".into());
        }
        self.databases.extend(versions.into_iter().filter(|database| !is_new(database)));
        self.add_damage(path, damage);
        Ok(())
    }

    fn read_log(&mut self, segments: &[(Option<File>, PathBuf)], wal_dir: &Path) -> Result<(), Error> {
        let mut etcd_reader = etcd_log::EtcdLogReader::default();
        let mut previous: Option<u64> = None;
        for (number, (file, path)) in segments.iter().enumerate() {
            let (Some(file), Some((sequence, _))) = (file, parse_segment_name(path)) else { continue };
            let mut damage = Vec::new();
            if previous.replace(sequence).is_some_and(|previous| previous.wrapping_add(1) != sequence) {
                damage.push("the segment before it is missing".into());
                self.log.add_gap();
            }

            let bytes = read_file(file, path, &mut damage)?;
            let segment =
                Segment { sequence, bytes: &bytes, used: used_len(&bytes), is_last: number + 1 == segments.len() };
            let end = match self.format {
                StoreFormat::Etcd => etcd_reader.read(&segment, &mut self.log, &mut damage),
                StoreFormat::Eyrie => own_log::read(&segment, &mut self.log, &mut damage)
                    .map_err(|error| error.context(path.display()))?,
            };

            // Zeroed sectors look like the end of the log if they begin with a record.
            if end.is_multiple_of(SECTOR_LEN) {
                self.log.add_gap();
            }
            self.add_damage(path, damage);
        }

        let applied = self.databases.iter().filter_map(|database| database.applied).max();
        let expected = applied.map_or(0, |(index, _)| index).max(self.log.commit);
        let last = self.log.last_index();
        if segments.is_empty() {
            self.damage.push(format!("{} has no log segment", wal_dir.display()));
        } else if last < expected {
            self.damage.push(format!("the log ends at entry {last}, but entry {expected} was committed"));
        }
        self.log.is_end_lost |= segments.is_empty() || last < expected;
        Ok(())
    }

    /// Replaces the members in etcd's databases, which can be stale. They decide what a majority is.
    fn correct_members(&mut self) {
        for database in &mut self.databases {
            let Some((applied, _)) = database.applied else { continue };
            let rows = |bucket| database.buckets.get(&bucket).map_or(&[][..], Vec::as_slice);
            let Ok(stored) = Members::parse(rows(Bucket::Members), rows(Bucket::MembersRemoved)) else { continue };

            let snapshot = RaftSnapshot::read_newest(&self.path, applied);
            let committed =
                self.log.entries.iter().filter(|(index, entry)| self.log.commits.contains(**index, entry.term));
            let entries = committed.map(|(index, entry)| (*index, entry.action.clone()));
            let members = stored.correct(applied, snapshot, entries, rows(Bucket::Meta));
            if let Some(rows) = database.buckets.get_mut(&Bucket::Members) {
                *rows = members.to_rows();
            }
        }
    }

    fn add_damage(&mut self, file: &Path, mut damage: Vec<String>) {
        if damage.len() > NAMED_DAMAGE_MAX {
            let more = damage.split_off(NAMED_DAMAGE_MAX).len();
            damage.push(format!("and {}", plural(more as u64, "more place")));
        }
        if !damage.is_empty() {
            self.damage.push(format!("{}: {}", file.display(), damage.join("; ")));
        }
    }
}

fn detect_format(path: &Path) -> Result<StoreFormat, Error> {
    let advice = "pass the directory that the server used as --data-dir. etcd's directory contains member/. Eyrie's \
                  contains tables.redb and wal/";
    fs::read_dir(path).map_err(|cause| Error::io("read", path)(cause).advise(advice))?;

    let is_own = path.join(IDENTITY).is_file() || path.join(TABLES).exists() || datadir::is_guard(&path.join("member"));
    if !is_own && path.join("member").is_dir() {
        return Ok(StoreFormat::Etcd);
    }
    // etcd's directory `member` has a `wal`, too.
    if is_own || (path.join(WAL).is_dir() && !path.join("snap").exists()) {
        return Ok(StoreFormat::Eyrie);
    }
    let what = format!("{} is not a data directory of etcd or Eyrie", path.display());
    Err(Error::new(ErrorKind::NotRescuable, what).advise(advice))
}

fn list_segments(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    list(dir, |name| parse_segment_name(Path::new(name)).is_some())
}

/// The matching files of a directory, in order; none if it doesn't exist.
fn list(dir: &Path, matches: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>, Error> {
    let entries = match fs::read_dir(dir) {
        Err(cause) if is_absent(&cause) => return Ok(Vec::new()),
        other => other.map_err(unreadable(dir))?,
    };

    let mut paths = Vec::new();
    for entry in entries {
        let entry = entry.map_err(unreadable(dir))?;
        if matches(&entry.file_name().to_string_lossy()) {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}

/// Opens a file read-only, with shared locks of both kinds that a running store holds. `None` if there is no such file.
fn open_locked(path: &Path) -> Result<Option<File>, Error> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => {}
        Err(cause) if !is_absent(&cause) => return Err(unreadable(path)(cause)),
        _ => return Ok(None),
    }
    let file = File::open(path).map_err(unreadable(path))?;

    // Any other error means that the file system has no locks, so that no store holds one.
    let shared = FlockOperation::NonBlockingLockShared;
    if [flock(&file, shared), fcntl_lock(&file, shared)]
        .iter()
        .any(|taken| matches!(taken, Err(Errno::AGAIN | Errno::ACCESS)))
    {
        let what = format!("{} is locked: a store is running on this data directory", path.display());
        return Err(Error::new(ErrorKind::InUse, what)
            .advise("if it still responds, save a snapshot (eyrie ctl snapshot save FILE). Stop it, then try again"));
    }
    Ok(Some(file))
}

/// Reads a file. Pages that the disk cannot read are zeros.
fn read_file(file: &File, path: &Path, damage: &mut Vec<String>) -> Result<Vec<u8>, Error> {
    let len = file.metadata().map_err(unreadable(path))?.len();
    let len = usize::try_from(len).unwrap_or(usize::MAX);
    if Vec::<u8>::new().try_reserve_exact(len).is_err() {
        let what =
            format!("{} ({}) is too large for this machine's memory", path.display(), eyrie_text::byte_size(len));
        return Err(
            Error::new(ErrorKind::NotRescuable, what).advise("copy the directory to a machine with more memory")
        );
    }

    let mut bytes = vec![0; len];
    for (chunk, offset) in bytes.chunks_mut(READ_LEN).zip((0u64..).step_by(READ_LEN)) {
        if file.read_exact_at(chunk, offset).is_ok() {
            continue;
        }
        for (page, offset) in chunk.chunks_mut(PAGE_LEN).zip((offset..).step_by(PAGE_LEN)) {
            if let Err(cause) = file.read_exact_at(page, offset) {
                page.fill(0);
                damage.push(format!("cannot read offset {offset}: {cause}"));
            }
        }
    }
    Ok(bytes)
}

/// The length without trailing zeros.
fn used_len(bytes: &[u8]) -> usize {
    static ZEROS: [u8; PAGE_LEN] = [0; PAGE_LEN];
    let pages = bytes.chunks(PAGE_LEN).rposition(|page| page != &ZEROS[..page.len()]).map_or(0, |last| last + 1);
    bytes[..bytes.len().min(pages * PAGE_LEN)].iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

fn is_absent(cause: &io::Error) -> bool {
    matches!(cause.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |cause| {
        Error::io("read", path)(cause).advise(
            "run this as the owner of the directory. If the disk fails, copy it with ddrescue, and use the copy",
        )
    }
}
