//! Makes the plan of an undo: the keys of the period, their earlier rows, and what was written since.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::findings::Remedy;
use eyrie_archive::key_space::KeySpace;
use eyrie_archive::pin::state_folder;
use eyrie_archive::rows::{last_of, millis_of};
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::{PointInTime, Revision, TimelineId, UnixMillis};
use eyrie_milvus_client::rows::{self, LiveCollection};
use eyrie_milvus_client::{Milvus, Version};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::logical::meta::CollectionSchema;
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::salvage::schema::type_name;
use eyrie_milvus_formats::undo::{Effect, Fate, RowLayout, Rules, Step};
use eyrie_milvus_formats::wal::{Body, LogPositions};
use eyrie_milvus_formats::{Catalog, Doubt, ReleaseFault, Roots};
use eyrie_object_storage::progress::Reporter;
use eyrie_source::limits::MILVUS_CLOCK_LEAD_MAX_MS;
use eyrie_text::{Advice, advice, command};

use super::super::copy::advise_on_archive;
use super::super::log_files::undecodable;
use super::super::metadata::Instance;
use super::super::point::{Reader, Wanted, parse_name};
use super::super::prepare::{refuse_connection, require_address};
use super::super::text::refusal;
use super::super::unflushed::clock_of;
use super::dynamic_id::complete_schema;
use super::journal::{Journal, Recorded};
use super::key_map::KeyMap;
use super::ledger::{Ledger, unreadable};
use super::other_undos::{is_recorded, list_ends, map_requests, refuse_moved_rows, refuse_unfinished, span};
use super::requests::select_requests;
use super::row_log::RowLogReader;
use super::row_store::RowStore;
use super::segments::read_earlier_rows;
use super::{UndoPlan, UndoRequest, shared_journals, text};

/// The first release with the property [`ACCEPTS_KEYS`].
const ACCEPTS_KEYS_SINCE: Version = Version(2, 6, 3);
/// The property with which Milvus accepts inserted keys although it generates them.
const ACCEPTS_KEYS: &str = "allow_insert_auto_id";
/// The property with which Milvus accepts vectors for a field that a model fills.
pub(super) const ACCEPTS_EMBEDDINGS: &str = "collection.function.allowInsertNonBM25FunctionOutputs";
const TTL_SECS: &str = "collection.ttl.seconds";
/// A period may end this far in the future: `--to` includes its whole second.
const FUTURE_MAX_MS: u64 = 2000;

/// The step in which the undo waits for the row log.
pub(super) const WAITING: &str = "waiting for the backup to archive the newest writes";

/// A validated undo. Nothing is changed yet.
#[derive(Debug)]
pub struct PreparedUndo {
    pub(super) plan: UndoPlan,
    pub(super) session: Session,
    pub(super) planned_at: Instant,
}

/// Everything that an undo works with.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) request: UndoRequest,
    pub(super) archive: Archive,
    /// The recipients of the configuration.
    pub(super) recipients: Vec<String>,
    pub(super) milvus: Milvus,
    pub(super) collection: LiveCollection,
    pub(super) roots: Roots,
    pub(super) keys: KeySource,
    pub(super) log: RowLogReader,
    pub(super) ledger: Ledger,
    pub(super) journal: Journal,
    pub(super) key_map: Option<KeyMap>,
    /// No import follows the period up to this revision.
    pub(super) imports_checked_until: Revision,
    /// Whether the Milvus of the period gave an upserted row a new key, if it generates keys.
    pub(super) had_upserts_with_new_keys: bool,
}

/// Who chooses the key of a row that comes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeySource {
    Client,
    /// The client in an insert, but Milvus in an upsert of a missing row.
    ClientInInserts,
    /// Milvus, unless an upsert keeps the key of an existing row.
    Milvus,
}

/// What is known before the archive is read.
struct Start<'a> {
    config: &'a Config,
    archive: &'a Archive,
    reporter: &'a Reporter,
    milvus: Milvus,
    collection: LiveCollection,
    /// The schema by which rows are read. The plan adds the dynamic field if its ID is ambiguous.
    schema: CollectionSchema,
    began_ms: UnixMillis,
}

impl PreparedUndo {
    pub fn plan(&self) -> &UndoPlan {
        &self.plan
    }

    /// The keys that the plan counts under a fate, in ascending order.
    pub fn list_keys(&self, fate: Fate) -> impl Iterator<Item = &PrimaryKey> {
        let ledger = &self.session.ledger;
        (0..ledger.keys.len())
            .filter(move |index| ledger.fate_of(*index) == Some(fate))
            .map(|index| &ledger.keys[index])
    }

