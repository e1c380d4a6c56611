//! Opens a stopped etcd's data directory for an import: locks, reads and validates it.

use std::fs::{self, File};
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};

use eyrie_state::{AuthoredCommand, Bucket, LogIndex, MemberId, Term};
use rustix::fs::{FlockOperation, fcntl_lock, flock};

use super::members::{Members, RaftSnapshot};
use super::messages::{Entry, HardState};
use super::requests::{self, Action};
use super::wal::{self, Log};
use crate::datadir::is_guard;
use crate::snapshot::{SnapshotFile, not_etcds};
use crate::{Error, ErrorKind};

/// Names the database. An unsupported release keeps its own advice: a snapshot would have the same release.
pub(super) fn bad_database(path: &Path, cause: Error) -> Error {
    let error = cause.context(path.display());
    if error.kind == ErrorKind::StorageVersion { error } else { Error::new(ErrorKind::NotImportable, error.what) }
}

pub(super) fn missing(path: &Path) -> Error {
    let what = format!("{}: no such file, so this is not an etcd data directory", path.display());
    Error::new(ErrorKind::WrongDirectory, what).advise("use the directory that contains member/snap/db")
}

/// Refuses a data directory of Eyrie, in which etcd's paths don't exist.
pub(super) fn refuse_own_directory(dir: &Path) -> Result<(), Error> {
    if !is_guard(&dir.join("member")) {
        return Ok(());
    }

    let what = format!("{} belongs to Eyrie, so this is not an etcd data directory", dir.display());
    Err(Error::new(ErrorKind::WrongDirectory, what).advise(format!(
        "start it as it is: eyrie serve --data-dir {}. To move its data to etcd, then run `eyrie ctl snapshot save \
         FILE` and `eyrie utl snapshot restore FILE --data-dir-format etcd --data-dir NEW`",
        eyrie_text::shell_word(dir.as_os_str().as_encoded_bytes())
    )))
}

pub(super) fn running(path: &Path) -> Error {
    let what = format!("{} is locked: an etcd is running on this data directory", path.display());
    Error::new(ErrorKind::InUse, what).advise("stop it first, then migrate")
}

fn several_members(dir: &Path, members: usize) -> Error {
    Error::new(ErrorKind::NotImportable, format!("{} belongs to a cluster of {members} members", dir.display())).advise(
        "start each member on its own directory with --adopt-data. Or save a snapshot from a running member (etcdctl \
         snapshot save FILE), then restore it for each new member \
         (eyrie utl snapshot restore FILE --name NAME --initial-cluster ... --data-dir NEW)",
    )
}

fn no_member(id: u64, members: &Members) -> Error {
    let why =
        if members.removed.contains(&MemberId(id)) { "was removed from" } else { "has not yet received the data of" };
    Error::new(ErrorKind::NotImportable, format!("the log belongs to member {id:x}, which {why} its cluster")).advise(
        "use the directory of another member. To return this member to the cluster, remove it if it is listed, add it \
         again (etcdctl member add), and start it with an empty --data-dir and --initial-cluster-state=existing",
    )
}

/// Opens the database; in its place a newer one that the member had received from its leader, but not yet installed.
fn open_database(dir: &Path, path: PathBuf) -> Result<(PathBuf, SnapshotFile), Error> {
    let open = |path: &Path| {
        let database = SnapshotFile::open(path, true)?;
        Ok((applied_of(&database)?.0, database))
    };
    let (applied, mut database) = open(&path).map_err(|cause| bad_database(&path, cause))?;

    let newer = RaftSnapshot::read_newest(dir, u64::MAX).filter(|snapshot| snapshot.index > applied.0);
    let received = newer.map(|snapshot| dir.join(format!("member/snap/{:016x}.snap.db", snapshot.index)));
    let received = received.filter(|path| path.is_file());
    if let Some(path) = &received {
        (_, database) = open(path).map_err(|cause| bad_database(path, cause))?;
    }
    let path = received.unwrap_or(path);
    database.check_content().map_err(|cause| bad_database(&path, cause))?;
    Ok((path, database))
}

