//! Recognizes a file that has the name of one of Milvus's objects, but lies elsewhere below Milvus's root path.

use eyrie_milvus_formats::{ObjectName, ObjectRoot};

/// The folder of the rows.
pub const INSERT_LOGS: &str = "insert_log";
/// The folder in which a logical backup has its copies of Milvus's logs.
const LOGICAL_BACKUP: &str = "binlogs";
/// The name of an insert log has the IDs of its collection, partition, segment and field, and its own.
const INSERT_LOG_IDS: usize = 5;
/// The first three of them name the segment.
const SEGMENT_IDS: usize = 3;

/// Where the object would be expected that the file at `path` is named after; `None` if it is there, or is no such
/// file. `prefix` is that of Milvus's root path.
pub fn expected_path(prefix: &str, path: &str) -> Option<String> {
    let below = path.strip_prefix(prefix)?;
    let name = name_by_ids(below).or_else(|| name_without_subfolder(below))?;
    let is_elsewhere = name != below && !below.split('/').any(|part| part == LOGICAL_BACKUP);
    is_elsewhere.then(|| format!("{prefix}{name}"))
}

/// The folder of the logs of one class and segment in which the object at `path` is, with a final slash.
pub fn segment_folder<'p>(prefix: &str, path: &'p str) -> Option<&'p str> {
    let (slash, _) = path.strip_prefix(prefix)?.match_indices('/').nth(SEGMENT_IDS)?;
    path.get(..=prefix.len() + slash)
}

/// The segment's IDs identify an insert log in any folder, except in that of another class.
fn name_by_ids(path: &str) -> Option<String> {
    let (slash, _) = path.rmatch_indices('/').nth(INSERT_LOG_IDS - 1)?;
    let is_of_rows = path.split('/').any(|part| part == INSERT_LOGS) || ObjectRoot::of_object(path).is_none();
    let name = format!("{INSERT_LOGS}{}", path.get(slash..)?);
    (is_of_rows && ObjectName::parse_log(&name).is_some()).then_some(name)
}

fn name_without_subfolder(path: &str) -> Option<String> {
    let subfolder = ObjectRoot::of_object(path)?.prefix();
    path.strip_prefix(subfolder.as_str()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_recognized_by_its_name() {
        let rows = Some("files/insert_log/1/2/3/0/9");
        for (path, expected) in [
            ("files/a/b/insert_log/1/2/3/0/9", rows),
            ("files/insert_log/v4/1/2/3/0/9", rows),
            ("files/rows/1/2/3/0/9", rows),
            ("files/a/delta_log/1/2/3/9", Some("files/delta_log/1/2/3/9")),
            ("files/insert_log/1/2/3/0/9", None),
            ("files/stats_log/1/2/3/0/9", None),
            ("files/backup/one/binlogs/insert_log/1/2/3/0/9", None),
            ("other/a/insert_log/1/2/3/0/9", None),
        ] {
            assert_eq!(expected_path("files/", path).as_deref(), expected, "{path}");
        }
    }
}
