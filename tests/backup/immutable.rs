//! Archives in a real MinIO: Object Lock, storage class, server-side encryption, and an agent that can't delete.

use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::minio::{CREDENTIAL, KMS_KEY, Minio};
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::small_milvus::{SmallMilvus, log_name};
use eyrie_tests::store::bounded;
use eyrie_tests::{ports, retention_relay};
use regex::Regex;
use serde_json::{Value, json};

use crate::backup::holds::{SHORT_RETENTION, snapshot_with};
use crate::backup::replicas::{Agent, agent_settings, restore, status};

const NO_DELETE: &str = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Resource": ["arn:aws:s3:::*"],
    "Action": ["s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:AbortMultipartUpload",
    "s3:PutObjectRetention"]}]}"#;

#[test]
fn every_file_is_locked_and_encrypted_and_large_ones_have_the_storage_class() -> Result<()> {
    let (milvus, minio) = start()?;
    minio.request("PUT", "locked", &["-H", "x-amz-bucket-object-lock-enabled: true"])?;
    let settings = format!(
        ", object-lock: {{mode: compliance, days: 1}}, storage-class: REDUCED_REDUNDANCY, \
         server-side-encryption: kms, kms-key: {KMS_KEY}"
    );
    configure(&milvus, &bucket(&milvus, &minio, "locked", "root", &settings), SHORT_RETENTION)?;
    milvus.flush(1)?;
    // one is stored with a single request, the other in parts
    milvus.write_object(&log_name(1, 1000), "a".repeat(200 << 10))?;
    milvus.write_object(&log_name(1, 1001), "b".repeat(20 << 20))?;
    milvus.backup_ok("take")?;

    for name in minio.etags("locked")?.keys().map(|name| name.replace('%', "%25")) {
        let headers = minio.request("HEAD", &format!("locked/{name}"), &["-I"])?.to_lowercase();
        ensure!(headers.contains("object-lock-mode: compliance") && headers.contains(KMS_KEY), "{name}: {headers}");
        ensure!(headers.contains("reduced_redundancy") == name.contains("insert_log"), "{name}: {headers}");
        let version = field(&headers, "x-amz-version-id: (\\S+)")?;
        ensure!(minio.request("DELETE", &format!("locked/{name}?versionId={version}"), &[]).is_err(), "{name}");
    }
    restore(&milvus, "--at latest", &[1])?;

    // retention only hides locked versions
    snapshot_with(&milvus, 2)?;
    milvus.backup_ok("verify --read-data")?;
    std::thread::sleep(Duration::from_millis(1200));
    milvus.backup_ok("expire")?;
    assert_eq!(snapshots(&minio, "locked")?, 1);
    restore(&milvus, "--at latest", &[1, 2])?;

    minio.create_bucket("plain")?;
    configure(&milvus, &bucket(&milvus, &minio, "plain", "root", &settings), "")?;
    let refused = milvus.backup("take")?;
    ensure!(refused.code != 0 && minio.etags("plain")?.is_empty(), "a bucket without Object Lock: {refused:?}");
    Ok(())
}

