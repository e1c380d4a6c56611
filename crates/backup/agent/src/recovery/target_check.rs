//! Decides whether a restore must look for a running Milvus: it must if its target is that Milvus's bucket or queue, however
//! the user has named them.

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::{Config, MilvusSection};
use eyrie_archive::running_backup::is_backup_running;
use eyrie_archive::setup::normalize_endpoint;
use eyrie_archive::{Archive, Error, Result};
use eyrie_catalog::UnixMillis;
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::whole::{Clearance, Invocation, ObjectMode, OldQueueUse, QueueTarget, Request};

use super::signs_of_life::{check_store_is_reached_or_lost, find_listener, unless_plan_explains};

/// A running backup notes its contact with the store more often than this.
const FOLLOWED_WITHIN_MS: u64 = 120_000;

/// Whose bucket the target of a restore is.
enum TargetBucket {
    /// The archived Milvus has its objects there. `endpoints` are those of its store.
    OfMilvus { endpoints: Vec<String> },
    /// The archive does not name it as Milvus's bucket.
    Other,
    /// The archived settings cannot be read.
    Unknown(Error),
}

/// Checks the targets that a user has named. A dry run gets warnings instead of most errors.
///
/// # Errors
/// The restore would harm a Milvus that is running, or that may only be unreachable; or the archive does not respond.
#[boxed(?Send)]
pub async fn check_target(
    config: &Config,
    archive: &Archive,
    request: &Request,
    is_dry_run: bool,
    reporter: &Reporter,
) -> Result<Clearance> {
    let mut config = config.clone();
    let is_in_place = match &config.milvus {
        Some(section) => is_in_place(section, request),
        None if request.metadata.is_none() && !may_replace_objects(request) => false,
        None => {
            let endpoints = match identify_bucket(archive, request).await? {
                TargetBucket::OfMilvus { endpoints } => endpoints,
                TargetBucket::Other => return Ok(look_for_original(config, archive, request).await),
                TargetBucket::Unknown(cause) => return Ok(Clearance::SettingsUnread(cause)),
            };
            if config.source.endpoints.is_empty() {
                config.source.endpoints = endpoints;
            }
            request.changes.is_some() && request.shard.is_none() || may_replace_objects(request)
        }
    };
    if !is_in_place {
        return Ok(look_for_original(config, archive, request).await);
    }
    check_store_is_reached_or_lost(&config, archive, request, is_dry_run, reporter).await
}

/// A Milvus with a new bucket is a copy if the store of the original responds, or if its backup runs.
#[boxed(?Send)]
async fn look_for_original(mut config: Config, archive: &Archive, request: &Request) -> Clearance {
    let gets_new_bucket = matches!(request.objects, ObjectMode::Restore(_)) && request.metadata.is_some();
    if !gets_new_bucket || request.changes.is_none() {
        return Clearance::Checked;
    }
    // the plan reports what cannot be read
    let Ok(reading) = archive.read_recent_catalog().await else { return Clearance::Checked };
    if config.source.endpoints.is_empty()
        && let Ok(Some(archived)) = archive.read_newest_config(&reading.catalog).await
    {
        config.source.endpoints = archived.source.endpoints;
    }
    let catalog = &reading.catalog;
    let is_followed =
        catalog.current().seen.is_some_and(|seen| UnixMillis::now().since(seen.at_ms) < FOLLOWED_WITHIN_MS);
    let is_followed_elsewhere = is_followed && is_backup_running(catalog) && !ids::is_of_this_system(catalog.writer());
    let does_run = is_followed_elsewhere || find_listener(&config).await.is_some();
    // a store that has lost its data is about to be replaced
    if does_run && !catalog.source_loss().is_some_and(|loss| loss.is_lost_store()) {
        Clearance::BesideOriginal
    } else {
        Clearance::Checked
    }
}

/// Whether the restored Milvus would use the bucket or the queue of the archived one, or objects in that bucket may be
/// replaced.
fn is_in_place(section: &MilvusSection, request: &Request) -> bool {
    let Invocation { named_bucket, has_bucket_settings, .. } = &request.invocation;
    let has_same_address = named_bucket.as_ref().is_none_or(|url| url.overlaps(&section.bucket.url));
    let has_same_bucket = has_same_address && !has_bucket_settings || is_own_bucket(section, request);

    let (Some(changes), Some(_), None) = (&request.changes, &request.metadata, request.shard) else {
        return has_same_bucket && may_replace_objects(request);
    };
    let has_same_queue = match &changes.queue {
        QueueTarget::Named(named) => section.queue.as_ref().is_some_and(|own| own.to_string() == named.to_string()),
        _ => true,
    };
    has_same_bucket || has_same_queue && changes.queue_use != OldQueueUse::Untouched
}

/// A name can have other bytes at another time, so a replaced object may be one that a running Milvus needs.
fn may_replace_objects(request: &Request) -> bool {
    matches!(&request.objects, ObjectMode::Restore(to) if to.into_existing)
}

/// Whether the objects go to where this Milvus has its own.
fn is_own_bucket(section: &MilvusSection, request: &Request) -> bool {
    let Some(to) = request.objects.to() else { return false };
    // From another machine, the same server may have another address. A new bucket has no objects.
    let is_used = to.into_existing || matches!(request.objects, ObjectMode::Check(_));

    let server = normalize_endpoint(&to.bucket.server());
    BucketUrl::parse(&to.bucket.to_string()).is_ok_and(|url| url.overlaps(&section.bucket.url))
        && section.bucket.endpoint.as_deref().is_none_or(|own| is_used || normalize_endpoint(own) == server)
        && to.at.as_ref().is_none_or(|at| at.prefix() == section.objects_at().prefix())
}

/// For a restore without a configuration: what the archived settings say about the target bucket.
#[boxed(?Send)]
async fn identify_bucket(archive: &Archive, request: &Request) -> Result<TargetBucket> {
    // on a spare machine, the same path is another folder
    if request.objects.to().is_none_or(|to| to.bucket.server().is_empty()) {
        return Ok(TargetBucket::Other);
    }
    let Some(reading) = unless_plan_explains(archive.read_recent_catalog().await)? else {
        return Ok(TargetBucket::Other);
    };

    match archive.read_newest_config(&reading.catalog).await {
        Ok(Some(Config { source, milvus: Some(section), .. })) if is_own_bucket(&section, request) => {
            Ok(TargetBucket::OfMilvus { endpoints: source.endpoints })
        }
        Ok(_) => Ok(TargetBucket::Other),
        Err(error) if error.kind.is_passing_storage_failure() => Err(error),
        // A denial may last: credentials need not cover the key rings, if the given key opens the restored point.
        Err(error) => Ok(TargetBucket::Unknown(error)),
    }
}
