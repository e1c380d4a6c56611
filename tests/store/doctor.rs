//! `eyrie doctor` finds what is wrong with a real cluster, upstream's or ours, and what it says to type cures it.

use eyrie_tests::certificates::{Authority, Says};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::{Setup, Store, bounded};
use eyrie_tests::verdict::Verdict;
use serde_json::Value;

/// Longer than any answer that the doctor waits for.
const DOCTOR_LIMIT: Duration = Duration::from_secs(60);
/// How long a change may take to show.
const NOTICE_LIMIT: Duration = Duration::from_secs(60);
/// A quota that a few puts fill.
const QUOTA_BYTES: &str = "16777216";
/// One put; a word of a command line can be 128 KiB at most.
const VALUE_BYTES: usize = 100_000;
/// A flushed segment of almost a million rows.
const LARGE_SEGMENT: &str = "\x28\u{80}\x3d\x30\x04";

#[test]
fn a_full_store_of_eyrie_is_reported_and_cured() -> Verdict {
    Ok(full_and_cured(&Program::under_test()?)?)
}

#[test]
fn a_full_store_of_upstream_is_reported_and_cured() -> Verdict {
    Ok(full_and_cured(&Program::upstream()?)?)
}

#[test]
fn members_of_eyrie_that_are_away_are_reported() -> Verdict {
    Ok(members_away(&Program::under_test()?)?)
}

#[test]
fn members_of_upstream_that_are_away_are_reported() -> Verdict {
    Ok(members_away(&Program::upstream()?)?)
}

#[test]
fn a_wrong_command_line_is_no_diagnosis() -> Verdict {
    Ok(wrong_command_lines()?)
}

#[test]
fn a_peer_certificate_that_has_expired_is_critical() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let expired = Says { valid: Some(("20200101000000Z", "20210101000000Z")), ..Says::named("member") };
    let pair = Authority::new(&dir.path().join("authority"))?.issue("old", expired)?;
    let setup = Cluster::over_tls(Cluster::setups(&Program::under_test()?, dir.path(), 1, &[])?).remove(0);
    let store = setup.flags(&["--peer-cert-file", pair.cert(), "--peer-key-file", pair.key()]).start()?;

    let text = String::from_utf8(doctor(&["--endpoints", &store.endpoint()])?.stdout)?;
    ensure!(text.contains("CRITICAL") && text.contains("expired") && text.contains("https://"), "{text}");
    Ok(())
}

#[test]
fn dropped_collections_and_segments_are_not_counted() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    // field 13 of a collection is its state, and 2 is "dropping"; field 6 of a segment: 4 is flushed, 6 is dropped
    for (key, value) in [
        ("root-coord/database/collection-info/1/7", "\x12\x03\n\x01a"),
        ("root-coord/database/collection-info/1/8", "\x12\x03\n\x01b\x68\x02"),
        ("datacoord-meta/s/7/1/1", LARGE_SEGMENT),
        ("datacoord-meta/s/7/1/2", LARGE_SEGMENT),
        ("datacoord-meta/s/7/1/3", "\x30\x06"),
        ("datacoord-meta/s/8/1/4", LARGE_SEGMENT),
    ] {
        store.etcdctl_ok(&["put", &format!("by-dev/meta/{key}"), value])?;
    }

    let text = String::from_utf8(doctor(&["--endpoints", &store.endpoint()])?.stdout)?;
    assert_says!(text, "milvus_is_counted", 1, 2);
    Ok(())
}

#[test]
fn proposed_commands_repeat_the_flags_but_no_password() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    store.etcdctl_ok(&["put", "by-dev/meta/root-coord/collection/7", "\x12\x03\n\x01a"])?;
    for segment in [1, 2] {
        store.etcdctl_ok(&["put", &format!("by-dev/meta/datacoord-meta/s/7/1/{segment}"), LARGE_SEGMENT])?;
    }

    let text = String::from_utf8(doctor(&["--endpoints", &store.endpoint(), "--user", "ann:hunter2"])?.stdout)?;
    ensure!(text.contains(&format!(".db --endpoints={} --user=ann`", store.endpoint())), "{text}");
    ensure!(!text.contains("hunter2"), "{text}");
    Ok(())
}

