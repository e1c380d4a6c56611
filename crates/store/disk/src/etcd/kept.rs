//! Notices that etcd has run again on the files that an adoption has kept. The directory then has two stores, and only
//! the user knows which one counts.
//!
//! etcd can start on `before-adoption`, without the writes since the adoption. In a cluster, that is safe only if Eyrie
//! has never had a majority. etcd empties a `--wal-dir` that has no `*.wal` file, and so deletes Eyrie's log in it.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use eyrie_state::{Command, LogIndex};
use eyrie_text::shell_word;

use super::EtcdDir;
use super::adopt::MEMBER;
use super::requests::{self, Action};
use super::source::{list_segments, lock_segments, read_log};
use super::wal::parse_segment_name;
use crate::datadir::wal_dir::{ADOPTED_WAL, ETCD_WAL, find_in_member};
use crate::datadir::{BEFORE_ADOPTION, IDENTITY, PEERS, TABLES, WAL, read_identity};
use crate::{Error, ErrorKind, atomic};

/// The file in `before-adoption` that says where etcd's log ended.
const LOG_END: &str = "adopted-up-to";
/// The file in `before-adoption` that names etcd's `--wal-dir`, if it had one.
const LOG_DIR: &str = "wal-dir";

/// Writes where etcd's log is: an absolute path, or one relative to `kept`.
pub(super) fn note_log_dir(kept: &Path, log: Option<&Path>) -> Result<(), Error> {
    let path = kept.join(LOG_DIR);
    let written = match log {
        Some(log) => atomic::write(&path, log.as_os_str().as_bytes()),
        None => atomic::remove(&path),
    };
    written.map_err(Error::io("write", &path))
}

/// Writes the index of the database, that of the last entry, and the term.
pub(super) fn note_log_end(kept: &Path, source: &EtcdDir) -> Result<(), Error> {
    let applied = source.applied.0;
    let path = kept.join(LOG_END);
    let last = source.tail.last().map_or(applied, |entry| entry.index);
    let term = source.tail.last().map_or(source.applied.1, |entry| entry.term).0.max(source.hard_state.term);
    let text = format!("{applied} {last} {term}\n");
    atomic::write(&path, text.as_bytes()).map_err(Error::io("write", &path))
}

/// Refuses a data directory of Eyrie whose user has gone back to etcd. `wants_adoption`: `--adopt-data` is set.
///
/// # Errors
/// [`ErrorKind::WrongDirectory`], with the commands for both choices.
pub fn refuse_later_use_by_etcd(dir: &Path, wants_adoption: bool) -> Result<(), Error> {
    let kept = dir.join(BEFORE_ADOPTION);
    let moved_back = dir.join(MEMBER);
    let own_log = read_identity(dir)?.and_then(|identity| identity.wal_dir);
    let has_log_in_member = own_log.as_deref().and_then(|log| find_in_member(dir, log)).is_some();
    let folder = if moved_back.is_dir() && !has_log_in_member && (wants_adoption || kept.is_dir()) {
        MEMBER.to_owned()
    } else if has_later_writes(&kept).map_err(|cause| cannot_tell(&kept, &cause))? {
        format!("{BEFORE_ADOPTION}/{MEMBER}")
    } else {
        return Ok(());
    };

    let what = format!(
        "{} has two stores: Eyrie's from an earlier start, and etcd's in {folder}, which may have received writes \
         since",
        dir.display()
    );
    let external_log = own_log.filter(|log| log.ends_with(ADOPTED_WAL));
    let parts: [PathBuf; 4] =
        [IDENTITY.into(), TABLES.into(), external_log.unwrap_or_else(|| WAL.into()), PEERS.into()];
    let existing = parts.iter().filter(|part| dir.join(part).exists());
    let own: Vec<_> = existing.map(|part| shell_word(part.as_os_str().as_bytes())).collect();
    let put_back = if folder == MEMBER { String::new() } else { format!(" && rm {MEMBER} && mv {folder} .") };
    Err(Error::new(ErrorKind::WrongDirectory, what).advise(format!(
        "stop etcd, and choose which store to keep. If clients used etcd last, run `cd {dir} && mv {} \"$(mktemp -d \
         earlier-eyrie.XXXX)\"{put_back}`, and start with --adopt-data. If they used Eyrie last, run `cd {dir} && mv \
         {folder} \"$(mktemp -d later-etcd.XXXX)\"`, and start again",
        own.join(" "),
        dir = shell_word(dir.as_os_str().as_encoded_bytes()),
    )))
}

