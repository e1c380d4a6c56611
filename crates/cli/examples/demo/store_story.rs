//! The demo for a machine on which Milvus cannot run: a loss and a restore of the store alone.

use anyhow::{Result, ensure};

use crate::story::{STORE, configure_store, start_agent, start_store, wait_for_backup};
use crate::terminal::Terminal;

const PAIRS: [(&str, &str); 3] = [("birds/1", "eagle"), ("birds/2", "falcon"), ("birds/3", "osprey")];

pub(crate) fn show(terminal: &mut Terminal) -> Result<()> {
    let port = configure_store(terminal)?;
    let settings = format!(
        "source: {{endpoints: ['127.0.0.1:{port}']}}\narchive: ./archive\nallow-unencrypted: true\nstate: ./state\n"
    );
    std::fs::write(terminal.path("eyrie.yaml"), settings)?;
    let ctl = format!("eyrie ctl --endpoints 127.0.0.1:{port}");

    terminal.heading("1. Start the store and its backup, and write keys")?;
    start_store(terminal, port)?;
    start_agent(terminal, "eyrie.yaml")?;
    for (key, value) in PAIRS {
        terminal.show(&format!("{ctl} put {key} {value}"), &[])?;
    }
    let seconds = wait_for_backup(terminal, "eyrie backup check --config eyrie.yaml", "metadata_until_ms")?;

    terminal.heading("2. Lose the store, and restore it")?;
    terminal.remark(&format!("{seconds:.1} seconds later, the store and the backup's agent get `kill -9`."))?;
    terminal.destroy(&[STORE])?;
    terminal.show(&format!("eyrie restore --config eyrie.yaml --data-dir {STORE}"), &["Restored"])?;
    start_store(terminal, port)?;
    start_agent(terminal, "eyrie.yaml")?;

    let restored = terminal.show(&format!("{ctl} get --prefix birds/"), &[])?;
    let expected = PAIRS.map(|(key, value)| format!("{key}\n{value}\n")).concat();
    ensure!(restored == expected, "the restored store has other keys or values than were written");
    terminal.remark(&format!("The store has all {} keys again. No Milvus has run.", PAIRS.len()))
}
