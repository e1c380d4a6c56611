//! Where the log is for a `--wal-dir` that was chosen for etcd.
//!
//! ```text
//! inside DATA/member, as etcd's default   DATA/wal, because `member` is the guard file
//! the directory of an adopted etcd        its subdirectory eyrie-wal, because etcd's segments stay and have the same names
//! any other                               that directory
//! ```

use std::fs;
use std::path::{Component, Path, PathBuf};

use super::etcd_guard::GUARD;
use super::{at, first_name, has_segment};
use crate::Error;

/// Eyrie's log inside the `--wal-dir` of an adopted etcd.
pub(crate) const ADOPTED_WAL: &str = "eyrie-wal";
/// etcd's default, relative to its data directory.
pub(crate) const ETCD_WAL: &str = "member/wal";
/// Symbolic links that are followed in a row, which ends a loop.
const LINKS_MAX: usize = 8;

/// The log directory for this `--wal-dir`; `None` stands for the default.
pub(crate) fn resolve(data_dir: &Path, wal_dir: Option<&Path>) -> Option<PathBuf> {
    let wal_dir = wal_dir.filter(|wal_dir| find_in_member(data_dir, wal_dir).is_none())?;
    let adopted = wal_dir.join(ADOPTED_WAL);
    Some(if adopted.is_dir() { adopted } else { wal_dir.to_owned() })
}

/// `wal_dir` relative to the data directory, if it is inside etcd's directory `member`.
pub(crate) fn find_in_member(data_dir: &Path, wal_dir: &Path) -> Option<PathBuf> {
    find_in_data_dir(data_dir, wal_dir).filter(|relative| relative.starts_with(GUARD))
}

/// `wal_dir` relative to the data directory, if it is inside, however both are spelled. Neither has to exist.
pub(crate) fn find_in_data_dir(data_dir: &Path, wal_dir: &Path) -> Option<PathBuf> {
    let data_dir = follow_links(&std::path::absolute(data_dir).ok()?, None, LINKS_MAX);
    let wal_dir = follow_links(&std::path::absolute(wal_dir).ok()?, Some(&data_dir), LINKS_MAX);
    wal_dir.strip_prefix(&data_dir).ok().map(Path::to_path_buf)
}

/// The name in a data directory that leads to a `--wal-dir` without a log. An installer may have created it.
pub(super) fn find_unused(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Option<String>, Error> {
    let Some(relative) = wal_dir.and_then(|wal_dir| find_in_data_dir(data_dir, wal_dir)) else { return Ok(None) };
    let is_unused = match resolve(data_dir, wal_dir) {
        Some(log) => !has_segment(&log)?,
        // an etcd that has run leaves `snap`
        None => {
            let member = data_dir.join(GUARD);
            member.is_dir() && !member.join("snap").exists() && first_name(&data_dir.join(&relative), None)?.is_none()
        }
    };
    Ok(if is_unused { relative.iter().next().map(|name| name.to_string_lossy().into_owned()) } else { None })
}

/// Removes the empty directories of a `--wal-dir` inside `member`, whose name the guard needs.
pub(super) fn make_room_for_guard(data_dir: &Path, wal_dir: Option<&Path>) -> Result<(), Error> {
    let Some(relative) = wal_dir.and_then(|wal_dir| find_in_member(data_dir, wal_dir)) else { return Ok(()) };
    for dir in relative.ancestors().filter(|dir| dir.starts_with(GUARD)).map(|dir| data_dir.join(dir)) {
        if dir.is_symlink() {
            fs::remove_file(&dir).map_err(at("remove", &dir))?;
        } else if dir.is_dir() {
            fs::remove_dir(&dir).map_err(at("remove", &dir))?;
        }
    }
    Ok(())
}

/// An absolute path without `..`, and without symbolic links except for those below `except`.
fn follow_links(path: &Path, except: Option<&Path>, links_left: usize) -> PathBuf {
    let mut followed = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            followed.pop();
            continue;
        }

        let next = followed.join(component);
        let may_follow = links_left > 0 && except.is_none_or(|except| !next.starts_with(except));
        followed = match fs::read_link(&next) {
            Ok(target) if may_follow => follow_links(&followed.join(target), except, links_left - 1),
            _ => next,
        };
    }
    followed
}

#[cfg(test)]
mod tests {
    use eyrie_state::{ClusterId, MemberId};

    use super::super::{DataDir, Identity};
    use super::*;

    #[test]
    fn a_log_that_an_earlier_release_has_put_in_member_stays_there() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path();
        let log = root.path().join(ETCD_WAL);
        let identity = Identity { cluster: ClusterId(1), member: MemberId(2), name: "m".into() };
        let mut earlier = DataDir::create(path, None, identity).unwrap();
        fs::remove_file(path.join(GUARD)).unwrap();
        fs::create_dir_all(&log).unwrap();
        fs::write(log.join("0-1.wal"), "log").unwrap();
        fs::write(earlier.tables_path(), "tables").unwrap();
        earlier.wal_dir = Some(log.clone());
        earlier.finish().unwrap();
        drop(earlier);

        crate::etcd::refuse_later_use_by_etcd(path, true).unwrap();
        let dir = DataDir::open(path, Some(&log)).unwrap();
        assert_eq!(dir.guard_against_etcd().unwrap(), None);
        assert!(dir.wal_path().join("0-1.wal").exists());
    }
}
