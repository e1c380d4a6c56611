//! Applies the retention policy: the plan of the crate `catalog` is recorded first, then executed.
//!
//! ```text
//! plan (full snapshots, change log, merged files, records) + objects that no retained revision needs
//!   └▶ list of objects ─▶ record `Expired` ─▶ delete files ─▶ record `Swept`
//!                         readers ignore them   after an interruption, the next run deletes the rest
//! ```
//! Deletes only files that a record marked as expired, and orphans: files of interrupted writers that no record
//! references.

mod background;
mod deferred;
mod kept;
pub(crate) mod marker;
mod orphans;
mod repack;
mod settled;
mod survey;
mod sweep;

use super::hold_files;
use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_archive::progress::Reporter;
use eyrie_archive::readers::with_readers;
use eyrie_archive::unguarded::catalog::Writer;
use eyrie_archive::unguarded::index::{read_index, store_sorted};
use eyrie_archive::{Archive, Error, ErrorKind, Result, modified_at};
use eyrie_catalog::packs::each_pack;
use eyrie_catalog::record::{DeletionDone, Expired, ObjectsRemoved, UndeletedFile};
use eyrie_catalog::retention::{self, ByUse, ExpirePlan, ObjectPlan, plan_objects};
use eyrie_catalog::{Catalog, Index, Policy, RecordBody, Seq, StoredPath, UnixMillis, WriterId, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::PagedList;
use eyrie_text::{Advice, ArchiveFlags, advice, command, error_message, safe_text};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::background::{Background, Repacking};
use self::repack::Moves;
pub use self::repack::RepackCount;
pub use self::settled::SettledExpiry;
pub use self::survey::Survey;
use self::sweep::Deleter;
pub(crate) use self::sweep::Sweep;
pub use self::sweep::{Deleted, delete};
use super::index_changes::{find_inconsistency, find_miscount};
use super::requests::{self, Attempts, Request, Route};

/// What to do if an archive has no retention policy.
pub const CHOOSE_POLICY: &str = "add the section `retention` to eyrie.yaml; `retention: {}` keeps every point in \
     time for 7 days, and full snapshots for up to 90 days (docs/maintenance.md)";

/// How far this machine's clock may be ahead of the store's; S3 itself allows 15 minutes.
const CLOCK_AHEAD_MAX_MS: u64 = 10 * 60 * 1000;

/// The field of a response with the reason why no objects were considered, whose command gets the flags of the sender.
const OBJECTS_ADVICE: &str = "objects_advice";
/// Like `OBJECTS_ADVICE`, for a failed repack: what has failed, what is safe, and the next step.
const UNFINISHED_ADVICE: &str = "unfinished_advice";

/// What would be deleted, and why; print it for a dry run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Prepared {
    /// Full snapshots, change log, merged files and records.
    pub plan: ExpirePlan,
    /// Objects to delete.
    pub objects: Gone,
    /// Objects kept because a retained revision needs them.
    pub objects_needed: u64,
    /// Unneeded objects that are too new or locked.
    pub objects_later: u64,
    /// Why no objects were considered.
    pub objects_unknown: Option<String>,
    /// Orphaned files of interrupted writers, referenced by no record.
    pub orphans: u64,
    /// Earlier expiries whose files are not all deleted.
    pub unswept: Vec<Seq>,
    /// Mostly unused packs whose objects move to new ones; in the result of a run, those that have moved.
    #[serde(default)]
    pub repacked: RepackCount,
    /// `objects_unknown` with its command as a value.
    #[serde(skip)]
    objects_advice: Option<Advice>,
    #[serde(skip)]
    object_plan: ObjectPlan,
    #[serde(skip)]
    orphan_names: PagedList<StoredPath>,
}

/// Number and size of some objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Gone {
    /// Number of objects.
    pub count: u64,
    /// The stored size of the deleted objects in bytes.
    pub bytes: u64,
}

impl Prepared {
    /// Gives the commands in its text these flags.
    #[must_use]
    pub fn with_flags(self, flags: &ArchiveFlags) -> Self {
        let objects_unknown = self.objects_advice.as_ref().map(|advice| advice.on(flags)).or(self.objects_unknown);
        Self { objects_unknown, ..self }
    }

