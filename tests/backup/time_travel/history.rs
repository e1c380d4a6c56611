//! `history` and `diff` of plain keys, and across gaps and restores.

use anyhow::Result;
use eyrie_test_support::assert_says;
use eyrie_tests::files::files;
use eyrie_tests::recorded_milvus;
use serde_json::json;

use super::world::{World, output};

fn texts(world: &World, flags: &str) -> Result<Vec<String>> {
    let entries = world.json(&format!("history {flags}"))?;
    Ok(entries.iter().map(|entry| format!("{} {}", entry["revision"], entry["text"].as_str().unwrap_or(""))).collect())
}

#[test]
fn keys_have_a_history_with_values_and_differences() -> Result<()> {
    let world = World::new("")?;
    world.store.etcdctl_ok(&["put", "a/1", "first"])?;
    world.run("take")?;
    for change in [&["put", "a/1", "two\nlines"][..], &["put", "b\x1b[2J", "x"], &["del", "a/1"]] {
        world.store.etcdctl_ok(change)?;
    }
    world.run("take")?;
    let all = [r"3 put a/1 = two\nlines", r"4 put b\u{1b}[2J = x", "5 deleted a/1"];
    assert_eq!(texts(&world, "")?, all);
    assert_eq!(texts(&world, "--key a/1")?, ["2 earlier: put a/1 = first", all[0], all[2]]);
    assert_eq!(texts(&world, "--prefix a/ --since 4")?, [all[2]]);
    assert_eq!(texts(&world, "--kind put --since 1h --until 3")?, [all[0]]);
    assert_says!(world.refusal("history --since 5 --until 3")?, "period_is_reversed");
    world.refuses("history --kind drop", "collection.dropped")?;

    assert_eq!(
        world.json("diff --at 2 --to 4")?[0]["keys"],
        json!({"added": [r"b\u{1b}[2J"], "changed": ["a/1"], "removed": []})
    );
    assert_says!(world.run("diff --to live")?, "no_differences");
    world.store.etcdctl_ok(&["put", "c", "new"])?;
    let said = world.run("diff --at 2 --to live")?;
    assert_says!(said, "key_added", "c");
    assert_says!(said, "key_removed", "a/1");
    assert_says!(said, "live_revision", 6);
    Ok(())
}

#[test]
fn only_the_needed_files_are_read() -> Result<()> {
    let world = World::new("")?;
    let mut old = Vec::new();
    for value in ["1", "2", "3"] {
        old = files(&world.path("archive/tail")).unwrap_or_default().into_keys().collect();
        world.store.etcdctl_ok(&["put", "a", value])?;
        world.run("take")?;
    }
    old.iter().try_for_each(|name| std::fs::write(world.path("archive/tail").join(name), "damaged"))?;
    assert_eq!(texts(&world, "--key a --since 4")?, ["4 put a = 3"]);
    std::fs::remove_dir_all(world.path("archive/full"))?;
    assert_eq!(texts(&world, "--prefix a --since 4")?, ["4 put a = 3"]);
    assert_says!(output(&mut world.command("history --prefix a")?, 1)?.1, "file_differs_from_record");
    Ok(())
}

#[test]
fn a_follower_sees_each_change_once_and_the_gaps_and_restores_between_them() -> Result<()> {
    let mut world = World::new("")?;
    recorded_milvus::write(&world.store, &world.path("objects"))?;
    world.run("take")?;
    let mut follower = world.start("history --follow")?;
    world.store.etcdctl_ok(&["put", "by-dev/meta/root-coord/credential/roles/readers", ""])?;
    world.run("take")?;
    let before = follower.line(|entry| entry["text"] == "role `readers` created")?["revision"].clone();

    world.store.etcdctl_ok(&["del", "--prefix", "by-dev/meta/root-coord/database/collection-info/"])?;
    world.store.etcdctl_ok(&["put", "a", "1"])?;
    world.store.etcdctl_ok(&["compact", &world.store.revision()?.to_string()])?;
    world.run("take")?;
    follower.line(|entry| entry["kind"] == "gap")?;
    let dropped = follower.line(|entry| entry["kind"] == "collection" && entry["action"] == "dropped")?;
    assert_eq!((&dropped["exact"], &dropped["before_revision"]), (&json!(false), &before));

    world.store.kill9()?;
    std::fs::remove_dir_all(world.path("data"))?;
    world.run(&format!("restore --at {before} --data-dir data"))?;
    world.store.restart()?;
    world.run("take")?;
    assert_eq!(follower.line(|entry| entry["kind"] == "restore")?["timeline"], 2);
    follower.stop()?;
    assert_eq!(follower.0.lines.lock().unwrap().join("\n"), world.run("history -w json")?.trim());
    Ok(())
}
