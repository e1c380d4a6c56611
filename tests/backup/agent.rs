//! `eyrie agent` as it runs for months, in fast time: it follows, takes, verifies, expires, shows, is refused beside another,
//! survives its source and its archive, tells of damage, remembers results, and catches up once.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::process::Process;
use eyrie_test_support::{assert_says, says};
use eyrie_tests::backup::value;
use eyrie_tests::binaries::Program;
use eyrie_tests::moto::Moto;
use eyrie_tests::place::Place;
use eyrie_tests::ports;
use eyrie_tests::store::{Setup, Store};
use eyrie_tests::verdict::Verdict;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// How long anything that is waited for may take.
const PATIENCE: Duration = Duration::from_secs(60);

#[test]
fn it_keeps_an_archive_by_itself() -> Verdict {
    Ok(kept()?)
}

fn kept() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let setup = Setup::new(&Program::upstream()?, dir.path())?;
    let store = setup.start()?;
    let notices = dir.path().join("notices");
    let schedule = format!(
        "  full: '*/4 * * * * *'\n  reconcile: '*/5 * * * * *'\n  verify: '*/3 * * * * *'\n  verify-data: never\n  \
         expire: '*/6 * * * * *'\n  drill: '*/7 * * * * *'\n  sample-percent: 100\n  healthy-lag-secs: 5\n  notify:\n    - command: [sh, -c, \
         'cat >> {0} && echo >> {0}']\n",
        notices.display()
    );
    let config = Settings::write(dir.path(), &store, &schedule)?;
    let mut agent = Agent::start(&config)?;
    agent.until("it follows", |page| value(page, "eyrie_backup_up") == Some(1.0))?;
    for n in 0..40 {
        store.etcdctl(&["put", &format!("key-{n}"), "value"])?;
    }
    let revision = store.revision()?;
    let archived = r#"eyrie_backup_revision{of="archived"}"#;
    agent.until("all is archived", |page| value(page, archived) >= Some(revision as f64))?;
    for job in ["full", "reconcile", "verify", "expire", "drill"] {
        let ran = format!(r#"eyrie_backup_job_runs_total{{job="{job}",result="ok"}}"#);
        agent.until(job, |page| value(page, &ran) >= Some(1.0))?;
    }
    agent.until("a small lag", |page| value(page, "eyrie_backup_lag_seconds").is_some_and(|lag| lag < 5.0))?;
    agent.until("the drill is shown", |page| value(page, "eyrie_backup_drill_ok") == Some(1.0))?;
    let page = agent.get("/metrics")?.1;
    ensure!(value(&page, r#"eyrie_backup_job_runs_total{job="verify",result="failed"}"#) == Some(0.0), "{page}");
    until("it is healthy and ready", || Ok(agent.get("/healthz")?.0 == 200 && agent.get("/readyz")?.0 == 200))?;

    second_is_refused(&config, &schedule, &store)?;

    // the source is away for a while
    let mut store = store;
    store.kill9()?;
    until("it is ill", || Ok(agent.get("/healthz")?.0 == 503))?;
    let store = setup.start()?;
    store.etcdctl(&["put", "after", "all"])?;
    let revision = store.revision()?;
    agent.until("it caught up", |page| value(page, archived) >= Some(revision as f64))?;
    until("it is well", || Ok(agent.get("/healthz")?.0 == 200))?;

    damage_is_reported(&mut agent, &config, &notices)?;
    agent.stop()?;

    restart_keeps_status(&config, &store)?;
    let list = config.eyrie(&["backup", "list"])?;
    assert_says!(list, "end_of_range", revision);
    Ok(())
}

/// A second agent is sent away, and says by whom.
fn second_is_refused(config: &Settings, schedule: &str, store: &Store) -> Result<()> {
    let second = Settings { port: ports::free()?, ..config.clone() };
    second.rewrite(schedule, store)?;
    let out =
        Command::new(&config.program).arg("agent").arg("--config").arg(&second.file).stdin(Stdio::null()).output()?;
    let why = String::from_utf8_lossy(&out.stderr).into_owned();
    ensure!(out.status.code() == Some(2), "{}: {why}", out.status);
    assert_says!(why, "has_another_writer");
    Ok(())
}

/// A file of the archive is damaged: it is reported, and counted.
fn damage_is_reported(agent: &mut Agent, config: &Settings, notices: &Path) -> Result<()> {
    let full = newest(&config.archive.join("full/0001"))?;
    fs::write(&full, "someone was here")?;
    agent.until("the damage is seen", |page| value(page, "eyrie_backup_damaged_files") >= Some(1.0))?;
    until("the notice", || Ok(fs::read_to_string(notices).unwrap_or_default().contains("archive-damaged")))?;
    ensure!(fs::read_to_string(notices)?.contains(&format!("{}", full.file_name().context("name")?.display())));
    // an earlier snapshot or a new one replaces it
    until("a warning", || {
        let (code, text) = agent.get("/healthz")?;
        Ok(code == 503 && text.starts_with("warning") && says!(text, "damaged_files", 1))
    })?;
    // that it ran is no success
    let verified = |status: &Value| status["jobs"]["verify"]["result"] == "damaged";
    until("the result of the verification", || Ok(verified(&agent.status()?)))?;
    let before = agent.status()?;
    until("another run", || {
        Ok(agent.status()?["jobs"]["verify"]["last_run_ms"] != before["jobs"]["verify"]["last_run_ms"])
    })?;
    let after = agent.status()?;
    ensure!(after["succeeded_at_ms"]["verify"] == before["succeeded_at_ms"]["verify"], "{before:#}\n{after:#}");
    assert_says!(after["failures"]["verify"].as_str().with_context(|| format!("{after:#}"))?, "verify_found_damage");
    Ok(())
}

/// After a restart the agent knows what it knew, and invents nothing.
fn restart_keeps_status(config: &Settings, store: &Store) -> Result<()> {
    let quiet = "  full: never\n  reconcile: never\n  verify: never\n  verify-data: never\n  expire: never\n";
    config.rewrite(quiet, store)?;
    for _ in 0..2 {
        let mut agent = Agent::start(config)?;
        agent.until("it follows", |page| value(page, "eyrie_backup_up") == Some(1.0))?;
        agent.until("the last drill", |page| value(page, "eyrie_backup_drill_ok") == Some(1.0))?;
        let status = agent.status()?;
        ensure!(status["jobs"]["verify"]["result"] == "damaged", "{status:#}");
        assert_says!(
            status["failures"]["verify"].as_str().with_context(|| format!("{status:#}"))?,
            "verify_found_damage"
        );
        for job in ["verify-data", "logical"] {
            ensure!(status["jobs"][job]["result"] == "never", "{job}: {status:#}");
            ensure!(status["succeeded_at_ms"].get(job).is_none(), "{job}: {status:#}");
            let succeeded = format!(r#"eyrie_backup_last_success_timestamp_seconds{{task="{job}"}}"#);
            ensure!(value(&agent.get("/metrics")?.1, &succeeded) == Some(0.0), "{job} never ran");
        }
        ensure!(status["last_drill"]["ok"] == true && status["last_drill"]["rto_ms"].as_u64() > Some(0), "{status:#}");
        agent.stop()?;
    }
    Ok(())
}

#[test]
fn a_missed_run_is_caught_up_once() -> Verdict {
    Ok(caught_up()?)
}

fn caught_up() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::upstream()?, dir.path())?.start()?;
    // once a year
    let yearly = "  full: '0 0 1 1 *'\n  reconcile: never\n  verify: never\n  verify-data: never\n  expire: never\n";
    let config = Settings::write(dir.path(), &store, yearly)?;
    let mut agent = Agent::start(&config)?;
    agent.until("it follows", |page| value(page, "eyrie_backup_up") == Some(1.0))?;
    let ran = r#"eyrie_backup_job_runs_total{job="full",result="ok"}"#;
    std::thread::sleep(Duration::from_secs(3));
    ensure!(value(&agent.get("/metrics")?.1, ran) == Some(0.0), "a new agent begins quietly");
    agent.stop()?;
    // as if it had been away since 2020
    let diary = newest(&dir.path().join("state/agent"))?;
    fs::write(&diary, r#"{"ran_at_ms":{"full":1577836800000}}"#)?;
    let mut agent = Agent::start(&config)?;
    agent.until("it catches up", |page| value(page, ran) == Some(1.0))?;
    std::thread::sleep(Duration::from_secs(4));
    ensure!(value(&agent.get("/metrics")?.1, ran) == Some(1.0), "once");
    agent.stop()
}

#[test]
fn an_archive_that_was_away_is_named_and_gone_on_with() -> Verdict {
    Ok(away()?)
}

fn away() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::upstream()?, dir.path())?.start()?;
    let moto = Moto::start(dir.path(), &Place::Host, ports::free()?)?;
    moto.bucket("backups")?;
    let line = Line::to(moto.port)?;
    for secret in ["access", "secret"] {
        fs::write(dir.path().join(secret), "test")?;
    }
    let config = Settings::write(dir.path(), &store, "  full: never\n  healthy-lag-secs: 5\n")?;
    let secret = |name: &str| dir.path().join(name).display().to_string();
    let archive = format!(
        "archive:\n  url: s3://backups/archive\n  endpoint: http://127.0.0.1:{}\n  access-key: !file {}\n  secret-key: !file \
         {}\n  retry: {{total-secs: 1}}\n",
        line.port,
        secret("access"),
        secret("secret")
    );
    let text = fs::read_to_string(&config.file)?;
    let folder = text.lines().find(|line| line.starts_with("archive:")).context("the archive")?.to_owned();
    fs::write(&config.file, text.replace(&folder, archive.trim_end()))?;
    let mut agent = Agent::start(&config)?;
    agent.until("it follows", |page| value(page, "eyrie_backup_up") == Some(1.0))?;
    store.etcdctl(&["put", "before", "1"])?;
    let archived = r#"eyrie_backup_revision{of="archived"}"#;
    let first = store.revision()?;
    agent.until("all is archived", |page| value(page, archived) >= Some(first as f64))?;

    line.cut.store(true, Ordering::Relaxed);
    for n in 0..20 {
        store.etcdctl(&["put", "meanwhile", &n.to_string()])?;
    }
    until("it is ill, and says why", || {
        let status = agent.status()?;
        let health = agent.get("/healthz")?;
        let trouble = status["trouble"].as_str().unwrap_or_default().to_owned();
        Ok(health.0 == 503 && trouble.contains("s3://backups") && health.1.contains(&trouble[..40]))
    })?;
    line.cut.store(false, Ordering::Relaxed);
    let last = store.revision()?;
    agent.until("it caught up", |page| value(page, archived) >= Some(last as f64))?;
    until("it is well", || Ok(agent.get("/healthz")?.0 == 200))?;
    until("no problem is shown", || Ok(agent.status()?["trouble"].is_null()))?;
    agent.stop()?;
    let list: Value = serde_json::from_str(&config.eyrie(&["backup", "list", "--output", "json"])?)?;
    let stretches = list["timelines"][0]["stretches"].as_array().context("stretches")?;
    ensure!(stretches.len() == 1 && stretches[0]["span"]["to"]["revision"].as_i64() >= Some(last), "{list:#}");
    Ok(())
}

