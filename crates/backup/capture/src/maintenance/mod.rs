//! Maintains an archive: verification, repair, retention and replicas.
//!
//! ```text
//! verify        checks the files; `repair` and `repair_from` replace damaged ones
//! expire        executes a plan of retention; `forget` deletes on request
//! replica       copies the archive, in rounds
//! locks  keys   extend Object Lock; add and remove recipients
//! lost_catalog  rebuilds the catalog
//! requests      how a command gets its record written by a running backup
//! ```
//! Only one process writes records. A job of the agent sends its records to the tail, and another process leaves a request in
//! the archive.

pub mod cost;
pub mod expire;
pub mod forget;
pub mod hold_files;
mod index_changes;
pub mod keys;
pub mod locks;
pub mod lost_catalog;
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
