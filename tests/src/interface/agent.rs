//! The agent: its pages, metrics and notifications.

use anyhow::{Context, Result, ensure};
use eyrie_tests::machine::Machine;
use eyrie_tests::place::wait_until;
use serde_json::{Value, json};

use super::Observations;
use super::backup::{newest, settings, source};
use super::http_log::HttpLog;
use super::milvus::{add_stuck, start_with_birds};
use super::session::{LIMIT, Running, Session, types};
use super::variables::note_names;

/// Ports of the agent, of the receiver of notifications, and of Milvus.
const AGENT: u16 = 32600;
const HOOK: u16 = 32601;
const MILVUS: u16 = 32602;
/// All jobs run every hour: they are due when the clock has moved on by so many seconds.
const HOUR: i64 = 3600;
const JOBS: [&str; 7] = ["full", "reconcile", "verify", "verify-data", "expire", "drill", "logical"];

/// Runs an agent through everything that it reports.
pub(crate) fn observe() -> Result<Observations> {
    // Long because it is one scenario, in which each step needs the state that the last one left.
    let mut session = Session::new("agent")?;
    let mut store = source(&session)?;
    let hook = HttpLog::start(&session.place, HOOK)?;
    configure(&session)?;
    let machine = Machine::new(session.dir())?;
    let wrapper = machine.wrapper()?;
    let mut command = session.command("agent --config {dir}/eyrie.yaml --output json");
    // its own commands must get it from the agent
    command.env_remove("ETCDCTL_ENDPOINTS");
    for pair in &wrapper[1..] {
        let pair = pair.to_str().context("a variable")?;
        command.envs(pair.split_once('='));
    }
    let agent = Running::start(command, session.dir().join("agent"))?;
    let until = |session: &Session, what: &str, ready: &dyn Fn() -> bool| -> Result<()> {
        let page = || session.ask(AGENT, "GET /status", &[]).map(|(_, page)| page).unwrap_or_default();
        let reached = wait_until(LIMIT, || agent.has_ended() || ready());
        ensure!(reached && (!agent.has_ended() || ready()), "{what}: not seen\n{}\n{}", page(), agent.errors());
        Ok(())
    };
    let told = |event: &str| hook.requests().iter().any(|request| request.contains(&format!("\"{event}\"")));

    // Milvus does not answer at first
    until(&session, "it runs", &|| is(&session, "GET /readyz", 200))?;
    machine.clock_is_off(HOUR)?;
    until(&session, "job-failed", &|| told("job-failed"))?;
    let milvus = start_with_birds(&session.place, MILVUS, &session.dir().join("objects"))?;
    machine.clock_is_off(2 * HOUR)?;
    until(&session, "job-recovered", &|| told("job-recovered"))?;
    let succeeded = || {
        let status = session.ask(AGENT, "GET /status", &[]).map(|(_, page)| page).unwrap_or_default();
        let status = serde_json::from_str::<Value>(&status).ok()?;
        Some(JOBS.iter().filter(|job| status["succeeded_at_ms"][**job].is_number()).count())
    };
    until(&session, "all jobs succeed", &|| succeeded() == Some(JOBS.len()))?;
    pages(&mut session)?;
    add_stuck(&milvus);
    std::fs::write(session.dir().join("broken"), "")?;
    std::fs::write(session.dir().join("released/backup/first/eyrie/manifest.json"), "damage")?;
    machine.clock_is_off(3 * HOUR)?;
    for event in ["drill-failed", "logical-incomplete", "logical-retention-failed"] {
        until(&session, event, &|| told(event))?;
    }
    std::fs::write(newest(&session.dir().join("archive/full"))?, "damage")?;
    machine.clock_is_off(4 * HOUR)?;
    until(&session, "archive-damaged", &|| told("archive-damaged"))?;

    // the archive cannot be written for a while
    let (changes, away) = (session.dir().join("archive/tail"), session.dir().join("archive/away"));
    // a single change may be in the snapshot that replaces the damaged one
    until(&session, "a change is archived", &|| session.prepare("ctl put since 1").is_ok() && changes.is_dir())?;
    std::fs::rename(&changes, &away)?;
    std::fs::write(&changes, "a file where a folder must be")?;
    session.prepare("ctl put since 2")?;
    until(&session, "tail-broke", &|| told("tail-broke"))?;
    std::fs::remove_file(&changes)?;
    std::fs::rename(&away, &changes)?;

    // the source is away, and comes back as another one
    until(&session, "it runs again", &|| is(&session, "GET /readyz", 200))?;
    store.kill9()?;
    until(&session, "source-unreachable", &|| told("source-unreachable"))?;
    session.request("agent without its source", AGENT, "GET /healthz")?;
    let _store = session.store(&session.dir().join("other"), &[])?;
    until(&session, "history-broke", &|| told("history-broke"))?;
    // by then the agent has recorded the new timeline
    until(&session, "source-lost-data", &|| told("source-lost-data"))?;
    session.run("backup take --config {dir}/eyrie.yaml --take-over")?;
    until(&session, "agent-ended", &|| told("agent-ended") || agent.has_ended())?;
    let outcome = agent.end()?;
    session.note("agent --config {dir}/eyrie.yaml --output json", &outcome);
    notifications(&mut session, &hook)?;
    Ok(session.seen)
}

