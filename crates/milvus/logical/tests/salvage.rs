//! Salvage from generated buckets: verdicts on segments, and rows imported into a fake Milvus.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use eyrie_milvus_client::Milvus;
use eyrie_milvus_formats::binlog::{self, Descriptor, EventKind, Physical, Values};
use eyrie_milvus_formats::ids::SegmentId;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::salvage::schema::Schema;
use eyrie_milvus_logical::config::{ConfigSources, Settings, read};
use eyrie_milvus_logical::salvage::{
    FoundCollection, FoundSegment, ImportMethod, Pick, Source, Verdict, Wanted, look, plan, read_schema,
    restore_collection,
};
use eyrie_milvus_logical::store::Store;
use eyrie_milvus_logical::{Clients, Error, ErrorKind};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_object_storage::progress::Reporter;
use eyrie_test_support::{assert_says, phrase};
use eyrie_text::ArchiveFlags;
use futures::TryStreamExt;

use crate::fake_milvus::FakeMilvus;

pub(crate) const COLLECTION: i64 = 500;
pub(crate) const PARTITION: i64 = 501;

/// Key and timestamp of a row; all other fields are derived from them.
pub(crate) type Row = (i64, u64);

/// A complete row: key (number or string), timestamp, vector, boolean, note.
pub(crate) type Whole = (Vec<u8>, i64, Vec<u8>, u8, Vec<u8>);

/// Generates segments, with numbers or strings as keys.
#[derive(Clone)]
pub(crate) struct Maker {
    pub(crate) bucket: Bucket,
    pub(crate) texts: bool,
}

fn key_of(key: i64) -> Vec<u8> {
    format!("key {key:04}").into_bytes()
}

fn vector_of((key, at): Row) -> Vec<u8> {
    [key as f32, at as f32, key.wrapping_mul(3) as f32, 0.5].iter().flat_map(|x| x.to_le_bytes()).collect()
}

impl Maker {
    fn new(bucket: &Bucket) -> Maker {
        Maker { bucket: bucket.clone(), texts: false }
    }

    async fn put(&self, key: &str, field: i64, data_type: i32, physical: Physical, values: Values) {
        let kind = if key.starts_with("delta") { EventKind::Delete } else { EventKind::Insert };
        let at =
            Descriptor { collection: COLLECTION, partition: PARTITION, segment: 1, field, from: 1, to: 2, data_type };
        let log = binlog::log(&at, kind, physical, &values).unwrap();
        self.bucket.put(key, Bytes::from(log)).await.unwrap();
    }

    /// Writes a segment; each slice of rows becomes one binlog per field.
    pub(crate) async fn segment(&self, partition: i64, id: i64, batches: &[&[Row]], deletes: &[Row]) {
        for (n, rows) in batches.iter().enumerate() {
            let numbers = |of: fn(&Row) -> i64| Values::Numbers(rows.iter().map(of).collect());
            let key = match self.texts {
                true => (21, Physical::Text, Values::Texts(rows.iter().map(|row| key_of(row.0)).collect())),
                false => (5, Physical::Int64, numbers(|row| row.0)),
            };
            let vectors = Values::Fixed(16, rows.iter().flat_map(|row| vector_of(*row)).collect());
            let truths = Values::Fixed(1, rows.iter().map(|row| u8::from(row.0 % 2 == 0)).collect());
            let notes = Values::Texts(rows.iter().map(|row| format!("{{\"at\":{}}}", row.1).into_bytes()).collect());
            let fields = [
                (0, (5, Physical::Int64, numbers(|row| row.0 ^ ((row.1 as i64) << 32)))),
                (1, (5, Physical::Int64, numbers(|row| row.1 as i64))),
                (100, key),
                (101, (101, Physical::Fixed(16), vectors)),
                (102, (1, Physical::Bool, truths)),
                (103, (23, Physical::Text, notes)),
            ];
            for (field, (data_type, physical, values)) in fields {
                let log = field * 10 + n as i64 + 1;
                let key = format!("insert_log/{COLLECTION}/{partition}/{id}/{field}/{log}");
                self.put(&key, field, data_type, physical, values).await;
            }
        }
        if !batches.is_empty() {
            let key = format!("stats_log/{COLLECTION}/{partition}/{id}/100/1");
            self.bucket.put(&key, Bytes::from_static(b"{}")).await.unwrap();
        }
        if !deletes.is_empty() {
            let line = |(key, at): &Row| match self.texts {
                true => serde_json::json!({ "pk": String::from_utf8(key_of(*key)).unwrap(), "ts": at, "pkType": 21 }),
                false => serde_json::json!({ "pk": key, "ts": at, "pkType": 5 }),
            };
            let lines = Values::Texts(deletes.iter().map(|row| line(row).to_string().into_bytes()).collect());
            let key = format!("delta_log/{COLLECTION}/{partition}/{id}/9");
            self.put(&key, 100, 21, Physical::Text, lines).await;
        }
    }
}

