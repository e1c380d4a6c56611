//! Assembles watch events into complete revisions: joins fragments, drops duplicates and detects gaps.

use eyrie_api::mvccpb::event::EventType;
use eyrie_api::mvccpb::{self};
use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_basics::UnixMillis;
use eyrie_state::{LeaseId, Revision};

/// Collects events until a revision is complete. `last` is the last revision that was returned.
#[derive(Debug)]
pub(super) struct Assembler {
    last: Revision,
    open: Option<RevisionChanges>,
}

/// The watch skipped a revision.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Missing {
    pub(super) expected: Revision,
    /// The received revision.
    pub(super) got: Revision,
}

impl Assembler {
    /// Returns revisions after `last`.
    pub(super) fn new(last: Revision) -> Self {
        Self { last, open: None }
    }

    /// The last revision that was returned.
    pub(super) fn last(&self) -> Revision {
        self.last
    }

    /// Processes the events of one response. A revision is complete when a later one follows, or the response is not a
    /// fragment. Skips revisions before `last`, and returns `last` itself as `again`.
    ///
    /// # Errors
    /// A revision is missing. Complete revisions before it are discarded, since the caller needs a new full snapshot
    /// anyway.
    pub(super) fn push(
        &mut self,
        events: Vec<mvccpb::Event>,
        fragment: bool,
        received_at: UnixMillis,
    ) -> Result<Completed, Missing> {
        let mut completed = Completed::default();
        for event in events {
            let Some(kv) = event.kv else { continue };
            let revision = Revision(kv.mod_revision);
            let event = if event.r#type == EventType::Delete as i32 {
                Event::Delete { key: kv.key }
            } else {
                Event::Put {
                    key: kv.key,
                    value: kv.value,
                    create_revision: Revision(kv.create_revision),
                    version: kv.version,
                    lease: LeaseId(kv.lease),
                }
            };
            match &mut self.open {
                Some(open) if open.revision == revision => open.events.push(event),
                _ => {
                    self.close(&mut completed)?;
                    self.open = Some(RevisionChanges { revision, received_at, events: vec![event] });
                }
            }
        }
        if !fragment {
            self.close(&mut completed)?;
        }
        Ok(completed)
    }

    fn close(&mut self, completed: &mut Completed) -> Result<(), Missing> {
        let Some(revised) = self.open.take() else { return Ok(()) };
        if revised.revision == self.last {
            completed.again = Some(revised);
        } else if revised.revision > self.last {
            let expected = Revision(self.last.0 + 1);
            if revised.revision != expected {
                return Err(Missing { expected, got: revised.revision });
            }
            self.last = expected;
            completed.revisions.push(revised);
        }
        Ok(())
    }
}

/// Revisions completed by one response.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Completed {
    /// The last revision that was returned before, received again.
    pub(super) again: Option<RevisionChanges>,
    /// New consecutive revisions.
    pub(super) revisions: Vec<RevisionChanges>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(revision: i64, key: &'static str) -> mvccpb::Event {
        let kv = mvccpb::KeyValue { key: key.into(), mod_revision: revision, create_revision: 1, ..Default::default() };
        mvccpb::Event { r#type: EventType::Put as i32, kv: Some(kv), prev_kv: None }
    }

    fn received(assembler: &mut Assembler, events: Vec<mvccpb::Event>, fragment: bool) -> Vec<(i64, usize)> {
        let completed = assembler.push(events, fragment, UnixMillis(1)).unwrap();
        completed.revisions.iter().map(|revised| (revised.revision.0, revised.events.len())).collect()
    }

    #[test]
    fn a_revision_in_fragments_is_handed_out_once_it_is_whole() {
        let mut assembler = Assembler::new(Revision(4));
        assert_eq!(received(&mut assembler, vec![put(5, "a"), put(6, "a")], true), [(5, 1)]);
        assert_eq!(received(&mut assembler, vec![put(6, "b")], true), []);
        assert_eq!(received(&mut assembler, vec![put(6, "c"), put(7, "a")], false), [(6, 3), (7, 1)]);
    }

    #[test]
    fn old_revisions_are_passed_over_and_the_last_one_is_received_again() {
        let mut assembler = Assembler::new(Revision(4));
        let completed = assembler.push(vec![put(3, "a"), put(4, "a"), put(5, "a")], false, UnixMillis(1)).unwrap();
        assert_eq!(completed.again.map(|revised| revised.revision), Some(Revision(4)));
        assert_eq!(completed.revisions.len(), 1);
    }

    #[test]
    fn a_revision_that_is_left_out_is_named() {
        let mut assembler = Assembler::new(Revision(4));
        let missing = assembler.push(vec![put(5, "a"), put(7, "a")], false, UnixMillis(1)).unwrap_err();
        assert_eq!(missing, Missing { expected: Revision(6), got: Revision(7) });
    }
}
