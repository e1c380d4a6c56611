//! Gives the verified collection its name and its aliases. A collection that had the name is kept under another one.

use std::collections::BTreeSet;

use eyrie_api::milvus as pb;
use eyrie_milvus_client::request;
use eyrie_milvus_client::search::release;
use eyrie_milvus_formats::logical::CollectionName;

use super::import::{StagedRestore, taken_meanwhile};
use super::progress::{Replaced, Verified};
use crate::commands::restore::aliases::Assignment;
use crate::commands::restore::import::REST_IMPORTS;
use crate::commands::restore::left_to_do::LeftToDo;
use crate::commands::restore::swap::Swap;
use crate::{ErrorKind, Result};

/// The property that marks a replaced collection with its earlier name.
const EARLIER_NAME: &str = "eyrie.replaced";

impl StagedRestore<'_> {
    /// Renames the temporary collection, and before that the existing one.
    pub(super) async fn take_target_name(&mut self, verified: &Verified, left: &LeftToDo) -> Result<()> {
        let milvus = &self.milvus.clients.milvus;
        let job = self.job;
        let target = &job.target;
        let temporary = job.temporary();
        self.reporter.step(format!("{target}: renaming the verified collection to this name"));
        let Some(collection_id) = milvus.find_id(target).await? else {
            return milvus.rename_collection(&temporary, &target.name).await;
        };
        if !job.replace {
            return Err(taken_meanwhile(target));
        }

        if !verified.is_loaded {
            left.check_replacement(&temporary)?;
        }

        let swap = Swap::prepare(milvus, &temporary, target).await?;
        self.progress.replaced = Some(Replaced { collection_id, name: swap.aside.name.clone() });
        self.progress.write(&self.folder).await?;
        // `abandon` tells both names that the existing collection may have.
        swap.execute().await.map_err(|failure| failure.cause)
    }

    /// Takes the aliases of the replaced collection, and its own unless they lead elsewhere. Returns all that it has.
    pub(super) async fn move_aliases(&self, replaced: Option<&CollectionName>) -> Result<Vec<String>> {
        let milvus = &self.milvus.clients.milvus;
        let target = &self.job.target;
        if let Some(replaced) = replaced {
            self.run().take_aliases(replaced, target).await?;
        }

        let mut aliases = BTreeSet::new();
        for alias in &self.job.source.backup.aliases {
            match self.run().assign_alias(target, alias).await {
                Ok(Assignment::Done) => {
                    aliases.insert(alias.clone());
                }
                Ok(Assignment::Declined(why)) => self.reporter.warn(why),
                Err(failure) if failure.kind == ErrorKind::Refused => {
                    self.reporter.warn(format!("the alias {alias} was not assigned to {target}: {}", failure.line()));
                }
                Err(failure) => return Err(failure),
            }
        }
        aliases.extend(milvus.aliases(target, self.reporter).await?);
        Ok(aliases.into_iter().collect())
    }

    /// Marks the replaced collection, and frees its memory.
    pub(super) async fn release_replaced(&self, replaced: &CollectionName) -> Result<()> {
        let milvus = &self.milvus.clients.milvus;
        let described = milvus.collection(replaced).await?;

        // A proxy that was searched during the renaming may have cached the old collection under the target name. A
        // change of that collection removes it from the cache. Old releases replace all properties.
        let mut properties = described.properties;
        properties.retain(|pair| pair.key != EARLIER_NAME && milvus.version() < REST_IMPORTS);
        properties.push(pb::KeyValuePair { key: EARLIER_NAME.into(), value: self.job.target.name.clone() });
        let request = request!(replaced, AlterCollectionRequest { collection_id: described.collection_id, properties });
        if let Err(failure) = milvus.alter_collection(request).await {
            self.reporter.warn(format!("cannot mark {replaced} as replaced: {}", failure.line()));
        }
        release(milvus, replaced).await
    }
}
