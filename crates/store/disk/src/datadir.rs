//! The data directory: its layout, its identity, and whether a store may be created or opened in it.
//!
//! A store is created in four steps (docs/dev/format/datadir.md). Nothing is acknowledged before the last one, so an
//! unfinished directory may be created again; a finished one with missing parts never is.

mod etcd_format;
mod etcd_guard;
mod identity_file;
mod log_owner;
mod peers_file;
mod reassign;
mod rejoin;
mod removed;
pub(crate) mod wal_dir;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use eyrie_basics::UnixMillis;
use eyrie_state::{ClusterId, MemberId};

pub use self::etcd_format::DataDirFormat;
pub(crate) use self::etcd_guard::{create as create_guard, is_guard, swap as swap_guard};
use self::identity_file::IdentityFile;
pub(crate) use self::identity_file::{read_identity, read_version};
use self::log_owner::LogLock;
pub(crate) use self::log_owner::find_other_owner;
pub use self::peers_file::PeersFile;
pub(crate) use self::rejoin::QUARANTINE_PREFIX;
use crate::{
    Error, ErrorKind, atomic,
    error::RESTORE,
    lock::{self, DirLock, LockFailure},
    wal::{Wal, WalMeta},
};

/// The layout version that this release writes.
pub const VERSION: u32 = 1;

pub(crate) const IDENTITY: &str = "eyrie";
pub(crate) const LOCK: &str = "LOCK";
pub(crate) const PEERS: &str = "peers";
pub(crate) const TABLES: &str = "tables.redb";
pub(crate) const WAL: &str = "wal";
/// Certificates that a member generated for itself; not part of the store.
const CERTIFICATES: &str = "fixtures";
/// A data directory with the files of the etcd that ran here before.
pub(crate) const BEFORE_ADOPTION: &str = "before-adoption";
/// The files of a restore in etcd's format, until they are verified.
const ETCD_STAGING: &str = "unfinished-restore";

/// The detected content of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    /// The directory doesn't exist.
    Absent,
    /// The directory is empty.
    Empty,
    /// Creation of a store was interrupted; nothing in it was ever acknowledged.
    Unfinished,
    /// A restore or migration was interrupted. Never replaced by a new, empty store, because the user expects restored
    /// data here.
    UnfinishedRestore,
    /// A complete Eyrie store.
    Eyrie {
        /// Layout version.
        version: u32,
    },
    /// A store written by a newer release.
    Newer {
        /// The file's layout version.
        version: u32,
    },
    /// The data directory of an upstream etcd.
    Etcd,
    /// An Eyrie store with a missing part.
    HalfDeleted {
        /// The missing part.
        what: String,
    },
    /// Anything else.
    Foreign {
        /// What was found.
        what: String,
    },
}

/// The identity of the member that owns a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// The member's name.
    pub name: String,
}

/// How the store in a directory came to be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirOrigin {
    /// When it was created, restored, or made to continue alone, in milliseconds since 1970. 0 in earlier releases.
    pub created_ms: u64,
    /// Whether the data directory began without data, so that its first log entries describe it completely. `None` in earlier
    /// releases.
    pub began_empty: Option<bool>,
    /// The members of the cluster that it replaces.
    pub replaces: Vec<MemberId>,
}

/// The tables of a data directory whose lock this process holds.
#[derive(Debug)]
pub struct LockedTables {
    pub path: PathBuf,
    _lock: DirLock,
}

/// A data directory whose lock this process holds.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    wal_path: PathBuf,
    identity: Identity,
    wal_dir: Option<PathBuf>,
    /// Whether the data directory is being filled by a restore.
    restore: bool,
    origin: DirOrigin,
    _lock: DirLock,
    /// `None` until the log has its directory.
    log_lock: Option<LogLock>,
}

impl DataDir {
    /// Determines what `path` contains, without changing anything. An external log is expected at the path recorded in
    /// the identity file.
    ///
    /// # Errors
    /// [`ErrorKind::Io`], or [`ErrorKind::IdentityDamaged`] for an identity that cannot be read.
    pub fn inspect(path: &Path) -> Result<Kind, Error> {
        inspect(path, None)
    }