fn cannot_tell(kept: &Path, cause: &Error) -> Error {
    let what = format!(
        "cannot tell whether etcd has received writes in {} since the adoption: {}",
        kept.display(),
        cause.what
    );
    Error::new(ErrorKind::WrongDirectory, what).advise(
        "make that directory readable. If no etcd has run on it, you can also move it out of the data directory",
    )
}

/// Whether etcd runs on the kept files, or has logged more than a start since the adoption.
fn has_later_writes(kept: &Path) -> Result<bool, Error> {
    let note = kept.join(LOG_END);
    let exists = |path: &Path| path.try_exists().map_err(Error::io("read", path));
    if !kept.is_dir() || !exists(&note)? || !exists(&kept.join("member/snap/db"))? {
        return Ok(false);
    }

    let log_dir = kept.join(LOG_DIR);
    let wal = if exists(&log_dir)? {
        kept.join(OsStr::from_bytes(&fs::read(&log_dir).map_err(Error::io("read", &log_dir))?))
    } else {
        kept.join(ETCD_WAL)
    };
    if !exists(&wal)? {
        return Ok(false);
    }

    match has_writes_after(&note, &wal) {
        // Segments were deleted or emptied to free space, and nothing has written to the rest.
        Err(_) if matches!(has_newer_segment(&note, &wal), Ok(false)) => Ok(false),
        outcome => outcome,
    }
}

fn has_newer_segment(note: &Path, wal: &Path) -> io::Result<bool> {
    let adopted_at = note.metadata()?.modified()?;
    for entry in fs::read_dir(wal)? {
        let entry = entry?;
        let file = entry.metadata()?;
        if parse_segment_name(&entry.path()).is_some() && file.len() > 0 && file.modified()? > adopted_at {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads etcd's log from the position in `note`.
fn has_writes_after(note: &Path, wal: &Path) -> Result<bool, Error> {
    let text = fs::read_to_string(note).map_err(Error::io("read", note))?;
    let numbers: Vec<u64> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [applied, last, term] = numbers[..] else { return Ok(false) };

    let segments = list_segments(wal).and_then(lock_segments);
    let log = match segments.and_then(|segments| read_log(&segments, LogIndex(applied))) {
        Err(error) if error.kind == ErrorKind::InUse => return Ok(true),
        log => log?,
    };
    if log.torn.as_ref().is_some_and(|(_, offset)| *offset == 0) {
        return Err(Error::new(ErrorKind::NotImportable, "its log is damaged from the first record on"));
    }

    let is_write = |action: Action| match action {
        Action::Apply(request) => !matches!(
            request.command,
            Command::MemberPublish { .. }
                | Command::ClusterVersion(_)
                | Command::LeaseRevoke { .. }
                | Command::LeaseCheckpoint { .. }
                | Command::Compact { .. }
        ),
        Action::Nothing => false,
        Action::Unknown(_) => true,
    };
    // etcd may have deleted the segments with the writes
    let has_lost_entries = log.entries.first().is_some_and(|entry| entry.index > last + 1);
    let mut later = log.entries.iter().filter(|entry| entry.index > last || entry.term > term);
    Ok(has_lost_entries || later.any(|entry| is_write(requests::translate(entry))))
}
