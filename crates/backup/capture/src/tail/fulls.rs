//! Records full snapshots once they are known to belong to the watched history.

use std::time::Instant;

use eyrie_archive::Result;
use eyrie_archive::progress::Event;
use eyrie_catalog::RecordBody;
use eyrie_catalog::record::{Branch, FullTaken, Source, TimelineBegan};
use eyrie_source::receipt::RestoreReceipt;
use eyrie_text::Explain;
use tokio::task::JoinHandle;

use super::begin::OTHER_MILVUS;
use super::run::Run;
use crate::limits::FULL_RETRY_AFTER;
use crate::snapshot::FullSnapshot;

impl Run<'_> {
    pub(super) async fn record_full(&mut self, full: &FullSnapshot, taken: FullTaken) -> Result<()> {
        let keys = taken.keys;
        let stored_len = taken.stored.len;
        let revision = full.downloaded.revision;
        self.writer.append(RecordBody::FullTaken(taken)).await?;
        self.done.fulls.push(revision.0);
        self.full_at = Instant::now();
        self.full_failed_at = None;
        // that response may be older than this snapshot
        self.logins.request = None;
        for why in &full.comparison.not_compared {
            self.backup.reporter.warn(format!("cannot compare the full snapshot with a member: {why}"));
        }
        let members = full.comparison.same.len();
        self.backup.reporter.report(Event::FullTaken { revision, keys, stored_len, members });
        Ok(())
    }

    pub(super) async fn begin_timeline(
        &mut self,
        source: Source,
        why: String,
        receipt: Option<&RestoreReceipt>,
    ) -> Result<()> {
        let catalog = self.writer.catalog();
        let receipt = receipt.filter(|receipt| receipt.is_new(catalog) && catalog.timeline(receipt.timeline).is_some());
        let parent = receipt.map(|receipt| Branch { timeline: receipt.timeline, revision: receipt.revision });

        let why = if parent.is_some() { "the source was restored".to_owned() } else { why };
        let message = format!("starting a new timeline: {why}");
        if parent.is_some() {
            self.backup.reporter.info(message);
        } else {
            self.backup.reporter.warn(message);
        }
        self.writer.append(RecordBody::TimelineBegan(TimelineBegan { parent, why, source })).await
    }

    /// Whether a full snapshot has begun, and is not recorded yet.
    pub(super) fn is_taking_full(&self) -> bool {
        self.full.is_some() || self.full_stored.is_some()
    }

    /// Stops a requested full snapshot, unless it is stored already.
    pub(super) fn cancel_full(&mut self) {
        self.full_wanted = false;
        self.full.take().inspect(JoinHandle::abort);
    }

    pub(super) fn start_full(&mut self) {
        self.full_wanted = false;
        if !self.is_taking_full() {
            self.full_failed_at = self.full_failed_at.map(|_| Instant::now());
            let backup = self.backup.clone();
            let timeline = self.writer.catalog().current().id;
            self.digests.clear();
            self.full = Some(tokio::spawn(async move {
                let full = backup.read_full().await?;
                let taken = backup.store_full(&full, timeline).await?;
                Ok((full, taken))
            }));
        }
    }

    /// Handles a full snapshot taken while the tail runs: it starts a new chain, and the tail continues.
    pub(super) fn take_in_full(&mut self, full: Result<Result<(FullSnapshot, FullTaken)>>) -> Result<()> {
        self.full = None;
        match full.flatten() {
            Ok((full, taken)) => {
                if self.goal.is_some() {
                    self.goal = Some(taken.revision);
                }
                self.full_stored = Some((full, taken));
                Ok(())
            }
            Err(error) if self.goal.is_some() => Err(error),
            Err(error) => {
                let message = format!(
                    "the full snapshot failed; retrying in {} s: {}",
                    FULL_RETRY_AFTER.as_secs(),
                    error.explain(self.backup.reporter.flags())
                );
                self.backup.reporter.report(Event::failed("full", message));
                self.full_failed_at = Some(Instant::now());
                Ok(())
            }
        }
    }

    /// Records the full snapshot if its last revision matches the change log: the store may have been replaced in
    /// between.
    pub(super) async fn record_stored_full(&mut self) -> Result<()> {
        let head = self.writer.catalog().current().tail_head;
        // without a change to compare, only a working watch shows that the store is still the same
        let is_watched = !self.unresponsive.is_failing();
        let is_decidable = |revision| head >= Some(revision) && (is_watched || self.digests.contains_key(&revision));
        let Some((full, taken)) = self.full_stored.take_if(|(_, taken)| is_decidable(taken.revision)) else {
            return Ok(());
        };

        let received = self.digests.get(&taken.revision).copied();
        self.digests.clear();
        // if compacted up to exactly this revision, the snapshot may lack its deletions
        let comparable = taken.compact_revision < taken.revision;
        let is_other = comparable && full.end.is_some() && received.is_some_and(|received| Some(received) != full.end);
        // a replaced store, or a member that is behind
        let newest = self.writer.catalog().current().newest_full();
        let is_older = newest.is_some_and(|newest| newest.taken.revision > taken.revision);
        if is_other || is_older {
            let message = "the full snapshot does not match the archived history; discarding it and taking a new one";
            self.backup.reporter.warn(message);
            self.full_wanted = true;
            return Ok(());
        }
        if self.has_untracked_milvus(&full) {
            // its objects are backed up from here on
            self.settle().await?;
            return self.resume_from(full, Some(OTHER_MILVUS.into())).await;
        }
        let revision = taken.revision;
        self.record_full(&full, taken).await?;
        match (self.collections.appeared_at, &mut self.mirror) {
            (Some(appeared_at), _) if appeared_at > revision => self.full_wanted = true,
            (Some(_), Some(mirror)) => {
                mirror.tracker().end_untracked(revision);
                self.collections.forget_appeared();
            }
            _ => {}
        }
        if let (Some(mirror), Some(milvus)) = (&mut self.mirror, &self.backup.milvus) {
            mirror.report_others(milvus, &full.milvus.roots, &self.backup.reporter);
        }
        Ok(())
    }

    /// Whether a full snapshot has a Milvus that matches the settings, and whose objects this timeline does not keep.
    fn has_untracked_milvus(&mut self, full: &FullSnapshot) -> bool {
        let (Some(mirror), Some(milvus)) = (&mut self.mirror, &self.backup.milvus) else { return false };
        let tracked = mirror.tracker().references();
        let with_keys =
            full.milvus.kept.iter().map(|one| one.roots()).filter(|roots| full.milvus.roots.contains(&roots.root));
        !milvus.continues(&self.writer.catalog().current().source, &full.milvus.roots)
            || with_keys.into_iter().any(|roots| milvus.is_untracked(roots, tracked))
    }
}
