//! Commands and requests whose results are noted. Everything runs in a network namespace that has only its loopback, with a
//! folder and an environment of its own: nothing is found there that the test did not make.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::store::{Setup, Store, bounded};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Map, Value};

use super::Observations;

/// How long one command may take, and how long a running one may need to show something or to end.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);
/// Port of the store that [`Session::store`] starts.
pub(crate) const STORE: u16 = 32379;

/// The program under test, where it runs, and what was observed.
pub(crate) struct Session {
    pub(crate) place: Place,
    pub(crate) seen: Observations,
    pub(crate) program: Program,
    /// Set for every command.
    pub(crate) environment: Vec<(String, String)>,
    /// What stands for `{name}` in commands and requests.
    names: Vec<(String, String)>,
    dir: tempfile::TempDir,
}

/// How a command ended and what it printed.
pub(crate) struct Outcome {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) errors: String,
}

impl Session {
    pub(crate) fn new(area: &'static str) -> Result<Session> {
        let dir = tempfile::tempdir()?;
        let shown = dir.path().display().to_string();
        let environment = [
            ("PATH", std::env::var("PATH")?),
            ("HOME", shown.clone()),
            ("XDG_STATE_HOME", format!("{shown}/state")),
            ("ETCDCTL_ENDPOINTS", format!("127.0.0.1:{STORE}")),
        ];
        Ok(Session {
            place: Place::apart()?,
            seen: Observations::new(area),
            program: Program::under_test()?,
            environment: environment.map(|(name, value)| (name.to_owned(), value)).into(),
            names: vec![("dir".into(), shown)],
            dir,
        })
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// `{name}` in commands stands for this from now on.
    pub(crate) fn name(&mut self, name: &str, value: impl ToString) {
        self.names.retain(|(known, _)| known != name);
        self.names.push((name.into(), value.to_string()));
    }

    /// `{first}` stands for the first revision of the unpacked archive from now on.
    pub(crate) fn name_first_revision(&mut self) -> Result<()> {
        let listed = self.command("backup list --archive {dir}/released/archive --output json").output()?;
        let listed: Value = serde_json::from_slice(&listed.stdout)?;
        let first = listed["timelines"][0]["stretches"][0]["span"]["from"]["revision"].as_i64();
        self.name("first", first.context("a revision")?);
        Ok(())
    }

    /// Replaces names by what they stand for.
    pub(crate) fn fill(&self, text: &str) -> String {
        self.names.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("{{{name}}}"), value))
    }

    /// A member on [`STORE`], which is healthy.
    pub(crate) fn store(&self, data: &Path, flags: &[&str]) -> Result<Store> {
        let mut setup = Setup::new(&self.program, self.dir())?.flags(flags);
        (setup.place, setup.data) = (self.place.clone(), data.to_path_buf());
        (setup.client_port, setup.peer_port) = (STORE, STORE + 1);
        setup.peer_url = format!("http://127.0.0.1:{}", STORE + 1);
        setup.initial_cluster = format!("default={}", setup.peer_url);
        setup.start()
    }

    /// The program with these words, which names may stand in.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = self.place.command(&self.program.serve[0]);
        command.args(line.split_whitespace().map(|word| self.fill(word)));
        command.env_clear().envs(self.environment.iter().map(|(name, value)| (name, value)));
        if line.contains("--endpoints") {
            // etcdctl rejects a flag whose variable is set
            command.env_remove("ETCDCTL_ENDPOINTS");
        }
        command.current_dir(self.dir()).stdin(Stdio::null());
        command
    }

    /// Runs a command, and notes its exit code and the JSON that it prints.
    pub(crate) fn run(&mut self, line: &str) -> Result<Outcome> {
        self.run_with(line, "", &[])
    }

    /// Runs one command per line.
    pub(crate) fn run_all(&mut self, lines: &str) -> Result<()> {
        lines.lines().map(str::trim).filter(|line| !line.is_empty()).try_for_each(|line| self.run(line).map(drop))
    }

    /// Runs a command that must succeed, without a note.
    pub(crate) fn prepare(&self, line: &str) -> Result<()> {
        let out = self.command(line).output()?;
        ensure!(out.status.success(), "{line}: {}", String::from_utf8_lossy(&out.stderr));
        Ok(())
    }

    /// As [`Session::run`], with text on its standard input and with more variables.
    pub(crate) fn run_with(&mut self, line: &str, input: &str, variables: &[(&str, &str)]) -> Result<Outcome> {
        let given = self.dir().join("input");
        std::fs::write(&given, self.fill(input))?;
        let mut command = self.command(line);
        command.envs(variables.iter().map(|(name, value)| (name, self.fill(value))));
        command.stdin(File::open(&given)?).stdout(Stdio::piped()).stderr(Stdio::piped());
        let began = Instant::now();
        let out = bounded(&mut command, LIMIT)?;
        ensure!(began.elapsed() < LIMIT, "{line} does not end:\n{}", String::from_utf8_lossy(&out.stderr));
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let outcome = Outcome { code: out.status.code(), out: text(out.stdout), errors: text(out.stderr) };
        let given: String = variables.iter().map(|(name, value)| format!("{name}={value} ")).collect();
        self.note(&format!("{given}{line}"), &outcome);
        Ok(outcome)
    }

    /// Runs a command that ends when it is told to: after it has printed `enough`.
    pub(crate) fn follow(&mut self, line: &str, enough: impl Fn(&str) -> bool) -> Result<Outcome> {
        let running = Running::start(self.command(line), self.dir().join("followed"))?;
        running.wait(&enough)?;
        let outcome = running.stop()?;
        self.note(line, &outcome);
        Ok(outcome)
    }

    /// Notes how a command ended.
    pub(crate) fn note(&mut self, line: &str, outcome: &Outcome) {
        // shown when the test fails
        eprintln!("{line}\n  exit code {:?}\n{}{}", outcome.code, outcome.out, outcome.errors);
        self.seen.add("exit-codes", line, outcome.code.map_or_else(|| "ended by a signal".into(), Value::from));
        // which events a run has may depend on its speed: they count for the command, and other JSON for the line
        let words: Vec<&str> =
            line.split(' ').take_while(|word| word.chars().all(|c| c.is_alphabetic() || c == '-')).collect();
        let command = words.split(|word| word.starts_with('-')).next().unwrap_or_default().join(" ");
        for value in json(&outcome.out) {
            let entry = match value["event"].as_str() {
                Some(event) => format!("{command}: event {event}"),
                None => line.to_owned(),
            };
            self.seen.add("json-fields", &entry, types(&value));
        }
    }

    /// Sends `METHOD /path body` to a port, and notes the status and the JSON of the response. `server` is its name in the
    /// notes. The connection is closed after some time, since some responses never end.
    pub(crate) fn request(&mut self, server: &str, port: u16, request: &str) -> Result<(u64, String)> {
        let (status, body) = self.ask(port, request, &[])?;
        eprintln!("{server}: {request}\n  status {status}\n{:.2000}", body);
        let mut seen = serde_json::json!({ "status": status });
        for value in json(&body) {
            super::merge(&mut seen["fields"], types(&value));
        }
        self.seen.add("routes", &format!("{server}: {request}"), seen);
        Ok((status, body))
    }

    /// The same without a note, and with more arguments for curl.
    pub(crate) fn ask(&self, port: u16, request: &str, more: &[&str]) -> Result<(u64, String)> {
        let mut words = request.splitn(3, ' ');
        let (method, path) = (words.next().context("a method")?, words.next().context("a path")?);
        let mut curl = self.place.command("curl");
        curl.args(["-s", "-m", "3", "--noproxy", "*", "-w", "\n%{http_code}", "-X", method]);
        if let Some(body) = words.next() {
            curl.args(["-H", "content-type: application/json", "--data-binary", &self.fill(body)]);
        }
        curl.args(more).arg(format!("http://127.0.0.1:{port}{}", self.fill(path)));
        let out = bounded(curl.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()), LIMIT)?;
        let text = String::from_utf8_lossy(&out.stdout).into_owned();
        let (body, status) = text.rsplit_once('\n').context("a status")?;
        Ok((status.parse()?, body.to_owned()))
    }

    /// Notes the name, type and labels of each metric of a page. With `has_values`, the values of its
    /// labels, too: for labels whose values are words, not data.
    pub(crate) fn metrics(&mut self, page: &str, has_values: bool) {
        let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let types: std::collections::BTreeMap<&str, &str> = types.collect();
        for line in page.lines().filter(|line| !line.starts_with('#')) {
            let (series, labels) = line.split_once('{').unwrap_or((line.split(' ').next().unwrap_or_default(), ""));
            let family = ["", "_bucket", "_sum", "_count"].iter().filter_map(|end| series.strip_suffix(end));
            let Some((name, kind)) = family.filter_map(|name| types.get_key_value(name)).next() else { continue };
            let mut seen = serde_json::json!({ "type": kind, "labels": {} });
            for (label, value) in labels.split("\",").filter_map(|label| label.split_once("=\"")) {
                let value = value.split('"').next().filter(|_| has_values && !name.ends_with("_build_info"));
                seen["labels"][label] = value.into_iter().collect();
            }
            self.seen.add("metrics", name, seen);
        }
    }
}

