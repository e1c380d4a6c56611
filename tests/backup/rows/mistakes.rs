//! Mistakes in a real Milvus are taken back while it runs.

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::files::files;
use eyrie_tests::milvus::{Milvus, Storage, queue_setting};
use eyrie_tests::peers;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine, Runbook, list_advice};

#[test]
fn heavy_the_buttons_of_the_console_bring_back_the_rows_of_a_real_milvus_and_plans_name_surprises() -> Result<()> {
    let (machine, milvus) = start_protected_milvus()?;
    let script = |words: &[&str]| milvus.python("milvus_mistakes.py", words);

    script(&["delete"])?;
    machine.poll("the delete is archived", || Ok(says!(machine.run("eyrie history -v")?, "rows_deleted", 600)))?;

    let plan = |name: &str| machine.run(&format!("eyrie restore --collection {name} --as copy --dry-run"));
    let (twice, brief, birds) = (plan("twice")?, plan("brief")?, plan("birds")?);
    assert_says!(twice, "duplicate_keys_are_counted", 1);
    ensure!(!says!(brief, "duplicate_keys"), "{brief}");
    assert_says!(brief, "has_ttl");
    ensure!(!says!(birds, "warning_label"), "{birds}");

    press(&machine, "changeArchive takeBackBeside")?;
    assert_eq!([script(&["count", "birds"])?, script(&["count", "birds_before"])?], ["400", "1000"]);
    press(&machine, "takeBackInPlace")?;
    assert_eq!(script(&["count", "birds"])?, "1000");

    lose_and_heal_a_file(&machine, &milvus)?;
    follow_the_runbook_after_a_drop(&machine, &milvus)
}

#[test]
fn heavy_a_ttl_is_restored_unless_it_would_delete_restored_rows() -> Result<()> {
    let (machine, milvus) = start_protected_milvus()?;
    let script = |words: &[&str]| milvus.python("milvus_mistakes.py", words);

    script(&["fleeting", "moths"])?;
    machine.wait_for_backup()?;
    script(&["drop", "moths"])?;
    std::thread::sleep(std::time::Duration::from_secs(21));
    machine.wait_for_backup()?;

    machine.run("eyrie restore --collection moths --at before-drop; eyrie restore --collection brief --as copy")?;
    assert_eq!([script(&["count", "moths"])?, script(&["ttl", "moths"])?], ["100", "None"]);
    assert_eq!(script(&["ttl", "copy"])?, "3600");
    Ok(())
}

#[test]
fn heavy_the_advice_of_history_keeps_the_writes_between_a_release_and_a_drop() -> Result<()> {
    let (machine, milvus) = start_protected_milvus()?;
    let script = |words: &[&str]| milvus.python("milvus_mistakes.py", words);

    script(&["release", "birds"])?;
    machine.wait_for_backup()?;
    script(&["insert", "birds"])?;
    machine.wait_for_backup()?;
    script(&["drop", "birds"])?;
    machine.wait_for_backup()?;

    let event = machine.run("eyrie history --collection birds --kind collection.dropped -w json 2>/dev/null")?;
    let revision = serde_json::from_str::<serde_json::Value>(&event)?["before_revision"].take();
    machine.run(&format!("eyrie restore --collection birds --at {revision} --as copy"))?;
    assert_eq!(script(&["count", "copy"])?, "1001", "{event}");

    // With --until, a later drop may be hidden, so the advice cannot be `before-drop`.
    let history = machine.run("eyrie history --collection birds --kind dropped --until latest 2>&1")?;
    let restore = list_advice(&history).find(|command| command.starts_with("eyrie restore"));
    machine.run(restore.with_context(|| format!("no advice in:\n{history}"))?)?;
    assert_eq!(script(&["count", "birds"])?, "1001", "{history}");
    Ok(())
}

#[test]
fn heavy_a_restored_collection_serves_the_newest_row_of_a_repeated_key() -> Result<()> {
    let (machine, milvus) = start_protected_milvus()?;
    machine.wait_for_backup()?;
    machine.run("eyrie restore --collection twice --as copy")?;
    assert_eq!(milvus.python("milvus_mistakes.py", &["values", "copy"])?, "1 9 3");
    Ok(())
}

/// A Milvus with the collections of `milvus_mistakes.py`, and an agent that has caught up.
fn start_protected_milvus() -> Result<(Machine, Milvus)> {
    let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
    let queue = queue_setting(&machine.path("milvus"));
    machine.add_milvus_settings(&format!("address: '127.0.0.1:19530', queue: {{{queue}}}"))?;
    machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
    let milvus = Milvus::start_tuned(&machine.path("milvus"), &machine.place, ENDPOINT, Storage::Folder, &[])?;

    milvus.python("milvus_mistakes.py", &["prepare"])?;
    machine.backup = Some(machine.start("backup.log", "eyrie agent")?);
    machine.poll("the backup is current", || Ok(machine.try_run("eyrie backup check")?.0))?;
    Ok((machine, milvus))
}

/// Runs these steps of `actions.js` in a browser.
pub(super) fn press(machine: &Machine, steps: &str) -> Result<()> {
    let (modules, script) = (peers::browser_tools()?.join("node_modules"), source_dir().join("browser/actions.js"));
    let arguments = format!("http://127.0.0.1:9280 \"$(cat eyrie/console-token)\" {steps}");
    machine.run(&format!("NODE_PATH='{}' node '{}' {arguments}", modules.display(), script.display())).map(drop)
}

fn lose_and_heal_a_file(machine: &Machine, milvus: &Milvus) -> Result<()> {
    let id = milvus.python("milvus_mistakes.py", &["release", "birds"])?;
    machine.wait_for_backup()?;

    // 100 is the field of the primary keys
    let logs = machine.path("milvus/objects/insert_log").join(id);
    let names = files(&logs)?.into_keys();
    let lost = names.filter(|name| name.contains("/100/") || name.contains("/0/")).max().context("a binlog")?;
    std::fs::remove_file(logs.join(lost))?;

    press(machine, "heal")?;
    assert_eq!(milvus.python("milvus_mistakes.py", &["count", "birds"])?, "1000");
    Ok(())
}

fn follow_the_runbook_after_a_drop(machine: &Machine, milvus: &Milvus) -> Result<()> {
    milvus.python("milvus_mistakes.py", &["drop", "birds"])?;
    let page = Runbook::read("collection-dropped.md")?;
    let report = machine.run(&format!("{} 2>errors || (cat errors; false)", page.block("Restore it")?))?;
    assert_eq!(milvus.python("milvus_mistakes.py", &["count", "birds"])?, "1000");
    assert_says!(report, "rows_are_searchable", 1000, 10);
    assert_says!(report, "drop_was_recorded", "default.birds");
    page.check_sample("Restore it", &report, machine)
}
