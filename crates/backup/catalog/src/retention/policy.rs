//! The retention policy and its validation.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{Error, ErrorKind, ids::stored_as_text};

const SECOND: u64 = 1000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const WEEK: u64 = 7 * DAY;
/// Maximum period in milliseconds; longer ones are treated as typing errors.
const PERIOD_MAX: u64 = 100 * 366 * DAY;
/// Minimum retention of the change log in milliseconds.
const TAIL_MIN: u64 = MINUTE;
/// Maximum number of rules.
const RULES_MAX: usize = 16;
/// Maximum of `keep-last`.
const KEEP_LAST_MAX: usize = 10_000;

/// A positive length of time, written as `45s`, `30m`, `6h`, `7d` or `2w`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Period(u64);

impl Period {
    /// A period of `hours` hours.
    pub const fn hours(hours: u64) -> Self {
        Self(hours * HOUR)
    }
    /// A period of `days` days.
    pub const fn days(days: u64) -> Self {
        Self(days * DAY)
    }
    /// The period in milliseconds.
    pub const fn millis(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Weeks are shown as days, as in `7d` and `90d`.
        let (unit, name) = [(DAY, 'd'), (HOUR, 'h'), (MINUTE, 'm')]
            .into_iter()
            .find(|(unit, _)| self.0.is_multiple_of(*unit))
            .unwrap_or((SECOND, 's'));
        write!(f, "{}{name}", self.0 / unit)
    }
}

impl FromStr for Period {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let bad = |why| {
            Error::invalid_text(
                "a valid period",
                &text.chars().take(40).collect::<String>(),
                &format!("{why}. Examples: 6h, 7d, 90d"),
            )
        };
        let Some((number, unit)) = text.char_indices().next_back().map(|(at, unit)| (&text[..at], unit)) else {
            return Err(bad("it is empty"));
        };
        let unit = match unit {
            's' => SECOND,
            'm' => MINUTE,
            'h' => HOUR,
            'd' => DAY,
            'w' => WEEK,
            _ => return Err(bad("it must end with s, m, h, d or w")),
        };
        if number.starts_with('-') {
            return Err(bad("it is negative"));
        }
        if number.is_empty() || !number.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(bad("it must be a whole number and a unit"));
        }
        match number.parse::<u64>().ok().and_then(|number| number.checked_mul(unit)) {
            Some(0) => Err(bad("it is zero")),
            Some(millis) if millis <= PERIOD_MAX => Ok(Self(millis)),
            _ => Err(bad("it is more than 100 years")),
        }
    }
}

stored_as_text!(Period);

/// Keeps one full snapshot per `every` for the time `keep`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// One full snapshot is kept for each interval of this length.
    pub every: Period,
    /// How long the snapshots are kept.
    pub keep: Period,
}

/// The retention policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Policy {
    /// Rules for full snapshots by age.
    pub fulls: Vec<Rule>,
    /// Number of newest verified full snapshots to keep, regardless of age.
    pub keep_last: usize,
    /// How long the change log is kept. Every revision in this period can be restored.
    pub tail: Period,
    /// Files younger than this are not deleted, except for files that a merge has replaced.
    pub min_age: Period,
    /// How long files are kept after a merge has replaced them, because a reader may still use them.
    pub superseded: Period,
    /// If the source has lost most of its collections or keys, keep the last point in time before the loss, until you
    /// acknowledge the loss or set this to `false`.
    pub keep_before_loss: bool,
}

impl Default for Policy {
    fn default() -> Self {
        let rule = |every, keep| Rule { every, keep };
        Self {
            fulls: vec![
                rule(Period::hours(6), Period::days(7)),
                rule(Period::days(1), Period::days(30)),
                rule(Period::days(7), Period::days(90)),
            ],
            keep_last: 3,
            tail: Period::days(7),
            min_age: Period::days(1),
            superseded: Period::hours(1),
            keep_before_loss: true,
        }
    }
}

fn invalid(why: &str) -> Error {
    Error::new(ErrorKind::InvalidPolicy, format!("the retention policy is not valid: {why}"))
}

impl Policy {
    /// What applies while nobody has chosen a policy: no point in time expires.
    pub fn keeping_all() -> Self {
        let forever = Period(PERIOD_MAX);
        Self {
            fulls: vec![Rule { every: Period(SECOND), keep: forever }],
            keep_last: KEEP_LAST_MAX,
            tail: forever,
            ..Self::default()
        }
    }

    /// Whether somebody has chosen it, and a record can have it: the text of a period is never zero.
    pub fn is_storable(&self) -> bool {
        let of_rules = self.fulls.iter().flat_map(|rule| [rule.every, rule.keep]);
        let mut periods = of_rules.chain([self.tail, self.min_age, self.superseded]);
        *self != Self::keeping_all() && periods.all(|period| period.0 > 0)
    }

    /// Validates the policy.
    ///
    /// # Errors
    /// [`Error`] with the first problem found.
    pub fn check(&self) -> Result<(), Error> {
        if self.fulls.is_empty() && self.keep_last == 0 {
            return Err(Error::new(ErrorKind::InvalidPolicy, "the retention policy keeps no full snapshots")
                .advise("add a rule, or set keep-last"));
        }
        if let Some(rule) = self.fulls.iter().find(|rule| rule.keep < rule.every) {
            return Err(Error::new(
                ErrorKind::InvalidPolicy,
                format!("the rule with every: {} and keep: {} keeps no full snapshots", rule.every, rule.keep),
            )
            .advise("`keep` must not be shorter than `every`"));
        }
        if self.fulls.len() > RULES_MAX {
            return Err(invalid("more than 16 rules"));
        }
        if self.keep_last > KEEP_LAST_MAX {
            return Err(invalid("keep-last is more than 10000"));
        }
        if self.tail.millis() < TAIL_MIN {
            return Err(invalid("`tail` is less than 1 minute"));
        }
        Ok(())
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::keeping_all() {
            return f.write_str("none was chosen, so every point in time is kept");
        }
        f.write_str("keep ")?;
        for rule in &self.fulls {
            write!(f, "a full snapshot every {} for {}, ", rule.every, rule.keep)?;
        }
        let newest = eyrie_text::plural(self.keep_last as u64, "full snapshot");
        write!(f, "the newest {newest}, the change log for {}, and everything younger than {}", self.tail, self.min_age)
    }
}
