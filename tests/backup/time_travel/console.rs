//! The console: its pages in a browser with a real Milvus behind `eyrie up`, and its rules of access.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::certificates::{Authority, Says};
use eyrie_tests::client::Client;
use eyrie_tests::files::files;
use eyrie_tests::milvus::Milvus;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::Setup;
use eyrie_tests::{peers, recorded_milvus};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::world::{PATIENCE, Running, World, has_all, output};

pub(super) const URL: &str = "http://127.0.0.1:9280";
const HOSTILE: &str = "=1+1<img src=x onerror=alert(1)>\"'$(id)\x1b[2J\u{202e}\nend";
const HOSTILE_AS_SHOWN: &str = r#"=1+1<img src=x onerror=alert(1)>"'$(id)\u{1b}[2J\u{202e}\nend"#;

impl World {
    /// Status and body of a request with these arguments of curl.
    pub(super) fn request(&self, url: &str, route: &str, arguments: &[&str]) -> Result<(u16, Value)> {
        let mut curl = self.place.command("curl");
        curl.args(["-sS", "--noproxy", "*", "-w", "\n%{http_code}", &format!("{url}/api/v1/{route}")]).args(arguments);
        let (text, _) = output(&mut curl, 0)?;
        let (body, status) = text.rsplit_once('\n').context("a status")?;
        Ok((status.parse()?, serde_json::from_str(body).unwrap_or_default()))
    }

    /// Waits until the response of a route has this text.
    pub(super) fn shows(&self, route: &str, text: &str) -> Result<Value> {
        let mut last = Value::Null;
        let is_shown = wait_until(PATIENCE, || {
            std::thread::sleep(Duration::from_millis(200));
            last = self.request(URL, route, &[]).unwrap_or_default().1;
            last.to_string().contains(text)
        });
        ensure!(is_shown, "{route} does not show {text}: {last}");
        Ok(last)
    }

    /// The same for a snapshot, which it can renew.
    fn shows_snapshot(&self, route: &str, name: &str) -> Result<()> {
        if self.shows(route, &phrase!(name)).is_err() {
            assert_says!(self.request(URL, route, &[])?.1, name);
        }
        Ok(())
    }

    pub(super) fn serving(&self, line: &str, ready: &str) -> Result<Client> {
        let mut client = Client::start(self.command(line)?)?;
        client.wait_for(ready, 0, PATIENCE)?;
        Ok(client)
    }

    fn shell(&self, line: &str) -> Command {
        let mut shell = self.place.command("bash");
        shell.args(["-c", &format!("exec {line}")]).current_dir(self.path(""));
        shell
    }
}

#[test]
fn heavy_a_drop_in_a_real_milvus_is_found_in_the_browser_and_the_shown_commands_undo_it() -> Result<()> {
    let world = World::new("")?;
    let up = up_after_a_gap(&world)?;
    let start_milvus = || Milvus::start(&world.path("milvus"), &world.place, "127.0.0.1:2379");
    let mut milvus = start_milvus()?;
    milvus.session("create", "birds")?;
    milvus.session("small", "fish")?;
    let recorded = milvus.session("digest", "birds")?;
    milvus.session("drop", "birds")?;
    // Milvus rejects such a name, so its key is written directly: field 2 is the schema, whose field 1 is the name
    let key = "by-dev/meta/root-coord/database/collection-info/1/7";
    let info = format!("\x12{}\n{}{HOSTILE}", char::from(HOSTILE.len() as u8 + 2), char::from(HOSTILE.len() as u8));
    for words in [&["put", HOSTILE, HOSTILE_AS_SHOWN][..], &["put", key, &info], &["del", key]] {
        output(world.command("eyrie ctl")?.args(words), 0)?;
    }
    let token = std::fs::read_to_string(world.path("eyrie-data/state/console-token"))?;
    assert_eq!(world.request(URL, "jobs/logical/run", &["-XPOST", "--oauth2-bearer", token.trim()])?.0, 200);
    world.shows("events?kind=dropped", "onerror")?;

    let mut browser = world.place.command("node");
    browser.arg(source_dir().join("browser/pages.js")).args([
        URL,
        token.trim(),
        HOSTILE_AS_SHOWN,
        &up.pid().to_string(),
    ]);
    let shown: Value =
        serde_json::from_str(&output(browser.env("NODE_PATH", peers::browser_tools()?.join("node_modules")), 0)?.0)?;
    let words =
        output(&mut world.shell(&format!("printf '%s|' {}", shown["quoted"].as_str().context("a command")?)), 0)?.0;
    has_all(&words, &[&format!("|--collections=default.{HOSTILE}|")])?;

    // The browser has stopped the store for longer than the sessions of a later Milvus last.
    if peers::milvus_home().is_some() {
        milvus.kill9()?;
        milvus = start_milvus()?;
    }
    undo(&world, milvus, &serde_json::from_value(shown["commands"].clone())?, &recorded)
}

