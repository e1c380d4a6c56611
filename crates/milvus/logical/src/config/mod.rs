//! Configuration: merges `backup.yaml` (v1 or v2), environment variables and `--set` into [`Settings`].
//!
//! ```text
//! file (v1 or v2) ┐
//! environment     ├─▶ values by v2 key, each with its source ─▶ validated settings
//! --set           ┘
//! ```
//!
//! Precedence, highest first: `--set`, environment, file, default. Unknown keys produce a warning, so that typos are
//! noticed.

mod keys;
mod location;
mod read;
mod settings;
mod storage;
mod typed_values;

#[cfg(test)]
mod tests;

use crate::{Error, ErrorKind};
pub use location::find_file;
pub use read::{ConfigSources, Read, file, read};
pub use settings::{Concurrency, EtcdSettings, Settings};
pub use storage::{Provider, StorageSettings, Volume};

/// Creates the error for an invalid value at `place`: a file, an environment variable or a flag.
fn invalid(place: &str, why: impl Into<String>) -> Error {
    Error::new(ErrorKind::Config, why).context(place)
}
