//! Converts the configured values to the server's configuration: defaults, checks across flags, unsupported options.
//!
//! Checks and error messages are etcd's, except for features of etcd that are not supported.

use crate::local_store::for_own_user;
use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use eyrie_server::Config;
use eyrie_server::config::{Address, AutoCompaction, Url};
use eyrie_server::log::{Format, Level, LogConfig, Output};
use eyrie_state::limits::LEARNERS_MAX;

use super::flag_values::{FlagValues, Stop};
use super::flags::{self, FlagSupport};
use super::{discover, feature_gates, tls, values};

/// The logging configuration. It is read first, so that errors in the rest can be logged.
pub(crate) fn log_config(given: &FlagValues) -> LogConfig {
    let level = given.get("log-level").and_then(Level::parse).unwrap_or(Level::Info);
    let format = if given.get("log-format") == Some("console") { Format::Console } else { Format::Json };
    let names = given.get("log-outputs").unwrap_or("default");
    let output = |name: &str| match name {
        "default" | "stderr" | "systemd/journal" => Output::Stderr,
        "stdout" => Output::Stdout,
        path => Output::File(path.into()),
    };
    let mut outputs: Vec<Output> = Vec::new();
    for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        let output = output(name);
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    LogConfig { level, format, outputs }
}

/// The server configuration.
///
/// # Errors
/// The message after `failed to verify flags`.
pub(crate) fn config(given: &FlagValues) -> Result<Config, Stop> {
    // Long because most of it is a table of settings and their flags.
    refuse(given)?;
    let defaults = Config::default();
    let name = given.get("name").unwrap_or("default").to_string();
    let data_dir = path(given, "data-dir").unwrap_or_else(|| format!("{name}.etcd").into());
    let peers = advertised(given, "initial-advertise-peer-urls", "http://localhost:2380")?;
    let clients = advertised(given, "advertise-client-urls", "http://localhost:2379")?;
    if !given.is_from_file && given.get("listen-client-urls").is_some() && given.get("advertise-client-urls").is_none()
    {
        return Err(Stop::verify("--advertise-client-urls is required when --listen-client-urls is set explicitly"));
    }
    let (heartbeat, election) = ticks(given)?;
    let config = Config {
        wal_dir: path(given, "wal-dir"),
        listen_client_urls: listened(given, "listen-client-urls")?.unwrap_or(defaults.listen_client_urls),
        listen_client_http_urls: listened(given, "listen-client-http-urls")?.unwrap_or_default(),
        listen_peer_urls: listened(given, "listen-peer-urls")?.unwrap_or(defaults.listen_peer_urls),
        listen_metrics_urls: listened(given, "listen-metrics-urls")?.unwrap_or_default(),
        initial_cluster: initial_cluster(given, &name, &peers, &data_dir)?,
        advertise_client_urls: clients,
        initial_advertise_peer_urls: peers,
        initial_cluster_token: given.get("initial-cluster-token").unwrap_or("etcd-cluster").to_string(),
        initial_cluster_existing: given.get("initial-cluster-state") == Some("existing"),
        strict_reconfig_check: switch(given, "strict-reconfig-check", true),
        max_learners: max_learners(given)?,
        force_new_cluster: switch(given, "force-new-cluster", false),
        heartbeat_interval: heartbeat,
        election_timeout: election,
        snapshot_count: number(given, "snapshot-count", defaults.snapshot_count),
        quota_backend_bytes: number(given, "quota-backend-bytes", 0),
        max_txn_ops: number(given, "max-txn-ops", defaults.max_txn_ops),
        max_request_bytes: max_request_bytes(given, defaults.max_request_bytes)?,
        max_concurrent_streams: number(given, "max-concurrent-streams", u64::from(u32::MAX)).min(u64::from(u32::MAX))
            as u32,
        auto_compaction: auto_compaction(given)?,
        watch_progress_notify_interval: positive(
            given,
            "watch-progress-notify-interval",
            defaults.watch_progress_notify_interval,
        )?,
        compaction_batch_limit: match number(given, "compaction-batch-limit", 0usize) {
            // 0 means the default, as in etcd.
            0 => defaults.compaction_batch_limit,
            limit => limit,
        },
        compaction_sleep_interval: time(given, "compaction-sleep-interval", defaults.compaction_sleep_interval),
        backend_batch_interval: given_time(given, "backend-batch-interval"),
        enable_grpc_gateway: switch(given, "enable-grpc-gateway", true),
        extensive_metrics: given.get("metrics") == Some("extensive"),
        cors: list(given, "cors"),
        host_whitelist: list(given, "host-whitelist"),
        sites: defaults.sites,
        only_user: None,
        auth: super::auth::settings(given)?,
        warning_apply_duration: time(given, "warning-apply-duration", defaults.warning_apply_duration),
        grpc_keepalive_interval: time(given, "grpc-keepalive-interval", defaults.grpc_keepalive_interval),
        grpc_keepalive_timeout: time(given, "grpc-keepalive-timeout", defaults.grpc_keepalive_timeout),
        unsafe_no_fsync: switch(given, "unsafe-no-fsync", false),
        initial_corrupt_check: feature_gates::is_enabled(given, "InitialCorruptCheck")?,
        corrupt_check_time: time(given, "corrupt-check-time", defaults.corrupt_check_time),
        digest_time: time(given, "corrupt-check-time", defaults.digest_time),
        self_repair: switch(given, "self-repair", true),
        auto_membership: switch(given, "auto-membership", false),
        ignores_disaster_recovery: false,
        adopt_data: switch(given, "adopt-data", false),
        etcd_release: given.get("etcd-version").map_or(Ok(defaults.etcd_release), str::parse).map_err(Stop::Verify)?,
        client_tls: tls::clients(given),
        peer_tls: tls::peers(given),
        tls: tls::bounds(given)?,
        open_files: defaults.open_files,
        request_threads: defaults.request_threads,
        release_memory: defaults.release_memory,
        name,
        data_dir,
    };
    let config = Config { host_whitelist: tls::host_whitelist(&config), ..config };
    let config = if switch(given, "own-user-only", false) { for_own_user(config) } else { config };
    tls::check(&config)?;
    if config.listen_client_urls.is_empty() {
        return Err(Stop::verify("--listen-client-urls is empty: clients could not connect"));
    }
    Ok(config)
}

