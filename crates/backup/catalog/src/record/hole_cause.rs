//! The cause of missing objects. A record stores a code; in a record of release 0.3.0 or earlier, the sentence is read.

use serde::{Deserialize, Serialize};

/// How the cause of a hole begins that comes from damage to one archive, and says nothing about its copies.
pub const INDEX_FILE_LOST: &str = "an object index file was lost";
/// How the cause of a missing object begins if the bucket has a file of that name. Archives store this text.
pub const EXISTS_CAUSE: &str = "Milvus's bucket has ";
/// The cause of a hole that only the replica has.
pub(crate) const NOT_IN_REPLICA: &str = "the origin of this replica expired or lost them before they were copied";

/// How the sentences of records without a code begin.
const SENTENCES: [(&str, HoleCause); 14] = [
    (INDEX_FILE_LOST, HoleCause::IndexLost),
    (EXISTS_CAUSE, HoleCause::NotAccepted),
    ("not found in Milvus's bucket", HoleCause::NotCopied),
    ("a Milvus appeared at ", HoleCause::NotCopied),
    ("an object cannot be archived: ", HoleCause::NotCopied),
    ("objects may be missing: ", HoleCause::NotCopied),
    ("the backup was interrupted before their objects were copied", HoleCause::NotCopied),
    (NOT_IN_REPLICA, HoleCause::NotInReplica),
    ("it was written again before it could be copied", HoleCause::NotCopied),
    ("the catalog was rebuilt, and cannot tell whether all were copied", HoleCause::NotCopied),
    // only earlier releases write these
    ("the metadata is not understood, so objects may be missing: ", HoleCause::NotCopied),
    ("the object was gone before it could be copied", HoleCause::NotCopied),
    ("the backup was away before their objects were copied", HoleCause::NotCopied),
    ("a piece of the index of objects was lost", HoleCause::LostBeforePacks),
];

/// Why an archive lacks objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HoleCause {
    /// A file of the object index was lost.
    IndexLost,
    /// Milvus's bucket had the files, but they were cut off or had another size.
    NotAccepted,
    /// The objects have never reached the archive, or may not have.
    NotCopied,
    /// The origin of this replica expired or lost the objects before they were copied.
    NotInReplica,
    /// An earlier release did not know the key `meta/idTimestamp` of Milvus 2.5 and 2.6.
    UnknownTimestampKey,
    /// A file of the object index was lost under the first release, which wrote no packs.
    LostBeforePacks,
    /// Any other sentence, or a code of a later release.
    #[serde(other)]
    Unknown,
}

impl HoleCause {
    /// The meaning of the sentence in a record without a code.
    pub(super) fn parse(stored: &str) -> Self {
        let key = stored.strip_prefix("the metadata is not understood, so objects may be missing: unknown key `");
        if key.and_then(|rest| rest.split_once('`')).is_some_and(|(key, _)| key.ends_with("/idTimestamp")) {
            return Self::UnknownTimestampKey;
        }

        SENTENCES.iter().find(|(start, _)| stored.starts_with(start)).map_or(Self::Unknown, |(_, cause)| *cause)
    }

    /// Whether a stored sentence continues with an explanation, which follows a semicolon.
    pub fn is_explained(stored: &str) -> bool {
        stored.contains(';')
    }

    /// Whether a pack may have the bytes of these objects although its index does not list them.
    pub fn may_hide_objects(self) -> bool {
        matches!(self, Self::IndexLost | Self::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::HoleFound;

    #[test]
    fn a_stored_code_overrules_the_sentence() {
        let read = |code: &str| {
            let text = format!(r#"{{"from":1,"to":null,"cause":"{INDEX_FILE_LOST}",{code}"objects":[],"count":1}}"#);
            serde_json::from_str::<HoleFound>(&text).unwrap().kind()
        };
        assert_eq!(read(""), HoleCause::IndexLost);
        assert_eq!(read(r#""code":"not_copied","#), HoleCause::NotCopied);
        assert_eq!(read(r#""code":"of_a_later_release","#), HoleCause::Unknown);
    }

    #[test]
    fn only_a_known_sentence_lets_unlisted_bytes_go() {
        let may_hide = |stored| HoleCause::parse(stored).may_hide_objects();
        assert!(may_hide("an object index file was lost, and at least 1 object that it listed is missing"));
        assert!(may_hide("a sentence of a later release"));
        for stored in [
            "not found in Milvus's bucket",
            "it was written again before it could be copied",
            "the catalog was rebuilt, and cannot tell whether all were copied; `restore --partial` checks each one",
            "the metadata is not understood, so objects may be missing: unknown key `a`",
            "the object was gone before it could be copied, and the metadata still needs it",
        ] {
            assert!(!may_hide(stored), "{stored}");
        }
    }

    #[test]
    fn only_the_timestamp_key_is_told_from_other_unknown_keys() {
        let start = "the metadata is not understood, so objects may be missing: unknown key";
        let of_key = |key: &str| HoleCause::parse(&format!("{start} `{key}`"));
        assert_eq!(of_key("by-dev/meta/idTimestamp"), HoleCause::UnknownTimestampKey);
        assert_eq!(of_key("by-dev/meta/idTimestamp/1"), HoleCause::NotCopied);
    }
}
