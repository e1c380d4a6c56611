//! In the last second of a backup, binlogs can be ahead of the row log, and have one half of an upsert. `latest` is then
//! the revision at the end of that log.

use eyrie_archive::Revision;
use eyrie_milvus::wal::is_beyond_log;

/// The note for the user if `earlier` can be used instead of `newest`, each given with its keys. `None` if that would
/// lose a change that the row log can't replay, such as a new collection.
pub(crate) fn step_back<B: AsRef<[u8]> + PartialEq>(
    (newest, newest_pairs): (Revision, impl Iterator<Item = (B, B)>),
    (earlier, earlier_pairs): (Revision, impl Iterator<Item = (B, B)>),
) -> Option<String> {
    let is_structure = |(key, _): &(B, B)| is_beyond_log(key.as_ref());
    earlier_pairs.filter(is_structure).eq(newest_pairs.filter(is_structure)).then(|| {
        format!("revision {earlier} is used instead of {newest}, whose binlogs have writes that the row log does not have yet")
    })
}