    /// Like [`DataDir::inspect`], for a member with this `--wal-dir`.
    ///
    /// # Errors
    /// Also [`ErrorKind::WrongDirectory`], if the store has its log elsewhere.
    pub fn inspect_with_log(path: &Path, wal_dir: Option<&Path>) -> Result<Kind, Error> {
        inspect(path, wal_dir)
    }

    /// Starts creating a store. The directory must be absent, empty or unfinished; remains of an unfinished one are
    /// removed.
    ///
    /// The caller creates the tables at [`DataDir::tables_path`] and the log in [`DataDir::wal_path`], then calls
    /// [`DataDir::finish`]. After a crash before that, the directory can be created again.
    ///
    /// # Errors
    /// [`ErrorKind::WrongDirectory`] if the directory may contain data.
    pub fn create(path: &Path, wal_dir: Option<&Path>, identity: Identity) -> Result<Self, Error> {
        Self::begin(path, wal_dir, identity, false)
    }

    /// Like [`DataDir::create`], for a store that a restore or migration will fill. If left unfinished, a server
    /// refuses to start on it and only another restore can reuse it.
    ///
    /// # Errors
    /// Same as [`DataDir::create`].
    pub fn create_for_restore(path: &Path, wal_dir: Option<&Path>, identity: Identity) -> Result<Self, Error> {
        Self::begin(path, wal_dir, identity, true)
    }

    /// Checks, without changing anything, whether [`DataDir::create_for_restore`] would accept this directory.
    ///
    /// # Errors
    /// Same as [`DataDir::create`].
    pub fn may_restore(path: &Path, wal_dir: Option<&Path>) -> Result<(), Error> {
        may_begin(path, wal_dir, true)
    }

    fn begin(path: &Path, wal_dir: Option<&Path>, identity: Identity, restore: bool) -> Result<Self, Error> {
        let unfinished = |kind: &Kind| *kind == Kind::Unfinished || (restore && *kind == Kind::UnfinishedRestore);
        may_begin(path, wal_dir, restore)?;
        atomic::create_dir(path).map_err(at("create", path))?;
        let lock = acquire(path)?;
        // Checked again under the lock: another process may have finished meanwhile.
        let kind = inspect(path, wal_dir)?;
        if kind != Kind::Empty && !unfinished(&kind) {
            return Err(refusal(path, &kind));
        }
        wal_dir::make_room_for_guard(path, wal_dir)?;
        let wal_dir =
            wal_dir::resolve(path, wal_dir).map(std::path::absolute).transpose().map_err(at("resolve", path))?;
        let wal_path = wal_dir.clone().unwrap_or_else(|| path.join(WAL));
        if unfinished(&kind) {
            refuse_foreign_log(path)?;
            rejoin::finish_quarantine(path)?;
            clear_unfinished(path)?;
        }
        if has_segment(&wal_path)? {
            let what = format!(
                "log directory {} contains a log, but data directory {} contains no store",
                wal_path.display(),
                path.display()
            );
            return Err(Error::new(ErrorKind::WrongDirectory, what)
                .advise("choose an empty --wal-dir, or the --data-dir that belongs to this log"));
        }
        let origin = DirOrigin { created_ms: now_ms(), began_empty: Some(!restore), replaces: Vec::new() };
        let mut dir = Self {
            path: path.to_path_buf(),
            wal_path,
            identity,
            wal_dir,
            restore,
            origin,
            _lock: lock,
            log_lock: None,
        };
        dir.write_identity(false)?;
        etcd_guard::create(path)?;
        etcd_format::clear_staging(path)?;
        atomic::create_dir(&dir.wal_path).map_err(at("create", &dir.wal_path))?;
        dir.log_lock = Some(log_owner::claim(path, &dir.wal_path)?);
        Ok(dir)
    }

    /// Notes, until [`DataDir::finish`] stores it, that this store replaces the cluster with these members.
    pub fn replace_cluster(&mut self, members: Vec<MemberId>) {
        self.origin.created_ms = now_ms();
        self.origin.replaces = members;
    }

    /// Completes creation: from now on the directory is a store, and a missing part is reported as data loss.
    ///
    /// Call it after tables and log have been created and synced.
    ///
    /// # Errors
    /// [`ErrorKind::Io`].
    pub fn finish(&self) -> Result<(), Error> {
        atomic::sync_dir(&self.wal_path).map_err(at("sync", &self.wal_path))?;
        atomic::sync_dir(&self.path).map_err(at("sync", &self.path))?;
        self.write_identity(true)
    }