fn wrong_command_lines() -> Result<()> {
    for words in [&["--outptu", "json"][..], &["--user", "nameless"], &["--cacert", "/there/is/none"]] {
        let out = doctor(words)?;
        ensure!(out.status.code() == Some(64), "{words:?}: {out:?}");
        ensure!(out.stdout.is_empty() && !out.stderr.is_empty(), "{words:?}: {out:?}");
    }
    let help = doctor(&["--help"])?;
    ensure!(help.status.code() == Some(0) && String::from_utf8_lossy(&help.stdout).contains("Exit code"), "{help:?}");
    Ok(())
}

fn full_and_cured(program: &Program) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(program, dir.path())?.flags(&["--quota-backend-bytes", QUOTA_BYTES]).start()?;
    let healthy = diagnosis(&store.endpoint(), &[])?;
    ensure!(!healthy.has("alarm") && !healthy.has("quota") && healthy.of_the_store() < 2, "{healthy:?}");

    let value = "v".repeat(VALUE_BYTES);
    let is_refused = |out: Output| String::from_utf8_lossy(&out.stderr).contains("database space exceeded");
    let full = (0..400).any(|_| store.etcdctl(&["put", "key", &value]).is_ok_and(is_refused));
    ensure!(full, "the quota was never reached");
    wait_until(NOTICE_LIMIT, || store.etcdctl_ok(&["alarm", "list"]).is_ok_and(|list| list.contains("NOSPACE")));
    let sick = diagnosis(&store.endpoint(), &[])?;
    ensure!(sick.has("alarm") && sick.code == 2, "{sick:?}");
    let text = String::from_utf8(doctor(&["--endpoints", &store.endpoint()])?.stdout)?;
    ensure!(text.contains("CRITICAL") && text.contains("NOSPACE"), "{text}");
    ensure!(text.contains(&format!("compaction {} ", revision(&store)?)), "{text}");

    // What it says to type, without a change.
    let alarm = text.split("\n\n").find(|finding| finding.contains("NOSPACE is active")).context("the alarm")?;
    let commands: Vec<&str> = alarm.split('`').skip(1).step_by(2).collect();
    ensure!(commands.len() == 3, "{alarm}");
    for line in commands {
        let mut command = Command::new(&Program::under_test()?.serve[0]);
        command.args(line.split(' ').skip(1)).stdout(Stdio::piped()).stderr(Stdio::piped());
        let out = bounded(&mut command, DOCTOR_LIMIT)?;
        ensure!(out.status.success(), "{line}: {out:?}");
    }
    store.etcdctl_ok(&["put", "key", "small"])?;
    let mut cured = None;
    let is_cured = wait_until(NOTICE_LIMIT, || {
        // Eyrie may keep its first one's leftovers until something is written.
        let _ = store.etcdctl(&["defrag"]);
        cured = diagnosis(&store.endpoint(), &[]).ok();
        cured.as_ref().is_some_and(|cured| !cured.has("alarm") && !cured.has("quota") && cured.of_the_store() < 2)
    });
    ensure!(is_cured, "{cured:?}");
    Ok(())
}

