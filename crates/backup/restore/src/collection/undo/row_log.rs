//! Reads the inserts and deletes of one collection from the row log, and follows it while it grows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use eyrie_archive::findings::Remedy;
use eyrie_archive::rows::{RowCache, last_of, millis_of};
use eyrie_archive::running_backup::request_renewal;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::record::{RowFile, RowMark};
use eyrie_catalog::{Reading, Revision, TimelineId, UnixMillis};
use eyrie_milvus_formats::broadcast::{Broadcast, BroadcastKind};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{Body, LogMessage, Shard, Transactions, truncates_shard};
use eyrie_milvus_queues::Message;
use eyrie_source::limits::MILVUS_CLOCK_LEAD_MAX_MS;
use eyrie_text::{advice, command};

use crate::limits::{UNDO_MARK_AGE_MAX_MS, UNDO_POLL, UNDO_SILENCE_MAX, UNDO_WAIT_MAX};
use crate::whole::{LogFile, LogReader, decode_all};

/// The end of the row log, wherever that is.
const END: UnixMillis = UnixMillis(i64::MAX);

/// Gets each insert and delete, with the number of its shard.
pub(in crate::collection) type Visitor<'v> = dyn FnMut(usize, &LogMessage<'_>) -> Result<()> + 'v;

/// The row log from the checkpoints of a revision on. A gap is an error of the kind [`ErrorKind::NotRestorable`].
#[derive(Debug)]
pub(in crate::collection) struct RowLogReader {
    archive: Archive,
    pub(super) reading: Reading,
    pub(super) point: (TimelineId, Revision),
    shards: Vec<Shard>,
    /// Whether the messages before their checkpoints are wanted, as far as the log has them.
    pub(super) includes_flushed: bool,
    /// How far [`RowLogReader::follow`] has read.
    cursor: Cursor,
    /// The state of the log when it last did.
    pub(super) mark: RowMark,
    pub(super) is_streaming: bool,
    /// How often the log has advanced since it was opened.
    pub(super) advances: u64,
    pub(super) advanced_at: Instant,
    /// When the backup was last asked for a mark, if none has come since.
    asked_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Cursor {
    next_part: u64,
    channels: BTreeMap<String, Transactions<Message>>,
}

impl RowLogReader {
    pub(in crate::collection) fn open(
        archive: &Archive,
        reading: Reading,
        point: (TimelineId, Revision),
        shards: Vec<Shard>,
    ) -> Result<Self> {
        let mut log = Self {
            // its downloads end with it, also in a process that keeps the archive
            archive: archive.clone().with_row_cache(RowCache::default()),
            reading,
            point,
            shards,
            includes_flushed: false,
            cursor: Cursor::default(),
            mark: RowMark::default(),
            is_streaming: false,
            advances: 0,
            advanced_at: Instant::now(),
            asked_at: None,
        };
        (_, log.mark, log.is_streaming) = log.select(log.checkpoint_ms(), END)?;
        Ok(log)
    }

    /// Reads newer records of the catalog.
    pub(super) async fn refresh(&mut self) -> Result<()> {
        if let Some(newer) = self.archive.read_newer_catalog(&self.reading).await? {
            self.reading = newer;
        }
        let mark = self.select(self.mark.newest_ms, END)?.1;
        if mark.until_ms != self.mark.until_ms {
            self.advances += 1;
            self.advanced_at = Instant::now();
            self.asked_at = None;
        }
        self.mark = mark;
        self.wake_backup().await;
        Ok(())
    }

    /// Asks for a new mark if the last one is old: beside an idle Milvus, the backup records only two a minute.
    pub(super) async fn wake_backup(&mut self) {
        let age_ms = match self.advances {
            0 => UnixMillis::now().0.abs_diff(self.mark.until_ms.0),
            _ => self.advanced_at.elapsed().as_millis() as u64,
        };
        let is_due = age_ms > UNDO_MARK_AGE_MAX_MS && self.asked_at.is_none_or(|at| at.elapsed() > UNDO_SILENCE_MAX);
        if is_due && self.reading.catalog.replica().is_none() {
            self.asked_at = Some(Instant::now());
            // without the right to write to the archive, it only takes longer
            let _ = request_renewal(&self.archive).await;
        }
    }

