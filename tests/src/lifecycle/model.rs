//! The true keys and objects of every revision. No I/O, and no code of the program.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_test_support::milvus_keys::{DROPPED, FLUSHED, GROWING, SegmentPath, collection, encode_logs};
use eyrie_test_support::protobuf::Message;

/// Keys with their values.
pub(super) type Keys = BTreeMap<String, Vec<u8>>;

/// Length of an object when it is first written: longer than its text.
const OBJECT_LEN: usize = 64;
/// An object begins and ends as a Parquet file does, so that its format shows whether it is cut off.
const MAGIC: &str = "PAR1";
/// Milvus writes the merged statistics of a segment under this ID, so a second flush reuses the name.
const MERGED_STATISTICS_ID: u64 = 1;
/// The physical channel of all collections.
pub(super) const CHANNEL: &str = "by-dev-rootcoord-dml_0";
pub(super) const PARTITION: u64 = 2;
/// Inserts go to a segment whose key Milvus has not saved yet. Its ID is this number plus the ID of the collection.
pub(super) const UNSAVED_SEGMENTS: u64 = 1_000_000;
const FIELD: u64 = 100;

/// The kind of a segment's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogKind {
    Insert,
    Statistics,
    Delta,
}

/// An object that a segment references.
#[derive(Debug, Clone)]
pub(super) struct Object {
    pub(super) name: String,
    /// Different for each content that was ever written.
    pub(super) version: u64,
    pub(super) len: usize,
    pub(super) kind: LogKind,
    log_id: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Segment {
    pub(super) collection: u64,
    pub(super) state: u64,
    pub(super) objects: Vec<Object>,
}

/// The position in the queue up to which Milvus has flushed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checkpoint {
    pub(super) id: u64,
    /// A hybrid timestamp.
    pub(super) time: u64,
}

/// The source at one revision.
#[derive(Debug, Clone, Default)]
pub(super) struct State {
    pub(super) revision: i64,
    /// Milvus's `etcd.rootPath`; `None` before its first write.
    pub(super) root: Option<&'static str>,
    pub(super) collections: BTreeSet<u64>,
    pub(super) segments: BTreeMap<u64, Segment>,
    /// The value of a key that every write changes, so that no two states have the same keys; 0 without that key.
    pub(super) write_id: u64,
    /// The values that this key has had in the history that leads to this state, the present one included.
    pub(super) lineage: Vec<u64>,
    /// Whether the revision was written with authentication enabled.
    pub(super) needs_login: bool,
    /// The checkpoint of all collections, if the history has a queue.
    pub(super) checkpoint: Option<Checkpoint>,
}

/// Every state that the source has had.
#[derive(Default)]
pub(super) struct Model {
    /// In the order of time; the last one is the present.
    states: Vec<State>,
    last_id: u64,
    /// Versions that a restore has returned.
    archived: BTreeSet<u64>,
    /// Versions that no backup can tell from others of the same name.
    ambiguous: BTreeSet<u64>,
    /// Versions that Milvus's bucket has lost at some time.
    removed: BTreeSet<u64>,
    /// The store was put back to a snapshot. A real Milvus may then use any ID again.
    pub(super) was_set_back: bool,
}

/// Whether the model knows a key. The others are those that a restore adds or rewrites.
pub(super) fn is_modeled(key: &str) -> bool {
    let is_unsaved = |id: &str| id.parse::<u64>().is_ok_and(|id| id > UNSAVED_SEGMENTS);
    let is_of_replay = key.contains("/datacoord-meta/s/") && key.rsplit('/').next().is_some_and(is_unsaved);
    key != "__eyrie/restore-receipt" && !is_of_replay && !key.contains("/channel-cp/") && !key.contains("/kv/gid/")
}

impl Object {
    /// The content without its padding.
    pub(super) fn text(&self) -> String {
        format!("{} version {}", self.name, self.version)
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        format!("{MAGIC}{:<len$}{MAGIC}", self.text(), len = self.len - 2 * MAGIC.len()).into_bytes()
    }
}

impl State {
    /// The objects without which a restore is incomplete: those of segments that are not dropped.
    pub(super) fn required_objects(&self) -> impl Iterator<Item = &Object> {
        self.segments.values().filter(|segment| segment.state != DROPPED).flat_map(|segment| &segment.objects)
    }