    /// Whether running it changes anything.
    pub fn has_work(&self) -> bool {
        let has_unmapped_keys = self.session.key_map.is_some() && !self.session.ledger.copies.unmapped.is_empty();
        self.plan.to_write > 0
            || self.plan.is_resumed
            || has_unmapped_keys
            || self.session.has_idle_requests(&self.plan)
    }

    /// Checks that the request allows the plan.
    ///
    /// # Errors
    /// Rows can come back only under new keys, and the request names no file for them.
    pub fn check_keys(&self) -> Result<()> {
        let Session { request, milvus, collection, .. } = &self.session;
        if !self.plan.has_new_keys || request.key_map.is_some() {
            return Ok(());
        }
        let cause = format!(
            "Milvus generates the primary keys of {}, and cannot restore a row with its old key",
            collection.name
        );
        let remedy = Remedy::AllowNewKeys { may_keep_keys: milvus.version() >= ACCEPTS_KEYS_SINCE };
        Err(request.renderer.complete(Error::new(ErrorKind::Request, cause).advise(remedy)))
    }
}

/// Reads the row log from the period until now, and the earlier rows of its keys. Writes only temporary files.
///
/// # Errors
/// What is missing or conflicting, and what to do instead.
#[boxed(?Send)]
pub async fn prepare(
    config: &Config,
    archive: &Archive,
    request: UndoRequest,
    reporter: &Reporter,
) -> Result<PreparedUndo> {
    let request = UndoRequest { renderer: request.renderer.with_period(request.from_ms, request.to_ms), ..request };
    let start = Start::connect(config, archive, &request, reporter).await;
    let start = start.map_err(|error| request.renderer.complete(error))?;
    let name = start.collection.name.clone();
    start.plan(request.clone()).await.map_err(|error| advise(error, &request, &name))
}

/// Completes an error from before the first write.
pub(super) fn advise(error: Error, request: &UndoRequest, collection: &CollectionName) -> Error {
    request.renderer.complete(match error.kind {
        ErrorKind::NotRestorable | ErrorKind::ObjectsMissing => error.advise(offer_copy(request, collection)),
        _ => advise_on_archive(error),
    })
}

pub(super) fn offer_copy(request: &UndoRequest, collection: &CollectionName) -> Remedy {
    Remedy::RestoreCopy { at_ms: UnixMillis(request.from_ms.0 - 1), other_name: format!("{}_before", collection.name) }
}

impl<'a> Start<'a> {
    async fn connect(
        config: &'a Config,
        archive: &'a Archive,
        request: &UndoRequest,
        reporter: &'a Reporter,
    ) -> Result<Self> {
        let began_ms = UnixMillis::now();
        let UndoRequest { from_ms, to_ms, .. } = request;
        if from_ms > to_ms || to_ms.since(began_ms) > FUTURE_MAX_MS {
            let fault = if from_ms > to_ms { "ends before it begins" } else { "has not ended yet" };
            return Err(Error::new(ErrorKind::Request, format!("the period from {from_ms} to {to_ms} {fault}"))
                .advise(offer_other_period()));
        }

        let name = parse_name(&request.collection, "default", "--collection")?;
        let milvus = Milvus::connect(&require_address(config)?.connection()?).await.map_err(refuse_connection)?;
        let collection = rows::describe(&milvus, &name).await.map_err(|error| match error.kind {
            eyrie_milvus_logical::ErrorKind::NotFound => {
                Error::new(ErrorKind::Request, format!("Milvus has no collection {name}")).advise(advice!(
                    "pass the collection's current name, as DATABASE.NAME if its database is not `default`. If the \
                     collection was dropped, run `{}`",
                    command!("restore --collection {} --at before-drop", name)
                ))
            }
            _ => refusal(error),
        })?;
        Ok(Self { config, archive, reporter, milvus, schema: collection.schema.clone(), collection, began_ms })
    }

    async fn plan(mut self, request: UndoRequest) -> Result<PreparedUndo> {
        self.reporter.step("reading the catalog");
        let CollectionName { database, name } = self.collection.name.clone();
        let wanted = Wanted { database: Some(database), collection: Some(name), partition: None };
        let mut reader = Reader::open(self.config.milvus_root(), self.archive, wanted, false).await?;
        self.schema = complete_schema(&mut reader, &self.collection).await?;
        let (timeline, keys) = read_keys_before(&mut reader, request.from_ms).await?;

        let archive = self.archive;
        let reporter = self.reporter;
        let plan = self.plan_from(request, &mut reader, (timeline, &keys));
        archive.holding(&[(timeline, keys.revision)], reporter, plan).await
    }

