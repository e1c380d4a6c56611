//! Single collections with their unflushed writes: the fields of newer releases, partitions, gaps and damage.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::clock::now_ms;
use eyrie_tests::peers;
use eyrie_tests::small_milvus::{self, Message};
use serde_json::{Value, json};

use super::scenes::row_files;
use super::small_queue::SmallQueue;

const INSERT: u64 = 400;
const DELETE: u64 = 401;
const DEFAULT_PARTITION: u64 = 2;
const WINTER: u64 = 5;
const ALL_PARTITIONS: u64 = u64::MAX;

#[test]
fn fields_of_newer_releases_are_written_as_arrow_reads_them() -> Result<()> {
    let mut queue = start()?;
    let scalars = |kind, array: Message| Message::default().bytes(3, nest(kind, array.0));
    let nullable = |kind, array| scalars(kind, array).bytes(7, [1, 0, 1]);
    let packed = |values: &[u8]| Message::default().bytes(1, values);
    let texts = |values: [&[u8]; 3]| values.into_iter().fold(Message::default(), |array, one| array.bytes(1, one));
    let vectors = |kind, content: Vec<u8>| Message::default().bytes(4, nest(kind, content));
    let sparse = [7, 0, 0, 0, 0, 0, 128, 63];
    let doubles = [0.5f64, 0.0, 2.0].map(f64::to_le_bytes).concat();

    // data type, whether it is nullable, the column, and what Arrow reads
    let fields = [
        (1, true, nullable(1, packed(&[1, 0, 0])), json!(["bool?", true, null, false])),
        (2, true, nullable(2, packed(&[1, 0, 3])), json!(["int8?", 1, null, 3])),
        (3, true, scalars(2, packed(&[1, 2, 3])), json!(["int16?", 1, 2, 3])),
        (4, true, scalars(2, packed(&[0, 0, 0])).bytes(7, [0, 0, 0]), json!(["int32?", null, null, null])),
        (5, false, scalars(3, packed(&[1, 9, 3])).bytes(7, [1, 0, 1]), json!(["int64", 1, 9, 3])),
        (11, true, nullable(5, packed(&doubles)), json!(["double?", 0.5, null, 2.0])),
        (21, true, nullable(6, texts([b"a", b"", b""])), json!(["string?", "a", null, ""])),
        (22, true, nullable(8, texts([&[18, 0], b"", &[18, 0]])), json!(["binary?", "1200", null, "1200"])),
        (23, true, nullable(9, texts([b"{}", b"", b"1"])), json!(["binary?", "7b7d", null, "31"])),
        (102, false, vectors(4, vec![1, 2, 3, 4, 5, 6]), json!(["fixed_size_binary[2]", "0102", "0304", "0506"])),
        (103, false, vectors(5, vec![6, 5, 4, 3, 2, 1]), json!(["fixed_size_binary[2]", "0605", "0403", "0201"])),
        (104, false, vectors(6, texts([&sparse, b"", b""]).0), json!(["binary", "070000000000803f", "", ""])),
    ];
    let mut columns = Vec::new();
    let mut expected = Vec::new();
    for (id, (data_type, is_nullable, column, values)) in (101..).zip(fields) {
        let dimension = Message::default().bytes(1, "dim").bytes(2, "1").0;
        put_field(&queue, id, data_type, |field| field.bytes(6, dimension).number(15, is_nullable.into()))?;
        columns.push(column.number(5, id));
        expected.push((id.to_string(), values));
    }
    insert(&mut queue, DEFAULT_PARTITION, &[1, 2, 3], columns)?;
    queue.take_ok()?;

    let (_, found) = export(&queue, "all", "")?;
    for (id, values) in expected {
        ensure!(found[&id] == values, "field {id} has {} instead of {values}", found[&id]);
    }
    Ok(())
}

