//! Deletions in batches, where the store has them.

use async_recursion::async_recursion as boxed;

use super::{Action, Bucket, Key};
use crate::limits::DELETE_BATCH_MAX;

impl Bucket {
    /// Deletes the objects with one request per [`DELETE_BATCH_MAX`] names. Returns `false` if the store has no such
    /// request, or any object may remain: [`Bucket::delete`] then tells for each one why.
    #[boxed]
    pub async fn try_delete_batch(&self, names: &[&str]) -> bool {
        for names in names.chunks(DELETE_BATCH_MAX) {
            let keys: Result<Vec<Key>, _> = names.iter().map(|name| self.key(name, Action::Delete)).collect();
            let Ok(keys) = keys else { return false };
            let outcome = self.attempts(Action::Delete, names[0], || self.shared.body.delete_batch(&keys)).await;
            if !matches!(outcome, Ok(true)) {
                return false;
            }
        }
        true
    }
}
