//! The endings of names that tell how a stored file is compressed and encrypted.

use std::borrow::Borrow;

/// Compression and encryption of a stored file, as given by the suffixes of its name; the outermost comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Encoding {
    /// Compressed with zstd.
    pub zstd: bool,
    /// Encrypted with age, after compression.
    pub age: bool,
}

impl Encoding {
    /// The file name suffix.
    pub fn ending(self) -> &'static str {
        match (self.zstd, self.age) {
            (false, false) => "",
            (true, false) => ".zst",
            (false, true) => ".age",
            (true, true) => ".zst.age",
        }
    }

    /// Parses the suffixes of `name`.
    pub fn of(name: &impl Borrow<str>) -> Self {
        let name: &str = name.borrow();
        let decrypted = name.strip_suffix(".age");
        Self { zstd: decrypted.unwrap_or(name).ends_with(".zst"), age: decrypted.is_some() }
    }
}