#[test]
fn an_agent_without_permission_to_delete_backs_up_and_copies_while_another_host_expires() -> Result<()> {
    let (milvus, minio) = start()?;
    ["near", "far"].into_iter().try_for_each(|name| minio.create_bucket(name))?;
    let token = restricted_credentials(&milvus, &minio)?;
    let (port, agent) = agent_settings()?;
    let configure_as = |user: &str, more: &str| {
        let [near, far] = ["near", "far"].map(|name| bucket(&milvus, &minio, name, user, more));
        let replicas = format!("replicas: [{{name: far, every: 1s, append-only: true, archive: {far}}}]");
        configure(&milvus, &near, &format!("append-only: true\n{replicas}\n{agent}\n{SHORT_RETENTION}"))
    };
    configure_as("agent", &token)?;
    for segment in [1, 2] {
        snapshot_with(&milvus, segment)?;
    }
    milvus.backup_ok("verify --read-data")?;
    milvus.backup_ok("copy")?;
    milvus.backup_ok("verify --read-data --record --replica far")?;
    // The agent may take further snapshots, so their number says nothing.
    let oldest =
        minio.etags("far")?.into_keys().filter(|name| name.starts_with("full/")).min().context("a snapshot")?;
    ensure!(minio.etags("near")?.contains_key(&oldest));

    let _agent = Agent::start(&milvus)?;
    let log = || fs::read_to_string(milvus.path("agent.log")).unwrap_or_default();
    let flush_and_wait = |segment| {
        milvus.flush(segment)?;
        let revision = milvus.store.revision()?;
        let is_copied = || status(port)["replicas"][0]["recoverable_revision"] == revision;
        ensure!(wait_until(Duration::from_secs(90), is_copied), "{}", log());
        Ok(())
    };
    flush_and_wait(3)?;

    configure_as("root", "")?;
    std::thread::sleep(Duration::from_millis(1200));
    for (name, flags) in [("near", ""), ("far", "--replica far")] {
        let output = milvus.backup_ok(&format!("expire {flags}"))?;
        ensure!(!minio.etags(name)?.contains_key(&oldest), "{name} still has {oldest}:\n{output}\n{}", log());
    }

    flush_and_wait(4)?;
    for flags in ["", "--replica far"] {
        milvus.backup_ok(&format!("verify --read-data {flags}"))?;
        restore(&milvus, &format!("--at latest {flags}"), &[1, 2, 3, 4])?;
    }
    ensure!(!log().contains("AccessDenied"), "{}", log());
    Ok(())
}

#[test]
fn locks_are_extended_and_an_archive_returns_from_behind_delete_markers() -> Result<()> {
    let (milvus, minio) = start()?;
    minio.request("PUT", "near", &["-H", "x-amz-bucket-object-lock-enabled: true"])?;
    let token = restricted_credentials(&milvus, &minio)?;
    let agent = agent_settings()?.1.replace("agent: {", "agent: {reconcile: '*/2 * * * * *', ");
    let configure_as = |user: &str, mode: &str, days: u32| {
        let lock = format!(
            "{}, object-lock: {{mode: {mode}, days: {days}}}",
            if user == "agent" { token.as_str() } else { "" }
        );
        let more = format!("append-only: true\n{agent}\n{SHORT_RETENTION}");
        configure(&milvus, &bucket(&milvus, &minio, "near", user, &lock), &more)
    };
    configure_as("agent", "compliance", 1)?;
    for segment in [1, 2] {
        snapshot_with(&milvus, segment)?;
    }
    milvus.backup_ok("verify --read-data")?;
    let first_locks = lock_ends(&minio)?;
    // this user may set locks, but not read them
    ensure!(milvus.backup_ok("show")?.contains("may not be locked"));
    configure_as("root", "compliance", 1)?;
    assert_says!(milvus.backup_ok("show")?, "older_files_unprotected");

    // with another length, every file is due
    configure_as("agent", "compliance", 3)?;
    let running = Agent::start(&milvus)?;
    let is_extended =
        wait_until(Duration::from_secs(90), || minio.request("GET", "near/locks/extended.json", &[]).is_ok());
    ensure!(is_extended, "{}", fs::read_to_string(milvus.path("agent.log"))?);
    configure_as("root", "compliance", 3)?;
    // longer than `min-age`
    std::thread::sleep(Duration::from_millis(1200));
    let expired = milvus.backup_ok("expire")?;
    assert_says!(expired, "locks_extended");
    ensure!(snapshots(&minio, "near")? == 1, "{expired}");
    drop(running);
    let last_day = first_locks.values().max().context("a file")?;
    let extended = lock_ends(&minio)?;
    ensure!(extended.values().all(|day| day > last_day), "{last_day}: {extended:?}");
    assert_says!(milvus.backup_ok("show")?, "earliest_lock_end");

    // a longer lock stays, and one in compliance mode can't be changed
    configure_as("root", "compliance", 2)?;
    milvus.backup_ok("expire")?;
    configure_as("root", "governance", 5)?;
    let refused = milvus.backup("expire")?;
    ensure!(refused.code == 1, "{refused:?}");
    assert_says!(refused.text, "extension_refused");

    for name in minio.etags("near")?.keys() {
        minio.request("DELETE", &format!("near/{}", name.replace('%', "%25")), &[])?;
    }
    ensure!(milvus.backup("verify")?.code != 0);
    remove_delete_markers(&minio)?;
    milvus.backup_ok("verify --read-data")?;
    restore(&milvus, "--at latest", &[1, 2])
}

