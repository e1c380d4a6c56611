//! Writes what the keys lack, reads the row log until it has these writes, and repeats that until nothing differs.
//!
//! Milvus has no conditional write. So a request may overtake a write of the application that the row log did not have
//! yet. The next round sees both, and repeats that of the application.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::findings::Remedy;
use eyrie_archive::wording::plural;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::UnixMillis;
use eyrie_milvus_client::flush::collection_id;
use eyrie_milvus_client::rows::{self, RowWrite, Written};
use eyrie_milvus_formats::ids::{HybridTs, PartitionId};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::undo::{Fate, Step};
use eyrie_milvus_logical as logical;
use eyrie_object_storage::progress::Reporter;
use eyrie_source::limits::MILVUS_CLOCK_LEAD_MAX_MS;
use eyrie_text::{Advice, advice, command};

use super::super::log_files::undecodable;
use super::journal::{Intent, Line};
use super::ledger::{KeyIndex, hash_write};
use super::other_undos::refuse_unfinished;
use super::prepare::{KeySource, PreparedUndo, Session, WAITING, advise, offer_copy};
use super::shared_journals::SharedJournals;
use super::{UndoReport, text};
use crate::limits::{
    UNDO_BATCH_LEN, UNDO_BATCH_ROWS, UNDO_BATCH_ROWS_WITH_MODEL, UNDO_LAG_MAX, UNDO_POLL, UNDO_RATE_PAUSE,
    UNDO_RATE_WAIT_MAX, UNDO_REQUEST_AGE_MAX_MS, UNDO_ROUNDS_MAX, UNDO_SILENCE_MAX, UNDO_WAIT_MAX,
};

/// Keys that one request can write. It has one shard, so that Milvus responds with its exact time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    verb: Verb,
    partition: PartitionId,
    shard: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verb {
    Upsert,
    Insert,
    Delete,
}

/// The content of one request.
#[derive(Default)]
struct Batch {
    steps: Vec<(KeyIndex, Step)>,
    rows: Vec<Vec<u8>>,
}

/// What became of a request.
#[derive(PartialEq, Eq)]
enum Sent {
    Executed,
    RateLimited,
}

/// What shows that the row log has a request.
enum Trace {
    Time(HybridTs),
    Content(Intent),
    NewKey(PrimaryKey),
}

struct Writer<'a> {
    session: Session,
    reporter: &'a Reporter,
    shared: &'a SharedJournals,
    /// Whether the archive has refused the running journal.
    is_journal_local: bool,
    /// The requests that the row log does not have yet, and when they were acknowledged.
    pending: VecDeque<(Trace, Instant)>,
    /// When the last request was acknowledged, by this machine's clock.
    acknowledged_ms: UnixMillis,
    polled_at: Instant,
    /// Since when a rate limit has rejected every request.
    limited_since: Option<Instant>,
    written: u64,
    repaired: BTreeSet<KeyIndex>,
}

impl PreparedUndo {
    /// Executes the plan. Succeeds only if the row log shows that every key has the wanted row.
    ///
    /// # Errors
    /// Of the kind [`ErrorKind::Unverified`] if rows may have been written; the same request continues then.
    #[boxed(?Send)]
    pub async fn run(self, reporter: &Reporter) -> Result<UndoReport> {
        self.check_keys()?;
        let shared =
            SharedJournals::new(&self.session.archive, &self.session.log.reading.catalog, &self.session.recipients)?;
        shared.run_alone(self.session.collection.id, self.write(&shared, reporter)).await
    }

    async fn write(self, shared: &SharedJournals, reporter: &Reporter) -> Result<UndoReport> {
        let began = Instant::now();
        let mut session = self.session;
        let request = session.request.clone();
        let name = session.collection.name.clone();
        let is_old = self.planned_at.elapsed() > UNDO_LAG_MAX;
        session.begin(is_old, reporter).await.map_err(|error| advise(error, &request, &name))?;

        let archive = session.archive.clone();
        let point = session.log.point;
        let mut writer = Writer {
            shared,
            is_journal_local: false,
            session,
            reporter,
            pending: VecDeque::new(),
            acknowledged_ms: UnixMillis::default(),
            polled_at: began,
            limited_since: None,
            written: 0,
            repaired: BTreeSet::new(),
        };
        let converged = archive.holding(&[point], reporter, writer.converge()).await;
        let Writer { mut session, repaired, .. } = writer;
        let finished =
            converged.and_then(|()| session.finish(repaired.len() as u64, began.elapsed().as_millis() as u64));
        let report = finished
            .map_err(|error| request.renderer.complete(describe_interruption(error, offer_copy(&request, &name))))?;

        if let Err(error) = session.journal.share_finished(shared).await {
            reporter.warn(describe_local_journal(&error));
        }
        session.check_embeddings(&report).map_err(|error| request.renderer.complete(error))?;
        Ok(report)
    }
}

