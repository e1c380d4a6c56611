//! Limits of this crate, with reasons.

use std::time::Duration;

/// Times that a suspect file of Milvus's bucket is checked again before it counts as damaged. Milvus overwrites merged
/// statistics before it stores their new size, and that moment must not be met every time.
pub const DAMAGE_CONFIRMATIONS: u32 = 2;
/// Pause before each of these checks.
pub const DAMAGE_CONFIRMATION_PAUSE: Duration = Duration::from_millis(750);
/// With more suspect files, a second listing is cheaper than a request for each.
pub const SUSPECTS_REQUESTED_MAX: usize = 1000;
/// While Milvus's bucket is damaged, the agent checks it at least this often, so that the alarm ends soon after a repair.
pub const DAMAGED_BUCKET_RECHECK_MS: u64 = 5 * 60_000;
/// A younger object that no metadata names may belong to a running compaction or import. Milvus waits at least as long.
pub const UNREFERENCED_AFTER: Duration = Duration::from_secs(3600);
/// Archived revisions that a repair reads to tell the contents of a name apart. Each costs a full snapshot.
pub const PROOF_POINTS_MAX: usize = 8;
/// Keys that a repair changes in one transaction. etcd allows 128 comparisons by default.
pub const KEYS_CHANGED_AT_ONCE: usize = 64;
/// Largest document (an object that lists others, for a segment or snapshot): usually some kilobytes, with thousands of
/// files some megabytes.
pub const DOCUMENT_BYTES_MAX: u64 = 64 << 20;
/// Keys and values are hashed in blocks of this size: enough for BLAKE3 to use SIMD fully.
pub const HASHED_AT_ONCE_BYTES: usize = 64 << 10;
/// Damaged files that a verification lists individually; all are counted.
pub const FINDINGS_LISTED_MAX: usize = 1000;
/// A slice of a verification of all data begins no further file after this time, and the other jobs get their turn.
pub const VERIFY_SLICE: Duration = Duration::from_secs(60);
/// Interval at which a slice stores its progress on this machine: the work that a restart repeats.
pub const PASS_SAVED_EVERY: Duration = Duration::from_secs(3);
/// After a longer pause, a verification of all data begins again, since what it has read may have been damaged since.
pub const PASS_PAUSE_MAX_MS: u64 = 7 * 24 * 3600 * 1000;
/// When a verification has held up the other jobs for this long, full snapshots are taken beside it.
pub const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(120);
/// A scheduled expiry reads the object index at least this often, even if the same revisions are kept.
pub const EXPIRY_SKIPPED_MAX_MS: u64 = 24 * 3600 * 1000;
/// Pending notifications; further ones are dropped.
pub const NOTICES_WAITING: usize = 64;
/// Attempts to deliver a notification.
pub const NOTICE_ATTEMPTS: u32 = 3;
/// Time limit of one attempt.
pub const NOTICE_LIMIT: Duration = Duration::from_secs(20);
/// Source messages whose time is stored until they are archived; beyond this, the lag is that of the oldest.
pub const REVISIONS_REMEMBERED: usize = 16 << 10;
/// Interval at which the agent checks its schedules.
pub const SCHEDULE_TICK: Duration = Duration::from_secs(1);
/// First pause before a failed job is retried; doubled with each failure up to [`JOB_RETRY_MAX`].
pub const JOB_RETRY_FIRST: Duration = Duration::from_secs(60);
/// Longest pause before a failed job is retried.
pub const JOB_RETRY_MAX: Duration = Duration::from_secs(3600);
/// First pause before a failed tail is restarted; doubled up to [`TAIL_RETRY_MAX`].
pub const TAIL_RETRY_FIRST: Duration = Duration::from_secs(2);
/// Longest pause before a failed tail is restarted.
pub const TAIL_RETRY_MAX: Duration = Duration::from_secs(30);
/// Interval at which a standby agent checks whether the archive has an active writer.
pub const STANDBY_EVERY: Duration = Duration::from_secs(10);
/// Interval at which the agent checks whether locks must be extended. That costs two requests.
pub const LOCKS_CHECKED_EVERY: Duration = Duration::from_secs(3600);
/// Plain size of a merged change-log segment, which is built in memory.
pub const TAIL_MERGE_LEN: u64 = 16 << 20;
/// A change-log segment of this plain size is not merged.
pub const TAIL_LONG_LEN: u64 = 2 << 20;
/// Pause after a failed merge of the index.
pub const MERGE_RETRY_AFTER: Duration = Duration::from_secs(600);
/// Queued commands for a running tail.
pub const COMMANDS_WAITING: usize = 16;
/// Files that an expiry deletes between two signs of activity: one request, where the store deletes in batches.
pub const SWEEP_BATCH: usize = 1000;
/// Packs that a verification or a copy works on at once. Each is in memory, during a copy up to three times.
pub const PACKS_READ_AT_ONCE: usize = 3;
/// A larger file is no pack, and is not read into memory.
pub const PACK_FILE_LEN_MAX: u64 = 128 << 20;
/// Damaged objects that one repair copies again from Milvus's bucket; their names are sent to the running backup.
pub const REPAIRED_AT_ONCE_MAX: usize = 100_000;
/// Interval at which a deleting writer renews its sign of activity.
pub const STILL_HERE_EVERY: Duration = Duration::from_secs(15);
/// Interval at which an active writer updates the pin file.
pub const PIN_EVERY: Duration = Duration::from_secs(10);
/// Time limit of a read request to etcd: longer than an election, short enough to detect a dead endpoint.
pub const ASK_LIMIT: Duration = Duration::from_secs(10);
/// Objects of a Milvus instance that are checked to validate the configured location: enough to tolerate a few lost
/// ones.
pub const SAMPLED_OBJECTS: usize = 40;
/// At least one in this many of them must exist.
pub const SAMPLED_SHARE_MIN: usize = 20;
/// Time limit of that check: an unresponsive object store must not delay the backup of the metadata.
pub const PLACE_CHECK_LIMIT: Duration = Duration::from_secs(30);
/// A snapshot stream without data for this long counts as disconnected.
pub const SNAPSHOT_SILENCE_MAX: Duration = Duration::from_secs(60);
/// Attempts to download a snapshot, each from the endpoint that is most suitable at that time.
pub const SNAPSHOT_ATTEMPTS_MAX: u32 = 5;
/// Largest message accepted from etcd: its default limit for requests is 1.5 MiB, but it is configurable.
pub const MESSAGE_LEN_MAX: usize = 256 << 20;
/// How long members may take to reach the revision and a common compaction before their digests are compared.
pub const AGREE_LIMIT: Duration = Duration::from_secs(20);
/// First pause after a lost connection to etcd; doubled up to [`RECONNECT_PAUSE_MAX`].
pub const RECONNECT_PAUSE_FIRST: Duration = Duration::from_millis(100);
/// Longest pause between attempts to connect to etcd.
pub const RECONNECT_PAUSE_MAX: Duration = Duration::from_secs(5);
/// `take` gives up after this time if the source has not responded in this run: no work would be lost.
pub const SILENCE_AT_FIRST_MAX: Duration = Duration::from_secs(20);
/// `take` gives up after this time if the source has responded before: it may be restarting, and objects are still
/// copied meanwhile.
pub const SILENCE_LATER_MAX: Duration = Duration::from_secs(300);
/// Interval of messages about an unresponsive source.
pub const SILENCE_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A watch that delivers neither events nor progress notifications for this long counts as disconnected.
pub const WATCH_SILENCE_MAX: Duration = Duration::from_secs(20);
/// Queued batches of watch responses. Each has at most one HTTP/2 window, about 2 MiB, or one larger message.
pub const SOURCE_EVENTS_WAITING: usize = 16;
/// Sleep between two reads of a busy watch: adds this much lag, but limits wake-ups to some hundred a second instead of
/// one per change. Must stay short: etcd buffers some ten milliseconds of changes for a slow watcher and then reads
/// them from disk, which is much more expensive for it.
pub const WATCH_READ_PAUSE: Duration = Duration::from_millis(2);
/// Watch responses processed as one batch.
pub const RESPONSES_AT_ONCE: usize = 4096;
/// Queued requests on a watch stream: all creations and cancellations of a batched read, twice.
pub const WATCH_ASKS_WAITING: usize = 4 * HISTORICAL_WATCHES_MAX as usize;
/// Changes per second from which history is read in batches: well above Milvus's normal load, for which a live watch
/// has less lag.
pub const BATCHED_READ_BUSY_RATE: u64 = 2000;
/// Consecutive windows of half a second that must exceed [`BATCHED_READ_BUSY_RATE`].
pub const BATCHED_READ_BUSY_WINDOWS: u32 = 3;
/// Interval of batched reads, which adds as much lag. Each one blocks writers while the store reads, some milliseconds;
/// etcd itself reads history for slow watchers ten times a second.
pub const BATCHED_READ_EVERY: Duration = Duration::from_millis(300);
/// Consecutive batched reads without a full historical watch after which the store counts as idle: below about 800
/// changes a second.
pub const BATCHED_READ_EMPTY_MAX: u32 = 3;
/// Revisions per historical watch: what etcd puts into one response. More would arrive only 100 ms later.
pub const REVISIONS_PER_WATCH: i64 = 1000;
/// Historical watches per batched read: etcd checks each of them for every change. Sufficient for 200,000 changes a
/// second.
pub const HISTORICAL_WATCHES_MAX: i64 = 64;
/// Approximate bytes of keys and values per batched read; several of them may wait for the archive.
pub const BATCHED_READ_LEN: u64 = 4 << 20;
/// A batched read that exceeds this size is abandoned in favor of a live watch.
pub const BATCHED_READ_LEN_MAX: usize = 64 << 20;
/// How long a live watch is used before batched reads are tried again, after the store had compacted its history or
/// responded unexpectedly.
pub const BATCHED_READ_REST: Duration = Duration::from_secs(120);
/// Compaction by number of revisions runs every five minutes; this adds a minute for it to finish.
pub const COMPACTION_CYCLE: Duration = Duration::from_secs(6 * 60);
/// A store that can still read a revision this far back after a compaction cycle retains far more history than a
/// batched read needs.
pub const BATCHED_READ_HISTORY_MIN: i64 = 100_000;
/// Time limit to connect a watch to one endpoint before the next one is tried.
pub const WATCH_DIAL_LIMIT: Duration = Duration::from_secs(3);
/// Time limit of a member's status response; slower members are left out.
pub const STATUS_LIMIT: Duration = Duration::from_secs(3);
/// A change-log segment is closed when keys and values reach this size: about once a second at some thousand changes a
/// second, which limits the number of syncs in the archive.
pub const SEGMENT_LEN: usize = 4 << 20;
/// A change-log segment is closed this long after its first event: including the upload, the archive lags by less than
/// two seconds.
pub const SEGMENT_AGE: Duration = Duration::from_secs(1);
/// Default age of a segment in which only Milvus's clock and checkpoints change. With the 3 s to the next such change,
/// there is a record every half of [`WRITER_QUIET`].
pub const IDLE_AGE_MS: u64 = 27_000;
/// With a greater one, a slow request could make the writer look inactive.
pub const IDLE_AGE_MAX_MS: u64 = 40_000;
/// A longer pause between two changes ends an idle period. Milvus saves its clock every 3 s, and the catalog takes 6 s
/// without a sign of the source for an outage.
pub const IDLE_PAUSE_MAX: Duration = Duration::from_millis(4500);
/// Segments that get files of their own after a pause of [`INLINE_PAUSE`]. Further ones travel in their records.
pub const FILES_AFTER_PAUSE: u32 = 3;
/// With this pause, these files and their records average one request a second.
pub const INLINE_PAUSE: Duration = Duration::from_secs(4);
/// Largest stored segment in a record. Readers fetch hundreds of records.
pub const INLINE_LEN_MAX: u64 = 64 << 10;
/// A segment of a larger plain size is unlikely to become that small.
pub const INLINE_PLAIN_LEN_MAX: usize = 1 << 20;
/// Inline segments are merged early at this total size, since checkpoints contain them.
pub const INLINE_TOTAL_LEN_MAX: u64 = 2 << 20;
/// Inline segments that get their files with one record: those of an interrupted interval of ten minutes.
pub const INLINE_STORED_AT_ONCE: usize = 600;
/// Interval at which a running backup lists the requests of other commands.
pub const REQUESTS_POLL_EVERY: Duration = Duration::from_secs(2);
/// Time after which a running backup first stores its counts of requests. The interval then doubles.
pub const TRAFFIC_STORED_FIRST: Duration = Duration::from_secs(10 * 60);
/// The longest such interval: each write leaves a version in a bucket that keeps them.
pub const TRAFFIC_STORED_EVERY: Duration = Duration::from_secs(60 * 60);
/// Largest segment that is decoded: a revision is never split, and a request has at most some MiB.
pub const SEGMENT_LEN_MAX: usize = 512 << 20;
/// Records that are listed from the start, in two requests. With more, a search for the newest is quicker.
pub const RECORDS_LISTED_MAX: usize = 2000;
/// Records of other commands that a running backup writes before it continues its own work.
pub(crate) const RECORDS_APPENDED_AT_ONCE: usize = 32;
/// Largest file that is read ahead: a larger one takes longer to transfer than to request.
pub(crate) const PREFETCHED_FILE_LEN_MAX: u64 = 1 << 20;
/// Bytes that are read ahead at once.
pub(crate) const PREFETCHED_LEN_MAX: u64 = 32 << 20;
/// Bytes of the row log that wait in the temporary folder. Further files are downloaded for each reading.
pub(crate) const ROWS_CACHE_LEN_MAX: u64 = 4 << 30;
/// They take at most a quarter of its free space, since the command needs the rest for what it makes of them.
pub(crate) const ROWS_CACHE_SPACE_DIVISOR: u64 = 4;
/// Largest file of the row log whose download counts as a small read.
pub(crate) const ROWS_SMALL_FILE_LEN_MAX: u64 = 64 << 10;
/// Larger ones that are downloaded at once, for each of a bucket's `parallel` calls. The connection of each keeps a
/// buffer of up to 400 kB.
pub(crate) const ROWS_LARGE_FETCHES_PER_CALL: usize = 4;
/// Time for which the steps of one command share their reading of the catalog; replaced files last longer.
pub(crate) const READING_SHARED_FOR: Duration = Duration::from_secs(10);
/// Files of each kind that `check` and `take` look up: segments, files of the row log, and the oldest, the newest and
/// the largest objects.
pub(crate) const PROBED_OF_EACH_KIND: usize = 8;
/// Stored bytes of index files that they read for that.
pub(crate) const PROBED_INDEX_LEN_MAX: u64 = 16 << 20;
/// Names in each folder that are examined for the remains of an archive: one request.
pub(crate) const REMAINS_LISTED_MAX: usize = 1000;
/// A writer whose last record is older than this counts as inactive. A tail writes at least every
/// [`PROGRESS_RECORD_EVERY`].
pub const WRITER_QUIET: Duration = Duration::from_secs(60);
/// A larger clock difference between two machines is reported.
pub const CLOCKS_APART_SECS: i64 = 5;
/// Interval of progress records when there is nothing else to record. A restore to a time is possible once the archive
/// knows that no later change precedes it; a running Milvus writes more often than this.
pub const PROGRESS_RECORD_EVERY: Duration = Duration::from_secs(4);

