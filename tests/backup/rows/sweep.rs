//! Deletes and changes each file of an archive and of its replica. A restore gives all that the remaining files hold,
//! without a verification first.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use eyrie_test_support::says;
use eyrie_tests::files::{files, paths_below};
use serde_json::Value;

use super::small_queue::SmallQueue;
use crate::backup::replicas::keygen;

/// The objects of the first backup, which are in one pack.
const PACKED: usize = 120;
/// Later backups. Each adds a snapshot, a segment of the change log, an insert, and two objects in files of their own.
const LATER_BACKUPS: usize = 2;

/// An archive and its replica `far`, each with a checkpoint.
struct Scene {
    queue: SmallQueue,
    revision: i64,
    writes: Vec<String>,
    /// The records that only fill the catalogs up to their checkpoints.
    filling: BTreeSet<String>,
}

/// What a restore lacks.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Loss {
    revisions: i64,
    objects: usize,
    inserts: usize,
}

/// A single test, because the checkpoints take a minute.
#[test]
fn heavy_a_damaged_file_costs_only_what_no_other_file_has() -> Result<()> {
    let scene = Scene::prepare()?;
    let rename = |from, to| fs::rename(scene.queue.milvus.path(from), scene.queue.milvus.path(to));
    let beside_replica = scene.sweep("archive", "", |_, _, _| Loss::default())?;

    rename("replica", "away")?;
    let alone = scene.sweep("archive", "", content_of)?;

    rename("away", "replica")?;
    rename("archive", "away")?;
    let without_origin = scene.sweep("replica", "--replica far", content_of)?;

    let faults = [beside_replica, alone, without_origin].concat();
    ensure!(faults.is_empty(), "{} restores give too little:\n{}", faults.len(), faults.join("\n"));
    Ok(())
}

/// What only this file has.
fn content_of(name: &str, bytes: &[u8], is_deleted: bool) -> Loss {
    let has = |text| String::from_utf8_lossy(bytes).contains(text);
    match name.split('/').next() {
        Some("packs") if is_deleted => Loss { objects: PACKED, ..Loss::default() },
        Some("packs" | "objects") => Loss { objects: 1, ..Loss::default() },
        Some("rows") => Loss { inserts: 1, ..Loss::default() },
        // a file of the row log is of no use without the record that has its checksum, and how far it is complete
        Some("catalog") if has("complete_ms") => Loss { inserts: 1, ..Loss::default() },
        _ => Loss::default(),
    }
}

impl Scene {
    fn prepare() -> Result<Self> {
        let queue = SmallQueue::start("")?;
        let recipient = keygen(&queue.milvus)?;
        let replica = queue.milvus.path("replica").display().to_string();
        queue.configure(
            "rdb_data",
            &format!("recipients: [{recipient}]\nreplicas: [{{name: far, archive: {replica}}}]"),
        )?;
        let mut scene = Self { queue, revision: 0, writes: Vec::new(), filling: BTreeSet::new() };

        scene.back_up(10, PACKED as u64)?;
        scene.fill_until_checkpoint("archive", "")?;
        scene.fill_until_checkpoint("replica", "--replica far")?;
        (11..).take(LATER_BACKUPS).try_for_each(|segment| scene.back_up(segment, 2))?;
        Ok(scene)
    }

    fn back_up(&mut self, segment: u64, objects: u64) -> Result<()> {
        self.queue.milvus.flush_many(segment, objects)?;
        self.writes.push(self.queue.insert(1)?);
        self.queue.take_ok()?;
        self.revision = self.queue.milvus.store.revision()?;
        self.queue.milvus.backup_ok("copy").map(drop)
    }

    fn fill_until_checkpoint(&mut self, folder: &str, flags: &str) -> Result<()> {
        let milvus = &self.queue.milvus;
        let root = self.queue.milvus.path(folder);
        let before = files(&root)?;
        while !root.join("checkpoint").exists() {
            milvus.backup_ok(&format!("verify --record {flags}"))?;
        }

        let mut added: Vec<String> = files(&root)?.into_keys().filter(|name| !before.contains_key(name)).collect();
        added.retain(|name| name.starts_with("catalog/"));
        // those around the checkpoint are swept
        added.truncate(added.len() - 4);
        self.filling.extend(added.into_iter().map(|name| format!("{folder}/{name}")));
        Ok(())
    }

