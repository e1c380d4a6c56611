//! Replaces an existing collection, which stays in service until the new one is verified.
//!
//! ```text
//! import into NAME_restoring_… ─▶ count, load ─▶ NAME becomes NAME_replaced_… ─▶ rename ─▶ aliases ─▶ drop the old one
//! ```
//!
//! The journal has the IDs of both collections, so the same command resumes after any step.

use eyrie_milvus_client::search::release;
use eyrie_milvus_client::{grants, request};
use eyrie_milvus_formats::logical::CollectionName;

use super::load::adopt_load;
use super::swap::{Swap, find_replaced, temporary_name};
use super::{Action, Begun, Item, Run, find_progress};
use crate::repository::checksums::short_hash;
use crate::repository::journal::Journal;
use crate::{Error, Result};

impl Run<'_> {
    /// Restores a collection in place of the existing one; returns its number of rows.
    pub(super) async fn replace_collection(&self, item: &Item, journal: &Journal) -> Result<u64> {
        let target = &item.target;
        let earlier = journal.head();
        let mut replaced_id = earlier.as_ref().and_then(|head| head.replaced_id);
        let target_id = self.milvus.find_id(target).await?;

        let is_renamed = replaced_id.is_some() && earlier.is_some_and(|head| Some(head.collection_id) == target_id);
        if !is_renamed {
            let temporary = self.restore_beside(item, journal).await?;
            replaced_id = self.milvus.find_id(target).await?.or(replaced_id);
            journal.change(|head| head.replaced_id = replaced_id).await?;
            self.swap_names(&temporary, target).await?;
        }

        if let Some(replaced) = find_replaced(self.milvus, target, replaced_id).await? {
            self.retire(&replaced, target, journal).await?;
        }
        self.assign_aliases(item, journal).await?;

        journal.change(|head| (head.target, head.replaced_id) = (target.to_string(), None)).await?;
        Ok(journal.head().and_then(|head| head.rows).unwrap_or_default())
    }

    /// Drops a collection, unless it does not exist.
    pub(super) async fn drop_if_exists(&self, collection: &CollectionName) -> Result<()> {
        if self.milvus.find_id(collection).await?.is_some() {
            self.milvus.drop_collection(request!(collection, DropCollectionRequest {})).await?;
        }
        Ok(())
    }

    /// Restores and verifies the collection under a temporary name, and returns that.
    async fn restore_beside(&self, item: &Item, journal: &Journal) -> Result<CollectionName> {
        // Restores of different backups do not share a lock, so they must not share the name.
        let temporary = temporary_name(&item.target, &short_hash(format!("{} {}", self.source, item.target)));
        let mut beside = Item { target: temporary.clone(), replaces: Some(item.target.clone()), ..item.clone() };
        beside.collection.aliases.clear();
        if self.milvus.find_id(&item.target).await?.is_some() {
            adopt_load(self.milvus, &item.target, &mut beside.collection).await?;
        }

        let progress = match self.milvus.find_id(&temporary).await? {
            Some(_) if journal.are_imports_known() => {
                find_progress(self.milvus, &beside, journal, self.options).await?
            }
            _ => Begun::Nothing,
        };
        let has_same_steps = journal.head().is_some_and(|head| head.wanted == self.options.wanted());
        beside.action = match progress {
            Begun::Whole => {
                beside.action = Action::Keep;
                self.repeat_rejected_steps(&beside, journal).await?.check_replacement(&temporary)?;
                return self.unstage(&beside).await.map(|()| temporary);
            }
            Begun::Part if has_same_steps => Action::GoOn,
            Begun::Part | Begun::Nothing => {
                self.drop_if_exists(&temporary).await?;
                Action::Create
            }
        };

        match self.create_and_import(&beside, journal).await {
            Ok((_, left)) => left.check_replacement(&temporary).map(|()| temporary),
            Err(failure) => Err(self.abandon(&beside, journal, failure).await),
        }
    }

    /// Removes the temporary collection unless the next run can use it, and adds to the error what is left.
    async fn abandon(&self, beside: &Item, journal: &Journal, failure: Error) -> Error {
        let unchanged = format!("the existing collection {} was not changed", beside.final_name());
        let remove = async {
            self.drop_if_exists(&beside.target).await?;
            self.unstage(beside).await?;
            journal.clear().await
        };

        if !failure.kind.is_passing() && remove.await.is_ok() {
            return failure.context(unchanged);
        }
        failure.context(format!("{unchanged}, and running the same command again reuses or removes {}", beside.target))
    }

    /// Gives the verified collection the target name, and a collection that has this name another one.
    async fn swap_names(&self, temporary: &CollectionName, target: &CollectionName) -> Result<()> {
        self.reporter.step(format!("{target}: replacing the existing collection with the verified collection"));
        let explain = |failure: Error| failure.context(format!("nothing was dropped, and {temporary} has the rows"));
        if self.milvus.find_id(target).await?.is_none() {
            return self.milvus.rename_collection(temporary, &target.name).await.map_err(explain);
        }

        let swap = Swap::prepare(self.milvus, temporary, target).await.map_err(explain)?;
        swap.execute().await.map_err(|failure| match failure.is_left_aside {
            true => explain(failure.cause.context(format!("the existing collection is now named {}", swap.aside))),
            false => explain(failure.cause),
        })
    }

    /// Moves aliases and grants of the replaced collection, and drops it if the number of new rows was computed exactly.
    async fn retire(&self, replaced: &CollectionName, target: &CollectionName, journal: &Journal) -> Result<()> {
        self.take_aliases(replaced, target).await?;
        grants::finish_swap(self.milvus, replaced, target).await?;
        if journal.head().is_some_and(|head| head.is_bounded) {
            self.reporter.warn(format!(
                "the rows of {target} could not be counted exactly, so the replaced collection is kept as {replaced}. \
                 Compare the two collections, then drop {replaced}"
            ));
            return release(self.milvus, replaced).await;
        }

        self.reporter.step(format!("{target}: dropping the replaced collection"));
        let dropped = self.drop_if_exists(replaced).await;
        dropped.map_err(|failure| failure.context(format!("{target} is restored, but {replaced} was not dropped")))
    }
}
