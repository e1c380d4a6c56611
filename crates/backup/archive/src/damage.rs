//! Tells the errors of a damaged file apart from those of its bucket.

use eyrie_object_storage as storage;

use crate::{Error, ErrorKind};

/// What is wrong with a file that the store has moved to an archive tier.
pub const FROZEN: &str =
    "it is in an archive tier, such as Glacier, and cannot be read until it is restored from that tier";

/// Whether reading a file of the archive failed because it is missing or damaged.
pub fn is_damage(error: &Error) -> bool {
    use storage::ErrorKind::{NotFound, Undecodable};
    matches!(error.kind, ErrorKind::Damaged | ErrorKind::Storage(NotFound | Undecodable))
}

/// Whether none of the private keys fits the header of a file.
pub fn is_for_other_keys(error: &Error) -> bool {
    error.kind == ErrorKind::Storage(storage::ErrorKind::NoMatchingKey)
}

/// Whether a read failed because of the file itself, so that another copy of it would help.
pub(crate) fn is_unusable(error: &Error) -> bool {
    is_damage(error) || error.is_frozen() || error.kind == ErrorKind::Storage(storage::ErrorKind::Damaged)
}

/// What is wrong with the file of an error that [`is_unusable`].
pub(crate) fn describe_fault(error: Error) -> String {
    match error.kind {
        ErrorKind::Storage(storage::ErrorKind::NotFound) => "it is missing".into(),
        _ if error.is_frozen() => FROZEN.into(),
        _ => error.cause,
    }
}

/// Whether the error of a download means that the file is missing or damaged, rather than unreachable.
pub fn is_index_damage(error: &Error) -> bool {
    match error.kind {
        ErrorKind::Damaged | ErrorKind::IndexDamaged => true,
        ErrorKind::Storage(storage::ErrorKind::NotFound | storage::ErrorKind::Damaged) => true,
        ErrorKind::Storage(kind) => kind.is_encryption(),
        _ => false,
    }
}