    async fn plan_from(
        self,
        request: UndoRequest,
        reader: &mut Reader<'_>,
        (timeline, keys): (TimelineId, &KeySpace),
    ) -> Result<PreparedUndo> {
        let Self { config, archive, reporter, .. } = self;
        let id = self.collection.id;
        let instance = Instance::find(keys, timeline, reader.root, &reader.wanted)?.filter(|one| one.has(id));
        let instance = instance.ok_or_else(|| self.refuse_newer_collection(keys))?;
        let collection = instance.describe(id, &Wanted::default())?;
        let roots = instance.layout.roots.clone();
        self.refuse_doubts(reader, &roots, collection.verdict.doubt.clone()).await?;
        let mut shards = LogPositions::read(&roots, keys.iter()).shards;
        shards.retain(|shard| shard.collection == id);

        let reading = archive.read_catalog().await?;
        let mut log = RowLogReader::open(archive, reading, (timeline, keys.revision), shards.clone())?;
        log.wake_backup().await;
        if log.mark.until_ms <= request.to_ms || !log.is_complete_at(last_of(request.to_ms)) && !log.is_streaming {
            log.wait_until(request.to_ms).await?;
        }

        reporter.step("reading the row log");
        let period = (request.from_ms, request.to_ms);
        let shared = shared_journals::read_all(archive, &format!("{id}-")).await?;
        let (journal, recorded) = Journal::read(&state_folder(config.state.as_deref()), id, period, shared)?;
        let mut ledger = self.read_period(&request, &mut log, (&journal, recorded)).await?;
        log.follow(&mut |_, message| ledger.add(message)).await?;

        let segments = collection.archived.backup.segments().filter(|segment| !segment.is_l0).count() as u64;
        let segments_read = match ledger.keys.is_empty() {
            true => 0,
            false => read_earlier_rows(reader, (&instance, &shards), collection, &mut ledger, reporter).await?,
        };

        reporter.step(WAITING);
        log.wait_until(self.began_ms).await?;
        log.follow(&mut |_, message| ledger.add(message)).await?;
        ledger.claim_unanswered();

        let Self { milvus, collection, .. } = self;
        let imports_checked_until = keys.revision;
        let archive = archive.clone();
        let keys = find_key_source(&collection, &ledger.layout);
        ledger.copies.upsert_keeps_key = !ReleaseFault::UpsertChangesKeys.may_affect_version(milvus.version_text());
        let mut session = Session {
            request,
            archive,
            recipients: config.recipients.clone(),
            milvus,
            collection,
            roots,
            keys,
            log,
            ledger,
            journal,
            key_map: None,
            imports_checked_until,
            had_upserts_with_new_keys: ReleaseFault::UpsertChangesKeys.may_affect(&instance.layout),
        };
        session.refuse_imports().await?;
        session.refuse_backfills().await?;
        session.refuse_hidden_names()?;
        if session.keys != KeySource::Client {
            session.find_earlier_copies().await?;
        }
        Ok(PreparedUndo { plan: session.describe(segments, segments_read), session, planned_at: Instant::now() })
    }

    /// An undo overwrites rows on the strength of everything from before its period until now.
    async fn refuse_doubts(&self, reader: &Reader<'_>, roots: &Roots, before_period: Option<String>) -> Result<()> {
        let newest = self.archive.choose_metadata(&reader.catalog, PointInTime::Latest, None).await?;
        let doubts = Catalog::read(roots, newest.hold().await.keys().await?.iter()).doubts;
        let now = doubts.of(self.collection.id).cloned().or(self.collection.schema.find_unknown().map(Doubt::Field));

        let Some(doubt) = before_period.or(now.as_ref().map(Doubt::to_sentence)) else { return Ok(()) };
        let cause = format!("the earlier rows of {} are unknown: {doubt}", self.collection.name);
        Err(Error::new(ErrorKind::NotRestorable, cause))
    }

    fn refuse_newer_collection(&self, keys: &KeySpace) -> Error {
        let LiveCollection { name, id, .. } = &self.collection;
        let cause = format!(
            "the archive does not have {name} (ID {id}) at {}, before the period: the collection was created or \
             restored later, or this is a different Milvus",
            keys.at_ms
        );
        Error::new(ErrorKind::Request, cause).advise(advice!(
            "choose a period after the collection was created; `{}` shows when that was. For rows of an earlier \
             collection, use `{}`",
            command!("history --collection {}", name),
            command!("restore --collection {} --at TIME --as NAME", name)
        ))
    }

