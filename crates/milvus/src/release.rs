//! Release lines of Milvus, such as 2.6 and 3.0. Patch releases of a line use the same etcd keys.

use std::fmt;
use std::str::FromStr;

use crate::{Error, ErrorKind};

/// A release line: major and minor version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u32,
    minor: u32,
}

impl Release {
    pub(crate) const V2_2: Release = Release::new(2, 2);
    pub(crate) const V2_3: Release = Release::new(2, 3);
    pub(crate) const V2_4: Release = Release::new(2, 4);
    pub(crate) const V2_5: Release = Release::new(2, 5);
    pub(crate) const V2_6: Release = Release::new(2, 6);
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

#[cfg(test)]
mod tests {
    use super::*;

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