    /// Waits until the log has every write from before a time. It must also advance, which shows that the backup runs;
    /// three advances after that time suffice if the clocks differ.
    pub(in crate::collection) async fn wait_until(&mut self, at_ms: UnixMillis) -> Result<()> {
        tokio::time::sleep(Duration::from_millis(at_ms.since(UnixMillis::now()))).await;
        let began = Instant::now();
        let advances = self.advances;
        loop {
            self.refresh().await?;
            let is_current = self.reading.catalog.head_at_ms().since(self.mark.until_ms) <= MILVUS_CLOCK_LEAD_MAX_MS;
            if self.advances > 0 && self.mark.until_ms > at_ms || self.advances >= advances + 3 && is_current {
                return Ok(());
            }
            if self.advanced_at.max(began).elapsed() > UNDO_WAIT_MAX || began.elapsed() > 2 * UNDO_WAIT_MAX {
                let stopped = self.reading.catalog.current().rows.stopped.as_ref();
                let reason = stopped.map(|stopped| format!(": {}", stopped.cause)).unwrap_or_default();
                let cause =
                    format!("the row log ends at {}, so later writes are not known{reason}", self.mark.until_ms);
                let before = advice!(
                    "start the backup if it is stopped, and check that `{}` reports it as up to date",
                    command!("check")
                );
                return Err(Error::new(ErrorKind::Request, cause).advise(Remedy::RepeatUndo(before)));
            }
            tokio::time::sleep(UNDO_POLL).await;
        }
    }

    /// Whether the row log has all messages up to a time of Milvus.
    pub(super) fn is_complete_at(&self, time: HybridTs) -> bool {
        self.mark.complete_ms >= millis_of(time) || self.mark.complete_ts >= Some(time.0)
    }

    /// The bytes of the files of a period.
    pub(super) fn measure(&self, (from_ms, to_ms): (UnixMillis, UnixMillis)) -> Result<u64> {
        Ok(self.select(from_ms, to_ms)?.0.iter().map(|file| file.stored.len).sum())
    }

    /// Reads at least the messages of a period.
    pub(super) async fn scan(&mut self, from_ms: UnixMillis, to_ms: UnixMillis, visit: &mut Visitor<'_>) -> Result<()> {
        self.read(&mut Cursor::default(), (from_ms, to_ms), visit).await
    }

    /// Reads the messages that it has not read yet, up to [`RowLogReader::mark`] at least.
    pub(in crate::collection) async fn follow(&mut self, visit: &mut Visitor<'_>) -> Result<()> {
        let mut cursor = std::mem::take(&mut self.cursor);
        let read = self.read(&mut cursor, (self.checkpoint_ms(), END), visit).await;
        self.cursor = cursor;
        read
    }

    /// The files that [`RowLogReader::follow`] would read now.
    pub(in crate::collection) fn list_unread(&self) -> Result<Vec<RowFile>> {
        let mut files = self.select(self.checkpoint_ms(), END)?.0;
        files.retain(|file| file.last >= self.cursor.next_part);
        Ok(files)
    }

    /// Lets [`RowLogReader::follow`] begin after this file, with the first time of which it gets every message.
    pub(in crate::collection) fn skip_through(&mut self, file: &RowFile) {
        self.cursor.next_part = file.last + 1;
        for shard in &mut self.shards {
            shard.checkpoint = shard.checkpoint.max(last_of(file.newest_ms));
        }
    }

    fn checkpoint_ms(&self) -> UnixMillis {
        self.shards.iter().map(|shard| millis_of(shard.checkpoint)).min().unwrap_or_default()
    }

    async fn read(
        &mut self,
        cursor: &mut Cursor,
        (from_ms, to_ms): (UnixMillis, UnixMillis),
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        let mut missing = BTreeSet::new();
        loop {
            let unread = self.select(from_ms, to_ms)?.0.into_iter().filter(|file| file.last >= cursor.next_part);
            let files: Vec<LogFile> = unread.map(LogFile::archived).collect();
            let held = self.archive.hold(self.point).await;
            let mut reader = LogReader::fetch(&files, &held).await;
            let Err(error) = self.read_parts(&mut reader, cursor, from_ms, visit).await else { return Ok(()) };

            // the backup may have merged a missing file with others
            let Some(file) = reader.find_damaged(&error) else { return Err(error) };
            if cursor.next_part > file.first || !missing.insert(file.stored.path.clone()) {
                return Err(gap(&error.what()));
            }
            self.refresh().await?;
        }
    }

