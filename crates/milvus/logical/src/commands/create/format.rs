//! Storage formats of rows in a backup: copied binlogs or a snapshot export by Milvus.

use eyrie_api::milvus as pb;
use eyrie_milvus_client::{Milvus, Version};

use super::{Options, Strategy};
use crate::config::Settings;
use crate::repository::external::is_reachable;
use crate::{Error, ErrorKind, Result};

/// The storage format of rows in a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    /// Snapshot export where Milvus supports it, otherwise binlogs.
    #[default]
    Auto,
    /// Copied binlogs, which Milvus 2.4 and newer can import.
    Binlog,
    /// Snapshot export by Milvus 3.0.1 and newer, including indexes.
    Snapshot,
}

/// First version that supports snapshot export.
pub(crate) const EXPORTS: Version = Version(3, 0, 1);

impl Format {
    /// Whether to use snapshot export.
    ///
    /// # Errors
    /// [`Format::Snapshot`] was requested but is not possible.
    pub(super) async fn is_export(self, milvus: &Milvus, settings: &Settings, options: &Options) -> Result<bool> {
        if self == Format::Binlog || options.strategy == Strategy::MetaOnly {
            return Ok(false);
        }
        let why = match why_unavailable(milvus, settings, options) {
            Some(why) => Some(why),
            // The version string is not reliable: test the call itself.
            None => match milvus.get_export_snapshot_state(pb::GetExportSnapshotStateRequest { job_id: 0 }).await {
                Err(failure) if failure.kind == ErrorKind::Unsupported => {
                    Some(format!("{milvus:?} does not support snapshot exports"))
                }
                Err(failure) if failure.kind == ErrorKind::Denied => {
                    Some("the user in milvus.user does not have the privilege ExportSnapshot".to_owned())
                }
                Err(failure) if failure.kind == ErrorKind::Unavailable => return Err(failure),
                _ => None,
            },
        };
        match why {
            Some(why) if self == Format::Snapshot => {
                let what = format!("format snapshot is not possible for this backup: {why}");
                Err(Error::new(ErrorKind::Unsupported, what).advise("omit --format, or use --format binlog"))
            }
            why => Ok(why.is_none()),
        }
    }
}

/// The reason why snapshot export is not possible, as far as it is known without a request.
fn why_unavailable(milvus: &Milvus, settings: &Settings, options: &Options) -> Option<String> {
    if milvus.version() < EXPORTS {
        Some(format!("Milvus {} is older than {EXPORTS}", milvus.version_text()))
    } else if !is_reachable(&settings.storage, &settings.backup) {
        Some(
            "Milvus can export only within one object store, and the backup storage and milvus.storage are in \
             different object stores"
                .to_owned(),
        )
    } else if options.incremental {
        Some("incremental backups require binlogs".to_owned())
    } else if !options.recipients.is_empty() {
        Some("Milvus cannot encrypt its exports".to_owned())
    } else {
        None
    }
}
