//! Limits of this crate, with reasons.

use std::time::Duration;

/// Damaged files that a verification lists individually; all are counted.
pub(crate) const FINDINGS_LISTED_MAX: usize = 1000;
/// Interval at which a slice stores its progress on this machine: the work that a restart repeats.
pub(crate) const PASS_SAVED_EVERY: Duration = Duration::from_secs(3);
/// After a longer pause, a verification of all data begins again, since what it has read may have been damaged since.
pub(crate) const PASS_PAUSE_MAX_MS: u64 = 7 * 24 * 3600 * 1000;
/// A scheduled expiry reads the object index at least this often, even if the same revisions are kept.
pub(crate) const EXPIRY_SKIPPED_MAX_MS: u64 = 24 * 3600 * 1000;
/// First pause before a failed tail is restarted; doubled up to [`TAIL_RETRY_MAX`].
pub(crate) const TAIL_RETRY_FIRST: Duration = Duration::from_secs(2);
/// Longest pause before a failed tail is restarted.
pub(crate) const TAIL_RETRY_MAX: Duration = Duration::from_secs(30);
/// Plain size of a merged change-log segment, which is built in memory.
pub(crate) const TAIL_MERGE_LEN: u64 = 16 << 20;
/// A change-log segment of this plain size is not merged.
pub(crate) const TAIL_LONG_LEN: u64 = 2 << 20;
/// Pause after a failed merge of the index.
pub(crate) const MERGE_RETRY_AFTER: Duration = Duration::from_secs(600);
/// Queued commands for a running tail.
pub(crate) const COMMANDS_WAITING: usize = 16;
/// Files that an expiry deletes between two signs of activity: one request, where the store deletes in batches.
pub(crate) const SWEEP_BATCH: usize = 1000;
/// Packs that a verification or a copy works on at once. Each is in memory, during a copy up to three times.
pub(crate) const PACKS_READ_AT_ONCE: usize = 3;
/// A larger file is no pack, and is not read into memory.
pub(crate) const PACK_FILE_LEN_MAX: u64 = 128 << 20;
/// Damaged objects that one repair copies again from Milvus's bucket; their names are sent to the running backup.
pub(crate) const REPAIRED_AT_ONCE_MAX: usize = 100_000;
/// Attempts to download a snapshot, each from the endpoint that is most suitable at that time.
pub(crate) const SNAPSHOT_ATTEMPTS_MAX: u32 = 5;
/// First pause after a lost connection to etcd; doubled up to [`RECONNECT_PAUSE_MAX`].
pub(crate) const RECONNECT_PAUSE_FIRST: Duration = Duration::from_millis(100);
/// Longest pause between attempts to connect to etcd.
pub(crate) const RECONNECT_PAUSE_MAX: Duration = Duration::from_secs(5);
/// `take` gives up after this time if the source has not responded in this run: no work would be lost.
pub(crate) const SILENCE_AT_FIRST_MAX: Duration = Duration::from_secs(20);
/// `take` gives up after this time if the source has responded before: it may be restarting, and objects are still
/// copied meanwhile.
pub(crate) const SILENCE_LATER_MAX: Duration = Duration::from_secs(300);
/// Interval of messages about an unresponsive source.
pub(crate) const SILENCE_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A watch that delivers neither events nor progress notifications for this long counts as disconnected.
pub(crate) const WATCH_SILENCE_MAX: Duration = Duration::from_secs(20);
/// Queued batches of watch responses. Each has at most one HTTP/2 window, about 2 MiB, or one larger message.
pub(crate) const SOURCE_EVENTS_WAITING: usize = 16;
/// Sleep between two reads of a busy watch: adds this much lag, but limits wake-ups to some hundred a second instead of
/// one per change. Must stay short: etcd buffers some ten milliseconds of changes for a slow watcher and then reads
/// them from disk, which is much more expensive for it.
pub(crate) const WATCH_READ_PAUSE: Duration = Duration::from_millis(2);
/// Watch responses processed as one batch.
pub(crate) const RESPONSES_AT_ONCE: usize = 4096;
/// Queued requests on a watch stream: all creations and cancellations of a batched read, twice.
pub(crate) const WATCH_ASKS_WAITING: usize = 4 * HISTORICAL_WATCHES_MAX as usize;
/// Changes per second from which history is read in batches: well above Milvus's normal load, for which a live watch
/// has less lag.
pub(crate) const BATCHED_READ_BUSY_RATE: u64 = 2000;
/// Consecutive windows of half a second that must exceed [`BATCHED_READ_BUSY_RATE`].
pub(crate) const BATCHED_READ_BUSY_WINDOWS: u32 = 3;
/// Interval of batched reads, which adds as much lag. Each one blocks writers while the store reads, some milliseconds;
/// etcd itself reads history for slow watchers ten times a second.
pub(crate) const BATCHED_READ_EVERY: Duration = Duration::from_millis(300);
/// Consecutive batched reads without a full historical watch after which the store counts as idle: below about 800
/// changes a second.
pub(crate) const BATCHED_READ_EMPTY_MAX: u32 = 3;
/// Revisions per historical watch: what etcd puts into one response. More would arrive only 100 ms later.
pub(crate) const REVISIONS_PER_WATCH: i64 = 1000;
/// Historical watches per batched read: etcd checks each of them for every change. Sufficient for 200,000 changes a
/// second.
pub(crate) const HISTORICAL_WATCHES_MAX: i64 = 64;
/// Approximate bytes of keys and values per batched read; several of them may wait for the archive.
pub(crate) const BATCHED_READ_LEN: u64 = 4 << 20;
/// A batched read that exceeds this size is abandoned in favor of a live watch.
pub(crate) const BATCHED_READ_LEN_MAX: usize = 64 << 20;
/// How long a live watch is used before batched reads are tried again, after the store had compacted its history or
/// responded unexpectedly.
pub(crate) const BATCHED_READ_REST: Duration = Duration::from_secs(120);
/// Compaction by number of revisions runs every five minutes; this adds a minute for it to finish.
pub(crate) const COMPACTION_CYCLE: Duration = Duration::from_secs(6 * 60);
/// A store that can still read a revision this far back after a compaction cycle retains far more history than a
/// batched read needs.
pub(crate) const BATCHED_READ_HISTORY_MIN: i64 = 100_000;
/// Time limit to connect a watch to one endpoint before the next one is tried.
pub(crate) const WATCH_DIAL_LIMIT: Duration = Duration::from_secs(3);
/// A longer pause between two changes ends an idle period. Milvus saves its clock every 3 s, and the catalog takes 6 s
/// without a sign of the source for an outage.
pub(crate) const IDLE_PAUSE_MAX: Duration = Duration::from_millis(4500);
/// Segments that get files of their own after a pause of `INLINE_PAUSE`. Further ones travel in their records.
pub const FILES_AFTER_PAUSE: u32 = 3;
/// With this pause, these files and their records average one request a second.
pub(crate) const INLINE_PAUSE: Duration = Duration::from_secs(4);
/// Largest stored segment in a record. Readers fetch hundreds of records.
pub(crate) const INLINE_LEN_MAX: u64 = 64 << 10;
/// A segment of a larger plain size is unlikely to become that small.
pub(crate) const INLINE_PLAIN_LEN_MAX: usize = 1 << 20;
/// Inline segments are merged early at this total size, since checkpoints contain them.
pub(crate) const INLINE_TOTAL_LEN_MAX: u64 = 2 << 20;
/// Inline segments that get their files with one record: those of an interrupted interval of ten minutes.
pub(crate) const INLINE_STORED_AT_ONCE: usize = 600;
/// Interval at which a running backup lists the requests of other commands.
pub(crate) const REQUESTS_POLL_EVERY: Duration = Duration::from_secs(2);
/// Time after which a running backup first stores its counts of requests. The interval then doubles.
pub(crate) const TRAFFIC_STORED_FIRST: Duration = Duration::from_secs(10 * 60);
/// The longest such interval: each write leaves a version in a bucket that keeps them.
pub(crate) const TRAFFIC_STORED_EVERY: Duration = Duration::from_secs(60 * 60);
/// Records of other commands that a running backup writes before it continues its own work.
pub(crate) const RECORDS_APPENDED_AT_ONCE: usize = 32;
/// Interval of progress records when there is nothing else to record. A restore to a time is possible once the archive
/// knows that no later change precedes it; a running Milvus writes more often than this.
pub(crate) const PROGRESS_RECORD_EVERY: Duration = Duration::from_secs(4);

