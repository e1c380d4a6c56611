//! Runs a command of Eyrie in a pod like the agent's, so that it has the agent's configuration, secrets and network.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;

use serde_json::Value;

use super::job::{CONTAINER, WorkerPod};
use super::layout::milvus_mounts;
use super::worker::explain_wait;
use super::{Installation, Kubectl, Objects, Release, Workload, discover, has_labels};
use crate::file::write_atomically;
use crate::json::text;
use crate::limits::{CHECK_POD_START_LIMIT, REQUEST_TIMEOUT_FLAG};
use crate::recover::wait_until;
use crate::relay::{COMMAND_FOLDER, Needs};
use crate::tool::Attached;
use crate::{Error, ErrorKind, Result, Tool};
use eyrie_milvus_settings::{Overrides, Storage};

/// What `kubectl exec` adds to the output of a command whose exit code is not 0.
const EXIT_NOTE: &str = "command terminated with exit code ";

/// `kubectl exec` can exit with 0 when its connection breaks. So the pod adds this number to the command's exit code.
const EXIT_CODE_OFFSET: i32 = 100;
/// The exit code of a command whose output is no longer read.
const CLOSED_PIPE: i32 = 128 + SIGPIPE;
const SIGPIPE: i32 = 13;
/// Follows the content of a file that has arrived completely.
const END_OF_FILE: &str = "end-of-file";

/// A running pod in which a command can run. A pod that was created for the command is deleted with this value.
pub struct CommandPod {
    kubectl: Kubectl,
    name: String,
    container: String,
    /// The Job of a pod that was created for the command; `None` for the agent's own pod.
    job: Option<String>,
    needs: Needs,
}

impl CommandPod {
    /// Finds the agent's pod, or starts a pod beside it. `was_interrupted` tells whether a signal has arrived.
    ///
    /// # Errors
    /// The release has no agent, the pod does not start, or the user has interrupted the wait.
    pub fn open(installation: &Installation, needs: Needs, was_interrupted: &dyn Fn() -> bool) -> Result<Self> {
        let kubectl = installation.kubectl();
        let release = discover(&kubectl, &installation.release.name, &Overrides::default())?;
        let agent = release.require_agent(kubectl.namespace())?;
        let pods = kubectl.list("pods", "")?;

        let selector = &agent.object["spec"]["selector"]["matchLabels"];
        if let Some(pod) = pods.iter().find(|pod| needs.asks_agent && has_labels(pod, selector) && is_running(pod)) {
            let name = text(&pod["metadata"]["name"]).to_owned();
            let container = text(&agent.container()["name"]).to_owned();
            return Ok(Self { kubectl, name, container, job: None, needs });
        }

        let mut draft = draft_pod(&release, agent, &needs, &kubectl.list_usable_claims()?);
        draft.join_holders(&pods);
        let mut job = draft.into_job(&release.name, 1);
        job["metadata"]["generateName"] = "eyrie-command-".into();
        let job = text(&kubectl.submit("create", &job)?["metadata"]["name"]).to_owned();

        let mut pod = Self { kubectl, name: String::new(), container: CONTAINER.into(), job: Some(job.clone()), needs };
        pod.name = pod.await_start(&job, was_interrupted)?;
        pod.send_files()?;
        Ok(pod)
    }

    /// Runs a program with its arguments on this process's input and output, and returns its exit code. `take_signal`
    /// returns true once for each signal that must be passed on.
    ///
    /// # Errors
    /// The connection has failed, or a file that the command has written cannot be fetched.
    pub fn run(mut self, words: &[String], take_signal: &dyn Fn() -> bool) -> Result<i32> {
        let zone = self.needs.time_zone.iter().map(|zone| format!("TZ={zone}"));
        let flags: &[&str] = if self.needs.has_terminal { &["--stdin", "--tty"] } else { &["--stdin"] };
        let words = words.iter().map(|word| self.shorten_path(word));
        // the shell outlives a signal, unlike the command
        let script = format!("trap : INT TERM; \"$@\"; exit $(($? + {EXIT_CODE_OFFSET}))");
        let command = self.exec(flags).with(["sh", "-c", &script, "sh", "env"]).with(zone).with(words);

        let running = Attached::start(&command, self.needs.has_terminal, Some(EXIT_NOTE))?;
        let ended = running.wait(take_signal, &|| self.interrupt())?;
        match ended.code().and_then(read_exit_code) {
            Some(code) => self.fetch_files().map(|()| code),
            // the command may still be writing
            None if !self.needs.written_files.is_empty() => Err(self.keep_for_files("the connection has failed")),
            None if ended.signal() == Some(SIGPIPE) => Ok(CLOSED_PIPE),
            None => {
                Err(Error::new(ErrorKind::Tool, format!("the connection to the pod {} has ended early", self.name))
                    .safe("The command may be unfinished")
                    .advise("run the same command again"))
            }
        }
    }

    fn exec(&self, flags: &[&str]) -> Tool {
        let container = format!("--container={}", self.container);
        self.kubectl.tool.clone().with(["exec"]).with(flags).with([container.as_str(), &self.name, "--"])
    }

    /// Returns the name of the Job's pod.
    fn await_start(&self, job: &str, was_interrupted: &dyn Fn() -> bool) -> Result<String> {
        let started = wait_until(CHECK_POD_START_LIMIT, || {
            if was_interrupted() {
                return Err(Error::new(ErrorKind::Failed, "the command was interrupted").advise("run it again"));
            }
            Ok(match self.kubectl.list("pods", &format!("job-name={job}"))?.first() {
                Some(pod) if is_running(pod) => Ok(text(&pod["metadata"]["name"]).to_owned()),
                Some(pod) => Err(format!("the pod for this command has not started: {}", explain_wait(pod))),
                None => Err(format!("the Job {job} has no pod")),
            })
        });
        let events = self.kubectl.tool.command_line(&["get", "events"]);
        started.map_err(|error| error.or_advise(format!("see why with `{events}`")))
    }