    /// Whether it is the other state, or a later one of the same history.
    pub(super) fn follows(&self, other: &State) -> bool {
        self.lineage.starts_with(&other.lineage)
    }

    /// The IDs of the segments in this state.
    pub(super) fn segments_in(&self, state: u64) -> Vec<u64> {
        self.segments.iter().filter(|(_, segment)| segment.state == state).map(|(id, _)| *id).collect()
    }

    pub(super) fn keys(&self) -> Keys {
        let Some(root) = self.root else { return Keys::new() };
        // the queue has the messages of the releases before the streaming service
        let version = if self.checkpoint.is_some() { "2.3.5" } else { "2.6.22" };
        let mut pairs = vec![("session/version".to_owned(), version.into())];
        pairs.extend(self.collections.iter().map(|id| collection(*id, &format!("birds_{id}"))));
        if self.checkpoint.is_some() {
            // a restore replays no insert into a partition that does not exist
            let partition = |id| Message::default().number(1, PARTITION).bytes(2, "_default").number(4, id).0;
            let name = |id| format!("root-coord/partitions/{id}/{PARTITION}");
            pairs.extend(self.collections.iter().map(|id| (name(*id), partition(*id))));
        }
        pairs.extend(self.segments.iter().flat_map(|(id, segment)| segment.keys(*id)));

        let mut keys: Keys = pairs.into_iter().map(|(key, value)| (format!("{root}/meta/{key}"), value)).collect();
        keys.insert("write-id".into(), self.write_id.to_string().into_bytes());
        keys
    }

    /// The same with the checkpoints. A restore rewrites those, so no check compares them.
    pub(super) fn keys_with_checkpoints(&self) -> Keys {
        let mut keys = self.keys();
        if let (Some(root), Some(Checkpoint { id, time })) = (self.root, self.checkpoint) {
            let position = Message::default().bytes(1, CHANNEL).bytes(2, id.to_le_bytes()).number(4, time).0;
            let name = |collection| format!("{root}/meta/datacoord-meta/channel-cp/{CHANNEL}_{collection}v0");
            keys.extend(self.collections.iter().map(|collection| (name(collection), position.clone())));
        }
        keys
    }

    /// This state without the dropped segments that `keys` lacks: a restore for Milvus may leave those out.
    pub(super) fn without_omitted_segments(&self, keys: &Keys) -> State {
        let mut state = self.clone();
        state.segments.retain(|id, segment| {
            let suffix = format!("/datacoord-meta/s/{}/{PARTITION}/{id}", segment.collection);
            segment.state != DROPPED || keys.keys().any(|key| key.ends_with(&suffix))
        });
        state
    }
}

impl Segment {
    fn keys(&self, id: u64) -> Vec<(String, Vec<u8>)> {
        let path = SegmentPath { collection: self.collection, partition: PARTITION, segment: id };
        let shard = format!("{CHANNEL}_{}v0", self.collection);
        let mut keys = vec![(path.info_key(), path.encode_info(&shard, 10, self.state).0)];

        let folders = [(LogKind::Insert, "binlog"), (LogKind::Statistics, "statslog"), (LogKind::Delta, "deltalog")];
        for (kind, folder) in folders {
            let field = if kind == LogKind::Delta { 0 } else { FIELD };
            let objects: Vec<&Object> = self.objects.iter().filter(|object| object.kind == kind).collect();
            let logs = objects.iter().map(|object| {
                // a size in memory that differs from `log_size` makes that the size of the object
                Message::default().number(1, 10).number(5, object.len as u64).number(6, object.log_id).number(7, 4096)
            });
            if !objects.is_empty() {
                keys.push((format!("datacoord-meta/{folder}/{path}/{field}"), encode_logs(field, logs)));
            }
        }
        keys
    }
}

impl Model {
    /// The present state.
    pub(super) fn current(&self) -> &State {
        self.states.last().expect("a history begins with an empty state")
    }

    pub(super) fn push(&mut self, state: State) {
        self.states.push(state);
    }

    pub(super) fn count_states(&self) -> usize {
        self.states.len()
    }