#[test]
fn a_dropped_partition_has_its_own_writes_up_to_the_drop() -> Result<()> {
    let mut queue = start()?;
    let winter = |state| {
        let info = Message::default().number(1, WINTER).bytes(2, "winter").number(4, 1).number(5, state);
        [(format!("root-coord/partitions/1/{WINTER}"), info.0)]
    };
    queue.milvus.put(&winter(0))?;
    queue.take_ok()?;
    insert(&mut queue, WINTER, &[1, 2, 3], Vec::new())?;
    insert(&mut queue, DEFAULT_PARTITION, &[4], Vec::new())?;
    delete(&mut queue, ALL_PARTITIONS, 1)?;
    delete(&mut queue, DEFAULT_PARTITION, 2)?;
    queue.tick()?;
    queue.milvus.put(&winter(2))?;
    queue.take_ok()?;
    delete(&mut queue, ALL_PARTITIONS, 3)?;
    queue.take_ok()?;

    let (plan, found) = export(&queue, "winter", "--collection birds --partition winter --at before-drop")?;
    ensure!(!says!(plan, "warning_label"), "{plan}");
    assert_says!(plan, "inserts_and_one_delete", 3, 1);
    ensure!(found["100"] == json!(["int64", 1, 2, 3]), "{found}");
    ensure!(found["-1"][1].as_str().is_some_and(|entry| entry.starts_with(r#"{"pk":1,"#)), "{found}");

    // the same after the drop of its collection, whose last state counts
    let (key, info) = small_milvus::collection(1, "birds");
    queue.milvus.put(&[(key, Message(info).number(13, 2).0)])?;
    queue.take_ok()?;
    let (_, later) = export(&queue, "later", "--collection birds --partition winter --at before-drop")?;
    ensure!(later == found, "{later}");
    Ok(())
}

#[test]
fn damage_is_refused_and_a_partial_export_says_where_it_ends() -> Result<()> {
    let mut queue = start()?;
    for key in [1, 2] {
        insert(&mut queue, DEFAULT_PARTITION, &[key], Vec::new())?;
        queue.take_ok()?;
    }
    let file = row_files(&queue).pop().context("a file of the row log")?;
    let mut bytes = std::fs::read(&file)?;
    *bytes.last_mut().context("content")? ^= 1;
    std::fs::write(&file, bytes)?;

    let refused = queue.milvus.backup("export --to backups --name refused")?;
    ensure!(refused.code != 0 && refused.text.contains("--partial"), "{}", refused.text);
    ensure!(!queue.milvus.path("backups/refused").exists());
    let (plan, found) = export(&queue, "partial", "--partial")?;
    assert_says!(plan, "warning_of_early_end", "default.birds");
    assert_says!(plan, "one_insert", 1);
    ensure!(found["100"] == json!(["int64", 1]), "{found}");

    ensure!(queue.milvus.backup("verify --read-data")?.code == 1);
    let known = queue.milvus.backup("export --to backups --name known")?;
    ensure!(known.code != 0 && known.text.contains("--partial"), "{}", known.text);
    Ok(())
}

#[test]
fn a_partial_export_has_the_writes_after_a_damaged_file() -> Result<()> {
    let mut queue = start()?;
    let mut second_file = None;
    for key in [1, 2, 3] {
        insert(&mut queue, DEFAULT_PARTITION, &[key], Vec::new())?;
        queue.take_ok()?;
        second_file = if key == 2 { row_files(&queue).pop() } else { second_file };
    }
    std::fs::remove_file(second_file.context("a file of the row log")?)?;

    let (plan, found) = export(&queue, "partial", "--partial")?;
    assert_says!(plan, "warning_of_collection_with_cause", "default.birds");
    ensure!(found["100"] == json!(["int64", 1, 3]), "{found}");
    Ok(())
}

#[test]
fn messages_that_the_queue_dropped_unread_are_not_claimed() -> Result<()> {
    let mut queue = start()?;
    insert(&mut queue, DEFAULT_PARTITION, &[1], Vec::new())?;
    queue.take_ok()?;
    insert(&mut queue, DEFAULT_PARTITION, &[2], Vec::new())?;
    queue.tick()?;
    queue.drop_earlier_messages()?;
    queue.take()?;

    let (plan, found) = export(&queue, "gap", "")?;
    assert_says!(plan, "warning_of_collection", "default.birds");
    assert_says!(plan, "row_log_has_gap");
    ensure!(found["100"] == json!(["int64", 1]), "{plan}{found}");
    assert_says!(plan, "one_insert", 1);
    Ok(())
}

#[test]
fn rows_with_an_analyzer_that_their_milvus_cannot_run_are_left_out_with_their_deletes() -> Result<()> {
    let mut queue = start()?;
    put_field(&queue, 101, 104, |field| field.number(16, 1))?;
    let analyzer = Message::default().bytes(1, "analyzer_params").bytes(2, r#"{"type":"english"}"#);
    put_field(&queue, 102, 21, |field| field.bytes(6, analyzer.0))?;
    let function = Message::default().bytes(1, "bm25").number(2, 100).number(4, 1);
    let function = function.bytes(5, "field102").bytes(7, "field101");
    queue.milvus.put(&[("root-coord/functions/1/100".into(), function.0)])?;
    delete(&mut queue, ALL_PARTITIONS, 1)?;
    insert(&mut queue, DEFAULT_PARTITION, &[1], Vec::new())?;
    queue.take_ok()?;

    let (plan, found) = export(&queue, "bm25", "")?;
    ensure!(!says!(plan, "from_row_log"), "{plan}");
    assert_says!(plan, "bm25_needs_milvus");
    ensure!(found == json!({}), "{found}");
    Ok(())
}

#[test]
fn binlogs_that_are_newer_than_the_row_log_are_not_used() -> Result<()> {
    let mut queue = start()?;
    insert(&mut queue, DEFAULT_PARTITION, &[1], Vec::new())?;
    queue.take_ok()?;

    // Milvus has flushed the delete of an upsert to an L0 segment, and its messages are not read
    let log = Message::default().number(1, 1).number(3, now_ms()? << 18).number(6, 1000);
    queue.milvus.write_object("delta_log/1/2/3/1000", "a delete")?;
    queue.milvus.put(&[
        (
            "datacoord-meta/s/1/2/3".into(),
            Message::default().number(1, 3).number(2, 1).number(3, 2).number(6, 4).number(20, 1).0,
        ),
        ("datacoord-meta/deltalog/1/2/3/0".into(), nest(2, log.0)),
    ])?;
    queue.milvus.configure("")?;
    queue.milvus.backup_ok("take")?;

    let (plan, found) = export(&queue, "consistent", "")?;
    ensure!(!says!(plan, "warning_label"), "{plan}");
    assert_says!(plan, "other_revision_is_used");
    ensure!(found["100"] == json!(["int64", 1]) && found["-1"].is_null(), "{found}");

    // a full restore steps back too, unless it leaves out the row log
    let restore = "restore --dry-run --data-dir new --to-bucket ./new-bucket";
    let to_queue = format!("{restore} --to-queue rocksmq://{}", queue.milvus.path("new-queue").display());
    let plan = queue.milvus.backup_ok(&format!("{to_queue} -v"))?;
    let earlier =
        plan.split(&phrase!("after_used_revision")).next().and_then(|text| text.rsplit(' ').next()).unwrap_or_default();
    ensure!(!says!(plan, "warning_label"), "{plan}");
    assert_says!(plan, "plan_names_revision", earlier);
    let refusal = queue.milvus.backup(&format!("{to_queue} --shard 1/2"))?.text;
    ensure!(refusal.contains(&format!("--at {earlier}`")), "{refusal}");
    let plan = queue.milvus.backup_ok(&format!("{restore} --empty-queue"))?;
    ensure!(!says!(plan, "other_revision_is_used"), "{plan}");
    Ok(())
}

/// The collection `birds`, with a primary key.
fn start() -> Result<SmallQueue> {
    let queue = SmallQueue::start("")?;
    put_field(&queue, 100, 5, |field| field.number(3, 1))?;
    Ok(queue)
}

fn put_field(queue: &SmallQueue, id: u64, data_type: u64, more: impl FnOnce(Message) -> Message) -> Result<()> {
    let field = more(Message::default().number(1, id).bytes(2, format!("field{id}")).number(5, data_type));
    queue.milvus.put(&[(format!("root-coord/fields/1/{id}"), field.0)])
}

/// Keys below 128 are their own encoding.
fn insert(queue: &mut SmallQueue, partition: u64, keys: &[u8], mut columns: Vec<Message>) -> Result<()> {
    columns.push(Message::default().bytes(3, nest(3, nest(1, keys.into()))).number(5, 100));
    let times = encode_now()?.repeat(keys.len());
    let appended = queue.append(INSERT, |request| {
        let request = request.number(7, 1).number(8, partition).number(9, partition + 10).bytes(10, times);
        let request = columns.into_iter().fold(request.bytes(11, keys), |request, column| request.bytes(13, column.0));
        request.number(14, keys.len() as u64)
    });
    appended.map(drop)
}

fn delete(queue: &mut SmallQueue, partition: u64, key: u8) -> Result<()> {
    let times = encode_now()?;
    let keys = nest(1, nest(1, vec![key]));
    queue.append(DELETE, |request| request.number(7, 1).number(8, partition).bytes(10, times).bytes(12, keys)).map(drop)
}

/// A time after all earlier messages, as an element of a packed field.
fn encode_now() -> Result<Vec<u8>> {
    std::thread::sleep(std::time::Duration::from_millis(3));
    Ok(Message::default().number(1, now_ms()? << 18).0.split_off(1))
}

fn nest(number: u32, content: Vec<u8>) -> Vec<u8> {
    Message::default().bytes(number, content).0
}

/// Returns the plan, and what Arrow reads in the binlogs.
fn export(queue: &SmallQueue, name: &str, flags: &str) -> Result<(String, Value)> {
    let exported = queue.milvus.backup(&format!("export --to backups --name {name} {flags}"))?;
    let plan = exported.text;
    let lacks_writes = says!(plan, "warning_label");
    ensure!(exported.code == i32::from(lacks_writes) && says!(plan, "export_is_partial") == lacks_writes, "{plan}");

    let mut python = Command::new(peers::milvus()?.join("bin/python"));
    python.arg("-B").arg(source_dir().join("python/read_binlogs.py")).arg(queue.milvus.path("backups").join(name));
    let output = python.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok((plan, serde_json::from_slice(&output.stdout)?))
}
