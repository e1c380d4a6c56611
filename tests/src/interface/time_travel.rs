//! `backup history`, `diff` and `open`, and the JSON API of the console.

use anyhow::{Context, Result, ensure};
use eyrie_tests::place::wait_until;
use serde_json::Value;

use super::backup::{settings, source};
use super::session::{LIMIT, Running, Session};
use super::{Observations, is_at_least};

/// The port of the console.
const CONSOLE: u16 = 32700;

/// The archive of the first release has the history of a real Milvus.
const COMMANDS: &str = "
    backup history --archive {dir}/released/archive --output json
    backup history --archive {dir}/released/archive --collection birds --kind rows --output json
    backup history --archive {dir}/released/archive --prefix by-dev/meta/datacoord-meta --output json
    backup history --archive {dir}/released/archive --kind no-such-kind
    backup history --archive {dir}/missing
    backup diff --archive {dir}/released/archive --at {first} --to latest --output json
    backup diff --archive {dir}/released/archive --at {first} --to latest --prefix by-dev/meta --output json
    backup diff --archive {dir}/released/archive --at no-time
    backup open --archive {dir}/missing
    console
    console --config {dir}/missing.yaml
    completion bash
    completion no-such-shell
";

const REQUESTS: &str = "
    GET /
    GET /api/v1/overview
    GET /api/v1/timeline?bins=10
    GET /api/v1/events
    GET /api/v1/point?at=latest
    GET /api/v1/collections?at=latest
    GET /api/v1/collection?at=latest&collection={collection}
    GET /api/v1/keys?at=latest&prefix=by-dev/meta/
    GET /api/v1/key?at=latest&key=lasting
    GET /api/v1/key-changes?key=lasting
    GET /api/v1/cluster?findings=false
    GET /api/v1/jobs
    POST /api/v1/jobs/full/run
    GET /api/v1/point?at=no-time
    GET /api/v1/missing
";

const REQUESTS_SINCE_RELEASE_3: &str = "
    GET /api/v1/actions
    GET /api/v1/trends
    POST /api/v1/plans?action=drill
    POST /api/v1/actions/run?plan=missing
";

/// Looks at the past of an archive in every way.
pub(crate) fn observe() -> Result<Observations> {
    let mut session = Session::new("time-travel")?;
    let _store = source(&session)?;
    session.name_first_revision()?;
    session.run_all(COMMANDS)?;

    let open = "backup open --archive {dir}/released/archive --listen-etcd 127.0.0.1:32710 --listen-s3 127.0.0.1:32711 \
                --output json";
    session.follow(open, |printed| printed.contains("32711"))?;

    ask_console(&mut session)?;
    Ok(session.seen)
}

fn ask_console(session: &mut Session) -> Result<()> {
    settings(session, "eyrie.yaml", &format!("console: {{listen: '127.0.0.1:{CONSOLE}'}}\n"))?;
    session.prepare("backup take --config {dir}/eyrie.yaml")?;
    let console = Running::start(session.command("console --config {dir}/eyrie.yaml"), session.dir().join("console"))?;

    let mut collection = None;
    wait_until(LIMIT, || {
        collection = find_collection(session);
        collection.is_some()
    });
    session.name("collection", collection.with_context(|| format!("no collection is listed:\n{}", console.errors()))?);

    let newer = if is_at_least(3) { REQUESTS_SINCE_RELEASE_3 } else { "" };
    for request in REQUESTS.lines().chain(newer.lines()).map(str::trim).filter(|line| !line.is_empty()) {
        session.request("console", CONSOLE, request)?;
    }
    ensure!(!console.has_ended(), "the console has ended:\n{}", console.errors());
    Ok(())
}

/// The ID of the first collection that the console lists.
fn find_collection(session: &Session) -> Option<String> {
    let (_, page) = session.ask(CONSOLE, "GET /api/v1/collections?at=latest", &[]).ok()?;
    let page: Value = serde_json::from_str(&page).ok()?;
    page["collections"][0]["id"].as_str().map(str::to_owned)
}
