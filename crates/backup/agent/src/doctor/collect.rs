//! Queries the members and inspects this machine. Read-only; a member that does not respond is an observation too.

use futures::future::join_all;
use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use eyrie_api::client::{Address, CallError, Client, Config, Deadline, Page, Repeat, page, read_certificate};
use eyrie_api::etcdserverpb::alarm_request::AlarmAction;
use eyrie_api::etcdserverpb::{AlarmRequest, AlarmType, Member, MemberListRequest, StatusRequest};
use eyrie_archive::config::{Config as BackupConfig, SourceSection};
use eyrie_basics::UnixMillis;
use eyrie_text::shell_word;
use tokio::task::JoinSet;
use tokio::time::Instant;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::milvus;
use super::model::{ClientFlags, Listed, Local, MemberStatus, Metrics, Observations, ObservedMember, StatusError};

/// Timeout of a request.
const LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of members to query.
const MEMBERS_MAX: usize = 32;

/// Which members are inspected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Members {
    /// The members at the configured endpoints.
    Given,
    /// The members in the cluster's member list.
    Listed,
    /// Like `Listed`, but only if the endpoints leave some out: listed addresses may not be reachable from here.
    ListedIfMore,
}

/// Inspects members. With the `root` of a Milvus, also that, this machine and the certificates between members.
pub(super) async fn observe(mut config: Config, which: Members, root: Option<&str>) -> Observations {
    let mut seen = Observations { now_secs: UnixMillis::now().0 / 1000, ..Observations::default() };
    seen.machine = (std::thread::available_parallelism().map_or(0, usize::from), memory_bytes());
    let response = match Client::new(config.clone()).await {
        Ok(client) => first_response(&client).await,
        Err(_) => None,
    };
    let (client, listed) = response.unzip();
    let urls: Vec<String> = listed.iter().flatten().filter_map(|member| member.client_ur_ls.first().cloned()).collect();
    let all = which == Members::Listed || (which == Members::ListedIfMore && urls.len() > config.endpoints.len());
    if all && !urls.is_empty() {
        config.endpoints = urls.into_iter().map(Address::new).collect();
    }
    config.endpoints.truncate(MEMBERS_MAX);
    seen.here = root.map(|_| stores_here(&config.endpoints)).unwrap_or_default();
    seen.listed = listed.iter().flatten().map(as_listed).collect();
    let of_cluster = async {
        match (&client, root) {
            (Some(client), None) => (alarms(client, &config).await, None, None),
            (Some(client), Some(root)) => {
                tokio::join!(alarms(client, &config), milvus::size(client, root), milvus::metadata(client, root))
            }
            (None, _) => (None, None, None),
        }
    };
    let active_alarms;
    ((active_alarms, seen.milvus, seen.metadata), seen.members) = tokio::join!(of_cluster, members(&config));
    if root.is_some() {
        seen.peer_certificates = read_peer_certificates(&seen.listed).await;
    }
    seen.are_alarms_unknown = active_alarms.is_none();
    seen.alarms = active_alarms.unwrap_or_default();
    seen
}

/// The flags of a command that reaches the source of a backup.
pub(super) fn source_flags(source: &SourceSection) -> ClientFlags {
    let files = [("cacert", &source.ca_file), ("cert", &source.cert_file), ("key", &source.key_file)];
    let files = files.into_iter().filter_map(|(flag, path)| {
        let path = std::path::absolute(path.as_ref()?).ok()?;
        Some(format!("--{flag}={}", shell_word(path.as_os_str().as_encoded_bytes())))
    });
    let insecure = source.insecure_skip_verify.then(|| "--insecure-skip-tls-verify".to_owned());
    let user = source.user.as_ref().map(|name| format!("--user={}", shell_word(name)));
    ClientFlags { flags: files.chain(insecure).chain(user).collect(), has_endpoints_variable: false }
}