/// Rejects the first flag that requests an unsupported feature.
fn refuse(given: &FlagValues) -> Result<(), Stop> {
    for flag in flags::all() {
        let FlagSupport::Refused { harmless, why } = &flag.meaning else { continue };
        let Some(value) = given.get(flag.name).filter(|value| !value.is_empty()) else { continue };
        let harmless =
            harmless.contains(&value) || (harmless.contains(&"false") && values::boolean(value) == Some(false));
        if !harmless {
            return Err(Stop::verify(format!("--{} is not supported: {why}", flag.name)));
        }
    }
    Ok(())
}

/// Parses listen URLs. Their host must be an IP address or `localhost`.
fn listened(given: &FlagValues, name: &str) -> Result<Option<Vec<Url>>, Stop> {
    let Some(text) = given.get(name) else { return Ok(None) };
    let mut urls = Vec::new();
    for (text, url) in values::urls(text).map_err(Stop::verify)? {
        if let Address::Tcp(host, _) = &url.address
            && host != "localhost"
            && host.parse::<IpAddr>().is_err()
        {
            return Err(Stop::verify(format!("expected IP in URL for binding ({text})")));
        }
        urls.push(url);
    }
    Ok(Some(urls))
}

/// Parses advertised URLs and keeps their text. `https` is valid without TLS here, since a proxy may terminate it.
fn advertised(given: &FlagValues, name: &str, default: &str) -> Result<Vec<String>, Stop> {
    let urls = values::urls(given.get(name).unwrap_or(default)).map_err(Stop::verify)?;
    for (text, url) in &urls {
        if matches!(&url.address, Address::Tcp(host, _) if host.is_empty()) {
            return Err(Stop::verify(format!("unexpected empty host ({text})")));
        }
    }
    Ok(urls.into_iter().map(|(text, _)| text).collect())
}

