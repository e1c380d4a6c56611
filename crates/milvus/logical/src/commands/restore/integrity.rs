//! Checks that a backup has all rows of the planned collections, before anything is changed.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_milvus_formats::logical::{BackupName, incomplete_segments, layout};
use eyrie_object_storage::progress::Reporter;

use super::plan::{Action, Item};
use crate::commands::verify;
use crate::repository::store::{Backup, Store};
use crate::{Error, ErrorKind, Result};

/// What the folders of the segments contain. Milvus imports all files of a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Folders {
    /// The binlogs of the metadata.
    OnlyBinlogs,
    /// Also other files, such as `.DS_Store`.
    WithOtherFiles,
}

/// Checks that every binlog in the metadata exists with the right length, and that every field of the schema has
/// binlogs.
pub(super) async fn check_binlogs(
    store: &Store,
    name: &BackupName,
    backup: &Backup,
    items: &[Item],
    reporter: &Reporter,
) -> Result<Folders> {
    let stored = store.logs(name, backup.manifest.as_ref()).await?;
    let faults: Vec<String> = items.iter().flat_map(|item| length_faults(item, &stored)).collect();
    refuse(name, "binlogs of the backup are missing or damaged", &faults)?;

    let mut faults = Vec::new();
    for item in items {
        for segment in incomplete_segments(&item.collection, &backup.info.milvus_version) {
            // Milvus's import decides about a suspicion where nothing can be lost.
            if segment.is_certain || !matches!(item.action, Action::Create | Action::DropAndCreate) {
                faults.push(segment.to_string());
            } else {
                reporter.warn(format!("{segment}; its import will probably fail"));
            }
        }
    }
    refuse(name, "segments of the backup are incomplete", &faults)?;

    let Some(other) = items.iter().find_map(|item| other_file(item, &stored)) else { return Ok(Folders::OnlyBinlogs) };
    reporter.info(format!("ignoring {other}, which is not a binlog of the backup; Milvus gets copies of the binlogs"));
    Ok(Folders::WithOtherFiles)
}

/// Compares the binlogs that will replace an existing collection with their checksums.
pub(super) async fn check_replacements(
    store: &Store,
    name: &BackupName,
    backup: &Backup,
    items: &[Item],
    reporter: &Reporter,
) -> Result<()> {
    let replacing = items.iter().filter(|item| item.action == Action::DropAndCreate);
    let keys: BTreeSet<String> = replacing.flat_map(logs_of).map(|(key, _)| key).collect();
    let Some(manifest) = &backup.manifest else { return Ok(()) };
    if keys.is_empty() {
        return Ok(());
    }

    reporter.step("verifying the binlogs that will replace existing collections");
    let mut needed = manifest.clone();
    needed.objects.retain(|key, _| keys.contains(key));
    refuse(name, "binlogs of the backup are damaged", &verify::content_faults(store, name, &needed).await?)
}

/// The keys and lengths of a collection's binlogs.
fn logs_of(item: &Item) -> impl Iterator<Item = (String, u64)> {
    item.collection.segments().flat_map(|segment| layout::logs(segment, item.grouping))
}

/// A file in the folder of a segment that is not one of the collection's binlogs.
fn other_file<'s>(item: &Item, stored: &'s BTreeMap<String, u64>) -> Option<&'s String> {
    let logs: BTreeSet<String> = logs_of(item).map(|(key, _)| key).collect();
    let mut folders = item.collection.segments().flat_map(|segment| {
        [layout::insert_folder(segment, item.grouping), layout::delta_folder(segment, item.grouping)]
    });
    folders.find_map(|folder| {
        let files = stored.range(folder.clone()..).map(|(key, _)| key);
        files.take_while(|key| key.starts_with(&folder)).find(|key| !logs.contains(*key))
    })
}

fn length_faults(item: &Item, stored: &BTreeMap<String, u64>) -> impl Iterator<Item = String> {
    logs_of(item).filter_map(|(key, len)| match stored.get(&key) {
        None => Some(format!("{key} of {} is missing", item.source)),
        Some(found) if len != 0 && *found != len => {
            Some(format!("{key} of {} has {found} bytes instead of {len}", item.source))
        }
        Some(_) => None,
    })
}

fn refuse(name: &BackupName, summary: &str, faults: &[String]) -> Result<()> {
    let Some(first) = faults.first() else { return Ok(()) };
    let what = format!("{} {summary}: {first}; nothing was changed", faults.len());
    Err(Error::new(ErrorKind::Damaged, what).advise(format!(
        "run `eyrie milvus-backup verify -n {name}` to list all of them; restore the affected collections from another \
         backup, and the other collections from this backup with --filter"
    )))
}