    /// The names of the orphans; none if another process has made the plan.
    pub fn list_orphans(&self) -> impl Iterator<Item = StoredPath> {
        self.orphan_names.iter()
    }

    /// Objects of which no version remains, by their names at the source.
    pub(crate) fn objects_gone(&self) -> impl Iterator<Item = String> {
        let ObjectPlan { removed, stay, .. } = &self.object_plan;
        removed.iter().filter(|entry| !stay.contains(&entry.source)).map(|entry| String::from(entry.source))
    }

    /// Whether there is nothing to delete.
    pub fn is_empty(&self) -> bool {
        self.plan.is_empty() && self.objects.count == 0 && self.orphans == 0 && self.unswept.is_empty()
    }
}

/// Result of a retention run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExpiryResult {
    /// The plan.
    pub prepared: Prepared,
    /// Files that were deleted.
    pub deleted: u64,
    /// Files that the store refused to delete; the next run tries them again.
    pub left: Vec<UndeletedFile>,
    /// Why the run stopped early.
    pub unfinished: Option<String>,
    /// The append-only backup that has recorded the expiry, and left the deletions to another process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deferred_by: Option<WriterId>,
    /// The error in `unfinished`, if a repack has failed.
    #[serde(skip)]
    pub(crate) repack_error: Option<Error>,
}

impl ExpiryResult {
    pub(crate) fn of(prepared: Prepared, done: Deleted) -> Self {
        let Deleted { files: deleted, left, unfinished } = done;
        Self { prepared, deleted, left, unfinished, deferred_by: None, repack_error: None }
    }

    /// The result of an append-only backup, with the deletions that were made for it.
    fn with_deferred(self, done: Deleted) -> Self {
        Self::of(self.prepared, Deleted { unfinished: done.unfinished.or(self.unfinished), ..done })
    }

    /// The response to a request: the result, and its advice as values.
    pub(crate) fn to_response(&self) -> Value {
        let mut response = json!(self);
        response[OBJECTS_ADVICE] = json!(self.prepared.objects_advice);
        if let Some(error) = &self.repack_error
            && let Some(advice) = error.advice()
        {
            response[UNFINISHED_ADVICE] = json!((safe_text(&error.what()), error.what_is_safe(), advice));
        }
        response
    }

    /// The result's commands get these flags.
    fn from_response(response: Value, flags: &ArchiveFlags) -> Result<Self> {
        let mut result = Self::deserialize(&response).map_err(unknown_result)?;
        result.prepared.objects_advice = Advice::deserialize(&response[OBJECTS_ADVICE]).ok();

        let failure = <(String, String, Advice)>::deserialize(&response[UNFINISHED_ADVICE]).ok();
        let message = failure.map(|(what, safe, next)| error_message(&what, &safe, &next.on(flags)));
        Ok(Self { unfinished: message.or(result.unfinished), prepared: result.prepared.with_flags(flags), ..result })
    }
}

/// Why the configured policy does not apply: see [`Config::would_shorten`](eyrie_archive::config::Config::would_shorten).
pub fn describe_kept_policy() -> Advice {
    advice!(
        "this archive was a replica, and still keeps what it kept then, beyond the configured policy. To apply only \
         the configured one, run `{}`",
        command!("expire --shorten")
    )
}

/// Plans a retention run. Changes nothing.
///
/// # Errors
/// The policy is invalid, or the bucket can't be listed.
#[boxed]
pub async fn prepare(archive: &Archive, catalog: &Catalog, policy: &Policy) -> Result<Prepared> {
    let bucket = archive.unguarded().bucket();
    let index = complete_index(bucket, catalog).await?;
    let mut prepared = prepare_at(bucket, catalog, &index, policy, UnixMillis::now()).await?;
    if let Ok(mut index) = index {
        index.take(prepared.object_plan.removals());
        for (_, entries) in each_pack(repack::select(bucket, catalog, &index, BTreeSet::new()).await?) {
            prepared.repacked.packs += 1;
            prepared.repacked.objects += entries.len() as u64;
        }
    }
    Ok(prepared.with_flags(&archive.flags))
}

