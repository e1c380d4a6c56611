//! Secrets: where they are read from, and how they are kept out of messages.

use std::fmt;
use std::path::PathBuf;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::store_error::StoreError;
use crate::{Error, ErrorKind, Result};

/// Length from which a word may be a generated key.
const KEY_LEN_MIN: usize = 16;

/// A password, key or token. Formats as `***`; only [`Secret::reveal`] returns the value.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a secret value. From now on, outputs hide it also where another program quotes it.
    pub fn new(secret: impl Into<String>) -> Self {
        let secret = secret.into();
        eyrie_text::remember_secret(&secret);
        Self(secret)
    }

    /// Returns the value. Pass it only to the call that needs it, never to a message.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Source of a secret. In YAML `!file /path` or `!env NAME`; configuration files can't contain the secret itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SecretSource {
    /// The content of a file, without surrounding white space.
    File(PathBuf),
    /// An environment variable.
    Env(String),
    /// The value itself, taken from another program's configuration. It is neither read from nor written to Eyrie's.
    #[serde(skip)]
    Given(Secret),
}

impl<'de> Deserialize<'de> for SecretSource {
    /// Replaces the parser's error, which would quote the value and with it a possible secret.
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "lowercase")]
        enum Tagged {
            File(PathBuf),
            Env(String),
        }
        match Tagged::deserialize(from) {
            Ok(Tagged::File(path)) => Ok(Self::File(path)),
            Ok(Tagged::Env(name)) => Ok(Self::Env(name)),
            Err(_) => Err(D::Error::custom(
                "a secret must not be written here; reference it with `!file /path` or `!env NAME`",
            )),
        }
    }
}

impl SecretSource {
    /// Reads the secret.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the file can't be read, the variable is not set, or the secret is empty. The message
    /// never contains the secret.
    pub fn resolve(&self) -> Result<Secret> {
        self.read().map_err(|cause| Error::new(ErrorKind::Config, cause))
    }

    /// Like `resolve`, for a store's client, which needs the value itself.
    pub(crate) fn reveal(&self) -> Result<String, StoreError> {
        self.read().map(|secret| secret.0).map_err(StoreError::config)
    }

    /// Reads text with private keys. These have a checksum, so quotes and other traces of copying are no error.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the file can't be read, or the variable is not set.
    pub fn resolve_keys(&self) -> Result<Secret> {
        let text = match self {
            Self::File(path) if path.exists() => Some(
                eyrie_text::read_lossy(path)
                    .map_err(|why| Error::new(ErrorKind::Config, format!("the secret {self} cannot be used: {why}")))?,
            ),
            Self::Env(name) => std::env::var(name).ok(),
            Self::File(_) | Self::Given(_) => None,
        };
        text.map_or_else(|| self.resolve(), |text| Ok(Secret::new(text.trim())))
    }

    fn read(&self) -> Result<Secret, String> {
        let text = match self {
            Self::File(path) => {
                let wrong = |why: String| format!("the secret {self} cannot be used: {why}");
                eyrie_text::path(&path.to_string_lossy()).map_err(|flaw| wrong(flaw.to_string()))?;
                eyrie_text::read_secret(path).map_err(|error| wrong(error.to_string()))?
            }
            Self::Env(name) => {
                let text =
                    std::env::var(name).map_err(|_| format!("the environment {self} for a secret is not set"))?;
                eyrie_text::secret_of_variable(&text)
                    .map_err(|why| format!("the environment variable {name} for a secret cannot be used: {why}"))?
            }
            Self::Given(secret) => secret.reveal().trim().to_owned(),
        };
        if text.is_empty() {
            return Err(format!("the secret from {self} is empty"));
        }
        Ok(Secret::new(text))
    }
}

impl fmt::Display for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) if looks_like_secret(&path.to_string_lossy()) && !path.exists() => f.write_str(
                "file *** (its name looks like the secret itself: use the path of a file that contains the secret)",
            ),
            Self::Env(name) if !is_variable_name(name) && std::env::var_os(name).is_none() => {
                f.write_str("variable *** (its name looks like the secret itself: use the name of a variable)")
            }
            Self::File(path) => write!(f, "file {}", path.display()),
            Self::Env(name) => write!(f, "variable {name}"),
            Self::Given(_) => f.write_str("the configuration"),
        }
    }
}

/// Whether a path is rather an address or a random key: a long word of mixed letters and digits without a dot.
fn looks_like_secret(path: &str) -> bool {
    let is_mixed = [u8::is_ascii_uppercase, u8::is_ascii_lowercase, u8::is_ascii_digit]
        .iter()
        .all(|is_of_class| path.as_bytes().iter().any(is_of_class));
    let is_hex = path.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_word = path.len() >= KEY_LEN_MIN && !path.starts_with('/') && !path.contains(['.', ' ']);
    path.contains("://") || (is_word && (is_mixed || is_hex))
}

/// Whether a name has the usual form of a variable, and not that of an access key ID.
fn is_variable_name(name: &str) -> bool {
    let is_upper = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_');
    let is_lower = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    (is_upper && name.len() < KEY_LEN_MIN) || ((is_upper || is_lower) && name.contains('_'))
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    #[test]
    fn a_secret_never_prints() {
        let secret = Secret::new("canary-7f3a");
        assert!(!format!("{secret} {secret:?} {secret:#?}").contains("canary"));
        assert_eq!(secret.reveal(), "canary-7f3a");
    }

    #[test]
    fn sources_are_files_and_variables() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), " key\n").unwrap();
        assert_eq!(SecretSource::File(file.path().into()).resolve().unwrap().reveal(), "key");
        std::fs::write(file.path(), "\n").unwrap();
        assert_says!(SecretSource::File(file.path().into()).resolve().unwrap_err().cause, "secret_is_empty");
        let unset = SecretSource::Env("EYRIE_NO_SUCH_SECRET".into()).resolve().unwrap_err().cause;
        assert!(unset.contains("EYRIE_NO_SUCH_SECRET"), "{unset}");
        let yaml: SecretSource = yaml_serde::from_str("!env X").unwrap();
        assert_eq!(yaml, SecretSource::Env("X".into()));
        let why = yaml_serde::from_str::<SecretSource>("hunter2").unwrap_err().to_string();
        assert!(why.contains("!file") && !why.contains("hunter2"), "{why}");
    }
}
