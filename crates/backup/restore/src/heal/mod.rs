//! Repairs Milvus's bucket: copies damaged files back from the archive, or accepts the smallest loss.
//!
//! ```text
//! prepare   check (live) ─▶ the right copy of each file (copies) ─▶ remedies for the others (plan)
//! run       move (moves) ─▶ copy, verified ─▶ save the keys (undo) ─▶ change them (keys) ─▶ check again
//! ```
//! The archive gets only a lease, while files are copied. A running backup sees the changed keys like any others.

mod copies;
mod files;
mod keys;
mod moves;
mod plan;
mod report;
mod undo;

use std::collections::BTreeSet;
use std::path::PathBuf;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_source::etcd::Source;
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_source::milvus_bucket::local_storage::{Nesting, configured_subfolder};

use self::copies::{CopyFinder, FoundCopies, NoCopy};
use self::keys::KeyChange;
pub use self::moves::PlannedMove;
pub use self::plan::{HealPlan, PlannedCopy, PlannedLoss};
pub use self::report::HealReport;
pub use self::undo::{PreparedUndo, UndoPlan, prepare_undo};
use crate::live::{self, ArchivedFiles, BucketVerdict, Checked, DamagedCollection};

/// What to repair. The default only copies files from the archive, which is safe while Milvus runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealRequest {
    /// Only this collection: `name` or `database.name`.
    pub collection: Option<String>,
    /// Also reads the files, and compares them with the archive's hashes.
    pub read_data: bool,
    /// Accepts [`Remedy::RebuildIndex`](eyrie_milvus_formats::remedy::Remedy::RebuildIndex). Milvus must be stopped.
    pub rebuild_indexes: bool,
    /// Accepts [`Remedy::ForgetStatistics`](eyrie_milvus_formats::remedy::Remedy::ForgetStatistics). Milvus must be stopped.
    pub forget_statistics: bool,
    /// Accepts [`Remedy::GiveUpSegment`](eyrie_milvus_formats::remedy::Remedy::GiveUpSegment) for these segments. Milvus must be stopped.
    pub give_up_segments: Vec<i64>,
    /// Where the keys are saved before they change. Default: a new file in the state directory.
    pub undo_file: Option<PathBuf>,
}

/// A planned repair. Nothing is written yet.
#[derive(Debug)]
pub struct PreparedHeal {
    config: Config,
    identities: Identities,
    request: HealRequest,
    source: Source,
    milvus: MilvusBucket,
    archived: Option<ArchivedFiles>,
    checked: Checked,
    /// The damage of the requested collections.
    damaged: Vec<DamagedCollection>,
    copies: FoundCopies,
    changes: Vec<KeyChange>,
    plan: HealPlan,
}

/// Checks the bucket and the archive. Changes nothing.
///
/// # Errors
/// The store, the bucket or the archive can't be read, a private key is missing, or the request names a collection or a
/// segment to which it does not apply.
#[boxed]
pub async fn prepare(
    config: &Config,
    identities: &Identities,
    request: HealRequest,
    reporter: &Reporter,
) -> Result<PreparedHeal> {
    let (source, milvus) = live::connect(config).await?;
    reporter.step("reading the archive's object index");
    let archived = ArchivedFiles::read(config, identities).await?;
    reporter.step("checking the bucket");
    let checked = live::examine(&source, &milvus, archived.as_ref()).await?;

    let mut damaged = checked.report.damaged.clone();
    check_collection(&request, &checked)?;
    if request.read_data {
        let Some(archived) = &archived else {
            return Err(Error::new(
                ErrorKind::NoArchive,
                "--read-data needs an archive to compare the files' hashes with",
            ));
        };
        damaged = files::add_changed(&checked, &checked.milvus, archived, &request, reporter).await?;
    }
    damaged = moves::without_misplaced(&checked, damaged);
    if request.rebuild_indexes {
        damaged.extend(list_indexes_elsewhere(&checked));
    }
    damaged.retain(|collection| request.includes(&collection.name));

    reporter.step("searching the archive for copies");
    let finder = CopyFinder { source: &source, archived: archived.as_ref(), checked: &checked };
    let copies = finder.find(&damaged, &request).await?;
    let mut plan = HealPlan::of(&checked, &damaged, &copies, &request);
    plan.moves = moves::plan(&checked, find_nesting(config, &checked).as_ref(), &request)?;
    if request.read_data && !plan.moves.is_empty() {
        plan.unchecked.push(
            "the content of the files to be moved is not read in this run; run the same command again afterwards"
                .into(),
        );
    }
    plan.check_request(&request)?;
    let changes = keys::plan_changes(&checked, &plan.losses, UnixMillis::now().unsigned())?;
    plan.keys = changes.iter().map(|change| change.key.clone()).collect();

    let config = config.clone();
    let identities = identities.clone();
    Ok(PreparedHeal { config, identities, request, source, milvus, archived, checked, damaged, copies, changes, plan })
}

