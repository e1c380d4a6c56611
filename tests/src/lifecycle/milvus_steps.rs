//! What Milvus does to its keys and objects, and what goes wrong in its bucket.

use anyhow::Result;

use super::model::{LogKind, Object, Segment, State};
use super::steps::choose;
use super::world::World;
use crate::small_milvus::{DROPPED, FLUSHED, GROWING};

/// Values of `etcd.rootPath`.
const ROOTS: [&str; 3] = ["by-dev", "by-dev", "prod/milvus"];

/// The least number of objects in a large segment.
const MANY_OBJECTS: usize = 220;

/// What happens to the last object of a flush.
#[derive(Clone, Copy)]
pub(super) enum Upload {
    Complete,
    Missing,
    Short,
}

impl World {
    pub(super) fn create_collection(&mut self, choice: usize) -> Result<()> {
        let mut state = self.model.current().clone();
        self.add_collection(&mut state, choice);
        self.commit(state)
    }

    pub(super) fn drop_collection(&mut self, choice: usize) -> Result<()> {
        let mut state = self.model.current().clone();
        let Some(id) = choose(state.collections.clone(), choice) else { return Ok(()) };

        state.collections.remove(&id);
        for segment in state.segments.values_mut().filter(|segment| segment.collection == id) {
            segment.state = DROPPED;
        }
        self.commit(state)
    }

    /// Adds an insert log to a growing segment, usually a new one.
    pub(super) fn insert(&mut self, choice: usize) -> Result<()> {
        let mut state = self.model.current().clone();
        let id = match choose(state.segments_in(GROWING), choice) {
            Some(id) if choice % 4 == 3 => id,
            _ => self.add_segment(&mut state, choice),
        };
        self.add_object(&mut state, id, LogKind::Insert, Upload::Complete)?;
        self.commit(state)
    }

    /// Finishes a growing segment, first one that a restore has made growing again: its statistics then get a name that
    /// had other bytes before.
    pub(super) fn flush(&mut self, choice: usize, upload: Upload) -> Result<()> {
        let mut state = self.model.current().clone();
        let growing = state.segments_in(GROWING);
        let again = growing.iter().copied().find(|id| self.model.was_flushed(*id));
        let id = again.or(choose(growing, choice)).unwrap_or_else(|| self.add_segment(&mut state, choice));
        self.finish_segment(&mut state, id, upload)?;
        self.commit(state)
    }

    /// Flushes a new segment with so many objects that a record cannot name them all.
    pub(super) fn flush_many(&mut self, choice: usize) -> Result<()> {
        let mut state = self.model.current().clone();
        let id = self.add_segment(&mut state, choice);
        for _ in 0..MANY_OBJECTS + choice {
            self.add_object(&mut state, id, LogKind::Insert, Upload::Complete)?;
        }
        self.finish_segment(&mut state, id, Upload::Complete)?;
        self.commit(state)
    }

    pub(super) fn delete_rows(&mut self, choice: usize) -> Result<()> {
        let mut state = self.model.current().clone();
        let Some(id) = choose(state.segments_in(FLUSHED), choice) else { return Ok(()) };
        self.add_object(&mut state, id, LogKind::Delta, Upload::Complete)?;
        self.commit(state)
    }

    /// Replaces up to two flushed segments of a collection by a new one.
    pub(super) fn compact_segments(&mut self, choice: usize) -> Result<()> {
        let mut state = self.model.current().clone();
        let Some(first) = choose(state.segments_in(FLUSHED), choice) else { return Ok(()) };
        let collection = state.segments[&first].collection;

        let later = state.segments.range_mut(first..).map(|(_, segment)| segment);
        for segment in later.filter(|segment| segment.collection == collection && segment.state == FLUSHED).take(2) {
            segment.state = DROPPED;
        }
        let id = self.model.next_id();
        state.segments.insert(id, Segment { collection, state: GROWING, objects: Vec::new() });
        self.finish_segment(&mut state, id, Upload::Complete)?;
        self.commit(state)
    }

    /// Deletes the objects of dropped segments, and then, unless it is interrupted, their keys.
    pub(super) fn collect_garbage(&mut self, choice: usize) -> Result<()> {
        let mut state = self.model.current().clone();
        let dropped = state.segments_in(DROPPED);
        // a transaction has at most 128 operations
        for segment in dropped.iter().take(20).filter_map(|id| state.segments.remove(id)) {
            segment.objects.iter().for_each(|object| self.remove_object(object));
        }
        if dropped.is_empty() || choice % 3 == 2 { Ok(()) } else { self.commit(state) }
    }

