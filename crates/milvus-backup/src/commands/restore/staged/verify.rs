//! Loads the imported rows as they were loaded at the source, counts them and searches them.

use eyrie_api::milvus as pb;
use eyrie_milvus::logical::{CollectionName, is_load_wanted};
use tokio::time::Instant;

use super::import::StagedRestore;
use super::progress::Verified;
use crate::client::search::search_vectors;
use crate::commands::restore::Item;
use crate::commands::restore::counts::{count_loaded_in, is_loaded, rows_expire};
use crate::limits::{LOAD_SILENCE_MAX, MILVUS_POLL};
use crate::repository::journal::Journal;
use crate::{Error, ErrorKind, Result};

impl StagedRestore<'_> {
    /// Verifies the temporary collection. One that was not loaded stays so; the import has counted its rows.
    pub(super) async fn verify_collection(&self, item: &Item, journal: &Journal) -> Result<Verified> {
        let mut verified = imported(journal);
        if !is_load_wanted(&item.collection.load_state) || !item.collection.has_index {
            return Ok(verified);
        }

        let partitions = self.loaded_partitions();
        self.load(&item.target, &partitions).await?;
        let expected = if partitions.is_empty() { verified.rows } else { rows_in(item, journal, &partitions) };
        if let Some(found) = count_loaded_in(&self.milvus.clients.milvus, &item.target, &partitions).await? {
            self.run().compare_loaded_rows(item, expected, found)?;
            verified.rows = verified.rows - expected + found;
        }
        self.search(&item.target, verified).await
    }

    /// Verifies a partition in an existing collection, whose query nodes get the new segments after a while.
    pub(super) async fn verify_partition(&self, item: &Item, journal: &Journal, partition: &str) -> Result<Verified> {
        let milvus = &self.milvus.clients.milvus;
        let verified = imported(journal);
        let target = &item.target;
        if !is_loaded(milvus, target, &[]).await? {
            return Ok(verified);
        }

        let partitions = [partition.to_owned()];
        if !is_loaded(milvus, target, &partitions).await? {
            self.load(target, &partitions).await?;
        }
        self.reporter.step(format!("{target}: waiting until the rows of {partition} can be searched"));
        let at_least = if rows_expire(item) { 0 } else { verified.rows };

        let (mut last, mut since) = (0, Instant::now());
        loop {
            let rows = count_loaded_in(milvus, target, &partitions).await?.unwrap_or(verified.rows);
            if rows > verified.rows {
                self.reporter.warn(format!(
                    "a query finds {rows} rows in {partition}, but {} were imported. That is right only if an \
                     application has written to it meanwhile",
                    verified.rows
                ));
            }
            if rows >= at_least {
                return self.search(target, Verified { rows, ..verified }).await;
            }
            if rows != last {
                (last, since) = (rows, Instant::now());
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
        let (milvus, target) = (&self.milvus.clients.milvus, &self.job.target);
        if milvus.collection(target).await?.collection_id != verified.collection_id {
            return Err(super::import::taken_meanwhile(target));
        }
        if verified.is_loaded {
            search_vectors(milvus, target).await?;
        }
        Ok(())
    }

    /// The partitions to load; none stands for the whole collection.
    fn loaded_partitions(&self) -> Vec<String> {
        let all = &self.job.source.backup.partition_backups;
        let loaded = all.iter().filter(|partition| is_load_wanted(&partition.load_state));
        let names: Vec<String> = loaded.map(|partition| partition.partition_name.clone()).collect();
        if names.len() == all.len() { Vec::new() } else { names }
    }

    async fn load(&self, target: &CollectionName, partitions: &[String]) -> Result<()> {
        self.reporter.step(format!("{target}: loading"));
        let replicas = self.job.source.replicas;
        match self.request_load(target, partitions, replicas).await {
            Err(failure) if failure.kind == ErrorKind::Refused && replicas > 1 => {
                self.request_load(target, partitions, 1).await?;
                let (target, why) = (&self.job.target, failure.line());
                self.reporter.warn(format!("{target} is loaded with 1 replica instead of {replicas}: {why}"));
            }
            requested => requested?,
        }
        self.run().wait_until_loaded(target, partitions).await
    }

    async fn request_load(&self, target: &CollectionName, partitions: &[String], replica_number: i32) -> Result<()> {
        let milvus = &self.milvus.clients.milvus;
        let CollectionName { database: db_name, name: collection_name } = target.clone();
        if partitions.is_empty() {
            milvus.load_collection(pb::LoadCollectionRequest { db_name, collection_name, replica_number }).await?;
        } else {
            let partition_names = partitions.to_vec();
            milvus
                .load_partitions(pb::LoadPartitionsRequest {
                    db_name,
                    collection_name,
                    partition_names,
                    replica_number,
                })
                .await?;
        }
        Ok(())
    }

    async fn search(&self, collection: &CollectionName, verified: Verified) -> Result<Verified> {
        self.reporter.step(format!("{collection}: searching"));
        let search_results = search_vectors(&self.milvus.clients.milvus, collection).await?;
        if search_results == Some(0) && verified.rows > 0 {
            self.reporter.warn(format!("a search in {} has no results, although it has rows", self.job.target));
        }
        Ok(Verified { is_loaded: true, search_results, ..verified })
    }
}

/// What the completed import has verified.
fn imported(journal: &Journal) -> Verified {
    let (collection_id, rows) = journal.head().map_or((0, None), |head| (head.collection_id, head.rows));
    Verified { collection_id, rows: rows.unwrap_or(0), is_loaded: false, search_results: None }
}

/// The imported rows of some partitions. The journal has those of each import under its first segment.
fn rows_in(item: &Item, journal: &Journal, partitions: &[String]) -> u64 {
    let imports = journal.segments();
    let segments = item.segments().filter(|(partition, _)| partitions.iter().any(|name| name == partition));
    segments.filter_map(|(_, segment)| imports.get(&segment.segment_id)?.rows).sum()
}