async fn prepare_at(
    bucket: &Bucket,
    catalog: &Catalog,
    index: &Result<Index, Advice>,
    policy: &Policy,
    now: UnixMillis,
) -> Result<Prepared> {
    let with_readers = with_readers(bucket, catalog, now).await?;
    let references = ByUse { current: catalog.current().id };
    let mut prepared = plan(&with_readers, index.as_ref().map_err(Clone::clone), policy, now, &|plan, index| {
        plan_objects(plan, index, &references)
    })?;
    kept::check_snapshots(bucket, catalog, &prepared.plan).await?;
    if let Ok(index) = index {
        let until = prepared.plan.ages_until_ms.unwrap_or(now);
        prepared.orphan_names = orphans::find_orphans(bucket, catalog, index, policy, until).await?;
        prepared.orphans = prepared.orphan_names.len() as u64;
    }
    Ok(prepared)
}

/// The object index, or why it does not tell which objects are needed.
async fn complete_index(bucket: &Bucket, catalog: &Catalog) -> Result<Result<Index, Advice>> {
    let index = match read_index(bucket, catalog).await {
        Err(error) if error.kind == ErrorKind::IndexDamaged => return Ok(Err(with_repair_advice(error.what()))),
        index => index?,
    };
    let problem = find_inconsistency(bucket, catalog, &index).await?;
    Ok(problem.map_or(Ok(index), |why| Err(with_repair_advice(why))))
}

fn with_repair_advice(problem: String) -> Advice {
    advice!("{}. Next: {}", problem, command!("verify --repair"))
}

/// The time for retention: this machine's, unless it is far ahead of the time at which the store wrote the newest
/// record.
pub(crate) async fn trusted_time(writer: &Writer) -> Result<UnixMillis> {
    let head = writer.bucket().stat(names::record(writer.catalog().head().seq).as_str()).await?;
    let stored_at = head.as_ref().and_then(modified_at);
    Ok(stored_at.filter(|at| UnixMillis::now().since(*at) > CLOCK_AHEAD_MAX_MS).unwrap_or_else(UnixMillis::now))
}

/// Plans everything except orphans, from a catalog and its index.
///
/// # Errors
/// The policy is invalid.
fn plan(
    catalog: &Catalog,
    index: Result<&Index, Advice>,
    policy: &Policy,
    now: UnixMillis,
    select_objects: &dyn Fn(&ExpirePlan, &Index) -> ObjectPlan,
) -> Result<Prepared> {
    let plan = retention::plan(catalog, policy, now)?;
    let index =
        index.and_then(|index| find_miscount(catalog, index).map_or(Ok(index), |why| Err(with_repair_advice(why))));
    // Without a verified chain nothing expires, including objects.
    let nothing_verified = catalog.last_verified().is_none();
    let (object_plan, objects_advice) = match index {
        Ok(_) if nothing_verified => {
            let why = advice!("no snapshot chain has been verified yet. Next: {}", command!("verify --sample 5%"));
            (ObjectPlan::default(), Some(why))
        }
        Ok(index) => (select_objects(&plan, index), None),
        Err(why) => (ObjectPlan::default(), Some(why)),
    };
    Ok(Prepared {
        plan,
        objects: Gone { count: object_plan.removed.len() as u64, bytes: object_plan.bytes().1 },
        objects_needed: object_plan.needed,
        objects_later: object_plan.young + object_plan.locked,
        objects_unknown: objects_advice.as_ref().map(|advice| advice.on(ArchiveFlags::NONE)),
        objects_advice,
        orphans: 0,
        unswept: catalog.unswept().map(|(seq, _)| seq).collect(),
        object_plan,
        repacked: RepackCount::default(),
        orphan_names: PagedList::new(),
    })
}

