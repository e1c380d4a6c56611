//! Tells the agents of one machine apart.

use eyrie_archive::config::Config;
use ring::digest::{SHA256, digest};

/// The length of an ID, before it is written in hexadecimal.
const ID_BYTES: usize = 8;

/// A hash of the addresses of the source and the archive; `backup_id` in `/status`. Other settings do not change it.
///
/// `init` compares the ID of a running agent of any release with its own, so the calculation must stay the same.
pub fn identify_backup(config: &Config) -> String {
    let root = config.milvus.as_ref().and_then(|milvus| milvus.root.as_deref());
    let addresses = serde_json::json!([config.source.endpoints, root, config.archive.url, config.archive.endpoint]);
    eyrie_basics::hex(&digest(&SHA256, addresses.to_string().as_bytes()).as_ref()[..ID_BYTES])
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "source: {endpoints: [etcd]}\nmilvus: {root: by-dev, bucket: 'memory:'}\n\
                          archive: {url: s3://backups, endpoint: 'http://minio'}\n";

    #[test]
    fn every_release_calculates_the_same_id() {
        assert_eq!(identify_backup(&Config::parse(CONFIG).unwrap()), "c9576191b942a255");
    }

    #[test]
    fn only_the_addresses_change_the_id() {
        let identify = |text: &str| identify_backup(&Config::parse(text).unwrap());
        assert_eq!(identify(&format!("{CONFIG}append-only: true")), identify(CONFIG));

        for address in ["etcd", "by-dev", "backups", "minio"] {
            assert_ne!(identify(&CONFIG.replace(address, "other")), identify(CONFIG), "{address}");
        }
    }
}