impl Session {
    /// Opens the files. While a plan waited for its confirmation, the backup may have stopped.
    async fn begin(&mut self, is_plan_old: bool, reporter: &Reporter) -> Result<()> {
        if is_plan_old {
            reporter.step(WAITING);
            self.log.wait_until(UnixMillis::now()).await?;
            self.refuse_imports().await?;
        }
        if let Some(map) = &self.key_map {
            map.append(std::iter::empty())?;
        }
        refuse_unfinished(&self.journal, &self.request)?;
        self.journal.begin(self.ledger.rules.requests.as_ref())
    }
}

impl Writer<'_> {
    async fn converge(&mut self) -> Result<()> {
        self.poll().await?;
        let mut rounds = 0;
        while rounds < UNDO_ROUNDS_MAX {
            self.check_collection().await?;
            let groups = self.group_keys();
            if groups.is_empty() {
                return self.remove_unwanted_copies().await;
            }

            // a key with several rows takes a round for each
            let is_appending = |group: &Group| group.verb == Verb::Insert && self.session.keys == KeySource::Client;
            rounds += u32::from(!groups.keys().any(is_appending));
            for (group, keys) in groups {
                self.write_group(group, keys).await?;
            }
            self.confirm().await?;
        }
        Err(self.describe_divergence())
    }

    /// Reads the partitions again. Rows of another schema would lack a field.
    async fn check_collection(&mut self) -> Result<()> {
        let Session { milvus, collection, ledger, .. } = &mut self.session;
        let now = rows::describe(milvus, &collection.name).await.map_err(fail)?;
        if (now.id, &now.schema.fields) != (collection.id, &collection.schema.fields) {
            return Err(Error::new(
                ErrorKind::Unverified,
                format!("{} was replaced, or its fields have changed", now.name),
            )
            .advise(
                "wait until that change is complete, and check that --collection is the collection in which the \
                 mistake happened",
            ));
        }
        ledger.rules.partitions = now.partitions.keys().copied().collect();
        collection.partitions = now.partitions;
        Ok(())
    }

    fn group_keys(&self) -> BTreeMap<Group, VecDeque<KeyIndex>> {
        let mut groups: BTreeMap<Group, VecDeque<KeyIndex>> = BTreeMap::new();
        for index in 0..self.session.ledger.keys.len() {
            for step in self.session.ledger.list_steps(index) {
                groups.entry(self.group_of(index, step)).or_default().push_back(index);
            }
        }
        groups
    }

    /// Where an upsert would generate a key, one round deletes and the next inserts.
    fn group_of(&self, index: KeyIndex, step: Step) -> Group {
        let verb = match step {
            Step { row: None, .. } => Verb::Delete,
            Step { is_appended: true, .. } => Verb::Insert,
            _ if self.session.keys == KeySource::Client => Verb::Upsert,
            _ if self.session.keys == KeySource::Milvus && self.session.ledger.copies.is_in_place(step) => Verb::Upsert,
            Step { has_row: true, .. } => Verb::Delete,
            Step { has_row: false, .. } => Verb::Insert,
        };
        Group { verb, partition: step.partition, shard: self.session.ledger.shards[index] }
    }

    async fn write_group(&mut self, group: Group, mut keys: VecDeque<KeyIndex>) -> Result<()> {
        while !keys.is_empty() {
            self.reporter.step(format!("writing: {} so far", plural(self.written, "row")));
            self.catch_up().await?;
            self.check_collection().await?;
            let batch = self.take_batch(group, &mut keys)?;

            if !batch.steps.is_empty() && self.send(group, &batch).await? == Sent::RateLimited {
                keys.extend(batch.steps.iter().map(|(index, _)| *index));
                tokio::time::sleep(UNDO_RATE_PAUSE).await;
            }
        }
        Ok(())
    }

    /// Decides about each key again, with the newest writes.
    fn take_batch(&self, group: Group, keys: &mut VecDeque<KeyIndex>) -> Result<Batch> {
        let has_model = text::list_models(&self.session).next().is_some();
        let rows_max =
            if has_model && group.verb != Verb::Delete { UNDO_BATCH_ROWS_WITH_MODEL } else { UNDO_BATCH_ROWS };

        let mut batch = Batch::default();
        let mut len = 0;
        while batch.steps.len() < rows_max
            && len < UNDO_BATCH_LEN
            && let Some(index) = keys.pop_front()
        {
            let mut steps = self.session.ledger.list_steps(index).into_iter();
            let Some(step) = steps.find(|step| self.group_of(index, *step) == group) else { continue };
            len += self.session.ledger.keys[index].len();
            if let Some(row) = step.row
                && group.verb != Verb::Delete
            {
                let row = self.session.ledger.rows.read(row)?;
                len += row.len();
                batch.rows.push(row);
            }
            batch.steps.push((index, step));
        }
        Ok(batch)
    }

    async fn send(&mut self, group: Group, batch: &Batch) -> Result<Sent> {
        let ledger = &self.session.ledger;
        let keys: Vec<&PrimaryKey> = batch.steps.iter().map(|(index, _)| &ledger.keys[*index]).collect();
        let has_new_keys = self.has_new_keys(group);
        let write = if group.verb == Verb::Delete {
            RowWrite::Delete(ledger.layout.select_keys(&keys))
        } else {
            let columns = ledger.layout.encode_columns((!has_new_keys).then_some(&keys), &batch.rows);
            let columns = columns.map_err(undecodable)?;
            let rows = keys.len() as u32;
            if group.verb == Verb::Upsert {
                RowWrite::Upsert { columns, rows }
            } else {
                RowWrite::Insert { columns, rows }
            }
        };
        let rows = batch.steps.iter().map(|(_, step)| step.row.filter(|_| group.verb != Verb::Delete));
        let digest =
            keys.iter().zip(rows).fold(0u64, |sum, (key, row)| sum.wrapping_add(hash_write(key, group.partition, row)));

        let intent = self.describe_intent(group, batch, digest);
        let Some(written) = self.call(group, intent, write).await? else { return Ok(Sent::RateLimited) };
        if group.verb == Verb::Upsert && self.session.keys == KeySource::Milvus {
            self.record_moved_rows(batch, &written.keys)?;
        }
        if has_new_keys {
            self.record_copies(batch, written.keys)?;
        } else if let Some(time) = written.time {
            self.session.ledger.awaited.insert(time);
            self.pending.push_back((Trace::Time(time), Instant::now()));
        } else {
            self.session.ledger.unanswered.push(intent);
            self.pending.push_back((Trace::Content(intent), Instant::now()));
        }

        let is_repair = |index: &KeyIndex| {
            matches!(self.session.ledger.fate_of(*index), Some(Fate::WrittenLater | Fate::DeletedLater))
        };
        let repaired: Vec<KeyIndex> = batch.steps.iter().map(|(index, _)| *index).filter(is_repair).collect();
        self.written += batch.steps.len() as u64;
        self.repaired.extend(repaired);
        self.check_receiver().await?;
        Ok(Sent::Executed)
    }

    fn has_new_keys(&self, group: Group) -> bool {
        group.verb == Verb::Insert && self.session.keys == KeySource::Milvus
    }

    /// A request has only the name of its collection, which another one may have got just then.
    async fn check_receiver(&self) -> Result<()> {
        let Session { milvus, collection, .. } = &self.session;
        if collection_id(milvus, &collection.name).await.map_err(fail)? == collection.id {
            return Ok(());
        }
        let name = &collection.name;
        let cause = format!("another collection now has the name {name}, and may have received the last request");
        Err(Error::new(ErrorKind::Unverified, cause).advise(advice!(
            "find that write with `{}`, and undo it. Rename the original collection to its old name",
            command!("history --collection {} --kind rows", name)
        )))
    }

    /// A known write of its keys must not be taken for the request, even if it is the same.
    fn describe_intent(&self, group: Group, batch: &Batch, digest: u64) -> Intent {
        let ledger = &self.session.ledger;
        let known_ms = self.session.log.mark.complete_ms;
        let known = batch.steps.iter().map(|(index, _)| ledger.histories[*index].newest_time());
        // the clocks of Milvus's channels differ a little
        let recent = HybridTs::from_unix_ms(known_ms.unsigned().saturating_sub(MILVUS_CLOCK_LEAD_MAX_MS));
        Intent {
            after: known.fold(recent, HybridTs::max).0,
            to_ms: UnixMillis(known_ms.max(UnixMillis::now()).0 + UNDO_REQUEST_AGE_MAX_MS),
            digest,
            is_delete: group.verb == Verb::Delete,
        }
    }

    /// Sends a request, with a line of the journal before and after it. `None` after a rate limit.
    async fn call(&mut self, group: Group, intent: Intent, write: RowWrite) -> Result<Option<Written>> {
        let has_new_keys = self.has_new_keys(group);
        let Session { milvus, collection, journal, ledger, .. } = &mut self.session;
        journal.append(&[Line::Sending(intent)])?;
        if !self.is_journal_local
            && let Err(error) = journal.share_running(self.shared).await
        {
            self.is_journal_local = true;
            self.reporter.warn(describe_local_journal(&error));
        }

        let partition = collection.partitions.get(&group.partition).map(String::as_str);
        let written = match rows::write(milvus, &collection.name, partition, write).await {
            Err(error) if error.kind == logical::ErrorKind::RateLimited => {
                journal.append(&[Line::Rejected])?;
                let limited_for = self.limited_since.get_or_insert_with(Instant::now).elapsed();
                return if limited_for < UNDO_RATE_WAIT_MAX { Ok(None) } else { Err(fail(error)) };
            }
            written => written.map_err(fail)?,
        };

        self.limited_since = None;
        self.acknowledged_ms = UnixMillis::now();
        if let Some(time) = written.time {
            // Generated keys spread a request over all shards, each with its own time. After an interruption, the others
            // must still be searched.
            journal.append(&[if has_new_keys { Line::Found(time.0) } else { Line::Acknowledged(time.0) }])?;
            ledger.rules.own.insert(time);
        }
        Ok(Some(written))
    }

    fn record_copies(&mut self, batch: &Batch, new_keys: Vec<PrimaryKey>) -> Result<()> {
        if new_keys.len() != batch.steps.len() {
            return Err(Error::new(ErrorKind::Unverified, "Milvus did not return a primary key for each row")
                .advise("see Milvus's log"));
        }
        let copies = &mut self.session.ledger.copies;
        self.pending.extend(new_keys.last().map(|key| (Trace::NewKey(key.clone()), Instant::now())));
        for (&(index, step), key) in batch.steps.iter().zip(new_keys) {
            copies.add_written(index, step, key);
        }
        self.write_key_map()
    }

    /// If the application has just deleted a row, its upsert makes a copy under a new key.
    fn record_moved_rows(&mut self, batch: &Batch, written: &[PrimaryKey]) -> Result<()> {
        let is_moved = |((index, _), key): &(&(KeyIndex, Step), &PrimaryKey)| self.session.ledger.keys[*index] != **key;
        let (steps, new_keys) =
            batch.steps.iter().zip(written).filter(is_moved).map(|(step, key)| (*step, key.clone())).unzip();
        self.record_copies(&Batch { steps, ..Batch::default() }, new_keys)
    }

    fn write_key_map(&mut self) -> Result<()> {
        let Session { key_map: Some(map), ledger, .. } = &mut self.session else { return Ok(()) };
        let found = std::mem::take(&mut ledger.copies.unmapped);
        if found.is_empty() {
            return Ok(());
        }
        map.append(found.iter().map(|index| (&ledger.keys[*index], &ledger.copies.new_keys[index])))
    }

    /// Deletes the copies whose old key the application has deleted before it could know of them.
    ///
    /// The journal does not get these requests: the digest of one covers only keys of the period, so after a lost
    /// response any delete of other keys would be taken for it.
    async fn remove_unwanted_copies(&mut self) -> Result<()> {
        let unwanted = self.session.ledger.list_unwanted_copies();
        for copies in unwanted.chunks(UNDO_BATCH_ROWS) {
            let Session { ledger, milvus, collection, .. } = &self.session;
            let keys: Vec<&PrimaryKey> = copies.iter().map(|(_, new_key)| new_key).collect();
            let delete = RowWrite::Delete(ledger.layout.select_keys(&keys));
            rows::write(milvus, &collection.name, None, delete).await.map_err(fail)?;
            self.check_receiver().await?;
        }
        self.repaired.extend(unwanted.iter().map(|(index, _)| *index));
        Ok(())
    }

    /// Waits until the row log is recent enough for the next request.
    async fn catch_up(&mut self) -> Result<()> {
        if self.polled_at.elapsed() >= UNDO_POLL {
            self.poll().await?;
        }
        self.wait_until(|writer| {
            let is_lagging = writer.pending.front().is_some_and(|(_, at)| at.elapsed() > UNDO_LAG_MAX);
            !is_lagging && writer.session.log.advanced_at.elapsed() <= UNDO_SILENCE_MAX
        })
        .await
    }

    /// Waits until the row log has all requests, and every write that precedes one of them.
    async fn confirm(&mut self) -> Result<()> {
        self.reporter.step("checking the result in the row log");
        self.wait_until(|writer| writer.pending.is_empty() && writer.session.ledger.copies.awaited.is_empty()).await?;

        // The streaming service has no ticks, and may append a write just after a later one.
        let advances = self.session.log.advances;
        self.wait_until(|writer| {
            let Session { log, ledger, .. } = &writer.session;
            match log.is_streaming {
                true => log.mark.until_ms > writer.acknowledged_ms || log.advances > advances,
                false => ledger.rules.own.last().is_none_or(|time| log.is_complete_at(*time)),
            }
        })
        .await
    }

    async fn wait_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<()> {
        let mut progress_at = Instant::now();
        let mut pending = self.pending.len();
        while !is_done(self) {
            if self.pending.len() < pending {
                (progress_at, pending) = (Instant::now(), self.pending.len());
            }
            if progress_at.elapsed() > UNDO_WAIT_MAX {
                let cause = format!(
                    "the row log does not show the newest writes; it ends at {}",
                    self.session.log.mark.until_ms
                );
                return Err(Error::new(ErrorKind::Unverified, cause).advise(advice!(
                    "check that the backup of this Milvus is running, and that `{}` reports it as up to date",
                    command!("check")
                )));
            }
            tokio::time::sleep(UNDO_POLL).await;
            self.poll().await?;
        }
        Ok(())
    }

    /// Reads the newest messages.
    async fn poll(&mut self) -> Result<()> {
        let Session { log, ledger, journal, .. } = &mut self.session;
        log.refresh().await?;
        log.follow(&mut |_, message| ledger.add(message)).await?;
        for time in ledger.claim_unanswered() {
            journal.append(&[Line::Found(time.0)])?;
        }

        self.pending.retain(|(trace, _)| match trace {
            Trace::Time(time) => ledger.awaited.contains(time),
            Trace::Content(intent) => ledger.unanswered.contains(intent),
            Trace::NewKey(key) => ledger.copies.awaited.contains(key),
        });
        self.polled_at = Instant::now();
        self.session.refuse_imports().await?;
        self.write_key_map()
    }

    fn describe_divergence(&self) -> Error {
        let keys: BTreeSet<KeyIndex> = self.group_keys().into_values().flatten().collect();
        let example = keys.first().map(|index| eyrie_text::printable(self.session.ledger.keys[*index].to_string()));
        let cause = format!(
            "after {UNDO_ROUNDS_MAX} rounds, the row log still does not show the expected values for {}, such as {}",
            plural(keys.len() as u64, "key"),
            example.unwrap_or_default()
        );
        Error::new(ErrorKind::Unverified, cause).advise("pause the application's writes to these keys")
    }
}