/// A source that is written without a pause never confirms that it has nothing newer. After this time, a starting agent
/// has to catch up only with what it has received.
pub const BUSY_SOURCE_AFTER_MS: u64 = 15_000;
/// Block size for reading files to upload.
pub const PACK_BLOCK_LEN: usize = 256 * 1024;
/// Most objects recorded by one index file: what an interruption may cause to be copied again.
pub const PIECE_OBJECTS_MAX: usize = 1024;
/// Longest time until copied objects are recorded in an index file.
pub const PIECE_AGE: Duration = Duration::from_secs(1);
/// Reads of an index file before it counts as damaged: a truncated response is not damage.
pub const INDEX_READS: u32 = 2;
/// Largest object that is read to determine its length: S3's maximum. It is hashed as a stream, not held in memory.
pub const OBJECT_LEN_MAX: u64 = 5 << 40;
/// Pause before a missing object or a failed copy is retried.
pub const COPY_RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Bytes of keys and values that may wait for a slow bucket before reading from the source pauses.
pub const TAIL_WAITING_MAX: usize = 64 << 20;
/// Largest archive file that is decoded in memory: index files and change-log segments are much smaller.
pub const UNPACK_LEN_MAX: u64 = 512 << 20;
/// Interval at which all missing objects are tried again, also those that only earlier revisions need.
pub const RECONCILE_EVERY: Duration = Duration::from_secs(15 * 60);
/// Shortest interval at which the objects are tried again that the newest revision lacks.
pub const RECHECK_EVERY_MIN: Duration = Duration::from_secs(5);
/// That interval for each of many missing objects: they cost two requests a second.
pub const RECHECK_PER_OBJECT: Duration = Duration::from_millis(500);
/// Up to this many missing objects, each revision is checked for whether it still needs them; with more, one a second.
pub const ABSENCES_CHECKED_ALWAYS: usize = 64;
/// Records for the missing objects of one range; it limits the size of checkpoints when a whole bucket is missing.
pub const HOLE_RECORDS_MAX: usize = 10;
/// Largest object that is copied through memory, and created under its plain name.
pub const SMALL_OBJECT_LEN_MAX: u64 = 4 << 20;
/// How long a backup has run before it reads objects whose entries have no proof: its start has other work.
pub(crate) const PROVING_AFTER: Duration = Duration::from_secs(10 * 60);
/// The average rate of these reads, which Milvus must not notice: 20 TB take a month.
pub(crate) const PROVING_BYTES_PER_SEC: u64 = 8_000_000;
/// The pause before each of them, which limits the requests for small objects.
pub(crate) const PROVING_PAUSE: Duration = Duration::from_millis(50);
/// Bytes after which their proofs are recorded: what a restart causes to be read again.
pub(crate) const PROVING_BATCH_BYTES: u64 = 1 << 30;
/// After a gap, objects are compared that were written up to this long before it: clocks differ.
pub const MODIFIED_MARGIN: Duration = Duration::from_secs(15 * 60);
/// A source whose revision has grown by this much during a gap was restored: half of [`BUMP_REVISION`].
pub const RESTORED_REVISION_JUMP: i64 = 500_000_000;
/// Interval at which the source is asked whether its users or roles have changed.
pub const AUTH_CHECK_EVERY: Duration = Duration::from_secs(2);
/// Shortest interval of the full snapshots that such changes cause.
pub const AUTH_SNAPSHOT_EVERY: Duration = Duration::from_secs(20);
/// Timer interval of the tail.
pub const TICK: Duration = Duration::from_millis(100);
/// Consecutive failed copies after which a single run fails; a tail retries indefinitely.
pub const COPY_FAILURES_MAX: u32 = 16;
/// Pause before a failed scheduled full snapshot is retried.
pub const FULL_RETRY_AFTER: Duration = Duration::from_secs(300);
/// Characters of the archive's address in the name of its pin file: enough to recognize it, and within the limit of 255
/// bytes for a file name including the hash.
pub const PIN_ADDRESS_CHARS: usize = 100;
/// Change-log segments downloaded in parallel, to hide latency; each may be as large as a merged segment (64 MiB).
pub const TAIL_FETCHES: usize = 8;
/// Default increase of a restored store's revision, as recommended by etcd's documentation: it must exceed every
/// revision that clients have seen, so that they don't take restored history for new events.
pub const BUMP_REVISION: u64 = 1_000_000_000;
/// TTL in seconds of a lease that keys reference but that is in no full snapshot: an active owner renews it, and
/// unowned keys expire soon.
pub const LEASE_TTL_UNKNOWN_SECS: i64 = 3600;
/// Encrypted objects that are tested with the given keys before anything is written: keys change rarely, not per
/// object.
pub const ENCRYPTED_SAMPLE: usize = 64;
/// Objects up to this size are restored through memory, with one request to each bucket.
pub(crate) const RESTORED_AT_ONCE_LEN_MAX: u64 = 1 << 20;
/// Bytes of a pack that are read with one request: all of a full one. Few such ranges are in memory at once.
pub(crate) const PACK_READ_LEN_MAX: u64 = 20 << 20;
/// Unwanted bytes between two objects of a pack that are read to save a request: about what its latency would transfer.
pub(crate) const PACK_READ_GAP_MAX: u64 = 512 << 10;
/// Objects that are read with one such request, so that their entries need little memory.
pub(crate) const PACK_READ_OBJECTS_MAX: usize = 4096;
/// From this many objects on, their existence is checked by a listing instead of a request for each.
pub(crate) const CHECKED_BY_LISTING_MIN: u64 = 100;
/// Names in a listing that cost as much as one request for an object.
pub(crate) const LISTED_PER_REQUEST: u64 = 100;
/// Reading a smaller object costs no more than a request for its entity tag.
pub(crate) const PROVEN_BY_REQUEST_LEN_MIN: u64 = 16 << 10;
/// A local file whose last so many bytes are zeros is read, whatever its proof says.
pub(crate) const ZEROED_END_LEN: u64 = 32;
/// A restore of fewer bytes leaves no records: reading its objects again costs less.
pub(crate) const RESTORE_RECORDED_BYTES_MIN: u64 = 1 << 20;
/// The bytes of objects after which a restore writes a record: what its next attempt may read again.
pub(crate) const RESTORE_RECORD_BYTES: std::ops::RangeInclusive<u64> = (32 << 10)..=(8 << 30);
/// Objects in such a record.
pub(crate) const RESTORE_RECORD_OBJECTS_MAX: usize = 4096;
/// Maximum size in bytes of such a record: twice that of a full one with the longest names.
pub(crate) const RESTORE_RECORD_LEN_MAX: usize = 9 << 20;
/// Documents whose contents are in memory at once while a restore is planned.
pub(crate) const DOCUMENTS_AT_ONCE: usize = 256;
/// Milvus's keys are read in blocks of this size, and this many of them stay in memory.
pub(crate) const KEY_BLOCKS: (usize, usize) = (1 << 20, 16);
/// Places at which a moved object is looked for: one that is outdated, the current one, and one after a further move.
pub(crate) const MOVES_FOLLOWED_MAX: usize = 3;
/// Time for which it is not asked again whether the objects of a missing file have moved.
pub(crate) const MOVES_CHECKED_EVERY: Duration = Duration::from_secs(10);
/// With more objects in the archive, `open` serves before it has read the index. These take a few megabytes of it.
pub const OPEN_READS_INDEX_MAX: u64 = 30_000;
/// Objects that `open` then looks up at its start, to confirm the root path and the private key.
pub(crate) const OPEN_SAMPLED_OBJECTS: usize = 3;
/// Largest file of a key ring that is read: a ring must fit into a record.
pub const KEY_FILE_LEN_MAX: u64 = 1 << 20;
/// Bytes to read before a remaining time is estimated from their rate.
pub const RATE_BYTES_MIN: u64 = 1 << 20;
/// Time limit for the store of a drill to respond.
pub const DRILL_START_LIMIT: Duration = Duration::from_secs(60);
/// Default time limit of a drill's user command.
pub const DRILL_COMMAND_LIMIT: Duration = Duration::from_secs(600);
/// Time limit for the store of a drill to exit before it is killed.
pub const DRILL_STOP_LIMIT: Duration = Duration::from_secs(10);
/// Output of a drill's command that is kept for the report, in bytes.
pub const DRILL_OUTPUT_LEN_MAX: usize = 64 << 10;
/// Objects that a drill reads completely by default; of all others it checks the length.
pub const DRILL_OBJECTS_READ: usize = 100;
/// The default of `agent.drill-compare-bytes`.
pub const COMPARISON_BUDGET_LEN: u64 = 1 << 30;
/// The bytes of that budget that allow one write in memory, where it takes 24: 100 MB by default.
pub const COMPARISON_BUDGET_PER_WRITE: u64 = 256;
/// The writes that a comparison may keep in memory with any budget.
pub const COMPARED_WRITES_MIN: u64 = 1 << 20;
/// The collections that one drill compares with the running Milvus. Each waits some seconds for the row log.
pub const COMPARED_COLLECTIONS_MAX: usize = 8;
/// The size of each sample of a collection: of its flushed rows, its unflushed rows, and its deletes.
pub const COMPARED_ROWS: usize = 100;
/// How often Milvus must give a different answer. While it exchanges segments, a single one can be wrong.
pub const COMPARISON_ROUNDS: usize = 3;
/// The pause between these rounds. Together they outlast the ten seconds in which Milvus updates what it serves.
pub const COMPARISON_PAUSE: Duration = Duration::from_secs(5);
/// Time limit for a query of a comparison.
pub const COMPARISON_CALL_LIMIT: Duration = Duration::from_secs(30);
/// Interval of progress requests on an idle watch.
pub const PROGRESS_EVERY: Duration = Duration::from_millis(500);
/// Records that are restored are sorted in portions that take this much memory. With more of them, they are merged from a
/// temporary file.
pub const SORTED_RUN_LEN: usize = 12 << 20;
/// Bytes of records that go to the hashing thread at once, and how many such batches may wait.
pub const HASHED_BATCHES: (usize, usize) = (256 << 10, 8);
/// Most bytes that are read at once from each portion.
pub const MERGE_READ_LEN: usize = 256 << 10;
/// Most bytes that are read at once from all of them.
pub const MERGE_READS_LEN: usize = 32 << 20;
/// Change-log segments that the history decodes at once, and large ones that it downloads at once.
pub const HISTORY_FETCHES: usize = 4;
/// Bytes of the heads of row files that the history reads ahead. A week of writes to one collection has 29 MB.
pub(crate) const HISTORY_HEADS_LEN_MAX: u64 = 32 << 20;
/// Interval at which a reader that follows the archive looks for new records.
pub const FOLLOW_EVERY: Duration = Duration::from_secs(1);
/// Keys that `diff` prints of each kind of difference.
pub const DIFFERENT_KEYS_SHOWN: usize = 50;
/// Pause of a promotion before it copies new changes.
pub const PROMOTION_EVERY: Duration = Duration::from_millis(500);
/// Pause of a promotion after a failure.
pub const PROMOTION_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Failed copies in a row at which a promotion pauses, since a bucket is probably unavailable.
pub const PROMOTION_FAILURES_MAX: usize = 64;
/// Most copies of a promotion that are recorded with one sync.
pub const PROMOTION_RECORDED_AT_ONCE: usize = 256;
/// Size of the cache for the objects that the Milvus of a drill reads.
pub const DRILL_CACHE_LEN: u64 = 2 << 30;
/// Pause between requests to the Milvus of a drill while it starts or loads.
pub const DRILL_MILVUS_POLL: Duration = Duration::from_millis(250);
/// Quota in bytes of the store of a drill or an opened point in time: larger than any metadata of Milvus.
pub const RESTORED_QUOTA: i64 = 16 << 30;
/// Messages of the agent that are kept for the console.
pub const LOG_LINES: usize = 200;
/// Characters of each.
pub const LOG_LINE_CHARS: usize = 1000;
/// Smaller objects get only a SHA-256 in the index: it takes less time than the request for them.
pub(crate) const CHECKSUMMED_LEN_MIN: u64 = 256 << 10;
/// Blocks of an object that get a hash each, as far as their size allows: 512 bytes in its entry.
pub(crate) const BLOCKS_WANTED: u64 = 16;
/// Smallest block, and the unit of larger ones: it takes about as long as the request for it.
pub(crate) const BLOCK_LEN_MIN: u64 = 1 << 20;
/// Largest block, and a power of two. Each download holds one in memory until it is verified.
pub(crate) const BLOCK_LEN_MAX: u64 = 8 << 20;
/// Encrypted objects whose keys `open` keeps, so that a further block costs one request.
pub(crate) const CHUNK_KEYS_KEPT: usize = 256;

