//! Mistakes in a real Milvus are taken back while it runs.

use anyhow::{Result, ensure};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::milvus::{Milvus, Storage, queue_setting};
use eyrie_tests::peers;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine};

#[test]
fn the_console_takes_back_a_delete_in_a_real_milvus_and_plans_name_surprises() -> Result<()> {
    let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
    let queue = queue_setting(&machine.path("milvus"));
    machine.add_milvus_settings(&format!("address: '127.0.0.1:19530', queue: {{{queue}}}"))?;
    machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
    let milvus = Milvus::start_tuned(&machine.path("milvus"), &machine.place, ENDPOINT, Storage::Folder, &[])?;
    let script = |words: &[&str]| milvus.python("milvus_mistakes.py", words);

    script(&["prepare"])?;
    machine.backup = Some(machine.start("backup.log", "eyrie agent")?);
    machine.poll("the backup is current", || Ok(machine.try_run("eyrie backup check")?.0))?;
    script(&["delete"])?;
    machine.poll("the delete is archived", || Ok(machine.run("eyrie backup history")?.contains("600 rows deleted")))?;

    let plan = |name: &str| machine.run(&format!("eyrie backup restore --collection {name} --as copy --dry-run"));
    let (twice, brief, birds) = (plan("twice")?, plan("brief")?, plan("birds")?);
    ensure!(twice.contains("inserted more than once: at least 1 row"), "{twice}");
    ensure!(brief.contains("has a TTL") && !brief.contains("more than once"), "{brief}");
    ensure!(!birds.contains("WARNING"), "{birds}");

    let (modules, steps) = (peers::browser_tools()?.join("node_modules"), source_dir().join("browser/actions.js"));
    let arguments = "http://127.0.0.1:9280 \"$(cat eyrie/console-token)\" takeBackDeleted";
    machine.run(&format!("NODE_PATH='{}' node '{}' {arguments}", modules.display(), steps.display()))?;
    assert_eq!([script(&["count", "birds"])?, script(&["count", "birds_before"])?], ["400", "1000"]);
    Ok(())
}
