//! `Maintenance.Downgrade`: lowers the cluster version before the members report an earlier release.

use eyrie_api::pb;
use eyrie_api::pb::downgrade_request::DowngradeAction;
use eyrie_disk::storage_version::{SUPPORTED, StorageVersion};
use eyrie_state::Command;
use tonic::{Code, Status};

use crate::config::EtcdRelease;
use crate::errors::ServeError;
use crate::store::Store;

/// Executes the request.
///
/// # Errors
/// With etcd's texts, why a downgrade is not possible.
pub(super) async fn downgrade(store: &Store, request: pb::DowngradeRequest) -> Result<pb::DowngradeResponse, Status> {
    let version = match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => validate(store, &request.version).await?.0,
        Ok(DowngradeAction::Enable) => {
            let (version, target) = validate(store, &request.version).await?;
            if target < SUPPORTED[0] {
                return Err(Status::unimplemented(
                    "etcdserver: Eyrie cannot be downgraded in place: restore a snapshot with the older etcd",
                ));
            }
            store.as_system().propose_without_quota(Command::downgrade(&target.stored())).await?;
            version
        }
        Ok(DowngradeAction::Cancel) => cancel(store).await?,
        Err(_) => return Err(Status::unknown("etcdserver: unknown method")),
    };
    let version = if store.release() == EtcdRelease::V3_5 { version.stored() } else { version.to_string() };
    Ok(pb::DowngradeResponse { header: Some(store.header(store.revision())), version })
}

/// Returns the cluster version and the target, which is one minor release below it.
async fn validate(store: &Store, target: &str) -> Result<(StorageVersion, StorageVersion), ServeError> {
    let invalid = |text: &str| ServeError::other(Code::InvalidArgument, format!("etcdserver: {text}"));
    let target: StorageVersion = target
        .strip_prefix('v')
        .unwrap_or(target)
        .parse()
        .map_err(|()| invalid("wrong downgrade target version format"))?;
    if store.release() > EtcdRelease::V3_5 {
        store.linearize().await?;
    }
    let (current, is_running) = current(store)?;
    if !target.is_previous_minor_of(current) {
        return Err(invalid("invalid downgrade target version"));
    }
    if is_running {
        let text = "etcdserver: cluster has a downgrade job in progress";
        return Err(ServeError::other(Code::FailedPrecondition, text));
    }
    Ok((current, target))
}

/// Ends a downgrade, if one is running. The leader then raises the cluster version again.
async fn cancel(store: &Store) -> Result<StorageVersion, ServeError> {
    if store.release() == EtcdRelease::V3_5 {
        let text = "etcdserver: no inflight downgrade job";
        return Err(ServeError::other(Code::FailedPrecondition, text));
    }
    store.linearize().await?;
    let (current, is_running) = current(store)?;
    if is_running {
        store.as_system().propose_without_quota(Command::ClusterVersion(current.stored())).await?;
    }
    Ok(current)
}

/// The cluster version, and whether a downgrade is running.
fn current(store: &Store) -> Result<(StorageVersion, bool), ServeError> {
    let (version, is_running) = store.read(|state| {
        let version = state.cluster_version().and_then(|version| version.parse().ok());
        (version, state.downgrade_target().is_some())
    });
    let unknown = || {
        let text = "etcdserver: cluster version not found during downgrade";
        ServeError::other(store.release().precondition_code(), text)
    };
    Ok((version.ok_or_else(unknown)?, is_running))
}