/// Most objects recorded by one index file: what an interruption may cause to be copied again.
pub(crate) const PIECE_OBJECTS_MAX: usize = 1024;
/// Longest time until copied objects are recorded in an index file.
pub(crate) const PIECE_AGE: Duration = Duration::from_secs(1);
/// Pause before a missing object or a failed copy is retried.
pub(crate) const COPY_RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Bytes of keys and values that may wait for a slow bucket before reading from the source pauses.
pub(crate) const TAIL_WAITING_MAX: usize = 64 << 20;
/// Interval at which all missing objects are tried again, also those that only earlier revisions need.
pub(crate) const RECONCILE_EVERY: Duration = Duration::from_secs(15 * 60);
/// Shortest interval at which the objects are tried again that the newest revision lacks.
pub(crate) const RECHECK_EVERY_MIN: Duration = Duration::from_secs(5);
/// The interval at which objects are tried again, for each of many missing objects: they cost two requests a second.
pub(crate) const RECHECK_PER_OBJECT: Duration = Duration::from_millis(500);
/// Up to this many missing objects, each revision is checked for whether it still needs them; with more, one a second.
pub(crate) const ABSENCES_CHECKED_ALWAYS: usize = 64;
/// Records for the missing objects of one range; it limits the size of checkpoints when a whole bucket is missing.
pub(crate) const HOLE_RECORDS_MAX: usize = 10;
/// How long a backup has run before it reads objects whose entries have no proof: its start has other work.
pub(crate) const PROVING_AFTER: Duration = Duration::from_secs(10 * 60);
/// The average rate of these reads, which Milvus must not notice: 20 TB take a month.
pub(crate) const PROVING_BYTES_PER_SEC: u64 = 8_000_000;
/// The pause before each of them, which limits the requests for small objects.
pub(crate) const PROVING_PAUSE: Duration = Duration::from_millis(50);
/// Bytes after which their proofs are recorded: what a restart causes to be read again.
pub(crate) const PROVING_BATCH_BYTES: u64 = 1 << 30;
/// After a gap, objects are compared that were written up to this long before it: clocks differ.
pub(crate) const MODIFIED_MARGIN: Duration = Duration::from_secs(15 * 60);
/// Interval at which the source is asked whether its users or roles have changed.
pub(crate) const AUTH_CHECK_EVERY: Duration = Duration::from_secs(2);
/// Shortest interval of the full snapshots that such changes cause.
pub(crate) const AUTH_SNAPSHOT_EVERY: Duration = Duration::from_secs(20);
/// Timer interval of the tail.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// Consecutive failed copies after which a single run fails; a tail retries indefinitely.
pub(crate) const COPY_FAILURES_MAX: u32 = 16;
/// Pause before a failed scheduled full snapshot is retried.
pub(crate) const FULL_RETRY_AFTER: Duration = Duration::from_secs(300);
/// Interval of progress requests on an idle watch.
pub(crate) const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// How often the backup looks for changed settings.
pub(crate) const SETUP_CHECK_EVERY: Duration = Duration::from_secs(30);