/// A restore takes a store for lost that does not respond in this time. It then moves a stopped Milvus's queue aside.
pub(crate) const LOST_STORE_LIMIT: Duration = Duration::from_secs(5);

/// The queue of an idle Milvus is up to this far ahead of a backup that is running.
pub(crate) const RESCUE_UNNOTICED_MS: u64 = 40_000;

/// Segments whose primary keys are in memory at a time while the rows of a collection are counted.
pub(crate) const SEGMENTS_COUNTED_AT_ONCE: usize = 4;

/// Limits of the settings in the record of a full snapshot, as stored and as text. Milvus's own file takes a tenth of that.
pub(crate) const SETUP_STORED_LEN_MAX: usize = 128 << 10;
pub(crate) const SETUP_LEN_MAX: u64 = 16 << 20;
/// How often the backup looks for changed settings.
pub(crate) const SETUP_CHECK_EVERY: Duration = Duration::from_secs(30);

/// Collections that the summary of a restore lists. A whole recovery is to fit into 40 lines.
pub(crate) const SUMMARY_COLLECTIONS_MAX: usize = 5;

/// IDs that each attempt of a restore takes for Woodpecker's logs; more than Milvus has physical channels.
pub(crate) const LOG_IDS_PER_RESTORE: u64 = 10_000;
/// IDs that each timeline reserves for Woodpecker's logs. Milvus creates one per physical channel, 16 by default.
pub(crate) const LOG_IDS_PER_TIMELINE: u64 = 1_000_000;
/// Smallest `milvus.max-unflushed`: since 2.4, Milvus allows one flush of a collection in ten seconds.
pub const MAX_UNFLUSHED_MIN_MS: u64 = 10_000;
/// Interval at which flushes are planned. It adds to the age of unflushed writes.
pub const FLUSH_TICK: Duration = Duration::from_secs(1);
/// Most flushes that run at once or start in one tick, and as many inspections. It limits the load on Milvus.
pub const FLUSH_CALLS_MAX: usize = 16;
/// Time limit of a request to flush, or of an inspection: three periods of Milvus's default rate limit.
pub const FLUSH_CALL_LIMIT: Duration = Duration::from_secs(30);
/// Pause after a failed call. Milvus may have executed it, so this is the period of its rate limit.
pub const FLUSH_RETRY_MS: u64 = 10_000;
/// Shortest time between two connections to Milvus, so that many collections cause few failed logins.
pub const FLUSH_RECONNECT_AFTER: Duration = Duration::from_secs(5);
/// Calls may fail this long without an alarm. It covers one retry, for example after a rename.
pub const FLUSH_FAILING_MAX_MS: u64 = 15_000;
/// A flush that has not moved the checkpoint in this time raises an alarm. It usually takes 3 s, with batched
/// checkpoints (since 2.4) up to 10 s more.
pub const FLUSH_STALLED_AFTER_MS: u64 = 30_000;
/// Such a flush is repeated no sooner: each one seals segments, but a restarted data node has forgotten the first.
pub const FLUSH_REPEAT_AFTER_MS: u64 = 60_000;
/// Longest interval at which a collection is inspected, so that a wrong address or login shows before a flush is due.
pub const INSPECT_EVERY_MAX_MS: u64 = 60_000;
/// Milvus saves its clock 3 s ahead. A flush with a time further before that was not executed by the same Milvus.
pub const MILVUS_CLOCK_LEAD_MAX_MS: u64 = 4000;
/// Drops in one database belong together, and the drop of an alias belongs to that of its collection, if no longer
/// pause lies between them: long enough for a script or a person, short against planned changes.
pub const DROP_SERIES_PAUSE_MS: u64 = 600_000;
/// Collections of a database that are restored into a running Milvus at once: each mostly waits for Milvus.
pub const COLLECTIONS_RESTORED_AT_ONCE: usize = 4;
/// The longest name of a collection or database that Milvus accepts by default.
pub const NAME_LEN_MAX: usize = 255;
/// Names of collections, fields or partitions that one line lists.
pub const NAMES_SHOWN_MAX: usize = 12;
/// Milvus saves its clock every 3 s. If that has stood still for this long, Milvus was stopped.
pub const MILVUS_STOPPED_AFTER_MS: u64 = 10_000;
/// After that, all checkpoints are old until the data nodes have started. For this time, they are no sign of writes.
pub const MILVUS_START_MS: u64 = 30_000;
/// Attempts of `take --flush` for one collection.
pub const FLUSH_ONCE_ATTEMPTS: u32 = 2;
/// `take --flush` gives up if no collection is finished in this time: an overdue checkpoint, and a slow flush after it.
pub const FLUSH_ONCE_SILENCE_MAX_MS: u64 = 180_000;