    /// A ledger with the keys of the period, and none of their writes.
    async fn read_period(
        &self,
        request: &UndoRequest,
        log: &mut RowLogReader,
        (journal, recorded): (&Journal, Recorded),
    ) -> Result<Ledger> {
        let requests = select_requests(request, log, journal, &recorded).await?;
        let schema = &self.schema;
        let layout = RowLayout::with_embeddings(schema, has_property(&self.collection, ACCEPTS_EMBEDDINGS))
            .map_err(undecodable)?;
        let finished = journal.list_finished()?;
        refuse_unfinished(journal, request)?;
        if find_key_source(&self.collection, &layout) == KeySource::Milvus {
            refuse_moved_rows(&finished, request)?;
        }

        let ttl_ms = find_ttl_ms(&self.collection).unwrap_or(u64::MAX);
        let find_expiry = |at_ms: UnixMillis| HybridTs::from_unix_ms(at_ms.unsigned().saturating_sub(ttl_ms));
        let rules = Rules {
            period: span((request.from_ms, request.to_ms)),
            requests,
            own: recorded.times,
            earlier_undos: map_requests(&finished),
            undo_ends: list_ends(&finished),
            computed: BTreeMap::new(),
            removes_inserts: request.removes_inserts,
            partitions: self.collection.partitions.keys().copied().collect(),
            has_partition_key: schema.fields.iter().any(|field| field.is_partition_key),
            expired_before: find_expiry(self.began_ms),
            expired_at_start: find_expiry(request.from_ms),
        };

        let mut touched = BTreeSet::new();
        let mut keys_left_out = 0;
        let mut sizes: BTreeMap<HybridTs, u64> = BTreeMap::new();
        log.scan(request.from_ms, request.to_ms, &mut |shard, message| {
            if rules.selects(message.time) {
                let keys = layout.read_keys(message).map_err(|error| unreadable(message, error))?;
                touched.extend(keys.into_iter().map(|key| (key, shard as u16)));
                if let Body::Delete(rows) = &message.body
                    && !rules.earlier_undos.contains_key(&message.time)
                {
                    *sizes.entry(message.time).or_default() += rows.count;
                }
            } else if let (Body::Delete(rows), true) = (&message.body, rules.period.contains(&message.time))
                && !rules.earlier_undos.contains_key(&message.time)
            {
                keys_left_out += rows.count;
            }
            Ok(())
        })
        .await?;
        let mut touched = Vec::from_iter(touched);
        touched.dedup_by(|next, one| next.0 == one.0);

        let mut ledger = Ledger::new(layout, rules, touched, RowStore::create(&self.archive.scratch)?);
        ledger.unanswered = recorded.unanswered;
        ledger.keys_left_out = keys_left_out;
        ledger.request_sizes = sizes.into_values().collect();
        Ok(ledger)
    }
}

impl Session {
    /// Whether the undo takes back requests that need no write. That must be recorded, or they would count as later writes.
    pub(super) fn has_idle_requests(&self, plan: &UndoPlan) -> bool {
        (plan.unchanged > 0 || self.request.is_reversal && plan.rows.is_empty()) && !is_recorded(&self.ledger.rules)
    }

    /// Finds the rows that are back already, under new keys: in the file, or by their values in the row log.
    async fn find_earlier_copies(&mut self) -> Result<()> {
        let ledger = &mut self.ledger;
        ledger.copies.may_be_any_insert = self.keys == KeySource::Milvus;
        if self.keys == KeySource::Milvus
            && let Some(path) = &self.request.key_map
        {
            let (map, pairs) = KeyMap::read(path, type_name(ledger.layout.key_field().data_type) != "Int64")?;
            for (old, new) in pairs {
                let index = ledger.find(&old);
                ledger.copies.add(index, new);
                ledger.copies.own.extend(index.filter(|_| self.journal.is_resumed()));
            }
            self.key_map = Some(map);
        }
        (0..ledger.keys.len()).for_each(|index| ledger.expect_copy(index));
        self.log.scan(self.request.to_ms, UnixMillis(i64::MAX), &mut |_, message| ledger.follow_copies(message)).await
    }

    /// Milvus would reject a whole request because of one such row.
    fn refuse_hidden_names(&self) -> Result<()> {
        let ledger = &self.ledger;
        let count = if ledger.layout.may_hide_names() { ledger.keys.len() } else { 0 };
        for index in 0..count {
            for row in ledger.list_steps(index).into_iter().filter_map(|step| step.row) {
                if let Some(name) = ledger.layout.find_hidden_name(&ledger.rows.read(row)?) {
                    let key = eyrie_text::printable(ledger.keys[index].to_string());
                    let cause = format!(
                        "the row {key} had a dynamic field {name}, which Milvus now rejects, because a field with \
                         this name was added to the schema"
                    );
                    return Err(Error::new(ErrorKind::NotRestorable, cause));
                }
            }
        }
        Ok(())
    }

