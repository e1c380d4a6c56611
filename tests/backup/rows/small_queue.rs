//! A small Milvus 2.3 whose rocksmq is written by the real RocksDB, message by message.

use std::io::Read;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::clock::now_ms;
use eyrie_tests::rocksmq::{DELETE, INSERT, RocksDb, TICK};
use eyrie_tests::small_milvus::{FLUSHED, Message, Outcome, SmallMilvus, collection};

const CHANNEL: &str = "by-dev-rootcoord-dml_0";
const LEVEL_0: u64 = 1;

pub(super) struct SmallQueue {
    pub(super) milvus: SmallMilvus,
    database: RocksDb,
    /// The time of the last message.
    last: u64,
    /// New messages get a time this long ago.
    pub(super) age_ms: u64,
    /// Whether only the counter of their time advances, as in a Milvus without its store.
    pub(super) is_clock_stopped: bool,
}

impl SmallQueue {
    /// The collection `birds`, with its checkpoint at a first tick. `more` has further lines of the configuration.
    pub(super) fn start(more: &str) -> Result<Self> {
        Self::start_earlier(more, 0)
    }

    pub(super) fn start_earlier(more: &str, age_ms: u64) -> Result<Self> {
        let milvus = SmallMilvus::start()?;
        let database = RocksDb::open(&milvus.path("rdb_data"))?;
        let partition = Message::default().number(1, 2).bytes(2, "_default").number(4, 1);
        let version = ("session/version".into(), b"2.3.5".to_vec());
        milvus.put(&[version, collection(1, "birds"), ("root-coord/partitions/1/2".into(), partition.0)])?;

        let mut queue = Self { milvus, database, last: 0, age_ms, is_clock_stopped: false };
        queue.configure("rdb_data", more)?;
        queue.save_checkpoint()?;
        Ok(queue)
    }

    /// Names this folder as the queue.
    pub(super) fn configure(&self, folder: &str, more: &str) -> Result<()> {
        self.milvus.configure(more)?;
        let file = self.milvus.path("eyrie.yaml");
        let setting = format!("milvus: {{ queue: {{type: rocksmq, path: {}}}, ", self.milvus.path(folder).display());
        Ok(std::fs::write(&file, std::fs::read_to_string(&file)?.replace("milvus: { ", &setting))?)
    }

    /// Makes the key pair `identity`, and encrypts the archive for it.
    pub(super) fn encrypt(&self) -> Result<()> {
        let identity = self.milvus.path("identity");
        self.milvus.eyrie.run(&["keygen", &identity.display().to_string()])?;
        let text = std::fs::read_to_string(identity)?;
        let recipient = text.split_whitespace().find(|word| word.starts_with("age1")).context("a public key")?;
        self.configure("rdb_data", &format!("recipients: [{recipient}]"))
    }

    /// Returns the payload in hex.
    pub(super) fn insert(&mut self, rows: u64) -> Result<String> {
        let columns = Message::default().bytes(2, "a secret column").0;
        self.append(INSERT, |request| {
            request.number(7, 1).number(8, 2).number(9, 3).bytes(13, columns).number(14, rows)
        })
    }

    /// Inserts a row of so many bytes, which no compression shrinks. Returns the payload in hex.
    pub(super) fn insert_large(&mut self, len: usize) -> Result<String> {
        let mut column = vec![0; len];
        std::fs::File::open("/dev/urandom")?.read_exact(&mut column)?;
        let columns = Message::default().bytes(2, column).0;
        self.append(INSERT, |request| request.number(7, 1).number(8, 2).number(9, 3).bytes(13, columns).number(14, 1))
    }

    /// Inserts into a collection that the keys do not have, in a channel of its own.
    pub(super) fn insert_elsewhere(&mut self, rows: u64) -> Result<()> {
        std::thread::sleep(Duration::from_millis(3));
        self.last = now_ms()? << 18;
        let base = Message::default().number(1, INSERT).number(3, self.last);
        let request = Message::default().bytes(1, base.0).number(7, 11).number(8, 12).number(9, 13).number(14, rows);
        self.database.append("by-dev-rootcoord-dml_1", self.last_id(), &request.0).map(drop)
    }

    pub(super) fn delete(&mut self, rows: u64) -> Result<String> {
        self.append(DELETE, |request| request.number(7, 1).number(8, u64::MAX).number(11, rows))
    }