/// A process that runs until it is stopped; what it prints goes to a file.
pub(crate) struct Running {
    child: Child,
    out: PathBuf,
}

impl Running {
    pub(crate) fn start(mut command: Command, out: PathBuf) -> Result<Running> {
        let errors = File::create(out.with_extension("errors"))?;
        let child = command.stdout(File::create(&out)?).stderr(errors).spawn()?;
        Ok(Running { child, out })
    }

    /// Waits until it has printed `enough`.
    pub(crate) fn wait(&self, enough: &impl Fn(&str) -> bool) -> Result<()> {
        let printed = || std::fs::read_to_string(&self.out).unwrap_or_default();
        ensure!(wait_until(LIMIT, || enough(&printed())), "not all was printed:\n{}{}", printed(), self.errors());
        Ok(())
    }

    pub(crate) fn has_ended(&self) -> bool {
        // a process that has ended is a zombie until it is waited for
        let state = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap_or_default();
        state.rsplit(')').next().is_none_or(|rest| rest.trim_start().starts_with('Z'))
    }

    pub(crate) fn errors(&self) -> String {
        std::fs::read_to_string(self.out.with_extension("errors")).unwrap_or_default()
    }

    /// Waits until it ends by itself.
    pub(crate) fn end(mut self) -> Result<Outcome> {
        let mut status = None;
        wait_until(LIMIT, || {
            status = self.child.try_wait().ok().flatten();
            status.is_some()
        });
        let code = status.with_context(|| format!("it does not end:\n{}", self.errors()))?.code();
        Ok(Outcome { code, out: std::fs::read_to_string(&self.out)?, errors: self.errors() })
    }

