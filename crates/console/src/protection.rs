//! Whether everything is protected, in one sentence, and what to do if not. No I/O.

use serde::Serialize;

use crate::ranges::{Range, RangeState};

/// What the sentence follows from.
#[derive(Default)]
pub(crate) struct Facts<'a> {
    pub(crate) now_ms: i64,
    pub(crate) ranges: &'a [Range],
    /// Age of the newest point in time that can be restored completely.
    pub(crate) rpo_ms: Option<u64>,
    pub(crate) rpo_limit_ms: u64,
    /// Why the archive can't be read.
    pub(crate) archive_failure: Option<String>,
    /// Whether a backup is running.
    pub(crate) is_running: bool,
    /// What keeps it from working.
    pub(crate) trouble: Option<String>,
    pub(crate) damaged_files: usize,
    /// The source has a Milvus whose objects are not archived.
    pub(crate) lacks_objects: bool,
    /// Whether the last drill succeeded.
    pub(crate) drill: Option<bool>,
    /// A verification is late, or could not be completed.
    pub(crate) is_unverified: bool,
}

/// From the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Level {
    Ok,
    Warning,
    Critical,
}

/// The answer.
#[derive(Debug, Serialize)]
pub(crate) struct Protection {
    pub(crate) level: Level,
    pub(crate) state: &'static str,
    pub(crate) sentence: String,
    pub(crate) advice: Option<String>,
    /// The command of this program that helps.
    #[serde(skip)]
    pub(crate) command: Option<&'static str>,
}

impl Protection {
    /// The worst state that applies.
    pub(crate) fn of(facts: &Facts<'_>) -> Self {
        Self::of_backup(facts).or_else(|| Self::of_checks(facts)).unwrap_or_else(|| Self::protected(facts))
    }

    fn new(level: Level, state: &'static str, sentence: impl Into<String>) -> Self {
        Self { level, state, sentence: sentence.into(), advice: None, command: None }
    }

    fn advise(self, advice: impl Into<String>, command: Option<&'static str>) -> Self {
        Self { advice: Some(advice.into()), command, ..self }
    }

    fn of_backup(facts: &Facts<'_>) -> Option<Self> {
        let critical = |state, sentence: &str| Self::new(Level::Critical, state, sentence);
        if let Some(failure) = &facts.archive_failure {
            let sentence =
                "The archive cannot be read. New changes may not be protected, and nothing can be restored now.";
            return Some(critical("archive_unreachable", sentence).advise(failure, Some("backup list")));
        }
        if facts.damaged_files > 0 {
            let sentence = format!(
                "The archive is damaged ({}). Some moments may be lost.",
                plural(facts.damaged_files as u64, "file")
            );
            let advice = "See what is affected, and what can be repaired:";
            return Some(critical("damaged", &sentence).advise(advice, Some("backup verify --read-data")));
        }
        let cause = facts.trouble.clone().or_else(|| facts.ranges.last()?.cause.clone());
        let lost = duration(facts.rpo_ms.unwrap_or_default());
        let found = match facts.rpo_ms {
            None => critical("never_backed_up", "Nothing is protected yet. No backup is complete."),
            Some(_) if !facts.is_running => {
                critical("stopped", &format!("No backup is running. Changes of the last {lost} would be lost."))
            }
            Some(rpo_ms) if rpo_ms <= facts.rpo_limit_ms => return None,
            Some(_) => critical("behind", &format!("The backup is behind. Changes of the last {lost} would be lost.")),
        };
        Some(match (cause, facts.is_running) {
            (Some(cause), _) => found.advise(format!("Cause: {cause}"), None),
            (None, true) => found.advise("The backup is running; the page Jobs shows its log.", None),
            (None, false) => found.advise("Start the backup:", Some("agent")),
        })
    }