#[test]
fn an_agent_extends_locks_while_its_source_is_down() -> Result<()> {
    let (milvus, minio) = start()?;
    minio.request("PUT", "near", &["-H", "x-amz-bucket-object-lock-enabled: true"])?;
    let agent = agent_settings()?.1;
    configure(&milvus, &bucket(&milvus, &minio, "near", "root", ""), &agent)?;
    snapshot_with(&milvus, 1)?;

    let lock = ", object-lock: {mode: compliance, days: 3}";
    configure(&milvus, &bucket(&milvus, &minio, "near", "root", lock), &agent)?;
    let config = fs::read_to_string(milvus.path("eyrie.yaml"))?;
    let source = milvus.store.endpoint();
    let nobody = format!("127.0.0.1:{}", eyrie_tests::ports::free()?);
    ensure!(config.contains(source.trim_start_matches("http://")));
    fs::write(milvus.path("eyrie.yaml"), config.replace(source.trim_start_matches("http://"), &nobody))?;

    let _running = Agent::start(&milvus)?;
    let is_extended =
        wait_until(Duration::from_secs(90), || minio.request("GET", "near/locks/extended.json", &[]).is_ok());
    ensure!(is_extended, "{}", fs::read_to_string(milvus.path("agent.log"))?);
    lock_ends(&minio).map(drop)
}

#[test]
fn a_server_that_ignores_locks_is_never_called_locked() -> Result<()> {
    let (milvus, minio) = start()?;
    let server = minio.endpoint().replace("http://", "");
    let relay = retention_relay::start_without_locks(server.parse()?)?.to_string();
    let (port, agent) = agent_settings()?;
    let configure_at = |addresses: [&str; 2]| {
        let locked = |name| bucket(&milvus, &minio, name, "root", ", object-lock: {mode: compliance, days: 3}");
        let [near, far] = [0, 1].map(|at| locked(["near", "far"][at]).replace(&server, addresses[at]));
        configure(&milvus, &near, &format!("replicas: [{{name: far, archive: {far}}}]\n{agent}"))
    };
    let read = |command: &str| -> Result<Value> {
        Ok(serde_json::from_str(&milvus.backup(&format!("{command} --output json"))?.stdout)?)
    };
    for name in ["near", "far"] {
        minio.request("PUT", name, &["-H", "x-amz-bucket-object-lock-enabled: true"])?;
    }
    configure_at([&server, &server])?;
    snapshot_with(&milvus, 1)?;
    milvus.backup_ok("copy")?;
    milvus.backup_ok("expire")?;
    milvus.complete_setup()?;
    assert_eq!((&read("status")?["ok"], &read("show")?["object_lock"]["is_locked"]), (&json!(true), &json!(true)));

    for (addresses, copy) in [([&*server, &relay], "replica"), ([&relay, &server], "archive")] {
        configure_at(addresses)?;
        let shown = read("status")?;
        let finding = &shown["findings"][0];
        let found = json!([shown["ok"], finding["code"], finding["subject"]["kind"]]);
        assert_eq!(found, json!([false, "not_locked", copy]), "{shown}");
    }
    let text = milvus.backup_ok("show")?;
    ensure!(text.contains("NOT locked") && !text.contains("No lock ends"), "{text}");
    assert_eq!(read("show")?["object_lock"]["locked_until_ms"], Value::Null);
    let expired = milvus.backup("expire")?;
    ensure!(expired.code != 0 && expired.text.contains("ignores Object Lock"), "{expired:?}");

    let refusal = run_checks_of_init(&milvus)?;
    ensure!(refusal["Failed"]["what"].to_string().contains("ignores Object Lock"), "{refusal}");

    let _agent = Agent::start(&milvus)?;
    let has_alarm = || status(port)["alarms"].to_string().contains("not_locked");
    ensure!(wait_until(Duration::from_secs(90), has_alarm), "{}", status(port));
    Ok(())
}

/// The response of the checks that `init` runs where the agent is to run.
fn run_checks_of_init(milvus: &SmallMilvus) -> Result<Value> {
    let request = json!({"config": fs::read_to_string(milvus.path("eyrie.yaml"))?, "folder": "/none", "secrets": {}});
    fs::write(milvus.path("request"), request.to_string())?;
    let mut command = milvus.eyrie.command(&["init", "--inside=check"])?;
    command.stdin(fs::File::open(milvus.path("request"))?).stdout(Stdio::piped());
    Ok(serde_json::from_slice(&bounded(&mut command, Duration::from_secs(90))?.stdout)?)
}

