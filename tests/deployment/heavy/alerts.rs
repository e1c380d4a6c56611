//! The alerts and dashboards below `deploy/`, evaluated by Prometheus's own tool on the series that the store and the agent
//! really show: an alert that cannot fire, or fires when all is well, is worse than none.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use eyrie_tests::backup::{Backup, value};
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::store::{Setup, bounded};
use eyrie_tests::verdict::Verdict;
use serde_json::json;

/// Steps after which alerts are looked at. They are minutes, or hours for those that wait for days.
const STEPS: u32 = 90;

/// A series, as the page shows it, and how its value goes: `from+growth` a step.
type Course = (&'static str, &'static str);

/// When each alert of the agent must fire.
const AGENT: [(&str, &[Course]); 35] = [
    ("EyrieBackupAgentDown", &[("-eyrie_backup_up", "")]),
    ("EyrieBackupNotFollowing", &[("eyrie_backup_up", "0+0")]),
    ("EyrieBackupArchiveEmptied", &[("eyrie_backup_alarm{alarm=\"archive_emptied\"}", "1+0")]),
    ("EyrieBackupArchiveUnreachable", &[("eyrie_backup_alarm{alarm=\"archive_unreachable\"}", "1+0")]),
    ("EyrieBackupObjectsMissing", &[("eyrie_backup_alarm{alarm=\"objects_missing\"}", "1+0")]),
    ("EyrieBackupSourceUnreachable", &[("eyrie_backup_alarm{alarm=\"source_unreachable\"}", "1+0")]),
    ("EyrieBackupNothingRestorable", &[("eyrie_backup_alarm{alarm=\"never_backed_up\"}", "1+0")]),
    ("EyrieBackupClusterCritical", &[("eyrie_backup_alarm{alarm=\"cluster_critical\"}", "1+0")]),
    ("EyrieBackupJobsLate", &[("eyrie_backup_alarm{alarm=\"jobs_late\"}", "1+0")]),
    ("EyrieBackupBucketDamaged", &[("eyrie_backup_alarm{alarm=\"bucket_damaged\"}", "1+0")]),
    ("EyrieBackupSourceEmptied", &[("eyrie_backup_alarm{alarm=\"source_emptied\"}", "1+0")]),
    ("EyrieBackupMilvusMoved", &[("eyrie_backup_alarm{alarm=\"milvus_moved\"}", "1+0")]),
    ("EyrieBackupRowsStoredWrongly", &[("eyrie_backup_alarm{alarm=\"rows_stored_wrongly\"}", "1+0")]),
    ("EyrieBackupWritesLost", &[("eyrie_backup_alarm{alarm=\"writes_lost\"}", "1+0")]),
    ("EyrieBackupRestoreUnverified", &[("eyrie_backup_alarm{alarm=\"restore_unverified\"}", "1+0")]),
    ("EyrieBackupCollectionUnnamed", &[("eyrie_backup_alarm{alarm=\"collection_unnamed\"}", "1+0")]),
    ("EyrieBackupSourceLostData", &[("eyrie_backup_alarm{alarm=\"source_lost_data\"}", "1+0")]),
    ("EyrieBackupQueueNotArchived", &[("eyrie_backup_alarm{alarm=\"queue_not_archived\"}", "1+0")]),
    ("EyrieBackupFlushFailed", &[("eyrie_backup_alarm{alarm=\"flush_failed\"}", "1+0")]),
    ("EyrieBackupRowsBehind", &[("eyrie_backup_alarm{alarm=\"rows_behind\"}", "1+0")]),
    ("EyrieBackupReplicaBehind", &[("eyrie_backup_alarm{alarm=\"replica_behind\"}", "1+0")]),
    ("EyrieBackupReplicaDamaged", &[("eyrie_backup_alarm{alarm=\"replica_damaged\"}", "1+0")]),
    ("EyrieBackupReplicaJobFails", &[("eyrie_backup_alarm{alarm=\"replica_job_failed\"}", "1+0")]),
    ("EyrieBackupBehind", &[("eyrie_backup_lag_seconds", "120+0")]),
    (
        "EyrieBackupObjectsBehind",
        &[
            ("eyrie_backup_revision{of=\"archived\"}", "9+0"),
            ("eyrie_backup_revision{of=\"recoverable\"}", "5+0"),
            ("eyrie_backup_objects_open", "3+0"),
        ],
    ),
    ("EyrieBackupHole", &[("eyrie_backup_holes_total", "0+1")]),
    ("EyrieBackupHistoryBroke", &[("eyrie_backup_failures_total{what=\"history\"}", "0+1")]),
    ("EyrieBackupNoFull", &[("eyrie_backup_last_success_timestamp_seconds{task=\"full\"}", "60+0")]),
    (
        "EyrieBackupNotVerified",
        &[
            ("eyrie_backup_last_success_timestamp_seconds{task=\"verify\"}", "0+0"),
            ("eyrie_backup_start_timestamp_seconds", "60+0"),
        ],
    ),
    ("EyrieBackupDamaged", &[("eyrie_backup_damaged_files", "1+0")]),
    ("EyrieBackupJobFails", &[("eyrie_backup_job_runs_total{task=\"verify\",result=\"failed\"}", "0+1")]),
    ("EyrieBackupDrillFailed", &[("eyrie_backup_drill_ok", "0+0")]),
    ("EyrieBackupNotRestorable", &[("eyrie_backup_answer{question=\"restore\",answer=\"yes\"}", "0+0")]),
    ("EyrieBackupNotProtected", &[("eyrie_backup_healthy", "0+0")]),
    ("EyrieBackupNoticesLost", &[("eyrie_backup_notices_failed_total", "0+1")]),
];

