//! Finds the binlogs of collections in the archive, and gives the verdict on each collection.
//!
//! The verdict on the point in time as a whole does not matter here: objects that other collections lack, and lost
//! statistics or index files, take nothing from this one.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::cut_files::SuspectFiles;
use eyrie_archive::findings::{CollectionWarning, Consequence, Remedy, Warning};
use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Error, ErrorKind, IndexReading, Result};
use eyrie_catalog::{Entry, PointInTime};
use eyrie_milvus_formats::logical::bm25::TermField;
use eyrie_milvus_formats::logical::folders::{collection_of_file, name_in_folder};
use eyrie_milvus_formats::logical::is_load_wanted;
use eyrie_milvus_formats::logical::meta::SegmentBackup;
use eyrie_milvus_formats::logical::stored_segments::{Removed, log_names, remove_incomplete};
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::{ObjectName, ObjectRoot};
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};

use super::copy::Binlog;
use super::log_files::invalid;
use super::manifests::{read_manifests, refuse_rows};
use super::metadata::CollectionAtPoint;
use super::point::Reader;
use super::{CollectionVerdict, PlannedCollection, RestorePoint, TargetAction};
use crate::render::describe_missing_binlogs;

/// The versions of each log in the index, by its name below any root.
pub(super) type ArchivedLogs = BTreeMap<ObjectName, Vec<Entry>>;

/// A collection with the files that it needs.
#[derive(Debug)]
pub(super) struct Contents {
    /// The collection's metadata, without what the archive lacks.
    pub(super) at_point: CollectionAtPoint,
    /// Each binlog, by its path below the folder of a backup.
    pub(super) binlogs: BTreeMap<String, Binlog>,
    /// The collection's rows after the deletes, once they are counted.
    pub(super) live_rows: Option<u64>,
}