/// Advises on a log that is damaged or missing. That etcd does not start either, but its database may be intact.
fn unusable_log(error: Error, dir: &Path, db_path: &Path) -> Error {
    if !matches!(error.kind, ErrorKind::NotImportable | ErrorKind::WrongDirectory) {
        return error;
    }
    let Ok(_lock) = lock(db_path, Lock::Flock) else { return error };
    let Ok(status) = SnapshotFile::open(db_path, true).and_then(|file| file.check_content().and(file.status())) else {
        return error;
    };

    let what = match error.kind {
        ErrorKind::WrongDirectory => format!("{} has no log beside it", db_path.display()),
        _ => error.what,
    };
    Error::new(ErrorKind::NotImportable, what).advise(format!(
        "if the log is in another directory, pass that directory with --from-wal-dir. If another member of the cluster \
         is running, restore a snapshot of that member. Otherwise recover the database and what is left of the log \
         (eyrie utl rescue {} --to NEW), or restore the database alone, which has revision {}; later writes are lost: \
         eyrie utl snapshot restore {} --skip-hash-check --bump-revision 1000000000 --mark-compacted --data-dir NEW",
        eyrie_text::shell_word(dir.as_os_str().as_encoded_bytes()),
        status.revision,
        eyrie_text::shell_word(db_path.as_os_str().as_encoded_bytes())
    ))
}

/// A log entry that the database doesn't contain yet.
#[derive(Debug, Clone)]
pub(super) struct TailEntry {
    pub index: LogIndex,
    pub term: Term,
    /// `None` if the entry changes nothing.
    pub request: Option<AuthoredCommand>,
}

/// A validated data directory, locked against a running etcd until dropped.
#[derive(Debug)]
pub struct EtcdDir {
    pub(super) database: SnapshotFile,
    pub(super) applied: (LogIndex, Term),
    pub(super) tail: Vec<TailEntry>,
    pub(super) hard_state: HardState,
    pub(super) cluster: u64,
    /// The members at the position of the database.
    pub(super) members: Members,
    pub(super) member: MemberId,
    /// Number of members after the last log entry.
    member_count: usize,
    has_removed_members: bool,
    name: String,
    torn: Option<(PathBuf, u64)>,
    _db_lock: File,
    _segments: Vec<Segment>,
}

/// A locked WAL segment. It must be read through this handle: closing another handle of the file releases the lock.
#[derive(Debug)]
pub(super) struct Segment {
    /// Index of the first entry.
    index: u64,
    path: PathBuf,
    file: File,
}

impl EtcdDir {
    /// Opens the directory of a single member read-only and validates everything that an import needs.
    ///
    /// # Errors
    /// [`Error`] says what prevents the import and what to do instead.
    pub fn open(dir: &Path, wal_dir: Option<&Path>) -> Result<Self, Error> {
        let opened = Self::open_any_member(dir, wal_dir)?;
        if opened.member_count == 1 { Ok(opened) } else { Err(several_members(dir, opened.member_count)) }
    }

    /// Same as [`EtcdDir::open`], also for a member of a cluster. Its original must never run again beside an import.
    ///
    /// # Errors
    /// As for [`EtcdDir::open`].
    pub fn open_any_member(dir: &Path, wal_dir: Option<&Path>) -> Result<Self, Error> {
        Self::open_with_limit(dir, wal_dir, super::members::LEARNERS_MAX_DEFAULT)
    }

