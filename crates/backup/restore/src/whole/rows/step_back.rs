//! In the last second of a backup, binlogs can be ahead of the row log, and have one half of an upsert. `latest` is then
//! the revision at the end of that log.

use eyrie_catalog::Revision;
use eyrie_milvus_formats::wal::is_beyond_log;

/// The note for the user if `earlier` can be used instead of `newest`, each given with its keys. `None` if that would
/// lose a change that the row log can't replay, such as a new collection.
pub(crate) fn step_back<B: AsRef<[u8]> + PartialEq>(
    (newest, newest_pairs): (Revision, impl Iterator<Item = (B, B)>),
    (earlier, earlier_pairs): (Revision, impl Iterator<Item = (B, B)>),
) -> Option<String> {
    let is_structure = |(key, _): &(B, B)| is_beyond_log(key.as_ref());
    earlier_pairs.filter(is_structure).eq(newest_pairs.filter(is_structure)).then(|| {
        format!(
            "revision {earlier} is used instead of {newest}, whose binlogs contain writes that are not in the row \
             log yet"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_change_of_collections_and_no_import_is_given_up() {
        for (key, may_step_back) in [
            ("by-dev/meta/root-coord/database/collection-info/1/10", false),
            ("by-dev/meta/root-coord/collection/10", false),
            ("by-dev/meta/root-coord/partitions/10/20", false),
            ("by-dev/meta/root-coord/fields/10/100", false),
            ("by-dev/meta/datacoord-meta/import-job/5", false),
            ("by-dev/kv/importtask/5", false),
            ("by-dev/meta/datacoord-meta/s/10/20/30", true),
        ] {
            for (newest, earlier) in [(Some("new"), None), (Some("new"), Some("old")), (None, Some("old"))] {
                let [after, before] = [newest, earlier].map(|value| value.map(|value| (key, value)).into_iter());
                let note = step_back((Revision(9), after), (Revision(8), before));
                assert_eq!(note.is_some(), may_step_back, "{key}: from {earlier:?} to {newest:?}");
            }
        }
    }
}
