//! Gives a verified collection the name of a live one, for a logical restore and for a restore from the archive.
//!
//! Between [`Swap::prepare`] and [`Swap::execute`] at the latest, the caller records the ID of the live collection. By
//! that ID, [`find_replaced`] finds it after a crash. The caller also decides whether it is dropped.

use eyrie_milvus_client::{Milvus, grants};
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::restore_names::{HASH_LEN, REPLACED, RESTORING, TIME_FORMAT};

use crate::limits::NAME_STEM_LEN_MAX;
use crate::{Error, Result};

/// The two renamings that replace a collection.
pub(super) struct Swap<'s> {
    milvus: &'s Milvus,
    temporary: &'s CollectionName,
    target: &'s CollectionName,
    /// The new name of the live collection.
    pub(super) aside: CollectionName,
}

/// A renaming has failed.
pub(super) struct SwapError {
    pub(super) cause: Error,
    /// Whether the live collection could not get its name back.
    pub(super) is_left_aside: bool,
}

impl<'s> Swap<'s> {
    /// Gives the verified collection the grants of the live one. Renames nothing.
    pub(super) async fn prepare(
        milvus: &'s Milvus,
        temporary: &'s CollectionName,
        target: &'s CollectionName,
    ) -> Result<Swap<'s>> {
        grants::prepare_swap(milvus, target, temporary).await?;
        let aside = name_beside(target, REPLACED, &chrono::Utc::now().format(TIME_FORMAT).to_string());
        Ok(Swap { milvus, temporary, target, aside })
    }

    /// Renames the live collection, and then the verified one.
    pub(super) async fn execute(&self) -> Result<(), SwapError> {
        let moved = self.milvus.rename_collection(self.target, &self.aside.name).await;
        moved.map_err(|cause| SwapError { cause, is_left_aside: false })?;
        let Err(cause) = self.milvus.rename_collection(self.temporary, &self.target.name).await else { return Ok(()) };

        // Applications need the name.
        let is_left_aside = self.milvus.rename_collection(&self.aside, &self.target.name).await.is_err();
        Err(SwapError { cause, is_left_aside })
    }
}

/// The present name of the collection with this ID, if it still exists and has given up the name `target`.
pub(super) async fn find_replaced(
    milvus: &Milvus,
    target: &CollectionName,
    replaced_id: Option<i64>,
) -> Result<Option<CollectionName>> {
    let Some(replaced_id) = replaced_id else { return Ok(None) };
    let ids = milvus.collection_ids(&target.database).await?;
    let found = ids.into_iter().find(|(name, id)| *id == replaced_id && *name != target.name);
    Ok(found.map(|(name, _)| CollectionName::new(&target.database, &name)))
}

/// The name of a collection until it is verified. `hash` identifies its restore.
pub(super) fn temporary_name(target: &CollectionName, hash: &str) -> CollectionName {
    name_beside(target, RESTORING, &hash[..HASH_LEN])
}

/// A name in the database of `target` that begins with its name.
fn name_beside(target: &CollectionName, infix: &str, suffix: &str) -> CollectionName {
    let stem: String = target.name.chars().take(NAME_STEM_LEN_MAX).collect();
    CollectionName::new(&target.database, &format!("{stem}{infix}{suffix}"))
}
