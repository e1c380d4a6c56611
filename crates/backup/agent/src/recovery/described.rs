//! The defaults of a recovery without containers, from the archive's description of the installation.

use std::path::{Path, PathBuf};

use async_recursion::async_recursion as boxed;
use eyrie_archive::local_store::{LocalStore, StoreKind, list_listeners};
use eyrie_archive::setup::Setup;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::{TimelineId, UnixMillis};
use eyrie_disk::atomic;
use eyrie_disk::datadir::{DataDir, DataDirFormat};
use eyrie_restore::whole::{MetadataTarget, can_create_in};

use super::live::find_last_used;

/// The name of a new data directory.
const DATA_DIR: &str = "restored-etcd";

/// The newest description in a timeline; by default, in the last one in which Milvus had collections.
///
/// # Errors
/// The archive cannot be read.
#[boxed(?Send)]
pub async fn read_last_setup(archive: &Archive, timeline: Option<TimelineId>) -> Result<Option<Setup>> {
    let catalog = archive.read_recent_catalog().await?.catalog;
    let timeline = timeline.unwrap_or_else(|| find_last_used(&catalog).id);
    archive.read_setup(&catalog, timeline, UnixMillis(i64::MAX)).await
}

/// The format of the described store. Eyrie can adopt a directory of etcd, so that one serves an unknown store.
pub fn choose_format(store: Option<&LocalStore>) -> DataDirFormat {
    match store.map(|store| store.kind) {
        Some(StoreKind::Eyrie) => DataDirFormat::Eyrie,
        Some(StoreKind::Etcd | StoreKind::Embedded) | None => DataDirFormat::Etcd,
    }
}

/// The described data directory if it is free, so that the store's service starts as it is. Otherwise a new one beside it,
/// or in the working directory. An interrupted restore gets its directory again.
pub fn choose_data_dir(store: Option<&LocalStore>, endpoints: &[String]) -> PathBuf {
    let former = store.map(|store| store.data_dir.as_path()).filter(|dir| can_create_in(atomic::parent_of(dir)));
    let parent = former.map_or(Path::new("."), atomic::parent_of);
    let names = (1..).map(|number| if number == 1 { DATA_DIR.to_owned() } else { format!("{DATA_DIR}-{number}") });
    let mut dirs = names.map(|name| parent.join(name));
    let new = dirs.find(|dir| !dir.exists() || MetadataTarget::is_begun_at(dir)).unwrap_or_default();

    // a store that still runs may write to its deleted directory
    let is_free = |dir: &Path| DataDir::may_restore(dir, None).is_ok() && list_listeners(endpoints).is_empty();
    match former {
        Some(dir) if MetadataTarget::is_begun_at(dir) || (is_free(dir) && !MetadataTarget::is_begun_at(&new)) => {
            dir.to_owned()
        }
        _ => std::path::absolute(&new).unwrap_or(new),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_former_directory_is_chosen_unless_it_has_other_data() {
        let dir = tempfile::tempdir().unwrap();
        let store = LocalStore { kind: StoreKind::Embedded, data_dir: dir.path().join("volume/etcd") };
        assert_eq!(choose_data_dir(Some(&store), &[]), store.data_dir);

        std::fs::create_dir_all(store.data_dir.join("member/wal")).unwrap();
        assert_eq!(choose_data_dir(Some(&store), &[]), dir.path().join("volume/restored-etcd"));

        std::fs::write(eyrie_restore::whole::beside(&store.data_dir, "json"), "").unwrap();
        assert_eq!(choose_data_dir(Some(&store), &[]), store.data_dir);
    }
}
