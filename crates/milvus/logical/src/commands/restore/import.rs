//! Runs one import in Milvus.

use eyrie_api::milvus as pb;
use eyrie_milvus_client::limits::MILVUS_POLL;
use eyrie_milvus_client::reason::Reason;
use eyrie_milvus_client::rest::ImportState;
use eyrie_milvus_client::{Version, request};
use tokio::time::Instant;

use super::plan::{Action, Item};
use super::{Origin, Run};
use crate::limits::IMPORT_SILENCE_MAX;
use crate::repository::journal::Journal;
use crate::{Error, ErrorKind, Result};

/// First version with imports over REST, which apply deletes by timestamp.
pub(super) const REST_IMPORTS: Version = Version(2, 4, 0);
/// First version that commits imports, and gives their rows the time of the commit.
pub(crate) const COMMITS_IMPORTS: Version = Version(3, 0, 0);
/// Import states that mean failure.
const FAILED: [i32; 2] = [1, 7];
const COMPLETED: i32 = 6;

/// An import request.
#[derive(Debug, Default)]
pub(super) struct Import<'i> {
    /// Target partition.
    pub(super) partition: &'i str,
    /// For each segment, the folder of its insert logs and, if any, of its delta logs.
    pub(super) files: Vec<Vec<String>>,
    /// Segment ids.
    pub(super) segments: Vec<i64>,
    /// Storage version of the binlogs.
    pub(super) storage_version: i64,
    /// Skip rows and deletes after this hybrid timestamp.
    pub(super) until: Option<u64>,
    /// The number of rows that it must add, if that is exact.
    pub(super) rows: Option<u64>,
}

