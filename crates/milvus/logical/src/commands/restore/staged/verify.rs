//! Loads the imported rows as they were loaded at the source, counts them and searches them.

use eyrie_milvus_client::limits::MILVUS_POLL;
use eyrie_milvus_client::search::search_vectors;
use eyrie_milvus_formats::logical::{CollectionName, is_load_wanted};
use tokio::time::Instant;

use super::import::StagedRestore;
use super::progress::Verified;
use crate::commands::restore::Item;
use crate::commands::restore::counts::rows_expire;
use crate::commands::restore::load::list_loaded_partitions;
use crate::limits::{COUNT_SETTLES_WITHIN, LOAD_SILENCE_MAX};
use crate::repository::journal::Journal;
use crate::{Error, ErrorKind, Result};

impl StagedRestore<'_> {
    /// Verifies the temporary collection. One that was not loaded stays so; the import has counted its rows.
    pub(super) async fn verify_collection(&self, item: &Item, journal: &Journal) -> Result<Verified> {
        let mut verified = imported(journal);
        if !is_load_wanted(&item.collection.load_state) || !(item.collection.has_index || self.job.replace) {
            return Ok(verified);
        }

        let partitions = list_loaded_partitions(&item.collection);
        self.run().load(&item.target, &partitions, &self.job.source.load).await?;
        verified.rows -= self.run().count_expired_rows(item, journal, verified.rows).await?;
        self.search(&item.target, verified).await
    }

    /// Verifies a partition in an existing collection, whose query nodes get the new segments after a while.
    pub(super) async fn verify_partition(&self, item: &Item, journal: &Journal, partition: &str) -> Result<Verified> {
        let milvus = &self.milvus.clients.milvus;
        let verified = imported(journal);
        let target = &item.target;
        if !milvus.is_loaded(target, &[]).await? {
            return Ok(verified);
        }

        let partitions = [partition.to_owned()];
        if !milvus.is_loaded(target, &partitions).await? {
            self.run().load(target, &partitions, &self.job.source.load).await?;
        }
        self.reporter.step(format!("{target}: waiting until the rows of {partition} can be searched"));
        let may_expire = rows_expire(item) || journal.head().is_some_and(|head| head.ttl_secs.is_some());

        let mut last = 0;
        let mut since = Instant::now();
        loop {
            let rows = milvus.count_loaded(target, &partitions).await?.unwrap_or(verified.rows);
            if rows > verified.rows {
                self.reporter.warn(format!(
                    "a query finds {rows} rows in {partition}, but {} were imported. This is correct only if an \
                     application has written to the partition meanwhile",
                    verified.rows
                ));
            }
            if rows != last {
                (last, since) = (rows, Instant::now());
            }
            if rows >= verified.rows || may_expire && since.elapsed() > COUNT_SETTLES_WITHIN {
                return self.search(target, Verified { rows, ..verified }).await;
            }
            if since.elapsed() > LOAD_SILENCE_MAX {
                let what = format!("a query finds only {rows} of the {} rows of {partition}", verified.rows);
                return Err(Error::new(ErrorKind::Unavailable, what));
            }
            tokio::time::sleep(MILVUS_POLL).await;
        }
    }

    /// Checks that the target name leads to the verified collection, and that it can be searched by this name.
    pub(super) async fn check_target_name(&self, verified: &Verified) -> Result<()> {
        let milvus = &self.milvus.clients.milvus;
        let target = &self.job.target;
        if milvus.collection(target).await?.collection_id != verified.collection_id {
            return Err(super::import::taken_meanwhile(target));
        }
        if verified.is_loaded {
            // the search under the temporary name has reported what is not done
            search_vectors(milvus, target, &mut Vec::new()).await?;
        }
        Ok(())
    }

    async fn search(&self, collection: &CollectionName, verified: Verified) -> Result<Verified> {
        self.reporter.step(format!("{collection}: searching"));
        let mut not_done = Vec::new();
        let search_results = search_vectors(&self.milvus.clients.milvus, collection, &mut not_done).await?;
        not_done.iter().for_each(|check| self.reporter.warn(format!("{}: {check}", self.job.target)));
        if search_results == Some(0) && verified.rows > 0 {
            self.reporter.warn(format!("a search in {} has no results, although it has rows", self.job.target));
        }
        Ok(Verified { is_loaded: true, search_results, ..verified })
    }
}

/// What the completed import has verified.
pub(super) fn imported(journal: &Journal) -> Verified {
    let (collection_id, rows) = journal.head().map_or((0, None), |head| (head.collection_id, head.rows));
    Verified { collection_id, rows: rows.unwrap_or(0), is_loaded: false, search_results: None }
}
