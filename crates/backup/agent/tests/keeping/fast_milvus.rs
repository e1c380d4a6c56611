//! Simulates a Milvus with one collection: inserts, compactions, and a garbage collector that deletes objects like the
//! real one.
//!
//! From 3.0 on, a segment may be a directory: a manifest lists its files, each change writes the next version, and etcd
//! stores the current one. Segments share long texts, which are deleted once no live segment references them. Snapshots
//! keep segments after these were dropped.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_catalog::Sha256;
use eyrie_milvus_formats::proto::{Binlog, FieldBinlog, SegmentInfo, SnapshotInfo};
use eyrie_object_storage::bucket::Bucket;
use prost::Message;

use crate::common::manifest::Manifest;
use crate::common::sample::now;

/// States of a segment, as numbered by Milvus.
const GROWING: i32 = 2;
const FLUSHED: i32 = 4;
const DROPPED: i32 = 6;
/// State of a complete snapshot.
const COMMITTED: i32 = 2;

/// A deterministic random number generator.
pub(crate) struct Chance(pub u64);

impl Chance {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> Option<T> {
        (!from.is_empty()).then(|| from[self.below(from.len() as u64) as usize])
    }
}

/// The model of a segment: its content, and its progress towards deletion.
#[derive(Clone)]
struct Held {
    state: i32,
    logs: Vec<u64>,
    folder: Option<Folder>,
    /// The segment's objects were collected; its keys may be deleted.
    collected: bool,
}

/// State of a segment with storage version 3.
#[derive(Clone, Default)]
struct Folder {
    /// The current manifest.
    version: u64,
    /// The highest existing manifest: an interrupted change may have left it.
    highest: u64,
    texts: BTreeSet<u64>,
    /// Written on flush, always under the same name.
    filter: Option<u64>,
}

#[derive(Clone, Default)]
struct State {
    segments: BTreeMap<u64, Held>,
    /// The segments of each snapshot, at the time of the snapshot.
    snapshots: BTreeMap<u64, BTreeMap<u64, Held>>,
}

/// The simulation.
pub(crate) struct Milvus {
    pub(crate) bucket: Bucket,
    pub(crate) revision: i64,
    next: u64,
    /// Whether new segments may be directories: releases before 3.0 create none.
    folders: bool,
    state: State,
    pub(crate) history: Vec<RevisionChanges>,
    /// The number of the timeline, incremented by each restore.
    pub(crate) line: u32,
    /// The required objects and their contents, per timeline and revision.
    pub(crate) required: BTreeMap<(u32, i64), BTreeMap<String, Sha256>>,
    /// The state at each revision of the current timeline.
    states: BTreeMap<i64, State>,
    pub(crate) compacted: i64,
    pub(crate) deleted: u64,
    /// Number of manifests written with a version that another timeline also had.
    pub(crate) rewritten: u64,
    manifests: BTreeMap<String, Sha256>,
}

fn put(key: String, value: Vec<u8>) -> Event {
    Event::Put {
        key: key.into(),
        value: value.into(),
        create_revision: eyrie_state::Revision(1),
        version: 1,
        lease: eyrie_state::LeaseId(0),
    }
}

impl Held {
    fn row_file(log: u64) -> String {
        format!("0_{log}.parquet")
    }

    fn manifest(&self) -> Vec<u8> {
        let Some(folder) = &self.folder else { return Vec::new() };
        let rows: Vec<String> = self.logs.iter().map(|log| Self::row_file(*log)).collect();
        let texts: Vec<String> = folder.texts.iter().map(|text| format!("101/_data/{text}.vx")).collect();
        Manifest { rows: &rows, has_filter: folder.filter.is_some(), texts: &texts }.encode()
    }

    /// The objects of a segment with their contents.
    fn objects(&self, segment: u64) -> Vec<(String, Vec<u8>)> {
        let top = format!("files/insert_log/1/2/{segment}");
        let text = |what: &str, number: u64| format!("{what} {number} of segment {segment}").into_bytes();
        let Some(folder) = &self.folder else {
            return self.logs.iter().map(|log| (format!("{top}/100/{log}"), text("log", *log))).collect();
        };
        if folder.version == 0 {
            return Vec::new();
        }
        let rows = self.logs.iter().map(|log| (format!("{top}/_data/{}", Self::row_file(*log)), text("rows", *log)));
        let texts = folder.texts.iter().map(|text| (long_text(*text), format!("long text {text}").into_bytes()));
        let filter = folder.filter.map(|built| (format!("{top}/_stats/bloom_filter.100/1"), text("filter", built)));
        let manifest = (format!("{top}/_metadata/manifest-{}.avro", folder.version), self.manifest());
        rows.chain(texts).chain(filter).chain([manifest]).collect()
    }

