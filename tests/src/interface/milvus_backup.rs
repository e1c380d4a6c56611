//! `milvus-backup`: its commands and its REST interface.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use eyrie_tests::files::copy_folder;
use eyrie_tests::place::wait_until;
use serde_json::Value;

use super::Observations;
use super::http_log::HttpLog;
use super::milvus::{start_empty, start_with_birds};
use super::session::{LIMIT, Running, Session, unpack};

/// Ports of Milvus, of another one, of the first one's management interface, and of the REST interface.
const MILVUS: u16 = 32500;
const OTHER: u16 = 32501;
const MANAGEMENT: u16 = 32502;
const SERVER: u16 = 32503;

const COMMANDS: &str = "
    milvus-backup check -w json
    milvus-backup config show
    milvus-backup create -n one --dry-run -w json
    milvus-backup create -n one -w json
    milvus-backup create -n one -w json
    milvus-backup create -n two --incremental -w json
    milvus-backup create -n schemas --strategy meta_only -w json
    milvus-backup create -n 1-wrong -w json
    milvus-backup create -n missing --filter nowhere -w json
    milvus-backup create -n slow --requests-per-second 10 -w json
    milvus-backup list
    milvus-backup list -w json
    milvus-backup get -n one -w json
    milvus-backup get -n missing -w json
    milvus-backup verify -n one -w json
    milvus-backup verify -n one --quick -w json
    milvus-backup verify -n first --record -w json
    milvus-backup move --to-config {dir}/to.yaml --dry-run -w json
    milvus-backup move --to-config {dir}/to.yaml -w json
    milvus-backup move
    milvus-backup restore -n first -s _r --dry-run -w json
    milvus-backup restore -n first -s _r -w json
    milvus-backup restore -n first -s _r -w json
    milvus-backup salvage list -w json
    milvus-backup salvage schema --collection 471259376516071438 -w json
    milvus-backup salvage schema --collection 471259376516071438 --file {dir}/schema.yaml
    milvus-backup salvage restore --collection 471259376516071438 --schema {dir}/schema.yaml --to saved --dry-run -w json
    milvus-backup salvage restore --collection 471259376516071438 --schema {dir}/schema.yaml --to saved -w json
    milvus-backup delete -n two --dry-run -w json
    milvus-backup delete -n two -w json
    milvus-backup delete -n missing -w json
    milvus-backup verify
    milvus-backup no-such-command
    milvus-backup list --no-such-flag
    milvus-backup list --config {dir}/missing.yaml
    milvus-backup check --set milvus.port=32599 -w json
    milvus-backup check --set milvus.port=none
";

const REQUESTS: &str = r#"
    GET /api/v1/hello
    GET /api/v1/docs/openapi.json
    GET /api/v1/check
    GET /api/v1/list
    GET /api/v1/missing
    POST /api/v1/create {"backup_name":"three","requestId":"7"}
    POST /api/v1/create {"backup_name":"three"}
    POST /api/v1/create {"backup_name":"1-wrong"}
    POST /api/v1/create {"backup_name":"other","strategy":"no-such-strategy"}
    POST /api/v1/create no JSON
    POST /api/v1/create {"backup_name":"later","async":true}
    GET /api/v1/get_backup?backup_name=three
    GET /api/v1/get_backup?backup_name=missing
    GET /api/v1/get_backup?backup_id=missing
    POST /api/v1/restore {"backup_name":"three","collection_suffix":"_s"}
    POST /api/v1/restore {"backup_name":"three","collection_suffix":"_s"}
    POST /api/v1/restore {"backup_name":"three","collection_suffix":"_t","async":true}
    POST /api/v1/restore {"backup_name":"missing"}
    GET /api/v1/tasks
    GET /api/v1/get_restore?id={task}
    GET /api/v1/get_restore?id=missing
    DELETE /api/v1/cancel?id={task}
    DELETE /api/v1/cancel?id=missing
    DELETE /api/v1/delete?backup_name=three
    DELETE /api/v1/delete?backup_name=missing
