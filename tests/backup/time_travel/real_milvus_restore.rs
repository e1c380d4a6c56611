//! Collections, partitions and databases of the archive are restored into a real Milvus that keeps running.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::files::files;
use eyrie_tests::milvus::{Milvus, Storage};
use eyrie_tests::place::wait_until;
use eyrie_tests::runbook::Runbook;
use serde_json::{Value, json};

use super::birds::{self, Birds, session, start_session};
use super::world::{PATIENCE, World, has_all, output};

#[test]
fn heavy_a_dropped_collection_is_restored_by_one_command_and_exported() -> Result<()> {
    let world = World::new(birds::SETTINGS)?;
    let mut birds = Birds::create(&world)?;
    let tail_command = format!("tail --recipient {}", world.keygen()?);
    let mut tail = world.start(&tail_command)?;
    tail.event("full_taken")?;
    let dropped = birds.drop_collection()?;
    tail.line(|line| line["event"] == "recoverable" && line["revision"].as_i64() >= Some(dropped))?;

    let history = output(&mut world.command("history --identity key --kind dropped")?, 0)?.1;
    has_all(&history, &["eyrie restore --config eyrie.yaml --identity key --collection birds --at "])?;
    world.refuses("restore --collection birds --at before-drop", "--identity")?;
    world.refuses("restore --collection birds --data-dir new", "cannot be used with")?;
    assert_says!(world.refusal("restore --at before-drop --data-dir new")?, "add_collection", "--collection");
    world.refuses("restore --collection birds --identity key", "--at before-drop")?;
    assert_says!(
        world.refusal("restore --collection fish --identity key --at before-drop")?,
        "no_dropped_collection",
        "default.fish"
    );
    let fish = world.run("restore --collection fish --identity key --as copy --dry-run")?;
    assert_says!(fish, "collection_was_not_flushed", "default.fish");
    assert_says!(fish, "creates_collection", "default.copy");
    assert_says!(fish, "nothing_changed");

    let command = Runbook::read("collection-dropped.md")?.block("Restore it")?;
    let (report, plan) = output(&mut world.command(&format!("{command} --config eyrie.yaml --identity key -v"))?, 0)?;
    assert_says!(plan, "rows_in_segments", birds::ROWS, 2);
    assert_says!(plan, "indexes_are_listed", "IVF_FLAT", "vector");
    assert_eq!(says!(plan, "aliases_are_listed", "current"), birds::has_alias(), "{plan}");
    assert_says!(report, "collection_restored", "default.birds");
    assert_says!(report, "rows_are_searchable", birds::ROWS, 10);
    birds.check_restored()?;
    world.refuses("restore --collection birds --identity key --at before-drop", "--replace")?;
    tail.stop()?;

    let export =
        "export --collection birds --at before-drop --identity key --allow-unencrypted --to backups --name past";
    assert_says!(world.run(export)?, "one_collection_exported", 1);
    assert_says!(world.refusal(export)?, "export_exists");
    std::fs::create_dir_all(world.path("backups/begun/binlogs"))?;
    std::fs::write(world.path("backups/begun/binlogs/1"), "of another tool")?;
    assert_says!(world.refusal("export --identity key --to backups --name begun")?, "export_exists");
    std::fs::remove_dir_all(world.path("backups/begun"))?;
    // There is no row log, and `fish` has unflushed rows.
    world.refuses("export --identity key --to backups --name all", "--allow-unencrypted")?;
    let all = output(&mut world.command("export --identity key --allow-unencrypted --to backups --name all")?, 1)?.0;
    assert_says!(all, "partial_export_is_counted", 2);
    let storage = |folder| format!("storage: {{provider: local, rootPath: '{}'}}", world.path(folder).display());
    let settings =
        format!("configVersion: v2\nmilvus: {{{}}}\nbackup: {{{}}}", storage("live/objects"), storage("backups"));
    std::fs::write(world.path("backup.yaml"), settings)?;
    world.run("eyrie milvus-backup verify -n past --config backup.yaml")?;
    world.run("eyrie milvus-backup restore -n past -s _exported --rebuild_index --config backup.yaml")?;
    let mut expected = birds.recorded.clone();
    expected["aliases"] = json!({});
    assert_eq!(session(&birds.milvus, &["state", "birds_exported"])?, expected);
    take_back_by_button(&world, &mut birds, &tail_command)
}