impl Reader<'_> {
    /// Reads the object index, and checks that the files of these collections exist. Reads only manifests.
    ///
    /// Fails if binlogs are missing, unless the request is partial.
    pub(super) async fn find_binlogs(
        &mut self,
        collections: Vec<CollectionAtPoint>,
        reporter: &Reporter,
    ) -> Result<Vec<Contents>> {
        reporter.step("checking the binlogs in the archive");
        let reading = self.read_index().await?;
        let ids = collections.iter().map(|collection| collection.archived.backup.collection_id).collect();
        self.find_binlogs_in(&reading, &archived_logs(&reading, &ids), collections).await
    }

    pub(super) async fn read_index(&mut self) -> Result<IndexReading> {
        let reading = self.archive.read_or_rebuild_index(&self.catalog).await?;
        self.notes.extend(reading.description());
        Ok(reading)
    }

    /// Like [`Reader::find_binlogs`], with an index that was read.
    pub(super) async fn find_binlogs_in(
        &mut self,
        reading: &IndexReading,
        logs: &ArchivedLogs,
        collections: Vec<CollectionAtPoint>,
    ) -> Result<Vec<Contents>> {
        let mut all = Vec::new();
        for mut at_point in collections {
            let mut removed = read_manifests(&at_point.hold(self.archive).await, logs, &mut at_point).await?;
            if !self.partial
                && let Some(why) = removed.faults.first()
            {
                return Err(refuse_rows(&at_point.archived.name(), why));
            }

            let intact = self.intact_binlogs(&at_point, reading, logs).await?;
            let find = |name: &ObjectName| intact.get(name).map(|entry| (entry.source.to_string(), entry.len));
            removed.add(remove_incomplete(&mut at_point.archived.backup, &at_point.version, &find));
            if removed != Removed::default() {
                self.report_loss(&at_point, &removed)?;
            }

            let names = at_point.archived.backup.segments().flat_map(log_names);
            let archived =
                names.filter_map(|(name, path)| Some((path, Binlog::Archived((*intact.get(&name)?).clone()))));
            let mut binlogs: BTreeMap<String, Binlog> = archived.collect();
            let l0_segments = at_point.archived.backup.segments().filter(|segment| segment.is_l0);
            at_point.verdict = CollectionVerdict {
                missing_objects: removed.missing.len() as u64,
                missing_rows: removed.rows,
                missing_deletes: removed.deletes,
                replayed: at_point.unflushed.as_ref().map(|unflushed| unflushed.writes),
                l0_deletes: l0_segments.map(SegmentBackup::count_deletes).sum(),
                compacted_segments: at_point.archived.compacted.len() as u64,
                ..at_point.verdict.clone()
            };
            if let Some(unflushed) = &mut at_point.unflushed {
                binlogs.append(&mut unflushed.move_into(&mut at_point.archived.backup));
            }
            self.explain(&at_point);
            all.push(Contents { at_point, binlogs, live_rows: None });
        }
        Ok(all)
    }

    /// The binlogs whose files exist, and are not known to be damaged.
    async fn intact_binlogs<'i>(
        &self,
        collection: &CollectionAtPoint,
        reading: &IndexReading,
        logs: &'i ArchivedLogs,
    ) -> Result<BTreeMap<ObjectName, &'i Entry>> {
        let names = collection.archived.backup.segments().flat_map(log_names);
        let listed = names.filter_map(|(name, _)| {
            let entry = find_log(logs, &name, collection)?;
            let is_usable = entry.len > 0
                && !self.catalog.is_damaged(&entry.stored.path)
                && !reading.unconfirmed.contains(&entry.source);
            is_usable.then_some((name, entry))
        });

        let files = &collection.hold(self.archive).await;
        let suspects = &SuspectFiles::of(&self.catalog);
        let checks = futures::stream::iter(listed).map(|(name, entry)| async move {
            if !suspects.is_usable(files, entry, collection.sizes.get(&name).copied()).await? {
                return Ok(None);
            }
            match files.check_object(entry, false).await {
                Ok(()) => Ok(Some((name, entry))),
                Err(error) if error.kind == ErrorKind::Damaged => Ok(None),
                Err(error) => Err(error),
            }
        });
        let found: Vec<_> = checks.buffer_unordered(files.parallel()).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Warns of what is left out, or refuses.
    fn report_loss(&mut self, collection: &CollectionAtPoint, removed: &Removed) -> Result<()> {
        let missing = removed.missing.first().map(|first| {
            let count = plural(removed.missing.len() as u64, "binlog");
            format!("the archive has no intact copy of {count}, such as {first}")
        });
        let causes: Vec<String> = missing.into_iter().chain(removed.faults.first().cloned()).collect();
        let name = collection.archived.name();
        let revision = collection.revision;
        let Removed { rows, deletes, .. } = *removed;
        if self.partial {
            self.warn(&name, CollectionWarning::Incomplete { revision, causes, rows, deletes });
            return Ok(());
        }

        let lack = self.catalog.lack(self.catalog.required_timeline(collection.timeline)?, revision);
        let loss = describe_missing_binlogs(&name, revision, &causes, (rows, deletes));
        Err(Error::new(ErrorKind::ObjectsMissing, format!("{loss}. Nothing was changed"))
            .advise(Remedy::SkipMissingBinlogs(lack)))
    }

    /// Puts the rest of the verdict into words.
    fn explain(&mut self, at_point: &CollectionAtPoint) {
        let name = at_point.archived.name();
        let verdict = &at_point.verdict;
        match (verdict.unflushed_ms, at_point.flushed_until_ms) {
            // if the row log ends early, its own warning says so
            _ if verdict.replayed.is_some() => {}
            (Some(period_ms), _) => self.warn(&name, CollectionWarning::Unflushed(period_ms)),
            (None, Some(until)) if until < at_point.at_ms => self.notes.push(format!(
                "{name} had no unflushed inserts; deletes after {until} may have been only in the message queue"
            )),
            (None, _) => {}
        }
        if let Some(doubt) = &verdict.doubt {
            self.warnings.push(Warning::NotUnderstood { collections: vec![name.to_string()], doubt: doubt.clone() });
        }
        if at_point.is_half_restored {
            self.warn(&name, CollectionWarning::SnapshotRestoreUnfinished);
        }
        for job in &at_point.archived.unfinished_imports {
            self.notes.push(format!("{name}: import {job} was running or not committed, so its rows are left out"));
        }
        if verdict.l0_deletes > 0 {
            self.notes.push(format!("{name}: includes {} from L0 segments", plural(verdict.l0_deletes, "delete")));
        }
        if verdict.compacted_segments > 0 {
            let segments = plural(verdict.compacted_segments, "segment");
            self.notes.push(format!(
                "{name} was being compacted: {segments} left out, because other segments have the same rows"
            ));
        }
    }
}

impl Contents {
    /// Counts its live rows. `visit` sees their keys, unless Milvus has generated them, so that none can repeat.
    pub(super) async fn count_live_rows(&mut self, archive: &Archive, mut visit: impl FnMut(&PrimaryKey)) {
        if self.at_point.verdict.doubt.is_some() {
            return;
        }
        let backup = &self.at_point.archived.backup;
        let has_generated_keys = backup.fields().any(|field| field.auto_id);
        self.live_rows = if has_generated_keys && backup.segments().all(|segment| segment.deltalogs.is_empty()) {
            Some(backup.rows().unsigned_abs())
        } else {
            // the copy reports a damaged log
            self.count_rows(archive, None, |_, key, _| visit(key)).await.ok()
        };
    }

