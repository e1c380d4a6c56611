//! Plans `--move-queue-aside`, also for a restore that has no messages to rebuild the queue from.

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_queues::{Queue, QueueConfig};

use super::milvus::MilvusInstance;
use crate::whole::next_steps::StepContext;
use crate::whole::request::Request;
use crate::whole::rows::{OldQueueUse, PreparedRows, QueueAction, QueueSurvey, QueueTarget};

/// Returns the queue to move aside, so that Milvus starts on a rebuilt or an empty one, and a note.
///
/// # Errors
/// The queue is unknown, is not on a volume or cannot be read, or Milvus runs on it.
pub(super) async fn choose_queue_to_move(
    request: &Request,
    survey: &QueueSurvey,
    rows: Option<&PreparedRows>,
    found: &[MilvusInstance],
    context: &mut StepContext,
) -> Result<(Option<Queue>, Option<String>)> {
    if let Some(rows) = rows {
        return Ok((rows.moves_aside.then(|| rows.queue.clone()), None));
    }
    let Some(changes) = request.changes.as_ref().filter(|changes| changes.replay_keys.is_none()) else {
        return Ok((None, None));
    };
    let is_asked = changes.queue_use == OldQueueUse::MoveAside;
    let is_on_volume = matches!(&changes.queue, QueueTarget::Configured(config) if config.folder().is_some());
    if !(is_asked || is_on_volume && survey.choice.action == QueueAction::Replace) {
        return Ok((None, None));
    }
    // an empty Woodpecker gets new logs
    if let QueueTarget::Configured(QueueConfig::Woodpecker) | QueueTarget::Named(QueueConfig::Woodpecker) =
        changes.queue
    {
        return Ok((None, None));
    }
    let config = find_movable(request, &changes.queue, found)?;

    let queue = Queue::new(config, None).map_err(Error::refusal)?;
    queue.check_unlocked().await.map_err(Error::refusal)?;
    // An empty queue may be the work of an earlier run.
    context.may_be_moved_aside = true;
    if queue.is_empty(&[]).await.map_err(Error::refusal)? {
        let note = format!("the message queue {config} is empty or does not exist, so nothing is moved aside");
        return Ok((None, Some(note)));
    }

    context.queue_steps = vec![format!(
        "check that Milvus is configured to use the queue {config}, which is now empty. With another queue, \
         Milvus would replay later writes"
    )];
    Ok((Some(queue), Some(format!("the message queue {config} is moved aside"))))
}

/// The queue of the restored Milvus, which must be on a volume.
fn find_movable<'q>(request: &Request, target: &'q QueueTarget, found: &[MilvusInstance]) -> Result<&'q QueueConfig> {
    let refuse = |reason: &str, next: &'static str| {
        let cause = format!("the message queue cannot be moved aside, because {reason}");
        Err(Error::new(ErrorKind::Request, cause).advise(next))
    };
    let by_hand = "omit --move-queue-aside. The report says how to empty the queue";
    if request.metadata.is_none() {
        return refuse("no metadata is restored", "omit --move-queue-aside");
    }
    let [milvus] = found else { return refuse("this restore does not contain exactly one Milvus", by_hand) };

    let may_use = |kind| milvus.catalog.queue().is_none_or(|used| used == kind);
    match target {
        QueueTarget::Configured(config) | QueueTarget::Named(config)
            if may_use(config.kind()) && config.folder().is_some() =>
        {
            Ok(config)
        }
        QueueTarget::Unspecified if may_use(QueueKind::RocksMq) => {
            refuse("its folder is unknown", "pass --to-queue rocksmq:///PATH with Milvus's rocksmq.path")
        }
        _ => refuse("only a queue on Milvus's volume can be renamed", by_hand),
    }
}