/// When each alert of the store must fire.
const STORE: [(&str, &[Course]); 14] = [
    ("EyrieStoreMemberDown", &[("up", "0+0")]),
    ("EyrieStoreNoMajority", &[("up", "0+0")]),
    ("EyrieStoreNoLeader", &[("etcd_server_has_leader", "0+0")]),
    ("EyrieStoreLeaderChanges", &[("etcd_server_leader_changes_seen_total", "0+1")]),
    (
        "EyrieStoreAlmostFull",
        &[("etcd_mvcc_db_total_size_in_bytes", "85+0"), ("etcd_server_quota_backend_bytes", "100+0")],
    ),
    ("EyrieStoreFull", &[("etcd_mvcc_db_total_size_in_bytes", "96+0"), ("etcd_server_quota_backend_bytes", "100+0")]),
    ("EyrieStoreRefusesWrites", &[("grpc_server_handled_total{grpc_code=\"ResourceExhausted\"}", "0+1")]),
    (
        "EyrieStoreCallsFail",
        &[("grpc_server_handled_total{grpc_code=\"DeadlineExceeded\",grpc_method=\"Put\"}", "0+1")],
    ),
    ("EyrieStoreSharesAddress", &[("eyrie_other_store", "1+0")]),
    (
        "EyrieStoreSlowSync",
        &[
            ("etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.128\"}", "0+0"),
            ("etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.256\"}", "0+9"),
            ("etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"}", "0+9"),
        ],
    ),
    (
        "EyrieStoreSlowCommit",
        &[
            ("etcd_disk_backend_commit_duration_seconds_bucket{le=\"0.256\"}", "0+0"),
            ("etcd_disk_backend_commit_duration_seconds_bucket{le=\"0.512\"}", "0+9"),
            ("etcd_disk_backend_commit_duration_seconds_bucket{le=\"+Inf\"}", "0+9"),
        ],
    ),
    ("EyrieStoreWritesFail", &[("etcd_server_proposals_failed_total", "0+1")]),
    ("EyrieStoreNotCompacted", &[("etcd_debugging_mvcc_current_revision", "2000000+0")]),
    ("EyrieStoreOpenFiles", &[("process_open_fds", "90+0"), ("process_max_fds", "100+0")]),
];

#[test]
fn every_alert_can_fire_and_none_does_when_all_is_well() -> Verdict {
    Ok(alerts()?)
}

/// A page of metrics as Prometheus stores it: its labels win over a metric's own, which get another name.
struct Page {
    series: Vec<(String, BTreeMap<String, String>, String)>,
}

