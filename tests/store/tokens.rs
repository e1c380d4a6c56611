//! Passwords and tokens, while users change and members fall behind.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::{Setup, Store, bounded};
use rustix::process::Signal;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(90);
const CHEAP_PASSWORDS: &str = "--bcrypt-cost=4";
/// Changes of users cannot be repeated, so the leader must outlast a stall. A follower waits as long for a new token.
const CLUSTER_FLAGS: [&str; 2] = [CHEAP_PASSWORDS, "--election-timeout=4000"];
/// The bcrypt hash of `hashed`, in base64.
const HASH: &str = "JDJhJDA0JGFiY2RlZmdoaWprbG1ub3BxcnN0dXUzNjlMWWpKbGVnUWVHRDBDV3NqczU4ZkFTZVBLaldx";
const INVALID_TOKEN: &str = "etcdserver: invalid auth token";
const OLD_REVISION: &str = "etcdserver: revision of auth store is old";

#[test]
fn a_member_that_catches_up_by_log_rejects_ended_tokens() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &CLUSTER_FLAGS)?;
    let leader = cluster.leader()?;
    let absent = (leader + 1) % 3;
    let root = enable_auth(&cluster.members[leader], &["changed", "recreated", "unchanged"])?;
    cluster.members[absent].kill9()?;

    let store = &cluster.members[leader];
    let changed = log_in(store, "changed", "pw")?;
    let recreated = log_in(store, "recreated", "pw")?;
    let unchanged = log_in(store, "unchanged", "pw")?;
    call_ok(store, &root, "auth/user/changepw", json!({"name": "changed", "password": "new"}))?;
    call_ok(store, &root, "auth/user/delete", json!({"name": "recreated"}))?;
    call_ok(store, &root, "auth/user/add", json!({"name": "recreated", "password": "pw"}))?;
    let later = log_in(store, "changed", "new")?;

    cluster.members[absent].restart()?;
    for member in &cluster.members {
        assert_eq!(token_error(member, &later, "changed")?, None);
        assert_eq!(token_error(member, &unchanged, "unchanged")?, None);
        assert_eq!(token_error(member, &changed, "changed")?.as_deref(), Some(INVALID_TOKEN));
        assert_eq!(token_error(member, &recreated, "recreated")?.as_deref(), Some(INVALID_TOKEN));
    }
    Ok(())
}

#[test]
fn a_member_that_catches_up_by_snapshot_rejects_ended_tokens() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &CLUSTER_FLAGS)?;
    let leader = cluster.leader()?;
    let store = &cluster.members[leader];
    let paused = &cluster.members[(leader + 1) % 3];
    let root = enable_auth(store, &[])?;
    assert_eq!(token_error(paused, &root, "root")?, None);

    // More than the 256 MiB that the leader keeps for a follower which has responded recently, so that the entries after
    // these arrive only as a snapshot.
    paused.signal(Signal::STOP)?;
    let large = dir.path().join("large.json");
    std::fs::write(&large, json!({"key": "aw==", "value": "A".repeat(1_400_000)}).to_string())?;
    for _ in 0..270 {
        let response = post(store, &root, "kv/put", &format!("@{}", large.display()))?;
        ensure!(response["error"].is_null(), "{response}");
    }
    call_ok(store, &root, "auth/disable", json!({}))?;
    call_ok(store, "", "auth/enable", json!({}))?;
    paused.signal(Signal::CONT)?;

    let is_installed = || paused.log_tail(usize::MAX).contains("installed the snapshot from the leader");
    ensure!(wait_until(TIMEOUT, is_installed), "{}", paused.log_tail(20));
    assert_eq!(token_error(paused, &root, "root")?.as_deref(), Some(INVALID_TOKEN));
    assert_eq!(token_error(paused, &log_in(store, "root", "pw")?, "root")?, None);
    Ok(())
}

