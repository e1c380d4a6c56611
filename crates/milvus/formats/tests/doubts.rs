//! A later Milvus may keep anything in a new place. Then what is read of a collection is still right, or it is doubted.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::key::ImportWork;
use eyrie_milvus_formats::logical::meta::{CollectionBackup, CollectionSchema, FieldSchema, PartitionBackup};
use eyrie_milvus_formats::undo::RowLayout;
use eyrie_milvus_formats::wal::{LogMessage, Properties, SegmentBuilder};
use eyrie_milvus_formats::{Catalog, Doubts, Key, Layout, References, Roots, Value};
use proptest::prelude::*;
use proptest::sample::Index;
use prost::encoding::{DecodeContext, decode_key, encode_key, encode_varint, skip_field};

use crate::common::Fixture;

/// No release has a field or a type of message with this number.
const NEW_NUMBER: u32 = 321;
/// The fields of a value up to this one say whose it is.
const LAST_ID_FIELD: u32 = 3;

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

static RECORDINGS: LazyLock<Vec<(Roots, Fixture)>> = LazyLock::new(|| {
    let with_roots = |fixture: Fixture| (Layout::detect(fixture.pairs()).remove(0).roots, fixture);
    Fixture::all().into_iter().map(with_roots).collect()
});

/// What a later release does with one key of a collection.
#[derive(Clone, Copy, Debug)]
enum Novelty {
    AddsField,
    /// Gives one of the fields a new number.
    MovesField(Index),
    /// Gives the key's class a new name.
    MovesKey,
    /// Adds a key that has the collection only in its value.
    AddsKey,
    /// Begins a change of the collection with a new type of message.
    SendsMessage,
}

fn draw_novelty() -> impl Strategy<Value = Novelty> {
    let fixed =
        prop::sample::select(vec![Novelty::AddsField, Novelty::MovesKey, Novelty::AddsKey, Novelty::SendsMessage]);
    prop_oneof![fixed, any::<Index>().prop_map(Novelty::MovesField)]
}

#[test]
fn no_recording_has_a_doubt() {
    for (roots, fixture) in &*RECORDINGS {
        let doubts = Catalog::read(roots, fixture.pairs()).doubts;
        assert_eq!(doubts.iter().next(), None, "{}", fixture.name);
    }
}

#[test]
fn each_manifest_that_cannot_be_read_doubts_its_collection() {
    let mut count = 0;
    for (roots, fixture) in &*RECORDINGS {
        let catalog = Catalog::read(roots, fixture.pairs());
        let mut references = References::of(roots.clone(), fixture.objects_at.clone(), fixture.pairs());
        let documents: Vec<_> = references.unread().collect();
        documents.iter().for_each(|document| drop(references.read_document(&document.name, b"of a later release")));

        let mut doubts = Doubts::default();
        doubts.add_documents(&references, &catalog);
        for owner in documents.iter().filter_map(|one| one.collection).filter(|id| catalog.collections.contains_key(id))
        {
            assert!(doubts.of(owner).is_some(), "{}: {owner}", fixture.name);
            count += 1;
        }
    }
    assert!(count > 1, "the recordings have no documents");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_novelty_is_doubted_in_its_collection_and_changes_no_other(recording: Index, key: Index, novelty in draw_novelty()) {
        let (roots, fixture) = recording.get(&RECORDINGS);
        let before = Catalog::read(roots, fixture.pairs());
        let owners = fixture.pairs().enumerate().filter_map(|(at, pair)| Some((at, find_owner(roots, &before, pair)?)));
        let owners: Vec<_> = owners.collect();
        prop_assume!(!owners.is_empty());
        let (position, owner) = *key.get(&owners);
        // Invented recordings have IDs that are too small to be recognized in a value.
        prop_assume!(owner.0 > 1 << 40 || !matches!(novelty, Novelty::AddsKey | Novelty::MovesKey));

        let pairs = apply(novelty, fixture.pairs.clone(), position, (roots, &before, owner));
        let after = Catalog::read(roots, pairs.iter().map(|(key, value)| (key, value)));

        let key = String::from_utf8_lossy(&pairs[position].0);
        prop_assert_eq!(after.doubts.iter().map(|(id, _)| id).collect::<Vec<_>>(), [owner], "{}: {}", fixture.name, key);
        for id in before.collections.keys().filter(|id| **id != owner) {
            prop_assert_eq!(describe(&after, *id), describe(&before, *id));
        }
    }

    #[test]
    fn a_new_field_of_a_segment_makes_the_backup_copy_everything(recording: Index, key: Index) {
        let (roots, fixture) = recording.get(&RECORDINGS);
        let is_segment = |(key, _): &(&[u8], _)| matches!(Key::parse(roots, key), Ok(Key::Segment(_) | Key::Logs(..)));
        let segments: Vec<_> = fixture.pairs().filter(is_segment).collect();
        let (key, value) = *key.get(&segments);
        let mut references = References::new(roots.clone(), fixture.objects_at.clone());

        references.put(key, &[value, &encode(&format!("{NEW_NUMBER}:1"))].concat());
        prop_assert!(references.doubt().is_some());
        references.put(key, value);
        prop_assert_eq!(references.doubt(), None);
    }
}