    /// `allowed` gets the name and the content of the file, and whether it was deleted. Returns the faults.
    fn sweep(&self, folder: &str, flags: &str, allowed: impl Fn(&str, &[u8], bool) -> Loss) -> Result<Vec<String>> {
        ensure!(self.restore(flags)?.0 == Loss::default());
        let root = self.queue.milvus.path(folder);
        let mut all = files(&root)?;
        all.retain(|name, bytes| !bytes.is_empty() && !self.filling.contains(&format!("{folder}/{name}")));
        for kind in ["catalog/", "checkpoint/", "full/", "tail/", "index/", "packs/", "objects/", "rows/"] {
            ensure!(all.keys().any(|name| name.starts_with(kind)), "there is no file in {kind}");
        }

        let mut faults = Vec::new();
        for (name, bytes) in &all {
            let mut changed = bytes.clone();
            changed[bytes.len() / 2] ^= 1;
            for is_deleted in [false, true] {
                if is_deleted { fs::remove_file(root.join(name)) } else { fs::write(root.join(name), &changed) }?;
                let (loss, said) = self.restore(flags)?;
                let most = allowed(name, bytes, is_deleted);
                if loss.revisions > most.revisions || loss.objects > most.objects || loss.inserts > most.inserts {
                    faults.push(format!("{folder}/{name}, deleted: {is_deleted}: {loss:?}\n{said}"));
                }
            }
            fs::write(root.join(name), bytes)?;
        }
        println!("{folder}: {} files", all.len());
        Ok(faults)
    }

    /// Restores the newest point, with `--partial` if something is lacking otherwise. A loss must be reported.
    fn restore(&self, flags: &str) -> Result<(Loss, String)> {
        let (loss, said) = self.restore_once(flags)?;
        if loss == Loss::default() { Ok((loss, said)) } else { self.restore_once(&format!("{flags} --partial")) }
    }

    /// Whatever is restored must be right.
    fn restore_once(&self, flags: &str) -> Result<(Loss, String)> {
        let milvus = &self.queue.milvus;
        for name in ["new-data", "new-bucket", "new-queue", "new-queue_meta_kv"] {
            let _ = fs::remove_dir_all(milvus.path(name));
        }
        let outcome =
            milvus.backup(&format!("restore -w json --identity key {} {flags}", self.queue.targets("new")))?;
        let last: Value = serde_json::from_str(outcome.stdout.lines().last().unwrap_or("null"))?;
        let done = &last["done"];
        let code = outcome.code;
        let said = format!("  exit code {code}: {} {} {}", last["error"], done["lost"], done["warnings"]);

        let writes = if milvus.path("new-queue").exists() { self.queue.read_writes("new-queue")? } else { Vec::new() };
        ensure!(writes.iter().all(|write| self.writes.contains(write)), "an insert is wrong: {said}");
        let loss = Loss {
            revisions: self.revision - done["revision"].as_i64().unwrap_or_default(),
            objects: PACKED + 2 * LATER_BACKUPS - count_equal(&milvus.path("new-bucket"), &milvus.path("bucket"))?,
            inserts: self.writes.len() - writes.len(),
        };
        let is_told = code != 0 || says!(outcome.text, "damage") || says!(outcome.text, "row_log");
        ensure!(loss == Loss::default() || is_told, "{loss:?} is not reported: {}", outcome.text);
        Ok((loss, said))
    }
}

/// The number of restored objects, which must all be right.
fn count_equal(restored: &Path, original: &Path) -> Result<usize> {
    let paths = paths_below(&restored.join("insert_log")).unwrap_or_default();
    for path in &paths {
        ensure!(fs::read(path)? == fs::read(original.join(path.strip_prefix(restored)?))?, "{path:?} is wrong");
    }
    Ok(paths.len())
}
