//! Compares one collection: asks Milvus, waits for the row log, and rules out harmless causes of a difference.

use eyrie_archive::key_space::KeySpace;
use eyrie_archive::{HeldFiles, Result};
use eyrie_catalog::PointInTime;
use eyrie_milvus_client::flush::collection_id;
use eyrie_milvus_client::queries::QueryTarget;
use eyrie_milvus_client::{Milvus, Version};
use eyrie_milvus_formats::comparison::{ComparedFields, Expiry, Judgement, MilvusAnswer, SampledRow, judge};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::logical::is_load_wanted;
use eyrie_milvus_formats::logical::meta::CollectionBackup;
use eyrie_milvus_formats::undo::{find_backfill_target, find_import_target};
use eyrie_milvus_formats::{Key, Roots};

use super::binlogs::BinlogReader;
use super::messages::MessageReader;
use super::turn::{Budget, Extent};
use super::{ComparedRows, ComparisonOutcome, obstacle};
use crate::collection::contents::ArchivedLogs;
use crate::collection::manifests::read_manifests;
use crate::collection::metadata::Instance;
use crate::collection::point::Wanted;
use crate::limits::{COMPARISON_CALL_LIMIT, COMPARISON_PAUSE, COMPARISON_ROUNDS};

/// From this release on, every query hides expired rows.
const HIDES_EXPIRED_SINCE: Version = Version(2, 6, 0);

/// A running Milvus, and its keys at the newest complete point of the archive.
pub(super) struct ComparisonSession<'a> {
    pub(super) archive: &'a HeldFiles,
    pub(super) milvus: &'a Milvus,
    pub(super) instance: &'a Instance<'a>,
    /// The time to live of collections that set none.
    pub(super) default_ttl_secs: Option<i64>,
}

/// What can make a sound archive differ from Milvus.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Circumstances {
    /// The collection has changed in a way that no message shows.
    pub(super) has_changed: bool,
    /// Milvus still remembers an import. It serves imported rows only some time after it has stored them.
    pub(super) has_import: bool,
    /// Milvus may serve expired rows that a compaction has removed from its files.
    pub(super) serves_expired_rows: bool,
}