/// Interval at which flushes are planned. It adds to the age of unflushed writes.
pub const FLUSH_TICK: Duration = Duration::from_secs(1);
/// Most flushes that run at once or start in one tick, and as many inspections. It limits the load on Milvus.
pub(crate) const FLUSH_CALLS_MAX: usize = 16;
/// Time limit of a request to flush, or of an inspection: three periods of Milvus's default rate limit.
pub(crate) const FLUSH_CALL_LIMIT: Duration = Duration::from_secs(30);
/// Pause after a failed call. Milvus may have executed it, so this is the period of its rate limit.
pub(crate) const FLUSH_RETRY_MS: u64 = 10_000;
/// Shortest time between two connections to Milvus, so that many collections cause few failed logins.
pub(crate) const FLUSH_RECONNECT_AFTER: Duration = Duration::from_secs(5);
/// Calls may fail this long without an alarm. It covers one retry, for example after a rename.
pub(crate) const FLUSH_FAILING_MAX_MS: u64 = 15_000;
/// A flush that has not moved the checkpoint in this time raises an alarm. It usually takes 3 s, with batched
/// checkpoints (since 2.4) up to 10 s more.
pub(crate) const FLUSH_STALLED_AFTER_MS: u64 = 30_000;
/// A stalled flush is repeated no sooner: each one seals segments, but a restarted data node has forgotten the first.
pub(crate) const FLUSH_REPEAT_AFTER_MS: u64 = 60_000;
/// Longest interval at which a collection is inspected, so that a wrong address or login shows before a flush is due.
pub(crate) const INSPECT_EVERY_MAX_MS: u64 = 60_000;
/// Milvus saves its clock every 3 s. If that has stood still for this long, Milvus was stopped.
pub(crate) const MILVUS_STOPPED_AFTER_MS: u64 = 10_000;
/// After that, all checkpoints are old until the data nodes have started. For this time, they are no sign of writes.
pub(crate) const MILVUS_START_MS: u64 = 30_000;
/// Attempts of `take --flush` for one collection.
pub(crate) const FLUSH_ONCE_ATTEMPTS: u32 = 2;
/// `take --flush` gives up if no collection is finished in this time: an overdue checkpoint, and a slow flush after it.
pub(crate) const FLUSH_ONCE_SILENCE_MAX_MS: u64 = 180_000;