#[test]
fn a_write_with_a_new_field_is_neither_converted_nor_undone() {
    let key = FieldSchema { field_id: 100, data_type: 5, is_primary_key: true, ..FieldSchema::default() };
    let schema = CollectionSchema { fields: vec![key], ..CollectionSchema::default() };
    let layout = RowLayout::of(&schema).unwrap();
    let partition_backups = vec![PartitionBackup { partition_id: 20, ..PartitionBackup::default() }];
    let backup = CollectionBackup { collection_id: 10, schema: Some(schema), partition_backups, ..Default::default() };

    // The type of the message, its header and its payload. Each `@` is a place for a new field.
    let insert = ("2", "1:10 2:{1:20 2:1 4:{1:30} @} @", "10:x05 11:x06 13:{1:5 3:{3:{1:x07} @} 5:100 @} 14:1 @");
    let delete = ("3", "1:10 2:1 @", "8:20 10:x05 11:1 12:{1:{1:x07} @} @");
    for (kind, header, payload) in [insert, delete] {
        let template = format!("{header}|{payload}");
        let places = template.matches('@').count();
        for place in 0..=places {
            let text = template.replacen('@', "", place).replacen('@', &format!("{NEW_NUMBER}:1"), 1).replace('@', "");
            let (header, payload) = text.split_once('|').unwrap();
            let pairs = [("_v", "1"), ("_t", kind), ("_tt", "5"), ("_h", &STANDARD.encode(encode(header)))];
            let properties: Properties = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let payload = encode(payload);
            let message = LogMessage::decode(&properties, &payload);

            let mut builder = SegmentBuilder::new([&backup].into_iter(), 0);
            builder.add("dml_0_10v0", &message);
            let is_understood = place == places;
            assert_eq!(builder.segments(CollectionId(10)).is_ok(), is_understood, "{text}");
            assert_eq!(layout.read_keys(&message).is_ok(), is_understood, "{text}");
        }
    }
}

/// The existing collection whose schema, rows or import in progress a key describes.
fn find_owner(roots: &Roots, catalog: &Catalog, (key, value): (&[u8], &[u8])) -> Option<CollectionId> {
    let key = Key::parse(roots, key).ok()?;
    let of_import = |job| catalog.imports.iter().find(|(id, _)| id.0 == job).map(|(_, import)| import.collection_id);
    let owner = match (&key, Value::decode(&key, value).ok()?) {
        (_, Value::Tombstone) => return None,
        (Key::Collection(_, id) | Key::Partition(id, _) | Key::Field(id, _) | Key::FieldIndex(id, _), _) => *id,
        (Key::StructField(id, _) | Key::Function(id, _), _) => *id,
        (Key::Segment(path) | Key::Logs(_, path, _) | Key::SegmentIndex(path, _), _) => path.collection,
        (Key::ImportJob(job), _) => of_import(job.0)?,
        (_, Value::ImportTask(task)) => of_import(task.job_id)?,
        (Key::ImportWork(ImportWork::Segment, _), _) => {
            of_import(<eyrie_milvus_formats::proto::ImportTaskV3 as prost::Message>::decode(value).ok()?.job_id)?
        }
        _ => return None,
    };
    catalog.collections.get(&owner).is_some_and(|collection| !collection.channels.is_empty()).then_some(owner)
}

fn apply(
    novelty: Novelty,
    mut pairs: Pairs,
    position: usize,
    (roots, catalog, owner): (&Roots, &Catalog, CollectionId),
) -> Pairs {
    let meta = format!("{}/{}", roots.root, roots.meta);
    let (key, value) = &mut pairs[position];
    match novelty {
        Novelty::AddsField => value.extend(encode(&format!("{NEW_NUMBER}:1"))),
        Novelty::MovesField(field) => *value = move_field(value, field),
        Novelty::MovesKey => *key = [meta.as_bytes(), b"/next-", &key[meta.len() + 1..]].concat(),
        Novelty::AddsKey => {
            let mut value = b"\x0a\x03abc\x10".to_vec();
            encode_varint(owner.0.cast_unsigned(), &mut value);
            pairs.push((format!("{meta}/datacoord-meta/next-task/1").into(), value));
        }
        Novelty::SendsMessage => {
            let channel = format!("{}_{owner}v0", catalog.collections[&owner].channels[0]);
            let broadcast = STANDARD.encode(encode(&format!(r#"1:3 2:"{channel}""#)));
            let task = format!(r#"1:{{2:{{1:"_t" 2:"{NEW_NUMBER}"}} 2:{{1:"_bh" 2:"{broadcast}"}}}} 2:1"#);
            pairs.push((format!("{meta}/streamingcoord-meta/broadcast-task/3").into(), encode(&task)));
        }
    }
    pairs
}

/// Gives one field a new number, or adds one if the value has only IDs.
fn move_field(value: &[u8], choice: Index) -> Vec<u8> {
    let mut fields = Vec::new();
    let mut rest = value;
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(&mut rest).unwrap();
        let content = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).unwrap();
        fields.push((number, wire_type, &content[..content.len() - rest.len()]));
    }

    let mut movable: Vec<_> = fields.iter_mut().filter(|field| field.0 > LAST_ID_FIELD).collect();
    if movable.is_empty() {
        return [value, &encode(&format!("{NEW_NUMBER}:1"))].concat();
    }
    choice.get_mut(&mut movable).0 = NEW_NUMBER;

    let mut moved = Vec::new();
    for (number, wire_type, content) in fields {
        encode_key(number, wire_type, &mut moved);
        moved.extend(content);
    }
    moved
}

/// What commands would say of a collection.
fn describe(catalog: &Catalog, id: CollectionId) -> String {
    let segments: BTreeMap<_, _> = catalog.segments.iter().filter(|(path, _)| path.collection == id).collect();
    let imports: Vec<_> = catalog.imports.values().filter(|import| import.collection_id == id).collect();
    format!("{:?}", (&catalog.collections[&id], segments, imports))
}

fn encode(fields: &str) -> Vec<u8> {
    Fixture::parse("message", &format!("key = {fields}")).pairs.remove(0).1
}