    fn manifest_path(&self, segment: u64) -> String {
        let json =
            |folder: &Folder| format!(r#"{{"ver":{},"base_path":"files/insert_log/1/2/{segment}"}}"#, folder.version);
        self.folder.as_ref().map(json).unwrap_or_default()
    }
}

fn long_text(text: u64) -> String {
    format!("files/insert_log/1/2/lobs/101/_data/{text}.vx")
}

fn snapshot_files(id: u64, segments: &BTreeMap<u64, Held>) -> Vec<(String, Vec<u8>)> {
    let file = |segment: &u64| format!("files/snapshots/1/manifests/{id}/{segment}.avro");
    let files = segments.keys().map(|segment| (file(segment), format!("{id}/{segment}").into_bytes()));
    let quoted = |all: Vec<String>| all.iter().map(|one| format!("{one:?}")).collect::<Vec<_>>().join(",");
    let manifests = segments.iter().filter(|(_, held)| held.folder.is_some());
    let manifests = manifests.map(|(segment, held)| {
        format!(r#"{{"segment_id":"{segment}","manifest":{:?}}}"#, held.manifest_path(*segment))
    });
    let json = format!(
        r#"{{"segment_ids":[{}],"manifest_list":[{}],"storagev2_manifest_list":[{}]}}"#,
        quoted(segments.keys().map(u64::to_string).collect()),
        quoted(segments.keys().map(file).collect()),
        manifests.collect::<Vec<_>>().join(",")
    );
    files.chain([(format!("files/snapshots/1/metadata/{id}.json"), json.into_bytes())]).collect()
}

impl State {
    fn is_held(&self, segment: u64) -> bool {
        self.snapshots.values().any(|held| held.contains_key(&segment))
    }

    /// The objects required by live segments and snapshots.
    fn objects(&self) -> Vec<(String, Vec<u8>)> {
        let live = self.segments.iter().filter(|(_, held)| held.state != DROPPED);
        let live = live.flat_map(|(segment, held)| held.objects(*segment));
        let snapshots = self.snapshots.iter().flat_map(|(id, segments)| {
            let held = segments.iter().flat_map(|(segment, held)| held.objects(*segment));
            held.chain(snapshot_files(*id, segments)).collect::<Vec<_>>()
        });
        live.chain(snapshots).collect()
    }
}

impl Milvus {
    pub(crate) fn new(bucket: Bucket, folders: bool) -> Self {
        let mut milvus = Self {
            bucket,
            revision: 1,
            next: 1000,
            folders,
            state: State::default(),
            history: Vec::new(),
            line: 1,
            required: BTreeMap::new(),
            states: BTreeMap::new(),
            compacted: 0,
            deleted: 0,
            rewritten: 0,
            manifests: BTreeMap::new(),
        };
        milvus.something_else(0);
        milvus
    }

    fn something_else(&mut self, byte: u8) {
        self.change(vec![put("another/program".into(), vec![byte; 8])]);
    }

    fn change(&mut self, events: Vec<Event>) {
        self.revision += 1;
        let revision = eyrie_state::Revision(self.revision);
        self.history.push(RevisionChanges { revision, received_at: now(), events });
        let objects = self.state.objects().into_iter().map(|(path, content)| (path, Sha256::of(&content)));
        self.required.insert((self.line, self.revision), objects.collect());
        self.states.insert(self.revision, self.state.clone());
    }

    /// Restores an older revision with its objects, with or without raising the revision.
    pub(crate) async fn restore(&mut self, chance: &mut Chance) {
        let known: Vec<i64> = self.states.keys().copied().collect();
        let to = chance.pick(&known).unwrap();
        self.history.retain(|one| one.revision.0 <= to);
        self.states.retain(|revision, _| *revision <= to);
        self.state = self.states[&to].clone();
        self.line += 1;
        self.revision = to + if chance.below(2) == 0 { 0 } else { 1000 };
        self.compacted = self.revision;
        for (path, content) in self.state.objects() {
            self.bucket.put(&path, content).await.unwrap();
        }
        // a new bucket has no later manifest, so its number is used again
        for folder in self.state.segments.values_mut().filter_map(|held| held.folder.as_mut()) {
            folder.highest = folder.version;
        }
        self.something_else(1);
        for segment in self.of(GROWING, false) {
            self.grow(segment, chance).await;
        }
    }

    /// Upgrades Milvus: from here on segments may be directories.
    pub(crate) fn upgrade(&mut self) {
        self.folders = true;
        self.change(vec![put("by-dev/meta/session/version".into(), b"3.0.1".to_vec())]);
    }

    fn keys(&self, segment: u64) -> Vec<Event> {
        let held = &self.state.segments[&segment];
        let info = SegmentInfo {
            id: segment as i64,
            collection_id: 1,
            partition_id: 2,
            insert_channel: "by-dev-rootcoord-dml_0_1v0".into(),
            num_of_rows: 100,
            state: held.state,
            dropped_at: u64::from(held.state == DROPPED),
            storage_version: if held.folder.is_some() { 3 } else { 0 },
            manifest_path: held.manifest_path(segment),
            ..SegmentInfo::default()
        };
        let logs = held.logs.iter().map(|log| Binlog {
            entries_num: 100,
            log_size: 10,
            log_id: *log as i64,
            ..Binlog::default()
        });
        let field = FieldBinlog { field_id: 100, binlogs: logs.collect(), ..FieldBinlog::default() };
        vec![
            put(format!("by-dev/meta/datacoord-meta/binlog/1/2/{segment}/100"), field.encode_to_vec()),
            put(format!("by-dev/meta/datacoord-meta/s/1/2/{segment}"), info.encode_to_vec()),
        ]
    }

    fn held(&mut self, segment: u64) -> &mut Held {
        self.state.segments.get_mut(&segment).unwrap()
    }

    fn begin(&mut self, state: i32, chance: &mut Chance) -> u64 {
        self.next += 1;
        let folder = (self.folders && chance.below(3) > 0).then(Folder::default);
        self.state.segments.insert(self.next, Held { state, logs: Vec::new(), folder, collected: false });
        self.next
    }

    /// Writes objects first, then the keys that reference them.
    async fn write(&mut self, segment: u64, logs: u64, chance: &mut Chance) {
        for _ in 0..logs {
            self.next += 1;
            let log = self.next;
            self.held(segment).logs.push(log);
        }
        let text = self.next + 1;
        let filter = self.next + 2;
        self.next += 2;
        let crashes = chance.below(4) == 0;
        let has_text = chance.below(2) == 0;
        let held = self.held(segment);
        let flushed = held.state == FLUSHED;
        if let Some(folder) = &mut held.folder {
            folder.highest += 1;
            folder.version = folder.highest;
            if has_text {
                folder.texts.insert(text);
            }
            if flushed {
                folder.filter.get_or_insert(filter);
            }
            if crashes {
                // that manifest never becomes current, and its number is not used again
                let path = format!("files/insert_log/1/2/{segment}/_metadata/manifest-{}.avro", folder.highest);
                folder.highest += 1;
                folder.version = folder.highest;
                self.bucket.put(&path, vec![0; 7]).await.unwrap();
            }
        }
        for (path, content) in self.held(segment).clone().objects(segment) {
            if path.contains("/_metadata/") {
                let hash = Sha256::of(&content);
                let before = self.manifests.insert(path.clone(), hash);
                self.rewritten += u64::from(before.is_some_and(|before| before != hash));
            }
            self.bucket.put(&path, content).await.unwrap();
        }
    }

    fn of(&self, state: i32, collected: bool) -> Vec<u64> {
        let is = |held: &(&u64, &Held)| held.1.state == state && held.1.collected == collected;
        self.state.segments.iter().filter(is).map(|(segment, _)| *segment).collect()
    }

    pub(crate) async fn step(&mut self, chance: &mut Chance) {
        match chance.below(13) {
            // insert rows: a new segment, growing or flushed immediately
            0..=2 => {
                let state = if chance.below(2) == 0 { GROWING } else { FLUSHED };
                let segment = self.begin(state, chance);
                // a new growing segment may have no directory yet
                if state == FLUSHED || chance.below(3) > 0 {
                    self.write(segment, 1 + chance.below(3), chance).await;
                }
                self.change(self.keys(segment));
            }
            // insert into a growing segment, and possibly flush it
            3 | 10 => {
                let Some(segment) = chance.pick(&self.of(GROWING, false)) else { return };
                self.grow(segment, chance).await;
            }
            4..=5 => self.compact(chance).await,
            6..=7 => self.collect(chance).await,
            8 => {
                let Some(segment) = chance.pick(&self.of(DROPPED, true)) else { return };
                self.state.segments.remove(&segment);
                self.change(vec![
                    Event::Delete { key: format!("by-dev/meta/datacoord-meta/s/1/2/{segment}").into() },
                    Event::Delete { key: format!("by-dev/meta/datacoord-meta/binlog/1/2/{segment}/100").into() },
                ]);
            }
            11 => self.collect_long_texts().await,
            12 if self.folders => self.take_or_drop_snapshot(chance).await,
            // an unrelated change
            _ => self.something_else(0),
        }
    }

    async fn grow(&mut self, segment: u64, chance: &mut Chance) {
        if chance.below(2) == 0 {
            self.held(segment).state = FLUSHED;
        }
        self.write(segment, 1, chance).await;
        self.change(self.keys(segment));
    }

    /// Merges some segments in one revision. Their long texts stay in place or are written again.
    async fn compact(&mut self, chance: &mut Chance) {
        let old: Vec<u64> = self.of(FLUSHED, false).into_iter().take(1 + chance.below(3) as usize).collect();
        if old.is_empty() {
            return;
        }
        let new = self.begin(FLUSHED, chance);
        let texts = old.iter().filter_map(|segment| self.state.segments[segment].folder.as_ref());
        let texts: BTreeSet<u64> = texts.flat_map(|folder| folder.texts.clone()).collect();
        if let Some(folder) = self.held(new).folder.as_mut()
            && chance.below(2) == 0
        {
            folder.texts = texts;
        }
        self.write(new, 1 + chance.below(2), chance).await;
        let mut events = self.keys(new);
        for segment in old {
            self.held(segment).state = DROPPED;
            events.extend(self.keys(segment));
        }
        self.change(events);
    }

    /// Collects garbage: first the objects of a dropped segment, later its keys.
    async fn collect(&mut self, chance: &mut Chance) {
        let mut dropped = self.of(DROPPED, false);
        dropped.retain(|segment| !self.state.is_held(*segment));
        let Some(segment) = chance.pick(&dropped) else { return };
        for (path, _) in self.held(segment).clone().objects(segment) {
            if !path.contains("/lobs/") {
                self.bucket.delete(&path).await.unwrap();
                self.deleted += 1;
            }
        }
        self.held(segment).collected = true;
    }

    /// Deletes long texts once no live segment references them, hours before the segments that did.
    async fn collect_long_texts(&mut self) {
        let named = |held: &Held| held.folder.clone().map(|folder| folder.texts).unwrap_or_default();
        let live = self.state.segments.iter().filter(|(_, held)| held.state != DROPPED).map(|(_, held)| named(held));
        let held = self.state.snapshots.values().flat_map(BTreeMap::values).map(named);
        let kept: BTreeSet<u64> = live.chain(held).flatten().collect();
        let dropped = self.state.segments.values().filter(|held| held.state == DROPPED).flat_map(named);
        for text in dropped.filter(|text| !kept.contains(text)).collect::<BTreeSet<_>>() {
            self.bucket.delete(&long_text(text)).await.unwrap();
            self.deleted += 1;
        }
    }

    async fn take_or_drop_snapshot(&mut self, chance: &mut Chance) {
        let known: Vec<u64> = self.state.snapshots.keys().copied().collect();
        if let Some(id) = chance.pick(&known)
            && (known.len() > 1 || chance.below(2) == 0)
        {
            let segments = self.state.snapshots.remove(&id).unwrap();
            // the key is deleted first
            self.change(vec![Event::Delete { key: format!("by-dev/meta/datacoord-meta/snapshot/1/{id}").into() }]);
            for (path, _) in snapshot_files(id, &segments) {
                self.bucket.delete(&path).await.unwrap();
            }
            return;
        }
        self.next += 1;
        let id = self.next;
        let flushed = self.of(FLUSHED, false).into_iter();
        let segments: BTreeMap<u64, Held> =
            flushed.map(|segment| (segment, self.state.segments[&segment].clone())).collect();
        for (path, content) in snapshot_files(id, &segments) {
            self.bucket.put(&path, content).await.unwrap();
        }
        self.state.snapshots.insert(id, segments);
        let location = format!("files/snapshots/1/metadata/{id}.json");
        let info = SnapshotInfo { name: "nightly".into(), id: id as i64, collection_id: 1, location, state: COMMITTED };
        self.change(vec![put(format!("by-dev/meta/datacoord-meta/snapshot/1/{id}"), info.encode_to_vec())]);
    }

    pub(crate) fn keys_at(&self, revision: i64) -> Vec<Event> {
        let mut keys: BTreeMap<Bytes, Event> = BTreeMap::new();
        for event in self.history.iter().filter(|one| one.revision.0 <= revision).flat_map(|one| &one.events) {
            match event {
                Event::Put { .. } => drop(keys.insert(event.key().clone(), event.clone())),
                Event::Delete { key } => drop(keys.remove(key)),
            }
        }
        keys.into_values().collect()
    }
}
