//! The options with which milvus-backup chooses how rows get into Milvus.
//!
//! Eyrie chooses that by the backup's format and Milvus's release. So it accepts what has the same result, and refuses
//! the rest.

use super::{Options, Resumption};
use crate::{Error, ErrorKind, Result};

/// The values of `--strategy`.
pub const STRATEGIES: [&str; 5] = ["auto", "per_seg", "merged_seg", "restore_snap", IMPORT_SNAPSHOT];
/// The values of `--snapshot_source`.
pub const SNAPSHOT_SOURCES: [&str; 2] = ["shared", OWN_BUCKET];

const IMPORT_SNAPSHOT: &str = "import_snap";
const OWN_BUCKET: &str = "own_bucket";

/// What a script has asked for. An empty text is the default.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestedMethod<'a> {
    pub strategy: &'a str,
    pub snapshot_source: &'a str,
    /// Whether standby clusters are to get the rows in the same imports.
    pub has_secondaries: bool,
}

impl RequestedMethod<'_> {
    /// Checks that a restore with these options gives the requested result.
    ///
    /// # Errors
    /// It would not, or a value is unknown.
    pub fn check(&self, options: &Options) -> Result<()> {
        let values = [
            ("strategy", self.strategy, &STRATEGIES[..]),
            ("snapshot_source", self.snapshot_source, &SNAPSHOT_SOURCES[..]),
        ];
        for (name, value, known) in values {
            if !value.is_empty() && !known.contains(&value) {
                return Err(Error::new(ErrorKind::Request, format!("unknown restore {name} `{value}`"))
                    .advise(format!("use one of {}", known.join(", "))));
            }
        }

        let (what, next) = if self.has_secondaries {
            (
                "Eyrie cannot restore into standby clusters together with their primary",
                "use Zilliz's milvus-backup for this restore. To fill a new standby, use `restore secondary`",
            )
        } else if self.snapshot_source == OWN_BUCKET {
            (
                "Eyrie cannot restore with the snapshot_source own_bucket",
                "omit that option. To read a copy of the backup in Milvus's bucket, set backup.storage to that copy",
            )
        } else if self.strategy == IMPORT_SNAPSHOT && options.use_auto_index {
            (
                "Eyrie restores a snapshot with its own indexes, so --use_auto_index would have no effect",
                "omit --use_auto_index, and replace the indexes after the restore",
            )
        } else if options.resumption != Resumption::WithoutId && !options.changes.keys.is_empty() {
            (
                "Eyrie does not store the keys of `ezkMapping`, which `enableResume` would need",
                "omit `enableResume`. To resume the restore, send the same request again",
            )
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::Unsupported, format!("{what}; nothing was changed")).advise(next))
    }
}

/// The refusal of milvus-backup's `l0compact`.
pub fn refuse_l0_compaction() -> Error {
    Error::new(ErrorKind::Unsupported, "Eyrie does not have `l0compact`; nothing was changed")
        .advise("restore the original backup: Eyrie applies its deletes in every release of Milvus")
}