/// Shortest pause between two listings of all of Milvus's objects, which are needed while its keys are not understood.
pub const FULL_LISTING_PAUSE_MIN: Duration = Duration::from_secs(2);
/// That pause is also this many times as long as the last listing, so that a large bucket is not listed all the time.
pub const FULL_LISTING_PAUSE_FACTOR: u32 = 4;
/// Pause between two readings of Milvus's queue: Milvus writes a time tick as often.
pub const ROWS_READ_EVERY: Duration = Duration::from_millis(200);
/// The same for a Woodpecker service, where each channel takes a request to etcd and several to its servers.
pub const ROWS_SERVICE_READ_EVERY: Duration = Duration::from_secs(1);
/// The same for a Woodpecker in the bucket, where requests cost money, while all channels have messages.
pub const ROWS_BUCKET_READ_EVERY: Duration = Duration::from_millis(1250);
/// The same while no channel has messages. Each takes one request in a round, and a second in every third round. It must
/// stay below one request a second, and the next write must be archived within 3 s.
pub const ROWS_BUCKET_IDLE_READ_EVERY: Duration = Duration::from_millis(1500);
/// The same while only some channels have messages. The others take two requests in each round.
pub const ROWS_BUCKET_MIXED_READ_EVERY: Duration = Duration::from_millis(2100);
/// The last messages of a log of Woodpecker that checkpoints are compared with. An older one is downloaded again.
pub const ROWS_RECENT_MESSAGES: usize = 2048;
/// How long a round of Woodpecker waits for the change log to reach its revision. Otherwise it counts a round later.
pub const ROWS_CHANGES_WAIT: Duration = Duration::from_millis(200);
/// Pause after a failed reading of the queue.
pub const ROWS_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Bytes that one request reads from a channel of the queue.
pub const ROWS_BATCH_LEN: usize = 2 << 20;
/// A part of the row log is closed at this size. It is in memory three times while it is stored.
pub const ROWS_PART_LEN: usize = 8 << 20;
/// Bytes of the row log that a rebuild reads before it writes their messages together: several blocks of Woodpecker.
/// They are in memory several times, and `open` must stay within 256 MB.
pub(crate) const ROWS_REBUILD_BATCH_LEN: usize = 8 << 20;
/// What a message counts there beside its payload, so that a batch of time ticks is bounded too.
pub(crate) const ROWS_MESSAGE_OVERHEAD_LEN: usize = 1024;
/// Largest part that is decoded: a message is never split, and Milvus limits a request to 512 MiB.
pub const ROWS_PART_LEN_MAX: u64 = 1 << 30;
/// Memory that is reserved for a part by the length in its frame, which is not verified yet.
pub(crate) const ROWS_PART_RESERVED_LEN_MAX: u64 = 32 << 20;
/// Without writes, the row log's mark is renewed this often. It costs one record.
pub const ROWS_IDLE_MARK_EVERY: Duration = Duration::from_secs(5);
/// Interval at which the channel checkpoints are read again. They only bound what retention keeps.
pub const ROWS_CHECKPOINTS_EVERY: Duration = Duration::from_secs(30);
/// Time limit to read Milvus's clock. Without it, messages are still archived.
pub const ROWS_CLOCK_LIMIT: Duration = Duration::from_secs(2);
/// Failures to read the queue are recorded after this time: a broker's election or restart takes less.
pub const ROWS_FAILING_MAX: Duration = Duration::from_secs(10);
/// A queue without time ticks is recorded after this time: a Milvus that restarts waits for its old sessions first.
pub const ROWS_STALLED_MAX: Duration = Duration::from_secs(45);
/// Readings that wait for a time tick. Beyond this, some are forgotten, and later ones stand for them.
pub const ROWS_ROUNDS_MAX: usize = 64;
/// The messages of a channel among which a resent one is recognized. Pulsar's client has at most 1,000 without a response.
pub const RESENT_MESSAGES_MAX: usize = 4_096;
/// Channels of Kafka or Woodpecker that are read at the same time, each up to [`ROWS_BATCH_LEN`]. Milvus has 16.
pub const ROWS_CHANNELS_AT_ONCE: usize = 16;
/// How much later than a checkpoint the write at its position may be. Ticks lag only while a request is slow.
pub const ROWS_CHECKPOINT_LEAD_MAX_MS: u64 = 60_000;
/// The earlier timelines whose queues a new row log is compared with.
pub const ROWS_EARLIER_TIMELINES: usize = 8;
/// New collections that are remembered until their channels are read. Milvus uses its channels in turn, so these have all.
pub const ROWS_CREATED_MAX: usize = 1024;
/// Deletes with at most this pause between them count as one accident in the advice of `history`.
pub const DELETES_PAUSE_MAX_MS: u64 = 30_000;
/// Interval at which the catalog is searched for files of the row log to merge.
pub const ROWS_MERGE_EVERY: Duration = Duration::from_secs(10);
/// After a search through a queue without a result, the next one waits so many times as long as the search took.
pub const ROWS_SEARCH_PAUSE_FACTOR: u32 = 4;
/// How long a source may take to show the receipt of a restore. `check` must also work without the source.
pub const RECEIPT_READ_LIMIT: Duration = Duration::from_secs(2);
/// The least pause between two searches for evidence that Milvus has unflushed writes. An operator waits for the result.
pub const WRITE_CHECK_EVERY: Duration = Duration::from_secs(1);
/// The same once the evidence seems to be gone.
pub const WRITE_CHECK_UNKNOWN_EVERY: Duration = Duration::from_secs(30);

