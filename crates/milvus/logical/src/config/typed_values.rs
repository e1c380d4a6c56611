//! Reads single values as text, numbers, booleans and lists; errors name the place of the value.

use super::invalid;
use super::read::Values;
use crate::{Error, Result};

/// Typed access to the merged values.
pub(super) struct Get<'v>(pub(super) &'v Values);

impl Get<'_> {
    pub(super) fn text(&self, key: &str) -> Option<String> {
        self.0.get(key).map(|(value, _)| value.clone())
    }

    pub(super) fn wrong(&self, key: &str, why: String) -> Error {
        invalid(self.0.get(key).map_or(key, |(_, place)| place), why)
    }

    pub(super) fn number<T: std::str::FromStr + TryFrom<i128>>(&self, key: &str) -> Result<T> {
        let text = self.text(key).unwrap_or_default();
        let number = text.trim().parse().ok().or_else(|| T::try_from(eyrie_text::integer(&text)?).ok());
        number.ok_or_else(|| self.wrong(key, "the value is not a valid number for this setting".into()))
    }

    pub(super) fn at_least_one(&self, key: &str) -> Result<usize> {
        match self.number(key)? {
            0 => Err(self.wrong(key, "the value is 0; it must be at least 1".into())),
            number => Ok(number),
        }
    }

    /// An optional limit, in multiples of `unit`.
    pub(super) fn limit(&self, key: &str, unit: u64) -> Result<Option<u64>> {
        match self.text(key) {
            None => Ok(None),
            Some(_) => match self.number::<u64>(key)? {
                0 => Err(self.wrong(key, "the value is 0; omit the key for no limit".into())),
                number => Ok(Some(number.saturating_mul(unit))),
            },
        }
    }

    /// A comma-separated list.
    pub(super) fn list(&self, key: &str) -> Vec<String> {
        eyrie_text::list(&self.text(key).unwrap_or_default())
    }

    pub(super) fn truth(&self, key: &str) -> Result<bool> {
        match self.text(key).filter(|text| !text.is_empty()) {
            None => Ok(false),
            Some(text) => {
                eyrie_text::truth(&text).ok_or_else(|| self.wrong(key, format!("`{text}` is neither true nor false")))
            }
        }
    }
}
