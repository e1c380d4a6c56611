//! Key rings and removed keys: who can read which files after a change of the recipients.
//!
//! A ring gives private keys to other keys. So a key *knows* itself, the keys in its rings, and all that those know.
//! No backup encrypts for a key that a removed key knows.

mod plan;

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::plan::{KeyPlan, KeyRequest};
use crate::{Catalog, Fault, Sha256};

/// Private keys, encrypted for other keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRing {
    /// The ring's recipients.
    pub sealed_to: Vec<String>,
    /// The public keys of the private keys in it.
    pub holds: Vec<String>,
    /// The encrypted identity file, in Base64.
    pub content: String,
}

/// Rings and removed keys: all of an archive, or those that a record adds. None is ever taken out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyState {
    /// The rings, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rings: Vec<KeyRing>,
    /// Public keys that must not be able to read new files.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<String>,
}

/// See [`RecordBody::KeysChanged`](crate::RecordBody::KeysChanged).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysChanged {
    /// What is added.
    pub keys: KeyState,
    /// Replaces the archive's recipients, but only if a removed key knows one of them.
    pub sealed_to: Vec<String>,
}

/// A removed key could read what is encrypted for a recipient.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exposure {
    /// The removed key.
    pub removed: String,
    /// The removed key itself, or a key that it knows.
    pub recipient: String,
}

/// What one key can read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct KeyAccess {
    /// The public key.
    pub key: String,
    /// Whether new files are encrypted for it.
    pub is_recipient: bool,
    /// Whether the key was removed.
    pub is_removed: bool,
    /// Whether the key can read new files, also through a ring.
    pub reads_new_files: bool,
    /// The other keys whose private keys it has through rings.
    pub knows: Vec<String>,
    /// The recipients of each period whose files it can't read.
    pub cannot_read: Vec<Vec<String>>,
}

impl KeyRing {
    /// The name of its files, without folder and suffix.
    pub fn id(&self) -> String {
        let all = format!("{} {} {}", self.sealed_to.join(","), self.holds.join(","), self.content);
        Sha256::of(all.as_bytes()).to_string()[..16].to_owned()
    }
}

impl KeyState {
    /// Whether there is neither a ring nor a removed key.
    pub fn is_empty(&self) -> bool {
        self.rings.is_empty() && self.removed.is_empty()
    }

    /// Everything of both.
    #[must_use]
    pub fn with(&self, more: &Self) -> Self {
        let new = more.rings.iter().filter(|ring| !self.rings.contains(ring));
        Self { rings: self.rings.iter().chain(new).cloned().collect(), removed: &self.removed | &more.removed }
    }

    /// What `known` lacks of it, in parts that each fit into a record. The removed keys are last.
    pub fn additions_to(&self, known: &Self) -> Vec<Self> {
        let rings = self.rings.iter().filter(|ring| !known.rings.contains(ring));
        let rings = rings.map(|ring| Self { rings: vec![ring.clone()], removed: BTreeSet::new() });
        let removed = Self { rings: Vec::new(), removed: &self.removed - &known.removed };
        rings.chain([removed]).filter(|part| !part.is_empty()).collect()
    }

    /// A removed key that could read files for these recipients.
    pub fn find_exposure(&self, recipients: &[String]) -> Option<Exposure> {
        let direct = recipients.iter().find(|key| self.removed.contains(*key)).map(|key| (key, key));
        let through_ring = || {
            self.removed.iter().find_map(|removed| {
                let known = self.known_to(removed);
                Some((removed, recipients.iter().find(|key| known.contains(key.as_str()))?))
            })
        };
        let (removed, recipient) = direct.or_else(through_ring)?;
        Some(Exposure { removed: removed.clone(), recipient: recipient.clone() })
    }