/// The collection is dropped again, and taken back in a browser.
fn take_back_by_button(world: &World, birds: &mut Birds, tail_command: &str) -> Result<()> {
    session(&birds.milvus, &["drop", "birds_exported"])?;
    birds.restart_traffic()?;
    let mut tail = world.start(tail_command)?;
    let _console = world.serving("eyrie console --config eyrie.yaml --identity key", &phrase!("console_is_ready"))?;

    let dropped = birds.drop_collection()?;
    tail.line(|line| line["event"] == "recoverable" && line["revision"].as_i64() >= Some(dropped))?;
    super::console_actions::browse(world, &["takeBack"])?;
    birds.check_restored()
}

#[test]
fn heavy_partitions_replacements_and_databases_are_restored_on_s3() -> Result<()> {
    let mut world = World::new("milvus: {bucket: 's3://live', address: '127.0.0.1:19530'}")?;
    let s3 = world.s3(&["live"])?;
    let storage = Storage::At(s3.port, "live");
    let milvus = Milvus::start_on(&world.path("live"), &world.place, &world.store.endpoint(), storage)?;
    session(&milvus, &["zoo"])?;
    let ants = session(&milvus, &["state", "zoo.ants"])?;
    let bees = session(&milvus, &["state", "zoo.bees"])?;
    assert_eq!((&ants["contents"]["rows"], &bees["contents"]["rows"]), (&json!(499), &json!(50)));
    session(&milvus, &["load-winter"])?;
    world.run("take")?;
    session(&milvus, &["load-ants"])?;

    restore_partition_whose_drop_is_not_archived(&world, &milvus, &ants)?;
    replace_after_a_kill(&world, &milvus, &ants)?;
    follow_advice_on_existing_partition(&world, &milvus, &ants)?;

    session(&milvus, &["drop-zoo"])?;
    world.run("take")?;
    world.refuses("restore --data-dir new", "--database default --at before-drop")?;
    obey_the_verdict(&world, &milvus)?;
    let done = last_event(&world, "restore --database zoo --at before-drop")?;
    assert_eq!(done["done"]["collections"].as_array().map(Vec::len), Some(4), "with those of the failed run: {done}");
    assert_eq!(session(&milvus, &["state", "zoo.ants"])?, ants);
    assert_eq!(session(&milvus, &["state", "zoo.bees"])?, bees);
    assert_says!(world.refusal("restore --database zoo --at before-drop")?, "database_is_complete");

    let bucket = world.path("copy");
    world.run(&format!("eyrie mirror s3://live {}", bucket.display()))?;
    let left: Vec<String> = files(&bucket)?.into_keys().filter(|name| name.contains("restore-temp")).collect();
    assert_eq!(left, [""; 0]);
    Ok(())
}

fn restore_partition_whose_drop_is_not_archived(world: &World, milvus: &Milvus, ants: &Value) -> Result<()> {
    session(milvus, &["drop-winter"])?;
    let report = output(&mut world.command("restore --collection zoo.ants --partition winter --at before-drop")?, 1)?.0;
    assert_says!(report, "drop_is_not_archived");
    assert_says!(report, "partition_restored", "winter", "zoo.ants");
    assert_says!(report, "row_count", 199);
    assert_eq!(session(milvus, &["state", "zoo.ants"])?, *ants);
    Ok(())
}

