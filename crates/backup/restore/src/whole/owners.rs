//! Decides which users get the local files that root restores, and hands the files over.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use eyrie_archive::findings::Warning;
use eyrie_archive::installation::{Account, Installation};
use eyrie_disk::atomic;
use eyrie_milvus_queues::QueueConfig;
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_object_storage::owner::Owner;
use eyrie_text::shell_word;

use super::plan::RestorePlan;
use super::request::{ObjectMode, Request};
use super::targets::MetadataTarget;

const USED_BY_ROOT: &str = "the folder belongs to root, and is not empty";

/// The targets that belong to another user than root, with their owners. Empty unless this process is root.
#[derive(Debug, Clone, Default)]
pub(super) struct Owners {
    objects: Option<(PathBuf, Owner)>,
    queue: Vec<(PathBuf, Owner)>,
    store: Vec<(PathBuf, Owner)>,
    /// Folders of the queue that stay root's, since the restore has not written all that they have.
    withheld: Vec<(PathBuf, Owner)>,
}

impl Owners {
    /// The owners of a plan. Without settings, only the folders of this machine decide.
    pub(super) fn of(request: &Request, plan: &RestorePlan) -> Self {
        match &plan.settings {
            Some(settings) => settings.owners.clone(),
            None => Self::choose(request, plan, None, &Installation::default()),
        }
    }

    pub(super) fn choose(
        request: &Request,
        plan: &RestorePlan,
        queue: Option<&QueueConfig>,
        archived: &Installation,
    ) -> Self {
        let assign = |path: &Path, account: Option<&Account>| {
            Some((path.to_owned(), choose_owner(path, account).filter(Owner::needs_handover)?))
        };
        let milvus_user = archived.milvus_user.as_ref();
        let is_roots = |folder: &Path| Owner::of(folder).is_some_and(|owner| owner.uid == 0);
        let objects = match (&request.objects, plan.objects.as_ref().map(|objects| BucketUrl::parse(&objects.to))) {
            (ObjectMode::Restore(_), Some(Ok(BucketUrl::File(folder))))
                if milvus_user.is_some() || !is_roots(&folder) =>
            {
                assign(&folder, milvus_user)
            }
            _ => None,
        };

        let rebuilt = match (queue, &plan.rows) {
            (Some(queue), Some(_)) => queue.list_folders(),
            _ => Vec::new(),
        };
        let is_replaced = plan.rows.as_ref().is_some_and(|rows| rows.moves_aside)
            || request.metadata.as_ref().is_some_and(MetadataTarget::is_begun);
        let given = rebuilt.iter().filter(|folder| milvus_user.is_some() || !is_roots(folder));
        let (queue, withheld) = given
            .filter_map(|folder| assign(folder, milvus_user))
            .partition(|(folder, _)| is_replaced || !is_used_by_root(folder));

        let written: Vec<&PathBuf> = match &request.metadata {
            Some(MetadataTarget::Members(to)) => {
                let dirs = to.write.iter().flat_map(|one| {
                    let outer_log = one.wal_dir.iter().filter(|log| !log.starts_with(&one.data_dir));
                    std::iter::once(&one.data_dir).chain(outer_log)
                });
                dirs.collect()
            }
            Some(MetadataTarget::Snapshot(file)) => vec![file],
            None => Vec::new(),
        };
        Self {
            objects,
            queue,
            withheld,
            store: written.into_iter().filter_map(|path| assign(path, archived.store_user.as_ref())).collect(),
        }
    }

    /// The owner of Milvus's files.
    pub(super) fn milvus(&self) -> Option<Owner> {
        self.objects.as_ref().or(self.queue.first()).map(|(_, owner)| *owner)
    }

    /// The owner of the store's files.
    pub(super) fn store(&self) -> Option<Owner> {
        self.store.first().map(|(_, owner)| *owner)
    }

    /// Creates the folders above the targets, and that of the objects. Each object then gets the owner of that folder.
    pub(super) fn prepare(&self) -> Vec<Warning> {
        let mut warnings = apply(self.objects.iter(), |owner, folder| {
            owner.create_folder(folder)?;
            if is_used_by_root(folder) { Err(io::Error::other(USED_BY_ROOT)) } else { owner.give_folder(folder) }
        });
        warnings.extend(apply(self.withheld.iter(), |_, _| Err(io::Error::other(USED_BY_ROOT))));
        warnings.extend(apply(self.queue.iter().chain(&self.store), Owner::create_parents));
        warnings
    }

    /// Hands over the queue and the store, when both are written.
    pub(super) fn finish(&self) -> Vec<Warning> {
        apply(self.queue.iter().chain(&self.store).filter(|(path, _)| path.exists()), Owner::give_tree)
    }
}

/// What the user has prepared on this machine counts more than the IDs of the lost one.
fn choose_owner(path: &Path, archived: Option<&Account>) -> Option<Owner> {
    let candidates = [
        Owner::of(path),
        archived.and_then(Account::find_by_name),
        Owner::of(atomic::parent_of(path)),
        archived.map(|account| Owner { uid: account.uid, gid: account.gid }),
        Owner::nearest(path),
    ];
    candidates.into_iter().flatten().find(|owner| owner.uid != 0)
}

/// A folder that root uses is not given away: the archive may name any path and any user. An empty one is a mount point. Only
/// root gives folders away, so root is the user of this process.
fn is_used_by_root(folder: &Path) -> bool {
    let mut entries = folder.read_dir().into_iter().flatten().flatten();
    let root = rustix::process::geteuid().as_raw();
    folder.metadata().is_ok_and(|folder| folder.uid() == root) && entries.any(|entry| entry.file_name() != "lost+found")
}

/// A failure does not stop a restore, since some volumes have no owners.
fn apply<'a>(
    targets: impl Iterator<Item = &'a (PathBuf, Owner)>,
    action: impl Fn(Owner, &Path) -> io::Result<()>,
) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for (path, owner) in targets {
        if let Err(cause) = action(*owner, path) {
            let Owner { uid, gid } = owner;
            let path = shell_word(path.as_os_str().as_encoded_bytes());
            warnings.push(Warning::Reported(format!(
                "the owner of {path} could not be changed to user {uid}: {cause}. If the service that uses this path \
                 runs as that user, first run `chown -R {uid}:{gid} {path}`"
            )));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_with_files_of_root_keeps_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("lost+found")).unwrap();
        assert!(!is_used_by_root(dir.path()));
        std::fs::write(dir.path().join("other"), "").unwrap();
        assert!(is_used_by_root(dir.path()));

        let objects = Some((dir.path().to_owned(), Owner { uid: 4711, gid: 4712 }));
        let warnings = Owners { objects, ..Owners::default() }.prepare();
        assert!(matches!(&warnings[..], [Warning::Reported(text)] if text.contains(USED_BY_ROOT)), "{warnings:?}");
        assert!(is_used_by_root(dir.path()));
    }

    #[test]
    fn a_folder_that_is_lost_with_its_parent_gets_the_archived_owner() {
        let dir = tempfile::tempdir().unwrap();
        let archived = Account { uid: 4711, gid: 4712, name: Some("no such user".into()) };
        let owner = choose_owner(&dir.path().join("volume/data"), Some(&archived));
        assert_eq!(owner, Some(Owner { uid: 4711, gid: 4712 }));
    }
}
