//! Looks for signs that Milvus's store exists, although it does not serve the archived collections to this process.

use std::io;
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_api::client::Address;
use eyrie_archive::{Catalog, UnixMillis};
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
use eyrie_platform::recover::SignsOfLife;
use futures::future::join_all;
use tokio::net::{TcpStream, UnixStream};

use super::live::{ArchiveState, LiveStore, read_catalog};
use crate::Result;
use crate::config::Config;
use crate::limits::{RECOVERY_POLL, RECOVERY_SILENCE_LIMIT, WRITER_QUIET};
use crate::repository::catalog::is_dead;

/// Checks that a restore into Milvus's own bucket does not take an unreachable store for a lost one.
///
/// # Errors
/// The store shows a sign of life, or the archive cannot be read.
#[boxed(?Send)]
pub async fn check_store_is_reached_or_lost(config: &Config, reporter: &Reporter) -> Result<()> {
    let state = ArchiveState::read(config).await?;
    let mut listener = find_listener(config).await;
    let why = match listener {
        None => "no endpoint of the store responds".to_owned(),
        Some(_) => match LiveStore::read(config, state.choose_root(config)).await {
            Ok(store) if state.is_served_by(&store) => return Ok(()),
            Ok(_) => {
                listener = None;
                "the store has none of the archived collections".to_owned()
            }
            Err(error) => format!("the store cannot be read ({})", error.cause),
        },
    };

    SignsOfLife { listener, follower: None }.check_no_listener(&why, "add --at latest")?;
    Ok(SignsOfLife { listener: None, follower: find_follower(config, reporter).await? }.check_no_follower(&why)?)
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
pub(super) async fn find_follower(config: &Config, reporter: &Reporter) -> Result<Option<String>> {
    let began_ms = UnixMillis::now();
    let Some(mut known_ms) = find_recent_contact(&read_catalog(config).await?) else { return Ok(None) };
    reporter.info("the store was archived a moment ago; checking for up to a minute whether that goes on");

    let (mut changed_at, mut has_changed) = (Instant::now(), false);
    while changed_at.elapsed() < WRITER_QUIET {
        tokio::time::sleep(RECOVERY_POLL).await;
        let catalog = read_catalog(config).await?;
        match find_recent_contact(&catalog) {
            None => break,
            Some(seen_ms) if seen_ms == known_ms => {}
            Some(seen_ms) if seen_ms > began_ms || has_changed => return Ok(Some(catalog.writer().to_string())),
            // A backup records the last changes of a store after its loss. Or the writer's clock is behind.
            Some(seen_ms) => (known_ms, changed_at, has_changed) = (seen_ms, Instant::now(), true),
        }
    }
    Ok(None)
}

/// When the backup last saw a store with collections, if that backup may still be following the store.
fn find_recent_contact(catalog: &Catalog) -> Option<UnixMillis> {
    // A spare machine may have the name of the original.
    if ids::is_of_this_system(catalog.writer()) && is_dead(catalog.writer()) {
        return None;
    }

    let line = catalog.current();
    let has_collections = line.summary_at(line.newest_revision()?)?.summary.collections > 0;
    let seen_ms = line.seen?.at_ms;
    (has_collections && u128::from(UnixMillis::now().since(seen_ms)) < WRITER_QUIET.as_millis()).then_some(seen_ms)
}

async fn dial(endpoint: &str) -> io::Result<()> {
    let address = Address::new(endpoint);
    if address.is_unix() {
        return UnixStream::connect(address.dialled()).await.map(drop);
    }
    TcpStream::connect(address.host_port().map_err(io::Error::other)?).await.map(drop)
}
