//! The file by which an archive shows that its Milvus was restored, even while the restored store is down.
//!
//! Its name has the time at which the backup last saw its source. So the marker ends with the next backup of any store.

use async_recursion::async_recursion as boxed;
use eyrie_catalog::Catalog;

use super::Archive;
use super::readers::{FOLDER, OF_RECOVERY, WAIT_LIMIT};
use crate::Result;

impl Archive {
    /// Whether a restore has replaced Milvus since the last backup in this catalog.
    #[boxed]
    pub async fn has_restore_marker(&self, catalog: &Catalog) -> bool {
        matches!(self.bucket.stat(&name_marker(catalog)).await, Ok(Some(_)))
    }

    /// Failures are ignored: a restore needs no right to write to its archive, and the store has the receipt.
    #[boxed]
    pub async fn mark_restore(&self) {
        let _ = tokio::time::timeout(WAIT_LIMIT, self.write_restore_marker()).await;
    }

    async fn write_restore_marker(&self) -> Result<()> {
        if !self.is_replica().await? {
            self.bucket.put(&name_marker(&self.read_recent_catalog().await?.catalog), "").await?;
        }
        Ok(())
    }
}

/// The marker is cleaned up like the lease of a recovery, but holds no point.
fn name_marker(catalog: &Catalog) -> String {
    let line = catalog.current();
    format!("{FOLDER}restored-{}-{}-{OF_RECOVERY}", line.id, line.seen.map_or(0, |seen| seen.at_ms.0))
}