fn initial_cluster(
    given: &FlagValues,
    name: &str,
    peers: &[String],
    dir: &Path,
) -> Result<Vec<(String, String)>, Stop> {
    let own = || peers.iter().map(|url| (name.to_string(), url.clone())).collect::<Vec<_>>();
    let begun = std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some());
    if let Some(domain) = given.get("discovery-srv").filter(|domain| !domain.is_empty()) {
        if given.get("initial-cluster").is_some_and(|text| !text.is_empty()) {
            return Err(Stop::verify(
                "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery\", \
                        \"discovery-endpoints\" or \"discovery-srv\"",
            ));
        }
        if switch(given, "auto-membership", false) {
            return Err(Stop::verify(
                "--auto-membership needs --initial-cluster instead of --discovery-srv: DNS may omit a member that is \
                 down but has the data",
            ));
        }
        let service = given.get("discovery-srv-name").unwrap_or_default();
        return match discover::members(domain, service, name, peers) {
            // The flag is not needed once the member has data.
            Err(_) if begun => Ok(own()),
            found => found,
        };
    }
    let text = match given.get("initial-cluster").filter(|text| !text.is_empty()) {
        Some(text) => text.to_string(),
        // For a member called `default`, etcd keeps its default URL and ignores the advertised one.
        None if name == "default" => "default=http://localhost:2380".into(),
        None => return Ok(own()),
    };
    let mut members = Vec::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (member, url) = part.split_once('=').unwrap_or((part, ""));
        if url.is_empty() {
            return Err(Stop::verify(format!("empty URL given for \"{member}\"")));
        }
        let url = values::urls(url).map_err(Stop::verify)?.pop().map(|(text, _)| text).unwrap_or_default();
        members.push((member.to_string(), url));
    }
    let names: BTreeSet<&str> = members.iter().map(|(member, _)| member.as_str()).collect();
    // etcd ignores the flag once the member has data.
    if begun {
        return Ok(members);
    }
    if !names.contains(name) {
        return Err(Stop::verify(format!("couldn't find local name {name:?} in the initial cluster configuration")));
    }
    let named: Vec<String> = members.iter().filter(|(member, _)| member == name).map(|(_, url)| url.clone()).collect();
    same_peers(name, &named, peers)?;
    if members.iter().map(|(_, url)| url).collect::<BTreeSet<_>>().len() < members.len() {
        members.sort();
        let all: Vec<_> = members.iter().map(|(member, url)| format!("{member}={url}")).collect();
        return Err(Stop::verify(format!("initial cluster {} has duplicate url", all.join(","))));
    }
    Ok(members)
}

/// The URLs of initial-cluster and initial-advertise-peer-urls must be equal or resolve to the same addresses.
fn same_peers(name: &str, named: &[String], advertised: &[String]) -> Result<(), Stop> {
    let set = |urls: &[String]| urls.iter().cloned().collect::<BTreeSet<_>>();
    let named = set(named);
    let advertised = set(advertised);
    let resolved = |urls: &BTreeSet<String>| urls.iter().map(|url| resolve(url)).collect::<Option<BTreeSet<_>>>();
    if named == advertised || resolved(&named).is_some_and(|all| resolved(&advertised) == Some(all)) {
        return Ok(());
    }
    let list = |urls: Vec<&String>, prefix: &str| {
        urls.into_iter().map(|url| format!("{prefix}{url}")).collect::<Vec<_>>().join(",")
    };
    let missing: Vec<_> = named.difference(&advertised).collect();
    if missing.is_empty() {
        let extra = list(advertised.difference(&named).collect(), &format!("{name}="));
        let whole = list(named.iter().collect(), &format!("{name}="));
        return Err(Stop::verify(format!(
            "--initial-advertise-peer-urls has {extra} but missing from --initial-cluster={whole}"
        )));
    }
    let prefix = format!("{name}=");
    Err(Stop::verify(format!(
        "--initial-cluster has {} but missing from --initial-advertise-peer-urls={}; set the same URLs in both flags: \
         --initial-cluster={}",
        list(missing, &prefix),
        list(advertised.iter().collect(), ""),
        list(advertised.iter().collect(), &prefix),
    )))
}

fn resolve(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let mut addresses: Vec<_> = rest.to_socket_addrs().ok()?.collect();
    addresses.sort_by_key(|address| (address.is_ipv6(), *address));
    Some(format!("{scheme}://{}", addresses.first()?))
}