    fn of_checks(facts: &Facts<'_>) -> Option<Self> {
        Some(if facts.drill == Some(false) {
            Self::new(Level::Critical, "drill_failed", "Changes are archived, but the last test of a restore failed.")
                .advise("See why:", Some("backup drill"))
        } else if facts.lacks_objects {
            Self::new(Level::Warning, "metadata_only", "Only metadata is protected. Milvus's rows are not archived.")
                .advise(
                    "Add the section `milvus` to the configuration, or --milvus-bucket ADDRESS to `eyrie up`.",
                    None,
                )
        } else if facts.is_unverified {
            Self::new(Level::Warning, "unverified", "Changes are archived, but the archive was not verified on time.")
                .advise("Verify it now:", Some("backup verify --sample 5%"))
        } else {
            return None;
        })
    }

    fn protected(facts: &Facts<'_>) -> Self {
        let recent = facts.ranges.rsplit(|range| range.state == RangeState::Expired).next().unwrap_or_default();
        let since = recent.first().map_or(facts.now_ms, |range| range.from_ms);
        // objects of the last seconds are still being copied
        let settled = &recent[..recent.iter().rposition(|range| range.state == RangeState::Recoverable).unwrap_or(0)];
        let gaps: Vec<_> = settled.iter().filter(|range| range.state != RangeState::Recoverable).collect();
        let lost = duration(gaps.iter().map(|gap| gap.to_ms.abs_diff(gap.from_ms)).sum());
        let except = if gaps.is_empty() {
            String::new()
        } else {
            format!(", except {lost} in {}", plural(gaps.len() as u64, "gap"))
        };
        let (period, rpo) = (duration(facts.now_ms.abs_diff(since)), duration(facts.rpo_ms.unwrap_or_default()));
        let sentence = format!(
            "Everything is protected. You can go back to any moment of the last {period}, up to {rpo} ago{except}."
        );
        let found = Self::new(Level::Ok, "protected", sentence);
        match facts.drill {
            Some(_) => found,
            None => found.advise("No test of a restore is recorded yet. Run the job drill, or:", Some("backup drill")),
        }
    }
}

fn duration(millis: u64) -> String {
    match millis.div_ceil(1000).max(1) {
        secs @ ..120 => plural(secs, "second"),
        secs @ 120..7200 => plural(secs / 60, "minute"),
        secs @ 7200..172_800 => plural(secs / 3600, "hour"),
        secs => plural(secs / 86_400, "day"),
    }
}

fn plural(count: u64, unit: &str) -> String {
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ranges::tests::range;

    const DAY: i64 = 86_400_000;

    fn healthy<'a>() -> Facts<'a> {
        Facts { now_ms: 9 * DAY, rpo_ms: Some(2000), rpo_limit_ms: 120_000, is_running: true, ..Facts::default() }
    }

    #[test]
    fn the_sentence_counts_gaps_but_neither_expired_times_nor_running_copies() {
        use RangeState::*;
        let ends = [
            (2 * DAY, Expired),
            (3 * DAY, Recoverable),
            (3 * DAY + 840_000, Gap),
            (9 * DAY - 2000, Recoverable),
            (9 * DAY, MetadataOnly),
        ];
        let mut from = 0;
        let ranges = ends.map(|(to, state)| range(std::mem::replace(&mut from, to), to, state));
        assert_eq!(
            Protection::of(&Facts { ranges: &ranges, ..healthy() }).sentence,
            "Everything is protected. You can go back to any moment of the last 7 days, up to 2 seconds ago, except 14 \
             minutes in 1 gap."
        );
    }

    #[test]
    fn each_problem_alone_ends_the_protection_and_has_advice() {
        for (state, facts) in [
            ("archive_unreachable", Facts { archive_failure: Some("denied".into()), ..healthy() }),
            ("damaged", Facts { damaged_files: 1, ..healthy() }),
            ("never_backed_up", Facts { rpo_ms: None, ..healthy() }),
            ("stopped", Facts { is_running: false, ..healthy() }),
            ("behind", Facts { rpo_ms: Some(120_001), ..healthy() }),
            ("drill_failed", Facts { drill: Some(false), ..healthy() }),
            ("metadata_only", Facts { lacks_objects: true, ..healthy() }),
            ("unverified", Facts { is_unverified: true, ..healthy() }),
        ] {
            let found = Protection::of(&facts);
            assert!(found.state == state && found.level != Level::Ok && found.advice.is_some(), "{state}: {found:?}");
        }
    }
}