/// Applies the policy, directly or through the running backup. Orphans are deleted only while no backup runs.
///
/// # Errors
/// As [`expire`]; [`ErrorKind::WriterActive`] if the archive's writer does not respond.
#[boxed]
pub async fn run(archive: &Archive, policy: &Policy, reporter: &Reporter) -> Result<ExpiryResult> {
    let request = Request::Expire(policy.clone());
    let mut attempts = Attempts::default();
    loop {
        let mut writer = match requests::route(archive, &request).await? {
            Route::Direct(writer) => writer,
            Route::Served(result) => {
                let mut outcome = ExpiryResult::from_response(result, &archive.flags)?;
                if let Some(backup) = outcome.deferred_by.take() {
                    let done = deferred::delete_for_backup(archive, &backup, reporter).await?;
                    outcome = outcome.with_deferred(done);
                }
                return Ok(outcome);
            }
        };
        let outcome = expire(&mut writer, policy, reporter).await;
        if let Some(outcome) = attempts.finish(&mut writer, outcome) {
            return outcome.map(|done| ExpiryResult { prepared: done.prepared.with_flags(&archive.flags), ..done });
        }
    }
}

fn unknown_result(cause: serde_json::Error) -> Error {
    let what = format!("the running backup has applied the policy, but its report cannot be read: {cause}");
    Error::new(ErrorKind::Internal, what).advise("use the same release of eyrie as the running backup").caused_by(cause)
}

/// Completes earlier expiries, applies the policy, deletes orphans, and repacks.
///
/// # Errors
/// What was recorded as expired stays expired; the next run deletes the rest of its files.
#[boxed]
pub async fn expire(writer: &mut Writer, policy: &Policy, reporter: &Reporter) -> Result<ExpiryResult> {
    let mut done = Deleted::default();
    let bucket = writer.bucket().clone();
    let mut index = complete_index(&bucket, writer.catalog()).await?;
    sweep_all(writer, index.as_ref().ok(), reporter, &mut done).await?;

    let now = trusted_time(writer).await?;
    let mut prepared = prepare_at(&bucket, writer.catalog(), &index, policy, now).await?;
    writer.store_policy(policy).await?;
    hold_files::reconcile(&bucket, writer.catalog()).await?;
    // A silent backup may have uploaded an orphan. The record makes it start again instead of recording that file.
    let of_orphans = || (prepared.orphans > 0).then(|| prepared.plan.record());
    if let Some(expired) = store_removals(writer, &prepared).await?.or_else(of_orphans) {
        let seq = record_expired(writer, expired).await?;
        if let Ok(index) = &mut index {
            index.take(prepared.object_plan.removals());
        }
        sweep_one(writer, index.as_ref().ok(), seq, reporter, &mut done).await?;
    }
    if done.unfinished.is_none() && !prepared.orphan_names.is_empty() {
        let left = prepared.orphan_names.iter().map(sweep::unknown).collect();
        let mut deleted = Deleted::default();
        Deleter::Writer(writer).run(left, reporter, &mut deleted).await?;
        done.add(deleted);
    }

    if let Ok(index) = &index
        && done.unfinished.is_none()
    {
        let moves = Moves::store(&bucket, writer.catalog(), index, BTreeSet::new()).await?;
        prepared.repacked = moves.record(writer, index).await?.0;
    }
    Ok(ExpiryResult::of(prepared, done))
}

/// Whether an expiry has objects that are not deleted yet.
pub(crate) fn has_objects_to_delete(catalog: &Catalog) -> bool {
    catalog.unswept().any(|(_, rest)| rest.objects.is_some())
}

/// Deletes the remaining files of earlier expiries.
///
/// # Errors
/// The archive can't be written.
#[boxed]
pub async fn finish(writer: &mut Writer, reporter: &Reporter, done: &mut Deleted) -> Result<()> {
    if writer.catalog().unswept().next().is_none() {
        return Ok(());
    }
    let index = complete_index(writer.bucket(), writer.catalog()).await?.ok();
    sweep_all(writer, index.as_ref(), reporter, done).await
}

async fn sweep_all(writer: &mut Writer, index: Option<&Index>, reporter: &Reporter, done: &mut Deleted) -> Result<()> {
    let unswept: Vec<Seq> = writer.catalog().unswept().map(|(seq, _)| seq).collect();
    for seq in unswept {
        sweep_one(writer, index, seq, reporter, done).await?;
    }
    Ok(())
}

