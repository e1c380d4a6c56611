//! Plans `--move-queue-aside`, also for a restore that has no messages to rebuild the queue from.

use eyrie_message_queue::{Queue, QueueConfig};
use eyrie_milvus::QueueKind;

use super::milvus::MilvusInstance;
use super::planner::Planner;
use crate::Result;
use crate::restore::next_steps::StepContext;
use crate::restore::rows::{PreparedRows, QueueTarget, refusal};

impl Planner<'_> {
    /// Returns the rocksmq to move aside, so that Milvus starts on a rebuilt or an empty one. Says why if none is moved.
    ///
    /// # Errors
    /// The queue cannot be read, or Milvus runs on it.
    pub(super) async fn choose_queue_to_move(
        &mut self,
        rows: Option<&PreparedRows>,
        found: &[MilvusInstance],
        context: &mut StepContext,
    ) -> Result<Option<Queue>> {
        if let Some(rows) = rows {
            return Ok(rows.queue_to_move());
        }
        let Some(changes) = self.request.changes.as_ref().filter(|changes| changes.moves_queue_aside) else {
            return Ok(None);
        };
        let config = match self.find_rocksmq(&changes.queue, found) {
            Ok(config) => config,
            Err(reason) => {
                self.warnings.push(format!("the message queue is NOT moved aside, because {reason}"));
                return Ok(None);
            }
        };

        let queue = Queue::new(config, None).map_err(refusal)?;
        queue.check_unlocked().await.map_err(refusal)?;
        // An empty queue may be the work of an earlier run.
        context.may_be_moved_aside = true;
        if queue.is_empty(&[]).await.map_err(refusal)? {
            self.notes
                .push(format!("the message queue {config} is empty or does not exist, so nothing is moved aside"));
            return Ok(None);
        }

        self.notes.push(format!("the message queue {config} is moved aside"));
        context.queue_steps = vec![format!(
            "check that Milvus's rocksmq.path is the queue {config}, which is empty now. From another one, Milvus would \
             replay later writes"
        )];
        Ok(Some(queue))
    }

    /// The rocksmq of the restored Milvus, or the reason why there is none, with the next step.
    fn find_rocksmq<'q>(
        &self,
        target: &'q QueueTarget,
        found: &[MilvusInstance],
    ) -> std::result::Result<&'q QueueConfig, &'static str> {
        if self.request.metadata.is_none() {
            return Err("no metadata is restored");
        }
        let [milvus] = found else {
            return Err("the restore is not of exactly one Milvus. Empty each queue yourself before you start Milvus");
        };

        let uses_rocksmq = milvus.catalog.queue().is_none_or(|kind| kind == QueueKind::RocksMq);
        match target {
            QueueTarget::Configured(config) | QueueTarget::Named(config)
                if uses_rocksmq && config.kind() == QueueKind::RocksMq =>
            {
                Ok(config)
            }
            QueueTarget::Unspecified if uses_rocksmq => Err(
                "its folder is unknown. Add --to-queue rocksmq:///PATH with Milvus's rocksmq.path, or empty the queue \
                 yourself before you start Milvus; otherwise Milvus replays later writes",
            ),
            _ => Err(
                "only a rocksmq can be renamed. Empty the queue yourself before you start Milvus; otherwise Milvus \
                 replays later writes",
            ),
        }
    }
}
