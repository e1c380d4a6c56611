//! The result of a drill, for people, as JSON and for the catalog.

use std::fmt;

use eyrie_archive::record::Drilled;
use eyrie_archive::{Revision, Seq, UnixMillis};
use serde::Serialize;

use super::MilvusReport;
use crate::restore::Digest;

/// Result of a drill.
#[derive(Debug, Clone, Default, Serialize)]
pub struct DrillReport {
    /// Whether the drill succeeded.
    pub ok: bool,
    /// Problems found.
    pub wrong: Vec<String>,
    /// The restored revision.
    pub revision: Option<Revision>,
    /// Its time.
    pub at_ms: Option<UnixMillis>,
    /// The record of the full snapshot that was used.
    pub full: Option<Seq>,
    /// RPO in milliseconds: how far the restored state lagged behind the source when the drill started.
    pub rpo_ms: Option<u64>,
    /// RTO in milliseconds: from the first read of the archive until the store serves requests.
    pub rto_ms: Option<u64>,
    /// The part of `rto_ms` until the data directory was written and verified.
    pub restore_ms: Option<u64>,
    /// Digest of the keys that the store served, compared with the restored ones.
    pub digest: Option<Digest>,
    /// Bytes of metadata read from the archive.
    pub metadata_bytes: u64,
    /// Objects that the revision needs; each was checked.
    pub objects: u64,
    /// Objects that were read completely and hashed.
    pub objects_read: u64,
    /// Total bytes of the objects.
    pub object_bytes: u64,
    /// Result of the user's command.
    pub command: Option<CommandReport>,
    /// What Milvus answered, if one was started.
    pub milvus: Option<MilvusReport>,
    /// Duration of the drill in milliseconds.
    pub took_ms: u64,
}

/// Result of the user's command.
#[derive(Debug, Clone, Serialize)]
pub struct CommandReport {
    /// Its exit code; `None` if it was killed.
    pub code: Option<i32>,
    /// Its duration in milliseconds.
    pub took_ms: u64,
    /// The end of its output.
    pub output: String,
}

impl DrillReport {
    /// The catalog record; `None` if no point in time could be resolved.
    pub fn record(&self) -> Option<Drilled> {
        Some(Drilled {
            full: self.full?,
            revision: self.revision?,
            ok: self.ok,
            rpo_ms: self.rpo_ms.unwrap_or_default(),
            rto_ms: self.rto_ms.unwrap_or_default(),
            detail: if self.ok { self.checked() } else { self.problems() },
        })
    }

    /// The problems on one line.
    fn problems(&self) -> String {
        self.wrong.join("; ").replace("\n  ", " ").chars().take(DETAIL_CHARS_MAX).collect()
    }

    fn checked(&self) -> String {
        let keys = self.digest.as_ref().map_or(String::new(), ToString::to_string);
        let command = if self.command.is_some() { "; the command succeeded" } else { "" };
        let searched = |milvus: &MilvusReport| {
            let searched = milvus.collections.iter().filter(|one| one.results.is_some()).count();
            format!("; {searched} of {} collections searched in Milvus", milvus.collections.len())
        };
        let milvus = self.milvus.as_ref().map(searched).unwrap_or_default();
        format!("{keys}; {} objects, {} of them read{milvus}{command}", self.objects, self.objects_read)
    }
}

/// Keeps the record small.
const DETAIL_CHARS_MAX: usize = 2000;

impl fmt::Display for DrillReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secs = |ms: Option<u64>| ms.map_or("-".into(), |ms| format!("{:.1} s", ms as f64 / 1000.0));
        writeln!(f, "{}", if self.ok { "The drill succeeded." } else { "THE DRILL FAILED." })?;
        self.wrong.iter().try_for_each(|wrong| writeln!(f, "  {wrong}"))?;
        if let (Some(revision), Some(at)) = (self.revision, self.at_ms) {
            writeln!(f, "  restored: revision {revision} ({at}), {} bytes of metadata read", self.metadata_bytes)?;
        }
        if self.rpo_ms.is_none() && self.rto_ms.is_none() {
            return Ok(());
        }
        writeln!(
            f,
            "  RPO {}: age of the changes that would have been lost if the source had failed when the drill began",
            secs(self.rpo_ms)
        )?;
        writeln!(
            f,
            "  RTO {}: from the first byte read until the store served requests (restore: {})",
            secs(self.rto_ms),
            secs(self.restore_ms)
        )?;
        writeln!(f, "  checked: {}", self.checked())?;
        if let Some(milvus) = self.milvus.as_ref().filter(|milvus| milvus.answered_ms.is_some()) {
            writeln!(f, "  Milvus answered after {}", secs(milvus.answered_ms))?;
            for one in &milvus.collections {
                let search = match one.results {
                    Some(results) => format!("a search has {results} results"),
                    None if one.loaded => "loaded, but not searched: it has no dense vectors".into(),
                    None => "not loaded or searched: a vector field has no index".into(),
                };
                writeln!(f, "    {}: {} rows, {search}", one.collection, one.rows)?;
            }
        }
        if let Some(command) = &self.command {
            write!(f, "  the command took {}:\n{}", secs(Some(command.took_ms)), command.output)?;
        }
        Ok(())
    }
}
