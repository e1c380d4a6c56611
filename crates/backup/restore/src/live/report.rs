//! The result of a check of Milvus's bucket, for people and as JSON.

use eyrie_archive::wording::plural;
use eyrie_catalog::Revision;
use eyrie_milvus_formats::damage::{DamagedCollection, DamagedFile, Sizes};
use eyrie_milvus_formats::instance::Instance;
use eyrie_source::milvus_bucket::MilvusBucket;
use serde::Serialize;

use super::archived::ArchivedFiles;
use super::local_view::MisplacedFile;

/// Whether a bucket has what Milvus needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BucketVerdict {
    /// The bucket has every needed file.
    Intact,
    /// No damage was found, but a part of the check was not possible.
    Incomplete,
    /// Needed files are missing or damaged.
    Damaged,
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BucketReport {
    /// The bucket with Milvus's root path.
    pub bucket: String,
    /// The revision of the metadata.
    pub revision: Revision,
    /// The conclusion.
    pub verdict: BucketVerdict,
    /// The `etcd.rootPath` of each Milvus that was checked.
    pub roots: Vec<String>,
    /// Files that the metadata needs, and that were looked for.
    pub files_checked: u64,
    /// The checked files whose right size is not known, so that a short one goes unnoticed.
    pub sizes_unknown: u64,
    /// Index files that Milvus keeps below its working directory, so that they were not looked for.
    pub files_elsewhere: u64,
    /// Files are needed, and the bucket has none of them: its address or root path may be wrong.
    pub none_found: bool,
    /// The collections with damaged files.
    pub damaged: Vec<DamagedCollection>,
    /// The missing files among them that are where another release of Milvus reads them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub misplaced: Vec<MisplacedFile>,
    /// Why the check is incomplete.
    pub unchecked: Vec<String>,
}

impl BucketReport {
    /// A report without damage.
    pub(super) fn begin(
        milvus: &MilvusBucket,
        revision: Revision,
        instances: &[Instance],
        present: &Sizes,
        archived: Option<&ArchivedFiles>,
    ) -> Self {
        let mut files_checked = 0;
        let mut sizes_unknown = 0;
        let mut is_any_found = false;
        let mut files_elsewhere = 0;
        for instance in instances {
            for object in instance.needed() {
                if instance.may_be_elsewhere(&object) && !present.contains_key(&object.path) {
                    files_elsewhere += 1;
                    continue;
                }
                let is_archived = archived.is_some_and(|archived| archived.size(&object.path).is_some());
                files_checked += 1;
                sizes_unknown += u64::from(!is_archived && !instance.knows_size(&object));
                is_any_found |= present.contains_key(&object.path);
            }
        }

        let mut report = Self {
            bucket: format!("{}/{}", milvus.bucket, milvus.objects_at.prefix()).trim_end_matches('/').to_owned(),
            revision,
            verdict: BucketVerdict::Intact,
            roots: instances.iter().map(|instance| instance.layout.roots.root.clone()).collect(),
            files_checked,
            sizes_unknown,
            files_elsewhere,
            none_found: files_checked > 0 && !is_any_found,
            damaged: Vec::new(),
            misplaced: Vec::new(),
            unchecked: Vec::new(),
        };
        if instances.is_empty() {
            report.add_unchecked(no_milvus(milvus));
        }
        instances.iter().filter_map(Instance::why_incomplete).for_each(|why| report.add_unchecked(why));
        report
    }

    pub(crate) fn add_damaged(&mut self, collections: Vec<DamagedCollection>) {
        if !collections.is_empty() {
            self.verdict = BucketVerdict::Damaged;
        }
        self.damaged.extend(collections);
    }

    pub(super) fn add_unchecked(&mut self, why: String) {
        self.verdict = self.verdict.max(BucketVerdict::Incomplete);
        self.unchecked.push(why);
    }

    /// All damaged files.
    pub fn files(&self) -> impl Iterator<Item = &DamagedFile> {
        self.damaged.iter().flat_map(DamagedCollection::files)
    }

    /// A sentence on the settings, if they are a likely cause of the damage.
    pub fn doubt_about_settings(&self) -> Option<String> {
        (self.none_found && self.verdict == BucketVerdict::Damaged).then(|| {
            format!(
                "{} has none of Milvus's files: check that the address and the root path (minio.rootPath) are right, \
                 and that the disk is mounted",
                self.bucket
            )
        })
    }

    /// A sentence on the misplaced files, if there are any.
    pub fn describe_misplaced(&self) -> Option<String> {
        let first = self.misplaced.first()?;
        Some(format!(
            "another release of Milvus has put {} in a location that this release does not read, such as {}",
            plural(self.misplaced.len() as u64, "missing file"),
            eyrie_text::printable(&first.found_at)
        ))
    }

    /// One sentence per damaged collection and per reason in `unchecked`; if intact, one that says so.
    pub fn lines(&self) -> Vec<String> {
        if self.verdict == BucketVerdict::Intact {
            let unknown = match self.sizes_unknown {
                0 => String::new(),
                count => format!("; the expected size of {} is not known", plural(count, "file")),
            };
            let files = plural(self.files_checked, "file");
            let elsewhere = match self.files_elsewhere {
                0 => String::new(),
                count => format!("; not checked: {} in Milvus's working directory", plural(count, "index file")),
            };
            return vec![format!("{} has every file that Milvus needs: {files}{unknown}{elsewhere}", self.bucket)];
        }
        let damaged = self.damaged.iter().map(ToString::to_string);
        let unchecked = self.unchecked.iter().map(|why| format!("the check of the bucket is incomplete: {why}"));
        self.doubt_about_settings()
            .into_iter()
            .chain(damaged)
            .chain(self.describe_misplaced())
            .chain(unchecked)
            .collect()
    }
}

/// Says that the settings select no instance.
pub(super) fn no_milvus(milvus: &MilvusBucket) -> String {
    let at = milvus.root.as_ref().map(|root| format!(" at {}", eyrie_text::printable(root))).unwrap_or_default();
    format!("the metadata store contains no Milvus metadata{at}")
}
