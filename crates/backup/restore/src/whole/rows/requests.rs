//! Turns the messages of the row log into the requests that took effect, and selects those that the keys lack.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use eyrie_archive::findings::RowWarning;
use eyrie_archive::rows::millis_of;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_formats::wal::{Body, LaterChanges, LogMessage, Request, Transactions};
use eyrie_milvus_formats::{Doubts, QueueKind};
use eyrie_milvus_queues::{Message, compare_ids};

use super::ArchivedRows;
use super::files::Origin;
use super::reader::LogPart;

/// Reads the messages of one [`ArchivedRows`] once, in their order.
#[derive(Default)]
pub(super) struct Requests {
    channels: BTreeMap<String, ChannelState>,
    /// The origin of the last message.
    origin: Origin,
    /// What it has passed over so far.
    pub(super) left_out: LeftOut,
}

#[derive(Default)]
struct ChannelState {
    last_id: Option<Bytes>,
    newest: HybridTs,
    transactions: Transactions<Message>,
}

/// Messages that are not replayed, although the user may expect it.
#[derive(Debug, Default)]
pub(crate) struct LeftOut {
    /// Rows for a collection, partition or field that was created after the revision.
    pub(crate) later_rows: BTreeMap<CollectionId, u64>,
    /// Changes after the revision, and the writes that depend on them.
    pub(crate) changes: LaterChanges,
    /// The collections with inserts that the queue has twice. They are replayed once.
    pub(super) resent: BTreeSet<CollectionId>,
    /// The collections with a message that is not understood, whether that is left out or not.
    pub(crate) doubts: Doubts,
    unreadable: u64,
    /// Commits whose transaction began in a file that is not there.
    broken: u64,
}

impl Requests {
    /// Takes the next part, and returns the requests that it completes, each with its physical channel.
    pub(super) fn push_part(&mut self, rows: &ArchivedRows, part: LogPart) -> Vec<(String, Request<Message>)> {
        let LogPart { origin, messages, .. } = part;
        let requests = messages.into_iter().filter_map(|(channel, message)| {
            self.push(rows, origin, &channel, message).map(|request| (channel, request))
        });
        requests.collect()
    }

    /// Takes the next message of a physical channel, and returns the request that it completes, unless that is left out.
    pub(super) fn push(
        &mut self,
        rows: &ArchivedRows,
        origin: Origin,
        channel: &str,
        message: Message,
    ) -> Option<Request<Message>> {
        // after a gap, IDs may begin again
        if std::mem::replace(&mut self.origin, origin) == Origin::BeforeGap && origin != Origin::BeforeGap {
            self.channels.clear();
        }
        let state = self.channels.entry(channel.to_owned()).or_default();
        if rows.is_streaming && state.is_repeated(&rows.read_kinds, &message) {
            return None;
        }
        let decoded = message.decode();
        if state.transactions.is_resent(&decoded) {
            if let Body::Insert(insert) = decoded.body
                && rows.replay.accepts(channel, &decoded)
            {
                self.left_out.resent.insert(insert.path.collection);
            }
            return None;
        }
        let request = state.transactions.push(&decoded, message.clone())?;
        if rows.seam.as_ref().is_some_and(|seam| !seam.takes(origin, channel, request.time)) {
            return None;
        }

        if !request.is_whole {
            let is_wanted = rows.replay.may_lack(channel, request.time);
            self.left_out.broken += u64::from(is_wanted && decoded.body == Body::Commit);
            return None;
        }
        self.left_out.unreadable += u64::from(decoded.body == Body::Unreadable);
        for (decoded, stored) in decode_all(&request).zip(&request.messages) {
            self.left_out.doubts.add_message(&rows.replay, channel, &decoded, &stored.properties);
        }

        self.left_out.changes.observe(&rows.replay, channel, &decoded, &message.properties);

        // The delete of an upsert must not be replayed without its insert.
        let is_later = millis_of(request.time) >= rows.revision_ms && request.time <= rows.cut;
        if is_later && decode_all(&request).any(|one| rows.replay.is_beyond_keys(&one)) {
            decode_all(&request).for_each(|one| self.left_out.count_later(&one));
            return None;
        }

        // This comes last: a change is applied only for the sake of writes that can be replayed.
        let changes = &mut self.left_out.changes;
        let ended = decode_all(&request).filter(|message| changes.leave_out(&rows.replay, channel, message)).count();
        (ended == 0).then_some(request)
    }
}

impl ChannelState {
    /// The release 0.2.0 has repeated the last message of each channel in every part.
    fn is_repeated(&mut self, kinds: &BTreeSet<QueueKind>, message: &Message) -> bool {
        let time = message.decode().time;
        let is_new =
            |last: &Bytes| kinds.iter().any(|kind| compare_ids(*kind, &message.id, last) == Some(Ordering::Greater));
        // after a switch of the queue, IDs begin again
        if time <= self.newest && !self.last_id.as_ref().is_none_or(is_new) {
            return true;
        }
        self.newest = self.newest.max(time);
        self.last_id = Some(Bytes::copy_from_slice(&message.id));
        false
    }
}

impl LeftOut {
    /// The warnings about messages that could not be used.
    pub(crate) fn list_unusable(&self) -> Vec<RowWarning> {
        let undecodable = (self.unreadable > 0).then_some(RowWarning::Undecodable(self.unreadable));
        let broken = (self.broken > 0).then_some(RowWarning::BrokenRequests(self.broken));
        undecodable.into_iter().chain(broken).collect()
    }

    fn count_later(&mut self, message: &LogMessage<'_>) {
        if let Body::Insert(rows) = message.body {
            *self.later_rows.entry(rows.path.collection).or_default() += rows.count;
        }
    }
}

/// The messages of a request, each with the time at which it takes effect.
pub(crate) fn decode_all(request: &Request<Message>) -> impl Iterator<Item = LogMessage<'_>> {
    request.messages.iter().map(|message| LogMessage { time: request.time, ..message.decode() })
}