    /// Lets every warning that concerns it, and is not harmless, count against its verdict.
    pub(super) fn apply_warnings(&mut self, warnings: &[Warning], at: RestorePoint) {
        let at = if let RestorePoint::At(at) = at { at } else { PointInTime::Latest };
        let name = self.at_point.archived.name();
        let is_own = |warning: &&Warning| match warning {
            Warning::Collection(other, _) => *other == name,
            // These have set the verdicts of their collections.
            Warning::RowsOf(..) | Warning::Change(_) => false,
            _ => true,
        };
        self.at_point.verdict.omits_writes |=
            warnings.iter().filter(is_own).any(|warning| warning.consequence_at(at) == Consequence::Differs);
    }

    /// Whether any of its rows are encrypted in the archive.
    pub(super) fn is_encrypted(&self) -> bool {
        self.at_point.unflushed.as_ref().is_some_and(|unflushed| unflushed.is_encrypted)
            || self.entries().any(|entry| eyrie_catalog::names::Encoding::of(&entry.stored.path).age)
    }

    /// Whether the restore has to compute a BM25 field of some of its rows.
    pub(super) fn lacks_term_vectors(&self) -> bool {
        let backup = &self.at_point.archived.backup;
        TermField::list_readable(backup)
            .iter()
            .any(|field| backup.segments().any(|segment| field.is_missing_in(segment)))
    }

    /// The binlog with this path below the folder of a backup.
    pub(super) fn find_binlog(&self, path: &str) -> Result<Binlog> {
        self.binlogs.get(path).cloned().ok_or_else(|| invalid("a binlog is missing"))
    }

    /// The binlogs that are objects of the archive.
    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.binlogs.values().filter_map(|binlog| match binlog {
            Binlog::Archived(entry) => Some(entry),
            Binlog::Replayed(_) => None,
        })
    }

    /// The entry of a plan that keeps its name.
    pub(super) fn planned(&self) -> PlannedCollection {
        let CollectionAtPoint { archived, timeline, revision, at_ms, .. } = &self.at_point;
        let backup = &archived.backup;
        let indexes = backup.index_infos.iter().map(|index| format!("{} on {}", index.index_type, index.field_name));
        PlannedCollection {
            source: archived.name().to_string(),
            target: archived.name().to_string(),
            action: TargetAction::Create,
            timeline: *timeline,
            revision: *revision,
            at_ms: *at_ms,
            rows: backup.rows().unsigned_abs(),
            deletes: backup.segments().map(SegmentBackup::count_deletes).sum(),
            live_rows: self.live_rows,
            segments: backup.segments().filter(|segment| !segment.is_l0).count() as u64,
            objects: self.entries().count() as u64,
            bytes: self.entries().map(|entry| entry.len).sum(),
            fields: backup.fields().map(|field| field.name.clone()).collect(),
            partitions: backup.partition_backups.iter().map(|partition| partition.partition_name.clone()).collect(),
            indexes: indexes.collect(),
            aliases: backup.aliases.clone(),
            grants: Vec::new(),
            load: is_load_wanted(&backup.load_state) && backup.has_index,
            verdict: self.at_point.verdict.clone(),
        }
    }
}

/// The version of a log that a collection has at its point in time.
pub(super) fn find_log<'l>(logs: &'l ArchivedLogs, name: &ObjectName, of: &CollectionAtPoint) -> Option<&'l Entry> {
    let is_of_revision = |entry: &&Entry| entry.is_used_at(of.timeline, of.revision);
    logs.get(name)?.iter().max_by_key(is_of_revision)
}

pub(super) fn archived_logs(reading: &IndexReading, collections: &BTreeSet<i64>) -> ArchivedLogs {
    let mut logs = ArchivedLogs::new();
    for entry in reading.index.entries() {
        let path = entry.source.as_str();
        let below_root = ObjectRoot::of_object(path).and_then(|root| path.strip_prefix(&root.prefix()));
        if let Some(name) = below_root.and_then(ObjectName::parse_log)
            && name.segment().is_some_and(|segment| collections.contains(&segment.collection.0))
        {
            logs.entry(name).or_default().push(entry);
        } else if collection_of_file(path).is_some_and(|collection| collections.contains(&collection.0)) {
            logs.entry(name_in_folder(path)).or_default().push(entry);
        }
    }
    logs
}
