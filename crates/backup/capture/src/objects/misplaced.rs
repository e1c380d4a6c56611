//! Detects wrong settings: referenced objects are not at the configured location, or there is no Milvus instance.
//!
//! ```text
//! required objects ─▶ check a sample ─▶ (almost) none exists ─▶ search other locations ─▶ suggest a correction
//! ```
//! A wrong `root-path` looks like the loss of every object. So a sample is checked before anything is archived, and the
//! error names the setting. An instance that needs no objects yet always passes.

use eyrie_archive::progress::Reporter;
use eyrie_archive::wording::quoted;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_milvus_formats::{References, find_root};
use eyrie_object_storage::bucket::Bucket;
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_source::milvus_bucket::location::{OtherLocation, Sample, setting};
use eyrie_text::command;

use super::milvus::MilvusInstances;
use super::tracker::ObjectTracker;

/// A Milvus instance whose objects are not at the configured location.
struct Lost<'r> {
    references: &'r References,
    sample: Sample,
    instead: OtherLocation,
    /// Whether the archive has some of them, so that they were there earlier.
    archived: bool,
}

/// Validates the settings for the first backup of an etcd.
///
/// # Errors
/// [`ErrorKind::Config`]. An unresponsive bucket is not an error here; copying from it reports the reason.
pub(crate) async fn check(milvus: &MilvusBucket, found: &MilvusInstances) -> Result<()> {
    check_root(milvus, &found.roots)?;
    match find_lost(milvus, &found.kept, |_| false).await.first() {
        Some(lost) => Err(lost.error(milvus, &found.kept)),
        None => Ok(()),
    }
}

/// Whether the bucket has the objects of these instances, as far as it responds.
pub(crate) async fn is_in_place(milvus: &MilvusBucket, kept: &[References]) -> bool {
    find_lost(milvus, kept, |_| false).await.is_empty()
}

/// Validates the settings for a backup that continues, before objects are tracked. An instance whose bucket is lost but
/// whose objects are archived passes. `ends`: the run ends when everything is recoverable.
///
/// # Errors
/// [`ErrorKind::Config`]: with these settings no further object would be archived.
pub(crate) async fn check_again(
    milvus: &MilvusBucket,
    tracker: &ObjectTracker,
    ends: bool,
    reporter: &Reporter,
) -> Result<()> {
    let kept = tracker.references();
    let all = find_lost(milvus, kept, |path| tracker.holds(path)).await;
    // objects with other names were in use, so the settings named another location before
    let changed = tracker.has_any_in_use();
    for lost in &all {
        let error = lost.error(milvus, kept);
        let what = error.what();
        let next = error.next_step(reporter.flags());
        if lost.archived {
            reporter.warn(format!(
                "{what}. The archive has these objects. If Milvus's bucket was lost, stop Milvus, then run: {restore}. \
                 Otherwise: {next}",
                restore = command!("restore --objects-only --into-existing").on(reporter.flags())
            ));
        } else if all.iter().filter(|lost| !lost.archived).count() == kept.len() && (ends || changed) {
            return Err(error);
        } else {
            reporter.warn(format!("{what}. New objects of this Milvus are not archived. Next: {next}"));
        }
    }
    Ok(())
}

/// Milvus instances whose objects are not at the configured location; empty if the bucket does not respond.
async fn find_lost<'r>(
    milvus: &MilvusBucket,
    kept: &'r [References],
    was_there: impl Fn(&str) -> bool,
) -> Vec<Lost<'r>> {
    let mut all = Vec::new();
    for references in kept {
        let Some(sample) = Sample::take(&milvus.bucket, references, references.objects_at()).await else {
            return Vec::new();
        };
        if sample.is_there() {
            continue;
        }
        let archived = sample.asked.iter().any(|(_, path)| was_there(path));
        let instead = OtherLocation::find(&milvus.bucket, &sample).await;
        // if some exist, and the others are nowhere else, objects are lost and the settings are correct
        // A subfolder that has the others is no other root: the tracker finds them there.
        let at = references.objects_at();
        let is_inside = |own: &String| at.is_folder() || !at.prefix().is_empty() && own.starts_with(&at.prefix());
        if sample.found == 0 || instead.own.as_ref().is_some_and(|own| !is_inside(own)) {
            all.push(Lost { references, sample, instead, archived });
        }
    }
    all
}

impl Lost<'_> {
    fn error(&self, milvus: &MilvusBucket, kept: &[References]) -> Error {
        let root = &self.references.roots().root;
        let what = self.sample.describe(&milvus.bucket, root);
        let own = self.instead.own.as_deref();
        let next = if kept.len() == 1 { next_for_one(milvus, own) } else { next_for_several(root, own, kept) };
        Error::new(ErrorKind::Config, self.instead.describe()).context(what).advise(next)
    }
}

/// Fails if there are Milvus instances, but none at the configured root.
fn check_root(milvus: &MilvusBucket, roots: &[String]) -> Result<()> {
    let Some(root) = milvus.root.as_deref() else { return Ok(()) };
    if roots.is_empty() || find_root(roots.iter().map(String::as_str), root).is_some() {
        return Ok(());
    }
    let cause = format!(
        "this etcd has no Milvus at `{root}`, the value of milvus.root (--milvus-root); Milvus was found at {}",
        quoted(roots)
    );
    Err(Error::new(ErrorKind::Config, cause).advise(
        "set milvus.root to Milvus's etcd.rootPath. If that Milvus is new, start it once, then run this command again",
    ))
}

/// Explains why no object was ever found; `None` if some were.
pub(super) async fn explain(bucket: &Bucket, references: &[References]) -> Option<String> {
    for references in references {
        let sample = Sample::take(bucket, references, references.objects_at()).await?;
        if !sample.asked.is_empty() && sample.found == 0 {
            let instead = OtherLocation::find(bucket, &sample).await;
            let setting = setting(references.objects_at());
            return Some(format!(
                "{}: {}. Is {setting} correct?",
                sample.describe(bucket, &references.roots().root),
                instead.describe()
            ));
        }
    }
    None
}

fn next_for_one(milvus: &MilvusBucket, own: Option<&str>) -> String {
    let lost = "If the objects are permanently lost, remove the section `milvus` to archive only the metadata";
    match own {
        Some(own) if milvus.objects_at.is_folder() => {
            format!("set milvus.bucket to the directory {}/{own}, which is Milvus's localStorage.path", milvus.bucket)
        }
        Some("") => "set milvus.root-path to \"\" (--bucket-root \"\"), then run the same command again".into(),
        Some(own) => format!("set milvus.root-path to `{own}` (--bucket-root {own}), then run the same command again"),
        None if milvus.objects_at.is_folder() => {
            format!("set milvus.bucket (--bucket) to Milvus's localStorage.path. {lost}")
        }
        None => format!(
            "compare milvus.bucket with Milvus's minio.bucketName and minio.address, and milvus.root-path with \
             minio.rootPath. {lost}"
        ),
    }
}

fn next_for_several(root: &str, own: Option<&str>, kept: &[References]) -> String {
    let place = own.map_or_else(|| "its own `root-path`".to_owned(), |own| format!("`root-path: {own}`"));
    let others = kept.iter().map(|other| &other.roots().root).filter(|other| *other != root);
    let others: Vec<&String> = others.collect();
    format!(
        "back up each Milvus with its own configuration file and archive. In the section `milvus` of this file, set \
         `root: {root}` with {place} (--milvus-root {root} --bucket-root {}). Use a separate file with the matching \
         values for {}",
        own.unwrap_or("PATH"),
        quoted(&others)
    )
}