    /// A file has its name in the pod's working directory. The position keeps two keys with the same name apart.
    fn name_file(&self, file: &Path) -> String {
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let namesakes = self.needs.read_files.iter().filter(|other| other.file_name() == file.file_name());
        match namesakes.into_iter().position(|other| other == file) {
            None | Some(0) => name,
            Some(position) => format!("{position}-{name}"),
        }
    }

    /// Turns `--flag=/path/of/this/machine` into the same flag for the file's copy.
    fn shorten_path(&self, word: &str) -> String {
        let mut files = self.needs.read_files.iter().chain(&self.needs.written_files);
        let shorten = |(flag, value): (&str, &str)| {
            files.find(|file| *file == Path::new(value)).map(|file| format!("{flag}={}", self.name_file(file)))
        };
        word.split_once('=').and_then(shorten).unwrap_or_else(|| word.to_owned())
    }

    /// A written file that exists is sent too: the command continues that file, or refuses it.
    fn send_files(&self) -> Result<()> {
        let Needs { found_key, read_files, written_files, .. } = &self.needs;
        for file in found_key.iter().chain(read_files).chain(written_files).filter(|file| file.exists()) {
            let content = std::fs::read(file).map_err(|error| Error::of_file("read", file, error))?;
            let store = ["sh", "-c", "umask 077; cat > \"./$0\" && wc -c < \"./$0\"", &self.name_file(file)];
            if self.exec(&["--stdin"]).run_with_input(&store, &content)?.trim().parse() != Ok(content.len()) {
                let cause = format!("{} has not arrived in the pod {}", file.display(), self.name);
                return Err(Error::new(ErrorKind::Tool, cause).advise("run the same command again"));
            }
        }
        Ok(())
    }

    fn fetch_files(&mut self) -> Result<()> {
        for file in self.needs.written_files.clone() {
            let script = format!("{{ [ ! -e \"./$0\" ] || cat \"./$0\"; }} && printf {END_OF_FILE}");
            let printed = self.exec(&[]).run(&["sh", "-c", &script, &self.name_file(&file)]);
            let fetched = printed.and_then(|printed| match printed.strip_suffix(END_OF_FILE) {
                None => Err(Error::new(ErrorKind::Tool, "the connection has failed")),
                Some("") => Ok(()),
                Some(content) => {
                    write_atomically(&file, content.as_bytes()).map_err(|error| Error::of_file("write", &file, error))
                }
            });
            fetched.map_err(|error| self.keep_for_files(&error.what()))?;
        }
        Ok(())
    }

    /// The pod has the only copy of the written files.
    fn keep_for_files(&mut self, cause: &str) -> Error {
        self.job = None;
        let copy = |file: &std::path::PathBuf| {
            let print = self.exec(&[]).command_line(&["cat", &self.name_file(file)]);
            format!("`{print} > {}`", eyrie_text::shell_word(file.display().to_string()))
        };
        let copies: Vec<String> = self.needs.written_files.iter().map(copy).collect();
        Error::new(ErrorKind::Tool, format!("the command's file is still in the pod {}: {cause}", self.name))
            .safe("The pod stays for at least an hour")
            .advise(format!("save the file with {}. Then run the same command again", copies.join(" and ")))
    }

    /// Returns whether the signal was sent. In the agent's own pod, it could reach other commands; there, the command only reads.
    fn interrupt(&self) -> bool {
        self.job.is_some() && self.exec(&[REQUEST_TIMEOUT_FLAG]).run(&["sh", "-c", "kill -s INT -- -1"]).is_ok()
    }
}

impl Drop for CommandPod {
    fn drop(&mut self) {
        // A pod that stays ends by itself.
        if let Some(job) = &self.job {
            let _ = self.kubectl.request(&["delete", "job", job, "--wait=false"]);
        }
    }
}

/// The agent's pod, which waits for the command. The agent's own mount of Milvus's volume stays read-only.
fn draft_pod(release: &Release, agent: &Workload, needs: &Needs, usable_claims: &[String]) -> WorkerPod {
    let writes_volume = needs.writes_objects && matches!(release.settings.storage, Storage::Local { .. });
    let mut pod = WorkerPod::of_agent(agent, |claim, _| usable_claims.iter().any(|usable| usable == claim));
    if writes_volume {
        for mount in milvus_mounts(release) {
            pod.mount(&mount, text(&mount.mount["mountPath"]), true);
        }
        pod.act_as(&release.milvus[0]);
    }
    pod.wait_for_command(COMMAND_FOLDER);
    pod
}

fn is_running(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
        && pod["status"]["containerStatuses"][0]["state"]["running"].is_object()
}

/// The command's own exit code, if that of `kubectl` proves that the command has ended.
fn read_exit_code(of_kubectl: i32) -> Option<i32> {
    Some(of_kubectl - EXIT_CODE_OFFSET).filter(|code| matches!(code, 0..=2 | 128..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_exit_code_of_kubectl_itself_counts_as_that_of_the_command() {
        // success after a broken connection, an error of kubectl, a missing shell, and a killed container
        assert_eq!([0, 1, 126, 137].map(read_exit_code), [None; 4]);
        assert_eq!([100, 101, 102, 230].map(read_exit_code), [0, 1, 2, 130].map(Some));
    }
}
