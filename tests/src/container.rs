//! A container without a container engine: the image's files as its Dockerfile makes them, in a root folder of their own, with the
//! user, the volumes and the command line of whoever starts it.

use std::fmt::Write;
use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;
use rustix::process::{Pid, Signal, kill_process};

use crate::binaries::{Program, source_dir};
use crate::place::{Place, wait_until};
use crate::store::bounded;

/// How long a container may take to end.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// An image that was unpacked.
pub struct Image {
    root: PathBuf,
    local: PathBuf,
    /// What it runs in front of a command, and without one.
    entrypoint: Vec<String>,
    command: Vec<String>,
    environment: Vec<(String, String)>,
}

/// How a container is run.
#[derive(Clone, Default)]
pub struct Run {
    /// In place of the image's own command; none keeps it.
    pub command: Vec<String>,
    /// In place of its entry point, as `command` of a pod is.
    pub replaces_entrypoint: bool,
    /// Variables beside those of the image.
    pub environment: Vec<(String, String)>,
    /// `uid:gid`; root where it is empty.
    pub user: String,
    /// Whether only volumes can be written to.
    pub read_only: bool,
    /// Files and folders of the host, and where the container has them.
    pub volumes: Vec<(PathBuf, String)>,
}

impl Image {
    /// Makes the image's files in `dir` by the last stage of the Dockerfile. The program is the one under test, and Debian's files
    /// are this machine's. `hosts` is its /etc/hosts.
    ///
    /// # Errors
    /// Not as root, or the Dockerfile has an instruction that is not known here.
    pub fn unpack(dir: &Path, hosts: &str) -> Result<Image> {
        ensure!(rustix::process::geteuid().is_root(), "a folder can only be the root of a process for root");
        let root = dir.join("image");
        let local = dir.join("local");
        for folder in ["usr", "proc", "dev", "tmp", "run", "var", "etc"] {
            std::fs::create_dir_all(root.join(folder))?;
        }
        for folder in ["bin", "lib"] {
            std::fs::create_dir_all(local.join(folder))?;
        }
        let users = "root:x:0:0:root:/root:/bin/sh\n";
        for (name, text) in [("passwd", users), ("group", "root:x:0:\n"), ("hosts", hosts), ("resolv.conf", "")] {
            std::fs::write(root.join("etc").join(name), text)?;
        }
        for name in ["bin", "lib", "lib64", "sbin"] {
            std::os::unix::fs::symlink(format!("usr/{name}"), root.join(name))?;
        }
        let mut image = Image { root, local, entrypoint: Vec::new(), command: Vec::new(), environment: Vec::new() };
        let source = source_dir().join("..");
        let text = std::fs::read_to_string(source.join("deploy/store/Dockerfile"))?.replace("\\\n", " ");
        let stage = text.rsplit_once("\nFROM ").context("a FROM of the Dockerfile")?.1;
        for line in stage.lines().skip(1).filter(|line| !line.starts_with('#')) {
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "COPY" => image.copy(&source, rest)?,
                "RUN" => {
                    let run = Run {
                        command: ["sh", "-ec", rest].map(str::to_owned).into(),
                        replaces_entrypoint: true,
                        ..Run::default()
                    };
                    let done = bounded(&mut image.start(&Place::Host, &run), Duration::from_secs(20))?;
                    ensure!(done.status.success(), "{line}: {done:?}");
                }
                "ENV" => {
                    let (name, value) = rest.split_once('=').context("ENV NAME=VALUE")?;
                    image.environment.push((name.into(), value.into()));
                }
                "ENTRYPOINT" => image.entrypoint = serde_json::from_str(rest)?,
                "CMD" => image.command = serde_json::from_str(rest)?,
                "VOLUME" | "EXPOSE" | "ARG" | "LABEL" | "" => {}
                _ => anyhow::bail!("an instruction that this test does not know: {line}"),
            }
        }
        Ok(image)
    }

    fn copy(&self, source: &Path, what: &str) -> Result<()> {
        let mut words = what.split_whitespace();
        let mut from = words.next().context("COPY")?;
        let mut is_built = false;
        if from.starts_with("--from=") {
            (from, is_built) = (words.next().context("COPY")?, true);
        }
        let to = words.next().and_then(|to| to.strip_prefix('/')).context("an absolute path")?;
        let to = to.strip_prefix("usr/local/").map_or_else(|| self.root.join(to), |to| self.local.join(to));
        std::fs::create_dir_all(to.parent().context("a folder")?)?;
        let from = if is_built { PathBuf::from(&Program::under_test()?.serve[0]) } else { source.join(from) };
        std::fs::copy(&from, to).with_context(|| from.display().to_string())?;
        Ok(())
    }

    /// The command that starts a container here. Its process is the container's first.
    pub fn start(&self, place: &Place, run: &Run) -> Command {
        let root = self.root.display();
        let mut script = format!(
            "set -e; mount --make-rprivate /; mount --bind {root} {root}\n\
             mount --rbind /usr {root}/usr; mount -o remount,bind,ro {root}/usr; mount --bind {} {root}/usr/local\n\
             mount --rbind /proc {root}/proc; mount --rbind /dev {root}/dev\n",
            self.local.display()
        );
        for (from, to) in &run.volumes {
            let from = from.display();
            let to = format!("{root}{to}");
            let _ =
                writeln!(script, "if [ -d {from} ]; then mkdir -p {to}; else mkdir -p $(dirname {to}); touch {to}; fi");
            let _ = writeln!(script, "mount --bind {from} {to}");
        }
        if run.read_only {
            let _ = writeln!(script, "mount -o remount,bind,ro {root}");
        }
        script.push_str("exec chroot \"$@\"");
        let mut command = place.command("unshare");
        command.args(["-m", "sh", "-c", &script, "sh"]);
        if !run.user.is_empty() {
            // A pod's process is in the group of its volumes and in no other.
            let group = run.user.split(':').next_back().unwrap_or_default();
            command.args(["--userspec", &run.user, "--groups", group]);
        }
        command.arg(&self.root).args(["env", "-i", "PATH=/usr/local/bin:/usr/bin:/bin"]);
        command.args(self.environment.iter().chain(&run.environment).map(|(name, value)| format!("{name}={value}")));
        if !run.replaces_entrypoint {
            command.args(&self.entrypoint);
        }
        command.args(if run.command.is_empty() { &self.command } else { &run.command });
        command.stdin(Stdio::null());
        command
    }

    /// Starts a container that goes on; its output is added to a file.
    pub fn spawn(&self, place: &Place, run: &Run, log: &Path) -> Result<Container> {
        let out = File::options().create(true).append(true).open(log)?;
        let mut command = self.start(place, run);
        let process = Process::spawn(command.stdout(out.try_clone()?).stderr(out))?;
        Ok(Container { process, log: log.to_owned() })
    }

    /// Runs a container to its end.
    pub fn run(&self, place: &Place, run: &Run) -> Result<Output> {
        let mut command = self.start(place, run);
        bounded(command.stdout(Stdio::piped()).stderr(Stdio::piped()), Duration::from_secs(120))
    }
}

/// A running container; killed when dropped.
pub struct Container {
    process: Process,
    log: PathBuf,
}

impl Container {
    /// Its output so far.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Ends it as its tool does, by SIGTERM.
    ///
    /// # Errors
    /// It does not end, or not well.
    pub fn stop(mut self) -> Result<()> {
        kill_process(Pid::from_raw(self.process.id() as i32).context("pid")?, Signal::TERM)?;
        let mut status = None;
        wait_until(STOP_LIMIT, || {
            status = self.process.try_wait().ok().flatten();
            status.is_some()
        });
        // As upstream, the store ends by the signal.
        let is_well = |status: ExitStatus| status.success() || status.signal() == Some(Signal::TERM.as_raw());
        ensure!(status.is_some_and(is_well), "it ended with {status:?}: {}", self.output());
        Ok(())
    }
}