/// Shortest pause between two listings of all of Milvus's objects, which are needed while its keys are not understood.
pub(crate) const FULL_LISTING_PAUSE_MIN: Duration = Duration::from_secs(2);
/// The pause between two full listings is also this many times as long as the last listing, so that a large bucket is not
/// listed all the time.
pub(crate) const FULL_LISTING_PAUSE_FACTOR: u32 = 4;
/// Pause between two readings of Milvus's queue: Milvus writes a time tick as often.
pub(crate) const ROWS_READ_EVERY: Duration = Duration::from_millis(200);
/// Like `ROWS_READ_EVERY`, for a Woodpecker service, where each channel takes a request to etcd and several to its servers.
pub(crate) const ROWS_SERVICE_READ_EVERY: Duration = Duration::from_secs(1);
/// Like `ROWS_SERVICE_READ_EVERY`, for a Woodpecker in the bucket, where requests cost money, while all channels have
/// messages.
pub(crate) const ROWS_BUCKET_READ_EVERY: Duration = Duration::from_millis(1250);
/// Like `ROWS_BUCKET_READ_EVERY`, but while no channel has messages. Each takes one request in a round, and a second in every
/// third round. It must stay below one request a second, and the next write must be archived within 3 s.
pub(crate) const ROWS_BUCKET_IDLE_READ_EVERY: Duration = Duration::from_millis(1500);
/// Like `ROWS_BUCKET_IDLE_READ_EVERY`, but while only some channels have messages. The others take two requests in each
/// round.
pub(crate) const ROWS_BUCKET_MIXED_READ_EVERY: Duration = Duration::from_millis(2100);
/// How long a round of Woodpecker waits for the change log to reach its revision. Otherwise it counts a round later.
pub(crate) const ROWS_CHANGES_WAIT: Duration = Duration::from_millis(200);
/// Pause after a failed reading of the queue.
pub(crate) const ROWS_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Without writes, the row log's mark is renewed this often. It costs one record.
pub(crate) const ROWS_IDLE_MARK_EVERY: Duration = Duration::from_secs(5);
/// Interval at which the channel checkpoints are read again. They only bound what retention keeps.
pub(crate) const ROWS_CHECKPOINTS_EVERY: Duration = Duration::from_secs(30);
/// Time limit to read Milvus's clock. Without it, messages are still archived.
pub(crate) const ROWS_CLOCK_LIMIT: Duration = Duration::from_secs(2);
/// Failures to read the queue are recorded after this time: a broker's election or restart takes less.
pub(crate) const ROWS_FAILING_MAX: Duration = Duration::from_secs(10);
/// A queue without time ticks is recorded after this time: a Milvus that restarts waits for its old sessions first.
pub(crate) const ROWS_STALLED_MAX: Duration = Duration::from_secs(45);
/// Channels of Kafka or Woodpecker that are read at the same time, each up to `ROWS_BATCH_LEN`. Milvus has 16.
pub(crate) const ROWS_CHANNELS_AT_ONCE: usize = 16;
/// The earlier timelines whose queues a new row log is compared with.
pub(crate) const ROWS_EARLIER_TIMELINES: usize = 8;
/// New collections that are remembered until their channels are read. Milvus uses its channels in turn, so these have all.
pub(crate) const ROWS_CREATED_MAX: usize = 1024;
/// Interval at which the catalog is searched for files of the row log to merge.
pub(crate) const ROWS_MERGE_EVERY: Duration = Duration::from_secs(10);
/// After a search through a queue without a result, the next one waits so many times as long as the search took.
pub(crate) const ROWS_SEARCH_PAUSE_FACTOR: u32 = 4;
/// The least pause between two searches for evidence that Milvus has unflushed writes. An operator waits for the result.
pub(crate) const WRITE_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Like `WRITE_CHECK_EVERY`, but once the evidence seems to be gone.
pub(crate) const WRITE_CHECK_UNKNOWN_EVERY: Duration = Duration::from_secs(30);

