//! Checks Milvus's bucket against the metadata of the cluster or of a snapshot file, and words the findings.

use std::path::Path;

use eyrie_archive::config::{Config, MilvusSection, SourceConfig};
use eyrie_archive::{Error, Result};
use eyrie_restore::live::{self, BucketReport, BucketVerdict, DamagedCollection};
use eyrie_source::etcd::Source;
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_text::{ArchiveFlags, command, plural};

use super::rules::{Finding, Severity};

/// Files of one collection that the text names; JSON has all.
const FILES_NAMED: usize = 5;

/// The metadata against which the bucket is checked.
pub(super) enum Metadata<'a> {
    /// The metadata of the configuration's source. Its archive is read, too.
    Configured(&'a Config),
    /// The metadata of a running cluster.
    Cluster(&'a SourceConfig),
    /// The metadata of a snapshot file.
    Snapshot(&'a Path),
}

/// A check of the bucket, or why it failed.
pub struct BucketCheck {
    pub result: Result<BucketReport>,
    /// The flags with which `eyrie backup heal` finds the same store and bucket; `None` for a snapshot.
    heal_flags: Option<ArchiveFlags>,
}

impl BucketCheck {
    pub(super) async fn run(section: &MilvusSection, metadata: Metadata<'_>, heal_flags: ArchiveFlags) -> Self {
        let check = async {
            let milvus = MilvusBucket::open(section)?;
            match metadata {
                Metadata::Configured(config) => live::check_configured(config).await,
                Metadata::Cluster(source) => live::check_running(&Source::connect(source).await?, &milvus).await,
                Metadata::Snapshot(file) => live::check_snapshot(file, &milvus).await,
            }
        };
        let result = check.await;
        Self { result, heal_flags: (!matches!(metadata, Metadata::Snapshot(_))).then_some(heal_flags) }
    }

    /// What was checked, for the list at the top.
    pub fn summary(&self) -> Option<String> {
        let report = self.result.as_ref().ok()?;
        Some(match report.verdict {
            BucketVerdict::Intact => report.lines().join("; "),
            _ => format!(
                "{}: checked {} that revision {} needs",
                report.bucket,
                plural(report.files_checked, "file"),
                report.revision
            ),
        })
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let report = match &self.result {
            Ok(report) => report,
            Err(error) => return vec![failed(error)],
        };
        let doubt = report.doubt_about_settings().map(|doubt| Finding {
            severity: Severity::Critical,
            kind: "bucket-empty",
            about: "bucket".into(),
            what: doubt,
            then: "Correct --bucket and --bucket-root, or the section `milvus`. If the bucket is lost, follow \
                   docs/runbooks/objects-lost.md."
                .into(),
        });
        let misplaced = report.describe_misplaced().map(|what| Finding {
            severity: Severity::Critical,
            kind: "bucket-misplaced",
            about: "bucket".into(),
            what,
            then: match &self.heal_flags {
                Some(flags) => format!("These files are not lost. Move them: {}", command!("heal").on(flags)),
                None => "These files are not lost. Use the release of Milvus that wrote them.".into(),
            },
        });
        let damaged = report.damaged.iter().map(|collection| self.damaged(collection));
        let incomplete = report.unchecked.iter().map(|why| {
            let then = match report.roots.is_empty() {
                true => "Check the endpoints or the file, and --root-path.",
                false => "Fix this problem, then run the same command again.",
            };
            unchecked(format!("The check of Milvus's bucket is incomplete: {why}"), then.into())
        });
        doubt.into_iter().chain(misplaced).chain(damaged).chain(incomplete).collect()
    }

    /// The damaged files, for the end of the text.
    pub fn files(&self) -> String {
        let mut text = String::new();
        for collection in self.result.iter().flat_map(|report| &report.damaged) {
            text += &format!("\nDamaged files of {}:\n", collection.name);
            collection.files().take(FILES_NAMED).for_each(|file| text += &format!("  {file}\n"));
            if let more @ 1.. = collection.files().count().saturating_sub(FILES_NAMED) {
                text += &format!("  and {more} more; -w json lists all\n");
            }
        }
        text
    }

    fn damaged(&self, collection: &DamagedCollection) -> Finding {
        let serves = match collection.loaded && collection.cannot_load {
            true => "If the collection still serves queries, it does so from memory: do not release the collection. ",
            false => "",
        };
        let then = match &self.heal_flags {
            None => "Do not start Milvus on this snapshot and this bucket: Milvus's garbage collection would delete \
                     newer files. Use a newer snapshot, or restore the objects from the snapshot's point in time."
                .into(),
            Some(flags) if collection.files().all(|file| file.archived == Some(true)) => {
                format!("{serves}Restore the files from the archive, while Milvus runs: {}", command!("heal").on(flags))
            }
            Some(flags) => format!(
                "{serves}Preview the repair that loses the least data: {} --dry-run",
                command!("heal").on(flags)
            ),
        };
        Finding {
            severity: if collection.cannot_load { Severity::Critical } else { Severity::Warning },
            kind: "bucket-damaged",
            about: collection.name.clone(),
            what: collection.to_string(),
            then,
        }
    }
}

fn failed(error: &Error) -> Finding {
    unchecked(
        format!("Milvus's bucket was not checked: {}", error.what()),
        format!("To check it, {}.", error.next_step(ArchiveFlags::NONE)),
    )
}

fn unchecked(what: String, then: String) -> Finding {
    Finding { severity: Severity::Warning, kind: "bucket-unchecked", about: "bucket".into(), what, then }
}
