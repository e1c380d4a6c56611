//! The choice between the columns of etcd 3.5 and 3.7, for scripts that cut a column out of a row.

use crate::exit::Failure;

/// The variable that selects the columns. It does not begin with `ETCDCTL_`, since etcd's own program warns of those.
const VARIABLE: &str = "EYRIE_COLUMNS";

/// Headings of the columns that etcd 3.5 does not print.
const ADDED_SINCE_3_5: [&str; 7] = [
    "storage version",
    "in use",
    "percentage not in use",
    "quota",
    "downgrade target version",
    "downgrade enabled",
    "hash revision",
];

/// The release of etcd whose columns the formats `simple` and `table` have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Columns {
    /// The columns of etcd 3.5.1, and of Eyrie's first release.
    V3_5,
    /// The columns of etcd 3.6 and 3.7.
    V3_7,
}

impl Columns {
    /// Reads the choice from `EYRIE_COLUMNS`.
    ///
    /// # Errors
    /// The variable names no supported release.
    pub fn from_environment() -> Result<Columns, Failure> {
        match std::env::var_os(VARIABLE).unwrap_or_default().to_string_lossy().trim() {
            "3.5" => Ok(Columns::V3_5),
            "" | "3.6" | "3.7" => Ok(Columns::V3_7),
            other => Err(Failure::args(format!("{VARIABLE} is {other:?}; set it to 3.5 or 3.7, or unset it"))),
        }
    }

    /// Removes the columns that this release does not have from headings and rows.
    pub(super) fn select<'a>(self, head: &[&'a str], rows: Vec<Vec<String>>) -> (Vec<&'a str>, Vec<Vec<String>>) {
        let is_shown = |heading: &str| self == Columns::V3_7 || !ADDED_SINCE_3_5.contains(&heading);
        let select_cells = |row: Vec<String>| {
            row.into_iter().zip(head).filter(|(_, heading)| is_shown(heading)).map(|(cell, _)| cell).collect()
        };

        let headings = head.iter().copied().filter(|heading| is_shown(heading)).collect();
        (headings, rows.into_iter().map(select_cells).collect())
    }
}
