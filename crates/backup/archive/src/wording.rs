//! Periods and counts in sentences, the same for commands, alarms and the console.

use std::collections::BTreeSet;

use eyrie_milvus_formats::logical::CollectionName;
pub use eyrie_text::plural;

/// A period in its largest useful unit, rounded up, so that a loss is never understated.
pub fn duration(millis: u64) -> String {
    in_largest_unit(millis, u64::div_ceil)
}

/// Like `duration`, rounded down, for a period that is promised.
pub fn duration_at_least(millis: u64) -> String {
    in_largest_unit(millis, |millis, unit_ms| millis / unit_ms)
}

/// Quotes names for a message; only the first ones if there are many.
pub fn quoted<S: AsRef<str> + Ord>(names: &[S]) -> String {
    const NAMED: usize = 10;
    let names: BTreeSet<&S> = names.iter().collect();
    let more = names.len().saturating_sub(NAMED);
    let named: Vec<String> = names.iter().take(NAMED).map(|name| format!("`{}`", name.as_ref())).collect();
    if more > 0 { format!("{} and {more} more", named.join(", ")) } else { named.join(", ") }
}

/// The name of a collection, or of one partition of it.
pub fn name_part(collection: &CollectionName, partition: Option<&str>) -> String {
    match partition {
        Some(partition) => format!("the partition {partition} of {collection}"),
        None => collection.to_string(),
    }
}

fn in_largest_unit(millis: u64, divide: fn(u64, u64) -> u64) -> String {
    let (unit_ms, unit) = match millis / 1000 {
        ..120 => (1000, "second"),
        120..7200 => (60_000, "minute"),
        7200..172_800 => (3_600_000, "hour"),
        _ => (86_400_000, "day"),
    };
    plural(divide(millis, unit_ms).max(1), unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_are_rounded_up_and_promises_down() {
        let almost_three_hours = 3 * 3_600_000 - 1;
        assert_eq!(duration(almost_three_hours), "3 hours");
        assert_eq!(duration_at_least(almost_three_hours), "2 hours");
        assert_eq!([0, 1001, 300_000].map(duration), ["1 second", "2 seconds", "5 minutes"]);
    }
}
