//! Salvage of column groups (storage version 2): generated segments are converted, and must give the same rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use eyrie_milvus_formats::binlog::{Column, Log, Physical, Values};
use eyrie_milvus_formats::salvage::schema::Schema;
use eyrie_milvus_logical::ErrorKind;
use eyrie_milvus_logical::salvage::Verdict;
use eyrie_test_support::{assert_says, says};
use futures::TryStreamExt;
use parquet::basic::{Compression, ConvertedType, Repetition, Type as PhysicalType};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type;

use crate::salvage::{COLLECTION, PARTITION, World, history, range, rows_of, segment, world};

/// The groups, with the IDs and names of their fields.
const GROUPS: [(i64, &[(i64, &str)]); 3] = [
    (0, &[(0, "RowID"), (1, "Timestamp"), (100, "id")]),
    (1, &[(102, "is_even"), (103, "note")]),
    (101, &[(101, "vector")]),
];
const NOTE_FIELD: i64 = 103;
const ROWS_PER_ROW_GROUP: usize = 7;
const ALL_SEGMENTS: [i64; 6] = [600, 700, 701, 702, 703, 704];

#[tokio::test(flavor = "multi_thread")]
async fn column_groups_give_the_same_rows_alone_and_beside_binlogs() {
    for (converted, has_text_keys) in [(&ALL_SEGMENTS[..], false), (&ALL_SEGMENTS[..], true), (&[600, 702][..], false)]
    {
        let mut world = world(false).await;
        world.maker.texts = has_text_keys;
        let alive = history(&world.maker).await;
        for id in converted {
            regroup(&world, *id, |_, column| column).await;
        }

        let wanted = world.wanted().await;
        let names: Vec<&str> = wanted.schema.fields.iter().map(|field| field.name.as_str()).collect();
        assert_eq!(names, ["id", "vector", "is_even", "note"]);
        assert_eq!(world.restore(&wanted).await.unwrap(), alive.len() as u64);
        assert_eq!(world.rows().await["_default"], rows_of(&alive, has_text_keys));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_rows_count_once_although_a_compaction_has_changed_their_times() {
    let world = world(true).await;
    let row_ids = |field, column: Column| match field {
        0 => Column { values: Values::Numbers((1001..=1020).collect()), ..column },
        _ => column,
    };
    for (id, time) in [(700, 10), (701, 50)] {
        world.maker.segment(PARTITION, id, &[&range(0..20, time)], &[]).await;
        regroup(&world, id, row_ids).await;
    }

    assert_eq!(world.found().await.rows(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_whose_rows_have_one_time_are_named_as_possible_imports() {
    let world = world(true).await;
    world.maker.segment(PARTITION, 700, &[&range(0..20, 10)], &[(3, 20)]).await;
    world.maker.segment(PARTITION, 701, &[&range(20..30, 10), &range(30..40, 11)], &[]).await;
    assert_eq!(world.found().await.describe_possible_imports(), None);
    for id in [700, 701] {
        regroup(&world, id, |_, column| column).await;
    }

    let warning = world.found().await.describe_possible_imports().unwrap();

    assert_says!(warning, "segments_from_imports", 700);
    assert_says!(warning, "deletes_before_commit");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_file_becomes_several_binlogs_with_the_same_rows() {
    let world = world(true).await;
    let mut rows = range(0..20_000, 10);
    world.maker.segment(PARTITION, 700, &[&rows], &[(16_383, 20), (16_384, 20)]).await;
    regroup(&world, 700, |_, column| column).await;

    rows.drain(16_383..=16_384);
    world.restore(&world.wanted().await).await.unwrap();
    assert_eq!(world.rows().await["_default"], rows_of(&rows, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn types_that_the_files_do_not_tell_are_marked_and_checked() {
    let world = world(true).await;
    world.maker.segment(PARTITION, 700, &[&range(0..20, 10)], &[]).await;
    regroup(&world, 700, |_, column| column).await;

    let seen = world.found().await.seen;
    let page = Schema::page(&seen);
    assert_says!(page, "other_types", "Float16Vector, BFloat16Vector, Int8Vector, BinaryVector");
    assert_says!(page, "other_types", "Array, SparseFloatVector");
    assert_eq!(yaml_serde::from_str::<Schema>(&page).unwrap(), Schema::guess(&seen));

    let mut wanted = world.wanted().await;
    wanted.schema.fields[1].kind = "Float16Vector".into();
    assert_eq!(wanted.schema.problems(&seen), ["field vector has dim 4 in the schema, but 8 in the binlogs"]);

    let mut wanted = world.wanted().await;
    wanted.schema.fields[3].kind = "SparseFloatVector".into();
    let error = world.restore(&wanted).await.unwrap_err();
    assert_says!(error.what(), "value_has_another_type", "SparseFloatVector", "JSON");
    world.restore(&world.wanted().await).await.expect("the refusal has created no collection");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_element_type_of_an_array_is_checked() {
    let world = world(true).await;
    world.maker.segment(PARTITION, 700, &[&range(0..20, 10)], &[]).await;
    // A `ScalarField` with the one Int64 5.
    let arrays = Values::Texts(vec![vec![0x1a, 3, 0x0a, 1, 5]; 20]);
    let to_arrays =
        |field, column| if field == NOTE_FIELD { Column { values: arrays.clone(), ..column } } else { column };
    regroup(&world, 700, to_arrays).await;

    let mut wanted = world.wanted().await;
    assert_says!(world.restore(&wanted).await.unwrap_err().what(), "looks_like_array", "Int64");
    wanted.schema.fields[3].kind = "Array".into();
    wanted.schema.fields[3].max_capacity = Some(4);
    wanted.schema.fields[3].element_type = Some("Double".into());
    assert_says!(world.restore(&wanted).await.unwrap_err().what(), "array_in_schema", "Double");
    wanted.schema.fields[3].element_type = Some("Int64".into());
    assert_eq!(world.restore(&wanted).await.unwrap(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_group_of_the_only_segment_is_damage() {
    let world = world(true).await;
    world.maker.segment(PARTITION, 700, &[&range(0..20, 10)], &[]).await;
    regroup(&world, 700, |_, column| column).await;
    world.maker.bucket.delete(&format!("insert_log/{COLLECTION}/{PARTITION}/700/1/1")).await.unwrap();

    let found = world.found().await;
    let verdict = &segment(&found, 700).verdict;
    assert!(matches!(verdict, Verdict::Damaged(why) if says!(why[0], "field_is_missing", 102)), "{verdict:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nulls_stay_in_their_rows() {
    let world = world(true).await;
    world.maker.segment(PARTITION, 700, &[&range(0..20, 10)], &[(1, 20), (2, 20)]).await;
    let every_third = |field, column: Column| match field {
        NOTE_FIELD => {
            Column { values: column.only(&|row| row % 3 == 0).values, valid: (0..20).map(|row| row % 3 == 0).collect() }
        }
        _ => column,
    };
    regroup(&world, 700, every_third).await;

    let mut wanted = world.wanted().await;
    assert!(wanted.schema.fields[3].nullable);
    world.restore(&wanted).await.unwrap();
    let (collection, _, segments) = world.fake_milvus.stored("birds");
    let folder =
        format!("insert_log/{collection}/{}/{}/{NOTE_FIELD}/", segments[0].partition_id, segments[0].segment_id);
    let logs: Vec<_> = world.clients.storage.list(&folder).try_collect().await.unwrap();
    let stored = Log::read(&world.clients.storage.read(&logs[0].key).await.unwrap()).unwrap().column().unwrap();
    let kept_rows = (0..20).filter(|row| ![1, 2].contains(row));
    assert_eq!(stored.valid, kept_rows.map(|row| row % 3 == 0).collect::<Vec<_>>());

    wanted.name.name = "strict".into();
    wanted.schema.fields[3].nullable = false;
    assert!(world.restore(&wanted).await.unwrap_err().what().contains("nullable: true"));
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_in_two_columns_are_applied() {
    let world = world(true).await;
    world.maker.segment(PARTITION, 700, &[&range(0..20, 10)], &[]).await;
    let numbers = |numbers: Vec<i64>| Column { valid: vec![true; numbers.len()], values: Values::Numbers(numbers) };
    let columns = [(0, "pk", Physical::Int64, numbers(vec![3, 4])), (1, "ts", Physical::Int64, numbers(vec![20, 5]))];
    let key = format!("delta_log/{COLLECTION}/-1/800/1");
    world.maker.bucket.put(&key, encode(&columns, false)).await.unwrap();

    let found = world.found().await;
    assert_eq!((found.rows(), found.bad_deletes.len()), (19, 0), "the delete of 4 is older than its row");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_truncated_file_is_damage() {
    for (group, kept_len, words) in [(101, None, "field 101"), (0, None, "hidden field"), (1, Some(100), "701/1/1")] {
        let world = world(true).await;
        for id in [700, 701] {
            world.maker.segment(PARTITION, id, &[&range(id * 100..id * 100 + 20, 10)], &[]).await;
            regroup(&world, id, |_, column| column).await;
        }
        let key = format!("insert_log/{COLLECTION}/{PARTITION}/701/{group}/1");
        match kept_len {
            Some(len) => world.maker.bucket.put(&key, world.objects().await[&key].slice(..len)).await.unwrap(),
            None => world.maker.bucket.delete(&key).await.unwrap(),
        }

        let found = world.found().await;
        let verdict = &segment(&found, 701).verdict;
        assert!(matches!(verdict, Verdict::Damaged(why) if why.join(" ").contains(words)), "{verdict:?}");
        assert_eq!(world.restore(&world.wanted().await).await.unwrap_err().kind, ErrorKind::Damaged);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_with_storage_version_3_is_listed_and_refused() {
    for (root, has_leftover) in [("", false), ("", true), ("files/", false)] {
        let world = world(true).await;
        if has_leftover {
            world.maker.segment(PARTITION, 700, &[&range(0..20, 10)], &[]).await;
        }
        for file in ["701/_metadata/manifest-1.avro", "701/_data/0_a.parquet", "lobs/102/_data/a.vx"] {
            let key = format!("{root}insert_log/{COLLECTION}/{PARTITION}/{file}");
            world.maker.bucket.put(&key, Bytes::from_static(b"four")).await.unwrap();
        }

        let found = world.found().await;
        assert_eq!((found.unsupported.values().copied().collect::<Vec<_>>(), found.foreign), (vec![8], 0));

        let mut wanted = world.wanted().await;
        wanted.accept_damage = true;
        assert_eq!(world.restore(&wanted).await.unwrap_err().kind, ErrorKind::Unsupported);
        assert!(world.fake_milvus.rows().is_empty());
    }
}

#[test]
fn no_flipped_byte_of_a_compressed_file_ends_the_process() {
    let texts = Values::Texts((0..10).map(|number| vec![b'a' + number % 3; 5]).collect());
    let valid = (0..20).map(|row| row % 2 == 0).collect();
    let file = encode(&[(100, "text", Physical::Text, Column { values: texts, valid })], true);

    let mut refused = 0;
    for (position, mask) in (0..file.len()).flat_map(|position| [1, 0x40, 0x80, 0xff].map(|mask| (position, mask))) {
        let mut broken = file.to_vec();
        broken[position] ^= mask;
        let read =
            eyrie_milvus_formats::binlog::Parquet::read(&broken).and_then(|parquet| parquet.read_column(0, &broken));
        refused += usize::from(read.is_err());
        assert!(read.is_err() || read.is_ok_and(|column| column.valid.len() == 20), "byte {position}");
    }
    assert!(refused > file.len(), "only {refused} were refused");
}

/// Replaces the binlogs of a segment by column groups. `change` can alter the column of each field.
async fn regroup(world: &World, id: i64, change: impl Fn(i64, Column) -> Column) {
    let folder = format!("insert_log/{COLLECTION}/{PARTITION}/{id}/");
    let mut logs: BTreeMap<i64, Vec<(Physical, Column)>> = BTreeMap::new();
    for (key, bytes) in world.objects().await.into_iter().filter(|(key, _)| key.starts_with(&folder)) {
        let log = Log::read(&bytes).unwrap();
        let physical = eyrie_milvus_formats::binlog::Ends::of(&log).unwrap().physical.unwrap();
        let field = log.descriptor.field;
        logs.entry(field).or_default().push((physical, change(field, log.column().unwrap())));
        world.maker.bucket.delete(&key).await.unwrap();
    }

    for (batch, (group, fields)) in (0..logs[&0].len()).flat_map(|batch| GROUPS.map(|group| (batch, group))) {
        let column = |(field, name): &(i64, &'static str)| {
            let (physical, column) = logs[field][batch].clone();
            (*field, *name, physical, column)
        };
        let file = encode(&fields.iter().map(column).collect::<Vec<_>>(), group == 0);
        world.maker.bucket.put(&format!("{folder}{group}/{}", batch + 1), file).await.unwrap();
    }
}

/// A Parquet file with dictionaries, compression and small row groups. Byte strings are text if `is_text`.
fn encode(columns: &[(i64, &str, Physical, Column)], is_text: bool) -> Bytes {
    let describe = |(field, name, physical, column): &(i64, &str, Physical, Column)| {
        let builder = |kind| Type::primitive_type_builder(name, kind);
        let builder = match physical {
            Physical::Bool => builder(PhysicalType::BOOLEAN),
            Physical::Text if is_text => builder(PhysicalType::BYTE_ARRAY).with_converted_type(ConvertedType::UTF8),
            Physical::Text => builder(PhysicalType::BYTE_ARRAY),
            Physical::Fixed(width) => builder(PhysicalType::FIXED_LEN_BYTE_ARRAY).with_length(*width as i32),
            _ => builder(PhysicalType::INT64),
        };
        let repetition = if column.valid.contains(&false) { Repetition::OPTIONAL } else { Repetition::REQUIRED };
        Arc::new(builder.with_repetition(repetition).with_id(Some(*field as i32)).build().unwrap())
    };
    let schema =
        Type::group_type_builder("schema").with_fields(columns.iter().map(describe).collect()).build().unwrap();
    let all_fields = KeyValue::new("group_field_id_list".into(), "0,1,100;102,103;101".to_owned());
    let properties = WriterProperties::builder().set_compression(Compression::ZSTD(Default::default()));
    let properties = properties.set_key_value_metadata(Some(vec![all_fields])).build();
    let mut file = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties)).unwrap();

    let rows = columns[0].3.valid.len();
    let group_rows = ROWS_PER_ROW_GROUP.max(rows / ROWS_PER_ROW_GROUP);
    for start in (0..rows).step_by(group_rows) {
        let mut row_group = file.next_row_group().unwrap();
        for (.., column) in columns {
            let mut writer = row_group.next_column().unwrap().unwrap();
            write_column(writer.untyped(), column.clone().only(&|row| (start..start + group_rows).contains(&row)));
            writer.close().unwrap();
        }
        row_group.close().unwrap();
    }
    file.into_inner().unwrap().into()
}

fn write_column(writer: &mut ColumnWriter<'_>, column: Column) {
    let levels: Vec<i16> = column.valid.into_iter().map(i16::from).collect();
    let levels = Some(&levels[..]);
    let written = match (writer, column.values) {
        (ColumnWriter::Int64ColumnWriter(writer), Values::Numbers(numbers)) => {
            writer.write_batch(&numbers, levels, None)
        }
        (ColumnWriter::BoolColumnWriter(writer), Values::Fixed(_, bytes)) => {
            writer.write_batch(&bytes.iter().map(|byte| *byte == 1).collect::<Vec<_>>(), levels, None)
        }
        (ColumnWriter::ByteArrayColumnWriter(writer), Values::Texts(texts)) => {
            writer.write_batch(&texts.into_iter().map(ByteArray::from).collect::<Vec<_>>(), levels, None)
        }
        (ColumnWriter::FixedLenByteArrayColumnWriter(writer), Values::Fixed(width, bytes)) => {
            let vectors: Vec<_> = bytes.chunks(width).map(|vector| vector.to_vec().into()).collect();
            writer.write_batch(&vectors, levels, None)
        }
        (_, values) => panic!("no test writes {values:?}"),
    };
    written.unwrap();
}
