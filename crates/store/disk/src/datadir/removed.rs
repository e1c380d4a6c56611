//! Moves the data of a member that has left its cluster aside, so that the directory can be used by a new member.
//!
//! ```text
//! removed-TIME.tmp/ is created ─▶ the store moves into it, its identity last ─▶ it is renamed to removed-TIME/
//! ```

use std::fs;
use std::path::{Path, PathBuf};

use super::rejoin::{REJOIN, REPLACING};
use super::{BEFORE_ADOPTION, DataDir, IDENTITY, PEERS, WAL, acquire, at, read_identity, refuse_foreign_log};
use crate::{Error, atomic};

const PREFIX: &str = "removed-";
const UNFINISHED: &str = ".tmp";
/// Further files that move with the store. The last two are left by the start script of Bitnami's image.
const PART_PREFIXES: [&str; 5] = ["tables.", "peers.", "member.etcd-", "member_id", "new_member_envs"];

impl DataDir {
    /// Moves the store to `removed-TIME`, and returns that. The directory then counts as empty. Deletes nothing.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Io`]; [`DataDir::finish_moving_aside`] continues.
    pub fn move_aside(self, unix_seconds: u64) -> Result<PathBuf, Error> {
        let mut time = unix_seconds;
        while self.path.join(format!("{PREFIX}{time}")).exists() {
            time += 1;
        }

        let name = format!("{PREFIX}{time}");
        let folder = self.path.join(format!("{name}{UNFINISHED}"));
        atomic::create_dir(&folder).map_err(at("create", &folder))?;
        move_store(&self.path, &name)
    }

    /// Completes an interrupted [`DataDir::move_aside`], if there is one.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Io`], or [`crate::ErrorKind::InUse`].
    pub fn finish_moving_aside(path: &Path) -> Result<(), Error> {
        let unfinished =
            |name: &String| name.strip_suffix(UNFINISHED).filter(|name| is_removed(name)).map(String::from);
        let Some(name) = names(path)?.iter().find_map(unfinished) else { return Ok(()) };
        let _lock = acquire(path)?;
        move_store(path, &name).map(drop)
    }

    /// Whether the directory has data of an earlier member, in `removed-TIME` or `damaged-TIME`.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Io`].
    pub fn has_earlier_data(path: &Path) -> Result<bool, Error> {
        Ok(names(path)?.iter().any(|name| is_removed(name)) || Self::latest_quarantine(path).is_some())
    }
}

/// Whether this is the name of a folder with the data of a removed member.
pub(super) fn is_removed(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|time| !time.is_empty() && time.bytes().all(|byte| byte.is_ascii_digit()))
}

fn move_store(path: &Path, name: &str) -> Result<PathBuf, Error> {
    // An external log stays on its own disk.
    refuse_foreign_log(path)?;
    if let Some(wal_dir) = read_identity(path)?.and_then(|page| page.wal_dir) {
        let is_segment = |file: &String| Path::new(file).extension().is_some_and(|extension| extension == "wal");
        move_all(&wal_dir, names(&wal_dir)?.into_iter().filter(is_segment), &wal_dir.join(name))?;
    }

    let folder = path.join(format!("{name}{UNFINISHED}"));
    let is_part = |file: &String| {
        [WAL, PEERS, REJOIN, REPLACING, BEFORE_ADOPTION].contains(&file.as_str())
            || PART_PREFIXES.iter().any(|prefix| file.starts_with(prefix))
    };
    move_all(path, names(path)?.into_iter().filter(is_part), &folder)?;
    move_all(path, names(path)?.into_iter().filter(|file| file == IDENTITY), &folder)?;

    atomic::rename(&folder, &path.join(name)).map_err(at("move", &folder))?;
    Ok(path.join(name))
}

fn move_all(from: &Path, names: impl Iterator<Item = String>, to: &Path) -> Result<(), Error> {
    atomic::create_dir(to).map_err(at("create", to))?;
    for name in names {
        let file = from.join(&name);
        atomic::rename(&file, &to.join(&name)).map_err(at("move", &file))?;
    }
    atomic::sync_dir(from).map_err(at("sync", from))
}

fn names(path: &Path) -> Result<Vec<String>, Error> {
    if !path.is_dir() {
        return Ok(Vec::new());
    }
    let entries = fs::read_dir(path).map_err(at("read", path))?;
    let names = entries.map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()));
    names.collect::<Result<_, _>>().map_err(at("read", path))
}

#[cfg(test)]
mod tests {
    use eyrie_state::{ClusterId, MemberId};

    use super::super::{Identity, Kind, TABLES};
    use super::*;

    #[test]
    fn an_interrupted_move_is_completed_and_leaves_a_directory_for_a_new_member() {
        for is_external in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("data");
            let log = dir.path().join("log");
            let wal_dir = is_external.then_some(log.as_path());
            let identity = Identity { cluster: ClusterId(1), member: MemberId(2), name: "m".into() };
            let old = DataDir::create(&path, wal_dir, identity.clone()).unwrap();
            fs::write(old.tables_path(), "tables").unwrap();
            fs::write(old.wal_path().join("0-1.wal"), "log").unwrap();
            old.finish().unwrap();
            let moved = old.move_aside(7).unwrap();

            // As after a crash before the last two steps.
            fs::rename(moved.join(IDENTITY), path.join(IDENTITY)).unwrap();
            fs::rename(&moved, path.join("removed-7.tmp")).unwrap();
            assert!(matches!(DataDir::inspect(&path), Ok(Kind::HalfDeleted { .. })));
            DataDir::finish_moving_aside(&path).unwrap();

            assert_eq!((DataDir::inspect(&path), DataDir::has_earlier_data(&path)), (Ok(Kind::Empty), Ok(true)));
            DataDir::create(&path, wal_dir, identity).unwrap();
            let segments = if is_external { log.join("removed-7") } else { moved.join(WAL) };
            assert!(moved.join(TABLES).exists() && moved.join(IDENTITY).exists() && segments.join("0-1.wal").exists());
        }
    }
}