/// Parts of an index file that are transferred at once.
pub(crate) const INDEX_PARTS_AT_ONCE: usize = 3;

/// Size in bytes at which a pack is full: one request to store it, and cheap to write again.
pub(crate) const PACK_LEN: usize = 16 << 20;

/// Number of objects at which a pack is full, so that its table of contents stays small.
pub(crate) const PACK_OBJECTS_MAX: usize = 4096;

/// Maximum size in bytes of a pack's table of contents: twice that of a full one with the longest names.
pub(crate) const PACK_CONTENTS_LEN_MAX: usize = 32 << 20;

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

/// A rollback waits this long for a flush. Milvus stores its checkpoints once a minute.
pub(crate) const RECOVERY_FLUSH_LIMIT: Duration = Duration::from_secs(180);
/// Time in which the store must serve a read when a recovery examines it: several elections.
pub(crate) const RECOVERY_STORE_LIMIT: Duration = Duration::from_secs(20);
/// Time limit of one attempt to check a collection, the store or the archive in a recovery.
pub(crate) const RECOVERY_CALL_LIMIT: Duration = Duration::from_secs(120);
/// Pause between two such attempts. Each may read the catalog.
pub(crate) const RECOVERY_POLL: Duration = Duration::from_secs(2);
/// Collections that a recovery counts and searches at once. Milvus may still be loading others.
pub(crate) const RECOVERY_CHECKS_AT_ONCE: usize = 8;
/// Time in which a running Milvus saves its clock, which it does every three seconds.
pub(crate) const RECOVERY_CLOCK_WAIT: Duration = Duration::from_secs(5);
/// Time in which a store or a Milvus that should be stopped would respond.
pub(crate) const RECOVERY_SILENCE_LIMIT: Duration = Duration::from_secs(3);
/// Time limit of a request to Milvus's port for health checks, and of a connection to its API.
pub(crate) const MILVUS_PROBE_LIMIT: Duration = Duration::from_secs(5);
/// Time for which a backlog of objects must have been falling before the time left is estimated.
pub(crate) const ESTIMATE_AFTER_MS: u64 = 10_000;
/// That estimate follows the last one to two such periods: the sizes of objects change in the course of a copy.
pub(crate) const ESTIMATE_WINDOW_MS: u64 = 600_000;
/// Interval between the lines of a long copy in the agent's log.
pub(crate) const COPY_LOGGED_EVERY_MS: u64 = 60_000;
/// Interval at which the agent tells `check` how far a long copy has come.
pub(crate) const BACKLOG_NOTE_EVERY: Duration = Duration::from_secs(10);
/// Age at which that note is of a copy or an agent that has ended.
pub(crate) const BACKLOG_NOTE_VALID_MS: u64 = 30_000;
/// Pause between two comparisons of the running Milvus with what the agent follows. Milvus logs each request.
pub(crate) const MILVUS_WATCH_PAUSE: Duration = Duration::from_secs(30);
/// Age up to which `check` believes the agent's last finding that Milvus has moved.
pub(crate) const MILVUS_MOVE_VALID_MS: u64 = 5 * 60_000;
/// How long a recovery reports lost messages of the queue, and a store that has gone back. After a day, a rollback would
/// lose more than it restores.
pub(crate) const RECOVERY_LOSS_MS: u64 = 24 * 3600 * 1000;

