//! Gives a restored collection its aliases: those in the backup, and those of the collection that it replaces.
//!
//! When a collection is dropped, older releases of Milvus keep its aliases, which then lead nowhere. Newer ones refuse
//! to drop a collection that has aliases.

use std::collections::BTreeSet;

use eyrie_api::milvus as pb;
use eyrie_milvus::logical::CollectionName;
use serde_json::json;

use super::Run;
use super::plan::Item;
use crate::limits::MILVUS_CALL_LIMIT;
use crate::repository::journal::Journal;
use crate::{Error, ErrorKind, Result};

impl Run<'_> {
    /// Drops the collection that a restore replaces, after its aliases are recorded in the journal.
    pub(super) async fn drop_existing(&self, target: &CollectionName, journal: &Journal) -> Result<()> {
        self.reporter.step(format!("{target}: dropping the existing collection"));
        let aliases = match self.milvus.collection(target).await {
            Ok(described) => described.aliases,
            // It may have been dropped since the plan was made. The error for that differs between releases.
            Err(failure) => {
                let (db_name, collection_name) = (target.database.clone(), target.name.clone());
                let found = self.milvus.has_collection(pb::HasCollectionRequest { db_name, collection_name }).await;
                return if found.is_ok_and(|found| !found.value) { Ok(()) } else { Err(failure) };
            }
        };
        if !aliases.is_empty() {
            self.reporter
                .info(format!("{target}: until it is restored, its aliases do not work: {}", aliases.join(", ")));
            journal.record_aliases(journal.aliases().into_iter().chain(aliases.clone()).collect()).await?;
        }

        match self.drop_collection(target).await {
            Err(failure) if !aliases.is_empty() && is_about_aliases(&failure) => {}
            result => return result,
        }
        let Err(failure) = self.drop_with_aliases(target, &aliases).await else { return Ok(()) };

        // The collection may still be there, and in use.
        for alias in &aliases {
            if let Err(why) = self.assign_alias(target, alias).await {
                self.reporter.warn(format!("the alias {alias} of {target} may be missing: {}", why.line()));
            }
        }
        Err(failure)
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
        journal.record_aliases(BTreeSet::new()).await
    }

    async fn drop_with_aliases(&self, target: &CollectionName, aliases: &[String]) -> Result<()> {
        for alias in aliases {
            let body = json!({ "dbName": target.database, "aliasName": alias });
            self.rest.post("/v2/vectordb/aliases/drop", &body, MILVUS_CALL_LIMIT).await?;
        }
        self.drop_collection(target).await
    }

    pub(super) async fn drop_collection(&self, target: &CollectionName) -> Result<()> {
        let (db_name, collection_name) = (target.database.clone(), target.name.clone());
        self.milvus.drop_collection(pb::DropCollectionRequest { db_name, collection_name }).await.map(drop)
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

/// Whether Milvus has refused to drop a collection because of its aliases. It has no error code for that.
fn is_about_aliases(failure: &Error) -> bool {
    failure.kind == ErrorKind::Refused && failure.what.contains("associated aliases")
}