/// A bucket `files` of a lost Milvus, and a running Milvus on the same store or another one.
pub(crate) struct World {
    pub(crate) fake_milvus: FakeMilvus,
    settings: Settings,
    pub(crate) clients: Clients,
    source: Source,
    pub(crate) maker: Maker,
}

pub(crate) async fn world(elsewhere: bool) -> World {
    static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    let n = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let url = |what: &str| BucketUrl::parse(&format!("memory:salvage-{n}-{what}")).unwrap();
    let living = url("living");
    let dead = url(if elsewhere { "dead" } else { "living" });
    let bucket = Bucket::open(&BucketConfig::new(living.clone())).unwrap();
    let (fake_milvus, port) = FakeMilvus::start(&bucket.below("files").unwrap()).await;
    fake_milvus.stores_imports();
    let given = ConfigSources {
        set: vec!["milvus.address=127.0.0.1".into(), format!("milvus.port={port}")],
        ..ConfigSources::default()
    };
    let mut settings = read(&given).unwrap().settings;
    for side in [&mut settings.storage, &mut settings.backup] {
        side.config = BucketConfig::new(living.clone());
        side.root = "files".into();
    }
    let mut old = settings.storage.clone();
    (old.config, old.root) = (BucketConfig::new(dead.clone()), "files/old".into());
    let clients = Clients {
        milvus: Milvus::connect(&settings.milvus).await.unwrap(),
        storage: bucket.below("files").unwrap(),
        store: Store::open(&settings).unwrap(),
    };
    let maker = Maker::new(&Bucket::open(&old.config).unwrap().below(&old.root).unwrap());
    World { fake_milvus, settings, clients, source: Source::over(old).unwrap(), maker }
}

impl World {
    pub(crate) async fn found(&self) -> FoundCollection {
        self.found_by(&Pick::default()).await
    }

    async fn found_by(&self, pick: &Pick) -> FoundCollection {
        look(&self.source, pick, &Reporter::none()).await.unwrap().remove(0)
    }

    /// All objects of the lost Milvus, by key.
    pub(crate) async fn objects(&self) -> BTreeMap<String, Bytes> {
        let mut objects = BTreeMap::new();
        let entries: Vec<_> = self.maker.bucket.list("").try_collect().await.unwrap();
        for entry in entries {
            objects.insert(entry.key.clone(), self.maker.bucket.read(&entry.key).await.unwrap());
        }
        objects
    }

    pub(crate) async fn wanted(&self) -> Wanted {
        Wanted {
            collection: COLLECTION,
            schema: Schema::guess(&self.found().await.seen),
            name: CollectionName::new("", "birds"),
            segments: None,
            accept_damage: false,
            memory: None,
        }
    }

    pub(crate) async fn restore(&self, wanted: &Wanted) -> Result<u64, Error> {
        let reporter = Reporter::none();
        let plan = plan(&self.source, &self.settings, wanted, &reporter).await?;
        Ok(restore_collection(&self.clients, &self.settings, &self.source, wanted, plan, &reporter).await?.rows)
    }

