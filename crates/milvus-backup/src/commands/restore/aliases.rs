//! Gives a restored collection its aliases: those in the backup, and those of the collection that it replaces.
//!
//! When a collection is dropped, older releases of Milvus keep its aliases, which then lead nowhere. Newer ones refuse
//! to drop a collection that has aliases.

use std::collections::BTreeSet;

use eyrie_api::milvus as pb;
use eyrie_milvus::logical::CollectionName;

use super::Run;
use super::plan::Item;
use crate::repository::journal::Journal;
use crate::{ErrorKind, Result};

impl Run<'_> {
    /// Moves all aliases of a replaced collection to `target`.
    pub(super) async fn take_aliases(&self, replaced: &CollectionName, target: &CollectionName) -> Result<()> {
        for alias in self.milvus.collection(replaced).await?.aliases {
            let CollectionName { database: db_name, name: collection_name } = target.clone();
            self.milvus.alter_alias(pb::AlterAliasRequest { db_name, collection_name, alias }).await?;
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
                Ok(()) => {}
                Err(failure) if failure.kind == ErrorKind::Refused && !of_replaced.contains(alias) => {
                    self.reporter.warn(format!("the alias {alias} was not assigned to {target}: {}", failure.line()));
                }
                Err(failure) => {
                    return Err(failure.context(format!("{target} has its rows, but not its alias {alias}")));
                }
            }
        }
        journal.forget_aliases().await
    }

    /// Creates an alias, or takes it from a dropped collection. One that leads to another collection stays there.
    pub(super) async fn assign_alias(&self, target: &CollectionName, alias: &str) -> Result<()> {
        let (db_name, collection_name) = (target.database.clone(), target.name.clone());
        let create = pb::CreateAliasRequest { db_name, collection_name, alias: alias.to_owned() };
        let refusal = match self.milvus.create_alias(create.clone()).await {
            Err(failure) if failure.kind == ErrorKind::Refused => failure,
            result => return result.map(drop),
        };

        let pb::CreateAliasRequest { db_name, collection_name, alias } = create;
        let owner = match self.milvus.collection(&CollectionName::new(&db_name, &alias)).await {
            Ok(described) => described.collection_id,
            // The error for a missing collection differs between releases.
            Err(failure) => {
                let lookup = pb::HasCollectionRequest { db_name: db_name.clone(), collection_name: alias.clone() };
                if self.milvus.has_collection(lookup).await?.value {
                    return Err(failure);
                }
                let altered = self.milvus.alter_alias(pb::AlterAliasRequest { db_name, collection_name, alias }).await;
                return altered.map(drop).map_err(|failure| failure.context(refusal.line()));
            }
        };

        if owner != self.milvus.collection(target).await?.collection_id {
            self.reporter.info(format!("the alias {alias} was not assigned to {target}: another collection has it"));
        }
        Ok(())
    }
}
