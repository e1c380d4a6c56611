//! Divides work among processes: a first backup, a verification, or a restore.

use std::fmt;
use std::str::FromStr;

use eyrie_basics::stored_as_text;
use serde::{Deserialize, Serialize};

use crate::ids::Sha256;
use crate::limits::{SHARD_WEIGHT_OF_OBJECT, SHARDS_MAX};

/// One of several shares, written `I/N` with `I` from 1 to `N`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Shard {
    /// From 1 to `count`.
    pub number: u32,
    /// Number of all shards.
    pub count: u32,
}

impl Shard {
    /// The shard of `count` shards that has this key. It does not depend on which other keys exist.
    pub fn of_key(key: &[u8], count: u32) -> Self {
        let [a, b, c, d, ..] = Sha256::of(key).0;
        Self { number: u32::from_be_bytes([a, b, c, d]) % count + 1, count }
    }

    /// Whether this key is one of its own.
    pub fn has_key(self, key: &[u8]) -> bool {
        Self::of_key(key, self.count) == self
    }

    /// Selects its items, a range of about equal work. `items` returns all in the same order, with their sizes.
    pub fn select<T, I>(self, items: impl Fn() -> I) -> impl Iterator<Item = T>
    where
        I: Iterator<Item = (T, u64)>,
    {
        let weight = |len: u64| u128::from(len) + u128::from(SHARD_WEIGHT_OF_OBJECT);
        let total: u128 = items().map(|(_, len)| weight(len)).sum();

        let mut before = 0;
        let numbered = items().map(move |(item, len)| {
            let number = 1 + (before + weight(len) / 2) * u128::from(self.count) / total;
            before += weight(len);
            (item, number)
        });
        let own = u128::from(self.number);
        numbered
            .skip_while(move |(_, number)| *number < own)
            .map_while(move |(item, number)| (number == own).then_some(item))
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers = text.split_once('/').and_then(|(number, count)| number.parse().ok().zip(count.parse().ok()));
        match numbers {
            Some((number, count)) if (1..=count).contains(&number) && count <= SHARDS_MAX => Ok(Self { number, count }),
            _ => Err(format!("use I/N with I from 1 to N, such as 2/8; N is at most {SHARDS_MAX}")),
        }
    }
}

stored_as_text!(Shard);

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_have_each_item_once_and_about_equal_work() {
        let lens: Vec<u64> = (0..1000).map(|at| if at < 100 { 10 << 20 } else { at }).collect();
        let share = |number, count| Shard { number, count }.select(|| lens.iter().copied().enumerate());
        for count in [1, 2, 7, 5000] {
            assert!((1..=count).flat_map(|number| share(number, count)).eq(0..lens.len()), "{count} shards");
        }

        let work = |number| share(number, 4).map(|at| lens[at] + SHARD_WEIGHT_OF_OBJECT).sum::<u64>();
        assert!((2..=4).all(|number| work(number).abs_diff(work(1)) < work(1) / 10));
        assert_eq!(Shard { number: 1, count: 2 }.select(std::iter::empty::<((), u64)>).count(), 0);
    }

    #[test]
    fn shards_are_numbered_from_one() {
        assert_eq!("2/8".parse(), Ok(Shard { number: 2, count: 8 }));
        for text in ["", "1", "0/2", "3/2", "1/0", "-1/2", "1/2/3", "1/10001"] {
            assert!(text.parse::<Shard>().is_err(), "{text}");
        }
    }
}
