//! Lists, counts and copies the binlogs of segments.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_api::milvus::PersistentSegmentInfo;
use eyrie_basics::hex;
use eyrie_milvus_formats::binlog;
use eyrie_milvus_formats::ids::{FieldId, LogId};
use eyrie_milvus_formats::logical::manifest::Object;
use eyrie_milvus_formats::logical::meta::{CollectionBackup, FieldLogs, Log, SegmentBackup};
use eyrie_milvus_formats::logical::stored_segments::STORAGE_WITH_MANIFEST;
use eyrie_milvus_formats::logical::{CollectionName, Grouping, check_segment, layout};
use eyrie_milvus_formats::salvage::schema::TIME_FIELD;
use eyrie_milvus_formats::value::SegmentLevel;
use eyrie_milvus_formats::{LogKind, ObjectName};
use eyrie_object_storage::bucket::{CopyCheck, Listed};
use futures::{StreamExt, TryStreamExt};

use super::Run;
use super::listed::{Logs, Named};
use crate::limits::LOG_LEN_MAX;
use crate::repository::checksums::HASH;
use crate::repository::sealing;
use crate::{Error, ErrorKind, Result, locked};

/// Copied objects.
#[derive(Clone, Default)]
pub(super) struct Copied {
    /// By key relative to the backup folder.
    pub(super) objects: BTreeMap<String, Object>,
    /// Number and bytes of those that this run has copied.
    pub(super) copied: (u64, u64),
    /// The binlogs that an earlier run had copied.
    pub(super) kept: u64,
    /// The binlogs referenced in another backup.
    pub(super) held: u64,
}

impl Copied {
    pub(super) fn add(&mut self, other: Copied) {
        self.objects.extend(other.objects);
        self.copied = (self.copied.0 + other.copied.0, self.copied.1 + other.copied.1);
        self.kept += other.kept;
        self.held += other.held;
    }
}

/// One copy, from Milvus's storage to the backup.
struct Job {
    from: String,
    to: String,
    len: u64,
    /// Whether the log is an insert log, not a delta log.
    rows: bool,
}

