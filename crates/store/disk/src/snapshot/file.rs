//! Opens and verifies etcd snapshot files: first hash and structure, then content.

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread::JoinHandle;

use bytes::Bytes;
use eyrie_state::auth::{Role, User};
use eyrie_state::record::{
    self, LeaseRow, META_COMPACT_FINISHED, META_COMPACT_SCHEDULED, parse_position_key, position_key,
};
use eyrie_state::{Bucket, Position, parse_member_json, parse_member_key};
use sha2::{Digest, Sha256};

use super::HASH_LEN;
use crate::bbolt::Database;
use crate::storage_version::{self, STORAGE_VERSION, StorageVersion};
use crate::{Error, ErrorKind};

const READ_LEN: usize = 256 * 1024;
/// Minimum file size in bytes for hashing on a second thread.
const SIDE_BY_SIDE_LEN_MIN: u64 = 4 << 20;

/// The figures that `snapshot status` prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// CRC-32C over bucket names, keys and values.
    pub hash: u32,
    /// Revision of the last record.
    pub revision: i64,
    /// Size of the database, in bytes.
    pub total_size: u64,
    /// The etcd release recorded in the database; etcd records it since 3.6.
    pub version: Option<StorageVersion>,
}

/// An open snapshot file. Which checks were made depends on the function that opened it.
#[derive(Debug)]
pub struct SnapshotFile {
    database: Database<File>,
    version: Option<StorageVersion>,
    content_checked: bool,
}

impl SnapshotFile {
    /// Every function that opens a file calls this, so that a database of an unsupported release is never read.
    fn of(database: Database<File>) -> Result<Self, Error> {
        let version = storage_version::check(database.get(b"meta", STORAGE_VERSION)?.as_deref())?;
        Ok(Self { database, version, content_checked: false })
    }

    /// Opens a file and verifies hash and structure.
    ///
    /// # Errors
    /// If a check fails.
    pub fn open(path: &Path, skip_hash_check: bool) -> Result<Self, Error> {
        Self::open_checked(path, skip_hash_check, false)
    }

    /// Opens a file for a restore and verifies hash, structure and content.
    ///
    /// # Errors
    /// If a check fails; nothing was written.
    pub fn open_for_restore(path: &Path, skip_hash_check: bool) -> Result<Self, Error> {
        Self::open_checked(path, skip_hash_check, true)
    }

    fn open_checked(path: &Path, skip_hash_check: bool, content: bool) -> Result<Self, Error> {
        let fault = |verb, cause| go_io(verb, path.display(), &cause);
        let file = File::open(path).map_err(|e| fault("open", e))?;
        let len = file.metadata().map_err(|e| fault("stat", e))?.len();
        let (body, hashed) = body_of(len, skip_hash_check)?;
        let check_hash = || match hashed {
            true => check_hash(&file, body).map_err(|e| fault("read", e)).flatten(),
            false => Ok(()),
        };
        let check_rest = || -> Result<Self, Error> {
            let database = Database::open(file.try_clone()?, Some(body))?;
            let mut opened = Self::of(database)?;
            if content {
                opened.check_content()?;
                opened.content_checked = true;
            }
            Ok(opened)
        };
        if len < SIDE_BY_SIDE_LEN_MIN {
            check_hash()?;
            return check_rest();
        }
        // Both read the complete file, so they run in parallel.
        std::thread::scope(|scope| {
            let hashing = scope.spawn(check_hash);
            let rest = check_rest();
            hashing.join().expect("hashing does not panic")?;
            rest
        })
    }

    /// Opens a file for a restore and verifies its structure and small buckets, while another thread verifies the hash.
    /// Data derived from it must be discarded unless the remaining checks succeed.
    ///
    /// # Errors
    /// If a check fails; nothing was written.
    pub fn open_unverified(path: &Path, skip_hash_check: bool) -> Result<UnverifiedSnapshot, Error> {
        let name = path.display().to_string();
        let fault = move |verb, cause| go_io(verb, &name, &cause);
        let file = File::open(path).map_err(|e| fault("open", e))?;
        let len = file.metadata().map_err(|e| fault("stat", e))?.len();
        let (body, hashed) = body_of(len, skip_hash_check)?;
        let other = file.try_clone().map_err(|e| fault("open", e))?;
        let check_hash = move || match hashed {
            true => check_hash(&other, body).map_err(|e| fault("read", e)).flatten(),
            false => Ok(()),
        };
        let hashing = std::thread::spawn(check_hash);
        let opened = Database::open(file, Some(body)).and_then(|database| {
            let opened = Self::of(database)?;
            opened.check_buckets()?;
            Ok(opened)
        });
        match opened {
            Ok(file) => Ok(UnverifiedSnapshot { file, hashing }),
            Err(fault) => Err(join_hashing(hashing).err().unwrap_or(fault)),
        }
    }