/// The flags of this command that a proposed one must repeat. Variables apply to that one, too.
pub(super) fn typed_flags(backup: Option<&BackupConfig>, config: &Config) -> ClientFlags {
    let words: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let has_endpoints_variable = std::env::var_os("ETCDCTL_ENDPOINTS").is_some();
    if let Some(backup) = backup {
        return ClientFlags { has_endpoints_variable, ..source_flags(&backup.source) };
    }

    let files = ["cacert", "cert", "key"]
        .into_iter()
        .filter_map(|flag| Some(format!("--{flag}={}", shell_word(value_of(&words, flag)?))));
    let insecure = words.iter().find(|word| *word == "--insecure-skip-tls-verify").cloned();
    let user = value_of(&words, "user").and(config.user.as_ref());
    let user = user.map(|user| format!("--user={}", shell_word(&user.name)));
    ClientFlags { flags: files.chain(insecure).chain(user).collect(), has_endpoints_variable }
}

/// Queries all members concurrently and returns them in the same order.
async fn members(config: &Config) -> Vec<ObservedMember> {
    let mut asked = JoinSet::new();
    for (place, endpoint) in config.endpoints.iter().enumerate() {
        let config = Config { endpoints: vec![endpoint.clone()], ..config.clone() };
        asked.spawn(async move { (place, member(config).await) });
    }
    let mut members = asked.join_all().await;
    members.sort_by_key(|(place, _)| *place);
    members.into_iter().map(|(_, member)| member).collect()
}

/// A member logs each such connection as rejected, so the agent's frequent checks make none.
async fn read_peer_certificates(listed: &[Listed]) -> Vec<(String, i64)> {
    let urls = listed.iter().take(MEMBERS_MAX).flat_map(|member| &member.peer_urls);
    let read = async |url: &String| Some((url.clone(), ends(&read_certificate(&Address::new(url), LIMIT).await?)?));
    join_all(urls.filter(|url| Address::new(*url).is_secure()).map(read)).await.into_iter().flatten().collect()
}

pub(super) fn deadline() -> Deadline {
    Some(Instant::now() + LIMIT)
}

/// The member list from the endpoint that responds first, with a client for it. Other endpoints may hang without
/// delaying it.
async fn first_response(client: &Client) -> Option<(Client, Vec<Member>)> {
    let mut asked = JoinSet::new();
    for endpoint in client.endpoints() {
        let one = client.to_endpoint(endpoint.clone());
        asked.spawn(async move {
            let listed = one.call(deadline(), Repeat::Read, MemberListRequest { linearizable: false }).await.ok()?;
            Some((one, listed.members))
        });
    }
    while let Some(response) = asked.join_next().await {
        if let Ok(Some(response)) = response {
            return Some(response);
        }
    }
    None
}

fn as_listed(member: &Member) -> Listed {
    let url = member.peer_ur_ls.first().map(Address::new);
    let host = url.as_ref().and_then(|url| url.host_port().ok()).map(|(host, _)| host.to_owned());
    Listed {
        member: member.id,
        name: if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() },
        host: host.unwrap_or_default(),
        peer_urls: member.peer_ur_ls.clone(),
        client_urls: member.client_ur_ls.clone(),
        has_started: !member.client_ur_ls.is_empty(),
        learner: member.is_learner,
    }
}

/// The active alarms: member id and type. A member that is cut off cannot tell them, so two others are asked too.
async fn alarms(first: &Client, config: &Config) -> Option<Vec<(u64, String)>> {
    let request = AlarmRequest { action: AlarmAction::Get.into(), member_id: 0, alarm: AlarmType::None.into() };
    let ask_other = async |from_end: usize| {
        let endpoint = config.endpoints.iter().skip(1).nth_back(from_end)?;
        let client = Client::new(Config { endpoints: vec![endpoint.clone()], ..config.clone() }).await.ok()?;
        client.call(deadline(), Repeat::Read, request).await.ok()
    };
    let answers = tokio::join!(first.call(deadline(), Repeat::Read, request), ask_other(0), ask_other(1));
    let answer = answers.0.ok().or(answers.1).or(answers.2)?;

    let kind = |alarm| AlarmType::try_from(alarm).map_or("UNKNOWN", |alarm| alarm.as_str_name()).to_owned();
    Some(answer.alarms.into_iter().map(|alarm| (alarm.member_id, kind(alarm.alarm))).collect())
}

