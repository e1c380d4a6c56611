//! Lets Milvus decide about segments that seem to lack a column group, before a collection is dropped for them.
//!
//! The metadata does not say which fields a group has. So such segments are first imported into a temporary collection.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_api::milvus as pb;
use eyrie_milvus::logical::{BackupName, IncompleteSegment, incomplete_segments};
use eyrie_milvus::restore_names::{HASH_LEN, RESTORING};
use eyrie_object_storage::progress::Reporter;

use super::integrity::Folders;
use super::staged::{hash, name_beside};
use super::{Action, Item, Options, Origin, Run};
use crate::config::Settings;
use crate::repository::journal::Journal;
use crate::repository::store::Backup;
use crate::{Clients, Error, ErrorKind, Result};

/// The trial imports of one restore.
pub(super) struct Trial<'a> {
    pub(super) clients: &'a Clients,
    pub(super) settings: &'a Settings,
    pub(super) name: &'a BackupName,
    pub(super) backup: &'a Backup,
    pub(super) folders: Folders,
}

impl Trial<'_> {
    /// Succeeds if no collection is dropped for a segment that seems incomplete, or Milvus imports such segments.
    pub(super) async fn check(&self, items: &[Item], reporter: &Reporter) -> Result<()> {
        for item in items.iter().filter(|item| item.action == Action::DropAndCreate) {
            // One segment stands for all that lack the same fields.
            let suspects = incomplete_segments(&item.collection, &self.backup.info.milvus_version);
            let suspects: BTreeMap<_, _> = suspects.map(|segment| (segment.fields.clone(), segment)).collect();
            let Some(first) = suspects.values().next() else { continue };

            let trial = trial_item(item, &suspects.values().map(|segment| segment.segment_id).collect());
            reporter.step(format!("{}: trial import into {}, before anything is dropped", item.target, trial.target));
            self.import(&trial, reporter).await.map_err(|failure| self.refusal(item, first, failure))?;
        }
        Ok(())
    }

    async fn import(&self, item: &Item, reporter: &Reporter) -> Result<()> {
        let (options, silent) = (Options::default(), Reporter::none());
        let source = self.clients.store.folder(self.name)?;
        let journals = BTreeMap::from([(item.target.clone(), Journal::of_nothing(&source))]);
        let origin = Origin::Backup(self.name, self.backup.manifest.as_ref());
        let mut run = Run { journals, ..Run::new(self.clients, self.settings, &options, origin, source, &silent) };
        run.in_place &= self.folders == Folders::OnlyBinlogs;

        // An interrupted run may have left the collection.
        drop_if_it_exists(&run, item).await?;
        let imported = run.filled(item, &run.journals[&item.target]).await;
        if let Err(failure) = drop_if_it_exists(&run, item).await.and(run.unstage(item).await) {
            reporter.warn(format!(
                "the collection {} or its temporary files are left: {}",
                item.target,
                failure.line()
            ));
        }
        imported.map(drop)
    }

    fn refusal(&self, item: &Item, segment: &IncompleteSegment, failure: Error) -> Error {
        let what =
            format!("{segment}, and its trial import failed: {}; {} was not changed", failure.line(), item.target);
        if matches!(failure.kind, ErrorKind::Refused | ErrorKind::Damaged) {
            return Error::new(ErrorKind::Damaged, what).advise(format!(
                "run `eyrie milvus-backup verify -n {}` to list all such segments; restore the affected collections \
                 from another backup, and the others from this one with --filter",
                self.name
            ));
        }
        Error::new(failure.kind, what).advise("resolve this, then run the same command again")
    }
}

/// The collection under a temporary name, with all rows of these segments and nothing else.
fn trial_item(item: &Item, segment_ids: &BTreeSet<i64>) -> Item {
    let suffix = hash(format!("trial {}", item.target).as_bytes());
    let target = name_beside(&item.target, RESTORING, &suffix[..HASH_LEN]);
    let mut trial = Item { target, action: Action::Create, ends: BTreeMap::new(), ..item.clone() };

    trial.collection.aliases.clear();
    trial.collection.l0_segments.clear();
    for partition in &mut trial.collection.partition_backups {
        partition.segment_backups.retain(|segment| segment_ids.contains(&segment.segment_id));
        partition.segment_backups.iter_mut().for_each(|segment| segment.deltalogs.clear());
    }
    trial
}

async fn drop_if_it_exists(run: &Run<'_>, item: &Item) -> Result<()> {
    let (db_name, collection_name) = (item.target.database.clone(), item.target.name.clone());
    if run.milvus.has_collection(pb::HasCollectionRequest { db_name, collection_name }).await?.value {
        run.drop_collection(&item.target).await?;
    }
    Ok(())
}
