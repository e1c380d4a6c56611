//! What no setting says about an installation: the store's program and directory, the owners of the files, and whether
//! Milvus asks for a login.

use std::path::Path;

use eyrie_milvus_client::search::connect_ready;
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_object_storage::owner::Owner;
use serde::{Deserialize, Serialize};

use crate::config::{Config, MilvusSection, QueueConfig};
use crate::limits::LOGIN_PROBE_LIMIT;
use crate::local_store::{LocalStore, find_store};

/// What the backup has seen on its machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Installation {
    /// The store, if it ran there.
    pub store: Option<LocalStore>,
    /// The owner of its data directory, unless that was root.
    pub store_user: Option<Account>,
    /// The owner of Milvus's folders, unless that was root.
    pub milvus_user: Option<Account>,
    /// Whether Milvus has rejected a client without a login; `None` if it has not answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asks_for_login: Option<bool>,
}

/// A user of the backup's machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The user's ID.
    pub uid: u32,
    /// The group's ID.
    pub gid: u32,
    /// The user's name, which may have other IDs on a new machine.
    pub name: Option<String>,
}

impl Installation {
    /// Inspects this machine. `embedded_dir` is Milvus's `etcd.data.dir`, if it uses that. Blocks.
    pub(crate) fn observe(config: &Config, embedded_dir: Option<&Path>) -> Self {
        let store = find_store(&config.source.endpoints);
        let store_user = store.as_ref().map(|store| store.data_dir.as_path()).or(embedded_dir).and_then(Account::of);

        let mut folders = Vec::from_iter(embedded_dir);
        if let Some(section) = &config.milvus {
            folders.extend(section.queue.as_ref().and_then(QueueConfig::folder));
            if let BucketUrl::File(folder) = &section.bucket.url {
                folders.push(folder);
            }
        }
        Self { store, store_user, milvus_user: folders.into_iter().find_map(Account::of), asks_for_login: None }
    }

    pub(crate) fn is_unknown(&self) -> bool {
        *self == Self::default()
    }
}

impl Account {
    fn of(folder: &Path) -> Option<Self> {
        let Owner { uid, gid } = Owner::of(folder).filter(|owner| owner.uid != 0)?;
        Some(Self { uid, gid, name: find_user_name(uid) })
    }

    /// The user of this machine with the same name.
    pub fn find_by_name(&self) -> Option<Owner> {
        list_users().into_iter().find(|(name, _)| self.name.as_ref() == Some(name)).map(|(_, owner)| owner)
    }
}

/// Asks the running Milvus, since a variable may override its files.
pub(crate) async fn probe_login(config: &Config) -> Option<bool> {
    let anonymous = MilvusSection { user: None, password: None, ..config.milvus.clone()? }.connection().ok()?;
    match tokio::time::timeout(LOGIN_PROBE_LIMIT, connect_ready(&anonymous)).await.ok()? {
        Ok(_) => Some(false),
        Err(error) => (error.kind == eyrie_milvus_client::ErrorKind::Denied).then_some(true),
    }
}

/// The name of a user of this machine.
pub fn find_user_name(uid: u32) -> Option<String> {
    list_users().into_iter().find(|(_, owner)| owner.uid == uid).map(|(name, _)| name)
}

fn list_users() -> Vec<(String, Owner)> {
    let parse = |line: &str| {
        let fields: Vec<&str> = line.split(':').collect();
        let [name, _, uid, gid, ..] = fields[..] else { return None };
        Some((name.to_owned(), Owner { uid: uid.parse().ok()?, gid: gid.parse().ok()? }))
    };
    std::fs::read_to_string("/etc/passwd").unwrap_or_default().lines().filter_map(parse).collect()
}
