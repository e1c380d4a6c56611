//! Jobs and their schedules in words.

use std::str::FromStr;

use croner::Cron;
use eyrie_archive::config::When;

use crate::Job;

const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
/// More times of day are not listed one by one.
const TIMES_LISTED_MAX: usize = 6;

impl Job {
    /// What it does, in one sentence.
    pub fn description(self) -> &'static str {
        match self {
            Self::Full => "Takes a full snapshot of the metadata store.",
            Self::Reconcile => "Checks that the archive has every file, and copies missing objects again.",
            Self::Verify => "Reads the archived metadata and a sample of the objects.",
            Self::VerifyData => "Reads every byte of the archive.",
            Self::Expire => "Deletes what the retention policy no longer keeps.",
            Self::Drill => "Tests a restore in a temporary directory.",
            Self::Logical => "Takes a logical backup through Milvus, and deletes old ones.",
            Self::Bucket => "Checks that Milvus's bucket has every file that Milvus's metadata references.",
        }
    }
}

/// A schedule in words, without its time zone.
pub fn describe_schedule(when: &When) -> String {
    let Ok(cron) = Cron::from_str(&String::from(when.clone())) else { return "Only on request".into() };
    describe_weekly(&cron).unwrap_or_else(|| cron.describe().trim_end_matches('.').to_owned())
}

/// The usual schedules, for which the library's words are hard to read.
fn describe_weekly(cron: &Cron) -> Option<String> {
    let pattern = &cron.pattern;
    let is_weekly = pattern.days.values().len() == 31
        && pattern.is_dom_wildcard()
        && pattern.months.values().len() == 12
        && !pattern.days_of_week.has_modifiers()
        && pattern.as_str().split_whitespace().count() <= 6;
    if !is_weekly || pattern.seconds.values() != [0] {
        return None;
    }

    let minutes = pattern.minutes.values();
    let hours = pattern.hours.values();
    let weekdays = pattern.days_of_week.values();
    let days: Vec<String> =
        (0..7).filter(|day| weekdays.contains(day)).map(|day| WEEKDAYS[usize::from(day)].to_owned()).collect();

    if hours.len() * minutes.len() <= TIMES_LISTED_MAX {
        let times = hours.iter().flat_map(|hour| minutes.iter().map(move |minute| format!("{hour:02}:{minute:02}")));
        let days = if days.len() == 7 { "day".into() } else { list(&days) };
        return Some(format!("Every {days} at {}", list(&times.collect::<Vec<_>>())));
    }

    let interval = match (step(&hours, 24)?, step(&minutes, 60)?) {
        (1, 1) => "Every minute".into(),
        (1, 60) => format!("Every hour at minute {}", minutes[0]),
        (1, step) => format!("Every {step} minutes"),
        (step, 60) => format!("Every {step} hours from {:02}:{:02}", hours[0], minutes[0]),
        _ => return None,
    };
    Some(if days.len() == 7 { interval } else { format!("{interval}, on {}", list(&days)) })
}

/// The distance between the values, if it is the same all around a cycle.
fn step(values: &[u16], cycle: u16) -> Option<u16> {
    let around = values.first()? + cycle - values.last()?;
    values.windows(2).all(|pair| pair[1] - pair[0] == around).then_some(around)
}

fn list(words: &[String]) -> String {
    match words {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => words.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedules_are_described_in_words() {
        for (schedule, words) in [
            ("never", "Only on request"),
            ("20 1-23/6 * * *", "Every day at 01:20, 07:20, 13:20 and 19:20"),
            ("40 3 * * 7", "Every Sunday at 03:40"),
            ("50 * * * *", "Every hour at minute 50"),
            ("*/15 * * * SAT,MON", "Every 15 minutes, on Monday and Saturday"),
            ("5 1-23/2 * * *", "Every 2 hours from 01:05"),
            ("0 12 15 * *", "At 12:00, on day 15"),
            ("*/10 * * * * *", "At every 10 seconds"),
        ] {
            assert_eq!(describe_schedule(&When::parse(schedule).unwrap()), words, "{schedule}");
        }
    }

    #[test]
    fn every_job_has_a_description() {
        assert_eq!(Job::ALL.into_iter().find(|job| job.description().is_empty()), None);
    }
}
