//! Backup of one collection by Milvus's snapshot export (3.0.1 and newer), including indexes.
//!
//! ```text
//! flush ─▶ CreateSnapshot ─▶ ExportSnapshot to <backup>/bundle ─▶ check all files ─▶ DropSnapshot
//! ```

use std::collections::BTreeMap;

use eyrie_api::milvus as pb;
use eyrie_milvus_client::limits::MILVUS_POLL;
use eyrie_milvus_client::reason::Reason;
use eyrie_milvus_client::request;
use eyrie_milvus_formats::logical::manifest::Object;
use eyrie_milvus_formats::logical::meta::{CollectionBackup, SnapshotBackup};
use eyrie_milvus_formats::logical::{CollectionName, bundle};
use tokio::time::Instant;

use super::Run;
use super::collection::CopiedCollection;
use super::segments::Copied;
use crate::limits::{EXPORT_SILENCE_MAX, SNAPSHOT_DROP_ATTEMPTS, SNAPSHOT_DROP_PAUSE};
use crate::repository::exported::Exported;
use crate::repository::external::External;
use crate::{Error, ErrorKind, Result};

/// States of an export job.
const COMPLETED: i32 = 3;
const FAILED: i32 = 4;

impl Run<'_> {
    /// Exports a collection with Milvus. Its snapshot protects its files from garbage collection until it is dropped.
    pub(super) async fn export(&self, name: &CollectionName, mut backup: CollectionBackup) -> Result<CopiedCollection> {
        let snapshot = format!("mbk_{}", self.name);
        self.reporter.step(format!("{name}: creating a snapshot"));
        self.create_snapshot(name, &snapshot).await?;
        let done = self.export_snapshot(name, &snapshot, &mut backup).await;
        if let Err(failure) = self.drop_snapshot(name, &snapshot).await {
            self.reporter.warn(format!(
                "cannot drop the snapshot {snapshot} of {name} ({}); drop the snapshot manually: until then, Milvus \
                 keeps all files that the collection has now",
                failure.line()
            ));
        }

        let objects = done?;
        let copied = (objects.len() as u64, objects.values().map(|object| object.len).sum());
        Ok(CopiedCollection { backup, files: Copied { objects, copied, ..Copied::default() } })
    }

    async fn create_snapshot(&self, name: &CollectionName, snapshot: &str) -> Result<()> {
        let description = "taken for a backup, which drops it".to_owned();
        let request = request!(name, CreateSnapshotRequest { name: snapshot.to_owned(), description });
        match self.milvus.create_snapshot(request.clone()).await {
            // Left by an interrupted run of the same backup.
            Err(failure)
                if failure.kind == ErrorKind::Refused && failure.details.reason == Some(Reason::SnapshotExists) =>
            {
                self.drop_snapshot(name, snapshot).await?;
                self.milvus.create_snapshot(request).await?;
            }
            taken => drop(taken?),
        }
        Ok(())
    }

    /// Exports a snapshot; returns the exported objects.
    async fn export_snapshot(
        &self,
        name: &CollectionName,
        snapshot: &str,
        backup: &mut CollectionBackup,
    ) -> Result<BTreeMap<String, Object>> {
        let request = request!(name, DescribeSnapshotRequest { name: snapshot.to_owned() });
        let described = self.milvus.describe_snapshot(request).await?;
        let target = External::of(&self.settings.storage, &self.settings.backup, self.name)?;
        let target = target.copying_from(&self.settings.storage);
        let request = pb::ExportSnapshotRequest {
            target_s3_path: target.at(bundle::BUNDLE),
            external_spec: target.spec.clone(),
            ..request!(name, ExportSnapshotRequest { name: snapshot.to_owned() })
        };
        self.reporter.step(format!("{name}: waiting for the export by Milvus"));
        let job = self.milvus.export_snapshot(request).await?.job_id;
        let info = self.until_exported(name, job).await?;
        let lost = || {
            let what =
                format!("Milvus exported {name} to a location outside the backup: {}", info.snapshot_metadata_uri);
            let next = "check backup.storage, or use --format binlog to copy the binlogs instead";
            Error::new(ErrorKind::Refused, what).advise(next)
        };
        let metadata_path = target.below(self.name, &info.snapshot_metadata_uri).ok_or_else(lost)?;
        let total_files = info.total_files;
        let total_bytes = info.total_bytes;
        let exported = SnapshotBackup { metadata_path, total_files, total_bytes };
        // Detect missing files now, not during a restore.
        let found = Exported::read(&self.target, &exported).await?;
        if let Some(fault) = found.faults.first() {
            let what = format!("the export of {name} is incomplete: {fault}");
            return Err(
                Error::new(ErrorKind::Damaged, what).advise("run again; if the error persists, use --format binlog")
            );
        }
        found.unread.iter().for_each(|why| self.reporter.warn(format!("{name}: {why}")));
        if described.create_ts > 0 {
            backup.backup_timestamp = u64::try_from(described.create_ts).unwrap_or_default();
        }
        let bytes = found.objects.values().map(|object| object.len).sum::<u64>();
        backup.size = i64::try_from(bytes).unwrap_or_default();
        backup.snapshot_backup = Some(exported);
        Ok(found.objects)
    }

    async fn until_exported(&self, name: &CollectionName, job: i64) -> Result<pb::ExportSnapshotInfo> {
        let mut reported = (0, 0, 0);
        let mut since = Instant::now();
        loop {
            let request = pb::GetExportSnapshotStateRequest { job_id: job };
            let info = self.milvus.get_export_snapshot_state(request).await?.info.unwrap_or_default();
            let count = |number: i64| u64::try_from(number).unwrap_or_default();
            let now = (count(info.total_files), count(info.copied_files), info.progress);
            if now != reported {
                self.reporter.found(now.0.saturating_sub(reported.0), 0);
                self.reporter.done(now.1.saturating_sub(reported.1), 0);
                (reported, since) = (now, Instant::now());
            }
            match info.state {
                COMPLETED => return Ok(info),
                FAILED => {
                    let what = format!("Milvus failed to export {name}: {}", info.reason);
                    let next = "fix the reported cause, or use --format binlog to copy the binlogs instead";
                    return Err(Error::new(ErrorKind::Refused, what).advise(next));
                }
                _ if since.elapsed() > EXPORT_SILENCE_MAX => {
                    let what = format!("the export of {name} is not making progress ({} %)", info.progress);
                    return Err(
                        Error::new(ErrorKind::Unavailable, what).advise("check Milvus's data nodes, then run again")
                    );
                }
                _ => tokio::time::sleep(MILVUS_POLL).await,
            }
        }
    }

    /// Drops a snapshot, with retries: Milvus keeps it in use for a short time after the export.
    async fn drop_snapshot(&self, name: &CollectionName, snapshot: &str) -> Result<()> {
        let mut attempt = 1;
        loop {
            let request = request!(name, DropSnapshotRequest { name: snapshot.to_owned() });
            match self.milvus.drop_snapshot(request).await {
                Err(failure) if failure.kind == ErrorKind::Refused && attempt < SNAPSHOT_DROP_ATTEMPTS => attempt += 1,
                dropped => return dropped.map(drop),
            }
            tokio::time::sleep(SNAPSHOT_DROP_PAUSE).await;
        }
    }
}
