//! Gives a restored directory, whose log is still empty, to another member of the same cluster.
//!
//! ```text
//! a new log is created in wal/reassigning ─▶ its segment replaces the old one ─▶ the identity is replaced
//! ```

use std::fs;

use eyrie_state::MemberId;

use super::{DataDir, at};
use crate::wal::{Wal, WalMeta, WalOptions};
use crate::{Error, ErrorKind, atomic};

const STAGING: &str = "reassigning";

impl DataDir {
    /// Makes this the directory of `member`. Returns `false`, and changes nothing, if the log has an entry or a vote.
    ///
    /// # Errors
    /// The log cannot be read or written. The same call completes an interrupted one.
    pub fn reassign_unused(&mut self, member: MemberId, name: &str) -> Result<bool, Error> {
        let meta = |member: MemberId| WalMeta { cluster: self.identity.cluster.0, member: member.0 };
        let open = |member| Wal::open(&self.wal_path, meta(member), WalOptions::default()).map(|(_, found)| found);
        let found = match open(self.identity.member) {
            Err(error) if error.kind == ErrorKind::ForeignLog => open(member)?,
            found => found?,
        };
        if !found.entries.is_empty() || found.hard_state.vote != 0 {
            return Ok(false);
        }

        let staging = self.wal_path.join(STAGING);
        atomic::remove_dir(&staging).map_err(at("remove", &staging))?;
        let mut wal = Wal::create(&staging, meta(member), &found.start, WalOptions::default())?;
        wal.append(&[], Some(&found.hard_state))?;
        wal.sync()?;
        drop(wal);

        for entry in fs::read_dir(&staging).map_err(at("read", &staging))? {
            let entry = entry.map_err(at("read", &staging))?;
            if entry.path().extension().is_some_and(|extension| extension == "wal") {
                let segment = self.wal_path.join(entry.file_name());
                atomic::rename(&entry.path(), &segment).map_err(at("replace", &segment))?;
            }
        }
        atomic::remove_dir(&staging).map_err(at("remove", &staging))?;

        self.identity.member = member;
        name.clone_into(&mut self.identity.name);
        self.write_identity(true)?;
        Ok(true)
    }
}
