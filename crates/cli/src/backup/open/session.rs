//! Runs the store, the S3 endpoint and the promotion until Ctrl-C.

use eyrie_archive::local_store::is_reached_by;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use eyrie_api::listener::Listener;
use eyrie_api::sites::Sites;
use eyrie_object_storage::bucket::{Bucket, BucketConfig};
use eyrie_object_storage::progress::Reporter;

use eyrie_archive::config::Config;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_restore::limits::RESTORED_QUOTA;
use eyrie_restore::open::{Addresses, MEMBER_NAME, OpenRequest, Opened, Promotion};
use eyrie_restore::whole::ClusterTarget;
use eyrie_server::Server;
use eyrie_text::Explain;
use tokio::task::JoinHandle;

use super::{Open, messages};
use crate::backup::{invalid, invalid_from, stop_signal};
use crate::progress::Progress;
use crate::{local_store, notify};

/// How long a stop waits for a lease that is still being written. One that stays behind ends within an hour.
const LEASE_WAIT: Duration = Duration::from_secs(2);

pub(super) async fn run(flags: &Open) -> Result<()> {
    let mut stop = std::pin::pin!(stop_signal()?);
    let (config, mut archive) = flags.settings.archive_with(&flags.moment.identity)?;
    archive.reconnect(Bucket::open(&BucketConfig { bypass_page_cache: true, ..config.archive.clone() })?);
    archive.scratch = flags.scratch.clone().unwrap_or(archive.scratch);
    // the lease is written while the store starts
    let archive = archive.sharing_catalog().for_view();
    let secret_key = flags.secret_key()?;
    let (reserved, etcd, listener) = listen(flags, &config).await?;
    let (opened, promotion) = tokio::select! {
        opened = flags.open(&config, &archive) => opened?,
        () = &mut stop => return Ok(()),
    };
    let progress =
        promotion.as_ref().map_or_else(|| Progress::status(flags.output), |_| Progress::new("promote", flags.output));
    let reporter = progress.reporter();
    match opened.check_archive().await {
        Err(error) if error.kind == ErrorKind::Storage(eyrie_object_storage::ErrorKind::NoMatchingKey) => {
            return Err(error);
        }
        Err(error) => reporter.warn(error.explain(flags.settings.typed())),
        Ok(()) => {}
    }
    let access = flags.access(&config, secret_key.unwrap_or_else(|| opened.state().secret_key.clone()));
    let certificate = flags.cert_file.as_ref().and_then(|path| std::path::absolute(path).ok());
    let at = Addresses { etcd: reachable(etcd), s3: reachable(listener.address()), certificate };
    if let Some(mut settings) = opened.milvus_settings(&at, &access) {
        settings
            .use_free_ports(false)
            .map_err(|cause| invalid(format!("cannot find free ports for Milvus: {cause}")))?;
        opened.write_settings(&settings)?;
    }
    drop(reserved);
    let server = start_store(flags, &opened, etcd)?;
    let serving = async {
        server.ready().await;
        notify::ready();
        messages::opened(flags, &opened, &at, &access);
        check_objects(flags, &opened, flags.request(&config), &reporter).await;
        let Some(promotion) = &promotion else { return std::future::pending().await };
        let independent = || {
            progress.finish();
            messages::independent(flags, &opened);
        };
        promotion.run(&reporter, &independent).await
    };
    let holding = hold_point(&archive, &opened, promotion.as_ref(), &reporter);
    if holding.is_none() {
        archive.release_holds().await;
    }
    let served = tokio::select! {
        () = &mut stop => Ok(()),
        why = server.failed() => Err(why),
        never = serving => match never {},
        never = opened.serve(listener, access.clone(), reporter.clone()) => match never {},
    };
    progress.finish();
    notify::stopping();
    if let Some(holding) = holding
        && tokio::time::timeout(LEASE_WAIT, holding).await.is_ok()
    {
        archive.release_holds().await;
    }
    let stopped = tokio::task::spawn_blocking(|| server.stop().map_err(|why| why.to_string())).await?;
    served.and(stopped).map_err(store_failed)?;
    finish(flags, &opened, promotion, &reporter).await
}

/// Compares a large point in time with the archive's index, and reports the result.
async fn check_objects(flags: &Open, opened: &Opened, request: OpenRequest, reporter: &Reporter) {
    match opened.check_objects(request).await {
        Ok(Some(checked)) => messages::checked(flags, &checked),
        Ok(None) => {}
        Err(error) => reporter.warn(format!(
            "it is not known whether the archive has all objects; objects are still served, and the check is \
             repeated at the next start: {}",
            error.explain(flags.settings.typed())
        )),
    }
}

