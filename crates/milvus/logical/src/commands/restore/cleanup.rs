//! `restore cleanup`: abandons an unfinished restore, and deletes what is temporary.
//!
//! The journals stay. They are the only record that a collection is incomplete, and of the rows that it already has.

use async_recursion::async_recursion as boxed;
use eyrie_milvus_client::reason::Reason;
use eyrie_milvus_client::rest::ImportState;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_object_storage::progress::Reporter;

use super::import::REST_IMPORTS;
use super::{Item, Origin, Run, plan, resume};
use crate::clients::Clients;
use crate::config::Settings;
use crate::repository::delete_in_order;
use crate::repository::journal::{self, Head, Journal};
use crate::repository::saved_restore::TaskId;
use crate::{Error, ErrorKind, Result};

/// Abandons a restore. Returns the collections that it has begun to fill, and that stay incomplete.
///
/// # Errors
/// No unfinished restore has this ID, it is still running, or a deletion has failed. The call can be repeated.
#[boxed]
pub async fn clean_up(
    clients: &Clients,
    settings: &Settings,
    id: &TaskId,
    reporter: &Reporter,
) -> Result<Vec<CollectionName>> {
    let (name, options) = resume::find_unfinished(clients, id).await?;
    let folder = clients.store.folder(&name)?;
    let items = plan::items(&clients.store.read(&name).await?.info, &options)?;
    let run = Run::new(clients, settings, &options, Origin::Backup(&name, None), folder.clone(), reporter);

    let known = journal::known(&folder).await?;
    let mut begun = Vec::new();
    for item in &items {
        let journal = Journal::read(&folder, &known, run.milvus.place(), &item.target).await?;
        let Some(head) = journal.head() else { continue };
        let lock = journal.claim(&item.target, reporter).await?;
        run.check_at_rest(item, &journal, &head).await?;
        begun.push((item, journal, head, lock));
    }

    let mut incomplete = Vec::new();
    for (item, journal, head, lock) in begun {
        if !head.temporary.is_empty() {
            delete_in_order(&run.storage, &format!("{}/", head.temporary)).await?;
        }
        if head.target != item.target.to_string() {
            run.drop_replacement(item, &head).await?;
            journal.forget().await?;
        } else if head.rows.is_none() && run.milvus.find_id(&item.target).await?.is_some() {
            incomplete.push(item.target.clone());
        }
        if let Some(lock) = lock {
            lock.give_back().await?;
        }
    }
    resume::end(&folder, &options).await?;
    Ok(incomplete)
}

impl Run<'_> {
    /// Refuses a collection whose replacement is half done, or whose import still needs the temporary files: without
    /// those of its deletes, it would add deleted rows.
    async fn check_at_rest(&self, item: &Item, journal: &Journal, head: &Head) -> Result<()> {
        let target = &item.target;
        if head.replaced_id.is_some() {
            let what = format!("the restore was interrupted while it renamed {target}; nothing was changed");
            return Err(Error::new(ErrorKind::Exists, what).advise("finish it with `restore resume`"));
        }
        if head.temporary.is_empty() {
            return Ok(());
        }

        let unfinished = journal.segments().into_values().filter(|import| import.rows.is_none());
        for task in unfinished.filter_map(|import| import.task) {
            let described = match self.milvus.version() >= REST_IMPORTS {
                true => self.describe_import(item, &task).await,
                false => self.state(&task).await,
            };
            match described {
                Ok((ImportState::Working | ImportState::Unknown, _)) => {
                    let what = format!("Milvus is still importing rows of {target}; nothing was changed");
                    return Err(Error::new(ErrorKind::Exists, what).advise("wait for that import, then try again"));
                }
                Err(failure) if failure.details.reason != Some(Reason::NoImport) => return Err(failure),
                _ => {}
            }
        }
        Ok(())
    }

    /// Drops the collection that was to replace the target.
    async fn drop_replacement(&self, item: &Item, head: &Head) -> Result<()> {
        let database = &item.target.database;
        let Some(name) = head.target.strip_prefix(&format!("{database}.")) else { return Ok(()) };
        self.drop_if_exists(&CollectionName::new(database, name)).await
    }
}