/// Largest object that goes into a pack. For larger ones, the transfer takes longer than the request.
pub(crate) const PACKED_LEN_MAX: u64 = 512 << 10;

/// Packs that are uploaded at once. Each is in memory meanwhile.
pub(crate) const PACKS_AT_ONCE: usize = 2;

/// Copies from which a shard writes a receipt, and a backup records those that it has adopted. A pack may add as many.
pub(crate) const RECEIPT_COPIES: usize = 4096;

/// Longest time between the receipts of a shard: the work that it repeats after it was killed.
pub(crate) const RECEIPT_AGE_MAX: Duration = Duration::from_secs(60);

/// Maximum size in bytes of a receipt: twice that of a full one with the longest names.
pub(crate) const RECEIPT_LEN_MAX: usize = 64 << 20;

/// Receipts that are read at once. Each takes some megabytes of memory.
pub(crate) const RECEIPTS_READ_AT_ONCE: usize = 4;

/// Incomplete shards that a message names.
pub(crate) const SHARDS_NAMED_MAX: usize = 20;

/// Default of `milvus.pack-from`: more objects than one flush of a collection writes.
pub(crate) const PACK_FROM_DEFAULT: usize = 100;

/// Time after which a run that began without the whole index compares all references with it. It is not urgent, and a
/// restart should not cause it.
pub(crate) const WHOLE_INDEX_AFTER: Duration = Duration::from_secs(60 * 60);

/// Objects that this comparison handles without a pause: about 20 milliseconds.
pub(crate) const OBJECTS_COMPARED_AT_ONCE: usize = 2000;

/// Revisions that wait in memory for an index that can't be read. The next run reads them from the source again.
pub(crate) const REVISIONS_BEHIND_MAX: usize = 100_000;

/// Records that a verification holds in memory. It always reads the newest of them: four checkpoints' worth.
pub(crate) const RECORDS_AT_ONCE: usize = 2048;

/// Time for which a command that also works without the present waits for it. A running backup needs about five seconds.
pub(crate) const CATCH_UP_BRIEF_LIMIT: Duration = Duration::from_secs(10);
/// Milvus saves its clock three seconds ahead, and so at least once in this time, even under load.
pub(crate) const MILVUS_CLOCK_AHEAD_MAX: Duration = Duration::from_secs(8);
/// Pause between two readings of the catalog while `take` waits for a running backup.
pub(crate) const CATCH_UP_POLL: Duration = Duration::from_millis(250);
/// Interval at which `take` then asks for a new mark of the row log: beside an idle Milvus, a backup records only two a minute.
pub(crate) const CATCH_UP_RENEWAL_EVERY: Duration = Duration::from_secs(4);
