//! Checks by a sample whether Milvus's objects are at the configured location, and searches for them elsewhere.

use eyrie_archive::findings::Remedy;
use eyrie_archive::wording::quoted;
use eyrie_archive::{Error, ErrorKind};
use eyrie_milvus_formats::{ObjectName, ObjectRoot, References};
use eyrie_milvus_logical::object_roots::ObjectRoots;
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use futures::{StreamExt, TryStreamExt};
use tokio::time::timeout;

use crate::limits::{PLACE_CHECK_LIMIT, SAMPLED_OBJECTS, SAMPLED_SHARE_MIN};

/// How many objects of a sample exist at the configured location.
#[derive(Debug, Clone)]
pub struct Sample {
    /// Number of objects that the metadata requires.
    required: u64,
    /// The sample, with the expected paths.
    pub asked: Vec<(ObjectName, String)>,
    /// How many of them exist.
    pub found: usize,
}

/// What the bucket contains instead.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OtherLocation {
    /// The root below which the sample was found.
    pub own: Option<String>,
    /// The object roots in the bucket.
    there: ObjectRoots,
}

/// The error of a restore whose bucket has none of the objects; `None` if some exist.
pub async fn not_there<'r>(
    bucket: &Bucket,
    references: impl Iterator<Item = &'r References>,
    at: &ObjectRoot,
    if_lost: impl Fn(&'static str) -> Remedy,
) -> Option<Error> {
    for references in references {
        let sample = Sample::take(bucket, references, at).await?;
        if sample.is_there() {
            continue;
        }
        let instead = OtherLocation::find(bucket, &sample).await;
        if sample.found > 0 && instead.own.is_none() {
            continue;
        }
        let setting = setting(at);
        let what = sample.describe(bucket, &references.roots().root);
        let error = Error::new(ErrorKind::Request, instead.describe()).context(what);
        return Some(match &instead.own {
            Some(own) if at.is_folder() => error.advise(format!("add `{own}` to the address of {setting}")),
            Some(own) => error.advise(format!("set {setting} to `{own}`")),
            None => error.advise(if_lost(setting)),
        });
    }
    None
}

impl Sample {
    /// Checks a sample of the required objects; `None` if the bucket does not respond.
    pub async fn take(bucket: &Bucket, references: &References, at: &ObjectRoot) -> Option<Self> {
        let (required, asked) = references.sample(SAMPLED_OBJECTS);
        let asked: Vec<(ObjectName, String)> =
            asked.into_iter().map(|object| (object.name.clone(), object.name.path(at))).collect();
        let paths = asked.iter().map(|(_, path)| path.clone()).collect();
        let found = timeout(PLACE_CHECK_LIMIT, count(bucket, paths)).await.ok()?.ok()?;
        Some(Self { required, asked, found })
    }

    /// Whether enough objects exist for the settings to be correct.
    pub fn is_there(&self) -> bool {
        self.found * SAMPLED_SHARE_MIN >= self.asked.len()
    }

    /// Says how few of the objects of the Milvus at `root` were found.
    pub fn describe(&self, bucket: &Bucket, root: &str) -> String {
        let asked = self.asked.len();
        let required = self.required;
        let example = self.asked.first().map(|(_, path)| path.clone()).unwrap_or_default();
        let sampled = if asked as u64 == required { String::new() } else { format!(" ({asked} were checked)") };
        let none = if self.found == 0 { "none".to_owned() } else { format!("only {}", self.found) };
        let server = match bucket.server().as_str() {
            "" => String::new(),
            server => format!(" at {server}"),
        };
        format!(
            "{none} of the {required} objects that Milvus `{root}` needs could be found at the configured \
             location{sampled}, for example {example} in {bucket}{server}"
        )
    }

    /// The first of these roots below which the sample exists.
    async fn root_among(&self, bucket: &Bucket, roots: &[String]) -> Option<String> {
        for root in roots {
            if self.is_below(bucket, root).await {
                return Some(root.clone());
            }
        }
        None
    }

    /// Whether the sample exists below another root.
    async fn is_below(&self, bucket: &Bucket, root: &str) -> bool {
        let root = ObjectRoot::bucket(root);
        let placed = self.asked.iter().filter(|(name, _)| !name.is_as_written());
        let paths: Vec<String> = placed.map(|(name, _)| name.path(&root)).collect();
        let all = paths.len();
        all > 0 && count(bucket, paths).await.is_ok_and(|found| found > self.found && found * 2 >= all)
    }
}

impl OtherLocation {
    /// Searches for Milvus's directories, and for the sample below them.
    pub async fn find(bucket: &Bucket, sample: &Sample) -> Self {
        let there = ObjectRoots::find(bucket, PLACE_CHECK_LIMIT).await;
        let own = timeout(PLACE_CHECK_LIMIT, sample.root_among(bucket, &there.roots)).await.ok().flatten();
        Self { own, there }
    }

    /// Says what the bucket has.
    pub fn describe(&self) -> String {
        let ObjectRoots { error, roots, folders, .. } = &self.there;
        match (self.own.as_deref(), error) {
            (Some(""), _) => "the objects are at the top of the bucket, without a root path".into(),
            (Some(own), _) => format!("the objects are under `{own}`"),
            (None, Some(error)) => format!("cannot list the bucket: {error}"),
            _ if !roots.is_empty() => format!("the bucket has only objects of another Milvus, under {}", quoted(roots)),
            _ if folders.is_empty() => "the bucket is empty or has no prefixes".into(),
            _ => format!("the bucket has no Milvus objects, only the prefixes {}", quoted(folders)),
        }
    }
}

/// How many of these objects or non-empty directories exist.
async fn count(bucket: &Bucket, paths: Vec<String>) -> storage::Result<usize> {
    let there = futures::stream::iter(paths).map(|path| async move {
        if path.ends_with('/') {
            bucket.list_if_any(&path).try_next().await.map(|entry| entry.is_some())
        } else {
            bucket.stat(&path).await.map(|stat| stat.is_some())
        }
    });
    there.buffer_unordered(bucket.parallel()).try_fold(0, async |sum, there| Ok(sum + usize::from(there))).await
}

/// The settings that determine this root, for advice.
pub fn setting(at: &ObjectRoot) -> &'static str {
    if at.is_folder() { "milvus.bucket" } else { "milvus.root-path (--bucket-root), or milvus.bucket," }
}