async fn member(config: Config) -> ObservedMember {
    let endpoint = config.endpoints[0].clone();
    let tls = config.tls.clone();
    let local = is_local(&endpoint);
    let (status, got) = tokio::join!(status(config), page(&endpoint, &tls, "/metrics", LIMIT));
    let received_secs = UnixMillis::now().0 as f64 / 1000.0;
    // Without a leader it would only say that.
    let has_leader = status.as_ref().is_ok_and(|status| status.leader != 0);
    let health = if has_leader { page(&endpoint, &tls, "/health", LIMIT).await.ok() } else { None };
    // If the handshake fails, the certificate is unknown: an expired one of etcd then appears only as `no-answer`.
    let certificate = got.as_ref().ok().and_then(|page| page.certificate.clone());
    let date = got.as_ref().ok().and_then(|page| page.date.as_deref()).and_then(UnixMillis::from_http_date);
    let date = date.map(|date| date.0 / 1000);
    ObservedMember {
        endpoint: endpoint.typed().to_owned(),
        local,
        encrypted: certificate.is_some() || endpoint.is_secure(),
        status,
        write_trouble: health.and_then(|page| write_trouble(&page.body)),
        // The date has a resolution of one second, so its middle is the best estimate.
        clock_ahead_secs: date.map(|secs| secs as f64 + 0.5 - received_secs),
        certificate_ends: certificate.as_deref().and_then(ends),
        metrics: got.map_err(|why| why.plain_cause()).and_then(metrics),
    }
}

/// The error of a failed call without gRPC's prefix.
fn plain(error: &CallError) -> StatusError {
    match error {
        CallError::Deadline(None) => StatusError::NoResponse(format!("no response within {} seconds", LIMIT.as_secs())),
        CallError::Deadline(Some(problem)) | CallError::Broken(problem) => {
            StatusError::NoResponse(problem.plain.clone())
        }
        CallError::Status(_) | CallError::Local(_) => error.message().into(),
    }
}

async fn status(config: Config) -> Result<MemberStatus, StatusError> {
    let client = Client::new(config).await.map_err(|error| plain(&error))?;
    // The first request includes the time to connect; the second measures the latency of the member.
    client.call(deadline(), Repeat::Read, StatusRequest {}).await.map_err(|error| plain(&error))?;
    let begun = Instant::now();
    let reply = client.call(deadline(), Repeat::Read, StatusRequest {}).await.map_err(|error| plain(&error))?;

    let header = reply.header.unwrap_or_default();
    Ok(MemberStatus {
        took: begun.elapsed(),
        member: header.member_id,
        leader: reply.leader,
        version: reply.version,
        db_bytes: reply.db_size,
        db_used_bytes: reply.db_size_in_use,
        revision: header.revision,
        raft_index: reply.raft_index,
        applied_index: reply.raft_applied_index,
        has_rival: reply.errors.iter().any(|error| error.contains("another store runs")),
        learner: reply.is_learner,
    })
}

/// The reason on a health page, if no other finding has it.
fn write_trouble(page: &str) -> Option<String> {
    let page: serde_json::Value = serde_json::from_str(page).ok()?;
    let is_own = |reason: &&str| {
        ["DISK FULL", "DATA CORRUPT", "WRITE ERROR", "RANGE ERROR"].iter().any(|own| reason.starts_with(own))
    };
    page["reason"].as_str().filter(is_own).map(str::to_owned)
}

fn metrics(page: Page) -> Result<Metrics, String> {
    if page.status != 200 {
        return Err(format!("HTTP status {}", page.status));
    }
    Ok(Metrics::read(&page.body))
}