    async fn read_parts(
        &self,
        reader: &mut LogReader<'_>,
        cursor: &mut Cursor,
        from_ms: UnixMillis,
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        while let Some(part) = reader.next().await? {
            if part.number >= cursor.next_part {
                cursor.next_part = part.number + 1;
                for (physical, message) in part.messages {
                    self.visit_message(cursor, (&physical, &message), from_ms, visit)?;
                }
            }
        }
        Ok(())
    }

    fn visit_message(
        &self,
        cursor: &mut Cursor,
        (physical, message): (&str, &Message),
        from_ms: UnixMillis,
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        let Some(number) = self.shards.iter().position(|shard| shard.physical == physical) else { return Ok(()) };
        let shard = &self.shards[number];
        let decoded = message.decode();
        if decoded.body == Body::Unreadable {
            return Err(gap(&format!("a message in the channel {physical} cannot be read")));
        }
        if decoded.time > shard.checkpoint && truncates_shard(&message.properties, &shard.channel) {
            return Err(gap(&format!("the collection was truncated at {}", millis_of(decoded.time))));
        }

        let transactions = cursor.channels.entry(physical.to_owned()).or_default();
        if transactions.is_resent(&decoded) {
            return Ok(());
        }
        let Some(request) = transactions.push(&decoded, message.clone()) else { return Ok(()) };
        if request.time < shard.checkpoint && !self.includes_flushed || millis_of(request.time) < from_ms {
            return Ok(());
        }

        let is_unknown = |change: Broadcast| {
            matches!(change.kind, BroadcastKind::Unknown(_)) && change.collection == Some(shard.collection)
        };
        let is_unknown_change = Broadcast::of_message(&message.properties).is_some_and(is_unknown);
        for message in decode_all(&request) {
            match message.body {
                Body::Insert(rows) | Body::Delete(rows) if rows.path.collection == shard.collection => {
                    if !request.is_whole {
                        return Err(gap(&format!(
                            "the beginning of a request at {} is missing",
                            millis_of(request.time)
                        )));
                    }
                    visit(number, &message)?;
                }
                body if body == Body::Unknown || is_unknown_change => {
                    let at_ms = millis_of(request.time);
                    return Err(gap(&format!("a message at {at_ms} has a type that this release does not know")));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The files of a period, the state of their log, and whether it is one of the streaming service.
    fn select(&self, from_ms: UnixMillis, to_ms: UnixMillis) -> Result<(Vec<RowFile>, RowMark, bool)> {
        let catalog = &self.reading.catalog;
        let (timeline, revision) = self.point;
        let line = catalog.current();
        if line.id != timeline {
            return Err(gap(&format!(
                "the source has since been restored or replaced, which started timeline {}",
                line.id
            )));
        }
        let Some(reach) = catalog.row_reach(line, revision, Some(from_ms), to_ms) else {
            return Err(match (line.rows.logs.first(), &line.rows.stopped) {
                (Some(log), _) => gap(&format!("the row log starts only at {}", log.start.began_ms)),
                (None, Some(stopped)) => gap(&stopped.cause),
                (None, None) => {
                    Error::new(ErrorKind::NotRestorable, "the archive has no row log (set `milvus.queue` to enable it)")
                }
            });
        };

        let log = reach.log;
        let checkpoint_ms = self.checkpoint_ms();
        let unread = self.shards.iter().find(|shard| !log.has_channel(&shard.physical, millis_of(shard.checkpoint)));
        let successor = line.rows.logs.last().filter(|last| last.start != log.start);
        let causes = [
            reach.gap.as_ref().map(ToString::to_string),
            log.lost.clone(),
            successor.map(|next| format!("the row log ended, and a new row log started at {}", next.start.began_ms)),
            log.gap_after(checkpoint_ms).map(|until_ms| format!("writes before {until_ms} are missing")),
            (!line.rows.is_enabled()).then(|| "`milvus.queue` was turned off".to_owned()),
            unread.map(|shard| format!("the channel {} was not read", shard.physical)),
        ];
        match causes.into_iter().flatten().next() {
            Some(cause) => Err(gap(&cause)),
            None => {
                Ok((reach.files.iter().map(|one| one.file.clone()).collect(), log.mark.clone(), log.start.is_streaming))
            }
        }
    }
}

pub(super) fn gap(cause: &str) -> Error {
    let what =
        "the row log does not have every write between the period and now, so an undo could destroy later writes";
    Error::new(ErrorKind::NotRestorable, cause).context(what)
}

#[cfg(test)]
mod tests;
