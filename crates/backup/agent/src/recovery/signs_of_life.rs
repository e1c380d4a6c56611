//! Looks for signs that Milvus's store exists, although it does not serve the archived collections to this process.

use std::io;

use async_recursion::async_recursion as boxed;
use eyrie_api::client::Address;
use eyrie_archive::config::Config;
use eyrie_archive::limits::WRITER_QUIET;
use eyrie_archive::{Archive, Error, ErrorKind, Result, When, is_dead};
use eyrie_catalog::{Catalog, UnixMillis};
use eyrie_deployment::recover::SignsOfLife;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_object_storage::{self as storage, ids};
use eyrie_restore::whole::{Clearance, MetadataTarget, ObjectMode, OldQueueUse, QueueTarget, Request};
use eyrie_text::{advice, command, command_name};
use futures::future::join_all;
use tokio::net::{TcpStream, UnixStream};

use super::data_dir::has_store;
use super::live::{ArchiveState, LiveStore};
use super::worker::invalid;
use crate::limits::{RECOVERY_CLOCK_WAIT, RECOVERY_LAST_RECORDS_MS, RECOVERY_POLL, RECOVERY_SILENCE_LIMIT};

/// Checks that a restore into Milvus's own bucket or queue does not take an unreachable store for a lost one.
///
/// # Errors
/// The store shows a sign of life, a running Milvus would share its bucket or lose its queue, or the archive cannot be read.
#[boxed(?Send)]
pub(super) async fn check_store_is_reached_or_lost(
    config: &Config,
    archive: &Archive,
    request: &Request,
    is_dry_run: bool,
    reporter: &Reporter,
) -> Result<Clearance> {
    let is_rollback = request.point.when != When::Default;
    let replaces_queue = request.changes.as_ref().is_some_and(|changes| changes.queue_use == OldQueueUse::MoveAside);
    let starts_milvus = request.changes.is_some() && request.metadata.is_some() && request.shard.is_none();
    let mut clearance = Clearance::Checked;

    let Some(state) = unless_plan_explains(ArchiveState::read(config).await)? else { return Ok(clearance) };

    let (listener, failure) = match find_listener(config).await {
        None => (None, Some("no endpoint responds".to_owned())),
        listener => match LiveStore::read(config, state.choose_root(config)).await {
            Ok(store) => {
                let is_archived = state.is_archive_of(&store);
                if (replaces_queue || starts_milvus)
                    && does_clock_advance(config, state.choose_root(config), store).await?
                {
                    if !is_dry_run && (replaces_queue || state.loss.is_none()) {
                        return Err(refuse_running_milvus());
                    }
                    if is_dry_run {
                        reporter.warn(
                            "Milvus is running, and this restore would use its bucket: stop Milvus before the restore",
                        );
                    }
                    clearance = Clearance::OnlyPlan(refuse_running_milvus());
                }
                if is_archived {
                    return Ok(clearance);
                }
                (None, None)
            }
            Err(error) => (listener, Some(error.cause)),
        },
    };

    let signs = SignsOfLife { listener, follower: find_follower(config, &state, reporter).await?, data_dir: None };
    let warn_or_refuse = |checked: eyrie_deployment::Result<()>, is_harmless: bool| match checked {
        Err(doubt) if is_harmless => {
            reporter.warn(doubt.what());
            Ok(())
        }
        checked => checked.map_err(super::refuse),
    };
    // A Milvus that is known to run would lose its objects to the restored one.
    warn_or_refuse(signs.check_no_follower(failure.as_deref()), is_dry_run)?;

    let (Some(why), false) = (failure, is_rollback) else { return Ok(clearance) };
    let is_harmless = is_dry_run || !may_change_existing_data(request);
    warn_or_refuse(
        signs.check_no_listener(&why, "that etcd, then run this command again with --at latest"),
        is_harmless,
    )?;
    let signs = SignsOfLife { data_dir: find_data_dir(&state, archive).await, ..signs };
    warn_or_refuse(signs.check_no_data(&why), is_harmless)?;
    Ok(clearance)
}

