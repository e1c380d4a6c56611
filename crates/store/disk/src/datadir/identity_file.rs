//! The identity file of a data directory: a line with version and checksum, and a line of JSON.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use eyrie_state::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};

use super::{DataDir, DirOrigin, IDENTITY, Identity, VERSION, at, damaged};
use crate::atomic;
use crate::{Error, ErrorKind};

const FIRST_WORD: &str = "eyrie-data-dir";
/// An identity file has a few hundred bytes; a larger file isn't one.
const IDENTITY_BYTES_MAX: u64 = 64 * 1024;

/// The identity file, parsed.
pub(crate) struct IdentityFile {
    pub(crate) identity: Identity,
    pub(crate) wal_dir: Option<PathBuf>,
    pub(super) created: bool,
    pub(super) restore: bool,
    pub(crate) origin: DirOrigin,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    cluster_id: String,
    member_id: String,
    name: String,
    wal_dir: Option<PathBuf>,
    created: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    restore: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    began_empty: Option<bool>,
    #[serde(default)]
    created_ms: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaces: Vec<String>,
}

impl DataDir {
    /// Writes the identity file. `created` says whether the store is complete.
    pub(super) fn write_identity(&self, created: bool) -> Result<(), Error> {
        let file = self.path.join(IDENTITY);
        let text = Stored {
            cluster_id: format!("{:016x}", self.identity.cluster.0),
            member_id: format!("{:016x}", self.identity.member.0),
            name: self.identity.name.clone(),
            wal_dir: self.wal_dir.clone(),
            created,
            restore: self.restore && !created,
            began_empty: self.origin.began_empty.filter(|_| created),
            created_ms: self.origin.created_ms,
            replaces: self.origin.replaces.iter().map(|member| format!("{:016x}", member.0)).collect(),
        };
        let json = serde_json::to_string(&text).map_err(|e| {
            Error::new(
                ErrorKind::WrongDirectory,
                format!("cannot encode the identity file (is --wal-dir valid UTF-8?): {e}"),
            )
        })?;
        let page = format!("{FIRST_WORD} {VERSION} {:08x}\n{json}\n", crc32c::crc32c(json.as_bytes()));
        atomic::write(&file, page.as_bytes()).map_err(at("write", &file))
    }
}

/// The layout version, if there is an identity file.
pub(crate) fn read_version(path: &Path) -> Result<Option<u32>, Error> {
    let Some(text) = read_text(path)? else { return Ok(None) };
    let file = path.join(IDENTITY);
    let mut words = text.lines().next().unwrap_or_default().split(' ');
    if words.next() != Some(FIRST_WORD) {
        return Err(damaged(&file, format!("it does not begin with \"{FIRST_WORD}\"")));
    }
    match words.next().and_then(|w| w.parse().ok()) {
        Some(version) if version > 0 => Ok(Some(version)),
        _ => Err(damaged(&file, "its version is not a number")),
    }
}

/// The content, if there is an identity file.
pub(crate) fn read_identity(path: &Path) -> Result<Option<IdentityFile>, Error> {
    let Some(text) = read_text(path)? else { return Ok(None) };
    let file = path.join(IDENTITY);
    let mut lines = text.split('\n');
    let first = lines.next().unwrap_or_default();
    let json = lines.next().unwrap_or_default();
    let crc = format!("{:08x}", crc32c::crc32c(json.as_bytes()));
    if first != format!("{FIRST_WORD} {VERSION} {crc}") || lines.next() != Some("") || lines.next().is_some() {
        return Err(damaged(&file, "its checksum does not match"));
    }
    let stored: Stored = serde_json::from_str(json).map_err(|e| damaged(&file, format!("it cannot be read: {e}")))?;
    let id = |hex: &str| u64::from_str_radix(hex, 16).map_err(|_| damaged(&file, format!("{hex:?} is not an id")));
    let identity = Identity {
        cluster: ClusterId(id(&stored.cluster_id)?),
        member: MemberId(id(&stored.member_id)?),
        name: stored.name,
    };
    let replaces = stored.replaces.iter().map(|member| id(member).map(MemberId)).collect::<Result<_, _>>()?;
    let Stored { wal_dir, created, restore, began_empty, created_ms, .. } = stored;
    Ok(Some(IdentityFile {
        identity,
        wal_dir,
        created,
        restore,
        origin: DirOrigin { created_ms, began_empty, replaces },
    }))
}

fn read_text(path: &Path) -> Result<Option<String>, Error> {
    let file = path.join(IDENTITY);
    match fs::metadata(&file) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(at("read", &file)(e)),
        Ok(m) if !m.is_file() || m.len() > IDENTITY_BYTES_MAX => {
            return Err(damaged(&file, "it is not an identity file of Eyrie"));
        }
        Ok(_) => {}
    }
    let bytes = fs::read(&file).map_err(at("read", &file))?;
    String::from_utf8(bytes).map(Some).map_err(|_| damaged(&file, "it is not text"))
}
