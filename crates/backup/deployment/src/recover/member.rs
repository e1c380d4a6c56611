//! Reads the settings of a member from its command line and its environment.

use std::collections::{BTreeMap, BTreeSet};

use super::task::{Member, StoreFormat};
use crate::{Error, Result};

/// etcd's default, which is also that of the etcd inside Milvus.
const DEFAULT_PEER_URL: &str = "http://localhost:2380";
/// The data directory of Eyrie's image, if none is named.
const EYRIE_DATA_DIR: &str = "/etcd-data";
/// The data directory of Bitnami's, whose start script supplies it.
const BITNAMI_DATA_DIR: &str = "/bitnami/etcd/data";

/// How a member is started.
pub(crate) struct StoreProcess {
    pub(crate) image: String,
    pub(crate) command: Vec<String>,
    pub(crate) variables: BTreeMap<String, String>,
}

impl StoreProcess {
    /// The server, judged by the image and by settings that only Eyrie has.
    pub(crate) fn format(&self, agent_image: &str) -> StoreFormat {
        let name = self.image.rsplit('/').next().unwrap_or_default();
        let has_own_setting = ["auto-membership", "adopt-data"].into_iter().any(|name| self.setting(name).is_some());
        let is_eyrie = self.image == agent_image || name.contains("eyrie") || has_own_setting;
        if is_eyrie { StoreFormat::Eyrie } else { StoreFormat::Etcd }
    }

    /// The member, or why its settings are not known.
    pub(crate) fn member(&self, format: StoreFormat) -> Result<Member> {
        if let Some(name) = ["config-file", "wal-dir"].into_iter().find(|name| self.setting(name).is_some()) {
            return Err(Error::unsupported(format!("etcd's members use --{name}")));
        }

        let name = self.setting("name").unwrap_or_else(|| "default".to_owned());
        let listed: Vec<String> = self.listed().into_iter().filter(|(of, _)| *of == name).map(|(_, url)| url).collect();
        let peer_urls = match self.setting("initial-advertise-peer-urls") {
            Some(urls) => urls,
            None if listed.is_empty() => DEFAULT_PEER_URL.to_owned(),
            None => listed.join(","),
        };
        let default_dir = match format {
            StoreFormat::Eyrie => Some(EYRIE_DATA_DIR.to_owned()),
            StoreFormat::Etcd => self.is_of_bitnami().then(|| BITNAMI_DATA_DIR.to_owned()),
        };
        let data_dir = self.setting("data-dir").or(default_dir).filter(|path| path.starts_with('/'));
        let data_dir = data_dir
            .ok_or_else(|| Error::unsupported("the settings of etcd's members have no absolute data directory"))?;

        if [&name, &peer_urls, &data_dir].iter().any(|value| value.contains(['$', '`', '"', '\''])) {
            return Err(Error::unsupported("a script computes the names or addresses of etcd's members"));
        }
        Ok(Member { name, peer_urls, data_dir })
    }

    /// The number of members in `--initial-cluster`.
    pub(crate) fn listed_count(&self) -> usize {
        self.listed().into_iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len()
    }

    /// Milvus's own image of etcd is made from Bitnami's. A command that starts etcd itself bypasses their script.
    fn is_of_bitnami(&self) -> bool {
        let has_name = ["bitnami", "milvusdb/etcd"].iter().any(|name| self.image.contains(name));
        let words = || self.command.iter().flat_map(|word| word.split_whitespace());
        let has_script = words().any(|word| word.starts_with("/opt/bitnami/scripts/"));
        (has_name || has_script) && !words().any(|word| word == "etcd" || word.ends_with("/bin/etcd"))
    }

    fn listed(&self) -> Vec<(String, String)> {
        let entries = eyrie_text::list(&self.setting("initial-cluster").unwrap_or_default());
        entries.iter().filter_map(|entry| entry.split_once('=')).map(|(name, url)| (name.into(), url.into())).collect()
    }

    /// The value of a flag, or else of its variable. The command may be a line for a shell.
    fn setting(&self, name: &str) -> Option<String> {
        let words: Vec<&str> = self.command.iter().flat_map(|word| word.split_whitespace()).collect();
        let of_flag = words.iter().enumerate().rev().find_map(|(at, word)| {
            match word.strip_prefix('-')?.trim_start_matches('-').strip_prefix(name)? {
                "" => Some(words.get(at + 1).copied().unwrap_or("true")),
                rest => rest.strip_prefix('='),
            }
        });
        let variable = format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
        of_flag
            .or(self.variables.get(&variable).map(String::as_str))
            .filter(|value| !value.is_empty())
            .map(str::to_owned)
    }
}

impl Member {
    /// The etcd inside Milvus.
    pub(crate) fn embedded(data_dir: &str) -> Self {
        Self { name: "default".to_owned(), peer_urls: DEFAULT_PEER_URL.to_owned(), data_dir: data_dir.to_owned() }
    }
}

/// The value of `--initial-cluster` for these members, or why they cannot form a cluster.
pub(crate) fn cluster_of(members: &[Member]) -> Result<String> {
    let names: BTreeSet<&str> = members.iter().map(|member| member.name.as_str()).collect();
    let urls: BTreeSet<&str> = members.iter().map(|member| member.peer_urls.as_str()).collect();
    if names.len() != members.len() || urls.len() != members.len() {
        return Err(Error::unsupported("the settings of etcd's members do not show a name and a peer URL for each"));
    }

    let entries =
        members.iter().flat_map(|member| member.peer_urls.split(',').map(move |url| format!("{}={url}", member.name)));
    Ok(entries.collect::<Vec<_>>().join(","))
}