    /// Makes the store unfinished again, so that it can be created for another member. Only for a store that has never
    /// had data or voted. Tables and log must be closed.
    ///
    /// # Errors
    /// [`ErrorKind::Io`].
    pub fn abandon(self) -> Result<(), Error> {
        self.write_identity(false)
    }

    /// Opens a complete store and locks it. `wal_dir` is needed only if an external log was moved or copied.
    ///
    /// # Errors
    /// [`ErrorKind::WrongDirectory`] for any other kind of directory, and for the log of another directory.
    pub fn open(path: &Path, wal_dir: Option<&Path>) -> Result<Self, Error> {
        let kind = inspect(path, wal_dir)?;
        if !matches!(kind, Kind::Eyrie { .. }) {
            return Err(refusal(path, &kind));
        }
        let lock = acquire(path)?;
        let kind = inspect(path, wal_dir)?;
        let Some(IdentityFile { identity, wal_dir: recorded, origin, .. }) = read_identity(path)? else {
            return Err(refusal(path, &kind));
        };
        if !matches!(kind, Kind::Eyrie { .. }) {
            return Err(refusal(path, &kind));
        }
        let wal_path = choose_wal_dir(path, wal_dir, recorded.as_deref())?;
        let earlier = recorded.clone().unwrap_or_else(|| path.join(WAL));
        let is_moved = !log_owner::is_same_file(&wal_path, &earlier);
        log_owner::refuse_foreign(path, &wal_path)?;
        if wal_dir.is_none() {
            log_owner::refuse_unnamed(path, &wal_path)?;
        }
        if is_moved {
            Wal::refuse_foreign(&wal_path, WalMeta { cluster: identity.cluster.0, member: identity.member.0 })?;
        }

        let log_lock = Some(log_owner::claim(path, &wal_path)?);
        let wal_dir = if is_moved { Some(wal_path.clone()) } else { recorded };
        let dir = Self {
            path: path.to_path_buf(),
            wal_path,
            identity,
            wal_dir,
            restore: false,
            origin,
            _lock: lock,
            log_lock,
        };
        if is_moved {
            dir.write_identity(true)?;
        }
        // Earlier releases created no guard. A full disk must not keep the store closed; the server reports a failure.
        let _ = etcd_guard::create(&dir.path);
        Ok(dir)
    }

    /// Locks a store for work on its tables alone, wherever its log is.
    ///
    /// # Errors
    /// [`ErrorKind::WrongDirectory`] for any other kind of directory.
    pub fn lock_tables(path: &Path) -> Result<LockedTables, Error> {
        let tables = path.join(TABLES);
        match inspect(path, None)? {
            Kind::Eyrie { .. } => {}
            Kind::HalfDeleted { .. }
                if tables.is_file() && read_identity(path)?.is_some_and(|file| file.wal_dir.is_some()) => {}
            other => return Err(refusal(path, &other)),
        }
        Ok(LockedTables { path: tables, _lock: acquire(path)? })
    }