/// `None` for an archive that is missing or damaged: the plan fails on that too, and has more to say.
///
/// # Errors
/// The archive's server does not respond, or rejects the credentials. It may serve the plan a moment later, which would
/// then run without this check.
pub(super) fn unless_plan_explains<T>(reading: Result<T>) -> Result<Option<T>> {
    use storage::ErrorKind::{Denied, Expired, Unavailable};

    match reading {
        Ok(value) => Ok(Some(value)),
        Err(error) if matches!(error.kind, ErrorKind::Storage(Unavailable | Denied | Expired)) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Whether a restore may replace objects in Milvus's bucket, or write to its queue.
fn may_change_existing_data(request: &Request) -> bool {
    let writes_queue = request.changes.as_ref().is_some_and(|changes| {
        let has_queue = matches!(changes.queue, QueueTarget::Configured(_) | QueueTarget::Named(_));
        has_queue && matches!(changes.queue_use, OldQueueUse::Automatic | OldQueueUse::MoveAside)
    });
    writes_queue || matches!(&request.objects, ObjectMode::Restore(to) if to.into_existing)
}

/// The data directory that the archive describes, if this machine has a store in it.
pub(super) async fn find_data_dir(state: &ArchiveState, archive: &Archive) -> Option<String> {
    let setup = archive.read_setup(&state.reading.catalog, state.last_used, UnixMillis(i64::MAX)).await;
    let dir = setup.ok()??.local_store()?.data_dir;
    (has_store(&dir) && !MetadataTarget::is_begun_at(&dir)).then(|| dir.display().to_string())
}

/// The first endpoint at which a server may be: one that rejects this client, has no quorum, or hangs.
pub(super) async fn find_listener(config: &Config) -> Option<String> {
    let endpoints = &config.source.endpoints;
    let probes = endpoints.iter().map(|endpoint| tokio::time::timeout(RECOVERY_SILENCE_LIMIT, dial(endpoint)));
    let at = join_all(probes).await.into_iter().position(|outcome| match outcome {
        Ok(Ok(())) => true,
        Ok(Err(error)) => error.kind() == io::ErrorKind::PermissionDenied,
        Err(_) => false,
    })?;
    Some(endpoints[at].clone())
}

/// Watches the archive until it grows from a store with collections, and returns its writer; or until that store counts as silent.
///
/// # Errors
/// The archive cannot be read.
#[boxed(?Send)]
pub(super) async fn find_follower(
    config: &Config,
    state: &ArchiveState,
    reporter: &Reporter,
) -> Result<Option<String>> {
    let began_ms = UnixMillis::now();
    let mut known_ms = state.reading.catalog.current().seen.map(|seen| seen.at_ms);
    let mut changed_at = None;
    let mut first_new_ms = None;
    let mut is_announced = false;
    let archive = Archive::open(config, &Identities::default())?;
    let mut reading = state.reading.clone();
    loop {
        if let Some(newer) = archive.read_newer_catalog(&reading).await? {
            reading = newer;
        }
        let catalog = &reading.catalog;
        let Some(seen_ms) = find_last_contact(catalog, state) else { return Ok(None) };
        if Some(seen_ms) != known_ms {
            // Several records may have the last moments of a lost store. If earlier times keep advancing, the clocks differ.
            let first_ms = *first_new_ms.get_or_insert(seen_ms);
            if seen_ms > began_ms || seen_ms.since(first_ms) > RECOVERY_LAST_RECORDS_MS {
                return Ok(Some(catalog.writer().to_string()));
            }
            (known_ms, changed_at) = (Some(seen_ms), Some(UnixMillis::now()));
        }

        let silent_ms = UnixMillis::now().since(changed_at.unwrap_or(seen_ms.min(began_ms)));
        if u128::from(silent_ms) >= WRITER_QUIET.as_millis() {
            return Ok(None);
        }
        if !std::mem::replace(&mut is_announced, true) {
            reporter.info(
                "the backup reached etcd less than a minute ago; waiting up to a minute to see whether the backup \
                 still reaches etcd",
            );
        }
        tokio::time::sleep(RECOVERY_POLL).await;
    }
}

/// When the backup last saw the archived store with collections, unless that backup has ended or follows another store.
fn find_last_contact(catalog: &Catalog, state: &ArchiveState) -> Option<UnixMillis> {
    // A spare machine may have the name of the original.
    if ids::is_of_this_system(catalog.writer()) && is_dead(catalog.writer()) {
        return None;
    }

    let line = catalog.current();
    let has_collections = line.summary_at(line.newest_revision()?)?.summary.collections > 0;
    (line.id == state.current && has_collections).then_some(line.seen?.at_ms)
}

/// A killed Milvus keeps its sessions for a minute, but no longer saves its clock.
async fn does_clock_advance(config: &Config, root: &str, store: LiveStore) -> Result<bool> {
    if !store.is_milvus_running() {
        return Ok(false);
    }
    let before = store.into_clock();
    tokio::time::sleep(RECOVERY_CLOCK_WAIT).await;
    Ok(LiveStore::read(config, root).await?.into_clock() != before)
}

fn refuse_running_milvus() -> Error {
    invalid("Milvus is running, and this restore would use a bucket of the same name, or replace its message queue")
        .advise(advice!(
            "to test a restore, run `{}` or `{}`. To restore a second Milvus, pass only new targets: --data-dir, a \
             new queue in --to-queue, and an empty bucket with another name in --to-bucket. To replace the running \
             Milvus, stop it and run this command again",
            command!("drill"),
            command_name!("open").to_owned()
        ))
}

async fn dial(endpoint: &str) -> io::Result<()> {
    let address = Address::new(endpoint);
    if address.is_unix() {
        return UnixStream::connect(address.dialled()).await.map(drop);
    }
    TcpStream::connect(address.host_port().map_err(io::Error::other)?).await.map(drop)
}

#[cfg(test)]
mod tests {
    use storage::ErrorKind::{Denied, Expired, NotFound, Unavailable};

    use super::*;

    #[test]
    fn only_a_lasting_failure_of_the_archive_is_left_to_the_plan() {
        let is_left = |kind| unless_plan_explains::<()>(Err(Error::new(kind, "failed"))).is_ok();
        for kind in [Unavailable, Denied, Expired] {
            assert!(!is_left(ErrorKind::Storage(kind)), "{kind:?}");
        }
        assert!(is_left(ErrorKind::Storage(NotFound)) && is_left(ErrorKind::CatalogDamaged));
    }
}