/// A line to a server on this host that can be cut.
struct Line {
    port: u16,
    cut: Arc<AtomicBool>,
}

impl Line {
    fn to(server: u16) -> Result<Line> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let port = listener.local_addr()?.port();
        let cut = Arc::new(AtomicBool::new(false));
        let is_cut = cut.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(("127.0.0.1", server)) else { continue };
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let (Ok(from), Ok(to)) = (from.try_clone(), to.try_clone()) else { continue };
                    let is_cut = is_cut.clone();
                    std::thread::spawn(move || forward(from, to, &is_cut));
                }
            }
        });
        Ok(Line { port, cut })
    }
}

/// Until one side ends, or the line is cut.
fn forward(mut from: TcpStream, mut to: TcpStream, is_cut: &AtomicBool) {
    let _ = from.set_read_timeout(Some(Duration::from_millis(100)));
    let mut bytes = [0; 16 << 10];
    while !is_cut.load(Ordering::Relaxed) {
        match from.read(&mut bytes) {
            Ok(0) => break,
            Ok(len) if to.write_all(&bytes[..len]).is_ok() => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            _ => break,
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}

/// Where an agent works.
#[derive(Clone)]
struct Settings {
    program: PathBuf,
    file: PathBuf,
    archive: PathBuf,
    state: PathBuf,
    port: u16,
}

impl Settings {
    fn write(dir: &Path, store: &Store, agent: &str) -> Result<Settings> {
        let settings = Settings {
            program: PathBuf::from(&Program::under_test()?.serve[0]),
            file: dir.join("eyrie.yaml"),
            archive: dir.join("archive"),
            state: dir.join("state"),
            port: ports::free()?,
        };
        settings.rewrite(agent, store)?;
        Ok(settings)
    }

    fn rewrite(&self, agent: &str, store: &Store) -> Result<()> {
        let text = format!(
            "source: {{endpoints: ['http://{}']}}\narchive: {{url: 'file://{}'}}\nstate: {}\nagent:\n  listen: \
             127.0.0.1:{}\n{agent}",
            store.endpoint(),
            self.archive.display(),
            self.state.display(),
            self.port,
        );
        Ok(fs::write(&self.file, text)?)
    }

    fn eyrie(&self, args: &[&str]) -> Result<String> {
        let out =
            Command::new(&self.program).args(args).arg("--config").arg(&self.file).stdin(Stdio::null()).output()?;
        Ok(String::from_utf8(out.stdout)?)
    }
}

/// A running agent.
struct Agent {
    process: Process,
    port: u16,
    log: PathBuf,
}

impl Agent {
    fn start(settings: &Settings) -> Result<Agent> {
        let log = settings.file.with_extension("log");
        let file = fs::File::options().create(true).append(true).open(&log)?;
        let mut command = Command::new(&settings.program);
        command.arg("agent").arg("--config").arg(&settings.file).stdin(Stdio::null());
        let process = Process::spawn(command.stdout(file.try_clone()?).stderr(file))?;
        Ok(Agent { process, port: settings.port, log })
    }

    /// The answer of one of its pages: status and body.
    fn get(&self, page: &str) -> Result<(u16, String)> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        write!(stream, "GET {page} HTTP/1.1\r\nhost: agent\r\nconnection: close\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let status = answer.split(' ').nth(1).context("a status")?.parse()?;
        let body = answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default();
        Ok((status, body))
    }

    fn status(&self) -> Result<Value> {
        Ok(serde_json::from_str(&self.get("/status")?.1)?)
    }

    fn until(&mut self, what: &str, reached: impl Fn(&str) -> bool) -> Result<()> {
        let since = Instant::now();
        let mut page = String::new();
        while since.elapsed() < PATIENCE {
            if let Some(ended) = self.process.try_wait()? {
                bail!("{what}: the agent ended with {ended}\n{}", fs::read_to_string(&self.log)?);
            }
            if let Ok((_, body)) = self.get("/metrics") {
                page = body;
                if reached(&page) {
                    return Ok(());
                }
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        bail!("{what}: not within {PATIENCE:?}\n{page}\n{}", fs::read_to_string(&self.log)?)
    }

    fn stop(mut self) -> Result<()> {
        kill_process(Pid::from_raw(self.process.id() as i32).context("pid")?, Signal::TERM)?;
        let status = self.process.wait()?;
        ensure!(status.success(), "the agent ended with {status}\n{}", fs::read_to_string(&self.log)?);
        Ok(())
    }
}

fn until(what: &str, reached: impl Fn() -> Result<bool>) -> Result<()> {
    let since = Instant::now();
    while since.elapsed() < PATIENCE {
        if reached()? {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    bail!("{what}: not within {PATIENCE:?}")
}

/// The newest file of a folder, by name.
fn newest(folder: &Path) -> Result<PathBuf> {
    let mut all: Vec<PathBuf> = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    all.sort();
    all.pop().with_context(|| format!("a file in {}", folder.display()))
}