    /// The rows of the new collection, by partition.
    pub(crate) async fn rows(&self) -> BTreeMap<String, Vec<Whole>> {
        let (id, partitions, segments) = self.fake_milvus.stored("birds");
        let mut rows: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for segment in segments {
            let name = &partitions.iter().find(|(_, id)| *id == segment.partition_id).unwrap().0;
            let of = rows.entry(name.clone()).or_default();
            let folder = format!("insert_log/{id}/{}/{}", segment.partition_id, segment.segment_id);
            let column = async |field: i64| {
                let logs: Vec<_> =
                    self.clients.storage.list(&format!("{folder}/{field}/")).try_collect().await.unwrap();
                let mut all: Vec<Vec<u8>> = Vec::new();
                for entry in logs {
                    let bytes = self.clients.storage.read(&entry.key).await.unwrap();
                    match binlog::Log::read(&bytes).unwrap().values().unwrap() {
                        Values::Numbers(n) => all.extend(n.iter().map(|n| n.to_le_bytes().to_vec())),
                        Values::Texts(texts) => all.extend(texts),
                        Values::Fixed(width, bytes) => all.extend(bytes.chunks(width).map(<[u8]>::to_vec)),
                    }
                }
                all
            };
            let keys = column(100).await;
            let times = column(1).await;
            let vectors = column(101).await;
            let truths = column(102).await;
            let notes = column(103).await;
            for (n, key) in keys.iter().enumerate() {
                let at = i64::from_le_bytes(times[n].as_slice().try_into().unwrap());
                of.push((key.clone(), at, vectors[n].clone(), truths[n][0], notes[n].clone()));
            }
        }
        rows.values_mut().for_each(|rows| rows.sort());
        rows
    }
}

pub(crate) fn rows_of(rows: &[Row], texts: bool) -> Vec<Whole> {
    let row = |row: &Row| {
        let key = if texts { key_of(row.0) } else { row.0.to_le_bytes().to_vec() };
        let note = format!("{{\"at\":{}}}", row.1).into_bytes();
        (key, row.1 as i64, vector_of(*row), u8::from(row.0 % 2 == 0), note)
    };
    let mut all: Vec<_> = rows.iter().map(row).collect();
    all.sort();
    all
}

pub(crate) fn segment(found: &FoundCollection, id: i64) -> &FoundSegment {
    found.segments.iter().find(|segment| segment.path.segment == SegmentId(id)).unwrap()
}

pub(crate) fn range(keys: std::ops::Range<i64>, at: u64) -> Vec<Row> {
    keys.map(|key| (key, at)).collect()
}

/// Two inputs of a compaction, its output with a lower id, a segment with an upsert, one with only deleted rows, one
/// with a partial overlap, and L0 deletes. Returns the live rows.
pub(crate) async fn history(maker: &Maker) -> Vec<Row> {
    let a = range(0..40, 10);
    let b = range(40..60, 11);
    maker.segment(PARTITION, 700, &[&a[..25], &a[25..]], &[(3, 20), (4, 20)]).await;
    maker.segment(PARTITION, 701, &[&b], &[(41, 20)]).await;
    let merged: Vec<Row> = a.iter().chain(&b).copied().filter(|row| ![3, 4, 41].contains(&row.0)).collect();
    maker.segment(PARTITION, 600, &[&merged], &[(5, 30)]).await;
    // Key 3 is restored by an upsert; the segment also has a row, its upsert and the corresponding delete.
    maker.segment(PARTITION, 702, &[&[(3, 31), (70, 31), (70, 35)]], &[(70, 35)]).await;
    maker.segment(PARTITION, 703, &[&range(80..90, 40)], &range(80..90, 41)).await;
    let late: Vec<Row> = range(55..60, 11).into_iter().chain(range(90..95, 50)).collect();
    maker.segment(PARTITION, 704, &[&late], &[]).await;
    maker.segment(-1, 800, &[], &[(90, 60), (0, 5)]).await;
    let index = format!("index_files/3000/1/{PARTITION}/600/IVF");
    maker.bucket.put(&index, Bytes::from_static(b"i")).await.unwrap();
    let mut alive: Vec<Row> = merged.into_iter().filter(|row| row.0 != 5).collect();
    alive.extend([(3, 31), (70, 35)]);
    alive.extend(range(91..95, 50));
    alive
}