/// Starts `eyrie up` after its store was compacted while the backup was off. Its drills run until they are cancelled.
fn up_after_a_gap(world: &World) -> Result<Client> {
    let stop = |mut up: Client| up.signal(Signal::INT).map(|()| wait_until(PATIENCE, || !up.is_running()));
    let up = world.serving("eyrie up --milvus-bucket milvus/objects", &phrase!("store_is_ready"))?;
    has_all(&up.lines.lock().unwrap().join("\n"), &["http://127.0.0.1:2379", URL, "eyrie-data/archive"])?;
    world.shows_snapshot("overview", "every_moment_is_restorable")?;
    stop(up)?;
    let up = world.serving("eyrie up --no-backup", &phrase!("store_is_ready"))?;
    ["put a 1", "put a 2", "put a 3", "compact 4"]
        .iter()
        .try_for_each(|words| world.run(&format!("eyrie ctl {words}")).map(drop))?;
    // wide enough for a click
    std::thread::sleep(Duration::from_secs(10));
    stop(up)?;
    let file = world.path("eyrie-data/eyrie.yaml");
    std::fs::write(
        &file,
        std::fs::read_to_string(&file)? + "agent: {drill-command: sleep 300}\nlogical: {config: missing.yaml}\n",
    )?;
    let up = world.serving("eyrie up", &phrase!("store_is_ready"))?;
    world.shows("overview", &phrase!("gap_is_counted", 1)).map(|_| up)
}

/// Takes back the collection, and then everything.
fn undo(world: &World, live: Milvus, [open, _, copy, plan, restore]: &[String; 5], recorded: &str) -> Result<()> {
    let mut opened = Running(Client::start(world.shell(&format!("{open} -w json")))?);
    let revision = opened.event("opened")?["revision"].clone();
    let past =
        Milvus::start_with(&world.path("second"), &world.place, &world.path(&format!("past-{revision}/milvus.env")))?;
    output(&mut world.shell(copy), 0)?;
    assert_eq!(live.session("digest", "birds")?, recorded);
    drop((live, past));

    assert_says!(output(&mut world.shell(plan), 0)?.0, "nothing_written");
    output(&mut world.shell(restore), 0)?;
    let restored = world.path(&format!("restored-{revision}"));
    let store = Setup { data: restored.join("store"), client_port: 4379, peer_port: 4380, ..world.store.setup.clone() }
        .start()?;
    assert_eq!(Milvus::start(&restored, &world.place, &store.endpoint())?.session("digest", "birds")?, recorded);
    Ok(())
}