impl Run<'_> {
    /// Copies the binlogs of all segments of a collection and adds the segments to its metadata.
    pub(super) async fn segments(
        &self,
        name: &CollectionName,
        backup: &CollectionBackup,
        infos: &[PersistentSegmentInfo],
    ) -> Result<(Vec<SegmentBackup>, Copied)> {
        let partitions: BTreeSet<i64> =
            backup.partition_backups.iter().map(|partition| partition.partition_id).collect();
        let infos = infos.iter().filter(|info| info.partition_id < 0 || partitions.contains(&info.partition_id));
        let infos: Vec<PersistentSegmentInfo> = infos.copied().collect();
        let named = &self.named(name, &infos).await?;
        let listed = futures::stream::iter(infos)
            .map(|info| async move { self.segment(name, backup, &info, named.get(&info.segment_id)).await });
        let listed: Vec<Option<(SegmentBackup, Vec<Job>)>> =
            listed.buffered(self.settings.concurrency.copies.min(64)).try_collect().await?;
        let (segments, jobs): (Vec<_>, Vec<_>) = listed.into_iter().flatten().unzip();
        let more: Vec<u64> = {
            let known = locked(&self.known);
            jobs.iter().flatten().filter(|job| !known.copied.contains_key(&job.to)).map(|job| job.len).collect()
        };
        self.reporter.found(more.len() as u64, more.iter().sum());
        let mut known = Copied::default();
        let jobs: Vec<Job> = jobs.into_iter().flat_map(|jobs| self.not_held(jobs, &mut known)).collect();
        let copies = futures::stream::iter(jobs).map(|job| self.copy(job));
        let copied = copies
            .buffer_unordered(self.settings.concurrency.copies)
            .try_fold(known, |mut sum, one| async move {
                sum.add(one);
                Ok(sum)
            })
            .await?;
        Ok((segments, copied))
    }

    /// Reads one segment from Milvus's storage; `None` if it has neither rows nor deletes.
    async fn segment(
        &self,
        name: &CollectionName,
        backup: &CollectionBackup,
        info: &PersistentSegmentInfo,
        named: Option<&Named>,
    ) -> Result<Option<(SegmentBackup, Vec<Job>)>> {
        let path = format!("{}/{}/{}/", info.collection_id, info.partition_id, info.segment_id);
        let place = format!("segment {} of {name}", info.segment_id);
        if info.storage_version >= STORAGE_WITH_MANIFEST {
            return Err(only_exported(&place));
        }
        let mut inserts = self.logs(LogKind::Insert, &path, &place).await?;
        let mut deltas = self.logs(LogKind::Delta, &path, &place).await?;
        let left = named.map(|named| named.keep(&place, &mut inserts, &mut deltas)).transpose()?;
        if let Some(left) = left.filter(|left| *left > 0) {
            self.reporter.info(format!(
                "{place}: skipping binlogs under the segment's prefix that do not belong to the segment ({left})"
            ));
        }
        let is_l0 = SegmentLevel::from_number(info.level) == SegmentLevel::L0;
        if inserts.is_empty() && !is_l0 {
            if info.num_rows == 0 && deltas.is_empty() {
                return Ok(None);
            }
            // Not final: the caller lists the segments again, which finds the segment complete or gone.
            return Err(Error::new(
                ErrorKind::NotFound,
                format!("{place} has {} rows in Milvus, but no binlogs in {}", info.num_rows, self.source),
            )
            .advise("check that milvus.storage (v1: minio) has Milvus's bucket and rootPath"));
        }
        if is_l0 && deltas.is_empty() {
            return Ok(None);
        }
        let mut segment = SegmentBackup {
            segment_id: info.segment_id,
            collection_id: info.collection_id,
            partition_id: info.partition_id,
            num_of_rows: if is_l0 { 0 } else { info.num_rows },
            binlogs: self.fields(&inserts),
            deltalogs: self.fields(&deltas),
            group_id: if is_l0 { 0 } else { info.segment_id },
            is_l0,
            v_channel: named.map(|named| named.channel.clone()).unwrap_or_default(),
            storage_version: info.storage_version,
            ..SegmentBackup::default()
        };
        segment.size = segment.logs_len();
        // Where Milvus names the column groups, they have been compared with that list.
        if named.is_none() || info.storage_version < layout::COLUMN_GROUPS {
            self.compare_with_schema(name, backup, &segment)?;
        }
        self.count_rows(&place, &mut segment).await?;
        let jobs = jobs(&segment, &inserts, &deltas);
        Ok(Some((segment, jobs)))
    }

    fn compare_with_schema(
        &self,
        name: &CollectionName,
        backup: &CollectionBackup,
        segment: &SegmentBackup,
    ) -> Result<()> {
        let counts: BTreeSet<usize> = segment.binlogs.iter().map(|field| field.binlogs.len()).collect();
        if counts.len() > 1 && segment.storage_version < layout::COLUMN_GROUPS {
            let id = segment.segment_id;
            let what = format!("the fields of segment {id} of {name} have different numbers of binlogs: {counts:?}");
            return Err(Error::new(ErrorKind::NotFound, what)
                .advise("run again; if the error persists, compact the collection first"));
        }

        let Some(incomplete) = check_segment(backup, segment, self.milvus.version_text()) else { return Ok(()) };
        let folder = format!("insert_log/{}/{}/{}/", segment.collection_id, segment.partition_id, segment.segment_id);
        Err(Error::new(ErrorKind::NotFound, format!("{incomplete} in {}", self.source)).advise(format!(
            "keep the earlier backups of {name}, and do not release the collection: Milvus cannot load this segment \
             again. Copy the missing files of {folder} back from another copy of the bucket, then run again"
        )))
    }

    /// The binlogs of one kind in a segment's folder, by field and id, with names and lengths.
    async fn logs(&self, kind: LogKind, path: &str, place: &str) -> Result<Logs> {
        let mut logs = BTreeMap::new();
        let mut listed = self.source.list_all(&format!("{}/{path}", kind.in_paths()));
        while let Some(item) = listed.try_next().await? {
            let entry = match item {
                Listed::Object(entry) if entry.is_folder_marker() || entry.is_desktop_file() => continue,
                Listed::Object(entry) => entry,
                // Leaving it out could lose rows, or bring deleted ones back.
                Listed::Unsupported { name, why } => {
                    let what = format!("{name} of {place} in {} cannot be read: {why}", self.source);
                    return Err(Error::new(ErrorKind::Store, what)
                        .advise("replace this entry with a regular file, then run again"));
                }
            };
            match ObjectName::parse_log(&entry.key) {
                Some(ObjectName::Log(found, _, FieldId(field), LogId(log))) if found == kind => {
                    logs.insert((field, log), (entry.key, entry.stat.len));
                }
                // Milvus 2.6 can be configured to write such folders, too.
                _ if ["/_metadata/", "/_data/"].iter().any(|folder| entry.key.contains(folder)) => {
                    return Err(only_exported(place));
                }
                _ => {
                    let what = format!("{} in {} is not a valid binlog name", entry.key, self.source);
                    return Err(Error::new(ErrorKind::Damaged, what)
                        .advise("find out which program wrote this object; Milvus does not use such names"));
                }
            }
        }
        Ok(logs)
    }

    fn fields(&self, logs: &Logs) -> Vec<FieldLogs> {
        let mut fields: Vec<FieldLogs> = Vec::new();
        for ((field_id, log_id), (key, len)) in logs {
            let log = Log {
                log_path: self.settings.storage.for_milvus(key),
                log_size: i64::try_from(*len).unwrap_or(i64::MAX),
                log_id: *log_id,
                ..Log::default()
            };
            match fields.last_mut() {
                Some(field) if field.field_id == *field_id => field.binlogs.push(log),
                _ => fields.push(FieldLogs { field_id: *field_id, binlogs: vec![log] }),
            }
        }
        fields
    }

    /// Counts the rows in the binlogs and compares them with Milvus's count. A folder may contain binlogs that a data
    /// node uploaded but never reported before it died; a restore would duplicate their rows.
    async fn count_rows(&self, place: &str, segment: &mut SegmentBackup) -> Result<()> {
        if segment.storage_version >= layout::COLUMN_GROUPS || segment.is_l0 {
            return Ok(());
        }
        let Some(times) = segment.binlogs.iter_mut().find(|field| field.field_id == TIME_FIELD) else {
            let what = format!("{place} has no binlogs of the hidden field {TIME_FIELD}");
            return Err(
                Error::new(ErrorKind::NotFound, what).advise("run again; if the error persists, the bucket is damaged")
            );
        };
        let mut rows = 0u64;
        let mut counts = Vec::new();
        for log in &mut times.binlogs {
            let id = (segment.segment_id, log.log_id);
            let known = locked(&self.known).counted.get(&id).filter(|known| known.log_size == log.log_size).cloned();
            if let Some(known) = known {
                (log.timestamp_from, log.timestamp_to) = (known.timestamp_from, known.timestamp_to);
                rows += u64::try_from(known.entries_num).unwrap_or_default();
                counts.push(known.entries_num);
                continue;
            }
            let key = format!(
                "insert_log/{}/{}/{}/{TIME_FIELD}/{}",
                segment.collection_id, segment.partition_id, segment.segment_id, log.log_id
            );
            let bytes = self.source.read_max(&key, LOG_LEN_MAX).await?;
            let damaged = |bad: eyrie_milvus_formats::Error| {
                let next = "restore this object from another copy of the bucket; Milvus cannot read it either";
                Error::new(ErrorKind::Damaged, format!("{key} in {}: {bad}", self.source)).advise(next).caused_by(bad)
            };
            let read = binlog::Log::read(&bytes).map_err(damaged)?;
            let count = read.rows().map_err(damaged)?;
            (log.timestamp_from, log.timestamp_to) = (read.descriptor.from, read.descriptor.to);
            rows += count;
            log.entries_num = i64::try_from(count).unwrap_or(i64::MAX);
            counts.push(log.entries_num);
            locked(&self.known).counted.insert(id, log.clone());
        }
        // The nth binlog of every field has the same number of rows.
        for field in &mut segment.binlogs {
            field.binlogs.iter_mut().zip(&counts).for_each(|(log, count)| log.entries_num = *count);
        }
        if u64::try_from(segment.num_of_rows) != Ok(rows) {
            let what = format!("the binlogs of {place} have {rows} rows, but Milvus counts {}", segment.num_of_rows);
            return Err(Error::new(ErrorKind::NotFound, what)
                .advise("compact the collection, wait until that is complete, then run again"));
        }
        Ok(())
    }

    /// Selects the copies that are needed. If the base backup has all insert logs of a segment, they are referenced
    /// there: all or none, since Milvus imports a folder. Delta logs are small and change over time, so they are always
    /// copied.
    fn not_held(&self, jobs: Vec<Job>, known: &mut Copied) -> Vec<Job> {
        let Some(base) = &self.base else { return jobs };
        let (rows, deletes): (Vec<Job>, Vec<Job>) = jobs.into_iter().partition(|job| job.rows);
        let held = |job: &Job| {
            let object = base.manifest.objects.get(&job.to)?;
            let there = base.there.get(&job.to) == Some(&job.len) && object.content_len() == job.len;
            there.then(|| Object {
                held_by: Some(object.held_by.clone().unwrap_or_else(|| base.name.to_string())),
                ..object.clone()
            })
        };
        let objects: Option<Vec<Object>> = rows.iter().map(held).collect();
        let one_holder = |objects: &Vec<Object>| objects.windows(2).all(|pair| pair[0].held_by == pair[1].held_by);
        let Some(objects) = objects.filter(one_holder) else { return rows.into_iter().chain(deletes).collect() };
        for (job, object) in rows.into_iter().zip(objects) {
            let len = object.content_len();
            let one = Copied { objects: BTreeMap::from([(job.to.clone(), object)]), held: 1, ..Copied::default() };
            if locked(&self.known).copied.insert(job.to, one.clone()).is_none() {
                self.reporter.done(1, len);
            }
            known.add(one);
        }
        deletes
    }

    /// Copies one binlog, unless this run or an earlier one did.
    async fn copy(&self, job: Job) -> Result<Copied> {
        let _turn = self.copies.acquire().await;
        if let Some(copied) = locked(&self.known).copied.get(&job.to).cloned() {
            return Ok(copied);
        }
        let mut done = Copied::default();
        let keys = &self.options.recipients;
        let object = if !keys.is_empty() {
            // An encrypted file of an earlier run can't be verified without the private key: write it again.
            let to = sealing::named(&job.to);
            let object = sealing::copy_in(&self.source, &job.from, &self.target, &to, keys).await?;
            done.copied = (1, object.content_len());
            object
        } else if self.earlier.get(&job.to) == Some(&job.len) {
            let (len, hash) = self.target.hash(&job.to, HASH).await?;
            done.kept = 1;
            Object { len, blake3: Some(hex(&hash)), ..Object::default() }
        } else {
            let check = if self.settings.server_side_copy { CopyCheck::Length } else { CopyCheck::Streamed };
            let copied = self.target.copy_hashed(&self.source, &job.from, &job.to, check, HASH).await?;
            done.copied = (1, copied.len);
            let etag = copied.content.is_none().then(|| crate::commands::verify::mark_of(&copied.stat)).flatten();
            let blake3 = copied.content.map(|content| hex(&content.hash));
            Object { len: copied.len, blake3, etag, ..Object::default() }
        };
        self.reporter.done(1, object.content_len());
        done.objects.insert(job.to.clone(), object);
        locked(&self.known).copied.insert(job.to, done.clone());
        Ok(done)
    }
}

/// Rows of a segment with a manifest, which can't be imported.
fn only_exported(place: &str) -> Error {
    let what = format!("{place} has storage version 3, whose files cannot be imported individually");
    let next = "use --format snapshot (Milvus 3.0.1 or newer), or back up everything with eyrie backup";
    Error::new(ErrorKind::Unsupported, what).advise(next)
}

fn jobs(segment: &SegmentBackup, inserts: &Logs, deltas: &Logs) -> Vec<Job> {
    let inserts = inserts.iter().map(|((field, log), (from, len))| Job {
        from: from.clone(),
        to: layout::insert_log(segment, Grouping::Groups, FieldId(*field), LogId(*log)),
        len: *len,
        rows: true,
    });
    let deltas = deltas.iter().map(|((_, log), (from, len))| Job {
        from: from.clone(),
        to: layout::delta_log(segment, Grouping::Groups, LogId(*log)),
        len: *len,
        rows: false,
    });
    inserts.chain(deltas).collect()
}
