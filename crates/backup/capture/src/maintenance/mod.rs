//! Maintains an archive: verification, repair, retention and replicas.

pub mod cost;
pub mod expire;
pub mod forget;
mod index_changes;
pub mod keys;
pub mod locks;
pub mod lost_catalog;
pub mod migrate;
mod packs;
pub mod repair;
pub mod repair_from;
pub mod replica;
pub mod requests;
pub mod traffic;
pub mod verify;

/// Runs a pass over many objects on another thread, so that a backup on this one continues.
async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> eyrie_archive::Result<T> {
    Ok(tokio::task::spawn_blocking(work).await?)
}

/// `None` if the file that a request has named does not exist.
fn if_found<T>(response: eyrie_object_storage::Result<T>) -> eyrie_archive::Result<Option<T>> {
    match response {
        Err(error) if error.is_not_found() => Ok(None),
        response => Ok(Some(response?)),
    }
}
