//! The keys and files of a stopped Milvus 2.6 with any number of collections, and with Woodpecker in its bucket.
//!
//! The shards of a channel have differing checkpoints, and each channel ends with rows that are not flushed.

use std::fs::{self, File};
use std::io::Read;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::milvus_keys::{FLUSHED, SegmentPath, collection_key, default_partition, encode_log, encode_logs};
use crate::object_servers::{self, ObjectServer};
use crate::protobuf::Message;

/// The name of its bucket.
pub const BUCKET: &str = "a-bucket";
/// The number of its physical channels.
pub const CHANNELS: u64 = 16;
/// Ticks at the start of each log, each in a block of its own. The checkpoints are spread over all but the first.
const TICKS: u64 = 32;
/// A multiple of [`CHANNELS`].
const FIRST_COLLECTION: u64 = 1008;
/// Bytes of a flushed segment, and of an insert.
const ROWS_LEN: usize = 100;
/// Milvus's types of messages.
const TICK: &str = "1";
const INSERT: &str = "2";
/// Woodpecker's types of records.
const FILE_HEADER: u8 = 1;
const ENTRY: u8 = 2;
const BLOCK_HEADER: u8 = 5;
/// Checksum, type and length.
const RECORD_HEAD_LEN: usize = 9;
/// The content of the first record of a segment: version 5, no flags, first entry 0.
const SEGMENT_START: &[u8] = b"\x05\0\0\0\0\0\0\0\0\0\0\0HDR\x01";

/// What is in the store and in the bucket.
pub struct InventedMilvus {
    /// Keys and values. A transaction may have at most 128 of them.
    pub keys: Vec<(String, Vec<u8>)>,
    /// Names and contents.
    files: Vec<(String, Vec<u8>)>,
    began_ms: u64,
}

impl InventedMilvus {
    /// At least [`CHANNELS`] collections. The first `flushed` of them have a segment with one small object.
    pub fn new(collections: u64, flushed: u64) -> Self {
        let mut milvus = Self { keys: vec![save_clock()], files: Vec::new(), began_ms: now_ms() - 1000 };
        milvus.put_meta("session/id", "7");
        milvus.put_meta("session/version", "2.6.20");
        let database = Message::default().bytes(2, "default").number(3, 1).number(4, 1).number(5, milvus.time(0));
        milvus.put_meta("root-coord/database/db-info/1", database);

        milvus.put("woodpecker/instance", "a");
        milvus.put("woodpecker/version", Message::default().number(1, 1));
        milvus.put("woodpecker/logidgen", CHANNELS.to_string());
        milvus.put("woodpecker/quorumidgen", "0");
        (0..CHANNELS).for_each(|channel| milvus.add_log(channel));
        (0..collections).for_each(|number| milvus.add_collection(FIRST_COLLECTION + number, number < flushed));
        milvus
    }

    /// Adds inserts of `len` random bytes that are not flushed, to the channels in turn.
    pub fn with_large_inserts(mut self, count: u64, len: usize) -> Result<Self> {
        let mut random = File::open("/dev/urandom")?;

        // all logs end with a tick of the same time
        for number in 0..(count.div_ceil(CHANNELS) + 1) * CHANNELS {
            let channel = number % CHANNELS;
            let entry = TICKS + 2 + number / CHANNELS;
            if number < count {
                let mut column = vec![0; len];
                random.read_exact(&mut column)?;
                self.add_insert(channel, entry, column);
            } else {
                self.add_tick(channel, entry);
            }
        }
        Ok(self)
    }

    /// Writes the content of the bucket into a folder.
    pub fn write_files(&self, folder: &Path) -> Result<()> {
        self.files.iter().try_for_each(|(name, content)| write_file(&folder.join(name), content))
    }

