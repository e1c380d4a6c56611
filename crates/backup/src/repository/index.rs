//! Reads the object index from its files.

use async_recursion::async_recursion as boxed;
use eyrie_archive::{Catalog, Index};
use eyrie_object_storage::bucket::Bucket;

use crate::{Error, ErrorKind, Result};

/// Reads the archive's object index: each object, and whether the current timeline references it.
///
/// # Errors
/// [`ErrorKind::IndexDamaged`]: an index file is missing or damaged.
#[boxed]
pub async fn read_index(bucket: &Bucket, catalog: &Catalog) -> Result<Index> {
    let mut index = Index::new();
    for (_, piece) in catalog.pieces() {
        let bytes = crate::repository::download::bytes(bucket, &piece.stored)
            .await
            .map_err(|error| unusable_index(error.what()))?;
        let lines = eyrie_archive::index::decode_piece(&bytes).map_err(|error| unusable_index(error.to_string()))?;
        index.take(lines);
    }
    Ok(index)
}

/// The archive's object index can't be used.
pub(crate) fn unusable_index(cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::IndexDamaged, cause).context("cannot use the archive's object index")
}