/// Both commands work, also if the archive has the drop by then.
fn follow_advice_on_existing_partition(world: &World, milvus: &Milvus, ants: &Value) -> Result<()> {
    assert_says!(
        world.refusal("restore --collection zoo.ants --partition _default --replace")?,
        "partition_cannot_be_dropped"
    );
    let refusal = output(&mut world.command("restore --collection zoo.ants --partition winter --replace")?, 2)?.1;
    assert_says!(refusal, "partition_exists", "winter");
    let commands: Vec<&str> = refusal.split('`').skip(1).step_by(2).collect();
    assert_eq!(commands.len(), 2, "{refusal}");

    let said = world.run(commands[0])?;
    assert_says!(said, "collection_restored", "zoo.ants_before");
    assert_says!(said, "row_count", 199);
    session(milvus, &["drop-winter"])?;
    world.run("take")?;
    let said = world.run(commands[1])?;
    assert_says!(said, "partition_restored", "winter", "zoo.ants");
    assert_says!(said, "row_count", 199);
    assert_eq!(session(milvus, &["state", "zoo.ants"])?, *ants);
    Ok(())
}

/// The point in time has only one partition loaded, but the replaced collection has all, and so has its replacement.
fn replace_after_a_kill(world: &World, milvus: &Milvus, ants: &Value) -> Result<()> {
    session(milvus, &["more-ants"])?;
    let mut searches = start_session(milvus, &["search", "zoo.ants"])?;
    let command = "restore --collection zoo.ants --replace";
    let list_imports = || -> Result<BTreeSet<String>> {
        let keys = world.store.etcdctl_ok(&["get", "by-dev", "--prefix", "--keys-only"])?;
        Ok(keys.lines().filter(|key| key.contains("import")).map(str::to_owned).collect())
    };
    let earlier = list_imports()?;
    let killed = world.start(command)?;
    let is_importing = || list_imports().is_ok_and(|imports| !imports.is_subset(&earlier));
    ensure!(wait_until(PATIENCE, is_importing), "the restore starts no import");
    drop(killed);
    assert_eq!(session(milvus, &["state", "zoo.ants"])?["aliases"]["colony"]["rows"], 509);

    let done = last_event(world, command)?;
    let replaced = done["done"]["collections"][0]["replaced"].as_str().context("a replaced collection")?;
    assert_eq!(session(milvus, &["state", "zoo.ants"])?, *ants);
    assert_eq!(session(milvus, &["names", "zoo"])?, json!(["ants", &replaced["zoo.".len()..], "bees"]));
    searches.end(PATIENCE)
}

/// A missing or damaged binlog of `bees` stops its restore, but does not concern `ants`.
fn obey_the_verdict(world: &World, milvus: &Milvus) -> Result<()> {
    let file = binlog_of(world, "zoo.bees")?;
    let content = std::fs::read(&file)?;
    std::fs::remove_file(&file)?;
    let bees = "restore --collection zoo.bees --at before-drop --as default.bees";
    assert_says!(world.refusal(bees)?, "rows_are_lacking", 50);
    let plan = last_event(world, &format!("{bees} --partial --dry-run"))?;
    assert_eq!(plan["plan"]["collections"][0]["verdict"]["missing_rows"], 50, "{plan}");
    world.run("restore --collection zoo.ants --at before-drop --dry-run")?;

    let mut damaged = content.clone();
    *damaged.last_mut().context("an empty binlog")? ^= 1;
    std::fs::write(&file, damaged)?;
    let error = output(&mut world.command("restore --database zoo --at before-drop")?, 1)?.1;
    assert_says!(error, "collection_not_restored", "zoo.bees");
    assert_says!(error, "files_removed");
    assert_says!(error, "collection_verified", "zoo.ants");
    has_all(&error, &["--read-data"])?;
    assert!(!session(milvus, &["names", "zoo"])?.to_string().contains("bees"));
    Ok(std::fs::write(&file, content)?)
}

/// The file in the archive of an insert log of a collection's newest segment: a sorted one may have replaced the first.
fn binlog_of(world: &World, collection: &str) -> Result<PathBuf> {
    let events = world.json(&format!("history --collection {collection} --kind dropped"))?;
    let folder = format!("insert_log/{}/", events[0]["collection_id"].as_str().context("an ID")?);
    let name = files(&world.path("archive"))?.into_keys().rfind(|name| name.contains(&folder));
    Ok(world.path("archive").join(name.context("no binlog")?))
}

fn last_event(world: &World, line: &str) -> Result<Value> {
    world.json(line)?.pop().context("no output")
}