fn is_local(endpoint: &Address) -> bool {
    if endpoint.is_unix() {
        return true;
    }
    let Ok((host, port)) = endpoint.host_port() else { return false };
    match host.parse::<IpAddr>() {
        Ok(address) => address.is_loopback(),
        Err(_) => (host, port).to_socket_addrs().is_ok_and(|mut found| found.all(|found| found.ip().is_loopback())),
    }
}

/// Expiry of a certificate in Unix seconds.
fn ends(certificate: &[u8]) -> Option<i64> {
    X509Certificate::from_der(certificate).ok().map(|(_, parsed)| parsed.validity().not_after.timestamp())
}

/// The servers behind these endpoints that run on this machine, found by the command lines of its processes.
fn stores_here(endpoints: &[Address]) -> Vec<Local> {
    let local = endpoints.iter().filter(|endpoint| is_local(endpoint));
    let ports: Vec<u16> = local.filter_map(|endpoint| endpoint.host_port().ok()).map(|(_, port)| port).collect();
    let mut known = BTreeSet::new();
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let words: Vec<String> =
            line.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).into_owned()).collect();
        let Some(dir) = data_dir(&words) else { continue };
        if !ports.iter().any(|port| names_port(&words, *port)) {
            continue;
        }
        // The path as the process sees it, which may run in a container.
        let within = entry.path().join("root").join(dir.trim_start_matches('/'));
        let here = if Path::new(&dir).is_absolute() { within } else { entry.path().join("cwd").join(&dir) };
        let Ok(meta) = std::fs::metadata(here) else { continue };
        if known.insert((meta.dev(), meta.ino())) {
            found.push(Local { data_dir: dir, device: meta.dev() });
        }
    }
    found.sort_by(|a: &Local, b| a.data_dir.cmp(&b.data_dir));
    found
}

/// The data directory in a server's command line.
/// A server that gets its directory from a variable or a file is missed, and so is the disk that it shares.
fn data_dir(words: &[String]) -> Option<String> {
    let name = words.first()?.rsplit('/').next()?;
    if name != "etcd" && !(name == "eyrie" && words.get(1).is_some_and(|word| word == "serve")) {
        return None;
    }
    value_of(words, "data-dir")
}

/// Whether a server with this command line listens for clients on this port.
fn names_port(words: &[String], port: u16) -> bool {
    let urls = value_of(words, "listen-client-urls").unwrap_or_else(|| "http://localhost:2379".into());
    urls.split(',').any(|url| Address::new(url.trim()).host_port().is_ok_and(|(_, named)| named == port))
}

/// The value of a flag in a command line: `--name value` or `--name=value`, with one or two dashes.
fn value_of(words: &[String], flag: &str) -> Option<String> {
    words.iter().enumerate().find_map(|(at, word)| {
        let rest = word.trim_start_matches('-').strip_prefix(flag)?;
        if !word.starts_with('-') {
            return None;
        }
        match rest.strip_prefix('=') {
            Some(value) => Some(value.to_owned()),
            None if rest.is_empty() => words.get(at + 1).cloned(),
            None => None,
        }
    })
}

fn memory_bytes() -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = text.lines().find(|line| line.starts_with("MemTotal:")).unwrap_or_default();
    line.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).unwrap_or_default() << 10
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_of_stores_are_known() {
        let dir = |line: &str| data_dir(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(dir("/usr/bin/etcd --data-dir=/a"), Some("/a".into()));
        assert_eq!(dir("eyrie serve -data-dir /b --name x"), Some("/b".into()));
        assert_eq!(dir("eyrie ctl --data-dir /b"), None);
        assert_eq!(dir("vi --data-dir /b"), None);
        let listens = |line: &str, port| names_port(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), port);
        assert!(listens("etcd --data-dir /a", 2379));
        assert!(listens("etcd --listen-client-urls=http://a:1,http://b:2379", 2379));
        assert!(!listens("etcd --listen-client-urls http://a:23790 --data-dir /a", 2379));
    }
}
