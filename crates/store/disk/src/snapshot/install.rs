//! Creates a data directory from a verified snapshot: bulk-loads the tables, then creates the log.
//!
//! ```text
//! identity (unfinished) -> tables -> read back and compared -> log -> identity (finished)
//! ```
//! If interrupted before the last step, the directory is recognized as unfinished and can be created again. The tables
//! can be built in advance in an unnamed file, while the source is still being verified.

use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use bytes::Bytes;
use eyrie_raft::{Entry, HardState, LogStart};
use eyrie_state::record::MEMBER_REMOVED;
use eyrie_state::record::{META_COMPACT_FINISHED, META_COMPACT_SCHEDULED, META_RAISED, revision_bytes};
use eyrie_state::{Bucket, LogIndex, Member, MemberId, Position, Term, member_json, member_key};

use super::SnapshotFile;
use super::file::is_bump;
use super::hashkv::{compact_revision, raised_revision};
use crate::datadir::DataDir;
use crate::storage_version;
use crate::tables::{Batch, ContentChecksum, Options, RedbTables, TablesBuilder, TemporaryTables};
use crate::wal::{Wal, WalMeta, WalOptions};
use crate::{Error, ErrorKind};

/// Batches waiting to be written, beside the ones being read and written.
const BATCHES_AHEAD: usize = 48;

/// What a data directory is created from: a snapshot file, or live keys that were never in one.
pub trait Content: Sync {
    /// Visits all records of history. Their positions must be strictly increasing.
    ///
    /// # Errors
    /// The visitor's error, or [`ErrorKind::InvalidDatabase`] if the content is invalid.
    fn visit_history(&self, visit: &mut Visitor<'_>) -> Result<(), Error>;

    /// The rows of a small bucket, in order.
    ///
    /// # Errors
    /// If they can't be read.
    fn rows(&self, bucket: Bucket) -> Result<Vec<(Bytes, Bytes)>, Error>;
}

/// Takes the position of a record, whether it is a tombstone, and its bytes.
pub type Visitor<'a> = dyn FnMut(Position, bool, &[u8]) -> Result<(), Error> + 'a;

impl Content for SnapshotFile {
    fn visit_history(&self, visit: &mut Visitor<'_>) -> Result<(), Error> {
        self.history_in_order(visit)
    }

    fn rows(&self, bucket: Bucket) -> Result<Vec<(Bytes, Bytes)>, Error> {
        self.small(bucket)
    }
}

/// Changes made to the content.
#[derive(Debug, Clone, Default)]
pub(crate) struct Edits {
    /// Replaces the members in the file.
    pub members: Option<Vec<Member>>,
    /// Replaces the removed members in the file, whose IDs are meaningless in a new cluster.
    pub removed: Option<Vec<MemberId>>,
    /// Increases the revision by this much, and marks everything up to there as compacted.
    pub bump_revision: u64,
}

/// Result of an installation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Installed {
    /// Number of records of history.
    pub records: u64,
    /// Revision of the last record.
    pub revision: i64,
}

/// Summary of the history read from a file.
#[derive(Debug, Clone, Copy, Default)]
struct HistorySummary {
    checksum: ContentChecksum,
    /// Revision of the last record.
    newest: i64,
    /// Revision of the last bump record, or 0.
    bumped_to: i64,
}

/// Loads the tables of `dir` from verified content, makes them durable and reads them back.
pub(crate) fn load_tables(
    dir: &DataDir,
    content: &impl Content,
    edits: &Edits,
    applied: (LogIndex, Term),
) -> Result<Installed, Error> {
    let path = dir.tables_path();
    let load = || {
        let mut builder = TablesBuilder::create(&path)?;
        let read = fill(&mut builder, content, edits)?;
        builder.finish(applied)?;
        read_back(&path, read)
    };
    load().map_err(left_incomplete)
}

/// Adds to a failure of the new tables what it means for their directory.
fn left_incomplete(error: Error) -> Error {
    if error.kind == ErrorKind::Tables { Error::new(ErrorKind::Incomplete, error.what) } else { error }
}

