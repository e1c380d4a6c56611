//! Release lines of Milvus, such as 2.6 and 3.0, and the faults that only some of their patch releases have.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use crate::{Error, ErrorKind, Layout};

/// A release line: major and minor version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u32,
    minor: u32,
}

/// The release that a user names, with its patch version if that is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamedRelease {
    /// Major and minor version.
    pub line: Release,
    patch: Option<u32>,
}

/// A fault of Milvus that a restore must allow for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseFault {
    /// A streaming node gives up a flush that it begins before its assignment is recorded.
    SkipsFirstFlush,
    /// The release's topics are in `public/default`, whatever `pulsar.tenant` and `pulsar.namespace` say.
    IgnoresPulsarNamespace,
    /// A loaded segment ignores deletes that are older than one that it has. Milvus compacts the deletes of upserts
    /// and other deletes at different times, and a load between the two compactions meets this fault.
    IgnoresOlderDeletes,
    /// At its start, it merges readers of one topic that have passed on nothing yet, and skips what lies between them.
    MergesNewReaders,
    /// With local storage, it keeps some files [in a subfolder](crate::local_storage).
    NestsLocalFiles,
    /// With local storage, it looks for text indexes and JSON statistics below `minio.rootPath`, and fails the load.
    /// Setting that path to the value of `localStorage.path` avoided the fault in a development build, but also moves
    /// the folder of a local Woodpecker.
    MissesLocalStatistics,
    /// The release's Woodpecker reads only files of version 5, and only keys at the top level.
    HasEarlyWoodpecker,
    /// The release reads its settings only from `milvus.yaml`, not from `user.yaml`.
    IgnoresUserFile,
    /// Where Milvus generates primary keys, an upsert gives an existing row a new one.
    UpsertChangesKeys,
    /// While it restores a snapshot, it can compact the L0 segments before the rows are there. Deleted rows then return.
    LosesSnapshotDeletes,
}

/// Major, minor and patch version.
type Version = (u32, u32, u32);

impl Release {
    pub(crate) const V2_2: Release = Release::new(2, 2);
    pub(crate) const V2_3: Release = Release::new(2, 3);
    pub(crate) const V2_4: Release = Release::new(2, 4);
    pub(crate) const V2_5: Release = Release::new(2, 5);
    /// From this line on, queries hide expired rows.
    pub const V2_6: Release = Release::new(2, 6);
    pub(crate) const V3_0: Release = Release::new(3, 0);

    /// The supported range of releases, for messages.
    pub const KNOWN: &str = "2.2 to 3.0";

    const fn new(major: u32, minor: u32) -> Release {
        Release { major, minor }
    }
}

/// Parses `2.6`, `2.6.20`, `v3.0.1` and `3.0.0-beta`.
impl FromStr for Release {
    type Err = Error;

    fn from_str(text: &str) -> Result<Release, Error> {
        let mut numbers = text.strip_prefix('v').unwrap_or(text).split(['.', '-']).map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => Ok(Release { major, minor }),
            _ => Err(Error::new(
                ErrorKind::Release,
                format!("`{}` is not a valid Milvus version: use the form 2.6 or 2.6.20", text.escape_debug()),
            )),
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

impl NamedRelease {
    /// Whether the named release may be older than the release that has last used these keys.
    pub fn may_precede(self, layout: &Layout) -> bool {
        let patches = self.patch.zip(layout.last_started.as_deref().and_then(patch_of));
        self.line < layout.release() || self.line == layout.release() && patches.is_none_or(|(own, other)| own < other)
    }

    /// Whether the named release is known to be older, if only by its patch version.
    pub fn precedes(self, layout: &Layout) -> bool {
        self.may_precede(layout) && (self.patch.is_some() || self.line < layout.release())
    }
}

impl FromStr for NamedRelease {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Ok(Self { line: text.parse()?, patch: patch_of(text) })
    }
}

impl fmt::Display for NamedRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.line.fmt(f)?;
        self.patch.map_or(Ok(()), |patch| write!(f, ".{patch}"))
    }
}

