//! The file `peers`: what a member knows about the other members, apart from its tables, which may be damaged.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::{PEERS, at};
use crate::{Error, ErrorKind, atomic};

const FIRST_WORDS: &str = "eyrie-peers 1";

/// The content of the file. All maps are by member ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeersFile {
    /// The member that wrote it.
    pub member: u64,
    /// The random mark of this data directory.
    pub mark: u64,
    /// 1 founding, 2 joining, 3 admitted.
    pub stage: u32,
    /// The marks of the founders.
    pub founders: BTreeMap<u64, u64>,
    /// The marks of other members.
    pub known: BTreeMap<u64, u64>,
    /// Random if the member continued alone, else 0.
    pub fork: u64,
    /// The cluster's founding may have had members without marks.
    pub predates_marks: bool,
    /// The peer URLs of all members.
    pub peer_urls: BTreeMap<u64, Vec<String>>,
    /// The ID of the cluster that was running at this member's address when this store was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub yields_to: Option<u64>,
    /// The member has met such a cluster, but yields no longer. It replaces no cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_yielded: bool,
}

impl PeersFile {
    /// Reads the file in a data directory, if there is one.
    ///
    /// # Errors
    /// [`ErrorKind::PeersDamaged`], [`ErrorKind::Io`].
    pub fn read(dir: &Path) -> Result<Option<Self>, Error> {
        let file = dir.join(PEERS);
        let bytes = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other.map_err(at("read", &file))?,
        };

        let text = String::from_utf8_lossy(&bytes);
        let json = text.lines().nth(1).filter(|json| text == page(json));
        json.and_then(|json| serde_json::from_str(json).ok()).map(Some).ok_or_else(|| {
            Error::new(ErrorKind::PeersDamaged, format!("{}: its checksum does not match", file.display()))
                .advise("if this is the only member, or with --force-new-cluster, delete that file and start again")
        })
    }

    /// Replaces the file in a data directory; durable when it returns.
    ///
    /// # Errors
    /// [`ErrorKind::Io`].
    pub fn write(&self, dir: &Path) -> Result<(), Error> {
        let file = dir.join(PEERS);
        let json = serde_json::to_string(self).map_err(io::Error::other).map_err(at("encode", &file))?;
        atomic::write(&file, page(&json).as_bytes()).map_err(at("write", &file))
    }
}

fn page(json: &str) -> String {
    format!("{FIRST_WORDS} {:08x}\n{json}\n", crc32c::crc32c(json.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Version 1, which every later release must read.
    const VERSION_1: &str = "eyrie-peers 1 5495b161\n{\"member\":1,\"mark\":10,\"stage\":3,\"founders\":{\"1\":10,\"2\":20},\
                             \"known\":{\"3\":30},\"fork\":0,\"predates_marks\":false,\
                             \"peer_urls\":{\"1\":[\"http://a:2380\"]}}\n";

    #[test]
    fn the_first_version_is_read_and_written_and_damage_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(PEERS);
        assert_eq!(PeersFile::read(dir.path()).unwrap(), None);

        fs::write(&path, VERSION_1).unwrap();
        let file = PeersFile::read(dir.path()).unwrap().unwrap();
        assert_eq!((file.mark, file.founders[&2], file.known[&3]), (10, 20, 30));
        file.write(dir.path()).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), VERSION_1);

        fs::write(&path, VERSION_1.replace(":30", ":31")).unwrap();
        assert_eq!(PeersFile::read(dir.path()).unwrap_err().kind, ErrorKind::PeersDamaged);
    }
}