    pub(super) fn lose_object(&mut self, choice: usize) {
        if let Some(object) = choose(self.model.current().required_objects(), choice).cloned() {
            self.remove_object(&object);
        }
    }

    pub(super) fn shorten_object(&mut self, choice: usize) -> Result<()> {
        let Some(object) = choose(self.model.current().required_objects(), choice).cloned() else { return Ok(()) };
        self.model.note_removed(&object);
        self.source.write_object(&object, if choice < 60 { 0 } else { object.len / 2 })
    }

    /// Writes statistics again under their name, with another length that the metadata then has.
    pub(super) fn rewrite_object(&mut self, choice: usize) -> Result<()> {
        let mut state = self.model.current().clone();
        let flushed = state.segments.values_mut().filter(|segment| segment.state == FLUSHED);
        let objects = flushed.flat_map(|segment| &mut segment.objects);
        let statistics = objects.filter(|object| object.kind == LogKind::Statistics);
        let Some(object) = choose(statistics, choice) else { return Ok(()) };

        *object = self.model.rewritten(object);
        self.source.write_object(object, object.len)?;
        self.commit(state)
    }

    /// Late objects arrive, and lost or short ones are put back.
    pub(super) fn return_objects(&mut self) -> Result<()> {
        let unavailable = self.unavailable_objects(self.model.current());
        unavailable.iter().try_for_each(|object| self.source.write_object(object, object.len))
    }

    /// The required objects that Milvus's bucket does not have with the right bytes.
    pub(super) fn unavailable_objects<'a>(&self, state: &'a State) -> Vec<&'a Object> {
        let is_available = |object: &Object| {
            self.source.read_object(&object.name).is_some_and(|bytes| self.model.accepts(object, &bytes))
        };
        state.required_objects().filter(|object| !is_available(object)).collect()
    }

    fn remove_object(&mut self, object: &Object) {
        self.model.note_removed(object);
        self.source.delete_object(&object.name);
    }

    /// Adds a collection. The first one starts Milvus.
    fn add_collection(&mut self, state: &mut State, choice: usize) -> u64 {
        let id = self.model.next_id();
        state.root.get_or_insert(ROOTS[choice % ROOTS.len()]);
        state.collections.insert(id);
        id
    }

    fn add_segment(&mut self, state: &mut State, choice: usize) -> u64 {
        let collection =
            choose(state.collections.clone(), choice).unwrap_or_else(|| self.add_collection(state, choice));
        let id = self.model.next_id();
        state.segments.insert(id, Segment { collection, state: GROWING, objects: Vec::new() });
        id
    }

    fn finish_segment(&mut self, state: &mut State, id: u64, upload: Upload) -> Result<()> {
        self.add_object(state, id, LogKind::Insert, Upload::Complete)?;
        self.add_object(state, id, LogKind::Statistics, upload)?;
        state.segments.entry(id).and_modify(|segment| segment.state = FLUSHED);
        Ok(())
    }

    fn add_object(&mut self, state: &mut State, id: u64, kind: LogKind, upload: Upload) -> Result<()> {
        let object = self.model.new_object(kind, state.segments[&id].collection, id);
        match upload {
            Upload::Complete => self.source.write_object(&object, object.len)?,
            Upload::Short => self.source.write_object(&object, object.len / 2)?,
            Upload::Missing => self.source.delete_object(&object.name),
        }
        state.segments.entry(id).and_modify(|segment| segment.objects.push(object));
        Ok(())
    }

    /// Writes the keys of a new state.
    pub(super) fn commit(&mut self, mut state: State) -> Result<()> {
        state.write_id = self.model.next_id();
        state.lineage.push(state.write_id);
        state.needs_login = self.source.needs_login;
        if let (None, Some(queue)) = (state.checkpoint, &self.queue) {
            state.checkpoint = Some(queue.tick()?);
        }
        // A restore has moved the checkpoints into its queue, and a new collection begins in that queue too.
        let rebuilt_from = self.queue.as_ref().and_then(|queue| queue.rebuilt_from);
        let list_keys = |state: &State| {
            let moved = rebuilt_from.filter(|first| state.checkpoint.is_some_and(|own| own.time < first.time));
            State { checkpoint: moved.or(state.checkpoint), ..state.clone() }.keys_with_checkpoints()
        };
        state.revision = self.source.write(&list_keys(self.model.current()), &list_keys(&state))?;
        self.shell.record(format!("# the source is at revision {}", state.revision));
        self.model.push(state);
        Ok(())
    }
}