    /// The keys that are not among these recipients, but can read their files.
    pub fn other_readers(&self, recipients: &[String]) -> Vec<String> {
        let mut readers = recipients.to_vec();
        let mut next = 0;
        while let Some(key) = readers.get(next).cloned() {
            for holder in self.rings.iter().filter(|ring| ring.holds.contains(&key)).flat_map(|ring| &ring.sealed_to) {
                if !readers.contains(holder) {
                    readers.push(holder.clone());
                }
            }
            next += 1;
        }
        readers.split_off(recipients.len())
    }

    /// Adds to each list of recipients those who know one of them, and drops the lists that another one implies.
    pub(crate) fn widen(&self, lists: &mut Vec<Vec<String>>) {
        if self.rings.is_empty() {
            return;
        }
        let is_within = |inner: &[String], outer: &[String]| inner.iter().all(|key| outer.contains(key));
        for mut list in std::mem::take(lists) {
            list.extend(self.other_readers(&list));
            if !lists.iter().any(|known| is_within(known, &list)) {
                lists.retain(|known| !is_within(&list, known));
                lists.push(list);
            }
        }
    }

    fn known_to<'a>(&'a self, key: &'a str) -> BTreeSet<&'a str> {
        let mut known = BTreeSet::from([key]);
        let mut waiting = vec![key];
        while let Some(key) = waiting.pop() {
            let rings = self.rings.iter().filter(|ring| ring.sealed_to.iter().any(|holder| holder == key));
            waiting.extend(rings.flat_map(|ring| &ring.holds).map(String::as_str).filter(|held| known.insert(held)));
        }
        known
    }

    fn can_read(&self, key: &str, recipients: &[String]) -> bool {
        let known = self.known_to(key);
        recipients.iter().any(|recipient| known.contains(recipient.as_str()))
    }
}

impl fmt::Display for Exposure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { removed, recipient } = self;
        if removed == recipient {
            write!(f, "{removed} was removed from this archive")
        } else {
            write!(f, "the removed key {removed} has the private key of {recipient} through a key ring")
        }
    }
}

impl Catalog {
    /// The rings and the removed keys.
    pub fn key_state(&self) -> &KeyState {
        &self.key_state
    }

    /// What each key that the archive has had can read; the recipients come first.
    pub fn key_access(&self, keys: &KeyState) -> Vec<KeyAccess> {
        let periods = self.recipient_lists();
        let access = |key: &String| KeyAccess {
            key: key.clone(),
            is_recipient: self.sealed_to.contains(key),
            is_removed: keys.removed.contains(key),
            reads_new_files: keys.can_read(key, &self.sealed_to),
            knows: keys.known_to(key).into_iter().filter(|other| other != key).map(str::to_owned).collect(),
            cannot_read: periods.iter().filter(|list| !keys.can_read(key, list)).map(|list| list.to_vec()).collect(),
        };
        let mut all: Vec<KeyAccess> = self
            .named_keys(keys)
            .into_iter()
            .filter(|key| *key != crate::encryption::UNKNOWN_KEY)
            .map(access)
            .collect();
        all.sort_by_key(|one| (!one.is_recipient, one.is_removed));
        all
    }

    /// The different recipients of all periods with encryption.
    fn recipient_lists(&self) -> BTreeSet<&[String]> {
        let lists = self.earlier_keys.iter().map(|period| &period.sealed_to).chain([&self.sealed_to]);
        lists.filter(|list| !list.is_empty()).map(Vec::as_slice).collect()
    }

    fn named_keys<'a>(&'a self, keys: &'a KeyState) -> BTreeSet<&'a String> {
        let of_rings = keys.rings.iter().flat_map(|ring| ring.sealed_to.iter().chain(&ring.holds));
        self.recipient_lists().into_iter().flatten().chain(of_rings).chain(&keys.removed).collect()
    }

    pub(crate) fn check_keys_changed(&self, changed: &KeysChanged) -> Result<(), Fault> {
        if changed.sealed_to.is_empty()
            || self.key_state.with(&changed.keys).find_exposure(&changed.sealed_to).is_some()
        {
            return Err(Fault::InvalidValues(
                "no recipient is left, or a removed key has the private key of a recipient",
            ));
        }
        Ok(())
    }
}
