//! The retention policy and its validation.

use std::fmt;

pub use eyrie_basics::Period;
use serde::{Deserialize, Serialize};

use crate::{Error, ErrorKind};

/// Minimum retention of the change log in milliseconds.
const TAIL_MIN: u64 = 60_000;
/// Maximum number of rules.
const RULES_MAX: usize = 16;
/// Maximum of `keep-last`.
const KEEP_LAST_MAX: usize = 10_000;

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
        let forever = Period::MAX;
        Self {
            fulls: vec![Rule { every: Period::MIN, keep: forever }],
            keep_last: KEEP_LAST_MAX,
            tail: forever,
            ..Self::default()
        }
    }

    /// Whether it keeps all that the other keeps.
    pub fn covers(&self, other: &Self) -> bool {
        self.tail >= other.tail
            && self.min_age >= other.min_age
            && self.keep_last >= other.keep_last
            && other.fulls.iter().all(|rule| self.has_rule_like(rule))
    }

    /// Raises each setting whose name `is_open` accepts, so that it keeps what the other policy keeps.
    pub fn raise_to(&mut self, other: &Self, is_open: impl Fn(&str) -> bool) {
        let periods = [("tail", &mut self.tail, other.tail), ("min-age", &mut self.min_age, other.min_age)];
        for (_, own, wanted) in periods.into_iter().filter(|(name, ..)| is_open(name)) {
            *own = wanted.max(*own);
        }
        if is_open("keep-last") {
            self.keep_last = self.keep_last.max(other.keep_last);
        }
        if is_open("fulls") {
            let further: Vec<Rule> = other.fulls.iter().copied().filter(|rule| !self.has_rule_like(rule)).collect();
            self.fulls.extend(further);
        }
    }

    fn has_rule_like(&self, rule: &Rule) -> bool {
        self.fulls.iter().any(|own| own.every <= rule.every && own.keep >= rule.keep)
    }

    /// Whether somebody has chosen it, and a record can have it: the text of a period is never zero.
    pub fn is_storable(&self) -> bool {
        let of_rules = self.fulls.iter().flat_map(|rule| [rule.every, rule.keep]);
        let mut periods = of_rules.chain([self.tail, self.min_age, self.superseded]);
        *self != Self::keeping_all() && periods.all(|period| period.millis() > 0)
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