    /// How the store came to be.
    pub fn origin(&self) -> &DirOrigin {
        &self.origin
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn tables_path(&self) -> PathBuf {
        self.path.join(TABLES)
    }

    /// The path of the log directory.
    pub fn wal_path(&self) -> &Path {
        &self.wal_path
    }

    /// The identity of the member.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }
}

fn now_ms() -> u64 {
    UnixMillis::now().0.unsigned_abs()
}

/// Refuses a directory that records the log of another one, before a step that moves or deletes that log.
fn refuse_foreign_log(path: &Path) -> Result<(), Error> {
    let recorded = read_identity(path)?.and_then(|file| file.wal_dir);
    log_owner::refuse_foreign(path, &recorded.unwrap_or_else(|| path.join(WAL)))
}

/// Checks whether a new store may be created here.
fn may_begin(path: &Path, wal_dir: Option<&Path>, restore: bool) -> Result<(), Error> {
    match inspect(path, wal_dir)? {
        Kind::Absent | Kind::Empty | Kind::Unfinished => Ok(()),
        Kind::UnfinishedRestore if restore => Ok(()),
        Kind::Etcd if restore => Err(refusal(path, &Kind::Etcd)
            .advise("choose a new directory, or stop that etcd and move this directory away first")),
        other => Err(refusal(path, &other)),
    }
}

/// The error that explains what `kind` means for starting on `path`.
pub fn refusal(path: &Path, kind: &Kind) -> Error {
    let dir = path.display();
    let wrong = |what: &str| Error::new(ErrorKind::WrongDirectory, format!("{dir} {what}"));
    match kind {
        Kind::Absent => wrong("does not exist"),
        Kind::Empty => wrong("is empty"),
        Kind::Unfinished => wrong("contains a store whose creation was interrupted; it has no acknowledged data")
            .advise("start the server on it to create the store again, or delete the directory"),
        Kind::UnfinishedRestore => wrong(
            "contains an interrupted restore or migration, so the store is incomplete and was not started",
        )
        .advise(concat!(
            "run the same `",
            eyrie_text::command_name!("restore"),
            "`, `eyrie utl snapshot restore`, `eyrie utl migrate` or `eyrie utl rescue` command again, or delete the \
             directory"
        )),
        Kind::Eyrie { .. } => {
            wrong("already holds a store").advise("choose a new directory, or start the server on this one")
        }
        Kind::Newer { version } => {
            let layout = format!("layout {version}; this release supports up to {VERSION}");
            Error::new(ErrorKind::NewerFormat, format!("{dir} was written by a newer release of Eyrie ({layout})"))
        }
        Kind::Etcd => wrong("is an etcd data directory").advise(format!(
            "stop that etcd, then start with --adopt-data (ETCD_ADOPT_DATA=true; in a --config-file, adopt-data: true), \
             which keeps etcd's files. Or copy the \
             data of a single member into a new directory: eyrie utl migrate --from {dir} --data-dir NEW"
        )),
        Kind::HalfDeleted { what } => wrong(&format!("contains an incomplete store: {what}"))
            .advise(format!("restore the missing files, or {RESTORE}")),
        Kind::Foreign { what } => {
            wrong(&format!("is not a data directory of Eyrie: {what}")).advise("choose another --data-dir")
        }
    }
}

fn inspect(path: &Path, wal_dir: Option<&Path>) -> Result<Kind, Error> {
    match fs::metadata(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Kind::Absent),
        Err(e) => return Err(at("read", path)(e)),
        Ok(meta) if !meta.is_dir() => return Ok(Kind::Foreign { what: "it is not a directory".into() }),
        Ok(_) => {}
    }
    let page = match read_version(path)? {
        Some(version) if version > VERSION => return Ok(Kind::Newer { version }),
        Some(_) => read_identity(path)?,
        None => None,
    };
    let Some(page) = page else { return inspect_nameless(path, wal_dir) };
    if !page.created {
        return Ok(if page.restore { Kind::UnfinishedRestore } else { Kind::Unfinished });
    }
    if !path.join(TABLES).is_file() {
        return Ok(Kind::HalfDeleted { what: format!("the tables ({TABLES}) are missing") });
    }
    let wal = choose_wal_dir(path, wal_dir, page.wal_dir.as_deref())?;
    if !has_segment(&wal)? {
        return Ok(Kind::HalfDeleted { what: format!("the log ({}) is missing", wal.display()) });
    }
    Ok(Kind::Eyrie { version: VERSION })
}

/// Inspects a directory without an identity file.
fn inspect_nameless(path: &Path, wal_dir: Option<&Path>) -> Result<Kind, Error> {
    let unused = wal_dir::find_unused(path, wal_dir)?;
    let has = |part: &str| path.join(part).exists() && part.split('/').next() != unused.as_deref();
    if has("member/snap/db") || has(wal_dir::ETCD_WAL) {
        return Ok(Kind::Etcd);
    }
    if path.join(ETCD_STAGING).exists() {
        return Ok(Kind::UnfinishedRestore);
    }
    for part in [TABLES, WAL] {
        if has(part) {
            return Ok(Kind::HalfDeleted {
                what: format!("{part} exists, but the identity file ({IDENTITY}) is missing"),
            });
        }
    }
    Ok(match first_name(path, unused.as_deref())? {
        None => Kind::Empty,
        Some(name) => Kind::Foreign { what: format!("it contains {name}") },
    })
}

