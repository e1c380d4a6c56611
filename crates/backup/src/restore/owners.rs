//! Decides which users get the local files that root restores, and hands the files over.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use eyrie_disk::atomic;
use eyrie_message_queue::QueueConfig;
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_object_storage::owner::Owner;
use eyrie_text::shell_word;

use super::plan::RestorePlan;
use super::request::{ObjectMode, Request};
use super::targets::MetadataTarget;
use crate::findings::Warning;
use crate::repository::installation::{Account, Installation};

/// The targets that belong to another user than root, with their owners. Empty unless this process is root.
#[derive(Debug, Clone, Default)]
pub(super) struct Owners {
    objects: Option<(PathBuf, Owner)>,
    queue: Vec<(PathBuf, Owner)>,
    store: Vec<(PathBuf, Owner)>,
}

impl Owners {
    /// Those of a plan. Without settings, only the folders of this machine decide.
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
        let written: Vec<&PathBuf> = match &request.metadata {
            Some(MetadataTarget::Members(to)) => {
                to.write.iter().flat_map(|one| std::iter::once(&one.data_dir).chain(&one.wal_dir)).collect()
            }
            Some(MetadataTarget::Snapshot(file)) => vec![file],
            None => Vec::new(),
        };
        Self {
            objects,
            queue: rebuilt.iter().filter_map(|folder| assign(folder, milvus_user)).collect(),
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
            // a mount point; a folder with other content keeps its owner
            let is_empty = std::fs::read_dir(folder)?.flatten().all(|entry| entry.file_name() == "lost+found");
            match Owner::of(folder) {
                Some(present) if present.uid == owner.uid || is_empty => owner.give(File::open(folder)?),
                _ => Err(io::Error::other("the folder is root's, and is not empty")),
            }
        });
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
                "{path} was not given to user {uid}: {cause}. If its service runs as that user, first run \
                 `chown -R {uid}:{gid} {path}`"
            )));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_is_lost_with_its_parent_gets_the_archived_owner() {
        let dir = tempfile::tempdir().unwrap();
        let archived = Account { uid: 4711, gid: 4712, name: Some("no such user".into()) };
        let owner = choose_owner(&dir.path().join("volume/data"), Some(&archived));
        assert_eq!(owner, Some(Owner { uid: 4711, gid: 4712 }));
    }
}
