//! Checks the queue that Milvus had, before it is kept or replaced.

use eyrie_message_queue::{Channel, Queue, QueueConfig};
use eyrie_milvus::wal::LogPositions;

use super::plan::{QUEUE_FLAGS, RowPlanner};
use super::{ArchivedRows, QueueTarget};
use crate::capture::rows::Probe;
use crate::restore::live_keys::LiveKeys;
use crate::{Error, ErrorKind, Result};

impl RowPlanner<'_> {
    /// Refuses `--keep-queue` if the configured queue is not the one of these keys, such as one that a restore has rebuilt.
    pub(in crate::restore) async fn check_kept(&self, keys: &LiveKeys, warnings: &mut Vec<String>) -> Result<()> {
        let QueueTarget::Configured(config) = &self.changes.queue else { return Ok(()) };
        match self.has_checkpoints(config, &LogPositions::read(self.roots, keys.pairs())).await {
            Ok(true) => Ok(()),
            Ok(false) => {
                let cause = format!(
                    "the message queue {config} cannot be kept: it lacks the messages at Milvus's checkpoints. It was \
                     emptied, or a restore has replaced it"
                );
                let rebuild = self.request.invocation.command_line.without(&["--keep-queue"]);
                let next = format!("put the original queue back; or, to rebuild it from the archive, run {rebuild}");
                Err(Error::new(ErrorKind::Request, cause).advise(next))
            }
            Err(error) => {
                warnings.push(format!("it is not known whether the kept message queue is intact: {}", error.cause));
                Ok(())
            }
        }
    }

    /// The command that keeps the old queue, if that is intact and belongs to the point in time.
    pub(super) async fn command_to_keep(&self, config: &QueueConfig, archived: &ArchivedRows) -> Option<String> {
        let is_intact = self.may_keep_queue && self.has_checkpoints(config, &archived.positions).await == Ok(true);
        is_intact
            .then(|| self.request.invocation.command_line.without(&QUEUE_FLAGS).with(&["--keep-queue"]).to_string())
    }

    async fn has_checkpoints(
        &self,
        config: &QueueConfig,
        positions: &LogPositions,
    ) -> eyrie_message_queue::Result<bool> {
        let (kind, mut reader) = (config.kind(), Queue::new(config, self.bucket())?.reader());
        for physical in positions.channels(kind) {
            let channel = Channel { name: physical.name.clone(), log_id: physical.log_id };
            let mut probe = Probe { reader: &mut *reader, kind, channel };
            for checkpoint in physical.known_positions() {
                if !probe.has_checkpoint(checkpoint).await? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