impl ReleaseFault {
    /// Whether a release that these keys name has it. Without a patch version, any release of the line counts.
    pub fn may_affect(self, layout: &Layout) -> bool {
        if layout.versions.is_empty() {
            return self.may_affect_line(layout.release());
        }
        layout.versions.iter().any(|version| self.may_affect_version(version))
    }

    /// Whether any release of a line has it.
    fn may_affect_line(self, Release { major, minor }: Release) -> bool {
        self.versions().iter().any(|range| range.start <= (major, minor, u32::MAX) && (major, minor, 0) < range.end)
    }

    /// Whether the release with this version has it. An unknown one counts.
    pub fn may_affect_version(self, version: &str) -> bool {
        let Ok(line) = version.parse::<Release>() else { return true };
        match patch_of(version) {
            Some(_) => self.affects_version(version),
            None => self.may_affect_line(line),
        }
    }

    /// Whether the release with this version is known to have it.
    pub fn affects_version(self, version: &str) -> bool {
        let (Ok(line), Some(patch)) = (version.parse::<Release>(), patch_of(version)) else { return false };
        self.versions().iter().any(|range| range.contains(&(line.major, line.minor, patch)))
    }

    /// By Milvus's source. The comments name the commits with the fixes.
    fn versions(self) -> &'static [Range<Version>] {
        match self {
            // c384d2fa17
            Self::SkipsFirstFlush => &[(2, 6, 0)..(2, 6, 14)],
            // 0b6b97110b
            Self::IgnoresPulsarNamespace => &[(2, 6, 0)..(2, 6, 9)],
            // 8b35ff5ad7. Releases before 2.5.8 were not examined.
            Self::IgnoresOlderDeletes => &[(0, 0, 0)..(2, 5, 8), (2, 5, 18)..(2, 6, 0), (2, 6, 2)..(2, 6, 16)],
            // 48fff9c24f. Late releases of 2.3 were not examined.
            Self::MergesNewReaders => &[(2, 3, 0)..(2, 4, 6)],
            // Pull request 53530
            Self::NestsLocalFiles | Self::MissesLocalStatistics => &[(3, 0, 0)..(3, 0, 2)],
            Self::HasEarlyWoodpecker => &[(2, 6, 0)..(2, 6, 24)],
            // Pull request 53511
            Self::UpsertChangesKeys => &[(0, 0, 0)..(3, 0, 3)],
            // Pull request 56827
            Self::LosesSnapshotDeletes => &[(3, 0, 0)..(3, 0, 8)],
            // Seen in 2.3.5. Other releases before 2.4 were not examined.
            Self::IgnoresUserFile => &[(0, 0, 0)..(2, 4, 0)],
        }
    }
}

/// A build such as 2.6.14-dev may precede a fix, so it has no patch version.
fn patch_of(version: &str) -> Option<u32> {
    patch_of_branch_build(version).or_else(|| version.split('.').nth(2)?.parse().ok())
}