    /// Asks it to end, as a service manager does.
    pub(crate) fn stop(self) -> Result<Outcome> {
        kill_process(Pid::from_raw(self.child.id() as i32).context("pid")?, Signal::TERM)?;
        self.end()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Unpacks what the first release stored: a data directory, an archive and a logical backup, with their settings.
pub(crate) fn unpack(dir: &Path) -> Result<()> {
    let file = source_dir().join("released/1/files.tar.zst");
    eyrie_tests::files::unpack(&file, dir)?;
    let known: Value = serde_json::from_slice(&std::fs::read(dir.join("released/known.json"))?)?;
    for name in ["released/eyrie.yaml", "released/backup.yaml"] {
        let text = std::fs::read_to_string(dir.join(name))?;
        let then = known["dir"].as_str().context("a folder")?;
        std::fs::write(dir.join(name), text.replace(then, &dir.join("released").display().to_string()))?;
    }
    Ok(())
}

/// JSON objects and lists that follow each other; nothing if the text is something else.
fn json(text: &str) -> Vec<Value> {
    let values = serde_json::Deserializer::from_str(text).into_iter().collect::<Result<Vec<Value>, _>>();
    values.unwrap_or_default().into_iter().filter(|value| value.is_object() || value.is_array()).collect()
}

/// The type of each field, by its path.
pub(crate) fn types(value: &Value) -> Value {
    let mut all = Map::new();
    walk("$".into(), value, &mut all);
    all.into()
}

fn walk(path: String, value: &Value, all: &mut Map<String, Value>) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    super::merge(all.entry(&path).or_insert(Value::Null), kind.into());
    match value {
        Value::Array(items) => items.iter().for_each(|item| walk(format!("{path}[]"), item, all)),
        Value::Object(members) => {
            members.iter().for_each(|(name, value)| walk(format!("{path}.{}", member(name)), value, all));
        }
        _ => {}
    }
}

/// The name of a member, or `*` for one that is made from data: it has a long number or a path.
fn member(name: &str) -> &str {
    let digits = name.split(|c: char| !c.is_ascii_digit()).map(str::len).max().unwrap_or_default();
    if digits > 3 || name.contains(['/', '.', ':']) { "*" } else { name }
}