"#;

/// Uses it on an imitation of Milvus.
pub(crate) fn observe() -> Result<Observations> {
    let mut session = Session::new("milvus-backup")?;
    unpack(session.dir())?;
    let dir = session.dir().to_owned();
    copy_folder(&dir.join("released/archive/objects"), &dir.join("objects"))?;
    settings(&dir, "backup.yaml", MILVUS, "objects", "released/backup")?;
    settings(&dir, "to.yaml", OTHER, "other", "other-backup")?;
    let _milvus = start_with_birds(&session.place, MILVUS, &dir.join("objects"))?;
    let _other = start_empty(&session.place, OTHER, &dir.join("other"))?;
    let _management = HttpLog::start(&session.place, MANAGEMENT)?;
    session.run_all(COMMANDS)?;
    sealed(&mut session)?;
    requests(&mut session)?;
    Ok(session.seen)
}

/// A backup that only the owner of a key can restore.
fn sealed(session: &mut Session) -> Result<()> {
    let made = session.run("backup keygen {dir}/key")?.out;
    session.name("recipient", made.split_whitespace().next().context("a public key")?);
    session.run_all(
        "milvus-backup create -n sealed --recipient {recipient} -w json
         milvus-backup verify -n sealed -w json
         milvus-backup restore -n sealed -s _u -w json
         milvus-backup restore -n sealed -s _u --identity {dir}/key -w json",
    )
}

fn requests(session: &mut Session) -> Result<()> {
    // its port comes from the environment, as that of milvus-backup may
    let mut command = session.command("milvus-backup server");
    command.env("SERVER_PORT", SERVER.to_string());
    let running = Running::start(command, session.dir().join("server"))?;
    let answers = || session.ask(SERVER, "GET /api/v1/hello", &[]).is_ok_and(|(status, _)| status == 200);
    ensure!(wait_until(LIMIT, answers), "the server does not answer on SERVER_PORT:\n{}", running.errors());
    for request in REQUESTS.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (_, body) = session.request("milvus-backup server", SERVER, request)?;
        let body: Value = serde_json::from_str(&body).unwrap_or_default();
        if let Some(id) = body["data"]["id"].as_str().filter(|_| request.contains("async")) {
            session.name("task", id);
            let ended = || {
                let page = session.ask(SERVER, "GET /api/v1/get_restore?id={task}", &[]).map(|(_, page)| page);
                let page: Value = serde_json::from_str(&page.unwrap_or_default()).unwrap_or_default();
                page["data"]["state_code"].as_i64() > Some(1)
            };
            ensure!(wait_until(LIMIT, ended), "the task of {request} does not end");
        }
    }
    drop(running);
    std::fs::write(session.dir().join("token"), "secret")?;
    let command = session.command(&format!("milvus-backup server -p {SERVER} --token-file {{dir}}/token"));
    let running = Running::start(command, session.dir().join("server"))?;
    ensure!(wait_until(LIMIT, answers_with(session)), "no answer:\n{}", running.errors());
    session.request("milvus-backup server with a token", SERVER, "GET /api/v1/list").map(drop)
}

fn answers_with(session: &Session) -> impl Fn() -> bool {
    || session.ask(SERVER, "GET /api/v1/hello", &[]).is_ok_and(|(status, _)| status == 200)
}

/// Writes a `backup.yaml` for local storage.
fn settings(dir: &Path, name: &str, port: u16, objects: &str, backup: &str) -> Result<()> {
    let root = dir.display();
    let text = format!(
        "milvus: {{ address: 127.0.0.1, port: {port} }}\nminio: {{ storageType: local, rootPath: {root}/{objects}, \
         backupRootPath: {root}/{backup} }}\nbackup: {{ gcPause: {{ address: 'http://127.0.0.1:{MANAGEMENT}' }} }}\n"
    );
    std::fs::create_dir_all(dir.join(objects))?;
    Ok(std::fs::write(dir.join(name), text)?)
}