impl Run<'_> {
    /// Starts an import and waits until it completes; returns the number of imported rows.
    pub(super) async fn run_import(&self, item: &Item, journal: &Journal, import: &Import<'_>) -> Result<u64> {
        journal.announce(&import.segments, import.rows).await?;
        let begun = match self.milvus.version() >= REST_IMPORTS {
            true => self.start_by_rest(item, import).await,
            false => self.start(item, import).await,
        };
        let task = match begun {
            Ok(task) => task,
            Err(failure) => {
                // Milvus rejected the import, so nothing was started. Without a response, that is unknown.
                if failure.kind != ErrorKind::Unavailable {
                    journal.take_back(&import.segments).await?;
                }
                return Err(failure);
            }
        };
        journal.hand(&import.segments, Some(&task), None).await?;
        self.wait_for(item, journal, &task, &import.segments).await
    }

    /// Waits until an import completes; returns the number of imported rows.
    pub(super) async fn wait_for(&self, item: &Item, journal: &Journal, task: &str, segments: &[i64]) -> Result<u64> {
        let mut last = String::new();
        let mut since = Instant::now();
        loop {
            let (state, progress) = match self.milvus.version() >= REST_IMPORTS {
                true => match self.describe_import(item, task).await {
                    Err(failure) if failure.details.reason == Some(Reason::NoImport) => {
                        return Err(self.describe_forgotten(item, journal, segments).caused_by(failure));
                    }
                    described => described?,
                },
                false => self.state(task).await?,
            };
            match state {
                ImportState::Completed(rows) => return Ok(rows),
                ImportState::Failed(_, Some(Reason::NoImport)) => {
                    return Err(self.describe_forgotten(item, journal, segments));
                }
                ImportState::Failed(why, _) => {
                    journal.take_back(segments).await?;
                    let what = format!("Milvus failed to import {}: {why}", named(segments));
                    return Err(Error::new(ErrorKind::Refused, what).advise(self.then("fix the reported cause")));
                }
                // Since 3.0, an import may wait for its commit: in a Milvus that replicates, or that was restored meanwhile.
                ImportState::Uncommitted => drop(self.ask_about("commit", item, task).await?),
                ImportState::Unknown | ImportState::Working => {}
            }

            if progress != last {
                (last, since) = (progress, Instant::now());
            }
            if since.elapsed() > IMPORT_SILENCE_MAX {
                let what = format!("the import of {} is not making progress ({last})", named(segments));
                return Err(Error::new(ErrorKind::Unavailable, what).advise(self.then("check Milvus's data nodes")));
            }
            tokio::time::sleep(MILVUS_POLL).await;
        }
    }

    /// Milvus forgets an import some hours after its end. The journal must keep it, or its rows may be imported twice.
    fn describe_forgotten(&self, item: &Item, journal: &Journal, segments: &[i64]) -> Error {
        let what = format!(
            "Milvus has no record of the import of {}; it is unknown whether the rows were imported",
            named(segments)
        );
        Error::new(ErrorKind::Refused, what).advise(match self.origin {
            Origin::Backup(..) => advise_after_unknown_import(item, journal),
            // Salvage adds how to start again.
            Origin::Folders => "do not use the new collection".to_owned(),
        })
    }

    /// Advice after a failure: restores of a backup can be resumed, salvaged rows can't.
    pub(super) fn then(&self, first: &str) -> String {
        match self.origin {
            Origin::Backup(..) => format!("{first}, then run the same restore again to resume it"),
            Origin::Folders => first.to_owned(),
        }
    }

    async fn start(&self, item: &Item, import: &Import<'_>) -> Result<String> {
        let pair = |key: &str, value: String| pb::KeyValuePair { key: key.into(), value };
        // The old API takes milliseconds, and always two paths. Rounding down would lose selected rows.
        let until = import.until.map(|until| pair("end_ts", ((until >> 18) + 1).to_string()));
        let mut files = import.files.first().cloned().unwrap_or_default();
        files.resize(2, String::new());
        let options = [pair("backup", "true".to_owned())].into_iter().chain(until).collect();
        let partition_name = import.partition.to_owned();
        let request = request!(item.target, ImportRequest { partition_name, files, options });
        let tasks = self.milvus.import(request).await?.tasks;
        let none = || Error::new(ErrorKind::Refused, "Milvus did not start the import and gave no reason");
        tasks.first().map(ToString::to_string).ok_or_else(none)
    }

    pub(super) async fn state(&self, task: &str) -> Result<(ImportState, String)> {
        let state =
            self.milvus.get_import_state(pb::GetImportStateRequest { task: task.parse().unwrap_or_default() }).await?;
        let info = |key: &str| state.infos.iter().find(|pair| pair.key == key).map(|pair| pair.value.clone());
        let progress = format!("state {} {}", state.state, info("progress_percent").unwrap_or_default());
        let state = match state.state {
            COMPLETED => ImportState::Completed(u64::try_from(state.row_count).unwrap_or_default()),
            code if FAILED.contains(&code) => {
                ImportState::Failed(info("failed_reason").unwrap_or_else(|| "no reason given".into()), None)
            }
            _ => ImportState::Working,
        };
        Ok((state, progress))
    }
}

/// The path by which an import names the folder of one segment.
///
/// Since 2.4, Milvus lists the folders that begin with the path, and takes each for a segment. With a slash at the end,
/// those would be the folders of the fields. Older releases list all files below the path.
pub(super) fn segment_path(version: Version, folder: &str) -> String {
    let path = if version < REST_IMPORTS { folder } else { folder.trim_end_matches('/') };
    path.to_owned()
}

/// Describes segments in messages: one by its id, several by the first id.
pub(super) fn named(segments: &[i64]) -> String {
    match segments {
        [one] => format!("segment {one}"),
        [first, rest @ ..] => format!("segment {first} and {} others", rest.len()),
        [] => "nothing".to_owned(),
    }
}

/// Whether the target may have rows from before the restore, which a replacement would lose.
fn has_own_rows(item: &Item, journal: &Journal) -> bool {
    item.action == Action::Fill || journal.head().is_some_and(|head| head.before > 0)
}

/// How to restore a collection from the beginning.
pub(super) fn advise_new_start(item: &Item, journal: &Journal) -> &'static str {
    if has_own_rows(item, journal) {
        "restore into a new collection, with -s and without --skip_create_collection"
    } else {
        "restore again with --drop_exist_collection"
    }
}

/// Like `advise_new_start`, but after an import whose outcome is unknown.
pub(super) fn advise_after_unknown_import(item: &Item, journal: &Journal) -> String {
    let effect = if has_own_rows(item, journal) { "" } else { ", which restores this collection from the beginning" };
    format!("{}{effect}", advise_new_start(item, journal))
}