    fn add_log(&mut self, channel: u64) {
        (0..TICKS).for_each(|entry| self.add_tick(channel, entry));
        self.add_insert(channel, TICKS, vec![7; ROWS_LEN]);
        self.add_tick(channel, TICKS + 1);

        let name = name_channel(channel);
        let log_id = channel + 1;
        self.put(&format!("woodpecker/logs/{name}"), Message::default().number(1, log_id));
        self.put(&format!("woodpecker/logs/{name}/segments/0"), Message::default().number(2, 1));
        let info = Message::default().bytes(1, name.as_str()).number(2, 2);
        self.put_meta(&format!("streamingcoord-meta/pchannel/{name}"), Message::default().bytes(1, info));
        let id = Message::default().bytes(1, STANDARD.encode(Message::default().number(2, 1).0)).number(2, 4);
        let progress = Message::default().bytes(1, id).number(2, self.time(2)).number(3, 1);
        self.put_meta(&format!("streamingnode-meta/wal/{name}/consume-checkpoint"), progress);
    }

    /// Ten rows for the first collection of the channel.
    fn add_insert(&mut self, channel: u64, entry: u64, column: Vec<u8>) {
        let collection = FIRST_COLLECTION + channel;
        let segment = Message::default().number(1, collection * 10 + 1);
        let partition = Message::default().number(1, collection * 10).number(2, 10).bytes(4, segment);
        let header = Message::default().number(1, collection).bytes(2, partition);
        let rows = Message::default().bytes(13, Message::default().bytes(4, column));

        let message = encode_message(INSERT, self.time(entry + 1), &header.0, &rows.0);
        self.add_block(channel, entry, &message);
    }

    fn add_tick(&mut self, channel: u64, entry: u64) {
        let message = encode_message(TICK, self.time(entry + 1), &[], &[]);
        self.add_block(channel, entry, &message);
    }

    fn add_block(&mut self, channel: u64, entry: u64, message: &[u8]) {
        self.files.push((format!("files/wp/{}/0/{entry}.blk", channel + 1), encode_block(entry, entry, message)));
    }

    fn add_collection(&mut self, id: u64, is_flushed: bool) {
        let physical = name_channel(id % CHANNELS);
        let partition = id * 10;
        let created = self.time(0);
        let shard = format!("{physical}_{id}v0");
        let entry = 1 + (id - FIRST_COLLECTION) / CHANNELS % (TICKS - 1);
        let position = Message::default().bytes(1, shard.as_str()).bytes(2, Message::default().number(2, entry));
        let position = position.number(4, self.time(entry + 1)).0;

        let info = Message::default().number(1, id).bytes(2, Message::default().bytes(1, format!("c{id}")));
        let info = info.number(3, created).bytes(7, shard.as_str()).bytes(8, physical).number(10, 1).number(15, 1);
        self.put_meta(&collection_key(id), info);
        let (key, info) = default_partition(id, partition, created);
        self.put_meta(&key, info);
        self.put_meta(&format!("datacoord-meta/channel-cp/{shard}"), position.clone());
        if !is_flushed {
            return;
        }

        let path = SegmentPath { collection: id, partition, segment: partition + 2 };
        let log = partition + 3;
        let info = path.encode_info(&shard, 10, FLUSHED).bytes(9, position.clone()).bytes(10, position).number(20, 2);
        self.put_meta(&path.info_key(), info);
        self.put_meta(&path.logs_key(0), encode_logs(0, [encode_log(log)]));
        self.files.push((format!("files/{}", path.log_name(0, log)), format!("{log:0ROWS_LEN$}").into_bytes()));
    }

    /// Milvus's timestamp so many milliseconds after its beginning.
    fn time(&self, after_ms: u64) -> u64 {
        (self.began_ms + after_ms) << 18
    }

    fn put_meta(&mut self, key: &str, value: impl Into<Vec<u8>>) {
        self.put(&format!("by-dev/meta/{key}"), value);
    }

    fn put(&mut self, key: &str, value: impl Into<Vec<u8>>) {
        self.keys.push((key.to_owned(), value.into()));
    }
}

/// Eyrie's settings for [`BUCKET`] on this server, which a client reaches at `address`.
pub fn describe_bucket(server: &ObjectServer, address: SocketAddr) -> String {
    server.settings_at(address, "").replace(&format!("s3://{}/", object_servers::BUCKET), &format!("s3://{BUCKET}"))
}