fn describe_local_journal(error: &Error) -> String {
    format!(
        "the journal of this undo could not be saved in the archive, so run further undos of this collection on this \
         machine: {}",
        error.what()
    )
}

/// The advice does not say to run the command again, which [`describe_interruption`] adds.
fn fail(error: logical::Error) -> Error {
    let step = match error.kind {
        logical::ErrorKind::Unavailable => Some("check that Milvus is running and healthy"),
        logical::ErrorKind::RateLimited => Some("raise Milvus's rate limits (quotaAndLimits)"),
        logical::ErrorKind::Refused if error.denies_writes() => {
            Some("Milvus denies writes (quota exceeded, or denied manually): allow writes again")
        }
        logical::ErrorKind::Refused => Some("fix the reported cause (Milvus's log has details)"),
        _ => None,
    };
    let next = step.map(Advice::from).or_else(|| error.advice()).unwrap_or_else(|| error.kind.next_step().into());
    Error::new(ErrorKind::Unverified, error.what()).advise(next).caused_by(error)
}

/// No error may claim that nothing was changed once rows may have been written.
fn describe_interruption(error: Error, copy: Remedy) -> Error {
    let state = "The undo is not complete: some rows may not be restored yet, and the undo may have overwritten the \
                 application's writes of the last few seconds";
    let interrupted = Error::new(ErrorKind::Unverified, format!("{}. {state}", error.what()));
    match error.kind {
        // a gap stays
        ErrorKind::NotRestorable => interrupted.advise(copy),
        _ => interrupted.advise(Remedy::RepeatUndo(error.advice().unwrap_or_else(|| "fix the cause".into()))),
    }
    .caused_by(error)
}