fn members_away(program: &Program) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(program, dir.path(), 3, &[])?;
    cluster.leader()?;
    let endpoint = |at: usize, cluster: &Cluster| cluster.members[at].endpoint();
    let all: Vec<String> = (0..3).map(|at| endpoint(at, &cluster)).collect();

    // One endpoint is enough to find the others, and without --cluster it says that there are others.
    // Members publish their URLs after they start, and an election is a finding.
    retry(NOTICE_LIMIT, || {
        let alone = diagnosis(&all[0], &[])?;
        ensure!(alone.has("not-looked-at") && alone.endpoints == 1, "{alone:?}");
        let healthy = diagnosis(&all[0], &["--cluster"])?;
        ensure!(healthy.endpoints == 3 && healthy.of_the_store() == 1, "{healthy:?}");
        ensure!(healthy.has("one-machine") && healthy.has("one-disk"), "{healthy:?}");
        ensure!(!healthy.has("no-answer") && !healthy.has("no-leader") && !healthy.has("no-metrics"), "{healthy:?}");
        ensure!(!healthy.has("no-redundancy") && !alone.has("no-redundancy"), "{healthy:?}\n{alone:?}");
        Ok(())
    })?;

    // The one that is asked first is away: the others still tell.
    cluster.members[0].kill9()?;
    cluster.leader()?;
    let one_away = diagnosis(&all.join(","), &["--cluster"])?;
    ensure!(one_away.code == 2 && one_away.endpoints == 3, "{one_away:?}");
    let away = one_away.about("no-answer");
    ensure!(away.len() == 1 && away[0].contains(&all[0]), "{one_away:?}");
    ensure!(one_away.has("no-redundancy"), "{one_away:?}");
    let is_told_by_one = wait_until(NOTICE_LIMIT, || diagnosis(&all[1], &[]).is_ok_and(|one| one.has("no-redundancy")));
    ensure!(is_told_by_one, "{:?}", diagnosis(&all[1], &[]));

    cluster.members[1].kill9()?;
    let mut last = None;
    let told = wait_until(NOTICE_LIMIT, || {
        last = diagnosis(&all.join(","), &[]).ok();
        last.as_ref().is_some_and(|last| last.has("no-leader"))
    });
    ensure!(told, "{last:?}");
    let lost = last.context("a diagnosis")?;
    ensure!(lost.code == 2 && lost.about("no-answer") == [all[0].as_str(), all[1].as_str()], "{lost:?}");
    Ok(())
}

fn revision(store: &Store) -> Result<i64> {
    let text = store.etcdctl_ok(&["endpoint", "status", "-w", "json"])?;
    let all: Value = serde_json::from_str(&text)?;
    all[0]["Status"]["header"]["revision"].as_i64().context("a revision")
}

/// What `--output json` said.
#[derive(Debug)]
struct Diagnosis {
    code: i32,
    endpoints: usize,
    findings: Vec<Value>,
}

impl Diagnosis {
    fn has(&self, kind: &str) -> bool {
        !self.about(kind).is_empty()
    }

    fn about(&self, kind: &str) -> Vec<&str> {
        self.findings.iter().filter(|one| one["kind"] == kind).filter_map(|one| one["about"].as_str()).collect()
    }

    /// The worst severity, but for the disk of the machine that the test runs on, which may truly be slow.
    fn of_the_store(&self) -> i32 {
        self.findings.iter().filter(|one| one["kind"] != "slow-sync").map(severity).max().unwrap_or(0)
    }
}

fn severity(finding: &Value) -> i32 {
    match finding["severity"].as_str() {
        Some("critical") => 2,
        Some("warning") => 1,
        _ => 0,
    }
}

fn diagnosis(endpoints: &str, more: &[&str]) -> Result<Diagnosis> {
    let words = [&["--endpoints", endpoints, "--output", "json"], more].concat();
    let out = doctor(&words)?;
    let said: Value = serde_json::from_slice(&out.stdout).with_context(|| format!("{out:?}"))?;
    let findings = said["findings"].as_array().context("findings")?.clone();
    // Every finding is whole, and the exit code is that of the worst.
    for one in &findings {
        for part in ["severity", "kind", "about", "what", "then"] {
            ensure!(one[part].as_str().is_some_and(|text| !text.is_empty()), "{part} of {one}");
        }
    }
    let worst = findings.iter().map(severity).max().unwrap_or(0);
    let code = out.status.code().context("an exit code")?;
    ensure!(code == worst, "exit code {code} for {said}");
    Ok(Diagnosis { code, endpoints: said["endpoints"].as_array().context("endpoints")?.len(), findings })
}

fn doctor(words: &[&str]) -> Result<Output> {
    let program = Program::under_test()?;
    ensure!(!program.is_upstream(), "upstream etcd has no doctor: leave EYRIE_BIN away");
    let mut command = Command::new(&program.serve[0]);
    command.arg("doctor").args(words);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    bounded(&mut command, DOCTOR_LIMIT)
}