/// Complete, unnamed tables. Dropping them deletes the file.
pub(crate) struct StagedTables {
    tables: TemporaryTables,
    read: HistorySummary,
}

impl StagedTables {
    /// Loads tables into an unnamed file in directory `beside`; `None` if the file system doesn't support that. Only
    /// the file's structure must have been verified; its history is checked while loading.
    pub(crate) fn load(
        beside: &Path,
        file: &SnapshotFile,
        edits: &Edits,
        applied: (LogIndex, Term),
    ) -> Result<Option<Self>, Error> {
        let load = || {
            let Some(mut builder) = TablesBuilder::create_unnamed(beside)? else { return Ok(None) };
            let read = fill(&mut builder, file, edits)?;
            Ok(Some(Self { tables: builder.finish_unnamed(applied)?, read }))
        };
        load().map_err(|error: Error| match error.kind {
            ErrorKind::Tables => error
                .context("nothing was written to the data directory")
                .advise("try again on a disk with enough space"),
            _ => error,
        })
    }

    /// Links them as the tables of `dir` and reads them back; `None` if linking fails.
    pub(crate) fn install(self, dir: &DataDir) -> Result<Option<Installed>, Error> {
        let path = dir.tables_path();
        match self.tables.name(&path) {
            Ok(()) => read_back(&path, self.read).map(Some).map_err(left_incomplete),
            Err(_) => Ok(None),
        }
    }
}

/// Adds the content to the tables, changed by `edits`.
fn fill(builder: &mut TablesBuilder, content: &impl Content, edits: &Edits) -> Result<HistorySummary, Error> {
    let read = load_history(builder, content)?;
    for bucket in Bucket::ALL {
        match (bucket, &edits.members) {
            (Bucket::Members, Some(members)) => {
                for member in members {
                    builder.put(bucket, member_key(member.id).as_bytes(), member_json(member).as_bytes())?;
                }
            }
            (Bucket::MembersRemoved, _) if edits.removed.is_some() => {
                for id in edits.removed.iter().flatten() {
                    builder.put(bucket, member_key(*id).as_bytes(), MEMBER_REMOVED)?;
                }
            }
            (Bucket::Meta, _) => put_marks(builder, &content.rows(bucket)?, edits, read)?,
            _ => {
                for (key, value) in content.rows(bucket)? {
                    if storage_version::belongs(bucket, &key, &value) {
                        builder.put(bucket, &key, &value)?;
                    }
                }
            }
        }
    }
    Ok(read)
}

/// Opens the written tables as a member does, and compares their history with what was read.
fn read_back(path: &Path, read: HistorySummary) -> Result<Installed, Error> {
    let written = read.checksum;
    // Every page is read once: a larger cache would only push them out of the processor's.
    let options = Options { cache_bytes: 1 << 20, ..Options::default() };
    let found = RedbTables::open(path, options)?.view().check_history()?;
    if written != found {
        return Err(Error::new(
            ErrorKind::Incomplete,
            format!(
                "the new tables differ from the source: {} records with digest {:016x} were written, {} with \
                 {:016x} were read back",
                written.records, written.sum, found.records, found.sum
            ),
        )
        .advise("check the disk, then try again on another one"));
    }
    Ok(Installed { records: written.records, revision: read.newest })
}

/// Copies the history. Another thread reads and encodes the records; this one writes them.
fn load_history(builder: &mut TablesBuilder, content: &impl Content) -> Result<HistorySummary, Error> {
    std::thread::scope(|scope| {
        let (sender, full_batches) = sync_channel::<Batch>(BATCHES_AHEAD);
        let (empty_sender, empty_receiver) = sync_channel::<Batch>(BATCHES_AHEAD + 2);
        let reader = scope.spawn(move || read_history(content, &sender, &empty_receiver));
        let mut written = Ok(());
        for batch in full_batches {
            match builder.push_batch(batch) {
                Ok(empty) => drop(empty_sender.try_send(empty)),
                Err(fault) => {
                    written = Err(fault);
                    break;
                }
            }
        }
        let read = reader.join().expect("the reader does not panic");
        written?;
        read
    })
}