    /// Like `open_any_member`, for an etcd with this `--max-learners`, which decides about additions that only its log has.
    ///
    /// # Errors
    /// As for [`EtcdDir::open`].
    pub fn open_with_limit(dir: &Path, wal_dir: Option<&Path>, learners_max: usize) -> Result<Self, Error> {
        refuse_own_directory(dir)?;
        let db_path = dir.join("member/snap/db");
        let wal_path = wal_dir.map_or_else(|| dir.join("member/wal"), Path::to_path_buf);
        let log_fault = |error| unusable_log(error, dir, &db_path);
        let segments = list_segments(&wal_path).map_err(log_fault)?;
        let db_lock = lock(&db_path, Lock::Flock)?;
        let locks = lock_segments(segments)?;

        let (db_path, database) = open_database(dir, db_path.clone())?;
        let fault = |cause| bad_database(&db_path, cause);
        let applied = applied_of(&database).map_err(fault)?;
        let snapshot = RaftSnapshot::read_newest(dir, applied.0.0);
        // a damaged segment before the database's position costs no write
        let since_snapshot = read_log(&locks, LogIndex(snapshot.as_ref().map_or(0, |snapshot| snapshot.index)));
        let log = since_snapshot.or_else(|_| read_log(&locks, applied.0)).map_err(log_fault)?;
        let no_id = || log_fault(Error::new(ErrorKind::NotImportable, "the log has no member ID"));
        let metadata = log.metadata.ok_or_else(no_id)?;

        let rows = |bucket| database.small(bucket).map_err(fault);
        let stored = Members::parse(&rows(Bucket::Members)?, &rows(Bucket::MembersRemoved)?);
        let stored = stored.map_err(|cause| fault(not_etcds(cause)))?;
        let actions = log.entries.iter().map(|entry| (entry.index, requests::translate(entry)));
        let members = stored.correct(applied.0.0, snapshot, actions, &rows(Bucket::Meta)?);

        let mut last_members = members.clone();
        let entries = entries_after(&log, applied.0).map_err(log_fault)?;
        let tail = entries.into_iter().map(|entry| translate_entry(entry, &mut last_members, &stored, learners_max));
        let tail = tail.collect::<Result<Vec<_>, _>>()?;
        let Some(me) = last_members.list().find(|member| member.id.0 == metadata.node_id) else {
            return Err(no_member(metadata.node_id, &last_members));
        };
        Ok(Self {
            members,
            applied: (applied.0, log.term_of(applied.0).or(applied.1).unwrap_or(Term(0))),
            member_count: last_members.list().len(),
            has_removed_members: !last_members.removed.is_empty(),
            hard_state: log.hard_state,
            cluster: metadata.cluster_id,
            member: me.id,
            name: me.name.clone(),
            torn: log.torn,
            tail,
            database,
            _db_lock: db_lock,
            _segments: locks,
        })
    }

    /// The cluster id.
    pub fn cluster(&self) -> u64 {
        self.cluster
    }

    /// The member id.
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Number of members in its cluster.
    pub fn member_count(&self) -> usize {
        self.member_count
    }

    /// Whether the member's cluster has had other members before.
    pub fn has_removed_members(&self) -> bool {
        self.has_removed_members
    }

    /// The member's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Number of log entries that must be applied on top of the database.
    pub fn tail_len(&self) -> usize {
        self.tail.len()
    }

    /// Segment and offset of an incomplete append at the end of the log, which was never acknowledged.
    pub fn torn(&self) -> Option<(&Path, u64)> {
        self.torn.as_ref().map(|(path, offset)| (path.as_path(), *offset))
    }

    /// Whether authentication is enabled.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn auth_enabled(&self) -> Result<bool, Error> {
        self.database.auth_enabled()
    }
}

impl Log {
    fn term_of(&self, index: LogIndex) -> Option<Term> {
        let entries = self.entries.iter().map(|entry| (entry.index, entry.term));
        let mut positions = self.snapshots.iter().copied().chain(entries);
        positions.find(|(at, _)| *at == index.0).map(|(_, term)| Term(term))
    }
}

/// Lists the segments in order. Their sequence numbers must be contiguous.
pub(super) fn list_segments(dir: &Path) -> Result<Vec<(u64, PathBuf)>, Error> {
    let entries = match fs::read_dir(dir) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            return Err(missing(dir));
        }
        other => other.map_err(io(dir))?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.map_err(io(dir))?.path();
        if let Some((sequence, index)) = wal::parse_segment_name(&path) {
            found.push((sequence, index, path));
        }
    }
    found.sort();
    if let Some(pair) = found.windows(2).find(|pair| pair[1].0 != pair[0].0 + 1) {
        let what = format!("log segments between {} and {} are missing", pair[0].2.display(), pair[1].2.display());
        return Err(Error::new(ErrorKind::NotImportable, what));
    }
    if found.is_empty() {
        return Err(Error::new(ErrorKind::NotImportable, format!("{} contains no log segment", dir.display())));
    }
    Ok(found.into_iter().map(|(_, index, path)| (index, path)).collect())
}

/// Locks the segments against a running etcd.
pub(super) fn lock_segments(segments: Vec<(u64, PathBuf)>) -> Result<Vec<Segment>, Error> {
    let locks = |(index, path): (u64, PathBuf)| Ok(Segment { index, file: lock(&path, Lock::Record)?, path });
    segments.into_iter().map(locks).collect()
}

