//! Public keys for encryption and private keys for decryption.

use std::fmt;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use age::secrecy::ExposeSecret;
use age::{DecryptError, Identity};
use age_core::format::{FileKey, Stanza};

use super::key_search::find_keys;
use super::rings::Rings;
use crate::bucket::SecretSource;
use crate::{Error, ErrorKind, Result};

/// A public key. Only its private key decrypts data that is encrypted for it.
#[derive(Clone)]
pub struct Recipient(age::x25519::Recipient);

impl Recipient {
    /// Parses a public key (`age1…`).
    ///
    /// # Errors
    /// [`ErrorKind::Recipient`].
    pub fn parse(text: &str) -> Result<Self> {
        let text = text.trim();
        if text.to_ascii_uppercase().starts_with("AGE-SECRET-KEY-") {
            // The text is not included, because it is a secret.
            return Err(invalid_recipient(
                "this is a private key, but a public key is required. The public key begins with age1",
            ));
        }

        // Any other text may be a password or a private key of another kind.
        let is_public = ["age1", "ssh-", "/", "./"].iter().any(|start| text.starts_with(start));
        let shown: String = if is_public { text.chars().take(80).collect() } else { "***".into() };
        text.parse().map(Self).map_err(|_| {
            invalid_recipient(format!(
                "`{shown}` is not a valid public key. A public key begins with age1 and has 62 characters"
            ))
        })
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recipient({self})")
    }
}

/// The public keys that new data is encrypted for. If empty, data is not encrypted.
#[derive(Debug, Clone, Default)]
pub struct Recipients(Vec<Recipient>);

impl Recipients {
    /// Parses public keys. Each text is a key or `file:PATH`, a file with one key per line and `#` comments.
    ///
    /// # Errors
    /// [`ErrorKind::Recipient`], also for files without keys, which would silently disable encryption.
    pub fn parse<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Self> {
        let mut all = Vec::new();
        for text in texts {
            let Some(path) = text.strip_prefix("file:") else {
                all.push(Recipient::parse(text)?);
                continue;
            };
            let wrong = |why: String| invalid_recipient(format!("cannot read the recipients in {path}: {why}"));
            eyrie_text::path(path).map_err(|flaw| wrong(flaw.to_string()))?;
            let lines = eyrie_text::read(Path::new(path)).map_err(|error| wrong(error.to_string()))?;
            let before = all.len();
            for (number, line) in lines.lines().enumerate().map(|(number, line)| (number + 1, line.trim())) {
                if !line.is_empty() && !line.starts_with('#') {
                    let parsed = Recipient::parse(line);
                    all.push(parsed.map_err(|error| error.context(format!("{path}, line {number}")))?);
                }
            }
            if all.len() == before {
                return Err(invalid_recipient(format!("{path} contains no public key")));
            }
        }
        Ok(Self(all))
    }

    /// No recipients: data is not encrypted.
    pub fn none() -> Self {
        Self::default()
    }

    /// Whether there are no recipients, so that data is not encrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The public keys.
    pub fn texts(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    pub(super) fn each(&self) -> impl Iterator<Item = &dyn age::Recipient> {
        self.0.iter().map(|recipient| &recipient.0 as &dyn age::Recipient)
    }
}

/// Private keys. Data can be decrypted if any of them matches. They are never printed.
#[derive(Clone, Default)]
pub struct Identities {
    pub(super) given: Vec<age::x25519::Identity>,
    pub(super) rings: Option<Arc<Rings>>,
}

impl Identities {
    /// Finds the keys (`AGE-SECRET-KEY-1…`) in the text of identity files, also if it was joined, wrapped or quoted.
    ///
    /// # Errors
    /// [`ErrorKind::Identity`], without the text.
    pub fn parse(text: &str) -> Result<Self> {
        Ok(Self { given: find_keys(text)?, rings: None })
    }

    /// Generates a key that exists only in memory.
    pub fn generate() -> Self {
        Self { given: vec![age::x25519::Identity::generate()], rings: None }
    }

    /// Reads private keys from files and environment variables. `sources` may be empty.
    ///
    /// # Errors
    /// [`ErrorKind::Identity`].
    pub fn load<'a>(sources: impl IntoIterator<Item = &'a SecretSource>) -> Result<Self> {
        let mut all = Self::default();
        for source in sources {
            let text = source.resolve_keys().map_err(|error| invalid_identity(error.cause))?;
            all.given.extend(Self::parse(text.reveal()).map_err(|error| error.context(source))?.given);
        }
        Ok(all)
    }

    /// Number of private keys.
    pub fn len(&self) -> usize {
        self.given.len()
    }

    /// Whether there are no private keys.
    pub fn is_empty(&self) -> bool {
        self.given.is_empty()
    }

    /// The matching public keys.
    pub fn recipients(&self) -> Vec<Recipient> {
        self.given.iter().map(|identity| Recipient(identity.to_public())).collect()
    }

    /// The recipients of data that these keys decrypt.
    pub fn to_recipients(&self) -> Recipients {
        Recipients(self.recipients())
    }

    /// Tries the given keys, then those of the rings that are loaded.
    pub(super) fn unwrap_stanza(&self, stanza: &Stanza) -> Option<Result<FileKey, DecryptError>> {
        let given = self.given.iter().find_map(|key| key.unwrap_stanza(stanza));
        given.or_else(|| self.rings.as_ref()?.keys().iter().find_map(|key| key.unwrap_stanza(stanza)))
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identities({} of ***)", self.given.len())
    }
}

/// Generates a key, writes the identity file to `path` with access for the owner only, and returns the public key.
///
/// `created` is the date for the comment in the file. The file is durable when this returns.
///
/// # Errors
/// [`ErrorKind::KeyFile`]. Existing files are never overwritten, because archives may depend on their keys.
pub fn keygen(path: &Path, created: &str) -> Result<Recipient> {
    let not_written = |why: String| Error::new(ErrorKind::KeyFile, why);
    let identity = age::x25519::Identity::generate();
    let public = Recipient(identity.to_public());
    let text = format!("# created: {created}\n# public key: {public}\n{}\n", identity.to_string().expose_secret());
    let shown = path.display();
    let mut file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(path).map_err(|error| {
        not_written(match error.kind() {
            std::io::ErrorKind::AlreadyExists => {
                format!("{shown} already exists. Keys are never overwritten, because archives may need them")
            }
            _ => format!("cannot write {shown}: {error}"),
        })
    })?;
    let folder = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written
        .and_then(|()| std::fs::File::open(folder)?.sync_all())
        .map_err(|error| not_written(format!("cannot write {shown}: {error}; delete the file and try again")))?;
    Ok(public)
}

fn invalid_recipient(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::Recipient, why)
}

pub(super) fn invalid_identity(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::Identity, why)
}
