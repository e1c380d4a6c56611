//! Makes keys, and rotates the archive to a new one. From then on, no command gets an earlier key.

use anyhow::{Context, Result};

use super::violation::require;
use super::world::World;

impl World {
    pub(super) fn make_key(&mut self) -> Result<()> {
        let outcome = self.shell.run(&format!("backup keygen {}.key", self.keys.len()))?;
        let mut words = outcome.summary.split(|letter: char| !letter.is_ascii_alphanumeric());
        self.keys.push(words.find(|word| word.starts_with("age1")).context("a public key")?.to_owned());
        Ok(())
    }

    /// Whether the archive is intact, and its last writer has used the configured key.
    pub(super) fn can_rotate(&self) -> Result<bool> {
        // the newest record that says for whom files are encrypted
        let takeover = self.read_records()?.find(|text| text.contains("\"sealed_to\"")).unwrap_or_default();
        Ok(self.features.has_format_2
            && self.paused.is_none()
            && self.damage.is_without_trace()
            && self.recipient.is_some_and(|index| takeover.contains(self.keys[index].as_str())))
    }

    pub(super) fn rotate_key(&mut self) -> Result<()> {
        let old = self.recipient.context("a recipient")?;
        let new = self.keys.len();
        let identities = self.identities();
        self.make_key()?;
        let line = format!("backup keys rotate --config eyrie.yaml --from {} --to {}", self.keys[old], self.keys[new]);
        let outcome = self.shell.run(&format!("{line}{identities}"))?;
        require!(outcome.code == 0, "a rotation fails", "{}", outcome.summary);

        (self.recipient, self.first_key) = (Some(new), new);
        self.write_config()?;
        // later damage may keep the replica from getting the key ring
        self.copy_and_check(0)
    }
}