#[test]
fn a_password_change_stores_the_given_hash_or_no_password() -> Result<()> {
    for program in [Program::upstream()?, Program::under_test()?] {
        let dir = tempfile::tempdir()?;
        let store = Setup::new(&program, dir.path())?.flags(&[CHEAP_PASSWORDS]).start()?;
        let root = enable_auth(&store, &["bo"])?;
        let change = |request: Value| call_ok(&store, &root, "auth/user/changepw", request);

        change(json!({"name": "bo", "hashedPassword": HASH}))?;
        assert_eq!(accepted_passwords(&store, "bo"), ["hashed"], "{}", program.name);

        let token = log_in(&store, "bo", "hashed")?;
        change(json!({"name": "bo", "hashedPassword": HASH}))?;
        assert_eq!(token_error(&store, &token, "bo")?.as_deref(), Some(INVALID_TOKEN), "{}", program.name);

        change(json!({"name": "bo", "password": "pw", "hashedPassword": HASH}))?;
        assert!(change(json!({"name": "bo", "hashedPassword": "no base64!"})).is_err(), "{}", program.name);
        assert_eq!(accepted_passwords(&store, "bo"), ["pw"], "{}", program.name);

        change(json!({"name": "bo"}))?;
        assert!(accepted_passwords(&store, "bo").is_empty(), "{}", program.name);
    }
    Ok(())
}

#[test]
fn a_new_user_gets_the_given_hash() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.flags(&[CHEAP_PASSWORDS]).start()?;
    let root = enable_auth(&store, &[])?;

    call_ok(&store, &root, "auth/user/add", json!({"name": "bo", "hashedPassword": HASH}))?;
    assert_eq!(accepted_passwords(&store, "bo"), ["hashed"]);

    let response = call(&store, &root, "auth/user/add", json!({"name": "al", "hashedPassword": "cGxhaW4="}))?;
    assert!(response.to_string().contains("not a bcrypt hash"), "{response}");
    Ok(())
}

#[test]
fn only_keys_need_a_new_signed_token_after_a_change_of_users() -> Result<()> {
    for program in [Program::upstream()?, Program::under_test()?] {
        let dir = tempfile::tempdir()?;
        let store = start_with_signed_tokens(&program, dir.path())?;
        let root = enable_auth(&store, &["bo"])?;
        let bo = log_in(&store, "bo", "pw")?;

        for (token, path, request) in [
            (&root, "auth/role/add", json!({"name": "first"})),
            (&root, "auth/role/add", json!({"name": "second"})),
            (&root, "auth/user/list", json!({})),
            (&root, "maintenance/hash", json!({})),
            (&root, "kv/compaction", json!({"revision": 1})),
            (&bo, "auth/user/get", json!({"name": "bo"})),
            (&bo, "lease/grant", json!({"ID": 7, "TTL": 600})),
            (&bo, "lease/keepalive", json!({"ID": 7})),
            (&bo, "lease/timetolive", json!({"ID": 7})),
            (&bo, "lease/revoke", json!({"ID": 7})),
            (&bo, "cluster/member/list", json!({})),
        ] {
            call_ok(&store, token, path, request).context(program.name)?;
        }
        assert!(call_ok(&store, &bo, "auth/role/add", json!({"name": "third"})).is_err(), "{}", program.name);
        for path in ["kv/range", "kv/put", "kv/deleterange"] {
            let response = call(&store, &root, path, json!({"key": "aw=="}))?;
            assert!(response.to_string().contains(" is old"), "{}: {response}", program.name);
        }
    }
    Ok(())
}

#[test]
fn a_new_password_ends_signed_tokens_for_all_calls() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = start_with_signed_tokens(&Program::under_test()?, dir.path())?;
    let root = enable_auth(&store, &["changed", "recreated"])?;
    let changed = log_in(&store, "changed", "pw")?;
    let recreated = log_in(&store, "recreated", "pw")?;

    call_ok(&store, &root, "auth/user/changepw", json!({"name": "changed", "password": "new"}))?;
    call_ok(&store, &root, "auth/user/delete", json!({"name": "recreated"}))?;
    call_ok(&store, &root, "auth/user/add", json!({"name": "recreated", "password": "pw"}))?;

    assert_eq!(token_error(&store, &changed, "changed")?.as_deref(), Some(OLD_REVISION));
    assert_eq!(token_error(&store, &recreated, "recreated")?.as_deref(), Some(OLD_REVISION));
    Ok(())
}

