//! The members of a restored cluster: names, peer URLs, and ids computed as in etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::net::ToSocketAddrs;

use eyrie_ctl::peer_urls::{self, UrlError};
use eyrie_server::bootstrap_ids;
use eyrie_state::{ClusterId, Member, MemberId};

/// The initial members of a cluster, and which of them is this one.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    pub(crate) cluster: ClusterId,
    pub(crate) me: MemberId,
    /// Ordered by id.
    pub(crate) members: Vec<Member>,
}

/// Why the flags do not describe a cluster with this member. The messages are etcd's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BootstrapError {
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    UnknownName(String),
    #[error("{0}")]
    UrlMismatch(String),
    #[error("initial cluster {0} has duplicate url")]
    DuplicateUrl(String),
}

impl Bootstrap {
    /// Parses and checks the four flags. Errors are etcd's.
    pub(crate) fn new(name: &str, cluster: &str, advertised: &str, token: &str) -> Result<Self, BootstrapError> {
        let listed = eyrie_text::list(advertised);
        // etcd reports an empty list as an empty URL.
        let nothing = [String::new()];
        let advertised = peer_urls::parse(if listed.is_empty() { &nothing } else { &listed })?;
        let by_name = parse_cluster(cluster)?;
        let Some(mine) = by_name.get(name) else {
            return Err(BootstrapError::UnknownName(name.into()));
        };
        same_urls(name, mine, &advertised).map_err(BootstrapError::UrlMismatch)?;
        let pairs: Vec<(String, String)> =
            by_name.iter().flat_map(|(name, urls)| urls.iter().map(move |url| (name.clone(), url.clone()))).collect();
        if pairs.iter().map(|(_, url)| url).collect::<BTreeSet<_>>().len() != pairs.len() {
            let all: Vec<String> = pairs.iter().map(|(name, url)| format!("{name}={url}")).collect();
            return Err(BootstrapError::DuplicateUrl(all.join(",")));
        }
        let mut members = bootstrap_ids::initial_members(&pairs, token);
        members.sort_by_key(|member| member.id);
        let cluster = bootstrap_ids::cluster_id(members.iter().map(|member| member.id));
        Ok(Self { cluster, me: bootstrap_ids::initial_member_id(mine, token), members })
    }
}

/// Parses `name=url,name=url` to the sorted URLs of each name.
pub(crate) fn parse_cluster(text: &str) -> Result<BTreeMap<String, Vec<String>>, UrlError> {
    let mut by_name: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for part in eyrie_text::list(text) {
        let (name, url) = part.split_once('=').unwrap_or((&part, ""));
        by_name.entry(name.to_owned()).or_default().push(url.to_owned());
    }
    by_name.into_iter().map(|(name, urls)| Ok((name, peer_urls::parse(&urls)?))).collect()
}

/// The advertised URLs must equal those in the cluster's list, by text or by address.
fn same_urls(name: &str, listed: &[String], advertised: &[String]) -> Result<(), String> {
    let addresses = |urls: &[String]| -> Vec<String> {
        let mut resolved: Vec<String> = urls.iter().map(|url| resolve(url)).collect();
        resolved.sort();
        resolved
    };
    if listed == advertised || (listed.len() == advertised.len() && addresses(listed) == addresses(advertised)) {
        return Ok(());
    }
    let cause = if listed.len() == advertised.len() {
        let pair = advertised.iter().zip(listed).find(|(a, b)| resolve(a) != resolve(b));
        pair.map_or_else(String::new, |(a, b)| {
            format!("{:?}(resolved from {a:?}) != {:?}(resolved from {b:?})", resolve(a), resolve(b))
        })
    } else {
        format!("len({}) != len({})", go_list(advertised), go_list(listed))
    };
    let missing: Vec<String> =
        listed.iter().filter(|url| !advertised.contains(url)).map(|url| format!("{name}={url}")).collect();
    if !missing.is_empty() {
        return Err(format!(
            "--initial-cluster has {} but missing from --initial-advertise-peer-urls={} ({cause})",
            missing.join(","),
            advertised.join(",")
        ));
    }
    let missing: Vec<&str> = advertised.iter().filter(|url| !listed.contains(url)).map(String::as_str).collect();
    let mine: Vec<String> = advertised.iter().map(|url| format!("{name}={url}")).collect();
    Err(format!(
        "--initial-advertise-peer-urls has {} but missing from --initial-cluster={}",
        missing.join(","),
        mine.join(",")
    ))
}

/// Replaces the host by its IP address. Keeps the URL if it has no address, or if the host is `localhost`.
fn resolve(url: &str) -> String {
    let Some((scheme, host)) = url.split_once("://") else { return url.to_owned() };
    if host.starts_with("localhost:") {
        return url.to_owned();
    }
    match host.to_socket_addrs().ok().and_then(|mut found| found.next()) {
        Some(address) => format!("{scheme}://{address}"),
        None => url.to_owned(),
    }
}

fn go_list(texts: &[String]) -> String {
    format!("[{}]", texts.iter().map(|text| format!("{text:?}")).collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_those_of_upstream() {
        let url = "http://localhost:2380";
        let one = Bootstrap::new("default", &format!("default={url}"), url, "etcd-cluster").unwrap();
        assert_eq!((one.me.0, one.cluster.0), (0x8e9e_05c5_2164_694d, 0xcdf8_1819_4e3a_8c32));
        let two = "default=http://localhost:2380,default=http://127.0.0.1:2381";
        let two =
            Bootstrap::new("default", two, "http://localhost:2380,http://127.0.0.1:2381", "etcd-cluster").unwrap();
        assert_eq!((two.me.0, two.cluster.0), (0xf475_9bd4_30c3_4fe2, 0xc3cf_aa14_f0cf_70f3));
    }

    #[test]
    fn wrong_clusters_are_refused_in_upstreams_words() {
        let refuse = |cluster: &str, advertised: &str| {
            Bootstrap::new("default", cluster, advertised, "t").unwrap_err().to_string()
        };
        let here = "http://localhost:2380";
        assert_eq!(refuse("default", here), "URL scheme must be http, https, unix, or unixs: ");
        assert_eq!(refuse("", here), "couldn't find local name \"default\" in the initial cluster configuration");
        assert_eq!(refuse("a=b=c", here), "URL scheme must be http, https, unix, or unixs: b=c");
        assert_eq!(
            refuse("default=http://localhost", here),
            "URL address does not have the form \"host:port\": http://localhost"
        );
        assert_eq!(
            refuse("default=http://localhost:1/abc", here),
            "URL must not contain a path: http://localhost:1/abc"
        );
        assert_eq!(
            refuse("default=http://localhost:2380", "http://1.1.1.1:1"),
            "--initial-cluster has default=http://localhost:2380 but missing from \
             --initial-advertise-peer-urls=http://1.1.1.1:1 (\"http://1.1.1.1:1\"(resolved from \"http://1.1.1.1:1\") != \
             \"http://localhost:2380\"(resolved from \"http://localhost:2380\"))"
        );
        assert_eq!(
            refuse("default=http://localhost:2380,b=http://localhost:2380", here),
            "initial cluster b=http://localhost:2380,default=http://localhost:2380 has duplicate url"
        );
    }
}