impl Page {
    fn read(text: &str, job: &str) -> Result<Page> {
        let mut series = Vec::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (found, value) = line.rsplit_once(' ').with_context(|| line.to_owned())?;
            let (name, mut labels) = parts(found);
            for own in ["job", "instance"] {
                if let Some(value) = labels.remove(own) {
                    labels.insert(format!("exported_{own}"), value);
                }
            }
            labels.extend([("job".to_owned(), job.to_owned()), ("instance".to_owned(), "one".to_owned())]);
            series.push((name, labels, value.to_owned()));
        }
        // What Prometheus adds for each target.
        let own = BTreeMap::from([("job".to_owned(), job.to_owned()), ("instance".to_owned(), "one".to_owned())]);
        series.push(("up".to_owned(), own, "1".to_owned()));
        Ok(Page { series })
    }

    /// The series that rules speak of, each with its value or with the course that the case gives it.
    fn input(&self, rules: &str, courses: &[Course], is_well: bool) -> Result<Vec<serde_json::Value>> {
        let mut left: Vec<&Course> = courses.iter().collect();
        let mut input = Vec::new();
        for (name, labels, value) in self.series.iter().filter(|(name, ..)| speaks_of(rules, name)) {
            if courses.iter().any(|(series, _)| series.strip_prefix('-') == Some(name)) {
                left.clear();
                continue;
            }
            let course = left.iter().position(|(series, _)| {
                let (wanted, has) = parts(series);
                wanted == *name && has.iter().all(|(label, value)| labels.get(label) == Some(value))
            });
            let values = match course {
                Some(course) => left.remove(course).1.to_owned(),
                // What happened just now keeps happening.
                None if is_well && name.ends_with("_timestamp_seconds") => "60+60".to_owned(),
                None => format!("{value}+0"),
            };
            let labels: Vec<String> = labels.iter().map(|(label, value)| format!("{label}={value:?}")).collect();
            let series = format!("{name}{{{}}}", labels.join(","));
            input.push(json!({ "series": series, "values": format!("{values}x{STEPS}") }));
        }
        ensure!(left.is_empty(), "no such series is shown: {left:?}");
        Ok(input)
    }
}

fn parts(series: &str) -> (String, BTreeMap<String, String>) {
    let (name, labels) = series.split_once('{').unwrap_or((series, ""));
    let pairs = labels.trim_end_matches('}').split("\",").filter_map(|pair| pair.split_once("=\""));
    (name.to_owned(), pairs.map(|(label, value)| (label.to_owned(), value.trim_end_matches('"').to_owned())).collect())
}

fn speaks_of(text: &str, metric: &str) -> bool {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.match_indices(metric)
        .any(|(at, _)| !text[..at].ends_with(is_name) && !text[at + metric.len()..].starts_with(is_name))
}

fn alerts() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (store, agent) = pages(dir.path())?;
    // a member has this series only beside another store
    let store = store + "\neyrie_other_store{peer_url=\"http://other:2380\"} 0\n";
    let store = Page::read(&store, "eyrie-store")?;
    let agent = Page::read(&agent, "eyrie-agent")?;
    let mut wrong = String::new();
    for (file, page, cases) in [("store", &store, &STORE[..]), ("backup", &agent, &AGENT[..])] {
        let path = source_dir().join("../deploy").join(file).join("prometheus-alerts.yaml");
        let rules = std::fs::read_to_string(&path)?;
        let names: Vec<&str> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
        let mut known: Vec<&str> = cases.iter().map(|(name, _)| *name).collect();
        let mut sorted = names.clone();
        known.sort_unstable();
        sorted.sort_unstable();
        ensure!(known == sorted, "each alert needs a case: {known:?}, {sorted:?}");
        let test = |expr: String, input: Vec<serde_json::Value>, expected: serde_json::Value, unit: &str| {
            let step = format!("1{unit}");
            let end = format!("{}{unit}", STEPS - 1);
            let test = json!([{ "expr": expr, "eval_time": end, "exp_samples": expected }]);
            let tests = json!([{ "interval": step, "input_series": input, "promql_expr_test": test }]);
            json!({ "rule_files": [path], "evaluation_interval": step, "tests": tests })
        };
        let firing = "ALERTS{alertstate=\"firing\"}".to_owned();
        let mut tests = vec![("nothing", test(firing, page.input(&rules, &[], true)?, json!([]), "m"))];
        for (name, courses) in cases {
            let expr = format!("count(ALERTS{{alertstate=\"firing\",alertname={name:?}}})");
            let takes_days = courses.iter().any(|(series, _)| series.contains("_timestamp_seconds"));
            let input = page.input(&rules, courses, false)?;
            let once = json!([{ "labels": "{}", "value": 1 }]);
            tests.push((name, test(expr, input, once, if takes_days { "h" } else { "m" })));
        }
        for (name, all) in tests {
            if let Err(error) = promtool(dir.path(), &["test", "rules"], &all) {
                let _ = writeln!(wrong, "{file}: {name}: {error}");
            }
        }
    }
    ensure!(wrong.is_empty(), "{wrong}");
    dashboards(dir.path(), &store, &agent)
}