/// The day on which the lock of each lasting file in the bucket `near` ends.
fn lock_ends(minio: &Minio) -> Result<BTreeMap<String, String>> {
    let mut names = minio.etags("near")?;
    names.retain(|name, _| !name.starts_with("requests/") && !name.starts_with(".eyrie"));
    let end = |name: String| -> Result<_> {
        let headers = minio.request("HEAD", &format!("near/{}", name.replace('%', "%25")), &["-I"])?;
        Ok((name, field(&headers, "(?i)retain-until-date: ([0-9-]+)")?))
    };
    names.into_keys().map(end).collect()
}

/// As in docs/buckets.md.
fn remove_delete_markers(minio: &Minio) -> Result<()> {
    let versions = minio.request("GET", "near?versions=", &[])?;
    for marker in Regex::new("<DeleteMarker>.*?</DeleteMarker>")?.find_iter(&versions).map(|marker| marker.as_str()) {
        if marker.contains("<IsLatest>true") {
            let name = field(marker, "<Key>(.*?)<")?.replace('%', "%25");
            minio.request("DELETE", &format!("near/{name}?versionId={}", field(marker, "<VersionId>(.*?)<")?), &[])?;
        }
    }
    Ok(())
}

fn start() -> Result<(SmallMilvus, Minio)> {
    let milvus = SmallMilvus::start()?;
    let minio = Minio::start_on(&milvus.path(""), &Place::Host, ports::free()?)?;
    ["root.access", "root.secret"].into_iter().try_for_each(|file| fs::write(milvus.path(file), CREDENTIAL))?;
    Ok((milvus, minio))
}

/// Writes the credentials of the user `agent`, and returns the setting for its token.
fn restricted_credentials(milvus: &SmallMilvus, minio: &Minio) -> Result<String> {
    let mut curl = Place::Host.command("curl");
    curl.args(["-sS", "-m", "60", "--aws-sigv4", "aws:amz:us-east-1:sts", "-u", &format!("{CREDENTIAL}:{CREDENTIAL}")]);
    curl.args(["-d", "Action=AssumeRole&Version=2011-06-15", "--data-urlencode", &format!("Policy={NO_DELETE}")]);
    let response = String::from_utf8(curl.arg(format!("{}/", minio.endpoint())).output()?.stdout)?;

    for (file, element) in [("access", "AccessKeyId"), ("secret", "SecretAccessKey"), ("token", "SessionToken")] {
        fs::write(milvus.path(format!("agent.{file}")), field(&response, &format!("<{element}>(.*?)<"))?)?;
    }
    let read = |file: &str| fs::read_to_string(milvus.path(format!("agent.{file}")));
    let user = format!("{}:{}", read("access")?, read("secret")?);
    let token = read("token")?;
    let as_agent = ["-u", &user, "-H", &format!("x-amz-security-token: {token}")];
    minio.request("GET", "near", &as_agent)?;
    ensure!(minio.request("DELETE", "near/file", &as_agent).is_err(), "the agent may delete");
    Ok(format!(", session-token: !file {}", milvus.path("agent.token").display()))
}

fn bucket(milvus: &SmallMilvus, minio: &Minio, name: &str, user: &str, more: &str) -> String {
    let endpoint = minio.endpoint();
    let files = milvus.path(user).display().to_string();
    format!(
        "{{url: 's3://{name}', endpoint: '{endpoint}', access-key: !file {files}.access, \
         secret-key: !file {files}.secret{more}}}"
    )
}

fn configure(milvus: &SmallMilvus, archive: &str, more: &str) -> Result<()> {
    milvus.configure_archive(archive, &format!("state: {}\n{more}", milvus.path("state").display()))
}

fn snapshots(minio: &Minio, bucket: &str) -> Result<usize> {
    Ok(minio.etags(bucket)?.keys().filter(|name| name.starts_with("full/")).count())
}

fn field(text: &str, pattern: &str) -> Result<String> {
    Ok(Regex::new(pattern)?.captures(text).with_context(|| format!("no {pattern} in {text}"))?[1].to_owned())
}