impl PreparedHeal {
    pub fn plan(&self) -> &HealPlan {
        &self.plan
    }

    /// Copies only the planned files with these paths, while other processes copy the others. Returns their number.
    ///
    /// # Errors
    /// A file can't be read or written.
    pub async fn copy_only(&self, is_own: impl Fn(&str) -> bool, reporter: &Reporter) -> Result<u64> {
        let own: Vec<PlannedCopy> = self.plan.copies.iter().filter(|copy| is_own(&copy.path)).cloned().collect();
        Ok(self.copy(&own, reporter).await?.files)
    }

    /// Executes the plan, and checks the bucket again. Dropping the future is safe: a file becomes visible only
    /// complete and verified.
    ///
    /// # Errors
    /// Keys must change while Milvus runs: nothing was done. Or the store or a bucket failed: the same request does the
    /// rest.
    #[boxed]
    pub async fn run(mut self, reporter: &Reporter) -> Result<HealReport> {
        if !self.changes.is_empty() && self.plan.milvus_running {
            return Err(keys::milvus_runs());
        }

        let files_moved = self.move_files().await?;
        let mut copied = self.copy(&self.plan.copies, reporter).await?;
        let later_losses = self.copy_listed_files(&mut copied, reporter).await?;
        for path in copied.damaged {
            self.copies.insert(path, Err(NoCopy::Damaged));
        }

        let undo_file = self.change_keys(reporter).await?;
        reporter.step("checking the bucket again");
        let mut after = live::examine(&self.source, &self.milvus, self.archived.as_ref()).await?.report;
        // the check knows only what the index lists
        let segments = after.damaged.iter_mut().flat_map(|collection| &mut collection.segments);
        for file in segments.flat_map(|segment| &mut segment.files) {
            if let Some(Err(_)) = self.copies.get(&file.path) {
                file.archived = file.archived.and(Some(false));
            }
        }

        // copies that turned out to be damaged are losses now
        let offered = HealPlan::of(&self.checked, &self.damaged, &self.copies, &HealRequest::default()).losses;
        let accepted: Vec<PlannedLoss> = self.plan.losses.into_iter().filter(|loss| loss.accepted).collect();
        let left: Vec<PlannedLoss> = offered
            .into_iter()
            .chain(later_losses)
            .filter(|loss| !accepted.iter().any(|one| one.covers(loss)))
            .collect();
        let doubts = self.plan.unchecked.into_iter().filter(|why| !self.checked.report.unchecked.contains(why));
        let warnings: Vec<String> = copied.unreadable.into_iter().chain(doubts).collect();
        Ok(HealReport {
            healed: after.verdict == BucketVerdict::Intact && left.is_empty() && warnings.is_empty(),
            files_copied: copied.files,
            bytes_copied: copied.bytes,
            files_moved,
            accepted,
            left,
            undo_file,
            warnings,
            after,
        })
    }

    async fn move_files(&self) -> Result<u64> {
        let Some(folder) = self.milvus.bucket.local_folder() else { return Ok(0) };
        let planned = self.plan.moves.clone();
        tokio::task::spawn_blocking(move || moves::run(&folder, &planned)).await?
    }

