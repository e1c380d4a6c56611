//! `status` and `check` beside a running agent.

use anyhow::{Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::runbook::Machine;

#[test]
fn status_and_check_warn_if_they_cannot_read_the_alarms_of_the_running_agent() -> Result<()> {
    let mut machine = Machine::new("/var/lib/objects", "/var/lib/archive")?;
    machine.start_store_with_milvus(&Program::under_test()?)?;
    machine.backup = Some(machine.start("agent.log", "eyrie agent --config eyrie.yaml")?);
    machine.wait_for_backup()?;
    machine.run("cp eyrie.yaml elsewhere.yaml; echo 'agent: {listen: \"127.0.0.1:9999\"}' >> elsewhere.yaml")?;

    for command in ["status", "backup check"] {
        let read_warnings = |config: &str| -> Result<String> {
            Ok(machine.run_json(&format!("eyrie {command} --config {config} --output json"))?["warnings"].to_string())
        };
        let beside_agent = read_warnings("eyrie.yaml")?;
        ensure!(!beside_agent.contains("agent.listen"), "{command}: {beside_agent}");
        let elsewhere = read_warnings("elsewhere.yaml")?;
        ensure!(elsewhere.contains("127.0.0.1:9999"), "{command}: {elsewhere}");
    }
    Ok(())
}
