//! Alarms of the agent and the console follow states.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_test_support::process::Process;
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::backup::{run_concurrently, value};
use eyrie_tests::files::files;
use eyrie_tests::place::wait_until;
use eyrie_tests::ports;
use eyrie_tests::small_milvus::{FLUSHED, GROWING, Message, SmallMilvus, collection, log_name};
use eyrie_tests::store::bounded;
use regex::Regex;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The time from the knowledge of a problem until the banner and `/healthz` show it. An alarm that waits for the
/// agent's sample of the archive takes a minute, and one that waits for its lag limit takes two.
const ALARM_LIMIT: Duration = Duration::from_secs(40);
/// The pause between two checks of the cluster.
const CLUSTER_CHECK_PAUSE: Duration = Duration::from_secs(8);
const NO_JOBS: &str = "full: never, reconcile: never, verify: never, verify-data: never, expire: never, bucket: never";

/// A Milvus with one flushed segment, and an agent whose notices go to a file.
struct World {
    agent: Option<Process>,
    milvus: SmallMilvus,
    agent_port: u16,
    console_port: u16,
}

#[test]
fn dead_source_is_one_alarm_and_is_logged_with_time() -> Result<()> {
    let mut world = World::start()?;
    world.milvus.store.kill9()?;
    world.logged("source_is_silent")?;
    world.alarm("source_unreachable")?;
    world.notices_are(&["source-unreachable"])?;

    world.milvus.store.restart()?;
    world.protected()?;
    world.notices_are(&["source-unreachable", "alarm-ended"])?;

    let log = fs::read_to_string(world.milvus.path("log"))?;
    let stamped = Regex::new(r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z\t(info|warn)\t")?;
    ensure!(log.lines().all(|line| stamped.is_match(line)), "{log}");
    assert_says!(log, "source_warning", "\twarn\t");
    Ok(())
}

#[test]
fn missing_object_is_one_alarm_across_a_restart() -> Result<()> {
    let mut world = World::start()?;
    world.milvus.put_segment(4, FLUSHED)?;
    world.logged("objects_are_lacking")?;
    let banner = world.alarm("objects_missing")?;
    assert_says!(banner["sentence"], "collection_is_named", "birds");
    ensure!(world.run_offered(&banner)?.1.contains(&log_name(4, 1000)));
    world.notices_are(&["objects-missing"])?;

    world.agent = None;
    for log in [1000, 1001] {
        world.milvus.write_object(&log_name(4, log), "rows")?;
    }
    world.start_agent()?;
    world.protected()?;
    world.notices_are(&["objects-missing", "alarm-ended"])
}

#[test]
fn emptied_archive_is_an_alarm_although_the_writer_continues() -> Result<()> {
    let world = World::start()?;
    // as in a bucket that is emptied while records are appended
    let move_first_records = |from: &str, to: &str| {
        let names = ["000000000002.json", "000000000001.json"];
        names
            .iter()
            .try_for_each(|name| fs::rename(world.milvus.path(from).join(name), world.milvus.path(to).join(name)))
    };
    move_first_records("archive/catalog", "")?;
    world.alarm("archive_emptied")?;
    world.until("no RPO is shown", || {
        let overview = world.overview();
        overview.is_object() && overview["rpo_ms"].is_null()
    })?;
    world.notices_are(&["archive-emptied"])?;

    move_first_records("", "archive/catalog")?;
    world.protected()?;
    world.notices_are(&["archive-emptied", "alarm-ended"])
}

#[test]
fn the_agent_continues_after_a_lost_record_unless_that_had_a_hold() -> Result<()> {
    // the monitor reads all records again once a minute
    run_concurrently([false, true], |has_hold| {
        let world = World::start()?;
        world.milvus.backup_ok("hold kept")?;
        if !has_hold {
            world.milvus.backup_ok("release kept")?;
        }
        world.milvus.flush(2)?;
        world.until("the monitor has read the records", || world.overview()["archive"]["objects"] == 4)?;

        let records = files(&world.milvus.path("archive/catalog"))?;
        let lost = records.iter().find(|(_, record)| String::from_utf8_lossy(record).contains("\"kept\""));
        fs::remove_file(world.milvus.path("archive/catalog").join(lost.context("the record of the hold")?.0))?;
        let is_told =
            || fs::read_to_string(world.milvus.path("notices")).is_ok_and(|text| text.contains("lost records"));

        if has_hold {
            ensure!(wait_until(2 * TIMEOUT, || get(world.agent_port, "/healthz").is_ok_and(|(code, _)| code == 503)));
            ensure!(!wait_until(Duration::from_secs(12), is_told), "the hold was given up");
            world.alarm("damaged").map(drop)
        } else {
            wait_until(TIMEOUT, is_told);
            world.until("the agent continues", is_told)?;
            world.protected()
        }
    })
}

#[test]
fn missing_snapshot_is_an_alarm_whose_command_names_it() -> Result<()> {
    let world = World::start()?;
    fs::remove_dir_all(world.milvus.path("archive/full"))?;
    let (code, output) = world.run_offered(&world.alarm("damaged")?)?;
    ensure!(code == 1 && output.contains("full/0001/"), "{code}: {output}");
    // the agent takes a new snapshot, so only earlier times stay lost
    world.notices_are(&["archive-damaged", "history-damaged", "alarm-ended"])
}

#[test]
fn heavy_lost_objects_are_an_alarm_without_a_verification() -> Result<()> {
    let world = World::start()?;
    fs::rename(world.milvus.path("archive/objects"), world.milvus.path("away"))?;
    let is_unhealthy = || get(world.agent_port, "/healthz").is_ok_and(|(code, _)| code == 503);
    ensure!(wait_until(TIMEOUT + 2 * ALARM_LIMIT, is_unhealthy), "the agent stays healthy");
    ensure!(world.alarm("damaged")?.to_string().contains("objects/"));

    fs::rename(world.milvus.path("away"), world.milvus.path("archive/objects"))?;
    world.protected()
}

#[test]
fn damaged_change_log_is_replaced_by_a_snapshot_and_is_then_a_warning() -> Result<()> {
    let world = World::start()?;
    world.milvus.flush(4)?;
    let revision = world.milvus.store.revision()?;
    world.until("the flush is archived", || world.overview()["recoverable_revision"] == revision)?;
    world.milvus.store.etcdctl_ok(&["put", "later", "1"])?;
    world.until("the put is archived", || world.overview()["recoverable_revision"] == revision + 1)?;
    fs::remove_dir_all(world.milvus.path("archive/tail"))?;

    let verified = world.milvus.backup("verify")?;
    assert_says!(verified.text, "repairs_itself");
    let banner = world.alarm_within(TIMEOUT, "history_damaged")?;
    ensure!(banner["sentence"].to_string().contains("tail/0001/"), "{banner}");
    world.milvus.backup_ok("list")?;
    let notices = || fs::read_to_string(world.milvus.path("notices")).unwrap_or_default();
    world.until("the notice", || notices().contains("archive-damaged"))?;
    ensure!(!notices().contains("objects-missing"), "{}", notices());
    Ok(())
}

#[test]
fn a_restarted_agent_is_not_healthy_before_it_has_caught_up() -> Result<()> {
    let mut world = World::start()?;
    world.agent = None;
    world.milvus.put_segment(4, FLUSHED)?;
    world.start_agent()?;

    let mut was_healthy = false;
    world.until("the missing object is reported", || {
        let (code, text) = get(world.agent_port, "/healthz").unwrap_or_default();
        was_healthy |= code == 200;
        says!(text, "objects_are_missing")
    })?;
    ensure!(!was_healthy, "/healthz succeeded while an object was missing");
    Ok(())
}

#[test]
fn failed_drill_by_hand_is_an_alarm_until_its_check_passes() -> Result<()> {
    let world = World::start()?;
    ensure!(world.milvus.backup("drill --command false")?.code == 1);
    let banner = world.alarm("drill_failed")?;
    world.notices_are(&["drill-failed"])?;

    ensure!(banner.to_string().contains("drill --command COMMAND"), "{banner}");
    world.milvus.backup_ok("drill --command true")?;
    world.protected()?;
    world.until("the drill is shown", || world.overview()["drill"]["ok"] == true)?;
    world.notices_are(&["drill-failed", "job-recovered"])
}

#[test]
fn critical_finding_of_doctor_is_an_alarm() -> Result<()> {
    let world = World::start()?;
    let store = &world.milvus.store;
    let status: Value = serde_json::from_str(&store.etcdctl_ok(&["endpoint", "status", "-w", "json"])?)?;
    let request =
        json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": status[0]["Status"]["leader"].to_string()});
    world.post_to_store("maintenance/alarm", &request)?;
    let banner = world.alarm_within(CLUSTER_CHECK_PAUSE + ALARM_LIMIT, "cluster_critical")?;
    ensure!(banner["sentence"].to_string().contains("NOSPACE"));
    world.notices_are(&["cluster-critical"])?;

    store.etcdctl_ok(&["alarm", "disarm"])?;
    world.protected()?;
    world.notices_are(&["cluster-critical", "alarm-ended"])
}

#[test]
fn failing_job_is_an_alarm() -> Result<()> {
    let mut world = World::start()?;
    world.restart_with(&format!("{NO_JOBS}, logical: '* * * * * *'"), "logical: {config: missing.yaml}")?;
    world.logged("logical_failed")?;
    ensure!(world.alarm("job_failed")?["sentence"].to_string().contains("missing.yaml"));
    world.notices_are(&["job-failed"])
}

#[test]
fn unflushed_rows_are_shown_and_are_no_alarm() -> Result<()> {
    let world = World::start()?;
    world.banner("protected")?;
    world.milvus.flush(4)?;
    // the collection was created at time 0, and has no checkpoint since
    let clock = Duration::from_secs(300).as_nanos() as u64;
    let put = json!({"key": STANDARD.encode("by-dev/kv/gid/timestamp"), "value": STANDARD.encode(clock.to_be_bytes())});
    world.post_to_store("kv/put", &put)?;
    world.milvus.put_segment(4, GROWING)?;

    let banner = world.banner("unflushed")?;
    ensure!(banner["level"] == "ok", "{banner}");
    assert_says!(banner["sentence"], "age_of_checkpoint", "birds", 5);
    let overview = world.overview();
    ensure!(overview["rpo_ms"].as_u64() >= Some(300_000), "{overview}");
    ensure!(overview["metadata_rpo_ms"].as_u64().is_some_and(|rpo_ms| rpo_ms < 100_000), "{overview}");
    let metrics = get(world.agent_port, "/metrics")?.1;
    ensure!(value(&metrics, r#"eyrie_backup_rpo_seconds{of="rows"}"#) >= Some(300.0), "{metrics}");
    ensure!(get(world.agent_port, "/healthz")? == (200, "ok\n".into()));
    world.notices_are(&[])
}

#[test]
fn large_loss_is_a_warning_until_it_is_acknowledged() -> Result<()> {
    let mut world = World::start()?;
    let before = world.milvus.store.revision()?;
    // the state of a collection that Milvus is dropping
    let (key, info) = collection(1, "birds");
    world.milvus.put(&[(key, Message(info).number(13, 2).0)])?;
    let banner = world.alarm("source_lost_data")?;
    world.notices_are(&["source-lost-data"])?;
    let point = format!("--timeline 1 --at {before}");
    ensure!(fs::read_to_string(world.milvus.path("notices"))?.contains(&point));
    ensure!(offered_words(&banner)?.starts_with(&["restore", "--collection"]), "{banner}");
    world.milvus.backup_ok(&format!("restore {point} --data-dir back --to-bucket back-objects"))?;

    world.restart_with(&format!("{NO_JOBS}, drill: '*/5 * * * * *'"), "")?;
    let drill = || get_json(world.agent_port, "/status")["last_drill"].clone();
    world.until("a drill", || !drill().is_null())?;
    ensure!(drill()["ok"] == true && drill()["revision"] == before, "{}", drill());

    world.milvus.backup_ok("acknowledge")?;
    world.protected()?;
    world.notices_are(&["source-lost-data", "alarm-ended"])
}

#[test]
fn source_that_comes_back_empty_is_critical_until_it_is_restored() -> Result<()> {
    let mut world = World::start()?;
    world.milvus.start_store_on("empty")?;
    world.logged("new_snapshot")?;
    ensure!(world.alarm("source_emptied")?["advice"].to_string().contains("`eyrie recover"));

    world.milvus.backup_ok("restore --metadata-only --data-dir restored")?;
    world.milvus.start_store_on("restored")?;
    world.protected()
}

#[test]
fn drill_that_fails_early_has_no_rpo_and_no_rto() -> Result<()> {
    let world = World::start()?;
    fs::remove_dir_all(world.milvus.path("archive/full"))?;
    ensure!(world.milvus.backup("drill")?.code == 1);

    let drill = || get_json(world.agent_port, "/status")["last_drill"].clone();
    world.until("the drill is shown", || drill()["ok"] == false && world.overview()["drill"]["ok"] == false)?;
    ensure!(drill()["rpo_ms"].is_null() && drill()["rto_ms"].is_null(), "{}", drill());
    ensure!(world.overview()["drill"]["rto_ms"].is_null());
    Ok(())
}

#[test]
fn console_without_a_backup_offers_the_command_that_starts_one() -> Result<()> {
    let mut world = World::new()?;
    let _console = world.spawn(&["console", "--config", "eyrie.yaml"])?;
    let banner = world.banner("never_backed_up")?;

    // the agent's own console would need the same port
    let text = fs::read_to_string(world.milvus.path("eyrie.yaml"))?;
    fs::write(world.milvus.path("eyrie.yaml"), text.replace("console: {", "console: {enabled: false, "))?;
    world.agent = Some(world.spawn(&offered_words(&banner)?)?);
    world.complete_setup()
}

#[test]
fn jobs_run_after_the_clock_was_ahead() -> Result<()> {
    let mut world = World::start()?;
    world.agent = None;
    let history = fs::read_dir(world.milvus.path("state/eyrie/agent"))?.next().context("the job history")??.path();
    fs::write(history, json!({"ran_at_ms": {"full": 4_000_000_000_000_u64}}).to_string())?;

    world.restart_with("full: '*/2 * * * * *'", "")?;
    let ran = r#"eyrie_backup_job_runs_total{task="full",result="ok"}"#;
    let has_run = || get(world.agent_port, "/metrics").is_ok_and(|(_, page)| value(&page, ran) >= Some(1.0));
    world.until("a full snapshot", has_run)
}

#[test]
fn silent_connections_are_evicted_and_delay_no_request() -> Result<()> {
    let world = World::start()?;
    for (port, page) in [(world.agent_port, "/healthz"), (world.console_port, "/api/v1/overview")] {
        let mut silent = (0..300).map(|_| TcpStream::connect(("127.0.0.1", port))).collect::<Result<Vec<_>, _>>()?;
        ensure!(get(port, page)?.0 == 200);
        silent[0].set_read_timeout(Some(Duration::from_secs(10)))?;
        ensure!(silent[0].read(&mut [0]).context("the oldest connection is still open")? == 0);
    }
    Ok(())
}

#[test]
fn test_notice_reports_each_receiver() -> Result<()> {
    let world = World::new()?;
    let test = || world.run(&["agent", "--config", "eyrie.yaml", "--test-notice"]);
    let (code, output) = test()?;
    assert_says!(output, "test_notice_delivered", "sh");
    ensure!(code == 0 && output == phrase!("test_notice_delivered", "sh"), "{code}: {output}");
    world.notices_are(&["test"])?;

    let webhook = format!("http://127.0.0.1:{}", ports::free()?);
    world.milvus.configure(&format!("agent: {{notify: [{{webhook: '{webhook}/hidden'}}]}}"))?;
    let (code, output) = test()?;
    ensure!(code == 1 && output.contains(&webhook) && !output.contains("hidden"), "{code}: {output}");

    world.milvus.configure("")?;
    ensure!(test()?.0 == 2);
    Ok(())
}

impl World {
    /// Without a running agent.
    fn new() -> Result<Self> {
        let milvus = SmallMilvus::start()?;
        milvus.flush(3)?;
        let world = Self { agent: None, milvus, agent_port: ports::free()?, console_port: ports::free()? };
        world.configure(NO_JOBS, "")?;
        Ok(world)
    }

    fn start() -> Result<Self> {
        let mut world = Self::new()?;
        world.start_agent()?;
        world.complete_setup()?;
        Ok(world)
    }

    fn complete_setup(&self) -> Result<()> {
        self.until("a first backup", || self.overview()["recoverable_revision"].as_i64() > Some(0))?;
        self.milvus.complete_setup()?;
        self.protected()
    }

    fn configure(&self, jobs: &str, more: &str) -> Result<()> {
        let Self { agent_port, console_port, .. } = self;
        self.milvus.configure(&format!(
            "agent: {{listen: '127.0.0.1:{agent_port}', {jobs}, notify: [{{command: [sh, -c, 'cat >> notices']}}]}}\n\
             console: {{listen: '127.0.0.1:{console_port}'}}\n{more}"
        ))
    }

    fn start_agent(&mut self) -> Result<()> {
        self.agent = Some(self.spawn(&["agent", "--config", "eyrie.yaml"])?);
        Ok(())
    }

    fn restart_with(&mut self, jobs: &str, more: &str) -> Result<()> {
        self.agent = None;
        self.configure(jobs, more)?;
        self.start_agent()
    }

    fn command(&self, words: &[&str]) -> Result<Command> {
        let mut command = self.milvus.eyrie.program(words[0], &words[1..])?;
        command.current_dir(self.milvus.path(""));
        Ok(command)
    }

    fn spawn(&self, words: &[&str]) -> Result<Process> {
        let log = fs::File::options().create(true).append(true).open(self.milvus.path("log"))?;
        Ok(Process::from(self.command(words)?.stdout(log.try_clone()?).stderr(log).spawn()?))
    }

    /// Exit code and output of the program.
    fn run(&self, words: &[&str]) -> Result<(i32, String)> {
        let output = bounded(self.command(words)?.stdout(Stdio::piped()).stderr(Stdio::piped()), TIMEOUT)?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        Ok((output.status.code().context("an exit code")?, text))
    }

    fn run_offered(&self, banner: &Value) -> Result<(i32, String)> {
        self.run(&offered_words(banner)?)
    }

    fn post_to_store(&self, route: &str, request: &Value) -> Result<()> {
        let url = format!("http://{}/v3/{route}", self.milvus.store.endpoint());
        let output = Command::new("curl").args(["-sf", "-m", "20", "-d", &request.to_string(), &url]).output()?;
        ensure!(output.status.success(), "the store rejected {request}");
        Ok(())
    }

    fn overview(&self) -> Value {
        get_json(self.console_port, "/api/v1/overview")
    }

    /// Waits until the console's banner has this state.
    fn banner(&self, state: &str) -> Result<Value> {
        let mut banner = Value::Null;
        self.until(state, || {
            banner = self.overview()["protection"].clone();
            banner["state"] == state
        })?;
        Ok(banner)
    }

    /// Waits until the agent has logged the passage of this snapshot.
    fn logged(&self, snapshot: &str) -> Result<()> {
        let log = || fs::read_to_string(self.milvus.path("log")).unwrap_or_default();
        let waited = self.until(snapshot, || says!(log(), snapshot));
        assert_says!(log(), snapshot);
        waited
    }

    /// Waits for the alarm about a problem that has just become known.
    fn alarm(&self, state: &str) -> Result<Value> {
        self.alarm_within(ALARM_LIMIT, state)
    }

    /// Waits for an alarm in the banner, and checks that the agent's pages agree.
    fn alarm_within(&self, limit: Duration, state: &str) -> Result<Value> {
        let began = Instant::now();
        let banner = self.banner(state)?;
        let (code, text) = get(self.agent_port, "/healthz")?;
        println!("{state} was shown after {:?}", began.elapsed());
        ensure!(began.elapsed() <= limit, "{state} was not shown within {limit:?}");
        let level = banner["level"].as_str().context("a level")?;
        ensure!(code == 503 && text.contains(&format!("{level}: ")), "{code}: {text}");

        let status = get_json(self.agent_port, "/status");
        ensure!(status["alarms"][0]["state"] == state && status["healthy"] == false, "{status}");
        let metrics = get(self.agent_port, "/metrics")?.1;
        ensure!(value(&metrics, &format!("eyrie_backup_alarm{{alarm={state:?}}}")) == Some(1.0), "{metrics}");
        Ok(banner)
    }

    fn protected(&self) -> Result<()> {
        self.until("a banner without alarm", || self.overview()["protection"]["level"] == "ok")?;
        self.until("/healthz returns 200", || get(self.agent_port, "/healthz").is_ok_and(|(code, _)| code == 200))
    }

    /// Waits for as many notices, and checks their events.
    fn notices_are(&self, expected: &[&str]) -> Result<()> {
        let read = || -> Vec<Value> {
            let text = fs::read_to_string(self.milvus.path("notices")).unwrap_or_default();
            serde_json::Deserializer::from_str(&text).into_iter().map_while(Result::ok).collect()
        };
        self.until("the notices", || read().len() >= expected.len())?;
        let notices = read();
        ensure!(notices.iter().map(|notice| &notice["event"]).eq(expected), "{notices:#?}");
        Ok(())
    }

    fn until(&self, what: &str, mut is_reached: impl FnMut() -> bool) -> Result<()> {
        let is_reached = wait_until(TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(200));
            is_reached()
        });
        let log = fs::read_to_string(self.milvus.path("log")).unwrap_or_default();
        ensure!(is_reached, "{what}: not within {TIMEOUT:?}\n{}\n{log}", self.overview());
        Ok(())
    }
}

/// The arguments of the command that a banner offers.
fn offered_words(banner: &Value) -> Result<Vec<&str>> {
    let command =
        banner["advice"].as_str().and_then(|advice| advice.split('`').find(|part| part.starts_with("eyrie ")));
    Ok(command.with_context(|| format!("no command in {banner}"))?.split(' ').skip(1).collect())
}

/// Status and body of a page.
fn get(port: u16, page: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    write!(stream, "GET {page} HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\nconnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;

    let (head, body) = response.split_once("\r\n\r\n").context("a body")?;
    Ok((head.split(' ').nth(1).context("a status")?.parse()?, body.to_owned()))
}

/// Null if the page does not respond.
fn get_json(port: u16, page: &str) -> Value {
    get(port, page).ok().and_then(|(_, body)| serde_json::from_str(&body).ok()).unwrap_or_default()
}