    async fn copy(&self, planned: &[PlannedCopy], reporter: &Reporter) -> Result<files::Copied> {
        let Some(archived) = &self.archived else { return Ok(files::Copied::default()) };
        let mut milvus = self.checked.milvus.clone();
        let nesting = find_nesting(&self.config, &self.checked);
        if let Some(nesting) = &nesting {
            milvus.bucket = nesting.apply(&milvus.bucket);
            if let Some(doubt) = nesting.describe_doubt()
                && !planned.is_empty()
            {
                reporter.info(doubt);
            }
        }

        let copier = files::Copier { config: &self.config, archived, milvus: &milvus, nesting: nesting.as_ref() };
        let entries: Vec<_> = planned.iter().filter_map(|copy| self.copies.get(&copy.path)?.as_ref().ok()).collect();
        let points = archived.list_points(&entries);
        archived.archive.holding(&points, reporter, copier.copy_all(planned, &self.copies, reporter)).await
    }

    /// No check sees the files that a lost manifest or snapshot lists, and those may list others. Copies all that turn
    /// out to be missing; it overwrites none, since the plan has not named them. Returns those without a copy.
    async fn copy_listed_files(&mut self, copied: &mut files::Copied, reporter: &Reporter) -> Result<Vec<PlannedLoss>> {
        let mut tried: BTreeSet<String> = self.plan.copies.iter().map(|copy| copy.path.clone()).collect();
        let mut has_more = self.plan.copies.iter().any(|copy| copy.lists_files);
        let mut losses = Vec::new();
        while has_more {
            let request = HealRequest { collection: self.request.collection.clone(), ..HealRequest::default() };
            let next = prepare(&self.config, &self.identities, request, reporter).await?;
            let mut missing = next.plan.copies.clone();
            missing.retain(|copy| !copy.replaces && tried.insert(copy.path.clone()));
            has_more = missing.iter().any(|copy| copy.lists_files);

            let listed = next.copy(&missing, reporter).await?;
            copied.files += listed.files;
            copied.bytes += listed.bytes;
            copied.damaged.extend(listed.damaged);
            copied.unreadable.extend(listed.unreadable);

            let is_new = |loss: &PlannedLoss| loss.files.iter().any(|file| !self.copies.contains_key(&file.path));
            losses.extend(next.plan.losses.into_iter().filter(is_new));
            for (path, copy) in next.copies {
                self.copies.entry(path).or_insert(copy);
            }
        }
        Ok(losses)
    }

    /// Saves and changes the keys, if there are any. Returns the file.
    async fn change_keys(&self, reporter: &Reporter) -> Result<Option<PathBuf>> {
        if self.changes.is_empty() {
            return Ok(None);
        }
        reporter.step("changing the metadata");
        let file = undo::save(&self.config, self.request.undo_file.as_deref(), &self.changes)?;
        reporter.info(format!("the keys are saved in {}", file.display()));
        keys::apply(&self.config, self.checked.keys.revision, &self.changes).await?;
        Ok(Some(file))
    }
}

impl HealRequest {
    /// Whether the request is about the collection with this name, which includes the database.
    fn includes(&self, name: &str) -> bool {
        let is_named = |wanted: &str| name == wanted || name.split_once('.').is_some_and(|(_, own)| own == wanted);
        self.collection.as_deref().is_none_or(is_named)
    }
}

fn find_nesting(config: &Config, checked: &Checked) -> Option<Nesting> {
    let bucket = &checked.milvus.bucket;
    let known = config.milvus.as_ref().and_then(configured_subfolder);
    checked.instances.iter().find_map(|one| Nesting::find(bucket, &one.layout, &one.catalog, known.clone()))
}

/// The indexes in Milvus's working directory. No check sees whether they are lost, so the user's word counts.
fn list_indexes_elsewhere(checked: &Checked) -> impl Iterator<Item = DamagedCollection> {
    checked.instances.iter().flat_map(|instance| {
        let elsewhere = instance
            .needed()
            .filter(|object| instance.may_be_elsewhere(object) && !checked.present.contains_key(&object.path));
        instance
            .group_damage(elsewhere.map(|object| instance.damaged_file(object, live::Fault::Missing, None)).collect())
    })
}

/// A misspelt name must not give "nothing to heal".
fn check_collection(request: &HealRequest, checked: &Checked) -> Result<()> {
    let Some(wanted) = &request.collection else { return Ok(()) };
    let mut catalogs = checked.instances.iter().map(|instance| &instance.catalog);
    if catalogs.any(|catalog| catalog.collections.keys().any(|id| request.includes(&catalog.name_of(*id)))) {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Request, format!("Milvus has no collection {}", eyrie_text::printable(wanted))))
}