    /// The state that had these keys at this revision. Unless they are verbatim, they may lack dropped segments.
    pub(super) fn find(&self, revision: i64, keys: &Keys, is_verbatim: bool) -> Option<&State> {
        let expect =
            |state: &State| if is_verbatim { state.keys() } else { state.without_omitted_segments(keys).keys() };
        self.states.iter().find(|state| state.revision == revision && expect(state) == *keys)
    }

    /// Whether the segment was flushed at any time, also before a restore.
    pub(super) fn was_flushed(&self, id: u64) -> bool {
        self.states.iter().any(|state| state.segments.get(&id).is_some_and(|segment| segment.state == FLUSHED))
    }

    /// Whether this revision had a growing segment that was flushed later.
    pub(super) fn is_before_flush(&self, revision: i64) -> bool {
        let states = self.states.iter().filter(|state| state.revision == revision);
        states.flat_map(|state| state.segments_in(GROWING)).any(|id| self.was_flushed(id))
    }

    /// A number that was not used before, also not before a restore.
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id + MERGED_STATISTICS_ID
    }

    /// A new object for a segment of a collection.
    pub(super) fn new_object(&mut self, kind: LogKind, collection: u64, segment: u64) -> Object {
        let version = self.next_id();
        let log_id = if kind == LogKind::Statistics { MERGED_STATISTICS_ID } else { version };
        let path = format!("{collection}/{PARTITION}/{segment}");
        let name = match kind {
            LogKind::Insert => format!("insert_log/{path}/{FIELD}/{log_id}"),
            LogKind::Statistics => format!("stats_log/{path}/{FIELD}/{log_id}"),
            LogKind::Delta => format!("delta_log/{path}/{log_id}"),
        };
        Object { name, version, len: OBJECT_LEN, kind, log_id }
    }

    /// Another content for the name of `object`, with a length that no content of that name has had.
    pub(super) fn rewritten(&mut self, object: &Object) -> Object {
        self.note_removed(object);
        let version = self.next_id();
        Object { version, len: OBJECT_LEN + version as usize, ..object.clone() }
    }

    /// Whether these bytes are right for the object.
    pub(super) fn accepts(&self, object: &Object, bytes: &[u8]) -> bool {
        let is_other_version =
            bytes.starts_with(format!("{MAGIC}{}", object.name).as_bytes()) && bytes.ends_with(MAGIC.as_bytes());
        bytes == object.bytes() || (is_other_version && self.ambiguous.contains(&object.version))
    }

    pub(super) fn note_archived(&mut self, state: &State) {
        self.archived.extend(state.required_objects().map(|object| object.version));
    }

    pub(super) fn note_ambiguous(&mut self, object: &Object) {
        self.ambiguous.insert(object.version);
    }

    pub(super) fn note_removed(&mut self, object: &Object) {
        self.removed.insert(object.version);
    }

    /// Whether a backup may be unable to tell that its copy of the object is the right one: Milvus may reuse the name,
    /// and the bucket had nothing to compare with.
    pub(super) fn may_be_unconfirmed(&self, object: &Object) -> bool {
        let was_removed = self.removed.contains(&object.version) || self.ambiguous.contains(&object.version);
        was_removed && (object.kind == LogKind::Statistics || self.was_set_back)
    }

    /// The source is replaced under a backup that may still be copying: it can read a name that was reused meanwhile.
    pub(super) fn note_unfinished_copies(&mut self) {
        let versions = self.states.iter().flat_map(State::required_objects).map(|object| object.version);
        self.ambiguous.extend(versions.filter(|version| !self.archived.contains(version)));
    }

    /// Whether the program may see a large loss in the present state: most collections of an earlier one are gone.
    pub(super) fn may_have_large_loss(&self) -> bool {
        Self::is_after_large_loss(self.current(), &self.states)
    }

    /// Whether that was so at any time. The archive shows a loss until a later state is backed up.
    pub(super) fn has_had_large_loss(&self) -> bool {
        self.states.iter().enumerate().any(|(count, state)| Self::is_after_large_loss(state, &self.states[..count]))
    }

    fn is_after_large_loss(state: &State, earlier: &[State]) -> bool {
        let now = &state.collections;
        earlier.iter().any(|earlier| {
            let had = &earlier.collections;
            had.len() > 2 * now.len()
                || (!had.is_empty() && had.is_disjoint(now))
                || (state.root.is_none() && earlier.root.is_some())
        })
    }
}