#[test]
fn concurrent_changes_of_users_all_succeed() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &CLUSTER_FLAGS)?;
    let root = enable_auth(&cluster.members[0], &[])?;

    let administrate = |number: usize| {
        let store = &cluster.members[number % 3];
        (0..8).try_for_each(|step| call_ok(store, &root, "auth/role/add", json!({"name": format!("{number}-{step}")})))
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..12).map(|number| scope.spawn(move || administrate(number))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("the thread does not panic"))
    })
}

#[test]
fn ctl_prints_no_password_when_it_lists_its_settings() -> Result<()> {
    let ctl = Program::under_test()?.ctl;
    for flags in ["--user=bo:canary", "--user=bo --password=canary", "--auth-jwt-token=canary"] {
        let mut command = Command::new(&ctl[0]);
        command.args(&ctl[1..]).args(flags.split(' ')).env("ETCDCTL_PASSWD", "canary");
        command.args([
            "--debug",
            "--endpoints=unix://absent",
            "--dial-timeout=1ms",
            "--command-timeout=1ms",
            "get",
            "k",
        ]);
        let output = bounded(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()), TIMEOUT)?;

        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains("ETCDCTL_USER=") && !stderr.contains("canary"), "{flags}: {stderr}");
    }
    Ok(())
}

fn start_with_signed_tokens(program: &Program, dir: &Path) -> Result<Store> {
    let key = dir.join("secret");
    std::fs::write(&key, "k".repeat(64))?;
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={},ttl=1h", key.display());
    Setup::new(program, dir)?.flags(&[CHEAP_PASSWORDS, &jwt]).start()
}

/// Adds root and these users, all with the password `pw`, and enables authentication. Returns a token of root.
fn enable_auth(store: &Store, users: &[&str]) -> Result<String> {
    for name in users.iter().chain(&["root"]) {
        call_ok(store, "", "auth/user/add", json!({"name": name, "password": "pw"}))?;
    }
    call_ok(store, "", "auth/user/grant", json!({"user": "root", "role": "root"}))?;
    call_ok(store, "", "auth/enable", json!({}))?;
    log_in(store, "root", "pw")
}

fn log_in(store: &Store, name: &str, password: &str) -> Result<String> {
    let response = call(store, "", "auth/authenticate", json!({"name": name, "password": password}))?;
    Ok(response["token"].as_str().with_context(|| response.to_string())?.to_owned())
}

fn accepted_passwords(store: &Store, name: &str) -> Vec<&'static str> {
    ["", "pw", "hashed"].into_iter().filter(|password| log_in(store, name, password).is_ok()).collect()
}

/// The error of a linearizable call that this user may make; `None` if it succeeds.
fn token_error(store: &Store, token: &str, name: &str) -> Result<Option<String>> {
    Ok(call(store, token, "auth/user/get", json!({"name": name}))?["message"].as_str().map(str::to_owned))
}

fn call_ok(store: &Store, token: &str, path: &str, request: Value) -> Result<()> {
    let response = call(store, token, path, request)?;
    ensure!(response["error"].is_null() && response["code"].is_null(), "{path}: {response}");
    Ok(())
}

fn call(store: &Store, token: &str, path: &str, request: Value) -> Result<Value> {
    post(store, token, path, &request.to_string())
}

/// Calls the JSON gateway; without a token if it is empty. `body` is JSON, or `@FILE`.
fn post(store: &Store, token: &str, path: &str, body: &str) -> Result<Value> {
    let mut curl = Command::new("curl");
    curl.args(["-s", "-m", "60", "-H", &format!("Authorization: {token}"), "-d", body]);
    curl.arg(format!("http://{}/v3/{path}", store.endpoint()));
    let output = bounded(curl.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()), TIMEOUT)?;
    serde_json::from_slice(&output.stdout).with_context(|| format!("{path}: {output:?}"))
}
