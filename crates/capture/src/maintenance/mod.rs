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
async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> eyrie_repository::Result<T> {
    Ok(tokio::task::spawn_blocking(work).await?)
}