    /// Writes a message that no release can decode.
    pub(super) fn append_unreadable(&mut self) -> Result<()> {
        self.database.append(CHANNEL, self.last_id() + 1, &[0xff; 9]).map(drop)
    }

    /// Writes a time tick, and saves Milvus's clock.
    pub(super) fn tick(&mut self) -> Result<()> {
        self.append(TICK, |request| request)?;
        let clock_ns = ((self.last >> 18) + 3000) * 1_000_000;
        self.milvus.put_keys(&[("by-dev/kv/gid/timestamp".into(), clock_ns.to_be_bytes().into())])
    }

    /// Writes a time tick that got its time before the last write did.
    pub(super) fn tick_late(&mut self) -> Result<()> {
        self.append_late(TICK, |request| request).map(drop)
    }

    /// The same for a delete, as that of a concurrent client. Returns the payload in hex.
    pub(super) fn delete_late(&mut self) -> Result<String> {
        self.append_late(DELETE, |request| request.number(7, 1).number(8, u64::MAX).number(11, 1))
    }

    fn append_late(&mut self, kind: u64, add_fields: impl FnOnce(Message) -> Message) -> Result<String> {
        let base = Message::default().number(1, kind).number(3, self.last - (1 << 18));
        self.database.append(CHANNEL, self.last_id() + 1, &add_fields(Message::default().bytes(1, base.0)).0)
    }

    /// Writes a newer time tick with the ID of the last message, as an emptied Kafka may.
    pub(super) fn reuse_last_id(&mut self) -> Result<()> {
        let base = Message::default().number(1, TICK).number(3, self.last + (1 << 18));
        self.database.append(CHANNEL, self.last_id(), &Message::default().bytes(1, base.0).0).map(drop)
    }

    /// Puts a second collection of the channel, with its checkpoint at a new tick.
    pub(super) fn save_second_checkpoint(&mut self) -> Result<()> {
        self.tick()?;
        let position = Message::default().bytes(1, CHANNEL).bytes(2, self.last_id().to_le_bytes()).number(4, self.last);
        self.milvus.put(&[collection(5, "bees"), (format!("datacoord-meta/channel-cp/{CHANNEL}_5v0"), position.0)])
    }

    /// Everything so far counts as flushed.
    pub(super) fn save_checkpoint(&mut self) -> Result<()> {
        self.tick()?;
        self.put_checkpoint(self.last_id())
    }

    /// Deletes a row, and leaves the keys as Milvus 2.6 does when it has read that delete of the release before: the
    /// checkpoint has its time, although it is not flushed. Returns the payload in hex.
    pub(super) fn delete_and_upgrade(&mut self) -> Result<String> {
        let earlier_id = self.last_id();
        let delete = self.delete(1)?;
        self.use_streaming_service()?;
        self.put_checkpoint(earlier_id)?;
        Ok(delete)
    }

    pub(super) fn use_streaming_service(&self) -> Result<()> {
        self.milvus.put(&[(format!("streamingcoord-meta/pchannel/{CHANNEL}"), Vec::new())])
    }

    /// Deletes a row, and flushes that into an L0 segment. Returns the payload in hex.
    pub(super) fn delete_into_segment(&mut self) -> Result<String> {
        let delete = self.delete(1)?;
        let info = Message::default().number(1, 40).number(2, 1).number(3, u64::MAX);
        let info = info.bytes(4, format!("{CHANNEL}_1v0")).number(6, FLUSHED).number(20, LEVEL_0);
        let log = Message::default().number(1, 1).number(2, self.last).number(3, self.last).number(6, 41);
        let logs = Message::default().number(1, 100).bytes(2, log.0);

        self.milvus.write_object("delta_log/1/-1/40/41", "a delete")?;
        self.milvus.put(&[
            ("datacoord-meta/s/1/-1/40".into(), info.0),
            ("datacoord-meta/deltalog/1/-1/40/100".into(), logs.0),
        ])?;
        Ok(delete)
    }

    /// Gives a segment with rows a delete of this moment, as the compaction of an L0 segment does.
    pub(super) fn compact_a_delete(&mut self) -> Result<()> {
        self.delete(1)?;
        let log = Message::default().number(1, 1).number(2, self.last).number(3, self.last).number(6, 42);
        let logs = Message::default().bytes(2, log.0);

        self.milvus.flush(3)?;
        self.milvus.write_object("delta_log/1/2/3/42", "a delete")?;
        self.milvus.put(&[("datacoord-meta/deltalog/1/2/3/0".into(), logs.0)])
    }

