//! Decides what a restore does with the queue that Milvus had. Pure.
//!
//! No choice deletes a message. Without a flag, only a restore that replaces a lost store with its newest point in time
//! touches that queue.

use super::OldQueueUse;

/// What the decision depends on.
#[derive(Debug, Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(in crate::whole) struct QueueFacts {
    /// What the user has asked for.
    pub(in crate::whole) wish: OldQueueUse,
    /// What the queue has now.
    pub(in crate::whole) content: QueueContent,
    /// Whether a new queue can take its place without a deletion.
    pub(in crate::whole) is_replaceable: bool,
    /// Whether the point in time is the end of its timeline. Otherwise the queue is newer.
    pub(in crate::whole) is_newest: bool,
    /// Whether no running store has the collections.
    pub(in crate::whole) is_store_lost: bool,
    /// What has run since.
    pub(in crate::whole) since: RunSince,
}

/// What a queue has, compared with the keys of a point in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::whole) enum QueueContent {
    /// Nothing, or it cannot be read.
    #[default]
    Nothing,
    /// The messages at all checkpoints.
    Intact,
    /// Other messages.
    Other,
}

/// The Milvus that later timelines show.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::whole) enum RunSince {
    /// None with collections.
    #[default]
    Nothing,
    /// One with other collections: it began again on an empty store.
    OtherCollections,
    /// One with these collections: it was restored.
    SameCollections,
}

/// The decision.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::whole) struct QueueChoice {
    pub(in crate::whole) action: QueueAction,
    /// Whether the writes that only the old queue has are replayed, too.
    pub(in crate::whole) rescues: bool,
}

/// What happens to the queue on which Milvus will start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::whole) enum QueueAction {
    /// The queue must be empty, and gets the messages to replay.
    #[default]
    Fill,
    /// Like `Fill`, but after its content was moved aside.
    Replace,
    /// Milvus replays what it has.
    Keep,
}

impl QueueFacts {
    pub(in crate::whole) fn decide(self) -> QueueChoice {
        let replaces_lost_store = self.is_newest && self.is_store_lost && self.since != RunSince::SameCollections;
        let may_keep = self.content == QueueContent::Intact && self.since == RunSince::Nothing;
        let action = match self.wish {
            OldQueueUse::Keep => QueueAction::Keep,
            OldQueueUse::MoveAside => QueueAction::Replace,
            OldQueueUse::Automatic if !replaces_lost_store || self.content == QueueContent::Nothing => {
                QueueAction::Fill
            }
            // a rebuilt queue leaves out later changes of collections, which the keys do not know
            OldQueueUse::Automatic if self.is_replaceable => QueueAction::Replace,
            OldQueueUse::Automatic if may_keep => QueueAction::Keep,
            OldQueueUse::Automatic | OldQueueUse::Untouched | OldQueueUse::Delete => QueueAction::Fill,
        };

        // the queue of a running Milvus has no end
        let has_ended = self.is_store_lost || self.wish == OldQueueUse::MoveAside;
        QueueChoice { action, rescues: action != QueueAction::Keep && self.is_newest && has_ended }
    }
}

#[cfg(test)]
mod tests {
    use super::QueueAction::{Fill, Keep, Replace};
    use super::*;

    const LOST_STORE: QueueFacts = QueueFacts {
        wish: OldQueueUse::Automatic,
        content: QueueContent::Intact,
        is_replaceable: true,
        is_newest: true,
        is_store_lost: true,
        since: RunSince::Nothing,
    };

    fn decide(facts: QueueFacts) -> (QueueAction, bool) {
        let QueueChoice { action, rescues } = facts.decide();
        (action, rescues)
    }

    #[test]
    fn after_a_lost_store_no_write_of_the_old_queue_is_given_up() {
        assert_eq!(decide(LOST_STORE), (Replace, true));
        assert_eq!(decide(QueueFacts { since: RunSince::OtherCollections, ..LOST_STORE }), (Replace, true));
        assert_eq!(decide(QueueFacts { is_replaceable: false, ..LOST_STORE }), (Keep, false));
        assert_eq!(decide(QueueFacts { wish: OldQueueUse::Untouched, ..LOST_STORE }), (Fill, true));
        // an interrupted restore may have moved it aside
        assert_eq!(decide(QueueFacts { content: QueueContent::Nothing, ..LOST_STORE }), (Fill, true));
    }

    #[test]
    fn a_queue_that_may_be_in_use_is_replaced_only_on_request() {
        for facts in [
            QueueFacts { is_store_lost: false, ..LOST_STORE },
            QueueFacts { is_newest: false, ..LOST_STORE },
            QueueFacts { since: RunSince::SameCollections, ..LOST_STORE },
        ] {
            assert_eq!(decide(facts).0, Fill, "{facts:?}");
            assert_eq!(decide(QueueFacts { wish: OldQueueUse::MoveAside, ..facts }), (Replace, facts.is_newest));
        }
    }

    #[test]
    fn a_broker_is_kept_only_if_it_fits_the_keys() {
        let broker = QueueFacts { is_replaceable: false, ..LOST_STORE };
        assert_eq!(decide(QueueFacts { content: QueueContent::Other, ..broker }).0, Fill);
        assert_eq!(decide(QueueFacts { since: RunSince::OtherCollections, ..broker }).0, Fill);
    }
}