    /// Opens a file and verifies its structure, and its hash if it has one.
    ///
    /// # Errors
    /// If the file isn't a valid database, or does not match its hash.
    pub fn open_for_status(path: &Path) -> Result<Self, Error> {
        let fault = |verb, cause| go_io(verb, path.display(), &cause);
        if std::fs::metadata(path).map_err(|e| fault("stat", e))?.is_dir() {
            return Err(fault("open", io::ErrorKind::IsADirectory.into()));
        }
        let file = File::open(path).map_err(|e| fault("open", e))?;
        let len = file.metadata().map_err(|e| fault("stat", e))?.len();
        let opened = Self::of(Database::open(file.try_clone()?, None)?)?;
        if let Ok((body, _)) = body_of(len, false) {
            check_hash(&file, body).map_err(|e| fault("read", e))??;
        }
        Ok(opened)
    }

    /// The bbolt database in the file.
    pub fn database(&self) -> &Database<File> {
        &self.database
    }

    /// Computes the figures of `etcdutl snapshot status`.
    ///
    /// # Errors
    /// If the file changes or cannot be read.
    pub fn status(&self) -> Result<Status, Error> {
        let total_size = self.database.size();
        let version = self.version;
        let mut status = Status { hash: 0, revision: 0, total_size, version };
        for name in self.database.buckets()? {
            status.hash = crc32c::crc32c_append(status.hash, &name);
            let Some(mut cursor) = self.database.bucket(&name)? else { continue };
            while let Some((key, value)) = cursor.next_pair_ref()? {
                status.hash = crc32c::crc32c_append(status.hash, key);
                status.hash = crc32c::crc32c_append(status.hash, value);
                if name.as_ref() == b"key" {
                    status.revision =
                        parse_position_key(key).ok_or_else(|| record_fault(key, "name is not a revision"))?.0.main;
                }
            }
        }
        Ok(status)
    }

    /// Checks that the buckets are etcd's and that every record of history can be decoded.
    ///
    /// # Errors
    /// [`Error`] names the first problem.
    pub fn check_content(&self) -> Result<(), Error> {
        self.check_buckets()?;
        self.history_in_order(|_, _, _| Ok(()))
    }

    /// Checks the content except for the history.
    ///
    /// # Errors
    /// [`Error`] names the first problem.
    pub fn check_buckets(&self) -> Result<(), Error> {
        if self.database.bucket(b"key")?.is_none() {
            return Err(not_etcds("bucket \"key\" is missing"));
        }
        for name in self.database.buckets()? {
            let known = name.as_ref() == b"key" || Bucket::ALL.iter().any(|b| b.name().as_bytes() == name);
            if !known {
                let name = String::from_utf8_lossy(&name).into_owned();
                return Err(not_etcds(format!("bucket {name:?} is unknown")));
            }
        }
        self.check_rows()
    }

    /// Same as [`SnapshotFile::history`], but also checks that revisions are strictly increasing.
    ///
    /// # Errors
    /// As for [`SnapshotFile::history`].
    pub fn history_in_order<E: From<Error>>(
        &self,
        mut visit: impl FnMut(Position, bool, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut last = Position::default();
        self.history(|at, tombstone, record| {
            if at <= last || at.main == 0 {
                let (name, len) = position_key(at, tombstone);
                return Err(record_fault(&name[..len], "its revision is not greater than the previous one").into());
            }
            last = at;
            visit(at, tombstone, record)
        })
    }

    /// Runs [`SnapshotFile::check_content`], unless it already ran when the file was opened.
    pub(crate) fn ensure_content(&self) -> Result<(), Error> {
        if self.content_checked { Ok(()) } else { self.check_content() }
    }

    /// Checks the rows of small buckets that a member must decode to start.
    fn check_rows(&self) -> Result<(), Error> {
        let buckets = [
            Bucket::Lease,
            Bucket::Alarm,
            Bucket::AuthUsers,
            Bucket::AuthRoles,
            Bucket::Members,
            Bucket::MembersRemoved,
            Bucket::Meta,
        ];
        for bucket in buckets {
            for (key, value) in self.small(bucket)? {
                check_row(bucket, &key, &value)?;
            }
        }
        Ok(())
    }

    /// Whether authentication is enabled in the file.
    ///
    /// # Errors
    /// If the file changes or cannot be read.
    pub fn auth_enabled(&self) -> Result<bool, Error> {
        Ok(self.database.get(Bucket::Auth.name().as_bytes(), record::AUTH_ENABLED)?.is_some_and(|v| v.as_ref() == [1]))
    }

    /// Visits the records of bucket `key` in order.
    ///
    /// # Errors
    /// The visitor's error, or [`Error`] if a record is invalid.
    pub fn history<E: From<Error>>(
        &self,
        mut visit: impl FnMut(Position, bool, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(mut cursor) = self.database.bucket(b"key")? else { return Ok(()) };
        while let Some((name, record)) = cursor.next_pair_ref()? {
            let (at, tombstone) =
                parse_position_key(name).ok_or_else(|| record_fault(name, "name is not a revision"))?;
            if !is_bump(record) {
                record::view(record).map_err(|what| record_fault(name, what))?;
            }
            visit(at, tombstone, record)?;
        }
        Ok(())
    }

    /// All pairs of a small bucket in order; none if the bucket doesn't exist.
    ///
    /// # Errors
    /// If the file changes or cannot be read.
    pub fn small(&self, bucket: Bucket) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let mut pairs = Vec::new();
        if let Some(mut cursor) = self.database.bucket(bucket.name().as_bytes())? {
            while let Some(pair) = cursor.next_pair()? {
                pairs.push(pair);
            }
        }
        Ok(pairs)
    }
}

/// A file with a valid structure whose hash is still being verified. See [`SnapshotFile::open_unverified`].
pub struct UnverifiedSnapshot {
    file: SnapshotFile,
    hashing: JoinHandle<Result<(), Error>>,
}

impl UnverifiedSnapshot {
    /// The unverified file: its content may be corrupt.
    pub(crate) fn file(&self) -> &SnapshotFile {
        &self.file
    }