impl ComparisonSession<'_> {
    /// `None` if the collection has to wait for the budget of the next drill. An error says why it was not compared.
    pub(super) async fn compare(
        &self,
        id: CollectionId,
        logs: &ArchivedLogs,
        budget: &mut Budget,
    ) -> Result<Option<ComparisonOutcome>> {
        let mut collection = self.instance.describe(id, &Wanted::default()).map_err(|error| obstacle(error.what()))?;
        if let Some(doubt) = &collection.verdict.doubt {
            return Err(obstacle(doubt));
        }
        let partitions = keep_loaded_partitions(&mut collection.archived.backup);
        let unread = read_manifests(self.archive, logs, &mut collection).await?;
        let missing = unread.missing.first().map(|manifest| format!("the archive has no intact copy of {manifest}"));
        if let Some(why) = missing.as_ref().or(unread.faults.first()) {
            return Err(obstacle(why));
        }

        let target = QueryTarget { milvus: self.milvus, name: collection.archived.name(), partitions };
        let backup = &collection.archived.backup;
        check_comparable(&target, backup).await?;

        let fields = ComparedFields::of(&backup.schema.clone().unwrap_or_default()).map_err(obstacle)?;
        let binlogs = BinlogReader::new(self.archive, &collection, logs, &fields)?;
        let mut messages = MessageReader::open(self.archive, self.instance, backup, &fields).await?;
        let cost = binlogs.estimate_cost(messages.count_unread_bytes()?);
        let Some(extent) = budget.choose_extent(cost) else { return Ok(None) };
        if extent == Extent::NewestMessages {
            messages.skip_to_last(budget.sample_share())?;
        }

        let (mut writes, mut sample) = binlogs.read(extent, budget).await?;
        writes.expiry = self.find_expiry(backup);
        sample.extend(messages.read(&mut writes, &sample, budget).await?);

        let mut answers = Vec::new();
        let judgement = loop {
            answers.push(query(&target, &fields, &sample).await?);
            messages.wait_for_backup().await?;
            messages.read(&mut writes, &sample, budget).await?;

            // Earlier answers are judged again: a queue may show a write to Milvus before it shows it to the backup.
            let judgements = answers.iter().rev().map(|answer| judge(&mut writes, &fields, &sample, answer));
            let best = judgements.min_by_key(Judgement::differs).unwrap_or_default();
            if !best.differs() || answers.len() == COMPARISON_ROUNDS {
                break best;
            }
            tokio::time::sleep(COMPARISON_PAUSE).await;
        };

        let circumstances = match judgement.differs() {
            true => self.read_circumstances(id, writes.expiry).await?,
            false => Circumstances::default(),
        };
        Ok(Some(conclude(judgement, target.partitions, circumstances)))
    }

    fn find_expiry(&self, backup: &CollectionBackup) -> Option<Expiry> {
        let own_secs = find_property(backup, "collection.ttl.seconds").and_then(|secs| secs.parse().ok());
        let secs = own_secs.or(self.default_ttl_secs).filter(|secs| *secs > 0)?;
        let is_hidden = self.milvus.version() >= HIDES_EXPIRED_SINCE;
        Some(Expiry { ttl_ms: secs.unsigned_abs().saturating_mul(1000), is_hidden })
    }

    async fn read_circumstances(&self, id: CollectionId, expiry: Option<Expiry>) -> Result<Circumstances> {
        let catalog = self.archive.read_catalog().await?.catalog;
        let newest =
            self.archive.choose_metadata(&catalog, PointInTime::Latest, None).await?.hold().await.keys().await?;
        let roots = &self.instance.layout.roots;
        Ok(Circumstances {
            has_changed: select_definition(roots, self.instance.keys, id) != select_definition(roots, &newest, id),
            has_import: newest.iter().any(|(key, value)| find_import_target(roots, key, value) == Some(id)),
            serves_expired_rows: expiry.is_some_and(|expiry| !expiry.is_hidden),
        })
    }
}

/// A difference that may be harmless is neither an alarm nor an agreement.
pub(super) fn conclude(
    judgement: Judgement,
    partitions: Vec<String>,
    circumstances: Circumstances,
) -> ComparisonOutcome {
    let is_unexplained = judgement.has_more_in_milvus() && !circumstances.serves_expired_rows
        || judgement.has_more_in_archive() && !circumstances.has_import;
    let reason = if judgement.agrees() {
        return ComparisonOutcome::Equal(ComparedRows { judgement, partitions });
    } else if !judgement.differs() && judgement.is_counted {
        "all of its rows were written during the queries, or may have expired"
    } else if !judgement.differs() {
        "`agent.drill-compare-bytes` is too small to count or sample its rows"
    } else if circumstances.has_changed {
        "its schema, its partitions, its load state or an import changed during the comparison"
    } else if is_unexplained {
        return ComparisonOutcome::Different(ComparedRows { judgement, partitions });
    } else if judgement.has_more_in_archive() {
        "the archive has rows that Milvus does not serve; they may come from a recent import"
    } else {
        "Milvus serves more rows than the archive has; the extra rows may have expired"
    };
    ComparisonOutcome::NotCompared { reason: reason.into() }
}

/// Limits the time of a call. The advice of its error is about `backup.yaml`, and is dropped.
pub(super) async fn ask<T>(call: impl Future<Output = eyrie_milvus_logical::Result<T>>) -> Result<T> {
    let cause = match tokio::time::timeout(COMPARISON_CALL_LIMIT, call).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) if error.kind == eyrie_milvus_logical::ErrorKind::Denied => {
            format!("{}; set `milvus.user` to a user with permission to query", error.line())
        }
        Ok(Err(error)) => error.line().to_string(),
        Err(_) => format!("Milvus has not responded within {} s", COMPARISON_CALL_LIMIT.as_secs()),
    };
    Err(eyrie_archive::Error::new(super::FAILED_REQUEST, cause))
}