#[test]
fn the_sentence_follows_what_can_be_restored() -> Result<()> {
    let world = World::new("milvus: {bucket: {dir}/objects}\nagent: {healthy-lag-secs: 5}")?;
    let _console = world.serving("eyrie console --config eyrie.yaml", &phrase!("console_is_ready"))?;
    world.shows("overview", "never_backed_up")?;
    recorded_milvus::write(&world.store, &world.path("objects"))?;
    let tail = world.start(&format!("tail --recipient {}", world.keygen()?))?;
    world.shows("overview", &phrase!("key_is_needed", "age1"))?;
    world.shows_snapshot("overview", "every_moment_is_restorable")?;
    // without the private key: the present, and commands for the past
    world.shows("collections", "\"timeline\":null")?;
    assert_says!(world.shows("point", "--identity FILE_WITH_PRIVATE_KEY")?["problem"], "no_private_key");
    drop(tail);
    world.shows_snapshot("overview", "writes_would_be_lost")?;
    let (name, _) = files(&world.path("archive/objects"))?.pop_first().context("an object")?;
    std::fs::remove_file(world.path("archive/objects").join(name))?;
    output(&mut world.command("verify")?, 1)?;
    world.shows("overview", "\"state\":\"damaged\"")?;
    std::fs::remove_dir_all(world.path("archive"))?;
    world.shows("overview", "archive_emptied").map(drop)
}

#[test]
fn the_archive_of_a_plain_etcd_is_not_read_for_events_until_a_milvus_appears() -> Result<()> {
    let world = World::new("")?;
    let mut agent = world.start("eyrie agent --config eyrie.yaml")?;
    agent.event("full_taken")?;
    world.store.etcdctl_ok(&["put", "a", "1"])?;
    agent.event("tail_cut")?;
    let mut unreadable = files(&world.path("archive"))?;
    unreadable.retain(|name, _| name.contains("tail/") || name.contains("full/"));
    assert_eq!(unreadable.len(), 2, "a snapshot and a segment");
    unreadable.keys().try_for_each(|name| std::fs::remove_file(world.path("archive").join(name)))?;
    world.shows("overview", "\"recoverable_revision\":2")?;
    world.shows("events", "\"complete\":true")?;
    recorded_milvus::write(&world.store, &world.path("objects"))?;
    world.shows("events?kind=collection.created", "\"action\":\"created\"").map(drop)
}

#[test]
fn local_clients_read_but_other_sites_and_names_do_not() -> Result<()> {
    let world = World::new("")?;
    let _agent = world.start("eyrie agent --config eyrie.yaml")?;
    world.shows_snapshot("overview", "every_moment_is_restorable")?;
    let token = std::fs::read_to_string(world.path("state/eyrie/console-token"))?;
    let admin = format!("-HAuthorization: Bearer {}", token.trim());
    for (route, arguments, status) in [
        ("keys", &["-HHost: rebound.example:9280"][..], 401),
        ("keys", &["-HOrigin: http://other.example"], 403),
        ("keys?at=yesterday", &[], 400),
        ("keys?at=99", &[], 404),
        ("jobs/full/run", &["-XPOST"], 403),
        ("jobs/full/run", &[&admin], 405),
        ("jobs/full/run", &["-XPOST", &admin, "-HOrigin: http://127.0.0.1:8080"], 403),
        ("jobs/full/run", &["-XPOST", &admin, "-HSec-Fetch-Site: same-site"], 403),
        ("jobs/logical/run", &["-XPOST", &admin], 409),
        ("jobs/logical/cancel", &["-XPOST", &admin], 409),
    ] {
        assert_eq!(world.request(URL, route, arguments)?.0, status, "{route} {arguments:?}");
    }
    assert!(!says!(world.shows("jobs", "full")?, "job_was_requested"));
    assert_eq!(world.request(URL, "jobs/full/run", &["-XPOST", &admin])?.0, 200);
    world.shows("jobs", &phrase!("job_ended", "full"))?;
    world.store.etcdctl_ok(&["put", "app/password", "hunter2"])?;
    for route in ["key?key=app/password", "key-changes?prefix=app"] {
        let shown = world.shows(route, "hidden")?.to_string();
        assert!(!shown.contains("hunter2") && !shown.contains("68756e"), "{shown}");
    }
    world.keygen()?;
    let _decrypting = world.serving(
        "eyrie console --config eyrie.yaml --identity key --listen 127.0.0.1:9281",
        &phrase!("console_is_named"),
    )?;
    assert_eq!(world.request("http://127.0.0.1:9281", "keys", &[])?.0, 401);
    world.refuses("eyrie console --config eyrie.yaml --listen 0.0.0.0:9282", "console.read-token")
}