/// Stores the list of objects to delete, and returns the record of the expiry; `None` if nothing expires. Until
/// [`record_expired`], nothing has changed.
pub(crate) async fn store_removals(writer: &Writer, prepared: &Prepared) -> Result<Option<Expired>> {
    if prepared.plan.is_empty() && prepared.object_plan.removed.is_empty() {
        return Ok(None);
    }
    let mut expired = prepared.plan.record();
    if !prepared.object_plan.removed.is_empty() {
        let list = store_sorted(writer.bucket(), writer.catalog(), prepared.object_plan.removals()).await?;
        let (bytes, stored_bytes) = prepared.object_plan.bytes();
        let objects = prepared.object_plan.removed.len() as u64;
        expired.objects = Some(ObjectsRemoved { list, objects, bytes, stored_bytes });
    }
    Ok(Some(expired))
}

/// Records what expires; deletes nothing yet.
pub(crate) async fn record_expired(writer: &mut Writer, expired: Expired) -> Result<Seq> {
    writer.append(RecordBody::Expired(expired)).await?;
    Ok(writer.catalog().unswept().last().map(|(seq, _)| seq).unwrap_or_default())
}

async fn sweep_one(
    writer: &mut Writer,
    index: Option<&Index>,
    seq: Seq,
    reporter: &Reporter,
    done: &mut Deleted,
) -> Result<()> {
    let bucket = writer.bucket().clone();
    let Some(sweep) = Sweep::of(&bucket, writer.catalog(), index, seq).await? else { return Ok(()) };
    let mut deleted = Deleted::default();
    Deleter::Writer(writer).run(sweep.list_files(&bucket).await?, reporter, &mut deleted).await?;
    swept(writer, seq, sweep.is_complete, &deleted).await?;
    done.add(deleted);
    Ok(())
}

/// Records that the files of an expiry are deleted, if they are. `is_complete`: all of them were to be deleted.
pub(crate) async fn swept(writer: &mut Writer, expired: Seq, is_complete: bool, done: &Deleted) -> Result<()> {
    if is_complete && done.can_be_recorded() {
        writer.append(RecordBody::Swept(DeletionDone { expired, left: done.left.clone() })).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn respond(error: &Error) -> Value {
        let prepared = json!({
            "plan": {"items": [], "kept": [], "policy": ""},
            "objects": Gone::default(),
            "objects_needed": 0,
            "objects_later": 0,
            "orphans": 0,
            "unswept": [],
        });
        let done = Deleted { unfinished: Some(error.to_string()), ..Deleted::default() };
        let result = ExpiryResult::of(serde_json::from_value(prepared).unwrap(), done);
        ExpiryResult { repack_error: Some(error.clone()), ..result }.to_response()
    }

    fn receive(response: Value) -> String {
        ExpiryResult::from_response(response, ArchiveFlags::NONE).unwrap().unfinished.unwrap()
    }

    #[test]
    fn a_failed_repack_arrives_with_its_advice_and_without_secrets() {
        let error =
            Error::new(ErrorKind::IndexDamaged, "s3://key:hunter2@bucket/index is cut").context("cannot repack");
        let mut response = respond(&error);
        assert!(!response.to_string().contains("hunter2"), "{response}");

        response["unfinished"] = json!("the same as text");
        assert_eq!(receive(response.clone()), error.to_string());

        response[UNFINISHED_ADVICE] = json!(["unreadable"]);
        assert_eq!(receive(response), "the same as text");
    }

    #[test]
    fn deletions_for_an_append_only_backup_do_not_hide_its_failed_repack() {
        let error = Error::new(ErrorKind::Damaged, "cut").context("cannot repack");
        let result = ExpiryResult::from_response(respond(&error), ArchiveFlags::NONE).unwrap();
        assert_eq!(result.with_deferred(Deleted::default()).unfinished, Some(error.to_string()));
    }

    #[test]
    fn the_advice_of_a_failed_repack_gets_the_flags_of_the_sender() {
        let response = respond(&Error::new(ErrorKind::Damaged, "cut"));
        let flags = [("--archive", "far".to_owned())].into_iter().collect();
        let message = ExpiryResult::from_response(response, &flags).unwrap().unfinished.unwrap();
        assert!(message.contains("verify --archive far`"), "{message}");
    }
}