/// The first name in a directory, except for `ignored` and names that don't count as data.
fn first_name(path: &Path, ignored: Option<&str>) -> Result<Option<String>, Error> {
    let mut names = Vec::new();
    let entries = match fs::read_dir(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.map_err(at("read", path))?,
    };
    for entry in entries {
        let entry = entry.map_err(at("read", path))?;
        if rejoin::is_quarantined(&entry.path()) || is_guard(&entry.path()) {
            continue;
        }
        let name = entry.file_name().to_string_lossy().into_owned();
        // Mount points contain `lost+found` from the start.
        let nothing = [LOCK, "lost+found", CERTIFICATES].contains(&name.as_str())
            || ignored == Some(name.as_str())
            || removed::is_removed(&name)
            || name == format!("{IDENTITY}.{}", atomic::TEMPORARY);
        if !nothing {
            names.push(name);
        }
    }
    names.sort();
    Ok(names.into_iter().next())
}

fn has_segment(wal: &Path) -> Result<bool, Error> {
    match fs::read_dir(wal) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(at("read", wal)(e)),
        Ok(entries) => {
            for entry in entries {
                let entry = entry.map_err(at("read", wal))?;
                if entry.path().extension().is_some_and(|x| x == "wal") {
                    return Ok(true);
                }
            }
            Ok(false)
        }
    }
}

fn choose_wal_dir(path: &Path, requested: Option<&Path>, recorded: Option<&Path>) -> Result<PathBuf, Error> {
    let recorded = recorded.map_or_else(|| path.join(WAL), Path::to_path_buf);
    let Some(requested) = wal_dir::resolve(path, requested) else { return Ok(recorded) };
    let requested = std::path::absolute(&requested).map_err(at("resolve", &requested))?;
    // If an adopted store has lost its log, the segments in the directory above are etcd's.
    if recorded == requested.join(wal_dir::ADOPTED_WAL) {
        return Ok(recorded);
    }
    let is_same = requested == recorded || log_owner::is_same_file(&requested, &recorded);
    // a copy of a directory records the log of its original
    let may_be_copy = log_owner::names_other_owner(path, &recorded);
    if is_same || (has_segment(&requested)? && (may_be_copy || !has_segment(&recorded)?)) {
        return Ok(requested);
    }
    log_owner::refuse_foreign(path, &recorded)?;
    let what =
        format!("the log of {} is in {}, but --wal-dir is {}", path.display(), recorded.display(), requested.display());
    Err(Error::new(ErrorKind::WrongDirectory, what)
        .advise("use the previous --wal-dir, or stop the server, move the *.wal files and start again. If this data directory is \
         a copy, first start its original once with this release"))
}

/// Removes the remains of an unfinished creation: only files that creation itself makes, only at the recorded paths.
fn clear_unfinished(path: &Path) -> Result<(), Error> {
    for name in [TABLES.to_string(), format!("{TABLES}.new")] {
        let file = path.join(name);
        atomic::remove(&file).map_err(at("remove", &file))?;
    }
    let recorded = read_identity(path)?.and_then(|page| page.wal_dir).unwrap_or_else(|| path.join(WAL));
    for entry in fs::read_dir(&recorded).into_iter().flatten() {
        let file = entry.map_err(at("read", &recorded))?.path();
        if file.extension().is_some_and(|x| x == "wal" || x == atomic::TEMPORARY) {
            atomic::remove(&file).map_err(at("remove", &file))?;
        }
    }
    Ok(())
}

pub(crate) fn acquire(path: &Path) -> Result<DirLock, Error> {
    let file = path.join(LOCK);
    lock::acquire(&file).map_err(|failure| match failure {
        LockFailure::Held(pid) => {
            let pid = pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
            Error::new(ErrorKind::InUse, format!("data directory {} is in use by another process{pid}", path.display()))
        }
        LockFailure::Io(source) => at("lock", &file)(source),
    })
}

fn at(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |cause| {
        let kind = cause.kind();
        let error = Error::io(doing, path)(cause);
        match kind {
            io::ErrorKind::PermissionDenied => error.advise(
                "the user that runs this process must own the directory and everything in it: check with ls -ld, or \
                 choose another --data-dir",
            ),
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory | io::ErrorKind::ReadOnlyFilesystem => {
                error.advise("choose a --data-dir on a writable disk")
            }
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                error.advise("free space on this disk, then start again")
            }
            _ => error,
        }
    }
}

fn damaged(file: &Path, what: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::IdentityDamaged, format!("{}: {what}", file.display()))
}