/// The key and value with which Milvus saves its clock now, as it also does at its start.
pub fn save_clock() -> (String, Vec<u8>) {
    ("by-dev/kv/gid/timestamp".to_owned(), (now_ms() * 1_000_000).to_be_bytes().to_vec())
}

/// Writes the ticks with which Milvus opens the logs that a restore has rebuilt. `present` is a copy of `files/wp`,
/// and the folder `added` gets the new files under their names in the bucket.
pub fn open_rebuilt_logs(present: &Path, added: &Path) -> Result<()> {
    let tick = encode_message(TICK, now_ms() << 18, &[], &[]);
    for log in list_numbers(present)?.into_iter().filter(|log| *log > CHANNELS) {
        let segment = list_numbers(&present.join(log.to_string()))?.into_iter().max().context("an empty log")?;
        let folder = present.join(format!("{log}/{segment}"));
        let block = list_numbers(&folder)?.into_iter().max().context("an empty segment")?;

        // the block's header has its number, its first entry and its last entry
        let start = if block == 0 { RECORD_HEAD_LEN + SEGMENT_START.len() } else { 0 } + RECORD_HEAD_LEN + 12;
        let content = fs::read(folder.join(format!("{block}.blk")))?;
        let last = u64::from_le_bytes(content.get(start..start + 8).context("a short block")?.try_into()?);
        let name = format!("files/wp/{log}/{segment}/{}.blk", block + 1);
        write_file(&added.join(name), &encode_block(block + 1, last + 1, &tick))?;
    }
    Ok(())
}

fn name_channel(number: u64) -> String {
    format!("by-dev-rootcoord-dml_{number}")
}

fn encode_message(kind: &str, time: u64, header: &[u8], payload: &[u8]) -> Vec<u8> {
    let time = encode_base36(time);
    let header = STANDARD.encode(header);
    let mut message = Message::default().bytes(1, payload);
    for (name, value) in [("_v", "1"), ("_t", kind), ("_tt", time.as_str()), ("_h", header.as_str())] {
        message = message.bytes(2, Message::default().bytes(1, name).bytes(2, value));
    }
    message.0
}

/// A block with one entry.
fn encode_block(number: u64, entry: u64, message: &[u8]) -> Vec<u8> {
    let data = encode_record(ENTRY, message);
    let mut header = (number as u32).to_le_bytes().to_vec();
    header.extend([entry, entry].into_iter().flat_map(u64::to_le_bytes));
    header.extend([data.len() as u32, crc32fast::hash(&data)].into_iter().flat_map(u32::to_le_bytes));

    let start = if number == 0 { encode_record(FILE_HEADER, SEGMENT_START) } else { Vec::new() };
    [start, encode_record(BLOCK_HEADER, &header), data].concat()
}

fn encode_record(kind: u8, content: &[u8]) -> Vec<u8> {
    let mut checked = vec![kind];
    checked.extend((content.len() as u32).to_le_bytes());
    checked.extend(content);
    [crc32fast::hash(&checked).to_le_bytes().to_vec(), checked].concat()
}

fn encode_base36(number: u64) -> String {
    let mut text = if number >= 36 { encode_base36(number / 36) } else { String::new() };
    text.extend(char::from_digit((number % 36) as u32, 36));
    text
}

/// The numbers that the files and folders in a folder are named by.
fn list_numbers(folder: &Path) -> Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(folder)? {
        numbers.extend(entry?.file_name().to_string_lossy().trim_end_matches(".blk").parse::<u64>().ok());
    }
    Ok(numbers)
}

fn write_file(path: &Path, content: &[u8]) -> Result<()> {
    fs::create_dir_all(path.parent().context("the folder of a file")?)?;
    Ok(fs::write(path, content)?)
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base_36_begins_with_the_highest_digit() {
        assert_eq!(encode_base36(36 * 36 + 35), "10z");
    }
}
