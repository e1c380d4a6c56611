//! Checks of a finished plan, for what the run would otherwise find out only after its first change.

use std::path::{Path, PathBuf};

use async_recursion::async_recursion as boxed;
use eyrie_archive::findings::Warning;
use eyrie_archive::{Error, ErrorKind, Result, readers};
use eyrie_milvus_queues::QueueConfig;
use eyrie_object_storage::bucket::BucketUrl;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;

use super::{ObjectAction, PreparedRestore};
use crate::whole::targets::MetadataTarget;
use crate::whole::{FreeSpace, OldQueueUse, probe_bucket};

impl PreparedRestore {
    /// The checks between the user's confirmation and the first change.
    ///
    /// # Errors
    /// A running Milvus uses the targets, retention has deleted the point, or the bucket refuses writes.
    #[boxed(?Send)]
    pub async fn check_before_writing(&self) -> Result<()> {
        self.clearance.check_writing()?;
        self.check_point().await?;
        self.probe_before_deletion().await
    }

    /// Checks that the archive still has the point in time. Call it after a question: not every archive can hold a point.
    ///
    /// # Errors
    /// Retention has deleted the point, or the catalog cannot be read.
    #[boxed(?Send)]
    pub async fn check_point(&self) -> Result<()> {
        readers::check_point(&self.archive, (self.plan.timeline, self.plan.revision)).await
    }

    /// Checks that a folder has room for the missing objects. In doubt, adds a warning to the plan.
    ///
    /// # Errors
    /// They cannot fit.
    pub fn check_space(mut self) -> Result<Self> {
        if let Some(objects) = &self.plan.objects
            && let Ok(BucketUrl::File(folder)) = BucketUrl::parse(&objects.to)
            && let Some(space) = FreeSpace::find_shortage(&folder, objects.copy_bytes)
        {
            // a replaced object frees its space
            let missing = self.objects.planned.values().filter(|object| object.action == ObjectAction::Copy);
            let warning = space.check(missing.map(|object| object.entry.len).sum())?;
            self.plan.warnings.extend(warning.map(Warning::Reported));
        }
        Ok(self)
    }

    /// Tries to write to the bucket, if the caller will delete topics first. Any other restore begins with the objects.
    ///
    /// # Errors
    /// The bucket refuses.
    #[boxed(?Send)]
    async fn probe_before_deletion(&self) -> Result<()> {
        let deletes_topics =
            self.request.changes.as_ref().is_some_and(|changes| changes.queue_use == OldQueueUse::Delete);
        match (&self.objects.target, &self.plan.objects) {
            (Some(target), Some(objects)) if deletes_topics && objects.copy > 0 && !objects.server.is_empty() => {
                probe_bucket(&target.bucket, &objects.prefix).await
            }
            _ => Ok(()),
        }
    }

    /// Checks that a broker would take the messages that were planned for a private queue.
    ///
    /// # Errors
    /// The broker can't be reached, or would reject them.
    pub async fn check_broker(&self, broker: &QueueConfig) -> Result<()> {
        let Some(rows) = &self.rows else { return Ok(()) };
        rows.check_broker(broker).await
    }

    /// Checks that this process may write in every folder of the targets.
    pub(super) fn check_folders(&self) -> Result<()> {
        let mut folders: Vec<PathBuf> = self.request.metadata.iter().flat_map(MetadataTarget::list_folders).collect();
        folders.extend(self.rows.as_ref().and_then(|rows| rows.config.folder()).map(Path::to_owned));
        if self.plan.objects.as_ref().is_some_and(|objects| objects.copy > 0)
            && let Some(target) = &self.objects.target
            && let Ok(BucketUrl::File(folder)) = BucketUrl::parse(&target.bucket.to_string())
        {
            folders.push(folder);
        }
        folders.iter().map(PathBuf::as_path).try_for_each(check_writable)
    }
}

/// Of a folder that does not exist yet, the nearest one above it counts.
fn check_writable(folder: &Path) -> Result<()> {
    let folder = std::path::absolute(folder).map_err(|cause| Error::local("use", folder, cause))?;
    let Some(existing) = folder.ancestors().find(|path| path.exists()) else { return Ok(()) };

    let (why, next) = match accessat(CWD, existing, Access::WRITE_OK | Access::EXEC_OK, AtFlags::EACCESS) {
        _ if !existing.is_dir() => ("it is not a directory", "move that file away, or choose another target"),
        Err(Errno::ACCESS) => ("permission denied", "run this command as the owner of that directory, or with sudo"),
        Err(Errno::ROFS) => ("the file system is read-only", "mount it for writing, or choose another target"),
        // some sandboxes forbid the question
        _ => return Ok(()),
    };
    Err(Error::new(ErrorKind::Request, format!("cannot write to {}: {why}", existing.display())).advise(next))
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    #[test]
    fn a_folder_that_cannot_be_created_is_refused_and_none_is_created() {
        let dir = tempfile::tempdir().unwrap();
        check_writable(&dir.path().join("new/bucket")).unwrap();
        assert!(!dir.path().join("new").exists());

        std::fs::write(dir.path().join("new"), "").unwrap();
        let error = check_writable(&dir.path().join("new/bucket")).unwrap_err();
        assert_says!(error.what(), "file_is_in_the_way");
    }
}
