//! Merges files and environment variables as Milvus does.

use std::collections::{BTreeMap, BTreeSet};

use super::{EffectiveSettings, FILES, Overrides, table, yaml};
use crate::{Error, Result};

/// Where the `milvus.yaml` of Milvus's image differs from the built-in defaults, which are all empty.
const OF_IMAGE: [(&str, &str); 3] =
    [("minio.rootPath", "files"), ("pulsar.address", "localhost"), ("rocksmq.path", super::queue::ROCKSMQ_PATH)];
const VARIABLE_PREFIX: &str = "MILVUS_CONF_";

/// Settings from several sources. A later file overrides an earlier one, and variables override all files.
///
/// As in Milvus, names are compared without case, `.`, `_` and `/`: `ETCD_ROOT_PATH` sets `etcd.rootPath`.
#[derive(Clone, Default)]
pub struct Layers {
    /// Whether one of the files takes the place of the image's `milvus.yaml`.
    has_main_file: bool,
    files: BTreeMap<String, String>,
    /// The names in the files and overrides, as they are written there.
    names: BTreeSet<String>,
    /// The variables by their own names.
    pub(super) environment: BTreeMap<String, String>,
    variables: BTreeMap<String, String>,
    /// Variables with the prefix `MILVUS_CONF_`, which override the others.
    prefixed: BTreeMap<String, String>,
    overrides: BTreeMap<String, String>,
}

impl Layers {
    /// Adds the text of a file that overrides Milvus's `milvus.yaml`. `name` is for errors.
    ///
    /// # Errors
    /// The text is not YAML.
    pub fn add_yaml(&mut self, name: &str, text: &str) -> Result<()> {
        let values = yaml::read_values(text).map_err(|why| {
            Error::unsupported(format!("cannot read Milvus's settings in {name}: {}", why.what()))
                .advise("correct that file")
                .caused_by(why)
        })?;
        values.into_iter().for_each(|(name, value)| self.add_value(name, value));
        Ok(())
    }

    /// Adds one of [`FILES`]. With a `milvus.yaml`, the settings that no source has get their built-in defaults.
    pub fn add_file(&mut self, file: &str, owner: &str, text: &str) -> Result<()> {
        self.has_main_file |= file == FILES[0];
        self.add_yaml(owner, text)
    }

    /// Adds a value as if a further file had it.
    pub fn add_value(&mut self, name: String, value: String) {
        self.files.insert(normalize(&name), value);
        self.names.insert(name);
    }

    /// The names and values that the files have.
    pub fn list_file_values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.names.iter().filter_map(|name| Some((name.as_str(), self.files.get(&normalize(name))?.as_str())))
    }

    /// Adds a variable of Milvus's environment.
    pub fn add_variable(&mut self, name: &str, value: &str) {
        self.environment.insert(name.to_owned(), value.to_owned());
        match name.strip_prefix(VARIABLE_PREFIX) {
            Some(name) => self.prefixed.insert(normalize(name), value.to_owned()),
            None => self.variables.insert(normalize(name), value.to_owned()),
        };
    }

    /// Adds what the user has stated. It overrides all other sources.
    pub fn add_overrides(&mut self, overrides: &Overrides) {
        for (name, value) in overrides.iter() {
            self.overrides.insert(normalize(name), value.to_owned());
            self.names.insert(name.to_owned());
        }
    }

    /// The value of a setting such as `minio.port`. The items of a list are separated by commas.
    pub fn get(&self, name: &str) -> Option<&str> {
        let of_image = OF_IMAGE.iter().find(|(known, _)| *known == name && !self.has_main_file);
        self.get_stated(name).or(of_image.map(|(_, value)| *value))
    }

    /// All settings that the files name, and those of connections that only variables set. The name of a variable does
    /// not show where its sections end.
    pub fn effective(&self) -> EffectiveSettings {
        let mut settings = EffectiveSettings::default();
        for name in table::FOLLOWED.into_iter().chain(self.names.iter().map(String::as_str)) {
            self.get_stated(name).filter(|_| !name.is_empty()).into_iter().for_each(|value| settings.set(name, value));
        }
        settings
    }

    /// The value, unless it is empty.
    pub(super) fn get_filled(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    pub(super) fn get_or(&self, name: &str, default: &str) -> String {
        self.get_filled(name).unwrap_or(default).to_owned()
    }

    /// Whether a setting is true for Go's `ParseBool`.
    pub(super) fn is_on(&self, name: &str) -> bool {
        matches!(self.get(name), Some("1" | "t" | "T" | "true" | "True" | "TRUE"))
    }

    /// A path, unless it is empty or one of the placeholders in the image's file.
    pub(super) fn get_path(&self, name: &str) -> Option<String> {
        self.get_filled(name).filter(|path| !path.starts_with("/path/to/")).map(str::to_owned)
    }

    pub(super) fn get_port(&self, name: &str, default: u16) -> Result<u16> {
        let Some(text) = self.get_filled(name) else { return Ok(default) };
        text.parse().map_err(|_| {
            Error::unsupported(format!("Milvus's setting {name} is {text:?}, which is not a port"))
                .advise("correct it in Milvus's configuration")
        })
    }

    /// The settings of these sections that have a value, and that Eyrie neither follows nor knows to be harmless.
    pub(super) fn list_not_understood(&self, sections: &[&str]) -> Vec<String> {
        let prefixed = self.environment.keys().filter_map(|name| name.strip_prefix(VARIABLE_PREFIX));
        let names: BTreeSet<&str> =
            self.names.iter().map(String::as_str).chain(prefixed).chain(table::NOT_FOLLOWED).collect();
        let is_in_section = |name: &str| {
            let name = name.to_lowercase().replace('_', ".");
            sections.iter().any(|section| name.strip_prefix(section).is_some_and(|rest| rest.starts_with('.')))
        };
        let may_matter = |name: &str| self.get_filled(name).is_some_and(|value| !table::is_harmless(name, value));
        let is_open = |name: &&str| is_in_section(name) && may_matter(name) && !table::is_understood(name);
        names.into_iter().filter(is_open).map(str::to_owned).collect()
    }

    fn get_stated(&self, name: &str) -> Option<&str> {
        let name = normalize(name);
        let layers = [&self.overrides, &self.prefixed, &self.variables, &self.files];
        layers.into_iter().find_map(|layer| layer.get(&name)).map(String::as_str)
    }
}

pub fn normalize(name: &str) -> String {
    let name = name.to_lowercase();
    name.strip_prefix("milvus.").unwrap_or(&name).replace(['.', '_', '/'], "")
}