/// Keeps reading after the writer has stopped: the writer reports the error.
fn read_history(
    content: &impl Content,
    sender: &SyncSender<Batch>,
    empty: &Receiver<Batch>,
) -> Result<HistorySummary, Error> {
    let mut read = HistorySummary::default();
    let mut batch = Batch::default();
    let mut taken = true;
    content.visit_history(&mut |at, tombstone, record| {
        if is_bump(record) {
            read.bumped_to = at.main;
            return Ok(());
        }
        batch.push(at, tombstone, record);
        read.newest = at.main;
        if batch.is_full() {
            let full = std::mem::replace(&mut batch, empty.try_recv().unwrap_or_default());
            read.checksum += full.checksum();
            taken = taken && sender.send(full).is_ok();
        }
        Ok(())
    })?;
    read.checksum += batch.checksum();
    let _ = sender.send(batch);
    Ok(read)
}

/// Creates the log after `start` and marks the directory as finished.
pub(crate) fn finish(dir: &DataDir, start: &LogStart, hard_state: &HardState) -> Result<(), Error> {
    finish_with_entries(dir, start, &[], hard_state)
}

/// Same as [`finish`], with entries that the tables don't contain yet.
pub(crate) fn finish_with_entries(
    dir: &DataDir,
    start: &LogStart,
    entries: &[Entry],
    hard_state: &HardState,
) -> Result<(), Error> {
    let identity = dir.identity();
    let meta = WalMeta { cluster: identity.cluster.0, member: identity.member.0 };
    let mut wal = Wal::create(dir.wal_path(), meta, start, WalOptions::default())?;
    wal.append(entries, Some(hard_state))?;
    wal.sync()?;
    drop(wal);
    dir.finish()
}

/// The revision at which the tables must be compacted, if the content doesn't already record it.
fn scheduled_compaction(meta: &[(Bytes, Bytes)], edits: &Edits, read: HistorySummary) -> Result<Option<i64>, Error> {
    let HistorySummary { newest, bumped_to, .. } = read;
    let compacted = compact_revision(meta)?;
    let latest = newest.max(bumped_to).max(compacted).max(1);
    if edits.bump_revision > 0 {
        let bump = i64::try_from(edits.bump_revision).ok().and_then(|by| latest.checked_add(by));
        return bump.map(Some).ok_or_else(|| {
            Error::new(
                ErrorKind::InvalidInput,
                format!("--bump-revision {} raises revision {latest} above the maximum", edits.bump_revision),
            )
        });
    }
    // etcd's bump sets this mark. If it is missing, the raised revision must not be lost.
    Ok((bumped_to > newest && bumped_to > compacted).then_some(bumped_to))
}

/// Writes bucket `meta` with only the marks of compaction and of a raised revision. The rest belongs to the old
/// cluster's log.
fn put_marks(
    builder: &mut TablesBuilder,
    meta: &[(Bytes, Bytes)],
    edits: &Edits,
    read: HistorySummary,
) -> Result<(), Error> {
    let scheduled = scheduled_compaction(meta, edits, read)?;
    for (key, value) in meta {
        let replaced = scheduled.is_some() && key == META_COMPACT_SCHEDULED;
        if (key == META_COMPACT_SCHEDULED || key == META_COMPACT_FINISHED) && !replaced {
            builder.put(Bucket::Meta, key, value)?;
        }
    }
    if let Some(main) = scheduled {
        builder.put(Bucket::Meta, META_COMPACT_SCHEDULED, &revision_bytes(Position { main, sub: 0 }))?;
    }

    let recorded = (read.bumped_to > 0).then_some(read.bumped_to);
    if let Some(main) = scheduled.or(recorded).or(raised_revision(meta)?) {
        builder.put(Bucket::Meta, META_RAISED, &revision_bytes(Position { main, sub: 0 }))?;
    }
    Ok(())
}