#[test]
fn the_key_of_the_agent_shows_the_past_only_to_a_user_who_has_signed_in() -> Result<()> {
    let world = World::new("milvus: {bucket: {dir}/objects}\nagent: {drill-identity: !file key}")?;
    recorded_milvus::write(&world.store, &world.path("objects"))?;
    let _tail = world.start(&format!("tail --recipient {}", world.keygen()?))?;
    let _console = world.serving("eyrie console --config eyrie.yaml", &phrase!("console_is_ready"))?;
    world.shows_snapshot("overview", "every_moment_is_restorable")?;
    let token = std::fs::read_to_string(world.path("state/eyrie/console-token"))?;
    let admin = format!("-HAuthorization: Bearer {}", token.trim());

    for (arguments, status) in [(&[admin.as_str()][..], 200), (&[], 503), (&["-HAuthorization: Bearer wrong"], 401)] {
        assert_eq!(world.request(URL, "keys?at=latest", arguments)?.0, status, "{arguments:?}");
    }
    Ok(())
}

#[test]
fn other_addresses_have_tls_and_two_roles() -> Result<()> {
    let world = World::new(
        "console: {listen: '0.0.0.0:9280', read-token: !file read, admin-token: !file admin, cert-file: cert, key-file: key}",
    )?;
    let authority = Authority::new(&world.path("authority"))?;
    let pair = authority.issue("console", Says::named("console"))?;
    std::fs::copy(pair.cert, world.path("cert")).and(std::fs::copy(pair.key, world.path("key")))?;
    std::fs::write(world.path("read"), "\u{feff}only for reading\r\n")?;
    std::fs::write(world.path("admin"), "short")?;
    assert_says!(world.refusal("eyrie agent --config eyrie.yaml")?, "token_is_short", 12);
    std::fs::write(world.path("admin"), "for everything")?;
    let mut agent = world.start("eyrie agent --config eyrie.yaml")?;
    agent.event("full_taken")?;
    let trusted = authority.certificate().display().to_string();
    let ask = |route, more: &[&str]| {
        world.request("https://127.0.0.1:9280", route, &[&["--cacert", &trusted], more].concat())
    };
    assert_eq!(ask("overview", &[])?.0, 401);
    for (token, role, status) in [
        ("another", Value::Null, 401),
        ("only for reading", json!("reader"), 403),
        ("for everything", json!("admin"), 200),
    ] {
        assert_eq!(ask("overview", &["--oauth2-bearer", token])?.1["role"], role);
        assert_eq!(ask("jobs/full/pause", &["-XPOST", "--oauth2-bearer", token])?.0, status);
    }
    Ok(())
}

#[test]
fn heavy_the_scripts_are_formatted_and_have_the_types_of_the_api() -> Result<()> {
    let script = "prettier --print-width 120 --check \"$1/web\" \"$2\"; cp -r \"$1/web/.\" .
        openapi-typescript \"$1/openapi.yaml\" --output openapi.d.ts
        tsc --noEmit --strict --checkJs --noUnusedLocals --target es2023 --module preserve types.d.ts *.js pages/*.js";
    let dir = tempfile::tempdir()?;
    let tools = peers::browser_tools()?.join("node_modules/.bin");
    let mut shell = Command::new("sh");
    shell.args(["-ec", script, "sh"]).args(["../crates/backup/console", "browser"].map(|path| source_dir().join(path)));
    output(shell.current_dir(dir.path()).env("PATH", format!("{}:{}", tools.display(), std::env::var("PATH")?)), 0)
        .map(drop)
}
