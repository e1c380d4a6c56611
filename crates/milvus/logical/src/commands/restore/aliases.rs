//! Gives a restored collection its aliases: those in the backup, and those of the collection that it replaces.
//!
//! When a collection is dropped, older releases of Milvus keep its aliases, which then lead nowhere. Newer ones refuse
//! to drop a collection that has aliases.

use std::collections::BTreeSet;

use eyrie_milvus_client::{Milvus, request, schema};
use eyrie_milvus_formats::logical::CollectionName;

use super::Run;
use super::plan::Item;
use crate::repository::journal::Journal;
use crate::{Error, ErrorKind, Result};

/// The outcome of assigning an alias.
pub(super) enum Assignment {
    Done,
    /// The name leads to another collection, as this message says.
    Declined(String),
}

impl Run<'_> {
    /// Moves all aliases of a replaced collection to `target`.
    pub(super) async fn take_aliases(&self, replaced: &CollectionName, target: &CollectionName) -> Result<()> {
        for alias in self.milvus.aliases(replaced, self.reporter).await? {
            self.milvus.alter_alias(request!(target, AlterAliasRequest { alias })).await?;
        }
        Ok(())
    }

    /// Assigns the aliases that no other collection has.
    pub(super) async fn assign_aliases(&self, item: &Item, journal: &Journal) -> Result<()> {
        let target = &item.target;
        let of_replaced = journal.aliases();
        let aliases: BTreeSet<&String> = item.collection.aliases.iter().chain(&of_replaced).collect();
        for alias in aliases {
            match self.assign_alias(target, alias).await {
                Ok(Assignment::Done) => self.reporter.info(format!("the alias {alias} points to {target}")),
                // A copy under another name is not expected to get the aliases of its original.
                Ok(Assignment::Declined(why)) if item.source != *target => self.reporter.info(why),
                Ok(Assignment::Declined(why)) => self.reporter.warn(why),
                Err(failure) if failure.kind == ErrorKind::Refused && !of_replaced.contains(alias) => {
                    self.reporter.warn(format!("the alias {alias} was not assigned to {target}: {}", failure.line()));
                }
                Err(failure) => {
                    return Err(
                        failure.context(format!("the rows of {target} are restored, but its alias {alias} is not"))
                    );
                }
            }
        }
        journal.forget_aliases().await
    }

    /// Creates an alias, or takes it from a dropped collection. One that leads to another collection stays there.
    pub(super) async fn assign_alias(&self, target: &CollectionName, alias: &str) -> Result<Assignment> {
        let create = request!(target, CreateAliasRequest { alias: alias.to_owned() });
        let refusal = match self.milvus.create_alias(create).await {
            Err(failure) if failure.kind == ErrorKind::Refused => failure,
            result => return result.map(|_| Assignment::Done),
        };

        let by_alias = CollectionName::new(&target.database, alias);
        let owner = match self.milvus.collection(&by_alias).await {
            Ok(described) => described,
            // The error for a missing collection differs between releases.
            Err(failure) => {
                if self.milvus.has_collection(request!(by_alias, HasCollectionRequest {})).await?.value {
                    return Err(failure);
                }
                let altered =
                    self.milvus.alter_alias(request!(target, AlterAliasRequest { alias: by_alias.name })).await;
                return altered.map(|_| Assignment::Done).map_err(|failure| failure.context(refusal.line()));
            }
        };

        if owner.collection_id == self.milvus.collection(target).await?.collection_id {
            return Ok(Assignment::Done);
        }

        let owner = schema::read(&owner)?.name;
        Ok(Assignment::Declined(if owner == alias {
            format!("the alias {alias} was not assigned to {target}: a collection has this name")
        } else {
            format!("the alias {alias} still points to {owner}, not to {target}. To move the alias, call alter_alias")
        }))
    }
}

/// Fails if a name that Milvus does not list is in use: as an alias, or by a collection that is hidden from the user.
pub(super) async fn check_name_is_free(milvus: &Milvus, name: &CollectionName) -> Result<()> {
    // The error for a missing collection differs between releases.
    let Ok(owner) = milvus.collection(name).await else { return Ok(()) };

    // The response's own `collection_name` repeats the request in Milvus 2.6.
    let owner = schema::read(&owner)?.name;
    if owner == name.name {
        let what = format!("{name} exists, but Milvus does not list it for the user in milvus.user");
        let next = "restore under another name, or grant the user privileges on this collection";
        return Err(Error::new(ErrorKind::Exists, what).advise(next));
    }

    let what = format!("{name} is an alias of the collection {owner}");
    Err(Error::new(ErrorKind::Exists, what).advise("restore under another name, or drop the alias"))
}
