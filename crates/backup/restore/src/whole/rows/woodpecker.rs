//! Chooses the logs of a Woodpecker in Milvus's bucket, and the form in which they are rebuilt.

use eyrie_archive::findings::Warning;
use eyrie_archive::{Error, Result};
use eyrie_milvus_formats::Generation;
use eyrie_milvus_formats::wal::{LogPositions, WoodpeckerFormat};
use eyrie_milvus_queues::{Channel, Needs, Queue, QueueConfig};

use super::QueueAction;
use super::plan::RowPlanner;
use crate::limits::{LOG_IDS_PER_RESTORE, LOG_IDS_PER_TIMELINE};

impl RowPlanner<'_> {
    /// Since Milvus 3.0, sealed segments work whether Woodpecker runs inside Milvus or as a service, so the restore
    /// need not know which.
    pub(super) fn add_sealing(&self, needs: &mut Needs, positions: &LogPositions) {
        let may_be_service = self.layout.generation >= Generation::V3_0 || positions.is_woodpecker_service();
        needs.seals_woodpecker = may_be_service && needs.woodpecker_format >= WoodpeckerFormat::V6;

        // a copy must not send requests to the servers of its source
        if !self.changes.beside_source && !self.changes.queue.is_private() {
            needs.woodpecker_servers = positions.list_woodpecker_servers();
            if needs.woodpecker_servers.is_empty() {
                needs.woodpecker_servers = self.survey.service.clone().unwrap_or_default();
            }
        }
    }

    /// Gives the channels other logs where theirs cannot be used. `is_new`: they have none of Milvus's.
    ///
    /// # Errors
    /// The bucket has the logs of a service, and the user has not asked to replace them.
    pub(super) async fn choose_logs(
        &self,
        queue: &Queue,
        channels: &mut Vec<Channel>,
        positions: &LogPositions,
        mut used_log_id: u64,
        is_new: bool,
    ) -> Result<Option<Warning>> {
        let replaces = is_new || self.survey.choice.action == QueueAction::Replace;
        if positions.is_woodpecker_service() || self.survey.service.is_some() {
            if !replaces
                && !self.changes.queue.is_private()
                && !queue.is_empty(channels).await.map_err(Error::refusal)?
            {
                return Err(self.in_use(&QueueConfig::Woodpecker, channels, self.survey.is_intact));
            }
            used_log_id = skip_logs_on_servers(queue, channels, used_log_id).await;
        }

        if replaces { self.choose_unused_logs(queue, channels, used_log_id).await } else { Ok(None) }
    }
}

/// Gives the channels logs above `used_log_id` that no server has, and returns the ID before them.
///
/// The servers may have survived the bucket, even if they do not respond now. A server acknowledges an entry whose
/// number it has already, without storing it.
async fn skip_logs_on_servers(queue: &Queue, channels: &mut [Channel], used_log_id: u64) -> u64 {
    let mut before = used_log_id;
    loop {
        channels.iter_mut().zip(before + 1..).for_each(|(channel, id)| channel.log_id = Some(id));
        let is_last_choice = before + LOG_IDS_PER_RESTORE >= used_log_id + LOG_IDS_PER_TIMELINE;
        if is_last_choice || !queue.is_on_servers(channels).await {
            return before;
        }
        before += LOG_IDS_PER_RESTORE;
    }
}
