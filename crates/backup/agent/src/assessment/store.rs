//! Finds out whether the configured store is the one whose history the archive has, and whether Milvus runs on it.

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::{Archive, Result};
use eyrie_capture::tail::continuity::find_other_history;
use eyrie_catalog::Catalog;
use eyrie_catalog::assessment::{Finding, StoreFault};
use eyrie_restore::live::{ApiState, RunningMilvus};
use eyrie_source::etcd::Source;
use eyrie_source::receipt::RestoreReceipt;

use crate::limits::STORE_READ_LIMIT;

/// `None` if the store was read, and continues the archive. Without a configured store, only a restore that has left its
/// marker in the archive is found.
pub(crate) async fn find_store_fault(config: &Config, archive: &Archive, catalog: &Catalog) -> Option<StoreFault> {
    let has_marker = archive.has_restore_marker(catalog).await;
    if config.source.endpoints.is_empty() {
        return has_marker.then_some(StoreFault::RestoreNotFollowed);
    }

    let cause = match tokio::time::timeout(STORE_READ_LIMIT, compare(config, catalog, has_marker)).await {
        Ok(Ok(fault)) => return fault,
        Ok(Err(error)) => error.cause,
        Err(_) => format!("no response within {} s", STORE_READ_LIMIT.as_secs()),
    };
    Some(if has_marker { StoreFault::RestoreNotFollowed } else { StoreFault::Unreadable(cause) })
}

async fn compare(config: &Config, catalog: &Catalog, has_marker: bool) -> Result<Option<StoreFault>> {
    let source = Source::connect(&config.source()?).await?;
    let (receipt, revision) = RestoreReceipt::read_with_revision(&source).await?;
    let line = catalog.current();

    Ok(if receipt.is_some_and(|receipt| receipt.is_new(catalog)) {
        Some(StoreFault::RestoreNotFollowed)
    } else if has_marker {
        Some(StoreFault::NotTheRestored)
    } else if Some(revision) < line.newest_revision() {
        Some(StoreFault::Older)
    } else {
        find_other_history(&source, line).await?.map(StoreFault::Replaced)
    })
}

/// Sends Milvus a request with the configured login. Its data says nothing about its state, and its sessions outlive a crash.
#[boxed(?Send)]
pub(crate) async fn examine_milvus(config: &Config) -> Option<Finding> {
    let milvus = config.milvus.as_ref().filter(|milvus| milvus.address.is_some())?;
    match RunningMilvus(milvus).check_api().await {
        ApiState::Ready => None,
        ApiState::Down(why) | ApiState::Failed(why) => Some(Finding::MilvusSilent(why)),
        ApiState::Denied(why) => Some(Finding::LoginRejected(why)),
    }
}
