//! Selects the objects to delete beside a running backup. That only confirms the selection, so its pause does not
//! depend on the size of the index.

use async_recursion::async_recursion as boxed;
use eyrie_archive::unguarded::index::read_index;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::retention::{self, ByUse, Kept, ObjectPlan, plan_objects};
use eyrie_catalog::{Catalog, Entry, Index, Policy, References, Seq, SourcePath, UnixMillis};
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::PagedSet;
use eyrie_text::{advice, command};

use super::Prepared;
use crate::maintenance::compute;
use crate::maintenance::index_changes::apply_changes;

/// The object index, and what retention may delete of it.
#[derive(Debug)]
pub struct Survey {
    pub(crate) policy: Policy,
    pub(super) index: Index,
    /// The newest record that the index includes.
    as_of: Seq,
    /// The paths to decide about again.
    candidates: PagedSet<SourcePath>,
    young: u64,
    locked: u64,
}

/// Also keeps the objects that the running backup is working with.
struct Sparing<'a> {
    by_use: ByUse,
    is_in_use: &'a dyn Fn(&Entry) -> bool,
}

impl References for Sparing<'_> {
    fn need(&self, kept: &[Kept], object: &Entry) -> bool {
        self.by_use.need(kept, object) || (self.is_in_use)(object)
    }
}

impl Survey {
    /// Reads the object index, and applies the policy to it. Changes nothing.
    ///
    /// # Errors
    /// A record is lost or damaged. The backup has it in memory, and would plan with files that no restore can find.
    #[boxed]
    pub async fn read(archive: &Archive, policy: Policy) -> Result<Self> {
        let bucket = archive.unguarded().bucket();
        let reading = archive.read_catalog().await?;
        // the records before an unusable checkpoint have the same state
        if let Some(damage) = reading.damage.iter().find(|damage| !damage.is_of_checkpoint()) {
            let cause = format!("retention has deleted nothing, because the catalog is damaged: {damage}");
            let error = Error::new(ErrorKind::CatalogDamaged, cause);
            return Err(error.advise(advice!("run `{}` to see the damage", command!("verify"))));
        }
        let catalog = reading.catalog;
        if let Some(seq) = catalog.lost_records().next() {
            let cause = format!("retention has deleted nothing, because catalog record {seq} is lost");
            return Err(Error::new(ErrorKind::IndexDamaged, cause));
        }

        let index = read_index(bucket, &catalog).await?;
        let plan = retention::plan(&catalog, &policy, UnixMillis::now())?;
        super::kept::check_snapshots(bucket, &catalog, &plan).await?;
        let references = ByUse { current: catalog.current().id };
        let as_of = catalog.head().seq;
        compute(move || {
            let ObjectPlan { removed, young, locked, .. } = plan_objects(&plan, &index, &references);
            let candidates = removed.iter().map(|entry| entry.source).collect();
            Self { policy, index, as_of, candidates, young, locked }
        })
        .await
    }

    /// Applies the index files that the writer has recorded since.
    pub(crate) async fn catch_up(&mut self, bucket: &Bucket, catalog: &Catalog) -> Result<()> {
        let changed = apply_changes(bucket, catalog, self.as_of, &mut self.index).await?;
        self.candidates.extend(changed.unwrap_or_default());
        self.as_of = catalog.head().seq;
        Ok(())
    }

    /// The index, if it has as many objects as the writer's catalog counts.
    pub(crate) fn complete_index(&self, catalog: &Catalog) -> Option<&Index> {
        (self.index.len() as u64 == catalog.totals().objects).then_some(&self.index)
    }

    /// Plans everything except orphans, for the writer's catalog.
    pub(crate) fn confirm(
        &self,
        catalog: &Catalog,
        now: UnixMillis,
        is_in_use: &dyn Fn(&Entry) -> bool,
    ) -> Result<Prepared> {
        let references = Sparing { by_use: ByUse { current: catalog.current().id }, is_in_use };
        super::plan(catalog, Ok(&self.index), &self.policy, now, &|plan, index| {
            let paths = self.candidates.iter().map(|source| index.versions(&source).collect());
            let objects = ObjectPlan::of_paths(plan, paths, &references);
            let young = self.young.max(objects.young);
            let locked = self.locked.max(objects.locked);
            let needed = (index.len() as u64).saturating_sub(objects.removed.len() as u64 + young + locked);
            ObjectPlan { needed, young, locked, ..objects }
        })
    }

    /// Applies the removals of an expiry that the writer has just recorded.
    pub(crate) fn note_expiry(&mut self, prepared: &Prepared, catalog: &Catalog) {
        self.index.take(prepared.object_plan.removals());
        self.as_of = catalog.head().seq;
    }
}