    fn describe(&self, segments: u64, segments_read: u64) -> UndoPlan {
        let mut plan = UndoPlan {
            collection: self.collection.name.to_string(),
            milvus: self.milvus.place().to_owned(),
            from_ms: self.request.from_ms,
            to_ms: self.request.to_ms,
            is_reversal: self.request.is_reversal,
            proposes_min_rows: false,
            is_resumed: self.journal.is_resumed(),
            segments,
            segments_read,
            ..UndoPlan::default()
        };

        for (index, history) in self.ledger.histories.iter().enumerate() {
            let Some((effect, fate)) = history.judge(&self.ledger.rules) else { continue };
            match effect {
                Effect::Deleted => plan.deleted += 1,
                Effect::Overwritten => plan.overwritten += 1,
                Effect::Inserted => plan.inserted += 1,
            }
            *plan.rows.entry(fate).or_insert(0) += 1;

            let steps = self.ledger.list_steps(index);
            plan.to_write += u64::from(!steps.is_empty());
            if steps.is_empty() && matches!(fate, Fate::Restore | Fate::Remove) {
                *plan.done.entry(fate).or_insert(0) += 1;
            }
            let needs_copy = |step: &Step| step.row.is_some() && !self.ledger.copies.is_in_place(*step);
            plan.has_new_keys |= self.keys == KeySource::Milvus && steps.iter().any(needs_copy);
        }
        plan.unchanged = self.ledger.keys.len() as u64 - plan.rows.values().sum::<u64>();

        text::explain(&mut plan, self);
        plan
    }
}

/// The keys of a revision whose binlogs have nothing of the period.
async fn read_keys_before(reader: &mut Reader<'_>, from_ms: UnixMillis) -> Result<(TimelineId, KeySpace)> {
    // A moment after the mistake, the change log may still end before it. An earlier revision only means more messages.
    let line = reader.catalog.current();
    let newest =
        line.newest_revision().filter(|newest| line.current_until(*newest).is_some_and(|until| until < from_ms));
    let at = newest.map_or(PointInTime::Time(UnixMillis(from_ms.0 - 1)), PointInTime::Revision);
    let (timeline, keys) = reader.keys(at, None).await.map_err(|error| match error.kind {
        // a copy of that time cannot be restored either
        ErrorKind::NotRestorable => Error::new(ErrorKind::Request, error.what()).advise(offer_other_period()),
        _ => error,
    })?;
    let roots = crate::live::layouts_of(&keys, None);
    let clock_ms = roots.iter().filter_map(|layout| clock_of(&keys, &layout.roots)).max().unwrap_or(0);

    // The period is by Milvus's clock, and revisions are by the backup's.
    let lead_ms = clock_ms.saturating_sub(keys.at_ms.unsigned());
    let shards = roots.iter().flat_map(|layout| LogPositions::read(&layout.roots, keys.iter()).shards);
    let flushed_ms = shards.map(|shard| millis_of(shard.checkpoint)).max().unwrap_or_default();
    if lead_ms <= MILVUS_CLOCK_LEAD_MAX_MS && flushed_ms < from_ms {
        return Ok((timeline, keys));
    }
    let at_ms = keys.at_ms.min(UnixMillis(from_ms.0.saturating_sub_unsigned(lead_ms)));
    reader.keys(PointInTime::Time(at_ms), Some(timeline)).await
}

fn find_key_source(collection: &LiveCollection, layout: &RowLayout) -> KeySource {
    match (layout.key_field().auto_id, has_property(collection, ACCEPTS_KEYS)) {
        (false, _) => KeySource::Client,
        (true, true) => KeySource::ClientInInserts,
        (true, false) => KeySource::Milvus,
    }
}

fn has_property(collection: &LiveCollection, key: &str) -> bool {
    collection.properties.get(key).is_some_and(|value| ["true", "t", "1"].contains(&&*value.to_ascii_lowercase()))
}

pub(super) fn find_ttl_ms(collection: &LiveCollection) -> Option<u64> {
    let secs: u64 = collection.properties.get(TTL_SECS)?.parse().ok()?;
    (secs > 0).then(|| secs.saturating_mul(1000))
}

fn offer_other_period() -> Advice {
    advice!(
        "correct --from and --to: a time without a date means local time within the last 24 hours. `{}` shows when \
         rows were written",
        command!("history --kind rows")
    )
}
