//! Notices that etcd has run again on the files that an adoption has kept. The directory then has two stores, and only
//! the user knows which one counts.

use std::path::Path;

use eyrie_state::{Command, LogIndex};
use eyrie_text::shell_word;

use super::EtcdDir;
use super::adopt::MEMBER;
use super::requests::{self, Action};
use super::source::{list_segments, lock_segments, read_log};
use crate::datadir::{BEFORE_ADOPTION, IDENTITY, PEERS, TABLES, WAL};
use crate::{Error, ErrorKind, atomic};

/// The file in `before-adoption` that says where etcd's log ended.
const LOG_END: &str = "adopted-up-to";

/// Writes the index of the database, that of the last entry, and the term.
pub(super) fn note_log_end(kept: &Path, source: &EtcdDir) -> Result<(), Error> {
    let (applied, path) = (source.applied.0, kept.join(LOG_END));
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
    let (kept, moved_back) = (dir.join(BEFORE_ADOPTION), dir.join(MEMBER));
    let folder = if moved_back.is_dir() && (wants_adoption || kept.is_dir()) {
        MEMBER.to_owned()
    } else if has_later_writes(&kept).map_err(|cause| cannot_tell(&kept, &cause))? {
        format!("{BEFORE_ADOPTION}/{MEMBER}")
    } else {
        return Ok(());
    };

    let what = format!(
        "{} has two stores: Eyrie's from an earlier start, and etcd's in {folder}, which may have taken writes since",
        dir.display()
    );
    let own: Vec<&str> = [IDENTITY, TABLES, WAL, PEERS].into_iter().filter(|name| dir.join(name).exists()).collect();
    let put_back = if folder == MEMBER { String::new() } else { format!(" && rm {MEMBER} && mv {folder} .") };
    Err(Error::new(ErrorKind::WrongDirectory, what).advise(format!(
        "stop etcd, and choose. If clients used etcd last, run `cd {dir} && mv {} \"$(mktemp -d earlier-eyrie.XXXX)\"{put_back}`, and \
         start with --adopt-data. If they used Eyrie last, run `cd {dir} && mv {folder} \"$(mktemp -d later-etcd.XXXX)\"`, and start again",
        own.join(" "),
        dir = shell_word(dir.as_os_str().as_encoded_bytes()),
    )))
}

fn cannot_tell(kept: &Path, cause: &Error) -> Error {
    let what =
        format!("cannot tell whether etcd has taken writes in {} since the adoption: {}", kept.display(), cause.what);
    Error::new(ErrorKind::WrongDirectory, what)
        .advise("make that folder readable. If no etcd has run on it, you can also move it out of the data directory")
}

/// Whether etcd runs on the kept files, or has logged more than a start since the adoption.
fn has_later_writes(kept: &Path) -> Result<bool, Error> {
    let (note, wal) = (kept.join(LOG_END), kept.join("member/wal"));
    let exists = |path: &Path| path.try_exists().map_err(Error::io("read", path));
    if !exists(&note)? || !exists(&wal)? {
        return Ok(false);
    }
    let text = std::fs::read_to_string(&note).map_err(Error::io("read", &note))?;
    let numbers: Vec<u64> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [applied, last, term] = numbers[..] else { return Ok(false) };

    let segments = list_segments(&wal).and_then(lock_segments);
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