    /// Waits for the hash and completes the checks. `history_read` means that the complete history has already been
    /// read in order without an error.
    pub(crate) fn verified(self, history_read: bool) -> Result<SnapshotFile, Error> {
        let Self { mut file, hashing } = self;
        join_hashing(hashing)?;
        if !history_read {
            file.check_content()?;
        }
        file.content_checked = true;
        Ok(file)
    }
}

fn join_hashing(hashing: JoinHandle<Result<(), Error>>) -> Result<(), Error> {
    hashing.join().expect("hashing does not panic")
}

/// Returns the length of the database in a file of length `len`, and whether a hash follows that must be verified.
fn body_of(len: u64, skip_hash_check: bool) -> Result<(u64, bool), Error> {
    let hashed = len % 512 == HASH_LEN as u64;
    if !hashed && !skip_hash_check {
        return Err(Error::new(ErrorKind::SnapshotHash, "snapshot missing hash but --skip-hash-check=false"));
    }
    Ok((if hashed { len - HASH_LEN as u64 } else { len }, hashed && !skip_hash_check))
}

pub(crate) fn check_row(bucket: Bucket, key: &[u8], value: &[u8]) -> Result<(), Error> {
    let invalid =
        |what: &dyn Display| not_etcds(format!("bucket {}, row {}: {what}", bucket.name(), key.escape_ascii()));
    let valid = match bucket {
        Bucket::Lease => LeaseRow::decode(value).is_ok_and(|row| row.id.0 != 0 && LeaseRow::key(row.id) == key),
        Bucket::Alarm => record::parse_alarm_key(key).is_ok(),
        Bucket::AuthUsers => User::decode(value).is_ok_and(|user| user.name.as_bytes() == key),
        Bucket::AuthRoles => Role::decode(value).is_ok_and(|role| role.name.as_bytes() == key),
        Bucket::Members => parse_member_key(key) == Some(parse_member_json(value).map_err(|error| invalid(&error))?.id),
        Bucket::MembersRemoved => parse_member_key(key).is_some(),
        Bucket::Meta if key == META_COMPACT_SCHEDULED || key == META_COMPACT_FINISHED => {
            parse_position_key(value).is_some()
        }
        _ => true,
    };
    if valid { Ok(()) } else { Err(invalid(&"etcd does not write such a value")) }
}

/// Whether this is an empty record, which etcd's `--bump-revision` writes to raise the revision. It has no key.
pub fn is_bump(record: &[u8]) -> bool {
    record.is_empty()
}

pub(crate) fn not_etcds(what: impl Display) -> Error {
    Error::new(ErrorKind::InvalidDatabase, format!("snapshot file is a bbolt database, but not etcd's: {what}"))
}

fn record_fault(name: &[u8], what: impl Display) -> Error {
    let name = eyrie_basics::hex(name);
    Error::new(ErrorKind::InvalidDatabase, format!("bucket key, record {name}: {what}"))
}

fn check_hash(file: &File, body: u64) -> io::Result<Result<(), Error>> {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; READ_LEN];
    let mut at = 0;
    while at < body {
        let len = (body - at).min(READ_LEN as u64) as usize;
        file.read_exact_at(&mut buffer[..len], at)?;
        hash.update(&buffer[..len]);
        at += len as u64;
    }
    let mut expected = [0; HASH_LEN];
    file.read_exact_at(&mut expected, body)?;
    let got: [u8; HASH_LEN] = hash.finalize().into();
    let mismatch = || {
        Error::new(ErrorKind::SnapshotHash, format!("expected sha256 {}, got {}", go_bytes(&expected), go_bytes(&got)))
    };
    Ok(if expected == got { Ok(()) } else { Err(mismatch()) })
}

/// Formats bytes as Go does: `[1 2 3]`.
fn go_bytes(bytes: &[u8]) -> String {
    format!("[{}]", bytes.iter().map(u8::to_string).collect::<Vec<_>>().join(" "))
}

/// Formats an I/O error as Go does: `open /x: no such file or directory`.
fn go_io(verb: &str, path: impl Display, cause: &io::Error) -> Error {
    let text = cause.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut chars = text.chars();
    let lower: String = chars.next().map(|c| c.to_ascii_lowercase()).into_iter().chain(chars).collect();
    Error::new(ErrorKind::Io, format!("{verb} {path}: {lower}"))
}