fn ticks(given: &FlagValues) -> Result<(Duration, Duration), Stop> {
    let heartbeat = number(given, "heartbeat-interval", 100u64);
    let election = number(given, "election-timeout", 1000u64);
    if heartbeat == 0 {
        return Err(Stop::verify("--heartbeat-interval must be >0 (set to 0ms)"));
    }
    if election == 0 {
        return Err(Stop::verify("--election-timeout must be >0 (set to 0ms)"));
    }
    if heartbeat.saturating_mul(5) > election {
        return Err(Stop::verify(format!(
            "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
        )));
    }
    if election > 50_000 {
        return Err(Stop::verify(format!(
            "--election-timeout[{election}ms] is too long, and should be set less than 50000ms"
        )));
    }
    Ok((Duration::from_millis(heartbeat), Duration::from_millis(election)))
}

fn auto_compaction(given: &FlagValues) -> Result<AutoCompaction, Stop> {
    let text = given.get("auto-compaction-retention").unwrap_or("0").trim();
    let text = if text.is_empty() { "0" } else { text };
    let revision = given.get("auto-compaction-mode") == Some("revision");
    let wrong = |why: String| Stop::Verify(format!("error parsing CompactionRetention: {why}"));
    match text.parse::<i64>() {
        Ok(0) => Ok(AutoCompaction::Off),
        Ok(count) if count < 0 => Err(wrong(format!("--auto-compaction-retention={text} is negative"))),
        Ok(count) if revision => Ok(AutoCompaction::Revision(count)),
        Ok(hours) => Ok(AutoCompaction::Periodic(Duration::from_secs((hours as u64).saturating_mul(3600)))),
        Err(_) => match values::duration(text).map_err(|error| wrong(error.to_string()))? {
            Duration::ZERO => Ok(AutoCompaction::Off),
            // etcd takes its nanoseconds for a number of revisions, which no store reaches
            _ if revision => Ok(AutoCompaction::Off),
            time => Ok(AutoCompaction::Periodic(time)),
        },
    }
}

fn max_request_bytes(given: &FlagValues, default: usize) -> Result<usize, Stop> {
    /// A larger request would exceed the maximum size of a log record.
    const MOST: usize = 512 << 20;
    match number(given, "max-request-bytes", default) {
        0 => Err(Stop::verify(format!(
            "--max-request-bytes=0 would refuse every write; omit it for the default of {default}"
        ))),
        bytes if bytes > MOST => Err(Stop::verify(format!("--max-request-bytes={bytes} is more than {MOST}"))),
        bytes => Ok(bytes),
    }
}

/// etcd starts on any number. A member that joins by itself is a learner first.
fn max_learners(given: &FlagValues) -> Result<usize, Stop> {
    match number(given, "max-learners", 1usize) {
        0 if switch(given, "auto-membership", false) => {
            Err(Stop::verify("--auto-membership needs --max-learners=1 or more"))
        }
        most => Ok(most.min(LEARNERS_MAX)),
    }
}

pub(super) fn number<N: std::str::FromStr>(given: &FlagValues, name: &str, default: N) -> N {
    given.get(name).and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn given_time(given: &FlagValues, name: &str) -> Option<Duration> {
    given.get(name).and_then(|text| values::duration(text).ok())
}

fn time(given: &FlagValues, name: &str, default: Duration) -> Duration {
    given_time(given, name).unwrap_or(default)
}

fn positive(given: &FlagValues, name: &str, default: Duration) -> Result<Duration, Stop> {
    match time(given, name, default) {
        Duration::ZERO => Err(Stop::verify(format!("--{name} must be >0 (set to 0s)"))),
        time => Ok(time),
    }
}

pub(super) fn switch(given: &FlagValues, name: &str, default: bool) -> bool {
    given.get(name).and_then(values::boolean).unwrap_or(default)
}

pub(super) fn path(given: &FlagValues, name: &str) -> Option<PathBuf> {
    given.get(name).filter(|path| !path.is_empty()).map(PathBuf::from)
}

fn list(given: &FlagValues, name: &str) -> Vec<String> {
    eyrie_text::list(given.get(name).unwrap_or("*"))
}