#[tokio::test(flavor = "multi_thread")]
async fn each_segment_gets_its_verdict() {
    let world = world(true).await;
    let alive = history(&world.maker).await;
    let before = world.objects().await;
    for memory in [None, Some(1000)] {
        let found = world.found_by(&Pick { memory, ..Pick::default() }).await;
        assert_eq!(found.rows(), alive.len() as u64);
        assert_eq!((found.seen.key, found.seen.keys_are_row_ids), (Some(100), Some(false)));
        let left = Verdict::LeftBehind(vec![SegmentId(600)]);
        assert_eq!((&segment(&found, 700).verdict, &segment(&found, 701).verdict), (&left, &left));
        assert_eq!(segment(&found, 600).verdict, Verdict::Live);
        assert_eq!((segment(&found, 600).rows, segment(&found, 600).own, segment(&found, 600).deleted), (57, 56, 1));
        assert_eq!(segment(&found, 702).verdict, Verdict::Live);
        assert_eq!((segment(&found, 600).indexed, segment(&found, 700).indexed), (true, false));
        assert_eq!(segment(&found, 703).verdict, Verdict::Emptied);
        assert_eq!(segment(&found, 704).verdict, Verdict::Partly(vec![SegmentId(600)]));
        assert_eq!((segment(&found, 704).own, segment(&found, 704).alone), (4, 4));
        assert_eq!(segment(&found, 800).verdict, Verdict::Deletes);
        assert_eq!(
            segment(&found, 700).keys,
            Some((
                eyrie_milvus_formats::salvage::PrimaryKey::Number(0),
                eyrie_milvus_formats::salvage::PrimaryKey::Number(39)
            ))
        );
        assert_eq!(segment(&found, 704).times, Some((11, 50)));
    }
    assert_eq!(world.objects().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_living_row_is_restored_once() {
    for (elsewhere, texts, memory) in [(false, false, None), (true, true, None), (true, false, Some(1000))] {
        let mut world = world(elsewhere).await;
        world.maker.texts = texts;
        let alive = history(&world.maker).await;
        world.maker.segment(PARTITION + 7, 900, &[&range(0..10, 70)], &[]).await;
        let before = world.objects().await;
        let wanted = Wanted { memory, ..world.wanted().await };
        let reporter = Reporter::none();
        let planned = plan(&world.source, &world.settings, &wanted, &reporter).await.unwrap();
        let ways: BTreeMap<i64, ImportMethod> =
            planned.steps.iter().map(|step| (step.path.segment.0, step.way)).collect();
        let whole = if elsewhere { ImportMethod::Copied } else { ImportMethod::InPlace };
        let expected = [
            (600, ImportMethod::Written(57)),
            (702, ImportMethod::Written(3)),
            (704, ImportMethod::Written(10)),
            (900, whole),
        ];
        assert_eq!(ways, BTreeMap::from(expected));

        assert_eq!(world.restore(&wanted).await.unwrap(), alive.len() as u64 + 10);
        let rows = world.rows().await;
        assert_eq!(rows["_default"], rows_of(&alive, texts));
        assert_eq!(rows["partition_508"], rows_of(&range(0..10, 70), texts));
        assert_eq!(world.objects().await, before, "the bucket was changed");
        let left: Vec<_> = world.clients.storage.list("salvage-temp-").try_collect().await.unwrap();
        assert!(left.is_empty(), "{left:?}");
        let again = world.restore(&wanted).await.unwrap_err();
        assert_eq!(again.kind, ErrorKind::Exists, "{again}");
        assert_says!(again.what(), "nothing_changed");
    }
}

/// Nothing is taken from a damaged segment; the segments that it was compacted from are used instead.
#[tokio::test(flavor = "multi_thread")]
async fn damage_is_named_and_its_inputs_step_in() {
    let world = world(true).await;
    let alive = history(&world.maker).await;
    let bucket = &world.maker.bucket;
    let path = format!("insert_log/{COLLECTION}/{PARTITION}/600");
    let key = |field: i64, log: i64| format!("{path}/{field}/{log}");
    let whole = world.objects().await;
    let wanted = world.wanted().await;
    let cut = |name: &str, by: usize| whole[name].slice(..whole[name].len() - by);
    let flip = |name: &str| {
        let mut bytes = whole[name].to_vec();
        bytes[whole[name].len() - 40] ^= 0x55;
        Bytes::from(bytes)
    };
    let damages = [
        (key(101, 1011), Some(cut(&key(101, 1011), 1)), phrase!("invalid_binlog")),
        (key(100, 1001), Some(cut(&key(100, 1001), 200)), phrase!("invalid_binlog")),
        (key(1, 11), Some(flip(&key(1, 11))), "field 1".to_owned()),
        (key(1, 11), Some(Bytes::new()), phrase!("invalid_binlog")),
        (key(1, 11), None, phrase!("hidden_binlogs_are_missing", 1)),
        (key(102, 1021), None, phrase!("binlogs_are_missing", 102, "Bool")),
        (key(101, 1011), Some(whole[&key(100, 1001)].clone()), phrase!("binlog_of_another_field", 100)),
        (
            key(103, 1031),
            Some(whole[&format!("insert_log/{COLLECTION}/{PARTITION}/701/103/1031")].clone()),
            phrase!("row_count", 20),
        ),
    ];
    for (name, bytes, words) in damages {
        match bytes {
            Some(bytes) => bucket.put(&name, bytes).await.unwrap(),
            None => bucket.delete(&name).await.unwrap(),
        }
        let found = world.found().await;
        let Verdict::Damaged(why) = &segment(&found, 600).verdict else {
            panic!("{name}, {words}: {:?}", segment(&found, 600).verdict)
        };
        // A flipped bit in the descriptor may be detected in different ways.
        assert!(words == "field 1" || why.iter().any(|why| why.contains(&words)), "{name}: {why:?}");
        // Its rows are in the segments that it was compacted from; its own deletes are still read.
        assert_eq!(found.rows(), alive.len() as u64, "{name}");
        assert_eq!(segment(&found, 700).verdict, Verdict::Live);
        let refused = world.restore(&wanted).await.unwrap_err();
        assert_says!(refused.what(), "nothing_changed");
        assert!(refused.next_step(ArchiveFlags::NONE).contains("--accept-damage"), "{refused}");
        bucket.put(&name, whole[&name].clone()).await.unwrap();
    }
    assert_eq!(world.fake_milvus.rows().len(), 0, "nothing was made");

    // Without this delta log, deleted rows reappear: 3 and 4 of segment 700. The delete of 41 is in its own segment's
    // delta log.
    let deltas = format!("delta_log/{COLLECTION}/{PARTITION}/703/9");
    bucket.put(&deltas, cut(&deltas, 3)).await.unwrap();
    let found = world.found().await;
    assert!(found.bad_deletes.len() == 1 && found.bad_deletes[0].contains(&deltas), "{:?}", found.bad_deletes);
    assert_eq!(found.rows(), alive.len() as u64 + 10);
    assert_says!(world.restore(&wanted).await.unwrap_err().what(), "deletes_are_unreadable");
    let accepted = Wanted { accept_damage: true, ..wanted };
    assert_eq!(world.restore(&accepted).await.unwrap(), alive.len() as u64 + 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_import_makes_the_new_collection_unusable() {
    let mut world = world(false).await;
    history(&world.maker).await;
    world.fake_milvus.has_version("v2.6.20");
    world.settings.milvus.rest = world.fake_milvus.serve_rest().await;
    world.clients.milvus = Milvus::connect(&world.settings.milvus).await.unwrap();
    world.fake_milvus.forget_imports_at_once();

    let failure = world.restore(&world.wanted().await).await.unwrap_err();

    assert_says!(failure.next_step(ArchiveFlags::NONE), "do_not_use");
    assert_says!(failure.next_step(ArchiveFlags::NONE), "drop_it");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_wrong_is_refused_before_anything_is_made() {
    let world = world(false).await;
    history(&world.maker).await;
    let wanted = world.wanted().await;
    let mut other = wanted.clone();
    other.schema.fields[1].dim = Some(8);
    let refused = world.restore(&other).await.unwrap_err();
    assert_says!(refused.what(), "dimension_differs", 8, 4);
    let segments = |ids: &[i64]| Wanted { segments: Some(BTreeSet::from_iter(ids.iter().copied())), ..wanted.clone() };
    let missing = world.restore(&segments(&[600, 999])).await.unwrap_err();
    assert!(missing.kind == ErrorKind::NotFound && missing.what().contains("999"), "{missing}");
    let nowhere = world.restore(&Wanted { collection: 1, ..wanted.clone() }).await.unwrap_err();
    assert_eq!(nowhere.kind, ErrorKind::NotFound);
    assert_eq!(world.fake_milvus.rows().len(), 0, "nothing was made");

    // An import that completes without rows is detected.
    world.fake_milvus.goes_blind(true);
    let blind = world.restore(&wanted).await.unwrap_err();
    assert_says!(blind.what(), "milvus_imported_rows", 0);
    assert_says!(blind.next_step(ArchiveFlags::NONE), "drop_it");
    world.fake_milvus.goes_blind(false);
    world.fake_milvus.drop_collection_now("birds");

    // Each row of the selected segments once; deletes of all segments apply.
    assert_eq!(world.restore(&segments(&[700, 704])).await.unwrap(), 37 + 9);
    let mut rows: Vec<Row> = range(0..40, 10).into_iter().filter(|row| ![3, 4, 5].contains(&row.0)).collect();
    rows.extend(range(55..60, 11));
    rows.extend(range(91..95, 50));
    assert_eq!(world.rows().await["_default"], rows_of(&rows, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_without_statistics_and_keys_at_the_ends() {
    let world = world(true).await;
    let rows = [(i64::MIN, u64::MAX >> 1), (i64::MAX, 1), (0, 1)];
    world.maker.segment(PARTITION, 700, &[&rows], &[(i64::MAX, u64::MAX)]).await;
    world.maker.bucket.delete(&format!("stats_log/{COLLECTION}/{PARTITION}/700/100/1")).await.unwrap();
    world.maker.bucket.put(&format!("insert_log/{COLLECTION}/readme"), Bytes::from_static(b"x")).await.unwrap();
    let found = world.found().await;
    assert_eq!((found.seen.key, found.seen.likely_key(), found.foreign, found.rows()), (None, Some(100), 1, 2));
    assert_says!(Schema::page(&found.seen), "guess_without_statistics");
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_are_read_as_people_have_them() {
    let world = world(true).await;
    history(&world.maker).await;
    let seen = world.found().await.seen;
    let page = Schema::page(&seen);
    assert_eq!(read_schema(&page, COLLECTION).unwrap(), Schema::guess(&seen), "{page}");
    let old = Schema::guess(&seen).for_milvus("birds");
    let partitions = serde_json::json!([{ "partition_id": PARTITION, "partition_name": "_default" }]);
    let collection = serde_json::json!({ "collection_id": COLLECTION, "schema": old, "partition_backups": partitions });
    let backup = serde_json::json!({ "name": "old", "collection_backups": [collection.clone()] });
    for text in [collection.to_string(), backup.to_string()] {
        let schema = read_schema(&text, COLLECTION).unwrap();
        assert_eq!(schema.problems(&seen), Vec::<String>::new(), "{text}");
    }
    for broken in ["", "fields: 7", "fields: [{ id: 100, nam: x }]", "{", "collection_backups: []"] {
        let refused = read_schema(broken, COLLECTION).unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Request, "{broken}");
    }
}
