//! Lists all files below a folder, sorted by name within each folder.

use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use futures::StreamExt;
use futures::stream::BoxStream;
use rustix::fs::{self, AtFlags, Dir, FileType};
use rustix::io::Errno;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::safe_open::{errno_fault, open_folder, open_root};
use super::{blocking, stat_of};
use crate::ErrorKind;
use crate::key::{TEMPORARY_PREFIX, no_path};
use crate::limits::{FOLDER_DEPTH_MAX, STALE_TEMPORARY_AGE};
use crate::object_store::{Entry, Listed};
use crate::store_error::StoreError;

/// Entries that are buffered for the reader of a listing.
const LISTED_AHEAD: usize = 1024;

type Item = Result<Listed, StoreError>;

/// Lists names that start with `prefix`. A missing folder is empty; a missing root is an error.
pub(super) async fn list(root: Arc<PathBuf>, prefix: String) -> Result<BoxStream<'static, Item>, StoreError> {
    let (path, first) = match prefix.rfind('/') {
        Some(slash) => (prefix[..=slash].to_owned(), prefix[slash + 1..].to_owned()),
        None => (String::new(), prefix),
    };
    if let Some(why) = path.strip_suffix('/').and_then(no_path) {
        return Err(StoreError::config(why));
    }
    let folder = blocking({
        let path = path.clone();
        move || {
            let mut folder = open_root(&root)?;
            for part in path.split('/').filter(|part| !part.is_empty()) {
                match open_folder(&folder, part) {
                    Ok(below) => folder = below,
                    Err(fault) if fault.kind == ErrorKind::NotFound => return Ok(None),
                    Err(fault) => return Err(fault),
                }
            }
            Ok(Some(folder))
        }
    })
    .await?;
    let Some(folder) = folder else { return Ok(futures::stream::empty().boxed()) };
    let (send, receive) = mpsc::channel(LISTED_AHEAD);
    // Ends with the traversal, or when the receiver is dropped.
    tokio::task::spawn_blocking(move || {
        if let Err(Stop::Failed(fault)) = walk(&folder, &path, &first, 0, &send) {
            let _ = send.blocking_send(Err(fault));
        }
    });
    Ok(ReceiverStream::new(receive).boxed())
}

enum Stop {
    /// The receiver was dropped.
    Unread,
    Failed(StoreError),
}

/// Sends the entries of a folder whose names start with `first`, and everything below them.
fn walk(folder: &OwnedFd, path: &str, first: &str, depth: usize, send: &mpsc::Sender<Item>) -> Result<(), Stop> {
    let send_item = |item: Listed| send.blocking_send(Ok(item)).map_err(|_| Stop::Unread);
    let odd = |name: String, why: &str| send_item(Listed::Unsupported { name, why: why.to_owned() });
    let names = match names(folder) {
        // Deleted since it was opened. Callers would take this error for a missing root.
        Err(fault) if fault.kind == ErrorKind::NotFound && !path.is_empty() => Vec::new(),
        other => other.map_err(Stop::Failed)?,
    };

    for name in names {
        if !name.starts_with(first.as_bytes()) {
            continue;
        }
        let name = match String::from_utf8(name) {
            Ok(name) => name,
            Err(bytes) => {
                odd(format!("{path}{}", bytes.as_bytes().escape_ascii()), "the name is not UTF-8")?;
                continue;
            }
        };
        let key = format!("{path}{name}");
        let found = match fs::statat(folder, name.as_str(), AtFlags::SYMLINK_NOFOLLOW) {
            Ok(found) => found,
            // Deleted since the folder was read.
            Err(Errno::NOENT) => continue,
            // An unreadable file must not appear to be deleted.
            Err(errno) => return Err(Stop::Failed(errno_fault(errno).context(&format!("file {key}")))),
        };
        match FileType::from_raw_mode(found.st_mode) {
            FileType::Directory if depth >= FOLDER_DEPTH_MAX => odd(key, "folders are nested too deep")?,
            FileType::Directory => match open_folder(folder, &name) {
                Ok(below) => walk(&below, &format!("{key}/"), "", depth + 1, send)?,
                Err(fault) if fault.kind == ErrorKind::NotFound => {}
                // An unreadable folder must not appear to be empty.
                Err(fault) => return Err(Stop::Failed(fault.context(&format!("folder {key}")))),
            },
            FileType::RegularFile if name.starts_with(TEMPORARY_PREFIX) => remove_if_stale(folder, &name, &found),
            FileType::Symlink => odd(key, "a symbolic link; links are not followed")?,
            _ => match stat_of(&found) {
                Some(stat) => send_item(Listed::Object(Entry { key, stat }))?,
                None => odd(key, "a device, pipe or socket")?,
            },
        }
    }
    Ok(())
}

/// The sorted names in a folder.
pub(super) fn names(folder: &impl AsFd) -> Result<Vec<Vec<u8>>, StoreError> {
    let mut names = Vec::new();
    for entry in Dir::read_from(folder).map_err(errno_fault)? {
        let name = entry.map_err(errno_fault)?.file_name().to_bytes().to_vec();
        if name != b"." && name != b".." {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// Removes a temporary file if it is older than [`STALE_TEMPORARY_AGE`].
fn remove_if_stale(folder: &OwnedFd, name: &str, found: &rustix::fs::Stat) {
    let age =
        stat_of(found).and_then(|stat| stat.modified).and_then(|time| SystemTime::now().duration_since(time).ok());
    if age.is_some_and(|age| age > STALE_TEMPORARY_AGE) {
        let _ = fs::unlinkat(folder, name, AtFlags::empty());
    }
}
