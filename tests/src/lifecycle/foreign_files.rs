//! Files of others in the archive's folders. No command changes or deletes them.

use std::fs;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};

use super::storage::Storage;
use super::violation::require;
use super::world::World;

const NAMES: [&str; 9] = [
    "objects/insert_log/900000/2/3/100/4",
    "objects/photos/owl.jpg",
    "packs/1.pack.bak",
    "full/db.snapshot",
    "tail/00000001/notes.txt",
    "index/index.html",
    "rows/2026.csv",
    "checkpoint/model.ckpt",
    "reports/monday",
];
const CONTENT: &str = "of somebody else";
/// Older than any orphan has to be, also after the clock was set back.
const AGE: Duration = Duration::from_secs(1000 * 24 * 3600);

impl World {
    pub(super) fn add_foreign_file(&mut self, choice: usize) -> Result<()> {
        // only a folder lets the test set the age of a file
        let Storage::Folder(archive) = &self.storage else { return Ok(()) };
        // no archive is founded among the objects of a Milvus
        if self.oracle.listing.ranges.is_empty() {
            return Ok(());
        }
        let name = NAMES[choice % NAMES.len()];
        let path = archive.join(name);
        let shown = path.display();
        let folder = path.parent().context("its folder")?;
        self.shell.record(format!(
            "mkdir -p {}; printf '{CONTENT}' > {shown}; touch -d 2020-01-01 {shown}",
            folder.display()
        ));

        fs::create_dir_all(folder)?;
        fs::write(&path, CONTENT)?;
        fs::File::open(&path)?.set_modified(SystemTime::now() - AGE)?;
        self.foreign_files.push(name.to_owned());
        Ok(())
    }

    pub(super) fn check_foreign_files(&self) -> Result<()> {
        for name in &self.foreign_files {
            let is_intact = self.storage.read(name).is_ok_and(|bytes| bytes == CONTENT.as_bytes());
            require!(is_intact, "a file of others is deleted or changed", "{name}");
        }
        Ok(())
    }
}