/// Attempts at a listing of the catalog that breaks off.
pub(crate) const LISTING_ATTEMPTS: u32 = 4;

/// It is only begun again within this time, so that an unreachable store is not waited for several times.
pub(crate) const LISTING_RETRIED_WITHIN: Duration = Duration::from_secs(1);

/// Records that a verification holds in memory. It always reads the newest of them: four checkpoints' worth.
pub(crate) const RECORDS_AT_ONCE: usize = 2048;

/// A reader whose pin is further behind than this many records follows the checkpoints back to it.
pub(crate) const PIN_BEHIND_MAX: u64 = 1024;

/// The rows in one request of an undo. Milvus needs about a tenth of a second for them, which adds to the race.
pub const UNDO_BATCH_ROWS: usize = 4000;
/// The same if Milvus calls a model for each row: the smallest limit of its providers.
pub const UNDO_BATCH_ROWS_WITH_MODEL: usize = 30;
/// The bytes in one request of an undo; Milvus accepts 64 MiB.
pub const UNDO_BATCH_LEN: usize = 4 << 20;
/// The bytes of rows that an undo assembles from the logs of a segment at once.
pub const UNDO_WINDOW_LEN: u64 = 16 << 20;
/// The rows of a field that an undo decodes at once. A whole log would take four times its size.
pub const UNDO_DECODED_ROWS: usize = 512;
/// The pause between two readings of the catalog during an undo.
pub const UNDO_POLL: Duration = Duration::from_millis(100);
/// An undo pauses while the row log lacks one of its own writes that is older than this. It bounds the race.
pub const UNDO_LAG_MAX: Duration = Duration::from_secs(3);
/// It also pauses while the row log has not advanced for this long.
pub const UNDO_SILENCE_MAX: Duration = Duration::from_secs(7);
/// An undo asks the backup for a new mark if the last one is older than this. During writes, there is one a second.
pub const UNDO_MARK_AGE_MAX_MS: u64 = 1500;
/// How long an undo waits for a row log that does not advance. An idle backup that cannot be asked for a mark takes up to
/// [`IDLE_AGE_MAX_MS`], and the mark that it then records is some seconds old.
pub const UNDO_WAIT_MAX: Duration = Duration::from_millis(IDLE_AGE_MAX_MS + 10_000);
/// The pause after a request that Milvus has rejected because of a rate limit.
pub const UNDO_RATE_PAUSE: Duration = Duration::from_millis(500);
/// How long an undo tries while Milvus rejects every request because of a rate limit.
pub const UNDO_RATE_WAIT_MAX: Duration = Duration::from_secs(600);
/// Rounds of an undo. Each after the first repairs the keys that the application wrote during the one before.
pub const UNDO_ROUNDS_MAX: u32 = 20;
/// How long after it was sent Milvus may still execute a request of a killed undo.
pub const UNDO_REQUEST_AGE_MAX_MS: i64 = 60_000;

/// The largest journal of an undo that is read from the archive: that of millions of requests.
pub const UNDO_JOURNAL_LEN_MAX: u64 = 256 << 20;
/// The time before and after a run of deletes whose requests show what is usual, in milliseconds.
pub const UNUSUAL_CONTEXT_MS: i64 = 30_000;
/// `history` reads at most this much of the row log to narrow the undo that it offers, so that it stays quick.
pub const UNUSUAL_READ_LEN_MAX: u64 = 256 << 20;

/// The pause between two readings of Milvus's grants. Milvus's proxies go on accepting a grant that it has deleted by mistake.
pub const GRANTS_WATCH_PAUSE: Duration = Duration::from_secs(10);
/// The agent gives grants again only if it has seen them this recently, in milliseconds.
pub const GRANTS_KNOWN_FOR_MS: u64 = 600_000;
/// While the grants stay the same, the collections that they name are read again after this time.
pub const GRANTS_NAMES_AGE_MAX: Duration = Duration::from_secs(25);
/// A status waits no longer for the names of collections from the source, and as long for those from the archive.
pub const NAMES_READ_LIMIT: Duration = Duration::from_secs(2);
