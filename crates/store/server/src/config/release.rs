//! The etcd release that a member reports, and what depends on it.

use std::str::FromStr;

use eyrie_disk::storage_version::StorageVersion;
use tonic::Code;

/// The etcd release that a member reports to its clients. Some responses depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EtcdRelease {
    /// etcd 3.5.
    V3_5,
    /// etcd 3.6.
    V3_6,
    /// etcd 3.7.
    V3_7,
}

impl EtcdRelease {
    /// The release that is reported by default.
    pub const DEFAULT: Self = Self::V3_7;

    /// The complete version, such as `3.7.4`.
    pub const fn version(self) -> &'static str {
        match self {
            Self::V3_5 => "3.5.36",
            Self::V3_6 => "3.6.17",
            Self::V3_7 => "3.7.4",
        }
    }

    /// The minor release, such as `3.7`, which members compare.
    pub const fn minor(self) -> StorageVersion {
        match self {
            Self::V3_5 => StorageVersion::new(3, 5),
            Self::V3_6 => StorageVersion::new(3, 6),
            Self::V3_7 => StorageVersion::new(3, 7),
        }
    }

    /// The code of refusals that depend on the state of the cluster, such as those of a learner.
    pub(crate) const fn precondition_code(self) -> Code {
        match self {
            Self::V3_5 => Code::Unavailable,
            Self::V3_6 | Self::V3_7 => Code::FailedPrecondition,
        }
    }
}

impl FromStr for EtcdRelease {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "3.5" => Ok(Self::V3_5),
            "3.6" => Ok(Self::V3_6),
            "3.7" => Ok(Self::V3_7),
            other => Err(format!("`{other}` is not 3.5, 3.6 or 3.7")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_belongs_to_its_minor_release() {
        for release in [EtcdRelease::V3_5, EtcdRelease::V3_6, EtcdRelease::V3_7] {
            assert_eq!(release.version().parse(), Ok(release.minor()));
            assert_eq!(release.minor().to_string().parse(), Ok(release));
        }
    }
}
