//! Milvus's own bucket: where its objects are, and what Eyrie keeps beside them.

pub mod elsewhere;
pub mod local_storage;
pub mod location;
pub mod own_names;
pub mod proofs;

use eyrie_archive::Result;
use eyrie_archive::config::{MilvusSection, QueueConfig};
use eyrie_catalog::record::Source;
use eyrie_milvus_formats::{ObjectRoot, References, Roots, find_root};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::limits::PARALLEL;

use self::local_storage::{configured_subfolder, with_nested_files};

/// Milvus's default root, expected if no instance has written keys yet.
pub const ROOT_DEFAULT: &str = "by-dev";

/// The location of Milvus's objects.
#[derive(Debug, Clone)]
pub struct MilvusBucket {
    pub bucket: Bucket,
    /// The root path in it.
    pub objects_at: ObjectRoot,
    /// `etcd.rootPath`, if only one instance is backed up.
    pub root: Option<String>,
    /// Number of parallel copies.
    pub parallel: usize,
    /// The [subfolder](eyrie_milvus_formats::local_storage) by Milvus's settings, if they are those of a local storage.
    pub subfolder: Option<String>,
}

impl MilvusBucket {
    /// The bucket and the root path in it, below which Woodpecker has its logs.
    pub fn with_root(&self) -> (Bucket, String) {
        (self.bucket.clone(), self.objects_at.prefix().trim_end_matches('/').to_owned())
    }

    /// Opens the configured bucket.
    ///
    /// # Errors
    /// Invalid settings, or unreadable secrets.
    pub fn open(section: &MilvusSection) -> Result<Self> {
        let subfolder = configured_subfolder(section);
        let bucket = with_nested_files(&Bucket::open(&section.bucket)?, subfolder.clone());
        let objects_at = section.objects_at();
        let parallel = bucket.parallel();
        Ok(Self { bucket, objects_at, root: section.root.clone(), parallel, subfolder })
    }

    /// Makes no more copies at once than the archive's `parallel` allows, unless that is the default.
    pub fn copied_to(self, archive: &Bucket) -> Self {
        match archive.parallel() {
            PARALLEL => self,
            chosen => Self { parallel: self.parallel.min(chosen), ..self },
        }
    }

    /// Whether the configuration includes the Milvus instance at this root.
    pub fn means(&self, roots: &[String], root: &str) -> bool {
        let meant = self.root.as_deref().map(|wanted| find_root(roots.iter().map(String::as_str), wanted));
        meant.is_none_or(|meant| meant == Some(root))
    }

    /// Whether an archive of this source can be continued with these settings: it must keep the objects of exactly the
    /// instances that they include. `there` are the roots that are in the etcd now.
    pub fn continues(&self, source: &Source, there: &[String]) -> bool {
        let kept = &source.milvus_roots;
        let new = there.iter().any(|root| self.means(there, root) && !kept.contains(root));
        !new && kept.iter().all(|root| self.means(kept, root))
    }

    /// Whether the configuration includes an instance that none of these references follows.
    pub fn is_untracked(&self, roots: &Roots, tracked: &[References]) -> bool {
        let is_same = |one: &References| (&one.roots().root, &one.roots().meta) == (&roots.root, &roots.meta);
        self.means(std::slice::from_ref(&roots.root), &roots.root) && !tracked.iter().any(is_same)
    }

    /// Empty references for the same roots as in an earlier full snapshot.
    pub fn empty(&self, roots: &[String]) -> Vec<References> {
        let expected = [self.expected()];
        let roots = if roots.is_empty() { &expected } else { roots };
        roots.iter().map(|root| References::new(Roots::new(root.as_str()), self.objects_at.clone())).collect()
    }

    fn expected(&self) -> String {
        self.root.as_deref().map_or_else(|| ROOT_DEFAULT.into(), eyrie_milvus_formats::clean_root)
    }
}

/// Milvus's bucket with its root path, if its queue is there.
///
/// # Errors
/// Invalid settings, or unreadable secrets.
pub fn open_queue_bucket(section: &MilvusSection) -> Result<Option<(Bucket, String)>> {
    let is_in_bucket = section.queue == Some(QueueConfig::Woodpecker);
    is_in_bucket.then(|| Ok(MilvusBucket::open(section)?.with_root())).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(root: Option<&str>) -> MilvusBucket {
        let bucket = Bucket::memory();
        let root = root.map(str::to_owned);
        MilvusBucket { bucket, objects_at: ObjectRoot::bucket("files"), root, parallel: 1, subfolder: None }
    }

    #[test]
    fn an_archive_continues_while_the_settings_mean_the_same_milvus() {
        let texts = |roots: &[&str]| roots.iter().map(|root| (*root).to_owned()).collect::<Vec<_>>();
        let source = |roots: &[&str]| Source { cluster: "a".into(), milvus_roots: texts(roots), objects: true };
        let cases: [(Option<&str>, &[&str], &[&str], bool); 9] = [
            (None, &["a"], &["a"], true),
            // a removed instance does not require a new full snapshot, an added one does
            (None, &["a", "b"], &["a"], true),
            (None, &["a"], &["a", "b"], false),
            (Some("a"), &["a"], &["a", "b"], true),
            (Some("a/"), &["a"], &["a", "b"], true),
            (Some("b"), &["a"], &["a", "b"], false),
            (Some("a"), &["a", "b"], &["a", "b"], false),
            // no instance yet
            (Some("by-dev"), &["by-dev"], &[], true),
            (None, &["by-dev"], &[], true),
        ];
        for (root, kept, there, goes_on) in cases {
            assert_eq!(bucket(root).continues(&source(kept), &texts(there)), goes_on, "{root:?} {kept:?} {there:?}");
        }
    }
}
