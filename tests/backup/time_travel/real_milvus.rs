//! A real Milvus on S3 loses a collection. A second one starts on the moment before, from two kinds of archives.

use anyhow::{Context, Result};
use eyrie_test_support::assert_says;
use eyrie_tests::files::files;
use eyrie_tests::milvus::{Milvus, Storage, has_woodpecker};
use eyrie_tests::runbook::Runbook;
use eyrie_tests::store::Setup;
use serde_json::{Value, json};

use super::world::{World, has_all, output};

/// The flags for the second archive.
const ENCRYPTED_IN_S3: &str = "--archive s3://backups/milvus --identity key";

#[test]
fn heavy_a_dropped_collection_is_found_opened_and_moved_back() -> Result<()> {
    let mut world = World::new("milvus: {bucket: 's3://live'}")?;
    let s3 = world.s3(&["live", "backups", "promoted"])?;
    let live =
        Milvus::start_on(&world.path("live"), &world.place, &world.store.endpoint(), Storage::At(s3.port, "live"))?;
    let second = format!("tail --archive s3://backups/milvus --recipient {}", world.keygen()?);
    let mut tails = [world.start("tail")?, world.start(&second)?];
    tails.iter_mut().try_for_each(|tail| tail.event("full_taken").map(drop))?;
    for (what, collection) in [("create", "birds"), ("small", "fish"), ("alter", "fish")] {
        live.session(what, collection)?;
    }
    let recorded = state(&live)?;
    live.session("drop", "birds")?;
    live.session("more", "fish")?;
    let last = world.store.revision()?;
    for tail in &mut tails {
        tail.line(|line| line["event"] == "recoverable" && line["revision"].as_i64() >= Some(last))?;
        tail.stop()?;
    }
    let archives = || -> Result<_> {
        world.run(&format!("eyrie mirror --remove s3://backups {}", world.path("copy").display()))?;
        Ok((files(&world.path("archive"))?, files(&world.path("copy"))?))
    };
    let untouched = archives()?;

    let before = history_shows_the_drop(&world)?;
    follow_the_runbook(&world, before, &recorded)?;
    let now = state(&live)?;
    assert_eq!((&now["birds"], &now["fish"]["rows"]), (&recorded["birds"], &json!(1600)));
    drop(live);
    promote(&world, before, &recorded)?;
    drill(&world, before)?;
    assert!(archives()? == untouched, "an archive was changed");
    Ok(())
}

fn state(milvus: &Milvus) -> Result<Value> {
    Ok(serde_json::from_str::<Value>(&milvus.session("state", "any")?)?["state"].take())
}

/// Returns the revision before the drop.
fn history_shows_the_drop(world: &World) -> Result<i64> {
    for line in ["history -v".to_owned(), format!("history -v {ENCRYPTED_IN_S3}")] {
        let history = world.run(&line)?;
        assert_says!(history, "collection_created", "birds");
        assert_says!(history, "flush_event", "birds");
        assert_says!(history, "index_created", "birds", "vector", "IVF_FLAT");
        assert_says!(history, "collection_loaded", "birds");
        assert_says!(history, "partition_created", "winter", "fish");
        assert_says!(history, "alias_created", "current", "fish");
        assert_says!(history, "alias_dropped", "current", "fish");
        assert_says!(history, "database_created", "zoo");
        assert_says!(history, "user_created", "reader");
        assert_says!(history, "role_granted", "readers", "reader");
        assert_says!(history, "privilege_granted", "Search", "Collection", "default.fish", "readers");
        assert_says!(history, "delete_event", "draft");
        assert_says!(history, "collection_renamed", "final", "draft");
        assert_says!(history, "collection_dropped_with_rows", "birds", "3,000");
    }
    assert_says!(world.run("history -v --collection draft")?, "collection_dropped", "final");
    let drops = world.json("history --collection birds --kind dropped")?;
    let before = drops[0]["before_revision"].as_i64().context("a revision")?;
    let dropped_at = drops[0]["revision"].as_i64().context("a revision")?;
    assert_eq!(drops.len(), 1);
    // From Milvus 2.6 on, a drop has steps before the collection is marked as dropped.
    assert!(if has_woodpecker() { before + 1 < dropped_at } else { before + 1 == dropped_at }, "{}", drops[0]);
    for to in ["latest", "live"] {
        let said = world.run(&format!("diff --at {before} --to {to}"))?;
        assert_says!(said, "diff_has_drop", "birds", "3,000");
        assert_says!(said, "diff_has_change", "fish", "1,100", "1,600");
        assert_says!(said, "diff_has_objects");
    }
    Ok(before)
}

fn follow_the_runbook(world: &World, before: i64, recorded: &Value) -> Result<()> {
    let page = Runbook::read("collection-dropped.md")?;
    let history = page.inline("eyrie history")? + " --config eyrie.yaml";
    let open = Runbook::read_page("time-travel.md")?.block("## Start a Milvus on the past")?;
    let open = open.replace("10:42:06", &before.to_string()) + " --config eyrie.yaml";
    has_all(&output(&mut world.command(&history)?, 0)?.1, &[&format!("open --config eyrie.yaml --at {before}")])?;
    let mut opened = world.start(&open)?;
    opened.event("opened")?;
    let past = Milvus::start_with(&world.path("temporary"), &world.place, &world.path("past/milvus.env"))?;
    assert_eq!(state(&past)?, *recorded);
    let live =
        "minio: {address: 127.0.0.1, port: 9900, bucketName: live, rootPath: files}\nmilvus: {address: 127.0.0.1}";
    std::fs::write(world.path("live.yaml"), live)?;
    world.run(&page.inline("eyrie milvus-backup move")?)?;
    drop(past);
    opened.stop()
}

/// Milvus writes while the promotion runs, and has everything when it uses the new bucket directly.
fn promote(world: &World, before: i64, recorded: &Value) -> Result<()> {
    let mut opened = world.open(&format!("{ENCRYPTED_IN_S3} --at {before} --keep new --promote s3://promoted"))?;
    let settings = world.path("new/milvus.env");
    let milvus = Milvus::start_with(&world.path("promoted"), &world.place, &settings)?;
    assert_eq!(state(&milvus)?, *recorded);
    let written = milvus.session("more", "birds")?;
    has_all(&written, &["\"rows\": 3500"])?;
    opened.event("promoted")?;
    drop(milvus);
    opened.stop()?;

    let _store =
        Setup { data: world.path("new/store"), client_port: 2379, peer_port: 2380, ..world.store.setup.clone() }
            .start()?;
    std::fs::write(&settings, std::fs::read_to_string(&settings)? + "MINIO_PORT=9900\nMINIO_BUCKET_NAME=promoted\n")?;
    let milvus = Milvus::start_with(&world.path("promoted"), &world.place, &settings)?;
    // the first answers after a restart may lack segments
    let is_complete = || milvus.session("digest", "birds").is_ok_and(|found| found == written);
    assert!((0..10).any(|_| is_complete()), "{:?}", milvus.session("digest", "birds"));
    Ok(())
}

fn drill(world: &World, before: i64) -> Result<()> {
    let line = format!("drill --no-record --at {before}");
    let run = |milvus: &str, code| output(world.command(&line)?.args(["--milvus", milvus]), code);
    let said = run(&Milvus::command_line(&world.path("drilled"))?, 0)?.0;
    assert_says!(said, "search_succeeded", "default.birds", 3000, 10);
    assert_says!(said, "collections_searched", 2, 2);
    let said = run("echo no Milvus here", 1)?.0;
    assert_says!(said, "command_must_keep_running");
    has_all(&said, &["no Milvus here"])?;
    Ok(())
}
