//! The demo with a Milvus: protect it, undo a mistake, lose everything, and recover.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::milvus::{self, COLLECTION, Milvus};
use crate::terminal::Terminal;

pub(crate) const AGENT_LOG: &str = "agent.log";
/// The store's data directory.
pub(crate) const STORE: &str = "store";

const FLUSHED_ROWS: i64 = 1000;
const DELETED_ROWS: i64 = 300;
const UNFLUSHED_ROWS: i64 = 25;

pub(crate) fn show(terminal: &mut Terminal, milvus: &Milvus) -> Result<()> {
    let store_port = configure_store(terminal)?;
    let api = milvus.configure(terminal, store_port)?;

    terminal.heading("1. Start Milvus, with Eyrie in place of etcd, and protect it")?;
    start_store(terminal, store_port)?;
    milvus.start(terminal, &api)?;
    api.create_collection()?;
    api.insert(0..FLUSHED_ROWS)?;
    api.flush(terminal, FLUSHED_ROWS)?;
    api.confirm(terminal, 0..FLUSHED_ROWS)?;
    terminal.remark(&format!("An application inserts {FLUSHED_ROWS} rows into the collection `{COLLECTION}`."))?;
    let init = "eyrie init --from configs/milvus.yaml --archive ./archive";
    terminal.show(init, &["Drill", "Milvus is protected"])?;

    terminal.heading("2. Undo a mistake")?;
    let filter = format!("id < {DELETED_ROWS}");
    api.delete(&filter)?;
    api.confirm(terminal, DELETED_ROWS..FLUSHED_ROWS)?;
    terminal.remark(&format!("A script deletes `{filter}`. Milvus has {} rows left.", FLUSHED_ROWS - DELETED_ROWS))?;
    wait_for_backup(terminal, "eyrie backup check", "rows_until_ms")?;
    undo(terminal)?;
    api.confirm(terminal, 0..FLUSHED_ROWS)?;
    terminal.remark(&format!("Milvus's API returns all {FLUSHED_ROWS} rows again."))?;

    terminal.heading("3. Lose all data of Milvus and of the store, and recover")?;
    let all_rows = FLUSHED_ROWS + UNFLUSHED_ROWS;
    api.insert(FLUSHED_ROWS..all_rows)?;
    let seconds = wait_for_backup(terminal, "eyrie backup check", "rows_until_ms")?;
    ensure!(
        api.count_flushed()? <= FLUSHED_ROWS,
        "Milvus has flushed the last rows, so their restore would prove less"
    );
    terminal.remark(&format!("The application inserts {UNFLUSHED_ROWS} rows, which Milvus does not flush."))?;
    terminal.remark(&format!("{seconds:.1} seconds later, Milvus, the store and the backup's agent get `kill -9`."))?;
    terminal.destroy(&[milvus::DATA, STORE])?;
    terminal.show(
        "eyrie recover --yes",
        &["A restore is needed", "Restored", &format!("  {COLLECTION}"), "  Some counts"],
    )?;

    terminal.heading("4. Start the store, the backup and Milvus again, as the report says")?;
    start_store(terminal, store_port)?;
    start_agent(terminal, "eyrie-backup/eyrie.yaml")?;
    milvus.start(terminal, &api)?;
    api.confirm(terminal, 0..all_rows)?;
    terminal.wait_for("the backup of the restored Milvus", |terminal| {
        let (_, output) = terminal.run_quietly("eyrie backup check")?;
        ensure!(output.lines().any(|line| line == "OK"), "{output}");
        Ok(())
    })?;
    terminal.show("eyrie backup check", &["OK"])?;
    terminal.remark(&format!(
        "Milvus's API on 127.0.0.1:{} returns all {all_rows} rows, each with its name and its vector.",
        api.port
    ))
}

/// Types the command that `history` proposes.
fn undo(terminal: &mut Terminal) -> Result<()> {
    let this_century = "20";
    let history = format!("eyrie history --collection {COLLECTION} --kind rows");
    let history = terminal.show(&history, &[this_century, "To undo", "  eyrie undo"])?;
    let proposal = history.lines().map(str::trim).find(|line| line.starts_with("eyrie undo"));
    let proposal = proposal.with_context(|| format!("`history` proposes no undo:\n{history}"))?;
    terminal.show(&format!("{proposal} --yes"), &["Undone", &format!("  {DELETED_ROWS} rows have")]).map(drop)
}

/// Writes `store.yaml`, and returns the port for clients.
pub(crate) fn configure_store(terminal: &mut Terminal) -> Result<u16> {
    let client_port = terminal.choose_port()?;
    let peer_port = terminal.choose_port()?;
    let settings = format!(
        "data-dir: {}\nlisten-client-urls: http://127.0.0.1:{client_port}\n\
         advertise-client-urls: http://127.0.0.1:{client_port}\nlisten-peer-urls: http://127.0.0.1:{peer_port}\n",
        Value::from(terminal.path(STORE).to_string_lossy())
    );
    std::fs::write(terminal.path("store.yaml"), settings)?;
    Ok(client_port)
}

/// Starts the store, and waits until it serves.
pub(crate) fn start_store(terminal: &mut Terminal, port: u16) -> Result<()> {
    terminal.start("eyrie serve --config-file store.yaml", "store.log", &[])?;
    terminal.wait_for("the store", |terminal| {
        let (status, output) =
            terminal.run_quietly(&format!("eyrie ctl --endpoints 127.0.0.1:{port} endpoint health"))?;
        ensure!(status.success(), "{output}");
        Ok(())
    })
}

/// Starts the agent and its console on free ports. A real agent may need the default ones while the demo runs.
pub(crate) fn start_agent(terminal: &mut Terminal, config: &str) -> Result<()> {
    // not JSON, which has no tags such as `!file`
    let mut settings: yaml_serde::Value = yaml_serde::from_str(&std::fs::read_to_string(terminal.path(config))?)?;
    for section in ["agent", "console"] {
        settings[section]["listen"] = format!("127.0.0.1:{}", terminal.choose_port()?).into();
    }
    std::fs::write(terminal.path(config), yaml_serde::to_string(&settings)?)?;
    terminal.start(&format!("eyrie agent --config {config} --standby"), AGENT_LOG, &[]).map(drop)
}

/// Waits until this field of the command `check` has reached the present time. Returns the seconds that this has taken.
pub(crate) fn wait_for_backup(terminal: &mut Terminal, check: &str, field: &str) -> Result<f64> {
    let start = SystemTime::now();
    let start_ms = u64::try_from(start.duration_since(UNIX_EPOCH)?.as_millis())?;
    terminal.wait_for("the backup", |terminal| {
        let (_, output) = terminal.run_quietly(&format!("{check} --output json"))?;
        let result = output.lines().find_map(|line| serde_json::from_str::<Value>(line).ok()).unwrap_or_default();
        ensure!(result[field].as_u64().is_some_and(|until_ms| until_ms >= start_ms), "{output}");
        Ok(())
    })?;
    Ok(start.elapsed()?.as_secs_f64())
}