/// The kind of lock that a running etcd holds.
#[derive(Clone, Copy)]
enum Lock {
    /// bbolt's `flock`.
    Flock,
    /// The WAL's open file description lock, which conflicts with a shared record lock.
    Record,
}

fn lock(path: &Path, kind: Lock) -> Result<File, Error> {
    let file = File::open(path).map_err(|cause| match cause.kind() {
        std::io::ErrorKind::NotFound => missing(path),
        _ => io(path)(cause),
    })?;
    let taken = match kind {
        Lock::Flock => flock(&file, FlockOperation::NonBlockingLockShared),
        Lock::Record => fcntl_lock(&file, FlockOperation::NonBlockingLockShared),
    };
    match taken {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => Err(running(path)),
        Err(cause) => Err(io(path)(cause.into())),
    }
}

/// The last log entry that the database contains. Its term is recorded since 3.5.
fn applied_of(database: &SnapshotFile) -> Result<(LogIndex, Option<Term>), Error> {
    let number = |key: &[u8]| -> Result<Option<u64>, Error> {
        let Some(value) = database.database().get(Bucket::Meta.name().as_bytes(), key)? else { return Ok(None) };
        let bytes: [u8; 8] = value
            .as_ref()
            .try_into()
            .map_err(|_| not_etcds(format!("meta {} is not a number of 8 bytes", String::from_utf8_lossy(key))))?;
        Ok(Some(u64::from_be_bytes(bytes)))
    };
    Ok((LogIndex(number(b"consistent_index")?.unwrap_or(0)), number(b"term")?.map(Term)))
}

/// Reads the segments that contain entries after `applied`.
pub(super) fn read_log(segments: &[Segment], applied: LogIndex) -> Result<Log, Error> {
    let first = segments.iter().rposition(|segment| segment.index <= applied.0).unwrap_or(0);
    let mut reader = wal::Reader::default();
    for (n, Segment { path, file, .. }) in segments.iter().enumerate().skip(first) {
        let mut bytes = Vec::new();
        let mut file: &File = file;
        file.rewind().and_then(|()| file.read_to_end(&mut bytes)).map_err(io(path))?;
        reader.segment(path, &bytes, n + 1 == segments.len()).map_err(|damage| {
            Error::new(
                ErrorKind::NotImportable,
                format!("{} is damaged at offset {}: {}", path.display(), damage.offset, damage.what),
            )
        })?;
    }
    Ok(reader.log)
}

/// The entries after `applied`, if none is missing.
///
/// Includes entries beyond the hard state's commit index: they may have been acknowledged before that was recorded.
fn entries_after(log: &Log, applied: LogIndex) -> Result<Vec<&Entry>, Error> {
    let entries: Vec<&Entry> = log.entries.iter().filter(|entry| entry.index > applied.0).collect();
    let last = entries.last().map_or(applied.0, |entry| entry.index);
    if last < log.hard_state.commit {
        let what = format!("the log ends at entry {last}, but entry {} was committed", log.hard_state.commit);
        return Err(Error::new(ErrorKind::NotImportable, what));
    }
    if let Some(first) = entries.first().filter(|entry| entry.index != applied.0 + 1) {
        let what =
            format!("the database contains the log up to entry {applied}, but the log begins at entry {}", first.index);
        return Err(Error::new(ErrorKind::NotImportable, what));
    }
    Ok(entries)
}

/// Applies a change of the members to `members`. One that etcd refuses changes nothing.
fn translate_entry(
    entry: &Entry,
    members: &mut Members,
    stored: &Members,
    learners_max: usize,
) -> Result<TailEntry, Error> {
    let request = match requests::translate(entry) {
        Action::Nothing => None,
        Action::Apply(request) => members.apply(&request.command, stored, learners_max).then_some(request),
        Action::Unknown(what) => {
            let what = format!("log entry {} is {what}, and is not in the database yet", entry.index);
            return Err(Error::new(ErrorKind::NotImportable, what));
        }
    };
    Ok(TailEntry { index: LogIndex(entry.index), term: Term(entry.term), request })
}

pub(super) fn io(path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    Error::io("read", path)
}
