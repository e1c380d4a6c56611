//! A real Milvus whose collection `birds` is dropped and restored, while `fish` is written and searched.
//!
//! `birds` has a partition key, JSON, arrays, dynamic fields, generated keys, deleted rows, an index and the alias
//! `current`. The caller runs the backup, and restores by any means:
//!
//! ```text
//! let world = World::new(birds::SETTINGS)?;
//! let mut birds = Birds::create(&world)?;
//! …start a backup…  birds.drop_collection()?;  …restore…  birds.check_restored()?;
//! ```

use anyhow::{Result, ensure};
use eyrie_tests::client::Client;
use eyrie_tests::files::files;
use eyrie_tests::milvus::Milvus;
use serde_json::{Value, json};

use super::world::{PATIENCE, World};

/// The section of `eyrie.yaml` for this Milvus.
pub(crate) const SETTINGS: &str = "milvus: {bucket: '{dir}/live/objects', address: '127.0.0.1:19530'}";
/// The rows of `birds`.
pub(crate) const ROWS: u64 = 2993;

const SCRIPT: &str = "collection_session.py";

pub(crate) struct Birds<'w> {
    /// The state of `birds` before the drop.
    pub(crate) recorded: Value,
    /// Writes and searches `fish`, and ends at the first error.
    traffic: Client,
    pub(crate) milvus: Milvus,
    world: &'w World,
}

impl<'w> Birds<'w> {
    /// Starts Milvus, fills and loads both collections, and starts the traffic.
    pub(crate) fn create(world: &'w World) -> Result<Self> {
        let milvus = Milvus::start(&world.path("live"), &world.place, &world.store.endpoint())?;
        session(&milvus, &["birds"])?;
        let mut traffic = start_session(&milvus, &["write", "fish"])?;

        let recorded = session(&milvus, &["state", "birds"])?;
        ensure!(recorded["contents"]["rows"] == ROWS, "{recorded}");
        ensure!(!has_alias() || recorded["aliases"]["current"] == recorded["contents"], "{recorded}");
        traffic.wait_for("found", 0, PATIENCE)?;
        Ok(Self { recorded, traffic, milvus, world })
    }

    /// Starts the traffic again after [`Birds::check_restored`].
    pub(crate) fn restart_traffic(&mut self) -> Result<()> {
        self.traffic = start_session(&self.milvus, &["write", "fish"])?;
        self.traffic.wait_for("found", 0, PATIENCE).map(drop)
    }

    /// Drops `birds`, and returns a revision of the store that has the drop.
    pub(crate) fn drop_collection(&self) -> Result<i64> {
        session(&self.milvus, &["drop", "birds"])?;
        self.world.store.revision()
    }

    /// Checks that `birds` and its alias are as before, that nothing else is left, and that no call on `fish` failed.
    pub(crate) fn check_restored(&mut self) -> Result<()> {
        assert_eq!(session(&self.milvus, &["state", "birds"])?, self.recorded);
        assert_eq!(session(&self.milvus, &["names", "default"])?, json!(["birds", "fish"]));

        for entry in std::fs::read_dir(self.world.path("live/objects"))? {
            let path = entry?.path();
            let is_temporary = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("restore-temp"));
            ensure!(!is_temporary || files(&path)?.is_empty(), "files are left in {}", path.display());
        }
        let before = self.traffic.count("found");
        self.traffic.wait_for("found", before, PATIENCE)?;
        self.traffic.end(PATIENCE)
    }
}

/// Runs `collection_session.py`, and returns what it prints.
pub(crate) fn session(milvus: &Milvus, args: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&milvus.python(SCRIPT, args)?)?)
}

/// Starts a session that runs until it is ended.
pub(crate) fn start_session(milvus: &Milvus, args: &[&str]) -> Result<Client> {
    Client::start(milvus.script(SCRIPT, args)?)
}

/// Only Milvus 2.3 drops a collection that has an alias.
pub(super) fn has_alias() -> bool {
    eyrie_tests::peers::milvus_home().is_none()
}
