//! The settings of scheduled logical backups, and the names of these backups.

use std::path::PathBuf;

use eyrie_basics::{Period, UnixMillis};
use serde::{Deserialize, Serialize};

use super::{BackupName, Filter};
use crate::Error;

/// The section `logical` in eyrie.yaml.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct LogicalSection {
    /// Path of a milvus-backup configuration file, v1 or v2.
    pub config: PathBuf,
    /// Name prefix; only backups with this prefix are ever deleted.
    #[serde(default = "prefix")]
    pub prefix: String,
    /// Collections, in the syntax of `--filter`; empty selects all.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub filter: String,
    /// Whether to reference unchanged rows of the newest backup instead of copying them.
    #[serde(default)]
    pub incremental: bool,
    /// With `incremental`: interval between full backups.
    #[serde(default = "whole_every")]
    pub whole_every: Period,
    /// Whether to include users and roles.
    #[serde(default)]
    pub rbac: bool,
    /// Number of newest backups to keep regardless of their age.
    #[serde(default = "keep_last")]
    pub keep_last: usize,
    /// Minimum age before a backup is deleted.
    #[serde(default = "keep")]
    pub keep: Period,
}

fn prefix() -> String {
    "regular".into()
}

fn whole_every() -> Period {
    Period::days(7)
}

fn keep_last() -> usize {
    3
}

fn keep() -> Period {
    Period::days(14)
}

impl LogicalSection {
    /// Validates the section.
    ///
    /// # Errors
    /// What is wrong, with the name of the setting.
    pub fn check(&self) -> Result<(), String> {
        if self.keep_last == 0 {
            return Err("`logical.keep-last` is 0, but must be at least 1: the newest backup is never deleted".into());
        }
        self.name_at(UnixMillis(0)).map_err(|why| format!("`logical.prefix`: {why}"))?;
        Filter::parse(&self.filter).map(drop).map_err(|why| format!("`logical.filter`: {why}"))
    }

    /// A name like `regular_20261122_023000`.
    ///
    /// # Errors
    /// The prefix is not valid.
    pub fn name_at(&self, now: UnixMillis) -> Result<BackupName, Error> {
        let at = now.date_time().unwrap_or_default();
        BackupName::parse(&format!("{}_{}", self.prefix, at.format("%Y%m%d_%H%M%S")))
    }

    /// Whether the schedule created this backup; others are never deleted.
    pub fn is_own(&self, name: &BackupName) -> bool {
        let time = name.as_str().strip_prefix(&self.prefix).and_then(|rest| rest.strip_prefix('_'));
        time.is_some_and(|time| {
            let digits = |text: &str, len: usize| text.len() == len && text.bytes().all(|c| c.is_ascii_digit());
            time.split_once('_').is_some_and(|(day, clock)| digits(day, 8) && digits(clock, 6))
        })
    }
}
