//! Whether watchers received what the API promises: ordered, unique, atomic, complete, resumable, with the right previous pairs.

use anyhow::{Context, Result, bail, ensure};

use super::log::{Event, Log, Pair};
use super::op::{Key, Moment};

/// One event, as one answer of a watch had it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReceivedEvent {
    /// The revision that made it.
    pub revision: i64,
    /// What it changed.
    pub event: Event,
    /// The pair before it, where the watcher asked for that and the store still had it.
    pub before: Option<Pair>,
    /// What the server calls a creation.
    pub is_create: bool,
}

/// One answer of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// When it came.
    pub at: Moment,
    /// The revision in its header.
    pub revision: i64,
    /// What it tells; nothing, in a notification of progress.
    pub events: Vec<ReceivedEvent>,
}

/// One watch, from its creation to its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stream {
    /// For messages: at whom, by whom.
    pub name: String,
    /// The one key it wants; `None` for all.
    pub key: Option<Key>,
    /// The first revision it wants.
    pub from: i64,
    /// It wants the pairs before.
    pub wants_before: bool,
    /// History was compacted while it ran: a pair before may be missing, never wrong.
    pub compacting: bool,
    /// When it ended because the history it wants is gone: the oldest revision that is left.
    pub compacted: Option<i64>,
    /// Every answer, in order.
    pub responses: Vec<Response>,
}

impl Stream {
    /// What it received, by revision.
    pub fn by_revision(&self) -> Vec<(i64, Vec<Event>)> {
        let mut describe: Vec<(i64, Vec<Event>)> = Vec::new();
        for received in self.received() {
            match describe.last_mut() {
                Some((revision, events)) if *revision == received.revision => events.push(received.event),
                _ => describe.push((received.revision, vec![received.event])),
            }
        }
        describe
    }

    /// The first revision that the next stream of the same watcher must ask for, when this one has ended.
    pub fn resumes_at(&self) -> i64 {
        self.received().map(|received| received.revision + 1).fold(self.from, i64::max)
    }

    fn received(&self) -> impl Iterator<Item = &ReceivedEvent> {
        self.responses.iter().flat_map(|response| &response.events)
    }

    fn wants(&self, event: &Event) -> bool {
        self.key.is_none_or(|key| key == event.key)
    }

    /// What can be seen without knowing the history.
    fn check_alone(&self) -> Result<()> {
        let mut newest = self.from - 1;
        // A notification of progress promises that nothing up to its revision is still to come.
        let mut promised = self.from - 1;
        for response in &self.responses {
            let mut keys_of_revision: Vec<Key> = Vec::new();
            for (at, received) in response.events.iter().enumerate() {
                let revision = received.revision;
                ensure!(revision >= self.from, "revision {revision} comes, but {} was asked for", self.from);
                ensure!(self.wants(&received.event), "key {} comes, but was not asked for", received.event.key);
                if at > 0 && revision < newest {
                    bail!("not ordered: revision {revision} comes after {newest}");
                }
                if at == 0 || revision > newest {
                    ensure!(revision > newest, "not ordered, not unique or not atomic: {revision} after {newest}");
                    keys_of_revision.clear();
                }
                ensure!(
                    !keys_of_revision.contains(&received.event.key),
                    "not unique: key {} comes twice in revision {revision}",
                    received.event.key
                );
                ensure!(revision > promised, "revision {revision} comes after progress to {promised} was reported");
                keys_of_revision.push(received.event.key);
                newest = revision;
            }
            // A notification of progress may lag behind what was delivered, and says less then.
            ensure!(
                response.events.is_empty() || response.revision >= newest,
                "an answer's header says {}, but it tells of revision {newest}",
                response.revision
            );
            if response.events.is_empty() {
                promised = promised.max(response.revision);
            }
        }
        Ok(())
    }

    /// What needs the history.
    fn check_against(&self, log: &Log) -> Result<()> {
        let last_event = self.received().last().map_or(self.from - 1, |received| received.revision);
        let progress = self.responses.iter().filter(|response| response.events.is_empty());
        let complete_to = progress.map(|response| response.revision).fold(last_event, i64::max);
        let mut describe = self.by_revision().into_iter().peekable();
        for revision in self.from.max(2)..=complete_to.min(log.newest()) {
            let wanted: Vec<Event> = log.events(revision).iter().copied().filter(|event| self.wants(event)).collect();
            if wanted.is_empty() {
                continue;
            }
            let received = describe.next_if(|(at, _)| *at == revision);
            let Some((_, received)) = received else {
                bail!("not complete: revision {revision} is missing, which changed {wanted:?}");
            };
            ensure!(received == wanted, "revision {revision} told {received:?}, but it changed {wanted:?}");
        }
        if let Some((revision, events)) = describe.next() {
            bail!("revision {revision} delivered {events:?}, which the history does not have");
        }
        for received in self.received() {
            let before = log.at(received.event.key, received.revision - 1);
            let key = received.event.key;
            let revision = received.revision;
            if received.event.now.is_some() {
                ensure!(received.is_create == before.is_none(), "key {key}, revision {revision}: is-create is wrong");
            }
            if self.wants_before {
                ensure!(
                    received.before == before || (self.compacting && received.before.is_none()),
                    "key {key}, revision {revision}: the pair before is told as {:?}, but was {before:?}",
                    received.before
                );
            }
        }
        Ok(())
    }
}

/// Checks what each stream shows by itself.
///
/// # Errors
/// The first violated guarantee.
pub(super) fn check_each(streams: &[Stream]) -> Result<()> {
    streams.iter().try_for_each(|stream| stream.check_alone().with_context(|| stream.name.clone()))
}

/// Checks each stream against the history.
///
/// # Errors
/// The first violated guarantee.
pub(super) fn check_against(streams: &[Stream], log: &Log) -> Result<()> {
    streams.iter().try_for_each(|stream| stream.check_against(log).with_context(|| stream.name.clone()))
}