/// Every query of a dashboard can be parsed, and asks for what is shown.
fn dashboards(dir: &Path, store: &Page, agent: &Page) -> Result<()> {
    for (file, page) in [("store", store), ("backup", agent)] {
        let path = source_dir().join("../deploy/grafana").join(format!("{file}.json"));
        let board: serde_json::Value = serde_json::from_slice(&std::fs::read(&path)?)?;
        let mut queries = Vec::new();
        collect(&board["panels"], &mut queries);
        ensure!(queries.len() >= 10, "{file}: {} queries", queries.len());
        let mut rules = Vec::new();
        for query in queries {
            let query = query.replace("$__rate_interval", "5m").replace("$__range", "1h").replace("$__interval", "1m");
            // A member that is alone has no peers to measure.
            let is_shown = query.contains("_peer_") || page.series.iter().any(|(name, ..)| speaks_of(&query, name));
            ensure!(is_shown, "{file}: nothing shows {query}");
            rules.push(json!({ "record": format!("query:{}", rules.len()), "expr": query }));
        }
        promtool(dir, &["check", "rules"], &json!({ "groups": [{ "name": file, "rules": rules }] }))?;
    }
    Ok(())
}

fn collect(value: &serde_json::Value, queries: &mut Vec<String>) {
    match value {
        serde_json::Value::Array(items) => items.iter().for_each(|item| collect(item, queries)),
        serde_json::Value::Object(fields) => {
            queries.extend(fields.get("expr").and_then(|expr| expr.as_str()).map(str::to_owned));
            fields.values().for_each(|item| collect(item, queries));
        }
        _ => {}
    }
}

/// Prometheus's tool on a file; JSON is YAML.
fn promtool(dir: &Path, command: &[&str], file: &serde_json::Value) -> Result<()> {
    let path = dir.join("rules.yaml");
    std::fs::write(&path, serde_json::to_vec(file)?)?;
    let mut tool = Command::new("promtool");
    tool.args(command).arg(&path).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let out = bounded(&mut tool, Duration::from_secs(120)).context("promtool is needed: apt-get install prometheus")?;
    if out.status.success() {
        return Ok(());
    }
    let said = format!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
    bail!("{}", said.chars().take(2000).collect::<String>())
}

/// The pages of a store and of an agent beside it.
fn pages(dir: &Path) -> Result<(String, String)> {
    let place = Place::apart()?;
    let mut setup = Setup::new(&Program::under_test()?, dir)?;
    (setup.place, setup.client_port) = (place.clone(), 2379);
    let store = setup.start()?;
    store.etcdctl_ok(&["put", "x", "1"])?;
    let config = dir.join("eyrie.yaml");
    let text = format!("source: {{endpoints: [127.0.0.1:2379]}}\narchive: {{url: {}/archive}}\n", dir.display());
    std::fs::write(&config, text)?;
    let mut agent = Backup::new(dir, &place).agent(&["--config", config.to_str().context("a path")?])?;
    let mut agent = agent.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let page = "http://127.0.0.1:9180/metrics";
    // Nothing is recoverable before the first snapshot.
    let is_up = |page: &str| {
        value(page, "eyrie_backup_healthy") == Some(1.0)
            && value(page, "eyrie_backup_lag_seconds").is_some_and(|lag| lag < 5.0)
    };
    let follows = wait_until(Duration::from_secs(60), || place.get(page).is_some_and(|page| is_up(&page)));
    let shown = place.get(page);
    agent.kill()?;
    agent.wait()?;
    ensure!(follows, "the agent does not follow the store");
    Ok((
        place.get("http://127.0.0.1:2379/metrics").context("the store's metrics")?,
        shown.context("the agent's metrics")?,
    ))
}
