//! The names that a restore into a running Milvus gives to collections beside the one in service.

/// In the name of a collection that is being imported, before [`HASH_LEN`] hexadecimal digits.
pub const RESTORING: &str = "_restoring_";
/// Number of these digits.
pub const HASH_LEN: usize = 8;
/// In the name of a replaced collection, before the time in [`TIME_FORMAT`].
pub const REPLACED: &str = "_replaced_";
/// Eight digits for the date, and six for the time of day.
pub const TIME_FORMAT: &str = "%Y%m%d_%H%M%S";

/// The name that a temporary collection will get; `None` for any other collection.
pub fn target_of_temporary(name: &str) -> Option<&str> {
    let (target, hash) = name.rsplit_once(RESTORING)?;
    (hash.len() == HASH_LEN && hash.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(target)
}

/// The name that a replaced collection had; `None` for any other collection.
pub fn target_of_replaced(name: &str) -> Option<&str> {
    let (target, time) = name.rsplit_once(REPLACED)?;
    let (date, time_of_day) = time.split_once('_')?;
    let has_digits = |text: &str, len| text.len() == len && text.bytes().all(|byte| byte.is_ascii_digit());
    (has_digits(date, 8) && has_digits(time_of_day, 6)).then_some(target)
}
