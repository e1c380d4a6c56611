//! The topics of a Milvus without containers that is rolled back.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::config::{Config, QueueConfig};
use eyrie_catalog::{Catalog, TimelineId};
use eyrie_deployment::recover::Part;
use eyrie_deployment::recover::task::{Findings, Preview, StoredPointChoice};
use eyrie_object_storage::progress::Reporter;

use super::live::read_catalog;
use super::stopped::prove_stopped;
use super::topics::{Topics, find_archived_end};
use super::worker::invalid;

/// The topics of a stopped Milvus that is rolled back.
#[derive(Debug, Clone)]
pub struct OldTopics {
    queue: QueueConfig,
    prefix: String,
    timeline: TimelineId,
    is_newest: bool,
}

impl OldTopics {
    /// Only the store that has this Milvus's collections shows that no process of it uses them.
    pub(super) async fn find(
        config: &Config,
        findings: &Findings,
        point: &StoredPointChoice,
        preview: &Preview,
    ) -> Option<Self> {
        let is_stopped = findings
            .live
            .as_ref()
            .is_ok_and(|live| live.is_archived && !live.is_running && !live.collections.is_empty());
        if !is_stopped || point.is_partial {
            return None;
        }
        let found = Self {
            queue: config.milvus.as_ref()?.queue.clone()?,
            prefix: preview.topic_prefix.clone()?,
            timeline: TimelineId(preview.timeline),
            is_newest: preview.is_newest,
        };
        let catalog = read_catalog(config).await.ok()?;
        found.select(&catalog).can_be_cleared().await.then_some(found)
    }

    /// Reads them again, and deletes them.
    ///
    /// # Errors
    /// They have got other writes, or the broker refuses.
    #[boxed(?Send)]
    pub async fn delete(&self, config: &Config, reporter: &Reporter) -> Result<()> {
        prove_stopped(config, &[Part::Milvus]).await?;
        match self.select(&read_catalog(config).await?).clear(Duration::ZERO, reporter).await {
            Some(why) => Err(invalid(format!("Milvus needs an empty message queue, but {why}"))
                .advise("delete Milvus's topics yourself (docs/recover.md), and run this command again")),
            None => Ok(()),
        }
    }

    fn select<'a>(&'a self, catalog: &'a Catalog) -> Topics<'a> {
        let archived = find_archived_end(catalog, self.timeline);
        Topics { config: &self.queue, prefix: &self.prefix, archived, is_newest: self.is_newest }
    }
}

/// Formats as a part of the plan.
impl std::fmt::Display for OldTopics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let prefix = eyrie_text::printable(&self.prefix);
        let queue = &self.queue;
        write!(f, "The restore first deletes Milvus's topics {prefix}-* in {queue}. The archive has all their writes.")
    }
}