/// Whether a page has this status.
fn is(session: &Session, request: &str, wanted: u64) -> bool {
    session.ask(AGENT, request, &[]).is_ok_and(|(status, _)| status == wanted)
}

/// All jobs run every hour. The drill's command fails as soon as there is a file `broken`.
fn configure(session: &Session) -> Result<()> {
    let jobs: String = JOBS.iter().map(|job| format!("  {job}: '0 * * * *'\n")).collect();
    let more = format!(
        "agent:\n  listen: 127.0.0.1:{AGENT}\n{jobs}  drill-command: 'env > {{dir}}/drill.txt; ! test -e {{dir}}/broken'\n  healthy-lag-secs: 5\n  \
         notify:\n    - webhook: http://127.0.0.1:{HOOK}/\n    - command: [sh, -c, 'env > {{dir}}/notice.txt']\n\
         logical: {{config: {{dir}}/backup.yaml, keep-last: 1, keep: 1s}}\n"
    );
    settings(session, "eyrie.yaml", &more)?;
    let text = format!(
        "milvus: {{address: 127.0.0.1, port: {MILVUS}}}\nminio: {{storageType: local, rootPath: {{dir}}/objects, \
         backupRootPath: {{dir}}/released/backup}}\nbackup: {{gcPause: {{enable: false}}}}\n"
    );
    Ok(std::fs::write(session.dir().join("backup.yaml"), session.fill(&text))?)
}

/// Its pages while all is well, and its metrics.
fn pages(session: &mut Session) -> Result<()> {
    ensure!(wait_until(LIMIT, || is(session, "GET /healthz", 200)), "the agent does not become healthy");
    for request in ["GET /healthz", "GET /readyz", "GET /metrics", "GET /status", "POST /status", "GET /missing"] {
        session.request("agent", AGENT, request)?;
    }
    let page = session.ask(AGENT, "GET /metrics", &[])?.1;
    session.metrics(&page, true);
    Ok(())
}

/// Events with their fields, and what commands find in their environment.
fn notifications(session: &mut Session, hook: &HttpLog) -> Result<()> {
    for request in hook.requests() {
        let (_, body) = request.split_once("\r\n\r\n").context("a body")?;
        let notice: Value = serde_json::from_str(body).with_context(|| body.to_owned())?;
        let event = notice["event"].as_str().context("an event")?;
        let fields = types(&notice);
        session.seen.add("notifications", event, json!({ "severity": notice["severity"], "fields": fields }));
    }
    for (file, command) in [("notice.txt", "command of a notification"), ("drill.txt", "command of a drill")] {
        let environment = std::fs::read_to_string(session.dir().join(file))?;
        note_names(session, command, &environment, "E");
    }
    Ok(())
}
