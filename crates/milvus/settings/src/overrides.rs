//! The settings of Milvus that the user states with `init --set`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::layers::normalize;
use super::table::FOLLOWED;
use crate::{Error, Result};

/// Values by the names of Milvus's settings. They may be secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overrides(BTreeMap<String, Option<String>>);

impl Overrides {
    /// Parses `NAME=VALUE`, and `NAME` alone, which ends an earlier override.
    ///
    /// # Errors
    /// Eyrie does not use a setting of that name.
    pub fn parse(assignments: &[String]) -> Result<Self> {
        let parse = |assignment: &String| {
            let (name, value) = assignment.split_once('=').map_or((&**assignment, None), |(a, b)| (a, Some(b)));
            let Some(known) = FOLLOWED.iter().find(|known| normalize(known) == normalize(name)) else {
                // without `=`, the rest may be a value
                let name = eyrie_text::printable(name.split([':', ' ']).next().unwrap_or_default());
                return Err(Error::unsupported(format!("--set {name}: Eyrie does not use this setting")).advise(
                    "write NAME=VALUE with a Milvus setting, such as minio.rootPath=files \
                     (docs/reference/milvus-settings.md)",
                ));
            };
            Ok(((*known).to_owned(), value.map(str::to_owned)))
        };
        assignments.iter().map(parse).collect::<Result<_>>().map(Self)
    }

    /// These, changed by later ones.
    #[must_use]
    pub fn with(&self, later: &Self) -> Self {
        let mut all = self.0.clone();
        all.extend(later.0.clone());
        all.retain(|_, value| value.is_some());
        Self(all)
    }

    /// Names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_deref()?)))
    }

    /// Whether no setting is overridden.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }
}

impl std::fmt::Debug for Overrides {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}