/// The newest release that a build such as `3.0-20261110-63100f8f5b4` contains. Some official images have such a name.
pub fn patch_of_branch_build(version: &str) -> Option<u32> {
    /// The days on which 3.0.1 and the later releases were tagged.
    const TAGGED: [u32; 8] = [20260902, 20260918, 20261013, 20261023, 20261029, 20261110, 20261127, 20261215];

    let (day, _) = version.trim_start_matches('v').strip_prefix("3.0-")?.split_once('-')?;
    let day: u32 = day.parse().ok()?;
    Some(TAGGED.partition_point(|tagged| *tagged <= day) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A Milvus with the streaming service, and with a process of each of these versions.
    fn detect_layout(versions: &[&str]) -> Layout {
        let keys = ["root-coord/database/db-info/1", "streamingcoord-meta/pchannel/dml_0"];
        let mut pairs = keys.map(|key| (format!("by-dev/meta/{key}"), String::new())).to_vec();
        for (id, version) in versions.iter().enumerate() {
            pairs.push((format!("by-dev/meta/session/querynode-{id}"), format!(r#"{{"Version":"{version}"}}"#)));
        }
        Layout::detect(pairs.into_iter()).remove(0)
    }

    #[test]
    fn a_fault_ends_with_the_release_that_has_its_fix() {
        for (fault, affected, unaffected) in [
            (ReleaseFault::SkipsFirstFlush, ["2.6.0", "2.6.13"], ["2.5.27", "2.6.14", "3.0.0-beta"]),
            (ReleaseFault::IgnoresPulsarNamespace, ["2.6.0", "2.6.8"], ["2.5.27", "2.6.9", "3.0.0"]),
            (ReleaseFault::IgnoresOlderDeletes, ["2.5.27", "2.6.15"], ["2.5.17", "2.6.16", "3.0.0"]),
            (ReleaseFault::HasEarlyWoodpecker, ["2.6.0", "2.6.23"], ["2.6.24", "2.6.28", "3.0.0"]),
            (
                ReleaseFault::LosesSnapshotDeletes,
                ["3.0.7", "3.0-20261110-63100f8f5b4"],
                ["2.6.28", "3.0.8", "3.0-20270105-a"],
            ),
            (ReleaseFault::UpsertChangesKeys, ["2.6.28", "3.0.2"], ["3.0.3", "3.0-20261110-63100f8f5b4", "3.1.0"]),
            (ReleaseFault::NestsLocalFiles, ["3.0.0", "3.0.1"], ["2.6.20", "3.0.2", "3.1.0"]),
        ] {
            let is_affected = |version| fault.may_affect(&detect_layout(&[version]));
            assert_eq!(affected.map(is_affected), [true; 2], "{fault:?}");
            assert_eq!(unaffected.map(is_affected), [false; 3], "{fault:?}");
        }
    }

    #[test]
    fn a_fault_is_assumed_unless_every_process_is_known_to_have_the_fix() {
        for versions in [&[][..], &["2.6"], &["2.6.14-dev"], &["nightly"], &["2.6.20", "2.6.9"]] {
            assert!(ReleaseFault::SkipsFirstFlush.may_affect(&detect_layout(versions)), "{versions:?}");
        }
    }

    #[test]
    fn a_later_release_is_unknown_unless_a_fix_was_seen() {
        for (fault, version) in [
            (ReleaseFault::MissesLocalStatistics, "3.0.0-beta"),
            (ReleaseFault::MissesLocalStatistics, "master-20260807-954c4e7"),
        ] {
            assert!(fault.may_affect_version(version) && !fault.affects_version(version), "{version}");
        }
        assert_eq!(detect_layout(&["3.1.0"]).generation, crate::Generation::V3_0);
    }

    #[test]
    fn a_named_release_is_compared_with_its_patch_version() {
        let layout = Layout { last_started: Some("2.6.26".into()), ..detect_layout(&[]) };
        for (named, may_precede, precedes) in [
            ("2.6.15", true, true),
            ("2.5", true, true),
            ("2.6", true, false),
            ("2.6.26", false, false),
            ("3.0", false, false),
        ] {
            let named: NamedRelease = named.parse().unwrap();
            assert_eq!((named.may_precede(&layout), named.precedes(&layout)), (may_precede, precedes), "{named}");
        }
    }

    #[test]
    fn versions_of_one_line_are_the_same_release() {
        for (text, release) in [
            ("2.6", Release::V2_6),
            ("2.6.20", Release::V2_6),
            ("v3.0.1", Release::V3_0),
            ("3.0.0-beta", Release::V3_0),
            ("3.0-beta", Release::V3_0),
        ] {
            assert_eq!(text.parse(), Ok(release));
        }
        for text in ["", "3", "latest", "2.x", "-2.6"] {
            assert!(text.parse::<Release>().is_err(), "{text}");
        }
        assert!("2.10".parse::<Release>().unwrap() > Release::V2_6);
    }
}