    /// The hybrid timestamp of the last message.
    pub(super) fn last_time(&self) -> u64 {
        self.last
    }

    /// Puts the segment of the inserts in this state, with binlogs from and to these times.
    pub(super) fn put_segment(&self, state: u64, binlogs: &[(u64, u64)]) -> Result<()> {
        self.put_segment_with(Message::default().number(6, state), binlogs)
    }

    /// The same with these fields in its value.
    pub(super) fn put_segment_with(&self, fields: Message, binlogs: &[(u64, u64)]) -> Result<()> {
        let end = Message::default().number(4, binlogs.last().map_or(0, |(_, to)| *to));
        let info = fields.number(1, 3).number(2, 1).number(3, 2).bytes(4, format!("{CHANNEL}_1v0"));
        let mut pairs = vec![("datacoord-meta/s/1/2/3".to_owned(), info.bytes(10, end.0).0)];

        let mut logs = Message::default();
        for (id, (from, to)) in (50..).zip(binlogs) {
            self.milvus.write_object(&format!("insert_log/1/2/3/0/{id}"), "rows")?;
            logs = logs.bytes(2, Message::default().number(1, 4).number(2, *from).number(3, *to).number(6, id).0);
        }
        pairs.extend((!binlogs.is_empty()).then(|| ("datacoord-meta/binlog/1/2/3/0".to_owned(), logs.0)));
        self.milvus.put(&pairs)
    }

    /// It gets the time of the last message.
    fn put_checkpoint(&self, id: u64) -> Result<()> {
        let position = Message::default().bytes(1, CHANNEL).bytes(2, id.to_le_bytes()).number(4, self.last);
        self.milvus.put(&[(format!("datacoord-meta/channel-cp/{CHANNEL}_1v0"), position.0)])
    }

    /// Drops all messages but the last, as retention does.
    pub(super) fn drop_earlier_messages(&mut self) -> Result<()> {
        self.database.ask(&format!("delete {CHANNEL} 0 {}", self.last_id())).map(drop)
    }

    /// Kills Milvus with its hold on the queue, and the store, whose data directory is lost.
    pub(super) fn lose_store(&mut self) -> Result<()> {
        self.write_to("unused-queue")?;
        self.milvus.lose_store()
    }

    /// Milvus closes its queue, and opens the one in this folder.
    pub(super) fn write_to(&mut self, folder: &str) -> Result<()> {
        self.database = RocksDb::open(&self.milvus.path(folder))?;
        Ok(())
    }

    /// Milvus continues on the store and the queue that a restore with [`SmallQueue::targets`] has made.
    pub(super) fn continue_on(&mut self, name: &str) -> Result<()> {
        self.write_to(&format!("{name}-queue"))?;
        self.milvus.start_store_on(&format!("{name}-data"))
    }

    /// Runs `take` after a tick.
    pub(super) fn take(&mut self) -> Result<Outcome> {
        self.tick()?;
        self.milvus.backup("take")
    }

    pub(super) fn take_ok(&mut self) -> Result<()> {
        let taken = self.take()?;
        ensure!(taken.code == 0, "{}", taken.text);
        Ok(())
    }

    /// The flags that restore into new folders with this name.
    pub(super) fn targets(&self, name: &str) -> String {
        let queue = self.milvus.path(format!("{name}-queue"));
        format!("--data-dir {name}-data --to-bucket ./{name}-bucket --to-queue rocksmq://{}", queue.display())
    }

    /// The inserts and deletes that the real RocksDB finds in a rebuilt queue.
    pub(super) fn read_writes(&self, folder: &str) -> Result<Vec<String>> {
        RocksDb::open(&self.milvus.path(folder))?.read_writes(CHANNEL)
    }

    pub(super) fn append(&mut self, kind: u64, add_fields: impl FnOnce(Message) -> Message) -> Result<String> {
        std::thread::sleep(Duration::from_millis(3));
        self.last = if self.is_clock_stopped { self.last + 10 } else { (now_ms()? - self.age_ms) << 18 };
        let base = Message::default().number(1, kind).number(3, self.last);
        self.database.append(CHANNEL, self.last_id(), &add_fields(Message::default().bytes(1, base.0)).0)
    }

    /// Rocksmq takes its IDs from the same clock, a little later.
    fn last_id(&self) -> u64 {
        self.last + 7
    }
}
