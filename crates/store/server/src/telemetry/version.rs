//! The version of etcd that this server reports, with which it is compatible.

use crate::config::EtcdRelease;

/// The etcd version that is reported by default.
pub const VERSION: &str = EtcdRelease::DEFAULT.version();

/// The page `/version`, such as `{"etcdserver":"3.5.36","etcdcluster":"3.5.0"}`. Since 3.6, it also has the storage
/// version, which follows the cluster version. `cluster` is `None` before it is decided.
pub(crate) fn page(release: EtcdRelease, cluster: Option<&str>) -> String {
    let server = release.version();
    let decided = cluster.unwrap_or("not_decided");
    let storage = match release {
        EtcdRelease::V3_5 => String::new(),
        EtcdRelease::V3_6 | EtcdRelease::V3_7 => format!(",\"storage\":\"{}\"", cluster.unwrap_or("unknown")),
    };
    format!("{{\"etcdserver\":\"{server}\",\"etcdcluster\":\"{decided}\"{storage}}}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_storage_version_is_shown_since_3_6() {
        let pages = [
            (EtcdRelease::V3_5, Some("3.5.0"), r#"{"etcdserver":"3.5.36","etcdcluster":"3.5.0"}"#),
            (EtcdRelease::V3_5, None, r#"{"etcdserver":"3.5.36","etcdcluster":"not_decided"}"#),
            (EtcdRelease::V3_6, Some("3.6.0"), r#"{"etcdserver":"3.6.17","etcdcluster":"3.6.0","storage":"3.6.0"}"#),
            (EtcdRelease::V3_7, None, r#"{"etcdserver":"3.7.4","etcdcluster":"not_decided","storage":"unknown"}"#),
        ];
        for (release, cluster, expected) in pages {
            assert_eq!(page(release, cluster), expected);
        }
    }
}
