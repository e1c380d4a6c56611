//! Lengths of time in settings.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{InvalidText, stored_as_text};

const SECOND: u64 = 1000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const WEEK: u64 = 7 * DAY;
/// Maximum period in milliseconds; longer ones are treated as typing errors.
const PERIOD_MAX: u64 = 100 * 366 * DAY;

/// A positive length of time, written as `45s`, `30m`, `6h`, `7d` or `2w`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Period(u64);

impl Period {
    pub const MIN: Self = Self(SECOND);
    pub const MAX: Self = Self(PERIOD_MAX);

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
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let bad = |why| {
            InvalidText::new(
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
