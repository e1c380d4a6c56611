//! `--bucket`: checks that Milvus's bucket has the files that the recovered keys name.

use eyrie_archive::config::MilvusSection;
use eyrie_archive::key_space::KeySpace;
use eyrie_catalog::Revision;
use eyrie_ctl::cli::Parsed;
use eyrie_ctl::exit::Failure;
use eyrie_disk::rescue::Rescue;
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};
use eyrie_restore::live::{self, BucketReport, BucketVerdict};
use eyrie_source::milvus_bucket::MilvusBucket;
use serde::Serialize;

/// The result of the check. A failure is a part of the report: the rescue itself has succeeded.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum BucketCheck {
    Done(BucketReport),
    Failed { error: String },
}

impl BucketCheck {
    pub(super) fn run(section: &MilvusSection, rescue: &Rescue) -> Self {
        let keys = KeySpace {
            revision: Revision(rescue.report.recovered_revision),
            pairs: rescue.live_keys().into_iter().collect(),
            ..KeySpace::default()
        };
        let check = async { live::check_keys(&keys, &MilvusBucket::open(section)?).await };

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        match runtime.map(|runtime| runtime.block_on(check)) {
            Ok(Ok(report)) => Self::Done(report),
            Ok(Err(error)) => Self::Failed { error: error.what().to_string() },
            Err(error) => Self::Failed { error: error.to_string() },
        }
    }

    pub(super) fn is_intact(&self) -> bool {
        matches!(self, Self::Done(report) if report.verdict == BucketVerdict::Intact)
    }

    pub(super) fn lines(&self) -> Vec<String> {
        match self {
            Self::Done(report) => report.lines(),
            Self::Failed { error } => vec![format!("the bucket was not checked: {error}")],
        }
    }
}

/// The bucket that the flags name, if any.
pub(super) fn read_flags(parsed: &Parsed) -> Result<Option<MilvusSection>, Failure> {
    if !parsed.changed("bucket") {
        return match parsed.changed("bucket-root") {
            true => Err(Failure::args("--bucket-root has an effect only with --bucket")),
            false => Ok(None),
        };
    }

    let url = BucketUrl::parse(&parsed.text("bucket")).map_err(Failure::args)?;
    Ok(Some(MilvusSection {
        root_path: parsed.text("bucket-root"),
        ..MilvusSection::of_bucket(BucketConfig::new(url))
    }))
}