/// Holds the point against retention, unless a promotion has all its objects. The store does not wait for that.
fn hold_point(
    archive: &Archive,
    opened: &Opened,
    promotion: Option<&Promotion>,
    reporter: &Reporter,
) -> Option<JoinHandle<()>> {
    let state = opened.state();
    let points = [(state.timeline, state.revision)];
    let archive = archive.clone();
    let reporter = reporter.clone();

    let is_needed = promotion.is_none_or(|promotion| promotion.only_in_archive().0 > 0);
    is_needed.then(|| tokio::spawn(async move { archive.hold_all(&points, &reporter).await }))
}

/// Takes both addresses before anything is written. The store's is only reserved.
async fn listen(flags: &Open, config: &Config) -> Result<(TcpListener, SocketAddr, Listener)> {
    check_addresses(flags, config)?;
    let bound = TcpListener::bind(flags.listen_etcd).and_then(|socket| Ok((socket.local_addr()?, socket)));
    let (etcd, reserved) = bound.map_err(|cause| {
        invalid(format!("cannot listen on {}: {cause}", flags.listen_etcd))
            .advise("pass --listen-etcd 127.0.0.1:0 --listen-s3 127.0.0.1:0 to use free ports")
    })?;
    let tls = flags.cert_file.as_deref().zip(flags.key_file.as_deref());
    let listener = Listener::bind(flags.listen_s3, tls).await.map_err(|cause| match tls {
        Some(_) => invalid_from(cause).advise("check --listen-s3, --cert-file and --key-file"),
        None => invalid_from(cause).advise("pass --listen-s3 127.0.0.1:0 to use a free port"),
    })?;
    Ok((reserved, etcd, listener.allow_other_sites(flags.allow_other_sites)))
}

/// The source's Milvus must never reach the past: it would delete its newer objects as garbage.
fn check_addresses(flags: &Open, config: &Config) -> Result<()> {
    let storage = Vec::from_iter(config.milvus.as_ref().and_then(|milvus| milvus.bucket.endpoint.clone()));
    let sources = [
        ("--listen-etcd", flags.listen_etcd, "etcd", &config.source.endpoints),
        ("--listen-s3", flags.listen_s3, "object storage", &storage),
    ];
    for (flag, address, name, endpoints) in sources {
        if flags.promote.is_none() && is_reached_by(address, endpoints) {
            let cause = format!("{address} is the address of Milvus's {name}, so the live Milvus would use the past");
            return Err(invalid(cause).advise(format!("leave out {flag} to get a free port")));
        }
    }
    if !flags.listen_etcd.ip().is_loopback() && !flags.allow_other_users {
        let cause = format!("the etcd endpoint has no TLS, and other machines can reach {}", flags.listen_etcd);
        return Err(invalid(cause).advise("leave out --listen-etcd, or add --allow-other-users"));
    }
    Ok(())
}

fn start_store(flags: &Open, opened: &Opened, address: SocketAddr) -> Result<Server> {
    local_store::log_to(&opened.path().join("store.log")).map_err(store_failed)?;
    let sites = Sites::of(address.ip(), flags.allow_other_sites);
    let config = local_store::config(MEMBER_NAME, opened.store(), address, ClusterTarget::PEER_URL.into(), sites);
    let config = if flags.allow_other_users { config } else { local_store::for_own_user(config) };
    let config = eyrie_server::Config { quota_backend_bytes: RESTORED_QUOTA, ..crate::run::for_this_process(&config) };
    tokio::task::block_in_place(|| Server::start(&config)).map_err(store_failed)
}

/// Completes a promotion if only changes are left to copy, and says what to do next.
async fn finish(flags: &Open, opened: &Opened, promotion: Option<Promotion>, reporter: &Reporter) -> Result<()> {
    let left = promotion.as_ref().map(Promotion::only_in_archive);
    if let (Some(promotion), Some((0, _))) = (promotion, left) {
        let context = "do not use the new bucket yet: it is missing changes that are only in the --keep directory";
        promotion.copy_pending(reporter).await.map_err(|error| error.context(context))?;
    }
    messages::closed(flags, opened, left);
    Ok(())
}

/// The address for clients on this host.
fn reachable(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, address.port()).into() } else { address }
}

fn store_failed(why: impl ToString) -> Error {
    Error::new(ErrorKind::LocalFile, why.to_string()).context("the store failed")
}
