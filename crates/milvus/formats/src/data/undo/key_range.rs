//! The lowest and the highest primary key of a statistics log.

use std::ops::RangeInclusive;

use serde::Deserialize;

use crate::data::salvage::{JsonKey, PrimaryKey};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Statistics {
    min_pk: JsonKey,
    max_pk: JsonKey,
}

/// The range of the keys that a log describes; `None` if its format is unknown. A merged log is a list of such logs.
pub fn read_key_range(log: &[u8]) -> Option<RangeInclusive<PrimaryKey>> {
    let all: Vec<Statistics> = match log.first()? {
        b'[' => serde_json::from_slice(log).ok()?,
        _ => vec![serde_json::from_slice(log).ok()?],
    };
    let bounds = || all.iter().flat_map(|one| [&one.min_pk, &one.max_pk]).cloned().map(PrimaryKey::from);
    Some(bounds().min()?..=bounds().max()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merged_log_spans_its_parts_and_an_unknown_one_says_nothing() {
        let merged = br#"[{"minPk":5,"maxPk":9,"bf":{"m":1}},{"minPk":-2,"maxPk":3}]"#;
        assert_eq!(read_key_range(merged), Some(PrimaryKey::Number(-2)..=PrimaryKey::Number(9)));

        let text = |text: &str| PrimaryKey::Text(text.as_bytes().into());
        assert_eq!(read_key_range(br#"{"min":0,"max":0,"minPk":"a","maxPk":"b"}"#), Some(text("a")..=text("b")));
        for unknown in [&b""[..], b"[]", br#"{"min":1,"max":2}"#, br#"[{"minPk":1,"maxPk":2},{"minPk":null}]"#] {
            assert_eq!(read_key_range(unknown), None);
        }
    }
}