/// Removes the partitions that are not loaded. Returns the names of the others, unless these are all.
fn keep_loaded_partitions(backup: &mut CollectionBackup) -> Vec<String> {
    let partitions = &mut backup.partition_backups;
    if partitions.iter().all(|partition| is_load_wanted(&partition.load_state)) {
        return Vec::new();
    }
    partitions.retain(|partition| is_load_wanted(&partition.load_state));
    partitions.iter().map(|partition| partition.partition_name.clone()).collect()
}

async fn check_comparable(target: &QueryTarget<'_>, backup: &CollectionBackup) -> Result<()> {
    if find_property(backup, "collection.on.truncating").is_some() {
        return Err(obstacle("it is being truncated"));
    }
    if find_property(backup, "ttl_field").is_some() {
        return Err(obstacle("each of its rows has its own time to live"));
    }
    if ask(collection_id(target.milvus, &target.name)).await?.0 != backup.collection_id {
        return Err(obstacle("Milvus has a different collection with this name"));
    }
    if !ask(target.is_loaded()).await? {
        return Err(obstacle("it is not loaded"));
    }
    Ok(())
}

async fn query(target: &QueryTarget<'_>, fields: &ComparedFields, sample: &[SampledRow]) -> Result<MilvusAnswer> {
    let (count, counted) = ask(target.count_all()).await?;
    let mut keys: Vec<_> = sample.iter().map(|row| &row.key).collect();
    keys.sort();
    keys.dedup();
    if keys.is_empty() {
        return Ok(MilvusAnswer { count, counted, ..MilvusAnswer::default() });
    }

    let expr = fields.key.select_keys(&keys);
    let mut answer = MilvusAnswer { count, counted, ..read_rows(target, fields, &expr).await? };
    answer.has_repeated_keys = ask(target.count_at(&expr, answer.read.from)).await? > answer.rows.len() as u64;

    // Milvus 2.3 can leave out keys if others have several rows.
    let mut may_have_more = answer.has_repeated_keys;
    while may_have_more {
        keys.retain(|key| !answer.rows.contains_key(*key));
        if keys.is_empty() {
            break;
        }
        let more = read_rows(target, fields, &fields.key.select_keys(&keys)).await?;
        may_have_more = keys.iter().any(|key| more.rows.contains_key(*key));
        answer.rows.extend(more.rows);
        answer.read.to = more.read.to;
    }
    Ok(answer)
}

/// An answer that has only the rows of one query, and its period.
async fn read_rows(target: &QueryTarget<'_>, fields: &ComparedFields, expr: &str) -> Result<MilvusAnswer> {
    // Milvus may refuse to return some field; the judgement then names all as not compared.
    let (columns, read) = match ask(target.read_rows(expr, "*")).await {
        Ok(result) => result,
        Err(_) => ask(target.read_rows(expr, &fields.key.key_field().name)).await?,
    };
    Ok(MilvusAnswer { rows: fields.read_result(&columns).map_err(obstacle)?, read, ..MilvusAnswer::default() })
}

fn find_property<'b>(backup: &'b CollectionBackup, name: &str) -> Option<&'b str> {
    let of_schema = backup.schema.iter().flat_map(|schema| &schema.properties);
    backup.properties.iter().chain(of_schema).find(|pair| pair.key == name).map(|pair| pair.value.as_str())
}

/// The keys whose changes alter what Milvus serves of a collection, without an insert or a delete.
fn select_definition<'k>(roots: &Roots, keys: &'k KeySpace, id: CollectionId) -> Vec<(&'k [u8], &'k [u8])> {
    let is_selected = |(key, value): &(&[u8], &[u8])| match Key::parse(roots, key) {
        Ok(Key::Collection(_, owner) | Key::Partition(owner, _) | Key::Field(owner, _)) => owner == id,
        Ok(Key::CollectionLoad(owner) | Key::PartitionLoad(owner, _)) => owner == id,
        Ok(Key::BroadcastTask(_)) => find_backfill_target(roots, key, value) == Some(id),
        _ => find_import_target(roots, key, value) == Some(id),
    };
    keys.iter().filter(is_selected).collect()
}
